apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.0.0.11}
nodeRegistration: {name: master-0, criSocket: unix:///var/run/containerd/containerd.sock}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.38.0
controlPlaneEndpoint: lb.example.com:6443
encryptionAlgorithm: ECDSA-P256
networking:
  serviceSubnet: 10.96.0.0/16,fd00:96::/112
  podSubnet: 10.244.0.0/16,fd00:244::/56
apiServer: {certSANs: [10.0.0.10]}
