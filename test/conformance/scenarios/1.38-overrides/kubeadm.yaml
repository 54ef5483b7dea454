apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.0.0.11}
nodeRegistration: {name: master-0, criSocket: unix:///var/run/crio/crio.sock}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
clusterName: edge
kubernetesVersion: v1.38.0
controlPlaneEndpoint: lb.example.com:6443
networking: {serviceSubnet: 10.20.0.0/20, podSubnet: 10.64.0.0/12, dnsDomain: edge.local}
etcd:
  external:
    endpoints: [https://10.0.1.21:2379, https://10.0.1.22:2379, https://10.0.1.23:2379]
    caFile: /etc/etcd/pki/ca.crt
    certFile: /etc/etcd/pki/apiserver-etcd-client.crt
    keyFile: /etc/etcd/pki/apiserver-etcd-client.key
apiServer:
  extraArgs:
    - {name: authorization-mode, value: "Node,RBAC,Webhook"}
    - {name: authorization-webhook-config-file, value: /etc/kubernetes/webhook/authz.yaml}
    - {name: profiling, value: "false"}
  extraEnvs:
    - {name: GOGC, value: "80"}
    - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
  extraVolumes:
    - {name: webhook, hostPath: /etc/kubernetes/webhook, mountPath: /etc/kubernetes/webhook}
controllerManager:
  extraArgs:
    - {name: node-cidr-mask-size, value: "22"}
    - {name: terminated-pod-gc-threshold, value: "100"}
scheduler:
  extraArgs:
    - {name: config, value: /etc/kubernetes/sched/config.yaml}
  extraVolumes:
    - {name: sched-config, hostPath: /etc/kubernetes/sched, mountPath: /etc/kubernetes/sched, readOnly: true, pathType: Directory}
