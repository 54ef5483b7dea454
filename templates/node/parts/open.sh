# Uses: lock pods snapshots backup

# `bootstrap etcd open` runs etcd and kube-apiserver on a snapshot, in a service with its own network namespace. The service ends by itself
# if the command has not called `keep-open` for this many seconds, and then deletes its directory.
ABANDONED=60
# Memory in MiB that stays free for the node, and that the two processes need in addition to their data.
RESERVED_MIB=256
PROCESSES_MIB=512
# NAME:PID of each process that `spawn` has started.
SPAWNED=

# ID SOURCE PORT ETCD_IMAGE APISERVER_IMAGE; on standard input a tar with node.sh, a script that starts each process, and their files.
# SOURCE is the path of a snapshot on this node, or the size of one that follows.
do_open() {
  local bytes word free need
  [ $# = 5 ] || usage
  make_state
  ! systemd is-active bootstrap-open.service ||
    refuse "a snapshot is already open there: end that command, or wait $ABANDONED s if it was killed, or choose another node with --node"
  bytes=$2
  is_number "$2" || { [ -f "$ROOT$2" ] && bytes=$(stat -L -c %s -- "$ROOT$2"); } || refuse "$2 does not exist"
  has_room "$bytes" || refuse "$Said"
  while read -r word free _ && [ "$word" != MemAvailable: ]; do :; done <"$ROOT/proc/meminfo"
  free=$((free / 1024)) need=$((RESERVED_MIB + PROCESSES_MIB + bytes * 2 / 1048576))
  [ "$free" -ge "$need" ] || refuse "it has $free MiB of memory available, and $need are needed to open this snapshot there"
  find_tool systemd-run || fail 'systemd is not running'
  STAGING=$STATE/snapshots/$1
  try mkdir -p -- "$STAGING" && try tar -x -C "$STAGING" && { is_number "$2" || try ln -s -- "$ROOT$2" "$STAGING/db"; } &&
    try "$Tool" --unit=bootstrap-open --description='etcd and kube-apiserver on a snapshot' --collect --nice=10 -p PrivateNetwork=yes \
      -p ProtectSystem=strict -p PrivateTmp=yes -p "ReadWritePaths=$STATE" -p "MemoryMax=$((free - RESERVED_MIB))M" -p OOMScoreAdjust=1000 \
      -p OOMPolicy=continue -p CPUWeight=20 -p IOWeight=20 -p KillSignal=SIGKILL -p "ExecStopPost=/bin/sh $STAGING/node.sh clean-open $1" \
      /bin/sh "$STAGING/node.sh" watch-open "$1" "$3" "$4" "$5" || fail "$(describe_error 'the snapshot cannot be opened' "$STATE")"
  STAGING=
}

# ID [URL]: lets the processes start. With a URL, a new snapshot is taken from that etcd member first.
do_start_open() {
  local url
  cd "$STATE/snapshots/$1" || exit 1
  url=${2:-}
  [ -z "$url" ] || { find_etcd; query_member "$url" snapshot save "$PWD/db" || fail "no snapshot could be taken: $Said"; }
  : >started
}

# ID: fails with the reason if a process has exited.
do_keep_open() {
  cd "$STATE/snapshots/$1" 2>/dev/null || fail "the snapshot was closed, because the node has restarted or was not reached for $ABANDONED s"
  [ ! -f ended ] || fail "$(cat error)"
  : >alive
}

# ID: returns when everything is deleted.
do_close_open() { [ ! -d "$STATE/snapshots/$1" ] || systemd stop bootstrap-open.service || fail "$Said"; }

do_clean_open() {
  unmount_images
  STAGING=$STATE/snapshots/$1
}

# ID PORT ETCD_IMAGE APISERVER_IMAGE: the main process of the service.
do_watch_open() {
  local left
  cd "$STATE/snapshots/$1" || exit 1
  shift
  { sh "$0" serve-open "$@" 2>error; : >ended; } &
  left=$ABANDONED
  while [ "$left" -gt 0 ]; do
    sleep 1
    if rm alive 2>/dev/null; then left=$ABANDONED; else left=$((left - 1)); fi
  done
}

# PORT ETCD_IMAGE APISERVER_IMAGE: returns only if something has failed.
do_serve_open() {
  local proxy
  # systemd continues without the namespace if it cannot create one
  [ "$(readlink /proc/self/ns/net)" != "$(readlink /proc/1/ns/net)" ] || fail 'systemd cannot create a network namespace there'
  for proxy in /usr/lib/systemd/systemd-socket-proxyd /lib/systemd/systemd-socket-proxyd; do [ ! -x "$proxy" ] || break; done
  # only the listening socket is in the node's network namespace
  spawn proxy nsenter -t 1 -n systemd-socket-activate -l "127.0.0.1:$1" nsenter -t $$ -n "$proxy" 127.0.0.1:6443
  until [ -f started ]; do check_processes; done
  find_restorer
  try gently "$Restorer" snapshot restore db --data-dir=data || fail "the snapshot cannot be restored: $(reason)"
  rm db
  spawn_from etcd "$2"
  until "$Mounted/usr/local/bin/etcdctl" --command-timeout=1s get health >/dev/null 2>&1; do check_processes; done
  spawn_from kube-apiserver "$3"
  while :; do check_processes; done
}

# NAME PROGRAM ARGUMENT…
spawn() {
  local name
  name=$1
  shift
  "$@" >"$name.log" 2>&1 &
  SPAWNED="$SPAWNED $name:$!"
}

# NAME IMAGE
spawn_from() {
  mount_image "$2" || fail "$2 cannot be mounted: $(reason)"
  spawn "$1" sh "$1.sh" "$Mounted/usr/local/bin/$1"
}

check_processes() {
  local each
  sleep 0.3
  for each in $SPAWNED; do
    ! kill -0 "${each#*:}" 2>/dev/null || continue
    wait "${each#*:}"
    [ $? != 137 ] || fail "${each%:*} was killed, probably because the node has too little memory"
    fail "${each%:*} has exited: $(tail -n 3 "${each%:*}.log" | cut -c -1000)"
  done
}
