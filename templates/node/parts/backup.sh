# Uses: lock etcd-data timers snapshots kubelet-dir

# For `end_backup`: the first fields of the record `backup`, and the beginning of the paths of this member's snapshots.
BACKUP_RECORD='' BACKUP_PREFIX=''

# URL MEMBER DIRECTORY KEEP [PROGRAM ARGUMENT…]: runs by the timer of spec.etcd.backup. Takes a snapshot if MEMBER is healthy, verifies it,
# and then deletes the oldest. DIRECTORY can be a shared mount of several clusters whose members have the same names, so file names contain
# the cluster's instance and first generation.
do_backup() {
  local founded instance name url own new keep bytes untried note file program
  read_backup
  BACKUP_RECORD=$Taken$TAB$Size$TAB$Due
  AT_EXIT=end_backup
  [ $# -ge 4 ] && is_number "$4" || usage
  founded='' instance=''
  [ ! -f "$STATE/instance" ] || read -r instance <"$STATE/instance"
  [ ! -f "$STATE/generations" ] || read -r founded <"$STATE/generations"
  name=$2${instance:+-$instance}${founded:+-$(printf %.8s "$founded")}
  url=$1 own=$ROOT$3/$name new=$ROOT$3/.$name.new keep=$4
  BACKUP_PREFIX=$own
  make_state
  # a restore that was only prepared does not matter
  [ ! -f "$STATE/restore" ] || case $(facts_restore /var/lib/etcd) in
    *"${TAB}prepared$TAB"*) ;;
    *) fail 'etcd is being restored' ;;
  esac
  shift 4
  find_etcd
  # this requires a quorum, and that the member has applied all writes
  query_member "$url" get health || case $Said in
    *learner*) fail 'its member of etcd is a learner: it has not caught up with the others yet' ;;
    *) fail "its member of etcd does not answer, or is not part of a quorum: $Said" ;;
  esac
  ! query_member "$url" alarm list || case $Said in *CORRUPT*) fail 'etcd has raised the alarm CORRUPT' ;; esac
  try mkdir -p -- "${own%/*}" && try rm -f -- "$new" "$new.part" || fail "$(describe_error 'no snapshot could be taken' "${own%/*}")"
  read_database_size "$url"
  make_room "$own" "$Bytes" || fail "no snapshot was taken: $Said"
  query_member "$url" snapshot save "$new" || fail "$(describe_error 'no snapshot could be taken' "${own%/*}")"
  bytes=$(stat -c %s -- "$new")
  untried='' note=''
  if can_spare "$STATE" $((bytes + RESTORE_BYTES)); then verify_backup "$new"; note=$Remark; else untried=$Said; fi
  file=$own-$(date -u +%Y-%m-%dT%H%M%SZ).db
  # it must not replace a verified snapshot
  [ -z "$untried" ] || file=$own-untried.db
  try replace "$new" "$file" || fail "$(describe_error 'the snapshot cannot be kept' "${own%/*}")"
  if [ -z "$untried" ]; then
    next_backup
    BACKUP_RECORD=$(date +%s)$TAB$bytes$TAB$Due
    prune_backups "$own" "$keep"
  fi
  say "$(shown "$file"): $bytes bytes$note"
  if [ $# -gt 0 ]; then
    program=$1
    # its output can contain secrets, so it is only in the systemd journal
    try "$@" "$file" || { say "$Said"; fail "the snapshot was saved, but $program has failed"; }
  fi
  [ -z "$untried" ] || fail "the snapshot was saved, but not verified: $untried"
}

# URL: returns $Bytes, the size of a snapshot.
read_database_size() {
  query_member "$1" endpoint status -w fields || fail "its member of etcd does not answer: $Said"
  Bytes=$(printf '%s\n' "$Said" | sed -n 's/^"DBSize" : //p')
  Bytes=${Bytes:-0}
}

# DIRECTORY BYTES: whether that much can be written there without reaching a threshold at which the kubelet evicts pods.
can_spare() {
  local free size settings threshold reserve
  free=$(($(stat -f -c '%a * %S' -- "$1"))) size=$(($(stat -f -c '%b * %S' -- "$1"))) reserve=0
  if stat -Lc %d -- "$ROOT$(kubelet_dir "$ROOT")" "$ROOT/var/lib/containerd" 2>/dev/null | grep -qx "$(stat -Lc %d -- "$1")"; then
    settings=$(cat -- "$ROOT/var/lib/kubelet/config.yaml" "$UNITS"/kubelet.service.d/*.conf 2>/dev/null)
    # the kubelet's highest default
    case $settings in *evictionHard* | *eviction-hard*) ;; *) settings="$settings imagefs.available<15%" ;; esac
    for threshold in $(printf '%s\n' "$settings" | tr -d "\"' " | grep -oE '(node|image)fs\.available[:<][0-9.]+(%|[kKMGT]i?)?' | sed 's/.*[:<]//'); do
      case $threshold in
        100%) continue ;; # turns it off
        *.*%) threshold=$((size * (${threshold%.*} + 1) / 100)) ;;
        *%) threshold=$((size * ${threshold%?} / 100)) ;;
        *) threshold=$(echo "$threshold" | tr k K | numfmt --from=auto) ;;
      esac
      [ "${threshold:-0}" -le "$reserve" ] || reserve=$threshold
    done
  fi
  [ "$free" -ge $((reserve + $2)) ] && return
  Said="the disk of $(shown "$1") has $((free >> 20)) MiB free; $((($2 >> 20) + 1)) are needed, and $((reserve >> 20)) must remain so that the kubelet evicts no pods"
  return 1
}

# PREFIX BYTES: deletes the oldest snapshots, except for the last one, until a new one can be saved and tested. Fails if it cannot be saved.
make_room() {
  local prefix bytes needed left spare
  prefix=$1 bytes=$2 needed=$2
  [ "$(stat -Lc %d -- "${prefix%/*}")" != "$(stat -Lc %d -- "$STATE")" ] || needed=$((2 * bytes + RESTORE_BYTES))
  set -- "$prefix"-????-??-??T??????Z.db
  left=$# spare=0
  while [ $# -gt 1 ]; do spare=$((spare + $(stat -c %s -- "$1"))) && shift; done
  # none is deleted in vain
  can_spare "${prefix%/*}" $((needed - spare)) || needed=$bytes
  can_spare "${prefix%/*}" $((needed - spare)) || left=1
  while [ "$left" -gt 1 ] && ! can_spare "${prefix%/*}" "$needed"; do
    left=$((left - 1))
    prune_backups "$prefix" "$left"
  done
  can_spare "${prefix%/*}" "$bytes"
}

# URL ARGUMENT…: runs etcdctl after `find_etcd`.
query_member() {
  local url pki
  url=$1 pki=$ROOT/etc/kubernetes/pki
  shift
  try "$ETCD_PROGRAMS/etcdctl" --endpoints="$url" --cacert="$pki/etcd/ca-bundle.crt" \
    --cert="$pki/apiserver-etcd-client.crt" --key="$pki/apiserver-etcd-client.key" "$@" && return
  Said=${Said##*"$NL"} # the lines before it are etcdctl's log
  return 1
}

# FILE: restores the snapshot as in an emergency, without the running etcd. If the programs for that are missing, the snapshot is still
# kept.
# Returns $Remark, the limits of the verification.
verify_backup() {
  Remark=
  try_backup "$1" stopped
  case $? in
    0) rm -f -- "$STATE/unrestorable"; return ;;
    69) Remark="; it could not be restored while etcd is down, because ${Said##*"$NL"}" ;;
    *) discard_backup "$1" "${Said##*"$NL"}" ;;
  esac
  put "$STATE/unrestorable" "$(one_line "${Said##*"$NL"}")"
  try_backup "$1"
  case $? in
    0) ;;
    69) ends_with_checksum "$1" || discard_backup "$1" 'it does not end with its SHA-256'; Remark="; only its checksum was verified$Remark" ;;
    *) discard_backup "$1" "${Said##*"$NL"}" ;;
  esac
}

# FILE [stopped]: verifies the snapshot like one that was sent by `bootstrap`.
try_backup() {
  local sum
  sum=$(sums "$1")
  STAGING=$STATE/snapshots/${sum%% *}
  try mkdir -p -- "$STAGING" && try ln -sfT -- "$1" "$STAGING/db" && try sh "$0" try-snapshot "${sum%% *}" ${2:+"$2"}
}

# FILE: etcd appends the SHA-256 of the data to a snapshot.
ends_with_checksum() {
  local sum
  sum=$(head -c -32 -- "$1" | sha256sum)
  [ "${sum%% *}" = "$(tail -c 32 -- "$1" | od -An -v -tx1 | tr -d ' \n')" ]
}

# FILE REASON
discard_backup() {
  rm -f -- "$1"
  fail "the snapshot is no good: $2"
}

# PREFIX KEEP. A cluster from user-data has no instance yet. Snapshots that are older than its machine belong to an earlier cluster.
prune_backups() {
  local keep born
  keep=$2 born=0
  ! grep -qs "${TAB}user-data\$" "$STATE/revisions/1/meta" || born=$(stat -c %W -- "$STATE")
  set -- "$1"-????-??-??T??????Z.db
  while [ $# -gt "$keep" ]; do
    [ "$(stat -c %Y -- "$1")" -lt "$born" ] || rm -f -- "$1"
    shift
  done
}

# Records the result for `status` and for Prometheus.
end_backup() {
  local problem
  problem=
  [ "$EXIT_STATUS" = 0 ] || problem=$(one_line "${FAILURE:-it was interrupted}")
  write_backup "$BACKUP_RECORD" "$problem"
  write_metrics
  [ ! -f "$BUCKET/url" ] || [ -z "$BACKUP_PREFIX" ] || start_upload bootstrap-upload "$0" upload-backups "$(shown "$BACKUP_PREFIX")"
}

# UNIT SCRIPT VERB ARGUMENT…: a separate service repeats a failed upload without taking new snapshots. Statuses 2 and 127: the script has been
# deleted.
start_upload() {
  local unit
  unit=$1
  shift
  find_tool systemd-run || { /bin/sh "$@"; return; }
  # if it exists, it finds the new file in its next run
  try "$Tool" --unit="$unit" --description='Uploads backups of etcd' --collect --nice=10 -p Restart=on-failure -p RestartSec=5min \
    -p 'RestartPreventExitStatus=2 127' /bin/sh "$@" || say "$Said"
}

# TOKEN URL FILE KEEP: takes a snapshot before a change, and then deletes the oldest files next to it.
do_keep_snapshot() {
  local url file keep new
  [ $# = 4 ] && is_number "$4" || usage
  begin_change "$1"
  url=$2 file=$ROOT$3 keep=$4
  STAGING=${file%/*}/.new
  new=$STAGING/db
  find_etcd
  read_database_size "$url"
  # etcd may need as much again
  can_spare "$STATE" $((2 * Bytes + RESTORE_BYTES)) || fail "$Said"
  try mkdir -p -- "$STAGING" && query_member "$url" snapshot save "$new" || fail "$(describe_error 'no snapshot could be taken' "$STATE")"
  ends_with_checksum "$new" || discard_backup "$new" 'it does not end with its SHA-256'
  try replace "$new" "$file" || fail "$(describe_error 'the snapshot cannot be kept' "$STATE")"
  set -- "${file%/*}"/*.db
  while [ $# -gt "$keep" ]; do
    [ "$1" = "$file" ] || rm -f -- "$1"
    shift
  done
}

# DIRECTORY: prints size and path of the snapshots there.
do_list_backups() {
  local file
  [ $# = 1 ] || usage
  for file in "$ROOT$1"/*.db; do
    [ ! -f "$file" ] || printf 'snapshot\t%s\t%s\n' "$(stat -c %s -- "$file")" "$(one_line "$(shown "$file")")"
  done
}

# TOKEN INSTANCE
do_instance() {
  [ $# = 2 ] || usage
  begin_change "$1"
  put "$STATE/instance" "$2" || fail "$(describe_error 'the instance cannot be recorded' "$STATE")"
}
