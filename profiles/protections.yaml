# The lowest layer of each cluster file with `apiVersion: bootstrap/v1beta1`, whatever its profiles are. A file with
# bootstrap/v1alpha1 does not get it. Other profiles and the cluster file override these settings.
# Each comment shows the line that turns a protection off. docs/guides/protections.md explains them.
apiVersion: bootstrap/v1beta1
kind: Profile
description: the protections of a new cluster; needs no entry in spec.profiles
spec:
  # Outside of kube-system and kube-flannel, pods cannot use the files, network or processes of their node.
  # Not with your own admission configuration. Off: `podSecurity: privileged`
  podSecurity: baseline
  # Secrets are encrypted in etcd and its snapshots, with a key in pki/.
  # Not with your own encryption configuration. Off: `encryption: null`
  encryption:
    provider: secretbox
  etcd:
    # Each member takes a snapshot twice a day, and keeps the last five. Not with an external etcd. Off: `backup: null`
    backup:
      schedule: "*-*-* 00/12:00"
  networking:
    # NetworkPolicies are enforced. Only with flannel, which alone ignores them. Off: `networkPolicy: false`
    networkPolicy: true
    # With user-data, pods cannot reach the cloud's metadata service. Off: `blockMetadata: false`
    blockMetadata: true
    # Firewalls open etcd, the kubelet and VXLAN only to each node's network. Off: `firewallSources: null`
    firewallSources: interface
  pki:
    # Control-plane nodes extend their certificates, and get the keys of all CAs for that. Off: `extendOnNodes: false`
    extendOnNodes: true
