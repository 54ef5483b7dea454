#!/bin/sh
# Installs the kubelet and container runtime of a node (spec.packages) from its apt or dnf repositories, or from a file. Its text is
# sent with each call. Requires a POSIX shell, coreutils, systemd and the package manager.
#
# /var/lib/bootstrap/packages:
#   files/SHA256     a file that was sent to the node or downloaded
#   bundle/          files of an offline bundle
#   key              the repository's key, if the cluster file has one
#   PROGRAM.next     the prepared version, then `repository NAME=VERSION …` (or `bundle …`), or `deb`, `rpm` or `program` and its path
#   PROGRAM.begun    the installation has started
#   PROGRAM.before/  the previous programs, for a rollback
#   containerd.tried     the version of the last installation, and the package before it
#   containerd.reverted  it was rolled back: that version, the restored version, and its package
# Exit status: 0 success, 1 failed, 64 usage, 76 rejected.
# shellcheck disable=SC2015,SC2086 # `a && b || c`: c also if b fails; $sources and others are several words
set -u
umask 022
unset CDPATH IFS
LC_ALL=C DEBIAN_FRONTEND=noninteractive NEEDRESTART_MODE=l
PATH=${PATH:+$PATH:}/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
export LC_ALL DEBIAN_FRONTEND NEEDRESTART_MODE PATH

# In tests, apt and dnf get the root directory from their own configuration.
# shellcheck source=machine.sh source-path=SCRIPTDIR
. "${0%/*}/machine.sh"

state=$root/var/lib/bootstrap/packages
nl='
'
said=
renewed=
expired=
# options that make apt and dnf use other package sources
sources=
removal=--no-remove
minimum=
# why the repository of containerd cannot be used
unusable=
DNF_KEY=/etc/pki/rpm-gpg/RPM-GPG-KEY-kubernetes
# Timeout in seconds for a new kubelet or container runtime to run stably.
PATIENCE=60
[ -z "$root" ] || PATIENCE=2

fail() { printf '%s\n' "$*" >&2; exit 1; }
refuse() { printf '%s\n' "$*" >&2; exit 76; }
try() { said=$("$@" 2>&1); }
has() { command -v "$1" >/dev/null 2>&1; }
# the root directory of a test has only one of them
has_apt() { has apt-get && [ -d "$root/etc/apt" ]; }
has_dnf() { has dnf && [ -d "$root/etc/dnf" ]; }
# Prints the error of a failed program: apt and dnf mark their errors, others print them last.
why() {
  case $nl$said in
    *"${nl}E: "*) printf '%s\n' "$said" | sed -nE '/^dpkg: error/{N;p;d};/^E: |^ .* (Depends|Conflicts|Breaks): /p' | head -n 6 ;;
    # the cause follows in the next lines
    *"${nl}Error: "*":$nl"*) printf '%s\n' "$said" | sed -n '/^Error: /,$p' | head -n 4 ;;
    *) printf '%s\n' "$said" | tail -n 4 ;;
  esac
}

# shellcheck source=package-common.sh source-path=SCRIPTDIR
. "${0%/*}/package-common.sh"
# shellcheck source=bundle.sh source-path=SCRIPTDIR
. "${0%/*}/bundle.sh"
# shellcheck source=containerd-package.sh source-path=SCRIPTDIR
. "${0%/*}/containerd-package.sh"
# shellcheck source=parts/cgroups.sh source-path=SCRIPTDIR
. "${0%/*}/parts/cgroups.sh"
# shellcheck source=prepare-packages.sh source-path=SCRIPTDIR
. "${0%/*}/prepare-packages.sh"
# shellcheck source=apt.sh source-path=SCRIPTDIR
. "${0%/*}/apt.sh"
# shellcheck source=dnf.sh source-path=SCRIPTDIR
. "${0%/*}/dnf.sh"
# shellcheck source=repository-keys.sh source-path=SCRIPTDIR
. "${0%/*}/repository-keys.sh"
# shellcheck source=install-packages.sh source-path=SCRIPTDIR
. "${0%/*}/install-packages.sh"

# PROGRAM: sets $tool. bootstrap's systemd unit always starts this kubelet.
find_installed() {
  [ "$1" = kubelet ] || { find_program "$1"; return; }
  tool=$root/usr/bin/kubelet
  [ -x "$tool" ]
}

# PROGRAM: sets $version; '' if it is not installed.
installed() {
  version=
  # during an unfinished installation, the previous version counts, if there was one
  tool=$state/$1.before/$1
  [ -f "$state/$1.begun" ] || find_installed "$1" || return 0
  [ -x "$tool" ] || return 0
  # `Kubernetes v1.36.2`; `containerd github.com/containerd/containerd/v2 v2.1.4 75cb2b71…`
  # shellcheck disable=SC2046
  set -- $("$tool" --version 2>/dev/null)
  case ${1:-} in
    Kubernetes) version=${2:-} ;;
    *) version=${3:-${2:-}} ;;
  esac
  version=${version#v}
}

# PROGRAM: whether the running process is not the installed version.
is_stale() {
  pid=$(systemctl show -p MainPID --value "$1.service" 2>/dev/null) || return 1
  case $(readlink "/proc/${pid:-0}/exe" 2>/dev/null) in *' (deleted)') return 0 ;; esac
  return 1
}

do_look() {
  for program in kubelet containerd; do
    installed "$program"
    stale=current
    ! is_stale "$program" || stale=stale
    printf '%s\t%s\t%s\n' "$program" "$version" "$stale"
  done
  ! read_reverted || printf 'reverted\t%s\n' "$reverted"
  ! { find_program age && find_program curl; } || echo can-upload
  printf 'package\t%s\nplatform\t%s\nend\n' "$(containerd_package)" "$(platform 2>/dev/null)"
}

main() {
  verb=${1:-}
  [ $# = 0 ] || shift
  case $verb in
    look) do_look ;;
    take) do_take "$@" ;;
    copied) do_copied ;;
    clear) do_clear ;;
    import) do_import "$@" ;;
    collect) do_collect "$@" ;;
    unpacked) do_unpacked "$@" ;;
    prepare-repository) do_prepare_repository "$@" ;;
    prepare-file) do_prepare_file "$@" ;;
    install) do_install "$@" ;;
    upload-programs) do_upload_programs "$@" ;;
    back) do_back "$@" ;;
    ready) prepare_machine "$@" || exit 1 ;;
    *) exit 64 ;;
  esac
}

main "$@"
exit 0
