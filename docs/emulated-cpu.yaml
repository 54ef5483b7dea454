# For one node in QEMU without hardware virtualization: see guides/laptop.md. Not for production: a component that hangs is not restarted.
apiVersion: bootstrap/v1beta1
kind: Profile
description: one control-plane node on an emulated CPU
requires:
  nodes: {max: 1}
spec:
  timeouts: {controlPlaneComponentHealthCheck: 20m}
  # leaders would lose their Lease again and again
  controllerManager:
    extraArgs: {leader-elect: false}
  scheduler:
    extraArgs: {leader-elect: false}
  # A TLS handshake every second is too much for this CPU, and restarting a slow component only adds to the load.
  patches:
    - target: kube-apiserver
      type: json
      patch:
        - &no-liveness {op: remove, path: /spec/containers/0/livenessProbe}
        - &slow-startup {op: replace, path: /spec/containers/0/startupProbe/periodSeconds, value: 20}
        - &slow-readiness {op: replace, path: /spec/containers/0/readinessProbe/periodSeconds, value: 30}
    - {target: etcd, type: json, patch: [*no-liveness, *slow-startup, *slow-readiness]}
    - {target: kube-scheduler, type: json, patch: [*no-liveness, *slow-startup, *slow-readiness]}
    - {target: kube-controller-manager, type: json, patch: [*no-liveness, *slow-startup]}
