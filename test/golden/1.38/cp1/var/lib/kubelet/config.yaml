apiVersion: kubelet.config.k8s.io/v1beta1
authentication:
  anonymous:
    enabled: false
  webhook:
    enabled: true
  x509:
    clientCAFile: /etc/kubernetes/pki/ca-bundle.crt
authorization:
  mode: Webhook
cgroupDriver: systemd
clusterDNS:
- "10.96.0.10"
clusterDomain: cluster.local
containerRuntimeEndpoint: unix:///var/run/containerd/containerd.sock
healthzBindAddress: "127.0.0.1"
healthzPort: 10248
kind: KubeletConfiguration
resolvConf: /run/kubelet-resolv.conf
rotateCertificates: true
staticPodPath: /etc/kubernetes/manifests
syncFrequency: "10s"
