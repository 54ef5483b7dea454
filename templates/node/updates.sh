#!/bin/sh
# Lists and installs the updates of a node's distribution. Its text is sent with each call. The arguments of both verbs are packages that
# keep their version. Exit status: 0 success, 1 failed, 64 usage, 76 rejected.
# shellcheck disable=SC2015 # `a && b || c`: c also if b fails
set -u
umask 022
unset CDPATH IFS
# needrestart would restart containerd and the kubelet
LC_ALL=C DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l
PATH=${PATH:+$PATH:}/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
export LC_ALL DEBIAN_FRONTEND NEEDRESTART_MODE PATH

# Set by tests, instead of /. apt and dnf get it from their own configuration.
root=${BOOTSTRAP_NODE_ROOT:-}

try() { said=$("$@" 2>&1); }
fail() {
  printf '%s: ' "$1" >&2
  printf '%s\n' "$said" | grep -E '^(E|Error|dpkg): ' | head -n 4 | grep . >&2 || printf '%s\n' "$said" | tail -n 4 >&2
  exit 1
}

# OPTION PACKAGE…: keeps modified files in /etc, and removes no package. New kernels are new packages.
apt_upgrade() {
  option=$1
  shift
  # the first entry for a package applies. Unlike `apt-mark hold`, this leaves nothing behind
  pins=$(mktemp) || exit 1
  printf 'Package: %s\nPin: version *\nPin-Priority: -1\n\n' "$@" >"$pins"
  [ ! -f "$root/etc/apt/preferences" ] || cat "$root/etc/apt/preferences" >>"$pins"
  try apt-get -q "$option" -o Dir::Etc::Preferences="$pins" -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confdef \
    -o Dpkg::Options::=--force-confold --with-new-pkgs --no-remove upgrade
  status=$?
  rm -f "$pins"
  return "$status"
}

apt_list() {
  # apt often runs automatically, and `update` does not wait for its lock
  left=60
  until try apt-get -q -o Acquire::Retries=2 update || [ "$left" = 0 ]; do
    case $said in *'Could not get lock'*) sleep 5 ;; *) break ;; esac
    left=$((left - 1))
  done
  printf '%s\n' "$said" | sed -nE 's/^(E: |W: (Failed to fetch))/warning\t\2/p'
  # apt does not work until an interrupted installation is finished
  if [ -n "$(ls -A "$root/var/lib/dpkg/updates")" ]; then
    printf 'update\t(an unfinished installation)\n'
  else
    apt_upgrade --simulate "$@" || fail 'the updates cannot be listed'
    printf '%s\n' "$said" | sed -nE 's/^(Inst|Conf) ([^ ]*).*/update\t\2/p' | sort -u
  fi
}

apt_install() {
  [ -n "$root" ] || try dpkg --force-confdef --force-confold --configure -a
  apt_upgrade --yes "$@" || fail 'the updates cannot be installed'
}

dnf_list() {
  try dnf -q -y --refresh check-update "--exclude=$(echo "$*" | tr ' ' ,)"
  case $? in 0 | 100) ;; *) fail 'the updates cannot be listed' ;; esac
  printf '%s\n' "$said" | sed -nE 's/^([A-Za-z0-9][^ ]*)\.(noarch|x86_64|aarch64|i686|ppc64le|s390x)( .*)?$/update\t\1/p'
}

dnf_install() { try dnf -y upgrade "--exclude=$(echo "$*" | tr ' ' ,)" || fail 'the updates cannot be installed'; }

if command -v apt-get >/dev/null && [ -d "$root/etc/apt" ]; then
  manager=apt
elif command -v dnf >/dev/null && [ -d "$root/etc/dnf" ]; then
  manager=dnf
else
  echo 'this node has neither apt nor dnf: install its updates yourself, between nodes drain and nodes uncordon' >&2
  exit 76
fi
verb=${1:-}
[ $# = 0 ] || shift
case $verb in
  look)
    if [ "$manager" = apt ]; then apt_list "$@"; else dnf_list "$@"; fi
    echo end ;;
  install)
    # a broken connection or Ctrl-C must not interrupt the installation
    trap '' HUP PIPE INT TERM
    if [ "$manager" = apt ]; then apt_install "$@"; else dnf_install "$@"; fi ;;
  *) exit 64 ;;
esac
exit 0
