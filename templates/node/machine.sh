# shellcheck shell=sh
# What pods need of a machine: kernel modules, IPv4 forwarding, a suitable containerd configuration, no swap, open ports.
# preflight.sh, packages.sh and the user-data are sent with this text in place of the line that reads it; packed user-data without
# comments and indentation, so no string may depend on them. `# if FEATURE`: see user-data/install.sh.

# Set by tests, instead of /.
root=${BOOTSTRAP_NODE_ROOT:-} # if tests
root=${root%/} # if tests

# NAME: sets $tool.
find_program() {
  tool=$(command -v "$1")
  # the root of a test has its own programs or none
  [ -z "$root" ] || case $tool in '' | /usr/* | /bin/* | /sbin/*) tool=$root/usr/bin/$1 ;; esac # if tests
  [ -x "$tool" ]
}

# shellcheck source=parts/kubelet-dir.sh source-path=SCRIPTDIR
. "${0%/*}/parts/kubelet-dir.sh"
# shellcheck source=containerd.sh source-path=SCRIPTDIR
. "${0%/*}/containerd.sh"

# FILE LINE
add_line() {
  mkdir -p "${1%/*}" || return 1
  [ -z "$(tail -c 1 "$1" 2>/dev/null)" ] || echo >>"$1"
  echo "$2" >>"$1"
}

load_modules() {
  for module in overlay br_netfilter nf_conntrack; do
    grep -qsx "$module" "$root"/etc/modules-load.d/*.conf || add_line "$root/etc/modules-load.d/kubernetes.conf" "$module" || return 1
    [ -n "$root" ] || modprobe "$module" 2>/dev/null || :
  done
  grep -qsE '^ *net\.ipv4\.ip_forward *= *1' "$root"/etc/sysctl.d/*.conf ||
    add_line "$root/etc/sysctl.d/99-kubernetes.conf" 'net.ipv4.ip_forward = 1' || return 1
  [ -n "$root" ] || grep -q 1 /proc/sys/net/ipv4/ip_forward || echo 1 >/proc/sys/net/ipv4/ip_forward
}

# Debian also has a package of dnf.
uses_dnf() { ! { [ -d "$root/etc/apt" ] && find_program apt-get; } && find_program dnf; }

# Arguments of prepare_machine. Images of RHEL 10 and its relatives lack the module, and the repositories drop the kernels of earlier
# point releases.
load_bridge_filter() {
  [ ! -e "$root/proc/sys/net/bridge" ] && find_program modprobe || return 0
  loader=$tool remedy='install or enable it'
  cause=$("$loader" br_netfilter 2>&1) && return
  if uses_dnf; then # if dnf-modules
    if cause=$("$tool" -qy install "kernel-modules-extra-$(uname -r)" 2>&1); then # if dnf-modules
      cause=$("$loader" br_netfilter 2>&1) && return # if dnf-modules
    else # if dnf-modules
      remedy='if dnf has no modules for this kernel, run "dnf upgrade" and reboot' # if dnf-modules
    fi # if dnf-modules
  fi # if dnf-modules
  printf 'the kernel module br_netfilter cannot be loaded: %s\n%s\n' "$cause" "$remedy" >&2
  case " $* " in *' no-bridge '*) return 0 ;; esac # if no-bridge
  return 1
}

disable_swap() {
  if find_program systemctl; then
    # it creates a swap file at each boot of Raspberry Pi OS
    ! "$tool" -q is-enabled dphys-swapfile.service 2>/dev/null || "$tool" -q disable --now dphys-swapfile.service
    # zram and partitions that are not in fstab have units that are generated at each boot
    "$tool" list-units --type=swap --plain --no-legend | while read -r unit _; do "$tool" -q mask "$unit"; done
  fi
  [ -n "$root" ] || swapoff -a || { echo 'swap cannot be switched off: is there enough memory for its contents?' >&2; return 1; }
  ! grep -qsE '^[^#]+[[:space:]]swap[[:space:]]' "$root/etc/fstab" ||
    sed -i.before-kubernetes -E '/^[^#]+[[:space:]]swap[[:space:]]/s/^/# /' "$root/etc/fstab"
}

# shellcheck source=red-hat.sh source-path=SCRIPTDIR
. "${0%/*}/red-hat.sh"

# Makes a machine ready for pods, now and after each boot; without effect on one that is. `swap` disables swap, `cgroupfs` is
# the kubelet's cgroup driver if it is not systemd, and with `other-runtime` containerd is not the kubelet's. 1 if something
# failed; the reasons are on stderr. With `mirrors`, containerd must read /etc/containerd/certs.d. With `no-bridge`, the pod network
# may work without br_netfilter.
# [no-bridge] [swap] [cgroupfs] [other-runtime] [mirrors] [pause=IMAGE] [permissive] [arguments of open_firewalld]
prepare_machine() {
  wanted=true
  case " $* " in *' cgroupfs '*) wanted=false ;; esac # if cgroupfs
  # shellcheck disable=SC2034 # for containerd.sh
  for word; do case $word in mirrors) mirrors=yes ;; pause=*) wanted_pause=${word#*=} ;; esac; done # if registry
  prepared=0
  umask 022
  load_modules || prepared=1
  load_bridge_filter "$@" || prepared=1
  case " $* " in *' other-runtime '*) ;; *) configure_containerd "$wanted" || prepared=1 ;; esac # if containerd
  case " $* " in *' swap '*) disable_swap || prepared=1 ;; esac # if swap
  case " $* " in *' permissive '*) permissive_selinux || prepared=1 ;; esac # if permissive
  case " $* " in *' port='*) open_firewalld "$@" || prepared=1 ;; esac # if port
  case " $* " in *' port='*) ;; *' only='*) open_firewalld "$@" || prepared=1 ;; esac # if only no-port
  return "$prepared"
}
