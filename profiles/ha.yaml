# Three, five or seven control-plane nodes, each with its own etcd member, behind one API address.
# Three tolerate the failure of one machine, five of two, seven of three.
#
# This profile requires those nodes, and spec.controlPlaneEndpoint. Its settings are those of protections.yaml. The built-in
# templates derive the settings for several nodes from spec.nodes and the endpoint:
#   templates/manifests/etcd.yaml.hbs            --initial-cluster lists all members
#   templates/manifests/kube-apiserver.yaml.hbs  uses the etcd member of its node, and delays its shutdown for the load balancer
#   templates/cluster/coredns.yaml.hbs           spreads the DNS pods over the nodes
# The endpoint is also in the certificates and kubeconfigs. spec.loadBalancer selects what provides it.
# To print a template: `bootstrap templates show manifests/etcd.yaml.hbs`
apiVersion: bootstrap/v1beta1
kind: Profile
description: 3, 5 or 7 control-plane nodes with stacked etcd behind one endpoint
extends: [protections]
requires:
  nodes: {min: 3, max: 7, odd: true}
  endpoint: true
  etcd: local
