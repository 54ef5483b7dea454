# Uses: pods transaction kubelet apiserver rollback

# DATA_DIR POD: prints signs that the data of the etcd member is damaged (src/health/etcd/data/damage.ts). Changes nothing.
do_damage() {
  local member changed offset magic log
  [ $# = 2 ] || usage
  member=$ROOT$1/member
  [ -d "$member" ] || return 0
  # what was found before the data last changed does not count: it may have been repaired, or etcd has run on it
  changed=$(stat -c %Z -- "$member" "$member"/snap/db "$member"/wal/*.wal 2>/dev/null | sort -n | tail -n 1)
  [ ! -f "$STATE/damaged" ] || [ "$changed" -gt "$(stat -c %Y -- "$STATE/damaged")" ] || printf 'recorded\t%s\n' "$(cat -- "$STATE/damaged")"
  # bbolt needs one of its first two pages, whose size is the machine's page size
  magic=$(for offset in 16 4112 16400 65552; do od -An -tx4 -j "$offset" -N 4 -- "$member/snap/db"; done 2>/dev/null)
  case $magic in '' | *ed0cdaed*) ;; *) printf 'no-header\n' ;; esac
  # shellcheck disable=SC2012 # newest first, which no glob does
  log=$(ls -1t -- "$ROOT/var/log/pods/kube-system_$2"_*/etcd/*.log 2>/dev/null | head -n 1)
  [ -n "$log" ] || return 0
  [ "$changed" -le "$(stat -L -c %Y -- "$log")" ] || return 0
  grep -aE -m 40 ' F (panic: |fatal error: |go\.etcd\.io/|.* C \| |.*"level":"(panic|fatal)")' -- "$log" | cut -d ' ' -f 4- |
    sed "s/,\"stacktrace\":.*/}/; s/$TAB/ /g; s/^/log$TAB/" | cut -c -2000
}

# TOKEN DATA_DIR TIME DAMAGE: stops the API server and the etcd member, and moves its data aside. Prints its new place. As after a boot
# without data, etcd has no manifest until `apply` adds a new member. The log of a stopped pod is deleted, so the damage is recorded until then.
do_discard_member() {
  local data suffix wal place
  [ $# = 4 ] || usage
  begin_change "$1"
  data=$ROOT$2 suffix=damaged-$3
  put "$STATE/damaged" "$4" || : # the disk may be full
  roll_back_uncommitted etcd-data-damaged 'the etcd data is damaged'
  try remove_pods in-order "$KUBE_VIP" "$API_SERVER" "$ETCD" || fail "etcd cannot be stopped: $Said"
  set_hidden "$ETCD"
  pod_of "$Hidden"
  ! find_process "$Pod" etcd || fail 'etcd still runs: check that the kubelet is running there, then run the same command again'
  put "$STATE/damaged" "$4" || : # etcd may have written to its files until now
  wal=$(sed -n "s/.*--wal-dir=\([^\"']*\).*/\1/p" "$Hidden" 2>/dev/null)
  for place in ${wal:+"$ROOT$wal"} "$data/member"; do
    [ ! -e "$place" ] || try rename "$place" "$place.$suffix" || fail "$(describe_error 'the damaged data cannot be moved' "$data")"
  done
  rm -f -- "$Hidden" "$STATE/damaged"
  [ ! -d "$data/member.$suffix" ] || printf '%s\n' "$2/member.$suffix"
}
