# What this version does differently from the last release. effects.test.ts and manual.test.ts fail for any other difference, and print
# it in this form. Empty the list after each release.
#
#   changelog    words of the upgrade step, below "What you must do" in the newest section of CHANGELOG.md
#   differences  `CLUSTER: NAME FIELD: CHANGE`, or `manual: PAGE: PROBLEM`. `*` is text without spaces, `**` any text, `{a,b}` one of the
#                alternatives
#
# The names are:
#   nodes/NODE/PATH, admin.conf    files in the cluster directory. `bytes` is their hash, `line[…]` a line of a text file
#   user-data/LABEL/NODE[/PATH]    what is not a copy of nodes/NODE; `lacks[PATH]` is a file that is left out
#   api/RESOURCE/[NAMESPACE/]NAME  objects that `apply` sends to a new cluster
#   values/RELEASE                 the values of a chart in a new cluster
#   update/values/RELEASE          its values after `apply` in the cluster of the last release

- changelog: The bytes of user-data change
  differences:
    - "*: user-data/no-secrets/*/etc/bootstrap/install.sh bytes: **"
    - "*: user-data/plain/*/etc/bootstrap/root/var/lib/bootstrap/node.sh bytes: **"

- changelog: If you use a mirror or a bundle, copy the new images first
  differences:
    - '*: nodes/*/etcd.yaml *.image: "*/etcd:3.6.16-0" → "*/etcd:3.6.18-0"'
    - '*: nodes/*/haproxy.yaml *.image: "*/haproxy:3.4.4" → "*/haproxy:3.4.11"'
    - '*: nodes/*/kube-vip.yaml *.image: "*/kube-vip:v1.2.4" → "*/kube-vip:v1.3.3"'
    - '*: api/deployments/kube-system/coredns *.image: "*/coredns:v1.14.6" → "*/coredns:v1.14.7"'
    - '*: api/daemonsets/kube-flannel/* *.image: "*/flannel:v0.28.10" → "*/flannel:v0.29.0"'
    - '*: api/daemonsets/kube-flannel/* *.image: "*/flannel-cni-plugin:v1.9.1-flannel3" → "*/flannel-cni-plugin:v1.10.0-flannel1"'
    - '*: api/daemonsets/kube-system/* *.image: "*/kube-rbac-proxy:v0.22.1" → "*/kube-rbac-proxy:v0.23.0"'

- changelog: If you create clusters from a written file
  differences:
    - "manual: docs/examples/clusters/*: exit status 65: * apiVersion: bootstrap/v1alpha1 cannot create a cluster, **"

- changelog: Remove `--require` from your `user-data` commands
  differences:
    - "manual: docs/reference/cli.md** --require**"
