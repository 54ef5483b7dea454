# One control-plane node with its own etcd: for tests, edge locations, and clusters whose API can be down during restarts.
#
# This profile requires that spec.nodes has at most one control-plane node. It sets nothing, because the built-in templates
# in templates/manifests derive the rest from that node. Without spec.controlPlaneEndpoint, clients use the node's address.
# To print a template: `bootstrap templates show manifests/etcd.yaml.hbs`
apiVersion: bootstrap/v1alpha1
kind: Profile
description: one control-plane node with its own etcd
requires:
  nodes: {max: 1}
spec: {}
