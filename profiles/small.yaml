# Overlay for machines with about 2 GiB of memory: smaller requests, and lower memory usage.
# It requires nothing; add it to a topology, as in `profiles: [ha, small]`. All its settings are below.
apiVersion: bootstrap/v1beta1
kind: Profile
description: overlay, requests and limits for control-plane nodes with 2 GiB of memory
spec:
  apiServer:
    resources: {requests: {cpu: 100m, memory: 256Mi}}
    # makes the Go runtime collect garbage more often near this limit
    extraEnvs: [{name: GOMEMLIMIT, value: 700MiB}]
    extraArgs:
      max-requests-inflight: 100
      max-mutating-requests-inflight: 50
  controllerManager:
    resources: {requests: {cpu: 50m, memory: 64Mi}}
    extraEnvs: [{name: GOMEMLIMIT, value: 200MiB}]
  scheduler:
    resources: {requests: {cpu: 25m, memory: 32Mi}}
    extraEnvs: [{name: GOMEMLIMIT, value: 100MiB}]
  etcd:
    local:
      resources: {requests: {cpu: 50m, memory: 100Mi}}
      extraArgs:
        quota-backend-bytes: 1073741824   # 1 GiB
  kubelet:
    config:
      systemReserved: {cpu: 100m, memory: 200Mi}
      evictionHard: {memory.available: 100Mi, nodefs.available: 10%, nodefs.inodesFree: 5%, imagefs.available: 15%, imagefs.inodesFree: 5%}
      maxPods: 50
