# shellcheck shell=sh
# Also a part of packages.sh.

# ROOT of a test. With cgroup v1, systemd sometimes puts a sandbox into the devices cgroup of its pod. runc then finds no process, so a
# starting containerd takes the shim for a leaked one (shim_load.go), and the kubelet restarts the pod. A new cgroup inherits the same
# rules.
regroup_containers() {
  # shellcheck disable=SC3043
  local top scope group process
  top=$1/sys/fs/cgroup
  [ -d "$top/devices" ] || return 0
  find "$top/systemd/" -type d -name 'cri-containerd-*.scope' 2>/dev/null | while read -r scope; do
    group=$top/devices/${scope#"$top/systemd/"}
    ! grep -qs . "$group/cgroup.procs" && mkdir -p -- "$group" || continue
    while read -r process; do echo "$process" >"$group/cgroup.procs"; done <"$scope/cgroup.procs"
  done 2>/dev/null
}
