# Uses: lock pods

# The tag of the default etcd 3.6 image (src/kubernetes/etcd-releases.ts). Those before 3.6.5-0 have no program that restores snapshots.
TAG_WITH_ETCDUTL=3.6.16-0
as_stopped='' mounts=0

# PROBLEM PROGRAMS
no_programs() { failure="$1: install $2 in /usr/local/bin there"; say "$failure"; exit 69; }

# Sets $programs to a directory with etcd and etcdctl, or fails. Only the image in our manifest is used, because other images could contain
# programs with these names. The running etcd is the second choice: its files disappear if it crashes.
find_etcd() {
  said='etcd has no manifest'
  ! { read_etcd_image && mount_image "$image" && has_etcd_programs "$mounted"; } || return 0
  reason=${said##*"$nl"}
  pod_of "$root/etc/kubernetes/manifests/etcd.yaml"
  [ -n "$as_stopped" ] || ! { find_process etcd && has_etcd_programs "/proc/$process/root"; } || return 0
  ! { { find_program etcdutl || find_program etcdctl; } && programs=${tool%/*} && has_etcd_programs; } || return 0
  if [ -n "$image" ]; then
    ! { pull_image "$image" && mount_image "$image" && has_etcd_programs "$mounted"; } || return 0
    [ "${said##*"$nl"}" = "$reason" ] || reason="$reason; ${said##*"$nl"}"
  fi
  no_programs "the programs of the etcd image are not available ($reason)" 'etcd, etcdctl and etcdutl'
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
  reason='its etcd image has no etcdutl'
  [ -n "$image" ] || no_programs "$reason" etcdutl
  image=${image%@*}
  case ${image##*/} in *:*) image=${image%:*} ;; esac
  image=$image:$TAG_WITH_ETCDUTL
  mount_image "$image" || { pull_image "$image" && mount_image "$image"; } ||
    no_programs "$reason, and $image is not available (${said##*"$nl"})" etcdutl
  restorer=$mounted/usr/local/bin/etcdutl
  [ -x "$restorer" ] || no_programs "$reason, and neither has $image" etcdutl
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

# IMAGE: mounts it at $mounted until the script exits, as the file system of a container that never starts. `ctr images mount` always fails
# with containerd 2.2.1 (containerd#12549), and with 2.3 if a path is used again. Each mount is named after its process.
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
  # read-only, in the same way as containerd (core/mount, readonlyMounts)
  try sh -ec "$(printf '%s\n' "$said" | sed '/^mount /!d; s/workdir=[^,]*,//; s/upperdir=\([^,]*\),lowerdir=/lowerdir=\1:/')"
}

container_of() { printf 'bootstrap-%s' "${1##*/}" | tr : .; }

# [ended]: removes the mounts of processes that were killed, and by default those of this one.
unmount_images() {
  for each in "$state"/images/*; do
    [ -d "$each" ] || continue
    case ${1:-}/${each##*/} in "/$me:"*) ;; *) ! is_alive "${each##*/}" || continue ;; esac
    [ -n "${ctr:-}" ] || find_ctr || return 0
    umount -l "$each"
    timeout 30 "$ctr" containers delete "$(container_of "$each")"
    rmdir -- "$each"
  done >/dev/null 2>&1
}
