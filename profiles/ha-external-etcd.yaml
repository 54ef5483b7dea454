# Two or more control-plane nodes behind one API address, with an external etcd (spec.etcd.external).
#
# This profile requires those nodes, spec.controlPlaneEndpoint and spec.etcd.external. Its settings are those of
# protections.yaml. The rest follows from these fields: the nodes get no etcd manifest, and templates/manifests/kube-apiserver.yaml.hbs takes
# --etcd-servers and the client certificate from spec.etcd.external. spec.loadBalancer selects what provides the endpoint.
# To print a template: `bootstrap templates show manifests/kube-apiserver.yaml.hbs`
apiVersion: bootstrap/v1beta1
kind: Profile
description: 2 or more control-plane nodes with external etcd behind one endpoint
extends: [protections]
requires:
  nodes: {min: 2}
  endpoint: true
  etcd: external
