# Uses: lock pods

# The tag of the default etcd 3.6 image (src/kubernetes/versions/etcd-releases.ts). Those before 3.6.5-0 have no program that restores snapshots.
TAG_WITH_ETCDUTL=3.6.18-0
# The directory with etcd and etcdctl after `find_etcd`, ctr after `find_ctr`, and the number of mounted images.
ETCD_PROGRAMS='' CTR='' MOUNTS=0

# PROBLEM PROGRAMS
no_programs() { FAILURE="$1: install $2 in /usr/local/bin there"; say "$FAILURE"; exit 69; }

# [stopped]: sets $ETCD_PROGRAMS or fails, and returns $Image. Only the image in our manifest is used, because other images could contain
# programs with these names. The running etcd is the second choice, except with `stopped`: its files disappear if it crashes.
find_etcd() {
  local why
  Said='etcd has no manifest'
  ! { read_etcd_image && mount_image "$Image" && has_etcd_programs "$Mounted"; } || return 0
  why=$(reason)
  pod_of "$ROOT/etc/kubernetes/manifests/etcd.yaml"
  [ -n "${1:-}" ] || ! { find_process "$Pod" etcd && has_etcd_programs "/proc/$Process/root"; } || return 0
  ! { { find_program etcdutl || find_program etcdctl; } && ETCD_PROGRAMS=${Tool%/*} && has_etcd_programs; } || return 0
  if [ -n "$Image" ]; then
    ! { pull_image "$Image" && mount_image "$Image" && has_etcd_programs "$Mounted"; } || return 0
    [ "$(reason)" = "$why" ] || why="$why; $(reason)"
  fi
  no_programs "the programs of the etcd image are not available ($why)" 'etcd, etcdctl and etcdutl'
}

# [ROOT of an image]: sets $ETCD_PROGRAMS.
has_etcd_programs() {
  [ $# = 0 ] || ETCD_PROGRAMS=$1/usr/local/bin Said='the image has no /usr/local/bin/etcdctl'
  [ -x "$ETCD_PROGRAMS/etcd" ] && [ -x "$ETCD_PROGRAMS/etcdctl" ]
}

# [stopped]: sets $ETCD_PROGRAMS, and returns $Restorer, a program with `snapshot restore`, or fails. The images that Kubernetes has built
# contain only etcd and etcdctl (cluster/images/etcd/Makefile), and etcdctl has this command only before 3.6.
find_restorer() {
  local why other
  find_etcd "$@"
  Restorer=$ETCD_PROGRAMS/etcdutl
  [ ! -x "$Restorer" ] || return 0
  Restorer=$ETCD_PROGRAMS/etcdctl
  # without the command, it prints the help of `snapshot`, and succeeds
  case $("$Restorer" snapshot restore --help 2>&1) in *--data-dir*) return 0 ;; esac
  if find_program etcdutl; then
    Restorer=$Tool
    return 0
  fi
  why='its etcd image has no etcdutl'
  [ -n "$Image" ] || no_programs "$why" etcdutl
  other=${Image%@*}
  case ${other##*/} in *:*) other=${other%:*} ;; esac
  other=$other:$TAG_WITH_ETCDUTL
  # its pin in spec.images
  [ ! -s "$ROOT/etc/kubernetes/etcdutl-image" ] || read -r other <"$ROOT/etc/kubernetes/etcdutl-image"
  mount_image "$other" || { pull_image "$other" && mount_image "$other"; } ||
    no_programs "$why, and $other is not available ($(reason))" etcdutl
  Restorer=$Mounted/usr/local/bin/etcdutl
  [ -x "$Restorer" ] || no_programs "$why, and neither has $other" etcdutl
}

# Returns $Image, the one in etcd's manifest.
read_etcd_image() {
  local manifest
  manifest=$ROOT/etc/kubernetes/manifests/etcd.yaml
  set_hidden "$manifest"
  Image=$(print_files "$manifest" "$Hidden" | sed -n 's/^    image: //p' | tr -d "\"'" | tail -n 1)
  [ -n "$Image" ]
}

# Sets $CTR, and lets it use the same containerd and snapshotter as the kubelet.
find_ctr() {
  local snapshotter
  find_program ctr || { Said='only containerd can provide them, and ctr was not found'; return 1; }
  CTR=$Tool
  export CONTAINERD_NAMESPACE=k8s.io
  find_crictl || return 0
  [ -z "$ENDPOINT" ] || export CONTAINERD_ADDRESS="${ENDPOINT#unix://}"
  snapshotter=$(crictl imagefsinfo 2>/dev/null | sed -n 's/.*\.snapshotter\.v1\.\([a-z-]*\).*/\1/p' | head -n 1)
  export CONTAINERD_SNAPSHOTTER="${snapshotter:-overlayfs}"
}

# IMAGE: pulls it into containerd. With crictl, containerd uses the same mirrors, credentials and proxy as for pods.
pull_image() {
  find_ctr || return 1
  if find_crictl; then
    try timeout 300 "$CRICTL" ${ENDPOINT:+--runtime-endpoint="$ENDPOINT"} pull "$1"
  else
    try timeout 300 "$CTR" images pull --hosts-dir /etc/containerd/certs.d "$1"
  fi
}

# IMAGE: returns $Mounted, which has its programs in usr/local/bin until the script exits, from the file system of a container that never
# starts. `ctr images mount` always fails with containerd 2.2.1 (containerd#12549), and with 2.3 if a path is used again. Each mount is
# named after its process.
mount_image() {
  local name container type layers options
  find_ctr || return 1
  unmount_images ended
  MOUNTS=$((MOUNTS + 1))
  Mounted=$STATE/images/$ME:$MOUNTS
  AT_EXIT="$AT_EXIT unmount_images"
  # containerd stores an image with its registry, and one with a digest without its tag
  case $1 in *[.:]*/* | localhost/*) name=$1 ;; *) name=docker.io/$1 ;; esac
  name=$(printf '%s' "$name" | sed 's/:[^:/@]*@/@/') container=$(container_of "$Mounted")
  try mkdir -p -- "$Mounted" && try timeout 300 "$CTR" containers create "$name" "$container" &&
    try "$CTR" snapshots mounts "$Mounted" "$container" || return 1
  # ctr prints `mount -t TYPE SOURCE TARGET -o OPTIONS`, without quotes
  Said=${Said##*mount -t }
  type=${Said%% *} layers=${Said#* } options=${Said##*"$Mounted" -o }
  layers=${layers%% "$Mounted"*}
  # the container's own, empty directory becomes a layer too, because a read-only overlay needs two
  [ "$type" != overlay ] || layers=$(printf %s "$options" | sed 's/.*upperdir=\([^,]*\),lowerdir=\([^,]*\).*/\1:\2/')
  try mount_layers "$type" "$layers" "$Mounted" "$options" || link_programs "$layers" "$Mounted"
}

# TYPE LAYERS TARGET OPTIONS: mounts them read-only. The kernel accepts 4096 bytes of options, so the paths are relative, as in containerd.
# util-linux 2.39 and later uses other system calls by default, which accept only 255 bytes (util-linux#2287).
mount_layers() {
  [ "$1" = overlay ] || { mount -t "$1" "$2" "$3" -o "$4"; return; }
  cd -- "${2%%/snapshots/[0-9]*}/snapshots" || return 1
  LIBMOUNT_FORCE_MOUNT2=always mount -t overlay overlay "$3" -o "ro,lowerdir=$(printf %s "$2" | sed 's|[^:]*/snapshots/||g')"
}

# LAYERS TARGET. The second way needs no mount: links each program in the highest layer that has it. Fails with the error of the first way.
link_programs() {
  local bin layer each
  Said=$(reason) bin=$2/usr/local/bin
  mkdir -p -- "$bin" && true >"$2/linked" || return 1
  IFS=:
  for layer in $1; do ln -s -t "$bin" -- "$layer"/usr/local/bin/* 2>/dev/null; done
  words
  for each in "$bin"/*; do [ ! -x "$each" ] || return 0; done
  return 1
}

# Prints the line of $Said that explains a failure. Programs log before it; `mount` adds a hint after it, and Go a stack trace.
reason() { printf '%s\n' "$Said" | grep -m 1 -E '^(mount|ctr|Error|panic|fatal error): ' || printf '%s' "${Said##*"$NL"}"; }

container_of() { printf 'bootstrap-%s' "${1##*/}" | tr : .; }

# [ended]: removes the mounts of processes that were killed, and by default those of this one.
unmount_images() {
  local each
  for each in "$STATE"/images/*; do
    [ -d "$each" ] || continue
    case ${1:-}/${each##*/} in "/$ME:"*) ;; *) ! is_alive "${each##*/}" || continue ;; esac
    [ -n "$CTR" ] || find_ctr || return 0
    if [ -f "$each/linked" ]; then rm -rf -- "${each:?}"/*; else umount -l "$each"; fi
    timeout 30 "$CTR" containers delete "$(container_of "$each")"
    rmdir -- "$each"
  done >/dev/null 2>&1
}
