# Uses: lock etcd-programs

# The process ID of the etcd that verifies a snapshot.
SCRATCH_ETCD=
# What a restore needs in addition to the size of its snapshot, mainly for the log.
RESTORE_BYTES=$((200 << 20))

# SHA256 OFFSET SIZE; on standard input the bytes from OFFSET of a snapshot with SIZE bytes.
do_take_snapshot() {
  local dir today old
  [ $# = 3 ] && is_number "$2" && is_number "$3" || usage
  dir=$STATE/snapshots/$1
  STAGING=$dir
  if [ "$2" = 0 ]; then
    make_state
    try mkdir -p -- "$dir" || fail "$(describe_error 'the snapshot cannot be stored on this node' "$STATE")"
    today=$(date +%s)
    for old in "$STATE"/snapshots/*/; do
      [ "$((today - $(stat -c %Y -- "$old")))" -lt 86400 ] || rm -rf -- "$old" # from an interrupted run
    done
    has_room "$3" || fail "$Said"
  fi
  try truncate -s "$2" -- "$dir/db" && Said=$({ cat >>"$dir/db"; } 2>&1) ||
    fail "$(describe_error 'the snapshot cannot be stored on this node' "$STATE")"
  STAGING=
}

# BYTES: whether a snapshot of this size can be stored and restored here. Unlike `can_spare`, it lets a recovery use the whole disk.
has_room() {
  local free need
  free=$(stat -f -c '%a %S' -- "$STATE") || exit 1
  need=$(((2 * $1 + RESTORE_BYTES) >> 20)) free=$((${free% *} * ${free#* } >> 20))
  [ "$free" -ge "$need" ] && return
  Said="its disk has $free MiB free, and $need are needed to restore the snapshot there"
  return 1
}

# PATH OFFSET BYTES [optional]: prints a part of a snapshot or a database.
do_give_snapshot() {
  [ $# -ge 3 ] && is_number "$2" && is_number "$3" || usage
  [ -f "$ROOT$1" ] || [ $# = 4 ] || refuse "$1 does not exist"
  [ -f "$ROOT$1" ] || return 0
  dd if="$ROOT$1" bs=1M iflag=skip_bytes,count_bytes skip="$2" count="$3" status=none || exit 1
}

# SHA256 [stopped]: verifies a snapshot. Restores it with the etcd programs of this node, and starts a temporary etcd on it that only root
# can connect to. Prints its revision and the number of keys. Everything is deleted afterwards. With `stopped`,
# it uses only programs that are also available while etcd is down.
do_try_snapshot() {
  local peer patience line
  [ $# -ge 1 ] || usage
  STAGING=$STATE/snapshots/$1
  cd "$STATE/snapshots/$1" || exit 1
  case $(sums db) in "$1 "*) ;; *) fail 'the received snapshot is incomplete' ;; esac
  find_restorer "${2:-}"
  peer='tried=unix://peer:0'
  try gently "$Restorer" snapshot restore db --data-dir=data --name=tried --initial-cluster="$peer" \
    --initial-advertise-peer-urls="${peer#*=}" || fail "it cannot be restored: $(reason)"
  GOMAXPROCS=1 nice "$ETCD_PROGRAMS/etcd" --data-dir=data --name=tried --initial-cluster="$peer" --unsafe-no-fsync \
    --initial-advertise-peer-urls="${peer#*=}" --listen-peer-urls="${peer#*=}" --heartbeat-interval=20 --election-timeout=200 \
    --listen-client-urls=unix://client:0 --advertise-client-urls=unix://client:0 >log 2>&1 &
  SCRATCH_ETCD=$!
  AT_EXIT="end_scratch_etcd $AT_EXIT"
  now
  patience=$((Uptime + 300)) # etcd reads every key before it responds
  until [ -S client:0 ] && query_restored '' --from-key --keys-only --limit=1 -w fields; do
    set_start_time "$SCRATCH_ETCD"
    now
    [ -n "$Start" ] && [ "$Uptime" -lt "$patience" ] || fail "it was restored, but etcd does not work with it: $(tail -n 1 log)"
    sleep 0.1
  done
  lines
  for line in $Said; do
    case $line in '"Revision"'* | '"Count"'*) printf '%s\n' "$line" ;; esac
  done
  words
}

end_scratch_etcd() {
  kill -KILL "$SCRATCH_ETCD" 2>/dev/null
  wait "$SCRATCH_ETCD" 2>/dev/null
}

query_restored() { Said=$("$ETCD_PROGRAMS/etcdctl" --endpoints=unix://client:0 get "$@" 2>/dev/null); }

# Gives disk writes of the running etcd priority.
gently() {
  if find_program ionice; then "$Tool" -c 3 nice "$@"; else nice "$@"; fi
}
