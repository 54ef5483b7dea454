# Uses: lock etcd-data timers snapshots

# URL MEMBER DIRECTORY KEEP [PROGRAM ARGUMENT…]: runs by the timer of spec.etcd.backup. Takes a snapshot if MEMBER is healthy, verifies it,
# and then deletes the oldest. DIRECTORY can be a shared mount of several clusters whose members have the same names, so file names contain
# the cluster's instance and first generation.
do_backup() {
  read_backup
  at_exit=end_backup
  [ $# -ge 4 ] && is_number "$4" || usage
  founded='' instance=''
  [ ! -f "$state/instance" ] || read -r instance <"$state/instance"
  [ ! -f "$state/generations" ] || read -r founded <"$state/generations"
  name=$2${instance:+-$instance}${founded:+-$(printf %.8s "$founded")}
  url=$1 own=$root$3/$name new=$root$3/.$name.new keep=$4
  make_state
  # a restore that was only prepared does not matter
  [ ! -f "$state/restore" ] || case $(facts_restore /var/lib/etcd) in
    *"${tab}prepared$tab"*) ;;
    *) fail 'etcd is being restored' ;;
  esac
  shift 4
  find_etcd
  # this requires a quorum, and that the member has applied all writes
  query_member get health || case $said in
    *learner*) fail 'its member of etcd is a learner: it has not caught up with the others yet' ;;
    *) fail "its member of etcd does not answer, or is not part of a quorum: $said" ;;
  esac
  ! query_member alarm list || case $said in *CORRUPT*) fail 'etcd has raised the alarm CORRUPT' ;; esac
  try mkdir -p -- "${own%/*}" && try rm -f -- "$new" "$new.part" && query_member snapshot save "$new" ||
    fail "$(describe_error 'no snapshot could be taken' "${own%/*}")"
  bytes=$(stat -c %s -- "$new")
  untried= remark=
  if has_room "$bytes" 0; then verify_backup; else untried=$said; fi
  file=$own-$(date -u +%Y-%m-%dT%H%M%SZ).db
  # it must not replace a verified snapshot
  [ -z "$untried" ] || file=$own-untried.db
  try replace "$new" "$file" || fail "$(describe_error 'the snapshot cannot be kept' "${own%/*}")"
  if [ -z "$untried" ]; then
    taken=$(date +%s) size=$bytes
    next_backup
    prune_backups
  fi
  say "$(shown "$file"): $size bytes$remark"
  if [ $# -gt 0 ]; then
    program=$1
    # its output can contain secrets, so it is only in the systemd journal
    try "$@" "$file" || { say "$said"; fail "the snapshot was saved, but $program has failed"; }
  fi
  [ -z "$untried" ] || fail "the snapshot was saved, but not verified: $untried"
}

query_member() {
  pki=$root/etc/kubernetes/pki
  try "$programs/etcdctl" --endpoints="$url" --cacert="$pki/etcd/ca-bundle.crt" \
    --cert="$pki/apiserver-etcd-client.crt" --key="$pki/apiserver-etcd-client.key" "$@" && return
  said=${said##*"$nl"} # the lines before it are etcdctl's log
  return 1
}

# Restores the snapshot as in an emergency, without the running etcd. If the programs for that are missing, the snapshot is still kept.
verify_backup() {
  try_backup stopped
  case $? in
    0) rm -f -- "$state/unrestorable"; return ;;
    69) remark="; it could not be restored while etcd is down, because ${said##*"$nl"}" ;;
    *) discard_backup "${said##*"$nl"}" ;;
  esac
  put "$state/unrestorable" "$(one_line "${said##*"$nl"}")"
  try_backup
  case $? in
    0) ;;
    69) ends_with_checksum "$new" || discard_backup 'it does not end with its SHA-256'; remark="; only its checksum was verified$remark" ;;
    *) discard_backup "${said##*"$nl"}" ;;
  esac
}

# [stopped]: verifies the snapshot like one that was sent by `bootstrap`.
try_backup() {
  sum=$(sums "$new")
  staging=$state/snapshots/${sum%% *}
  try mkdir -p -- "$staging" && try ln -sfT -- "$new" "$staging/db" && try sh "$0" try-snapshot "${sum%% *}" "$@"
}

# FILE: etcd appends the SHA-256 of the data to a snapshot.
ends_with_checksum() {
  sum=$(head -c -32 -- "$1" | sha256sum)
  [ "${sum%% *}" = "$(tail -c 32 -- "$1" | od -An -v -tx1 | tr -d ' \n')" ]
}

# REASON
discard_backup() {
  rm -f -- "$new"
  fail "the snapshot is no good: $1"
}

# A cluster from user-data has no instance yet. Snapshots that are older than its machine belong to an earlier cluster.
prune_backups() {
  born=0
  ! grep -qs "${tab}user-data\$" "$state/revisions/1/meta" || born=$(stat -c %W -- "$state")
  set -- "$own"-????-??-??T??????Z.db
  while [ $# -gt "$keep" ]; do
    [ "$(stat -c %Y -- "$1")" -lt "$born" ] || rm -f -- "$1"
    shift
  done
}

# Records the result for `status` and for Prometheus.
end_backup() {
  problem=
  [ "$status" = 0 ] || problem=$(one_line "${failure:-it was interrupted}")
  write_backup
  write_metrics
  [ ! -f "$BUCKET/url" ] || [ -z "${own:-}" ] || start_upload bootstrap-upload "$0" upload-backups "$(shown "$own")"
}

# UNIT SCRIPT VERB ARGUMENT…: a separate service repeats a failed upload without taking new snapshots. Statuses 2 and 127: the script has been
# deleted.
start_upload() {
  unit=$1
  shift
  find_tool systemd-run || { /bin/sh "$@"; return; }
  # if it exists, it finds the new file in its next run
  try "$tool" --unit="$unit" --description='Uploads backups of etcd' --collect --nice=10 -p Restart=on-failure -p RestartSec=5min \
    -p 'RestartPreventExitStatus=2 127' /bin/sh "$@" || say "$said"
}

# TOKEN URL FILE KEEP: takes a snapshot before a change, and then deletes the oldest files next to it.
do_keep_snapshot() {
  [ $# = 4 ] && is_number "$4" || usage
  begin_change "$1"
  url=$2 file=$root$3 keep=$4
  staging=${file%/*}/.new
  new=$staging/db
  find_etcd
  query_member endpoint status -w fields || fail "its member of etcd does not answer: $said"
  bytes=$(printf '%s\n' "$said" | sed -n 's/^"DBSize" : //p')
  # a full disk would stop etcd
  has_room "${bytes:-0}" "${bytes:-0}" || fail "$said"
  try mkdir -p -- "$staging" && query_member snapshot save "$new" || fail "$(describe_error 'no snapshot could be taken' "$state")"
  ends_with_checksum "$new" || discard_backup 'it does not end with its SHA-256'
  try replace "$new" "$file" || fail "$(describe_error 'the snapshot cannot be kept' "$state")"
  set -- "${file%/*}"/*.db
  while [ $# -gt "$keep" ]; do
    [ "$1" = "$file" ] || rm -f -- "$1"
    shift
  done
}

# DIRECTORY: prints size and path of the snapshots there.
do_list_backups() {
  [ $# = 1 ] || usage
  for file in "$root$1"/*.db; do
    [ ! -f "$file" ] || printf 'snapshot\t%s\t%s\n' "$(stat -c %s -- "$file")" "$(one_line "$(shown "$file")")"
  done
}

# TOKEN INSTANCE
do_instance() {
  [ $# = 2 ] || usage
  begin_change "$1"
  put "$state/instance" "$2" || fail "$(describe_error 'the instance cannot be recorded' "$state")"
}
