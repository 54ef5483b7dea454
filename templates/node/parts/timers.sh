# Uses: transaction

CONFIRM_SERVICE='[Unit]
Description=Rolls back an unconfirmed revision of the control plane
RequiresMountsFor=/var/lib/bootstrap /etc/kubernetes
[Service]
ExecStart=/bin/sh /var/lib/bootstrap/node.sh expire
Restart=on-failure
RestartSec=30'

RECOVER_SERVICE='[Unit]
Description=Completes or rolls back interrupted changes before the kubelet starts
RequiresMountsFor=/var/lib/bootstrap /etc/kubernetes
Wants=bootstrap-backup.timer
After=local-fs.target remote-fs.target network-online.target
Before=kubelet.service
[Service]
Type=oneshot
ExecStart=/bin/sh /var/lib/bootstrap/node.sh recover
[Install]
WantedBy=multi-user.target'

# SECONDS: the node rolls back automatically after this time; 0 = never.
start_rollback_timer() {
  find_tool systemctl || { [ "$1" = 0 ] && return; said='systemd is not running'; return 1; }
  reload=
  [ -d "$units" ] || try mkdir -p -- "$units" || return 1
  keep_script || return 1
  timer="[Unit]
Description=Deadline for confirming a revision of the control plane
[Timer]
OnActiveSec=$1
AccuracySec=1s"
  # usually they are up to date
  units_here=$(cd "$units" && cat -- bootstrap-confirm.service bootstrap-recover.service bootstrap-confirm.timer 2>/dev/null)
  if [ "$units_here" != "$CONFIRM_SERVICE$nl$RECOVER_SERVICE$nl$timer" ]; then
    unit bootstrap-confirm.service "$CONFIRM_SERVICE" && unit bootstrap-recover.service "$RECOVER_SERVICE" || return 1
    [ "$1" = 0 ] || unit bootstrap-confirm.timer "$timer" || return 1
  fi
  if [ -n "$reload" ]; then
    systemd --no-reload enable bootstrap-recover.service && systemd daemon-reload || return 1
  fi
  [ "$1" != 0 ] || { stop_rollback_timer; return 0; }
  set_deadline && systemd restart bootstrap-confirm.timer
}

# FILE TEXT: writes a systemd unit, and sets $reload if it has changed.
unit() {
  [ "$(cat -- "$units/$1" 2>/dev/null)" != "$2" ] || return 0
  reload=yes
  put "$units/$1" "$2" && try chmod 644 -- "$units/$1"
}

# Installs the newest node.sh of all revisions, even if an older revision is activated: an old script may not be able to roll back a new
# revision. Revisions from user-data have no node.sh (no line `s` in the index).
keep_script() {
  [ -z "$has_script" ] || return 0
  for source in $(ls -1rvd -- "$state"/revisions/[0-9]*/node.sh 2>/dev/null) ''; do break; done
  if [ -z "$source" ]; then
    said='no revision on this node contains node.sh; apply first'
    [ -e "$state/node.sh" ]
    return
  fi
  try cp -fT -- "$source" "$state/.node.sh.new" && try sync -- "$state/.node.sh.new" &&
    try mv -fT -- "$state/.node.sh.new" "$state/node.sh"
}

set_deadline() {
  now
  put "$tx/deadline" "$boot $((uptime + tx_confirm))"
}

# Starts, restarts or stops the timer of spec.etcd.backup if its files have changed.
schedule_backup() {
  case $changes in *"$tab/etc/systemd/system/bootstrap-backup."*) ;; *) return 0 ;; esac
  find_tool systemctl || return 0
  if [ -f "$units/bootstrap-backup.timer" ]; then
    # waiting would block the boot
    systemd daemon-reload && systemd restart --no-block bootstrap-backup.timer || return 1
    read_backup
    next_backup
    write_backup
  else
    systemd stop bootstrap-backup.timer bootstrap-backup.service # fails if both are unknown
    rm -rf -- "$state/backup" "$state/unrestorable" "$state/upload" "$state/directory" "$state/pending"
    for place in $METRICS; do rm -f -- "$root$place/etcd_backup.prom"; done
    systemd daemon-reload
  fi
}

# Starts, restarts or stops the timer of spec.pki.extendOnNodes if its files have changed.
schedule_extension() {
  case $changes in *"$tab/etc/systemd/system/bootstrap-extend."*) ;; *) return 0 ;; esac
  find_tool systemctl || return 0
  if [ -f "$units/bootstrap-extend.timer" ]; then
    systemd daemon-reload && systemd restart --no-block bootstrap-extend.timer
  else
    systemd stop bootstrap-extend.timer # fails if it is unknown
    systemd reset-failed bootstrap-extend.service
    rm -f -- "$state/extension"
    systemd daemon-reload
  fi
}

# Runs the service of a new timer once, so that a node that cannot extend its certificates does not get it.
try_extension() {
  printf '%s\n' "$changes" | grep -q '^new.*/bootstrap-extend.timer$' && find_tool systemctl || return 0
  systemd start bootstrap-extend.service && return
  [ ! -s "$state/extension" ] || said=$(cat -- "$state/extension")
  return 1
}

read_backup() {
  taken=0 size=0 due=0 problem=
  [ ! -f "$state/backup" ] || IFS=$tab read -r taken size due problem <"$state/backup"
}

read_upload() {
  uploaded=0 upload_problem=
  [ ! -f "$state/upload" ] || IFS=$tab read -r uploaded upload_problem <"$state/upload"
}

write_backup() { put "$state/backup" "$taken$tab$size$tab$due$tab$problem"; }

# Sets $due, when a new snapshot must exist: one hour after the second next run of the timer; 0 if systemd cannot calculate it.
next_backup() {
  due=0 second=
  [ -f "$units/bootstrap-backup.timer" ] && find_tool systemd-analyze || return 0
  while IFS= read -r line; do
    case $line in OnCalendar=*) try "$tool" calendar --iterations=2 "${line#*=}" || return 0 ;; esac
  done <"$units/bootstrap-backup.timer"
  lines
  for line in $said; do
    case $line in *': '*' UTC') second=${line#*: } ;; esac
  done
  words
  ! second=$(date -d "$second" +%s 2>/dev/null) || due=$((second + 3600))
}

# For node_exporter.
write_metrics() {
  read_backup
  read_upload
  metrics=$state/.backup.prom.$$ off_site=
  [ ! -f "$state/unrestorable" ] || problem=yes
  [ ! -f "$BUCKET/url" ] || off_site="# HELP etcd_backup_uploaded_timestamp_seconds When the newest snapshot in the bucket was taken, 0 = never.
# TYPE etcd_backup_uploaded_timestamp_seconds gauge
etcd_backup_uploaded_timestamp_seconds $uploaded
"
  write "$metrics" "# HELP etcd_backup_success Whether the last run succeeded.
# TYPE etcd_backup_success gauge
etcd_backup_success $((!${#problem}))
# HELP etcd_backup_timestamp_seconds When the newest snapshot was taken, 0 = never.
# TYPE etcd_backup_timestamp_seconds gauge
etcd_backup_timestamp_seconds $taken
# HELP etcd_backup_size_bytes Size of the newest snapshot.
# TYPE etcd_backup_size_bytes gauge
etcd_backup_size_bytes $size
$off_site" && chmod 644 -- "$metrics"
  for place in $METRICS; do
    # other users may write there, so no file in it is opened
    [ ! -d "$root$place" ] || { mv -fT -- "$metrics" "$root$place/etcd_backup.prom" && break; }
  done
  rm -f -- "$metrics"
}
