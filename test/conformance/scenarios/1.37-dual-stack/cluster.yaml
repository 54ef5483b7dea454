# One control-plane node behind an endpoint, stacked etcd, ECDSA keys, IPv4 and IPv6.
apiVersion: bootstrap/v1beta1
kind: Cluster
spec:
  profiles: [single]
  kubernetesVersion: v1.37.4
  controlPlaneEndpoint: lb.example.com:6443
  nodes:
    - {name: master-0, addresses: [10.0.0.11, "fd00:10::11"]}
  networking:
    serviceSubnet: 10.96.0.0/16,fd00:96::/112
    podSubnet: 10.244.0.0/16,fd00:244::/56
    blockMetadata: false
    firewallSources: null
  apiServer: {certSANs: [10.0.0.10]}
  podSecurity: privileged
  encryption: null
  etcd: {backup: null}
  pki: {extendOnNodes: false}
