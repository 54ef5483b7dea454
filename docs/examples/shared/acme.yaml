apiVersion: bootstrap/v1beta1
kind: Profile
description: the clusters of Acme, with an audit log
extends: [ha]
spec:
  kubernetesVersion: v1.36.6
  networking:
    plugin: flannel
  etcd:
    backup: {schedule: daily} # instead of twice a day
  apiServer:
    extraArgs:
      # filled from acme/templates/policy/audit.yaml.hbs
      audit-policy-file: /etc/kubernetes/policy/audit.yaml
      audit-log-path: /var/log/kubernetes/audit/audit.log
      audit-log-maxbackup: 10
      audit-log-maxsize: 100
    extraVolumes:
      append:
        - {name: audit-log, hostPath: /var/log/kubernetes/audit, mountPath: /var/log/kubernetes/audit, pathType: DirectoryOrCreate}
  files:
    append: [{path: /etc/motd, source: files/motd.hbs}]
