# The kubelet's --root-dir has the volumes of pods and the state of its managers, but not its configuration or certificates.

# FILE…: prints the values of --root-dir in these systemd units and environment files.
root_dirs_in() {
  sed -snE -e '/^[[:space:]]*[#;]/d' -e 's|^ *"--root-dir=(/[^"]*)"( \\)?$|\1|p;t' \
    -e "s|.*--root[-_]dir[= ][\"']?(/[^ \"'\\\\]*).*|\\1|p" -- "$@" 2>/dev/null
}

# ROOT of a test: prints the root directory of the kubelet. Our drop-in overrides the files of kubeadm.
kubelet_dir() {
  # shellcheck disable=SC3043
  local unit
  unit=$1/etc/systemd/system/kubelet.service
  if [ -f "$unit.d/20-bootstrap.conf" ]; then
    set -- "$unit.d/20-bootstrap.conf"
  else
    set -- "$unit" "$unit".d/*.conf "$1/var/lib/kubelet/kubeadm-flags.env" "$1/etc/default/kubelet" "$1/etc/sysconfig/kubelet"
  fi
  root_dirs_in "$@" | tail -n 1 | grep . || echo /var/lib/kubelet
}
