# What this version produces differently from a release. effects.test.ts fails for any other difference, and prints it in this form.
#
#   changelog    words of the line in CHANGELOG.md that announces the difference
#   reason       instead of `changelog`, for a difference that an earlier version announced and that needs no action. Not for new entries
#   releases     the releases that differ in this way; each pattern must match for each of them
#   differences  `CLUSTER: NAME FIELD: CHANGE`. `*` is text without spaces, `**` any text, `{a,b}` one of the alternatives
#
# The names are:
#   nodes/NODE/PATH, admin.conf    files in the cluster directory. `bytes` is their hash, `line[…]` a line of a text file
#   user-data/LABEL/NODE[/PATH]    what is not a copy of nodes/NODE; `lacks[PATH]` is a file that is left out
#   api/RESOURCE/[NAMESPACE/]NAME  objects that `apply` sends to a new cluster
#   values/RELEASE                 the values of a chart in a new cluster
#   update, update/values/RELEASE  the exit status and the values after `apply` in the cluster of the earlier release

# 0.8.0

- changelog: user-data changes with `--provider hetzner`
  releases: [c1bb7c5c]
  differences:
    - "packages-merge: user-data/merged/*/install.sh bytes: * → *"

- changelog: "A changed value of Cilium restarts its agents"
  releases: [c781eeff, 564c1ee7, 9c30d526, 4ed19357, a7540a9a, 5d319f60, c1bb7c5c]
  differences:
    - 'cilium-ipv6: values/cilium {rollOutCiliumPods,*.rollOutPods}: added true'

# its release is upgraded anyway, for `underlayProtocol`
- changelog: "A changed value of Cilium restarts its agents"
  releases: [c781eeff]
  differences:
    - 'cilium-ipv6: update/values/cilium {rollOutCiliumPods,*.rollOutPods}: added true'

# 0.7.0

- changelog: user-data of clusters with IPv6 pods now turns on IPv6 forwarding
  releases: [a7540a9a, 5d319f60]
  differences:
    - "dual-stack-rhel: user-data/*/30-user-data.conf line[{[Service],ExecStartPre=**/all/forwarding**,ExecStartPre=** all/forwarding **}]: added"
- changelog: user-data has new scripts
  releases: [5d319f60]
  differences:
    - "*: user-data/*/{install,fetch,packages,machine}.sh bytes: * → *"

# 0.6.0

- changelog: user-data has new scripts, and is compressed differently
  releases: [a7540a9a]
  differences:
    - "*: user-data/*/{install,fetch,packages,machine,etcd-data}.sh bytes: * → *"
- changelog: the check for missing etcd data fits more often
  releases: [a7540a9a]
  differences:
    - "aws-*: user-data/aws/*/{etcd-data.sh,bootstrap-etcd-data.service}: added"
    - "aws-*: user-data/aws/*/30-user-data.conf line[{[Unit],Wants=bootstrap-etcd-data.service}]: added"

# 0.5.0

- changelog: user-data has new scripts
  releases: [2285306, cb1ff91, bd70f61, c781eeff, 564c1ee7, 9c30d526, 4ed19357]
  differences:
    - "*: user-data/*/{etcd-data.sh,bootstrap-etcd-data.service,30-user-data.conf}: added"
- changelog: user-data has new scripts
  releases: [cb1ff91, bd70f61, c781eeff, 564c1ee7, 9c30d526, 4ed19357]
  differences:
    - "*: user-data/*/etc/bootstrap/payload: removed"
- changelog: user-data has new scripts
  releases: [c781eeff, 564c1ee7, 9c30d526, 4ed19357]
  differences:
    - "*: user-data/*/30-user-data.conf line[{[Unit],Wants=bootstrap-etcd-data.service}]: added**"
    - "*: user-data/*/etc/bootstrap/{install,fetch,packages,machine}.sh bytes: * → *"

# 0.4.0

- changelog: the defaults are now kube-vip 1.2.4 and flannel 0.28.10
  releases: [cb1ff91, bd70f61, c781eeff, 564c1ee7, 9c30d526]
  differences:
    - '*: api/daemonsets/kube-flannel/* *.image: "*:v0.28.9" → "*:v0.28.10"'
    - '*: nodes/*/kube-vip.yaml *.image: "*:v1.2.3" → "*:v1.2.4"'

- changelog: user-data has new scripts for dnf and the kubelet
  releases: [9c30d526]
  differences:
    - "*: user-data/*/{install,fetch,packages,node}.sh bytes: * → *"

# 0.3.0

- changelog: the scripts in user-data have changed
  releases: [2285306, cb1ff91, bd70f61, c781eeff, 564c1ee7]
  differences:
    - "*: user-data/*/etc/bootstrap/{install,fetch}.sh bytes: * → *"
- changelog: the scripts in user-data have changed
  releases: [bd70f61, c781eeff, 564c1ee7]
  differences:
    - "single: user-data/ignition/cp1/etc/bootstrap/machine.sh bytes: * → *"
- changelog: the scripts in user-data have changed
  releases: [c781eeff, 564c1ee7]
  differences:
    - "*: user-data/*/etc/bootstrap/packages.sh bytes: * → *"

- changelog: nodes could not restore or test one while etcd was down
  releases: [c781eeff, 564c1ee7]
  differences:
    - "hardened-kube-vip: user-data/*/var/lib/bootstrap/node.sh bytes: * → *"

- changelog: exits with 65 for a chart value such as `yes` or `0750`
  releases: [c781eeff]
  differences:
    - "chart-values: update status: 0 → 65"

- reason: New nodes and bundles get containerd 2.3
  releases: [c781eeff, 564c1ee7]
  differences:
    - "*: user-data/*/settings any: added -"
    - "*: user-data/*/settings runtime: containerd → containerd containerd.io"
    - "*: user-data/*/settings runtime_apt: added"
    - "*: user-data/*/settings runtime_version: removed"
    - "*: user-data/*/settings versions: added 2.3. **"
- reason: New nodes and bundles get containerd 2.3
  releases: [564c1ee7]
  differences:
    - "packages-merge: user-data/*/settings runtime_min: removed 2.2.0"

- reason: On AWS, user-data has room for the packages again
  releases: [564c1ee7]
  differences:
    - "aws-{merge,small-encrypted}: user-data/aws/cp1/etc/bootstrap/packages.sh: added"
    - "aws-{merge,small-encrypted}: user-data/*/settings {kubelet,kubelet_version,minor,repository,runtime,runtime_repo}: added **"

- reason: With `--merge`, the first boot runs as a separate script
  releases: [cb1ff91, bd70f61, c781eeff, 564c1ee7]
  differences:
    - '*-merge: user-data/* runcmd[4]: removed "sh /etc/bootstrap/install.sh"'
    - '*-merge: user-data/* script[start]: added "#!/bin/sh\nsh /etc/bootstrap/install.sh"'

# 0.2.0, build 564c1ee7

- changelog: they now mean what they mean to Helm
  releases: [c781eeff]
  differences:
    - 'chart-values: values/db appendonly: "yes" → true'
    - "chart-values: values/db mode: 750 → 488"

- reason: "Cilium gets `underlayProtocol: ipv6` on nodes without IPv4"
  releases: [c781eeff]
  differences:
    - 'cilium-ipv6: {values,update/values}/cilium underlayProtocol: added "ipv6"'

- reason: Charts do not replace the CRDs of others
  releases: [c781eeff]
  differences:
    - '{chart-values,cilium-ipv6}: api/configmaps/kube-system/bootstrap-addons data.records: ** → **\"crds\":[]**'

- changelog: "`apply` now sets them on workers that have joined"
  releases: [2285306, cb1ff91, bd70f61, c781eeff]
  differences:
    - "*: api/nodes/* metadata.annotations.bootstrap/labels-and-taints: added *"
- changelog: "`apply` now sets them on workers that have joined"
  releases: [cb1ff91, bd70f61, c781eeff]
  differences:
    - 'haproxy-workers: api/nodes/w1 metadata.labels.disk: added "ssd"'
- changelog: "`apply` now sets them on workers that have joined"
  releases: [c781eeff]
  differences:
    - 'company: api/nodes/w1 metadata.labels.accelerator: added "a100"'
    - "company: api/nodes/w1 spec.taints[0]: added"

- reason: HAProxy no longer drops an API server that is only busy
  releases: [cb1ff91, bd70f61, c781eeff]
  differences:
    - "*: nodes/*/haproxy.cfg line[http-check expect rstatus ^(200|40[134])$]: removed"
    - "*: nodes/*/haproxy.cfg line[http-check expect rstatus ^(200|{40[134]|429,40[13]})$]: added"
    - "*: nodes/*/haproxy.cfg line[http-check send meth GET uri */cluster-info]: removed"
    - "*: nodes/*/haproxy.cfg line[http-check send meth GET uri {*/cluster-info?timeout=2s,/livez}]: added"
    - "*: nodes/*/haproxy.yaml metadata.annotations.bootstrap/inputs-digest: * → *"

- reason: "`bootstrap-backup.service` has a new description"
  releases: [cb1ff91, bd70f61, c781eeff]
  differences:
    - "*: nodes/*/bootstrap-backup.service line[Description=Takes a snapshot of etcd]: removed"
    - "*: nodes/*/bootstrap-backup.service line[Description=Takes a snapshot of etcd, and tests it]: added"

# 0.2.0, both builds

- reason: The admin users are called `kubernetes-admin@CLUSTER` and `kubernetes-super-admin@CLUSTER`
  releases: [2285306, cb1ff91, bd70f61]
  differences:
    - '*: admin.conf {contexts[*].context.user,users[0].name}: "kubernetes-admin" → "kubernetes-admin@prod"'
    - '*: super-admin.conf {contexts[*].context.user,users[0].name}: "kubernetes-super-admin" → "kubernetes-super-admin@prod"'

- reason: "`hosts.toml` no longer sets `override_path`"
  releases: [bd70f61]
  differences:
    - "mirrors-monitoring: nodes/*/quay.io/hosts.toml line[override_path = true]: removed"

- reason: An API server uses only the etcd member of its node
  releases: [cb1ff91, bd70f61]
  differences:
    - '*: nodes/*/kube-apiserver.yaml *.command[--etcd-servers]: * → "--etcd-servers=https://127.0.0.1:2379"'

- reason: With `hardened`, the API server keeps the capability `NET_BIND_SERVICE`
  releases: [cb1ff91, bd70f61]
  differences:
    - 'hardened-kube-vip: nodes/*/kube-apiserver.yaml *.capabilities.add[0]: added "NET_BIND_SERVICE"'

- changelog: user-data blocks pods from the metadata service
  releases: [2285306, cb1ff91, bd70f61]
  differences:
    - "*: user-data/*/kubelet.service.d/30-user-data.conf: added"

- reason: User-data installs `spec.packages`, registry mirrors and the backup timer
  releases: [cb1ff91, bd70f61]
  differences:
    - "packages-merge: user-data/*/etc/bootstrap/packages.sh: added"
    - "packages-merge: user-data/*/settings {any,kubelet,kubelet_version,minor,repository,runtime,runtime_apt,runtime_repo,versions}: added**"
    - "hardened-kube-vip: user-data/*/var/lib/bootstrap/{generations,node.sh}: added"
    - "hardened-kube-vip: user-data/* lacks[/etc/systemd/system/bootstrap-backup.{service,timer}]: removed"
- reason: User-data installs `spec.packages`, registry mirrors and the backup timer
  releases: [bd70f61]
  differences:
    - "mirrors-monitoring: user-data/*/settings prepare: swap → swap mirrors"

- reason: User-data prepares the machine
  releases: [2285306, cb1ff91]
  differences:
    - "*: user-data/*/settings prepare: added swap"
    - "single: user-data/ignition/cp1 systemd.units[bootstrap-machine.service]: added"
    - "single: user-data/ignition/cp1/etc/{bootstrap/machine.sh,systemd/system/bootstrap-machine.service}: added"

- reason: User-data sets the full host name, and retries a first boot that was interrupted
  releases: [2285306, cb1ff91]
  differences:
    - '*: user-data/* bootcmd[1]: added "sh -c cd /var/lib/cloud && **"'
    - '*: user-data/* fqdn: added "cp*"'
    - "*: user-data/* prefer_fqdn_over_hostname: removed false"
    - "*: user-data/*/settings node: removed cp*"

- reason: With `--merge`, user-data is a MIME document
  releases: [cb1ff91]
  differences:
    - 'packages-merge: user-data/* file: "cp1.yaml.gz.b64" → "cp1.mime.gz.b64"'

- reason: An API server keeps serving while it shuts down
  releases: [2285306, cb1ff91]
  differences:
    - '*: nodes/*/kube-apiserver.yaml *.command[--shutdown-delay-duration]: added "--shutdown-delay-duration={3s,30s}"'
    - "*: nodes/*/kube-apiserver.yaml spec.terminationGracePeriodSeconds: added {33,60}"
- reason: An API server keeps serving while it shuts down
  releases: [cb1ff91]
  differences:
    - "haproxy-workers: nodes/*/haproxy.cfg line[http-check {connect default,expect error-status L7OKC **,send meth GET uri /readyz*}]: added"

- reason: Components mount the CA directories of Red Hat, and those below `/usr` only if they need them
  releases: [2285306, cb1ff91]
  differences:
    - "*: nodes/*/kube-{apiserver,controller-manager}.yaml *.{volumes,volumeMounts}[etc-pki-{ca-trust,tls-certs}]: added"
    - "*: nodes/*/kube-{apiserver,controller-manager}.yaml *.{volumes,volumeMounts}[{usr,usr-local}-share-ca-certificates]: removed"

- reason: Kubelets register with the name of the node
  releases: [2285306, cb1ff91]
  differences:
    - '*: nodes/*/20-bootstrap.conf line[--hostname-override=* \]: added'

- reason: Cluster DNS works with systemd-resolved, and CoreDNS runs on different nodes
  releases: [2285306, cb1ff91]
  differences:
    - "*: nodes/*/20-bootstrap.conf line[{[Unit],After=systemd-resolved.service,**resolv.conf**,case $$(readlink **}]: added"
    - '*: nodes/*/kubelet/config.yaml resolvConf: added "/run/kubelet-resolv.conf"'
    - "*: api/deployments/kube-system/coredns spec.template.spec.topologySpreadConstraints[0]: added"
    - "*: api/deployments/kube-system/coredns spec.template.metadata.annotations.bootstrap/inputs-digest: added *"

- reason: The configuration of kube-proxy names its default mode
  releases: [2285306, cb1ff91]
  differences:
    - '*: api/configmaps/kube-system/kube-proxy data.config.conf.mode: added "iptables"'
    - "*: api/daemonsets/kube-system/kube-proxy spec.template.metadata.annotations.bootstrap/inputs-digest: {added *,* → *}"

- reason: flannel and kube-vip use the network interface of the cluster. kube-vip has a memory limit
  releases: [cb1ff91]
  differences:
    - "*: api/daemonsets/kube-flannel/* *.{args[--iface],args[--iface-can-reach],env[NODE_IP]}: added**"
    - "*: nodes/*/kube-vip.yaml *.{args[--config-file],volumeMounts[config],volumes[config],resources.limits.memory}: added**"
    - 'hardened-kube-vip: nodes/*/20-bootstrap.conf line[{** route show match **,echo interface: **,-4 \,10.0.0.10}]: added'

- reason: keepalived moves the virtual IP address sooner
  releases: [cb1ff91]
  differences:
    - "*: nodes/*/keepalived.conf line[{priority 100,weight -50}]: removed"
    - "*: nodes/*/keepalived.conf line[{priority 240,weight -200}]: added"
    - "*: nodes/*/keepalived.yaml metadata.annotations.bootstrap/inputs-digest: * → *"

- reason: The digest of a static pod no longer depends on the order of its keys
  releases: [2285306, cb1ff91]
  differences:
    - "overrides: nodes/cp1/*/default_web.yaml {bytes,metadata.annotations.bootstrap/manifest-digest}: * → *"

- reason: Startup probes run every 2 s, etcd has 5 s to stop, API servers close watches after 3 s, and their kubelets sync pods every 10 s
  releases: [2285306]
  differences:
    - "*: nodes/* *.startupProbe.{failureThreshold: 24 → 120,initialDelaySeconds: removed 10,periodSeconds: 10 → 2}"
    - "*: nodes/*/etcd.yaml spec.terminationGracePeriodSeconds: added 5"
    - '*: nodes/*/kube-apiserver.yaml *.command[--shutdown-watch-termination-grace-period]: added "*=3s"'
    - '*: nodes/*/kubelet/config.yaml syncFrequency: added "10s"'

- reason: etcd is updated to the newest patch of its minor version
  releases: [2285306]
  differences:
    - '*: nodes/*/etcd.yaml spec.containers[etcd].image: "*/etcd:3.6.*" → "*/etcd:3.6.*"'

- changelog: The next `apply` restarts the control plane
  releases: [2285306]
  differences:
    - "*: nodes/*/kube-{controller-manager,scheduler}.yaml metadata.annotations.bootstrap/inputs-digest: * → *"

- reason: Every cluster gets the role `bootstrap:readers`
  releases: [2285306]
  differences:
    - "*: api/{clusterroles,clusterrolebindings,roles/kube-system,rolebindings/kube-system}/bootstrap:readers: added"

- reason: The ConfigMap `kube-system/bootstrap` records the cluster's history
  releases: [2285306]
  differences:
    - "*: api/configmaps/kube-system/bootstrap: added"
