# External etcd, RSA keys, IPv4 subnets and domain changed, flags and environment of the API server, GOGC.
apiVersion: bootstrap/v1beta1
kind: Cluster
metadata: {name: edge}
spec:
  profiles: [single]
  kubernetesVersion: v1.37.4
  controlPlaneEndpoint: lb.example.com:6443
  pki: {algorithm: RSA-2048, extendOnNodes: false}
  nodes:
    - {name: master-0, addresses: [10.0.0.11]}
  networking: {serviceSubnet: 10.20.0.0/20, podSubnet: 10.64.0.0/12, dnsDomain: edge.local, blockMetadata: false, firewallSources: null}
  kubelet:
    criSocket: unix:///var/run/crio/crio.sock
  etcd:
    external:
      endpoints: [https://10.0.1.21:2379, https://10.0.1.22:2379, https://10.0.1.23:2379]
      caFile: /etc/etcd/pki/ca.crt
      certFile: /etc/etcd/pki/apiserver-etcd-client.crt
      keyFile: /etc/etcd/pki/apiserver-etcd-client.key
  apiServer:
    extraArgs:
      authorization-mode: Node,RBAC,Webhook
      authorization-webhook-config-file: /etc/kubernetes/webhook/authz.yaml
      profiling: false
    extraEnvs:
      - {name: GOGC, value: "80"}
      - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
    extraVolumes:
      - {name: webhook, hostPath: /etc/kubernetes/webhook, mountPath: /etc/kubernetes/webhook}
  controllerManager:
    extraArgs: {node-cidr-mask-size: 22, terminated-pod-gc-threshold: 100}
  scheduler:
    extraArgs: {config: /etc/kubernetes/sched/config.yaml}
    extraVolumes:
      - {name: sched-config, hostPath: /etc/kubernetes/sched, mountPath: /etc/kubernetes/sched, readOnly: true, pathType: Directory}
  podSecurity: privileged
  encryption: null
