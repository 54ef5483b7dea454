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
    - "*: user-data/*/etc/bootstrap/{install.sh,machine.sh,packages.sh,fetch.sh,root/*.sh} bytes: **"
    - "*: user-data/*/etc/bootstrap/settings {by,secrets}: removed**"
- changelog: Expired user-data no longer starts a kubelet
  differences:
    - "*: user-data/*/etc/bootstrap/settings expires: added *"
- changelog: With Ignition, new etcd members no longer reboot for updates
  differences:
    - "*: user-data/ignition/*/etc/{flatcar/update.conf,zincati/config.d/90-off.toml}: added"
- changelog: CoreDNS of Kubernetes 1.36 is updated
  differences:
    - '*: api/deployments/kube-system/coredns spec.template.spec.containers[coredns].image: *:v1.14.2" → *:v1.14.6"'
