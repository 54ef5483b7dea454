# The kubelet's --root-dir has the volumes of pods and the state of its managers, but not its configuration or certificates.

# FILE…: prints the values of --root-dir in these systemd units and environment files.
root_dirs_in() {
  sed -snE -e '/^[[:space:]]*[#;]/d' -e 's|^ *"--root-dir=(/[^"]*)"( \\)?$|\1|p;t' \
    -e "s|.*--root[-_]dir[= ][\"']?(/[^ \"'\\\\]*).*|\\1|p" -- "$@" 2>/dev/null
}

# Prints the root directory of the kubelet. Our drop-in overrides the files of kubeadm.
kubelet_dir() {
  set -- "$root/etc/systemd/system/kubelet.service"
  if [ -f "$1.d/20-bootstrap.conf" ]; then
    set -- "$1.d/20-bootstrap.conf"
  else
    set -- "$1" "$1".d/*.conf "$root/var/lib/kubelet/kubeadm-flags.env" "$root/etc/default/kubelet" "$root/etc/sysconfig/kubelet"
  fi
  root_dirs_in "$@" | tail -n 1 | grep . || echo /var/lib/kubelet
}
