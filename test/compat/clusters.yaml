# The cluster files that effects.test.ts gives to both programs. The key is the name of the test.
#
#   since     the first release that can read the file; older ones leave it out
#   spec      of the cluster file; `kubernetesVersion` is v1.36.2 unless it is set, and `plain X` is written as X without quotes
#   files     next to the cluster file
#   charts    name: version of chart archives without objects
#   userData  name: arguments of `bootstrap user-data`

single:
  spec:
    profiles: [single]
    nodes: &one [{name: cp1, addresses: [10.0.0.11]}]
  userData:
    aws: --provider aws
    ignition: --format ignition

ha:
  spec:
    profiles: [ha]
    controlPlaneEndpoint: api.example.com
    nodes: &three
      - {name: cp1, addresses: [10.0.0.11]}
      - {name: cp2, addresses: [10.0.0.12]}
      - {name: cp3, addresses: [10.0.0.13]}
  userData:
    fetch: --node cp1 --provider aws --secrets fetch --url https://files.example.com/
    no-secrets: --node cp2 --secrets none

dual-stack-rhel:
  spec:
    profiles: [single, rhel]
    kubernetesVersion: v1.34.3
    nodes: [{name: cp1, hostname: cp1.example.com, addresses: [10.0.0.11, "fd00::11"]}]
    networking: {serviceSubnet: "10.96.0.0/16,fd00:96::/112", podSubnet: "10.244.0.0/16,fd00:244::/56", dnsDomain: k8s.example}
    proxy: {config: {mode: nftables}}
    pki: {algorithm: RSA-2048}
  userData:
    tar: --format tar

external-etcd:
  spec:
    profiles: [ha-external-etcd]
    kubernetesVersion: v1.35.3
    controlPlaneEndpoint: api.example.com:8443
    nodes: *three
    imageRepository: registry.example.com/k8s
    etcd:
      external:
        endpoints: ["https://10.0.1.1:2379", "https://10.0.1.2:2379"]
        caFile: /etc/etcd/ca.crt
        certFile: /etc/etcd/client.crt
        keyFile: /etc/etcd/client.key

overrides:
  spec:
    nodes:
      - name: cp1
        addresses: [10.0.0.11]
        labels: {zone: a}
        taints: [{key: example.com/busy, value: "yes", effect: NoSchedule}]
    apiServer:
      certSANs: [k8s.example.com]
      extraArgs: {v: 2, profiling: false, enable-admission-plugins: "NodeRestriction,AlwaysPullImages"}
      extraEnvs: [{name: GOGC, value: "80"}]
      extraVolumes: [{name: more, hostPath: /etc/more, mountPath: /etc/more, readOnly: true, pathType: DirectoryOrCreate}]
    controllerManager: {resources: {limits: {memory: 1Gi}}}
    etcd: {local: {dataDir: /srv/etcd, extraArgs: {log-level: warn}}}
    kubelet: {installUnit: true, config: {maxPods: 60}, extraArgs: {v: 3}}
    patches: [{target: kube-scheduler, type: merge, patch: {metadata: {labels: {team: a}}}}]
    files: [{path: /etc/example/token, content: "on\n", mode: "0600", sensitive: true}]
    staticPods: [{source: web.yaml}]
  files:
    web.yaml: |
      apiVersion: v1
      kind: Pod
      metadata: {name: web}
      spec: {containers: [{name: web, image: "web:1", args: ["--port=80", "no"]}]}
  userData:
    plain: --provider none

hardened-kube-vip:
  since: cb1ff91
  spec:
    profiles: [ha, hardened]
    controlPlaneEndpoint: 10.0.0.10
    loadBalancer: {type: kube-vip}
    nodes: *three
    networking: &flannel {plugin: flannel, podSubnet: 10.244.0.0/16}
    etcd: {backup: {schedule: hourly, keep: 9}}
  userData:
    plain: --node cp1

haproxy-workers:
  since: cb1ff91
  spec:
    controlPlaneEndpoint: 10.0.0.10:8443
    loadBalancer: {type: haproxy-keepalived, interface: eth0}
    nodes:
      - {name: cp1, addresses: [10.0.0.11]}
      - {name: cp2, addresses: [10.0.0.12]}
      - {name: cp3, addresses: [10.0.0.13]}
      - {name: w1, role: node, addresses: [10.0.0.21], labels: {disk: ssd}}
    kubelet: {serverCertificates: true}
  files:
    addons/10-settings.yaml: |
      apiVersion: v1
      kind: ConfigMap
      metadata: {name: settings, namespace: default}
      data: {enabled: "yes", mode: "0750"}

# The next two are from `init --install-packages` of c781eeff, and nearly fill the 16 KiB of AWS. If user-data grows, the packages are left out.
aws-merge:
  since: c781eeff
  spec: &aws
    profiles: [ha]
    controlPlaneEndpoint: api.example.com
    nodes: *three
    networking: {plugin: flannel}
    packages:
      repository: "https://pkgs.k8s.io/core:/stable:"
      containerd: {dnfRepository: "https://download.docker.com/linux/rhel/docker-ce.repo"}
      openFirewalld: true
      permissiveSelinux: true
  files: &own
    own.yaml: |
      #cloud-config
      write_files:
        - {path: /etc/motd, content: This is a Kubernetes node.}
      runcmd:
        - set -e
        - mkdir -p /srv/volumes
        - systemctl enable --now chrony
        - timedatectl set-timezone UTC
  userData:
    aws: --node cp1 --provider aws --merge own.yaml

aws-small-encrypted:
  since: c781eeff
  spec:
    <<: *aws
    profiles: [ha, small]
    encryption: {provider: secretbox}
  userData:
    aws: --node cp1 --provider aws

packages-merge:
  since: cb1ff91
  spec:
    nodes: *one
    packages: {repository: "https://pkgs.k8s.io/core:/stable:"}
    encryption: {provider: aescbc, resources: [secrets, configmaps]}
  files: *own
  userData:
    merged: --provider hetzner --merge own.yaml

mirrors-monitoring:
  since: bd70f61
  spec:
    controlPlaneEndpoint: localhost:7443
    loadBalancer: {type: local}
    nodes: *three
    networking: {plugin: flannel, podSubnet: 10.244.0.0/16, vxlanPort: 8473}
    registryMirrors: {docker.io: mirror.example.com/docker.io, quay.io: quay.example.com}
    monitoring: {serviceAccounts: [monitoring/prometheus]}
  userData:
    plain: --node cp1

company:
  since: c781eeff
  spec:
    nodes:
      - {name: cp1, addresses: [10.0.0.11]}
      - {name: w1, role: worker, group: gpu, addresses: [10.0.0.21]}
    cloudProvider: external
    httpProxy: {url: "http://proxy.example.com:3128", noProxy: [.example.com]}
    registries:
      docker.io: {mirrors: ["https://harbor.example.com/hub"]}
      ghcr.io: {mirrors: ["https://ghcr.example.com"]}
    access:
      oidc: [{issuer: "https://id.example.com", clientID: kubernetes, groupsClaim: groups}]
      admins: {users: [ann], groups: ["oidc:platform"]}
    nodeGroups:
      gpu:
        labels: {accelerator: a100}
        taints: [{key: nvidia.com/gpu, effect: NoSchedule}]
        sysctls: {vm.max_map_count: 262144}
        kernelModules: [nvme_tcp]
  userData:
    plain: --provider none

chart-values:
  since: c781eeff
  spec:
    nodes: *one
    charts:
      - name: 20-db
        chart: db-1.0.0.tgz
        version: 1.0.0
        namespace: db
        valuesFiles: [db.yaml]
        values: {appendonly: plain yes, mode: plain 0750, quoted: "no", replicas: 3, tag: "1.10"}
  charts: {db: 1.0.0}
  files:
    db.yaml: "fromFile: {enabled: off, mode: 0640}\n"

cilium-ipv6:
  since: c781eeff
  spec:
    nodes: [{name: cp1, addresses: ["fd00::11"]}]
    proxy: {disabled: true}
    networking:
      serviceSubnet: "fd00:96::/112"
      podSubnet: "fd00:244::/56"
      plugin: cilium
      cilium: {chart: cilium-1.19.5.tgz, version: 1.19.5, values: {hubble: {enabled: false}}}
  charts: {cilium: 1.19.5}
