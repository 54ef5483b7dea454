# One control-plane node with its own etcd: for tests, edge locations, and clusters whose API can be down during restarts.
#
# This profile requires that spec.nodes has at most one control-plane node. Its settings are those of protections.yaml.
# The built-in templates derive the rest from that node. Without spec.controlPlaneEndpoint, clients use the node's address.
# To print a template: `bootstrap templates show manifests/etcd.yaml.hbs`
apiVersion: bootstrap/v1beta1
kind: Profile
description: one control-plane node with its own etcd
extends: [protections]
requires:
  nodes: {max: 1}
