# Uses: lock pods

# The tag of the default etcd 3.6 image (src/kubernetes/etcd-releases.ts). Those before 3.6.5-0 have no program that restores snapshots.
TAG_WITH_ETCDUTL=3.6.16-0
NO_ETCDUTL='its etcd image has no etcdutl'
NO_ETCD='no etcd programs were found: etcd is not running there, and its image cannot be mounted. Install etcd, etcdctl and etcdutl in /usr/local/bin'

# SHA256 OFFSET SIZE; on standard input the bytes from OFFSET of a snapshot with SIZE bytes.
do_take_snapshot() {
  [ $# = 3 ] && is_number "$2" && is_number "$3" || usage
  dir=$state/snapshots/$1
  staging=$dir
  if [ "$2" = 0 ]; then
    make_state
    try mkdir -p -- "$dir" || fail "$(describe_error 'the snapshot cannot be stored on this node' "$state")"
    today=$(date +%s)
    for old in "$state"/snapshots/*/; do
      [ "$((today - $(stat -c %Y -- "$old")))" -lt 86400 ] || rm -rf -- "$old" # from an interrupted run
    done
    has_room "$3" "$3" || fail "$said"
  fi
  try truncate -s "$2" -- "$dir/db" && said=$({ cat >>"$dir/db"; } 2>&1) ||
    fail "$(describe_error 'the snapshot cannot be stored on this node' "$state")"
  staging=
}

# BYTES MORE: whether a snapshot of this size can be restored here, in addition to MORE bytes.
has_room() {
  free=$(stat -f -c '%a %S' -- "$state") || exit 1
  # the restored data is as large as the snapshot, plus its log
  need=$((200 + ($1 + $2) / 1048576)) free=$((${free% *} * ${free#* } / 1048576))
  [ "$free" -ge "$need" ] && return
  said="its disk has $free MiB free, and $need are needed to restore the snapshot there"
  return 1
}

# SHA256: verifies a snapshot. Restores it with the etcd programs of this node, and starts a temporary etcd on it that only root can
# connect to. Prints its revision, the number of keys, and the cluster's identity. Everything is deleted afterwards.
do_try_snapshot() {
  [ $# = 1 ] || usage
  staging=$state/snapshots/$1
  cd "$state/snapshots/$1" || exit 1
  case $(sums db) in "$1 "*) ;; *) fail 'the received snapshot is incomplete' ;; esac
  find_restorer
  peer='tried=unix://peer:0'
  try gently "$restorer" snapshot restore db --data-dir=data --name=tried --initial-cluster="$peer" \
    --initial-advertise-peer-urls="${peer#*=}" || fail "it cannot be restored: ${said##*"$nl"}"
  GOMAXPROCS=1 nice "$programs/etcd" --data-dir=data --name=tried --initial-cluster="$peer" --unsafe-no-fsync \
    --initial-advertise-peer-urls="${peer#*=}" --listen-peer-urls="${peer#*=}" --heartbeat-interval=20 --election-timeout=200 \
    --listen-client-urls=unix://client:0 --advertise-client-urls=unix://client:0 >log 2>&1 &
  scratch_etcd=$!
  at_exit="$at_exit end_scratch_etcd"
  now
  patience=$((uptime + 300)) # etcd reads every key before it responds
  until [ -S client:0 ] && query_restored '' --from-key --keys-only --limit=1 -w fields; do
    set_start_time "$scratch_etcd"
    now
    [ -n "$start" ] && [ "$uptime" -lt "$patience" ] || fail "it was restored, but etcd does not work with it: $(tail -n 1 log)"
    sleep 0.1
  done
  lines
  for line in $said; do
    case $line in '"Revision"'* | '"Count"'*) printf '%s\n' "$line" ;; esac
  done
  words
  "$programs/etcdctl" --endpoints=unix://client:0 get /registry/configmaps/kube-system/bootstrap --print-value-only 2>/dev/null
}

end_scratch_etcd() {
  kill -KILL "$scratch_etcd" 2>/dev/null
  wait "$scratch_etcd" 2>/dev/null
}

query_restored() { said=$("$programs/etcdctl" --endpoints=unix://client:0 get "$@" 2>/dev/null); }

# Gives disk writes of the running etcd priority.
gently() {
  if find_program ionice; then "$tool" -c 3 nice "$@"; else nice "$@"; fi
}

# Sets $programs to a directory with etcd and etcdctl: in the image of the running etcd, through its process, or mounted by containerd.
# Only the image in our manifest is used, because other images could contain programs with these names.
find_etcd() {
  pod_of "$root/etc/kubernetes/manifests/etcd.yaml"
  [ -z "$pod" ] || pod_cgroups "$pod"
  lines
  for group in ${pod:+$groups}; do
    words
    for file in "$group"/cgroup.procs "$group"/*/cgroup.procs; do
      [ -f "$file" ] || continue
      while read -r pid; do
        programs=/proc/$pid/root/usr/local/bin
        ! has_etcd_programs || return 0
      done <"$file"
    done
  done
  words
  # etcd is stopped or crashes
  programs=$state/image/usr/local/bin
  ! { read_etcd_image && mount_image "$image" image && has_etcd_programs; } || return 0
  { find_program etcdutl || find_program etcdctl; } && programs=${tool%/*} && has_etcd_programs
}

has_etcd_programs() { [ -x "$programs/etcd" ] && [ -x "$programs/etcdctl" ]; }

# Sets $programs, and $restorer to a program with `snapshot restore`, or fails. The images that Kubernetes has built contain only etcd and
# etcdctl (cluster/images/etcd/Makefile), and etcdctl has this command only before 3.6.
find_restorer() {
  find_etcd || fail "$NO_ETCD"
  restorer=$programs/etcdutl
  [ ! -x "$restorer" ] || return 0
  restorer=$programs/etcdctl
  # without the command, it prints the help of `snapshot`, and succeeds
  case $("$restorer" snapshot restore --help 2>&1) in *--data-dir*) return 0 ;; esac
  if find_program etcdutl; then
    restorer=$tool
    return 0
  fi
  read_etcd_image || fail "$NO_ETCDUTL: install etcdutl in /usr/local/bin there"
  image=${image%@*}
  case ${image##*/} in *:*) image=${image%:*} ;; esac
  image=$image:$TAG_WITH_ETCDUTL
  restorer=$state/etcdutl-image/usr/local/bin/etcdutl
  mount_image "$image" etcdutl-image || { pull_image "$image" && mount_image "$image" etcdutl-image; } ||
    fail "$NO_ETCDUTL, and $image is not available (${said##*"$nl"}): install etcdutl in /usr/local/bin there"
  [ -x "$restorer" ] || fail "$NO_ETCDUTL, and neither has $image: install etcdutl in /usr/local/bin there"
}

# Sets $image to the one in etcd's manifest.
read_etcd_image() {
  manifest=$root/etc/kubernetes/manifests/etcd.yaml
  set_hidden "$manifest"
  image=
  for file in "$manifest" "$hidden"; do
    [ ! -f "$file" ] || while IFS= read -r line; do
      case $line in '    image: '*) image=$(printf '%s' "${line#*: }" | tr -d "\"'") ;; esac
    done <"$file"
  done
  [ -n "$image" ]
}

# IMAGE: pulls it into containerd. With crictl, containerd uses the same mirrors, credentials and proxy as for pods.
pull_image() {
  find_program ctr || return 1
  ctr=$tool
  if find_crictl; then
    try timeout 300 "$tool" ${endpoint:+--runtime-endpoint="$endpoint"} pull "$1"
  else
    try timeout 300 "$ctr" -n k8s.io images pull --hosts-dir /etc/containerd/certs.d "$1"
  fi
}

# IMAGE NAME: mounts it at $state/NAME until the script exits.
mount_image() {
  find_program ctr || { said='only containerd can mount images, and ctr was not found'; return 1; }
  ctr=$tool
  unmount_image "$2" # from an interrupted run
  mounted="${mounted:-} $2"
  at_exit="$at_exit unmount_images"
  try mkdir -p -- "$state/$2" && try "$ctr" -n k8s.io images mount "$1" "$state/$2"
}

unmount_image() { "$ctr" -n k8s.io images unmount --rm "$state/$1"; rmdir -- "$state/$1"; } >/dev/null 2>&1

unmount_images() {
  for each in ${mounted:-}; do unmount_image "$each"; done
  mounted=
}
