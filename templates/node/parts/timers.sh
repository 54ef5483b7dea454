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
  local reload timer units_here
  find_tool systemctl || { [ "$1" = 0 ] && return; Said='systemd is not running'; return 1; }
  reload=
  [ -d "$UNITS" ] || try mkdir -p -- "$UNITS" || return 1
  keep_script || return 1
  timer="[Unit]
Description=Deadline for confirming a revision of the control plane
[Timer]
OnActiveSec=$1
AccuracySec=1s"
  # usually they are up to date
  units_here=$(cd "$UNITS" && cat -- bootstrap-confirm.service bootstrap-recover.service bootstrap-confirm.timer 2>/dev/null)
  if [ "$units_here" != "$CONFIRM_SERVICE$NL$RECOVER_SERVICE$NL$timer" ]; then
    write_unit bootstrap-confirm.service "$CONFIRM_SERVICE" && reload=$Written &&
      write_unit bootstrap-recover.service "$RECOVER_SERVICE" && reload=$reload$Written || return 1
    [ "$1" = 0 ] || { write_unit bootstrap-confirm.timer "$timer" && reload=$reload$Written; } || return 1
  fi
  if [ -n "$reload" ]; then
    systemd --no-reload enable bootstrap-recover.service && systemd daemon-reload || return 1
  fi
  [ "$1" != 0 ] || { stop_rollback_timer; return 0; }
  set_deadline && systemd restart bootstrap-confirm.timer
}

# FILE TEXT: writes a systemd unit, and returns $Written if it has changed.
write_unit() {
  Written=
  [ "$(cat -- "$UNITS/$1" 2>/dev/null)" != "$2" ] || return 0
  Written=yes
  put "$UNITS/$1" "$2" && try chmod 644 -- "$UNITS/$1"
}

# Installs the newest node.sh of all revisions, even if an older revision is activated: an old script may not be able to roll back a new
# revision. Revisions from user-data have no node.sh (no line `s` in the index).
keep_script() {
  local newest
  [ -z "$HAS_SCRIPT" ] || return 0
  newest=$(ls -1rvd -- "$STATE"/revisions/[0-9]*/node.sh 2>/dev/null)
  newest=${newest%%"$NL"*}
  if [ -z "$newest" ]; then
    Said='no revision on this node contains node.sh; apply first'
    [ -e "$STATE/node.sh" ]
    return
  fi
  try cp -fT -- "$newest" "$STATE/.node.sh.new" && try sync -- "$STATE/.node.sh.new" &&
    try mv -fT -- "$STATE/.node.sh.new" "$STATE/node.sh"
}

set_deadline() {
  now
  put "$TX/deadline" "$BOOT $((Uptime + TX_CONFIRM))"
}

# Starts, restarts or stops the timer of spec.etcd.backup if its files have changed, or were copied before the first revision.
schedule_backup() {
  local place
  case $CHANGES in
    *"$TAB/etc/systemd/system/bootstrap-backup."*) ;;
    *) [ -z "$CURRENT" ] && [ -f "$UNITS/bootstrap-backup.timer" ] || return 0 ;;
  esac
  find_tool systemctl || return 0
  if [ -f "$UNITS/bootstrap-backup.timer" ]; then
    # waiting would block the boot
    systemd daemon-reload && systemd restart --no-block bootstrap-backup.timer || return 1
    read_backup
    next_backup
    write_backup "$Taken$TAB$Size$TAB$Due" "$Problem"
  else
    systemd stop bootstrap-backup.timer bootstrap-backup.service # fails if both are unknown
    rm -rf -- "$STATE/backup" "$STATE/unrestorable" "$STATE/upload" "$STATE/directory" "$STATE/pending"
    for place in $METRICS; do rm -f -- "$ROOT$place/etcd_backup.prom"; done
    systemd daemon-reload
  fi
}

# Starts, restarts or stops the timer of spec.pki.extendOnNodes if its files have changed.
schedule_extension() {
  case $CHANGES in *"$TAB/etc/systemd/system/bootstrap-extend."*) ;; *) return 0 ;; esac
  find_tool systemctl || return 0
  if [ -f "$UNITS/bootstrap-extend.timer" ]; then
    systemd daemon-reload && systemd restart --no-block bootstrap-extend.timer
  else
    systemd stop bootstrap-extend.timer # fails if it is unknown
    systemd reset-failed bootstrap-extend.service
    rm -f -- "$STATE/extension"
    systemd daemon-reload
  fi
}

# Runs the service of a new timer once, so that a node that cannot extend its certificates does not get it.
try_extension() {
  printf '%s\n' "$CHANGES" | grep -q '^new.*/bootstrap-extend.timer$' && find_tool systemctl || return 0
  forget_tried_extension # a killed call may have left the record
  if ! systemd start bootstrap-extend.service; then
    [ ! -s "$STATE/extension" ] || Said=$(cat -- "$STATE/extension")
    return 1
  fi
  # the new timer starts the service too, and the kubelet would wait for that run
  AT_EXIT="$AT_EXIT forget_tried_extension"
  write "$ROOT/run/bootstrap-extension-tried" '' || :
}

forget_tried_extension() { rm -f -- "$ROOT/run/bootstrap-extension-tried"; }

# Returns the fields of the record `backup`.
read_backup() {
  Taken=0 Size=0 Due=0 Problem=
  [ ! -f "$STATE/backup" ] || IFS=$TAB read -r Taken Size Due Problem <"$STATE/backup"
}

# Returns the fields of the record `upload`.
read_upload() {
  local upload_problem
  Uploaded=0 upload_problem=
  [ ! -f "$STATE/upload" ] || IFS=$TAB read -r Uploaded upload_problem <"$STATE/upload"
}

# FIELDS PROBLEM
write_backup() { put "$STATE/backup" "$1$TAB$2"; }

# Returns $Due, when a new snapshot must exist: one hour after the second next run of the timer; 0 if systemd cannot calculate it.
next_backup() {
  local second line
  Due=0 second=
  [ -f "$UNITS/bootstrap-backup.timer" ] && find_tool systemd-analyze || return 0
  while IFS= read -r line; do
    case $line in OnCalendar=*) try "$Tool" calendar --iterations=2 "${line#*=}" || return 0 ;; esac
  done <"$UNITS/bootstrap-backup.timer"
  lines
  for line in $Said; do
    case $line in *': '*' UTC') second=${line#*: } ;; esac
  done
  words
  ! second=$(date -d "$second" +%s 2>/dev/null) || Due=$((second + 3600))
}

# For node_exporter.
write_metrics() {
  local metrics off_site success place
  read_backup
  read_upload
  metrics=$STATE/.backup.prom.$$ off_site=
  success=1
  [ -z "$Problem" ] && [ ! -f "$STATE/unrestorable" ] || success=0
  [ ! -f "$BUCKET/url" ] || off_site="# HELP etcd_backup_uploaded_timestamp_seconds When the newest snapshot in the bucket was taken, 0 = never.
# TYPE etcd_backup_uploaded_timestamp_seconds gauge
etcd_backup_uploaded_timestamp_seconds $Uploaded
"
  write "$metrics" "# HELP etcd_backup_success Whether the last run succeeded.
# TYPE etcd_backup_success gauge
etcd_backup_success $success
# HELP etcd_backup_timestamp_seconds When the newest snapshot was taken, 0 = never.
# TYPE etcd_backup_timestamp_seconds gauge
etcd_backup_timestamp_seconds $Taken
# HELP etcd_backup_size_bytes Size of the newest snapshot.
# TYPE etcd_backup_size_bytes gauge
etcd_backup_size_bytes $Size
$off_site" && chmod 644 -- "$metrics"
  for place in $METRICS; do
    # other users may write there, so no file in it is opened
    [ ! -d "$ROOT$place" ] || { mv -fT -- "$metrics" "$ROOT$place/etcd_backup.prom" && break; }
  done
  rm -f -- "$metrics"
}
