# Alerts for Prometheus: add this file to `rule_files`. The metrics bootstrap_status_… come from `bootstrap status -o prometheus`
# (docs/reference/status.md), all others from scrape.yaml or service-monitors.yaml.
groups:
- name: bootstrap
  rules:
  - alert: StatusOutdated
    expr: time() - bootstrap_status_timestamp_seconds > 3600 or absent(bootstrap_status_timestamp_seconds)
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }}: the status is missing, or older than an hour"
      description: The other alerts do not work. Check the job that runs `bootstrap status -o prometheus`.
  - alert: ClusterProblem
    expr: sum by (cluster, node, code) (bootstrap_status_problems{severity="error", code!~"outdated|component"}) > 0
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.cluster }} {{ $labels.node }}: {{ $labels.code }}"
      description: "`bootstrap status` shows the problem and what to do."
  # without the etcd members that EtcdQuorumAtRisk reports, and the components of their nodes, which depend on them
  - alert: ComponentDown
    expr: |
      bootstrap_status_component_ok == 0 unless (
        bootstrap_status_component_ok{component!="kubelet"}
        and on (cluster, node) bootstrap_status_component_ok{component="etcd"} == 0
        and on (cluster) (bootstrap_status_etcd_healthy_voters <= bootstrap_status_etcd_quorum and bootstrap_status_etcd_voters > 2)
      )
    for: 15m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.cluster }} {{ $labels.node }}: {{ $labels.component }} is not healthy"
      description: "`bootstrap status` shows the problem and what to do."
  - alert: EtcdQuorumAtRisk
    expr: bootstrap_status_etcd_healthy_voters <= bootstrap_status_etcd_quorum and bootstrap_status_etcd_voters > 2
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.cluster }}: only {{ $value }} etcd members are healthy, so no other one may fail"
      description: "`bootstrap status` shows the problem. Do not restart other control-plane nodes."
  # one alert for all certificates, because they usually expire together; short-lived ones count only when their renewal is due
  - alert: CertificateExpires
    expr: |
      min by (cluster) (bootstrap_status_certificate_not_after_seconds{ca="false"}) - time() < 14 * 86400
      and on (cluster) bootstrap_status_problems{code=~"certificate-(ending|expired)"}
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }}: a certificate expires in {{ $value | humanizeDuration }}"
      description: "`bootstrap status` lists it. Run `bootstrap certs renew --apply`; `bootstrap certs schedule` does this automatically."
  - alert: AuthorityExpires
    expr: min by (cluster, name) (bootstrap_status_certificate_not_after_seconds{ca="true"}) - time() < 180 * 86400
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }}: the CA {{ $labels.name }} expires in {{ $value | humanizeDuration }}"
      description: Replace it with `bootstrap certs rotate-ca`.
  - alert: BackupOverdue
    expr: sum by (cluster, node) (bootstrap_status_problems{code="backup"}) > 0
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }} {{ $labels.node }}: the last etcd snapshot failed or is overdue"
      description: "`bootstrap status` shows the error."
  - alert: OffSiteBackupOld
    expr: time() - max by (cluster) (bootstrap_status_backup_uploaded_timestamp_seconds) > 86400
    for: 26h
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }}: the bucket has no recent etcd snapshot"
      description: "`bootstrap status` shows the age of the newest one."
  - alert: UploadFailed
    expr: sum by (cluster, node) (bootstrap_status_problems{code="backup-upload"}) > 0
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }} {{ $labels.node }}: etcd snapshots cannot be uploaded"
      description: "`bootstrap status` shows the error."
  - alert: DirectoryNotUploaded
    expr: bootstrap_status_directory_uploaded_ok == 0
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }}: the cluster directory in the bucket is missing, outdated or incomplete"
      description: "Snapshots cannot be restored without it. `bootstrap status` shows the reason."
  - alert: RestoreWouldFail
    expr: sum by (cluster, node) (bootstrap_status_problems{code="backup-restore"}) > 0
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }} {{ $labels.node }}: a snapshot could not be restored while etcd is down"
      description: "`bootstrap status` shows which programs are missing."
  - alert: FilesChanged
    expr: bootstrap_status_drifted_files > 0
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }} {{ $labels.node }}: {{ $value }} files differ from the applied revision"
      description: "`bootstrap plan` shows the differences, `bootstrap apply` restores the files."
  - alert: UpgradeUnfinished
    expr: bootstrap_status_upgrade_unfinished == 1
    for: 7d
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }}: an upgrade was not finished for a week"
      description: Run `bootstrap upgrade --finish`, or go back with `bootstrap upgrade --undo`.
  - alert: RotationUnfinished
    expr: bootstrap_status_rotation_unfinished == 1
    for: 3d
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }}: the rotation of a CA or key was not finished for three days"
      description: "`bootstrap certs rotate-ca --status` shows what is left."
  - alert: DirectoryOutdated
    expr: bootstrap_status_directory_outdated == 1
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.cluster }}: the cluster directory that `bootstrap status` uses is out of date"
      description: Changes are rejected, and the other alerts may be wrong. Update this copy, for example with `git pull`.
- name: control-plane
  rules:
  # without the components that `status` reports as down; the targets of a node also need its API server to authorize Prometheus
  - alert: MetricsMissing
    expr: |
      up{cluster!="", job=~"etcd|kube-apiserver|kube-controller-manager|kube-scheduler|kube-proxy|kubelet"} == 0
      unless on (cluster, job) label_replace(bootstrap_status_component_ok == 0, "job", "$1", "component", "(.*)")
      unless on (cluster) bootstrap_status_component_ok{component="kube-apiserver"} == 0
      or absent(up{job="kube-apiserver"})
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }} {{ $labels.instance }}: {{ $labels.job }} provides no metrics"
      description: The list of targets in Prometheus shows the error. Check `spec.monitoring` and firewalls.
  # the threshold of etcd's own rules; on a suitable disk, it is below 0.01 (etcd.io/docs: hardware)
  - alert: EtcdDiskSlow
    expr: histogram_quantile(0.99, sum by (cluster, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m]))) > 0.5
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.cluster }} {{ $labels.instance }}: etcd waits {{ $value | humanizeDuration }} for its disk"
      description: Leader elections and timeouts of the API follow. Move the etcd data to a faster disk, or other work off this one.
