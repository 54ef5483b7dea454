# shellcheck shell=sh
# Installs what was prepared, and restores the previous version if the new one does not run. Part of packages.sh.

# `bundle` or '': installs the programs that upload etcd snapshots, if they are missing.
do_upload_programs() {
  [ "${1:-}" != bundle ] || from_bundle
  missing=
  for each in age curl; do find_program "$each" || missing="$missing $each"; done
  [ -n "$missing" ] || return 0
  trap '' HUP PIPE INT TERM
  if has_apt; then
    finish_dpkg
    apt_update
    case $missing in *curl) missing="$missing ca-certificates" ;; esac
    apt $missing
  else
    dnf_run install $missing
  fi || refuse "${missing# } cannot be installed: $(why)"
}

# PROGRAM [ARGUMENT…]: installs what was prepared. If it does not run stably, the previous version is restored. For a first
# installation, the machine is prepared with these arguments.
do_install() {
  [ $# -ge 1 ] && [ -f "$state/$1.next" ] || exit 64
  program=$1
  shift
  # a broken connection or Ctrl-C must not interrupt the installation
  trap '' HUP PIPE INT TERM
  read -r wanted kind what <"$state/$program.next"
  if [ "$kind" = bundle ]; then
    kind=repository
    from_bundle
  fi
  installed "$program"
  before=$version
  # first: a machine that has the packages is not prepared again
  [ -n "$before" ] || load_bridge_filter "$@" || exit 1
  # after an interrupted run, keep the backup of the last working version
  [ -f "$state/$program.begun" ] || keep "$program"
  [ "$program" = kubelet ] || echo "$wanted $(containerd_package)" >"$state/containerd.tried"
  [ -z "$before" ] || read_enabled "$program"
  : >"$state/$program.begun" || exit 1
  rm -f -- "$state/$program.reverted"
  [ "$program" != kubelet ] || [ "${before%.*}" = "${wanted%.*}" ] || end_apiserver
  [ "$program" = kubelet ] || regroup_containers "$root"
  case $kind in
    repository)
      if has_apt; then
        if [ "$program" = containerd ]; then apt_replace $what; else apt $what; fi
      else
        dnf_change $what && { [ "$program" != kubelet ] || find_program crictl || dnf_run install cri-tools || :; }
      fi ;;
    deb) if [ "$program" = containerd ]; then apt_replace "$what.deb"; else apt "$what.deb"; fi ;;
    rpm) if has_dnf; then dnf_change "$what.rpm"; else try rpm -U --oldpackage --replacepkgs "$what.rpm"; fi ;;
    program) place "$what" ;;
  esac && { [ "$program" = kubelet ] || restore_containerd_files; } || {
    trouble=$(why)
    [ "$program" = containerd ] && [ -n "$before" ] && put_back containerd && start containerd &&
      fail_install "containerd cannot be installed, and $before was restored: $trouble"
    fail_install "$program cannot be installed: $trouble"
  }
  hold_packages
  rm -f -- "$state/$program.begun"
  installed "$program"
  [ "$wanted" = - ] || fits "$version" || fail_install "$wanted was installed, but $tool is ${version:-not there}"
  if [ -z "$before" ]; then
    (prepare_machine "$@") || { [ -z "$unheld" ] || fail "$unheld"; exit 1; }
    # the kubelet starts later, together with its configuration
    [ "$program" = kubelet ] || start "$program" || fail_install "$program does not keep running: $said"
  elif ! start "$program"; then
    trouble=$said
    put_back "$program" && start "$program" && fail_install "$program did not keep running, and $before was restored: $trouble"
    fail_install "$program did not keep running, and neither does $before: $trouble"
  fi
  [ "$program" = kubelet ] || { rm -f -- "$state/containerd.package"; own_pause; }
  case $kind in repository) ;; *) rm -f -- "$what" "$what.deb" "$what.rpm" ;; esac
  rm -f -- "$state/$program.next"
  [ -n "$unheld" ] || return 0
  [ -n "$before" ] || fail "$unheld"
  # the new version runs below pods, so the caller must check the node before it fails
  printf '%s\n' "$unheld" | sed 's/^/unheld\t/'
}

# apt clears the hold of a package that it changes, also if it fails. After a failure, the previous package of containerd may still be
# installed. Sets $unheld to the error.
hold_packages() {
  unheld='' names=''
  has_apt || ! has_dnf || [ "$program" = kubelet ] || dnf_hold || unheld="containerd is not held: $said"
  [ "$kind" = repository ] && has_apt || return 0
  previous=
  [ "$program" = kubelet ] || previous=$(grep -svxF "${what%%=*}" "$state/containerd.package")
  for each in "${what%%=*}" $previous; do
    ! apt_has "$each" || names="$names $each"
  done
  [ -z "$names" ] || apt_hold $names ||
    unheld="$program is not held: $(why)${nl}Run \`apt-mark hold$names\` as root on this node; \`apply\` does not retry this"
}

# MESSAGE: holds the packages, and fails. A failed hold is reported too.
fail_install() {
  hold_packages
  fail "$1${unheld:+$nl$unheld}"
}

# A kubelet of another minor version restarts all static pods at the same time. Stopping kube-apiserver first lets it close its
# connections gracefully. Its manifest is always restored at the end; after a power failure, `apply` does that.
end_apiserver() {
  manifest=$root/etc/kubernetes/manifests/kube-apiserver.yaml
  [ -f "$manifest" ] || return 0
  trap begin_apiserver EXIT
  try mv -f -- "$manifest" "${manifest%/*}/.kube-apiserver.yaml.kept" || fail "$manifest cannot be moved: $said"
  left=$PATIENCE
  # it may keep serving until load balancers have stopped using it
  grace=$(sed -n 's/^  terminationGracePeriodSeconds: //p' "${manifest%/*}/.kube-apiserver.yaml.kept")
  [ -n "$root" ] || [ "${grace:-0}" -lt "$left" ] || left=$((grace + 10))
  while [ "$left" -gt 0 ] && runs kube-apiserver; do
    sleep 1
    left=$((left - 1))
  done
}

begin_apiserver() {
  manifest=$root/etc/kubernetes/manifests/kube-apiserver.yaml
  [ ! -f "${manifest%/*}/.kube-apiserver.yaml.kept" ] || mv -f -- "${manifest%/*}/.kube-apiserver.yaml.kept" "$manifest"
}

runs() {
  for comm in /proc/[0-9]*/comm; do
    { read -r name <"$comm"; } 2>/dev/null || continue
    [ "$name" != "$1" ] || return 0
  done
  return 1
}

# FILE: installs the kubelet from a single executable.
place() {
  tool=$root/usr/bin/kubelet
  try mkdir -p -- "${tool%/*}" && try cp -- "$1" "$tool.new" && try sync -- "$tool.new" && try mv -fT -- "$tool.new" "$tool"
}

parts_of() {
  case $1 in
    kubelet) echo kubelet ;;
    *) echo containerd containerd-shim-runc-v2 ctr runc ;;
  esac
}

keep() {
  rm -rf -- "$state/$1.before" && mkdir -p -- "$state/$1.before" || exit 1
  for part in $(parts_of "$1"); do
    find_installed "$part" || continue
    # a hard link is enough: packages replace files instead of writing to them
    ln -- "$tool" "$state/$1.before/$part" 2>/dev/null || try cp -p -- "$tool" "$state/$1.before/$part" ||
      fail "the installed version cannot be saved: $said"
    printf '%s' "$tool" >"$state/$1.before/$part.path"
  done
  [ "$1" = kubelet ] || keep_containerd_files
}

put_back() {
  for part in $(parts_of "$1"); do
    [ -f "$state/$1.before/$part" ] || continue
    # Debian has runc in /usr/sbin, Docker in /usr/bin
    find_installed "$part" || tool=$(cat -- "$state/$1.before/$part.path")
    try mkdir -p -- "${tool%/*}" && try cp -p -- "$state/$1.before/$part" "$tool.new" && try mv -fT -- "$tool.new" "$tool" || return 1
  done
  [ "$1" = kubelet ] || restore_containerd_files || return 1
  rm -f -- "$state/$1.begun"
  [ "$1" = kubelet ] || note_reverted
}

# PROGRAM: restores the previous version.
do_back() {
  [ $# = 1 ] || exit 64
  trap '' HUP PIPE INT TERM
  [ "$1" != kubelet ] || end_apiserver
  read_enabled "$1"
  put_back "$1" && start "$1" || fail "the previous version cannot be restored: $said"
}

# PROGRAM: sets $enabled to the state of its unit.
read_enabled() { enabled=$(systemctl is-enabled "$1.service" 2>/dev/null); }

# PROGRAM: restarts it, and waits until it runs stably. A unit that was disabled is not enabled.
start() {
  try systemctl daemon-reload && { [ "${enabled:-}" = disabled ] || try systemctl enable "$1.service"; } &&
    try systemctl restart "$1.service" || return 1
  # systemd 252 and 255 would count the crashes of the previous version
  systemctl reset-failed "$1.service" 2>/dev/null
  [ "$1" != kubelet ] || begin_apiserver
  good=0 left=$PATIENCE
  while [ "$left" -gt 0 ]; do
    if systemctl -q is-active "$1.service"; then good=$((good + 1)); else good=0; fi
    [ "$good" -lt 5 ] || return 0
    left=$((left - 1))
    [ -n "$root" ] && [ "$good" -gt 0 ] && return 0
    sleep 1
  done
  said=$(journalctl -q -u "$1.service" -n 5 -o cat 2>/dev/null)
  return 1
}
