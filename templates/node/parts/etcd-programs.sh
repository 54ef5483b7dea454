# Uses: lock pods

# The tag of the default etcd 3.6 image (src/kubernetes/versions/etcd-releases.ts). Those before 3.6.5-0 have no program that restores snapshots.
TAG_WITH_ETCDUTL=3.6.16-0
as_stopped='' mounts=0

# PROBLEM PROGRAMS
no_programs() { failure="$1: install $2 in /usr/local/bin there"; say "$failure"; exit 69; }

# Sets $programs to a directory with etcd and etcdctl, or fails. Only the image in our manifest is used, because other images could contain
# programs with these names. The running etcd is the second choice: its files disappear if it crashes.
find_etcd() {
  said='etcd has no manifest'
  ! { read_etcd_image && mount_image "$image" && has_etcd_programs "$mounted"; } || return 0
  why=$(reason)
  pod_of "$root/etc/kubernetes/manifests/etcd.yaml"
  [ -n "$as_stopped" ] || ! { find_process etcd && has_etcd_programs "/proc/$process/root"; } || return 0
  ! { { find_program etcdutl || find_program etcdctl; } && programs=${tool%/*} && has_etcd_programs; } || return 0
  if [ -n "$image" ]; then
    ! { pull_image "$image" && mount_image "$image" && has_etcd_programs "$mounted"; } || return 0
    [ "$(reason)" = "$why" ] || why="$why; $(reason)"
  fi
  no_programs "the programs of the etcd image are not available ($why)" 'etcd, etcdctl and etcdutl'
}

# [ROOT of an image]: sets $programs.
has_etcd_programs() {
  [ $# = 0 ] || programs=$1/usr/local/bin said='the image has no /usr/local/bin/etcdctl'
  [ -x "$programs/etcd" ] && [ -x "$programs/etcdctl" ]
}

# Sets $programs, and $restorer to a program with `snapshot restore`, or fails. The images that Kubernetes has built contain only etcd and
# etcdctl (cluster/images/etcd/Makefile), and etcdctl has this command only before 3.6.
find_restorer() {
  find_etcd
  restorer=$programs/etcdutl
  [ ! -x "$restorer" ] || return 0
  restorer=$programs/etcdctl
  # without the command, it prints the help of `snapshot`, and succeeds
  case $("$restorer" snapshot restore --help 2>&1) in *--data-dir*) return 0 ;; esac
  if find_program etcdutl; then
    restorer=$tool
    return 0
  fi
  why='its etcd image has no etcdutl'
  [ -n "$image" ] || no_programs "$why" etcdutl
  image=${image%@*}
  case ${image##*/} in *:*) image=${image%:*} ;; esac
  image=$image:$TAG_WITH_ETCDUTL
  mount_image "$image" || { pull_image "$image" && mount_image "$image"; } ||
    no_programs "$why, and $image is not available ($(reason))" etcdutl
  restorer=$mounted/usr/local/bin/etcdutl
  [ -x "$restorer" ] || no_programs "$why, and neither has $image" etcdutl
}

# Sets $image to the one in etcd's manifest.
read_etcd_image() {
  manifest=$root/etc/kubernetes/manifests/etcd.yaml
  set_hidden "$manifest"
  image=$(print_files "$manifest" "$hidden" | sed -n 's/^    image: //p' | tr -d "\"'" | tail -n 1)
  [ -n "$image" ]
}

# Sets $ctr, and lets it use the same containerd and snapshotter as the kubelet.
find_ctr() {
  find_program ctr || { said='only containerd can provide them, and ctr was not found'; return 1; }
  ctr=$tool
  export CONTAINERD_NAMESPACE=k8s.io
  find_crictl || return 0
  [ -z "$endpoint" ] || export CONTAINERD_ADDRESS="${endpoint#unix://}"
  snapshotter=$(crictl imagefsinfo 2>/dev/null | sed -n 's/.*\.snapshotter\.v1\.\([a-z-]*\).*/\1/p' | head -n 1)
  export CONTAINERD_SNAPSHOTTER="${snapshotter:-overlayfs}"
}

# IMAGE: pulls it into containerd. With crictl, containerd uses the same mirrors, credentials and proxy as for pods.
pull_image() {
  find_ctr || return 1
  if find_crictl; then
    try timeout 300 "$tool" ${endpoint:+--runtime-endpoint="$endpoint"} pull "$1"
  else
    try timeout 300 "$ctr" images pull --hosts-dir /etc/containerd/certs.d "$1"
  fi
}

# IMAGE: provides its programs in $mounted/usr/local/bin until the script exits, from the file system of a container that never starts. `ctr
# images mount` always fails with containerd 2.2.1 (containerd#12549), and with 2.3 if a path is used again. Each mount is named after its
# process.
mount_image() {
  find_ctr || return 1
  unmount_images ended
  mounts=$((mounts + 1))
  mounted=$state/images/$me:$mounts
  at_exit="$at_exit unmount_images"
  # containerd stores an image with its registry, and one with a digest without its tag
  case $1 in *[.:]*/* | localhost/*) ;; *) set -- "docker.io/$1" ;; esac
  set -- "$(printf '%s' "$1" | sed 's/:[^:/@]*@/@/')" "$(container_of "$mounted")"
  try mkdir -p -- "$mounted" && try timeout 300 "$ctr" containers create "$1" "$2" && try "$ctr" snapshots mounts "$mounted" "$2" || return 1
  # ctr prints `mount -t TYPE SOURCE TARGET -o OPTIONS`, without quotes
  said=${said##*mount -t }
  type=${said%% *} layers=${said#* } options=${said##*"$mounted" -o }
  layers=${layers%% "$mounted"*}
  # the container's own, empty directory becomes a layer too, because a read-only overlay needs two
  [ "$type" != overlay ] || layers=$(printf %s "$options" | sed 's/.*upperdir=\([^,]*\),lowerdir=\([^,]*\).*/\1:\2/')
  try mount_layers || link_programs
}

# Mounts $layers read-only. The kernel accepts 4096 bytes of options, so the paths are relative, as in containerd. util-linux 2.39 and later
# uses other system calls by default, which accept only 255 bytes (util-linux#2287).
mount_layers() {
  [ "$type" = overlay ] || { mount -t "$type" "$layers" "$mounted" -o "$options"; return; }
  cd -- "${layers%%/snapshots/[0-9]*}/snapshots" || return 1
  LIBMOUNT_FORCE_MOUNT2=always mount -t overlay overlay "$mounted" -o "ro,lowerdir=$(printf %s "$layers" | sed 's|[^:]*/snapshots/||g')"
}

# The second way needs no mount: links each program in the highest of $layers that has it. Fails with the error of the first way.
link_programs() {
  said=$(reason)
  mkdir -p -- "$mounted/usr/local/bin" && : >"$mounted/linked" || return 1
  IFS=:
  for layer in $layers; do ln -s -t "$mounted/usr/local/bin" -- "$layer"/usr/local/bin/* 2>/dev/null; done
  words
  for each in "$mounted"/usr/local/bin/*; do [ ! -x "$each" ] || return 0; done
  return 1
}

# Prints the line of $said that explains a failure. Programs log before it; `mount` adds a hint after it, and Go a stack trace.
reason() { printf '%s\n' "$said" | grep -m 1 -E '^(mount|ctr|Error|panic|fatal error): ' || printf '%s' "${said##*"$nl"}"; }

container_of() { printf 'bootstrap-%s' "${1##*/}" | tr : .; }

# [ended]: removes the mounts of processes that were killed, and by default those of this one.
unmount_images() {
  for each in "$state"/images/*; do
    [ -d "$each" ] || continue
    case ${1:-}/${each##*/} in "/$me:"*) ;; *) ! is_alive "${each##*/}" || continue ;; esac
    [ -n "${ctr:-}" ] || find_ctr || return 0
    if [ -f "$each/linked" ]; then rm -rf -- "${each:?}"/*; else umount -l "$each"; fi
    timeout 30 "$ctr" containers delete "$(container_of "$each")"
    rmdir -- "$each"
  done >/dev/null 2>&1
}
