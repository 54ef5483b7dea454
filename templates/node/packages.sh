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

# shellcheck source=bundle.sh source-path=SCRIPTDIR
. "${0%/*}/bundle.sh"
# shellcheck source=containerd-package.sh source-path=SCRIPTDIR
. "${0%/*}/containerd-package.sh"

# ---- current state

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
  ! { find_program age && find_program curl; } || echo can-upload
  printf 'package\t%s\nplatform\t%s\nend\n' "$(containerd_package)" "$(platform 2>/dev/null)"
}

# ---- preparation: does not affect running programs

# PATH OFFSET SIZE…; on standard input the next SIZE bytes of each file from OFFSET.
do_take() {
  while [ $# -ge 3 ]; do
    file=$state/$1
    mkdir -p -- "${file%/*}" &&
      said=$({ truncate -s "$2" -- "$file" && dd bs="$3" count=1 iflag=fullblock status=none >>"$file"; } 2>&1) ||
      fail "files cannot be stored on this node: ${said%%"$nl"*}"
    shift 3
  done
}

download() { # URL FILE
  if has curl; then
    try curl -fsSL --retry 3 --connect-timeout 20 -o "$2" "$1"
  elif has wget; then
    try wget -q -O "$2" "$1"
  elif [ -x /usr/lib/apt/apt-helper ]; then
    try /usr/lib/apt/apt-helper download-file "$1" "$2"
  else
    said='this node has neither curl nor wget'
    return 1
  fi
}

# PROGRAM VERSION NAME REPOSITORY [REPO_FILE APT_REPOSITORY MINIMUM]; the repository's key on standard input. NAME is the package, VERSION
# may be incomplete. REPOSITORY is a URL, `bundle`, or '' for the package sources of this machine. One of the URLs REPO_FILE and
# APT_REPOSITORY is added if these have no containerd of VERSION or, if that is '', of MINIMUM or later.
do_prepare_repository() {
  [ $# -ge 4 ] || exit 64
  program=$1 wanted=$2 name=$3 repository=$4 kind=repository
  mkdir -p -- "$state" || exit 1
  case $repository in
    bundle)
      kind=bundle
      from_bundle ;;
    ?*) if has_apt; then apt_source; elif has_dnf; then dnf_source; fi ;;
  esac
  if has_apt; then
    finish_dpkg
    apt_update
    case $repository in '' | bundle) ;; *) check_apt_key ;; esac
    if [ "$program" = containerd ]; then apt_containerd "${6:-}" "${7:-}"; else apt_kubelet; fi
  elif has_dnf && [ "$program" = containerd ]; then
    dnf_containerd "${5:-}" "${7:-0}"
  elif has_dnf; then
    dnf_fetch "$name" || { forget_packages; refuse "dnf cannot download $spec: $(why)"; }
    # the kubelet package does not depend on it, only kubeadm's does
    find_program crictl || dnf_run install --downloadonly cri-tools || :
  else
    refuse "this node has neither apt nor dnf: install $program with its own package manager, or set spec.packages.$program to an .rpm"
  fi
  printf '%s %s %s\n' "${wanted:--}" "$kind" "$spec" >"$state/$program.next"
}

# Downloads the package, and sets $spec.
apt_kubelet() {
  apt_find "$name" || [ -n "$versions$repository$expired" ] ||
    refuse "the apt sources of this node have no kubelet: set spec.packages.repository, for example to https://pkgs.k8s.io/core:/stable:"
  [ -n "$spec" ] || refuse "apt has no $name ${wanted:+$wanted }here:${versions:- none at all}${updated:+$nl$updated}"
  find_program crictl || [ -z "$(apt-cache $sources madison cri-tools 2>/dev/null)" ] || spec="$spec cri-tools"
  apt --download-only $spec || { forget_packages; fail "$spec cannot be downloaded: $(why)"; }
}

# PACKAGE…: sets $spec to the newest suitable version of the first package that has one, and $versions to the unsuitable ones.
apt_find() {
  spec='' versions=''
  for package; do
    for candidate in $(apt-cache $sources madison "$package" 2>/dev/null | sed -n 's/^[^|]*| *\([^ ]*\) *|.* Packages$/\1/p'); do
      fits "$candidate" && dpkg --compare-versions "${candidate#?:}" ge "${minimum:-0}~" && spec=$package=$candidate && return
      versions="$versions $candidate"
    done
  done
  return 1
}

# Finishes installations that were interrupted by a power failure, because they block all others.
finish_dpkg() { [ -n "$root" ] || try dpkg --force-confdef --force-confold --configure -a; }

# Ignores unreachable sources, since only this package matters. On a new machine, apt often runs automatically and holds the lock.
apt_update() {
  left=60
  until try apt-get -q $sources -o Acquire::Retries=2 update || [ "$left" = 0 ]; do
    case $said in
      *'Could not get lock'*) sleep 5 ;;
      *'Conflicting values'*)
        # the user has configured the same source with a different key: remove ours
        rm -f -- "$root/etc/apt/sources.list.d/kubernetes.list"
        [ ! -f "$state/sources" ] || mv -f -- "$state/sources" "$root/etc/apt/sources.list.d/kubernetes.list"
        left=1 ;;
      *) break ;;
    esac
    left=$((left - 1))
  done
  updated=$(why)
  expired=
  ! reports_expired_key || expired=yes updated="$updated${nl}The key of a package source has expired: replace it on this node"
}

# gpgv prints EXPKEYSIG; Sequoia, which apt 3 and rpm use, `Expired on`; rpm's own parser `key … has expired`.
reports_expired_key() { printf '%s\n' "$said" | grep -qiE 'EXPKEYSIG|Expired on|key.* expired'; }

# Renews the key of our source if that has expired; other sources do not matter.
check_apt_key() {
  [ -n "$expired" ] && grep -qsF "signed-by=$root$key" "$source" && has_expired_apt_key || return 0
  take_newest_key "$root$key" "$repository/deb/Release.key" && ! has_expired_apt_key || refuse_expired_key "$repository"
  apt_update
}

has_expired_apt_key() {
  try apt-get -q -o Dir::Etc::SourceList="$source" -o Dir::Etc::SourceParts=/dev/null -o APT::Get::List-Cleanup=0 update
  reports_expired_key
}

# VERSION: whether this package version matches $wanted: 1.36.6-1.1 matches 1.36.6.
fits() { case $1 in "$wanted" | "$wanted"[-.+~]* | [0-9]:"$wanted" | [0-9]:"$wanted"[-.+~]*) return 0 ;; esac; [ -z "$wanted" ]; }

# Also changes held packages. Keeps modified files in /etc, and removes no other packages. Reinstalls the same version too, because
# `put_back` may have replaced files without dpkg.
apt() {
  try apt-get -q -y $sources -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confdef -o Dpkg::Options::=--force-confold \
    --no-install-recommends $removal --allow-downgrades --allow-change-held-packages --reinstall install "$@"
}

# The file names are those of the Kubernetes documentation, so that users who have followed it do not get the source twice.
apt_source() {
  key=/etc/apt/keyrings/kubernetes-apt-keyring.asc
  source=$root/etc/apt/sources.list.d/kubernetes.list
  take_key "$key" "$repository/deb/Release.key"
  rm -f -- "$state/sources"
  [ ! -f "$source" ] || cp -p -- "$source" "$state/sources" || exit 1
  mkdir -p -- "${source%/*}" && printf 'deb [signed-by=%s] %s/deb/ /\n' "$root$key" "$repository" >"$source" || exit 1
}

dnf_source() {
  take_key "$DNF_KEY" "$repository/rpm/repodata/repomd.xml.key"
  mkdir -p -- "$root/etc/yum.repos.d" && cat >"$root/etc/yum.repos.d/kubernetes.repo" <<EOF || exit 1
[kubernetes]
name=Kubernetes
baseurl=$repository/rpm/
enabled=1
gpgcheck=1
gpgkey=file://$root$DNF_KEY
exclude=kubelet kubeadm kubectl cri-tools kubernetes-cni
EOF
}

# FILE URL: saves the key from standard input or, if that is empty, from the URL.
take_key() {
  mkdir -p -- "$root${1%/*}" && cat >"$root$1.new" || exit 1
  if [ -s "$root$1.new" ]; then
    cp -- "$root$1.new" "$state/key" || exit 1
  else
    rm -f -- "$state/key"
    download "$2" "$root$1.new" || fail "the key of the repository cannot be downloaded from $2: $(why)"
  fi
  mv -f -- "$root$1.new" "$root$1" || exit 1
}

# FILE URL: replaces the key by that of the newest minor version. All have the same key, but if it is extended, the repositories of
# unsupported versions keep the expired copy (kubernetes/release#3818).
take_newest_key() {
  minor=${2##*/v1.}
  path=${minor#*/} minor=${minor%%/*}
  # repositories do not list their versions, and mirrors have only some
  for newer in $(seq "$((minor + 12))" -1 "$minor"); do
    rm -f -- "$1.new"
    download "${2%/v1.*}/v1.$newer/$path" "$1.new" && grep -q 'BEGIN PGP PUBLIC KEY' "$1.new" && keep_own_keys "$1.new" || continue
    mv -f -- "$1.new" "$1"
    return
  done
  rm -f -- "$1.new"
  return 1
}

# FILE: if the cluster file has keys, reduces the file to these, with their new expiry dates. A download must not add a trusted key.
keep_own_keys() (
  [ -f "$state/key" ] || exit 0
  has gpg && GNUPGHOME=$(mktemp -d) || exit 1
  export GNUPGHOME
  trap 'rm -rf -- "$GNUPGHOME"' EXIT
  try gpg --batch --no-autostart --import "$state/key"
  try gpg --batch --no-autostart --import-options merge-only --import "$1"
  gpg --batch --armor --export >"$1" 2>/dev/null && [ -s "$1" ]
)

# REPOSITORY
refuse_expired_key() {
  [ ! -f "$state/key" ] || refuse "the key in spec.packages.key has expired: replace the file by the current key of $1. \
The repository of the newest minor version may have a newer copy"
  refuse "the key of $1 has expired, and no newer minor version there has a valid one: set spec.packages.key to a file with the current key"
}

# COMMAND PACKAGE…. The packages are held by `exclude` in the repository's file, which hides them from every other `dnf upgrade`.
# dnf5 (Fedora 41) has no --disableexcludes.
dnf_run() {
  try dnf -y $sources --setopt=keepcache=1 --setopt=disable_excludes=kubernetes "$@" && return
  case $said in *GPG* | *OpenPGP* | *ignature*) ;; *) return 1 ;; esac
  if [ -z "$renewed" ]; then
    renewed=yes
    renew_key
    dnf_run "$@"
    return
  fi
  ! reports_expired_key || ! own_dnf_source || [ "${program:-}" != kubelet ] || refuse_expired_key "${base%/rpm/}"
  return 1
}

# Whether `dnf_source` has written the repository's file. Sets $base to its URL.
own_dnf_source() {
  grep -qsxF "gpgkey=file://$root$DNF_KEY" "$root/etc/yum.repos.d/kubernetes.repo" &&
    base=$(sed -n 's/^baseurl=//p' "$root/etc/yum.repos.d/kubernetes.repo")
}

# rpm keeps an expired key even if the repository has extended it (kubernetes/release#3840).
renew_key() {
  ! own_dnf_source || take_newest_key "$root$DNF_KEY" "${base}repodata/repomd.xml.key"
  urls=$(sed -n 's/^gpgkey *= *//p' "$root/etc/yum.repos.d/kubernetes.repo" 2>/dev/null)
  [ -n "$urls" ] && scratch=$(mktemp -d) || return 1
  rpm --dbpath "$scratch" --import $urls >/dev/null 2>&1 &&
    for key in $(rpm --dbpath "$scratch" -qa 'gpg-pubkey*'); do rpm -e --allmatches "${key%-*}" >/dev/null 2>&1; done
  rm -rf -- "$scratch"
  rpm --import $urls >/dev/null 2>&1
}

# PACKAGE: downloads it, and sets $spec.
dnf_fetch() {
  spec=$1${wanted:+-$wanted}
  case $wanted in *.*.* | '') ;; *) spec="$spec.*" ;; esac
  dnf_run install --downloadonly "$spec"
}

# `install` of dnf 4 does not downgrade or reinstall packages.
dnf_change() {
  if dnf_run install "$@"; then
    case $said in *'already installed'*) dnf_run reinstall "$@" || dnf_run downgrade "$@" ;; esac
  else
    cause=$said
    dnf_run downgrade "$@" || { said=$cause; return 1; }
  fi
}

# PROGRAM VERSION SHA256 URL: URL is '' if the file was sent to the node.
do_prepare_file() {
  [ $# = 4 ] || exit 64
  program=$1 wanted=$2 sha=$3 url=$4 file=$state/files/$3
  mkdir -p -- "$state/files" || exit 1
  if [ ! -f "$file" ]; then
    [ -z "$url" ] || download "$url" "$file.part" || fail "$url cannot be downloaded: $(why)"
    sum=$(sha256sum -- "$file.part")
    if [ "${sum%% *}" != "$sha" ]; then
      rm -f -- "$file.part"
      refuse "${url:-the file}: its SHA-256 is ${sum%% *}, not $sha"
    fi
    mv -f -- "$file.part" "$file" || exit 1
  fi
  case $(dd if="$file" bs=4 count=1 2>/dev/null | od -An -tx1 | tr -d ' ') in
    213c6172)
      has_apt || refuse 'it is a Debian package, but this node has no apt'
      finish_dpkg
      ln -f -- "$file" "$file.deb" && version=$(dpkg-deb -f "$file" Version) || exit 1
      fits "$version" || refuse "${url:-the file} contains $version, not $wanted"
      if [ "$program" = containerd ]; then apt_replace --download-only "$file.deb"; else apt --download-only "$file.deb"; fi ||
        fail "the dependencies of $program cannot be downloaded: $(why)"
      kind=deb ;;
    edabeedb)
      has rpm || refuse 'it is an RPM, but this node has no rpm'
      ln -f -- "$file" "$file.rpm" && version=$(rpm -qp --qf '%{VERSION}' "$file.rpm" 2>/dev/null) || exit 1
      fits "$version" || refuse "${url:-the file} contains $version, not $wanted"
      ! has_dnf || dnf_run install --downloadonly "$file.rpm" || fail "the dependencies of $program cannot be downloaded: $(why)"
      kind=rpm ;;
    7f454c46 | 23212f*)
      [ "$program" = kubelet ] || refuse "$program needs more than one program: use a .deb or .rpm"
      chmod 755 -- "$file" && version=$("$file" --version 2>&1) || case $(findmnt -n -o OPTIONS -T "$file" 2>/dev/null) in
        *noexec*) refuse "no program can run in $state, because its file system is mounted noexec: \
run \`mount -o remount,exec $(findmnt -n -o TARGET -T "$file")\`, or use a .deb or .rpm" ;;
        *) refuse "${url:-the file} does not run on this node: $version" ;;
      esac
      version=${version##* v}
      fits "$version" || refuse "${url:-the file} is $version, not $wanted"
      kind=program ;;
    *) refuse "${url:-the file} is not a .deb, .rpm or program" ;;
  esac
  printf '%s %s %s\n' "${wanted:--}" "$kind" "$file" >"$state/$program.next"
}

# ---- installation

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
  : >"$state/$program.begun" || exit 1
  [ "$program" != kubelet ] || [ "${before%.*}" = "${wanted%.*}" ] || end_apiserver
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
      fail "containerd cannot be installed, and $before was restored: $trouble"
    fail "$program cannot be installed: $trouble"
  }
  rm -f -- "$state/$program.begun"
  installed "$program"
  [ "$wanted" = - ] || fits "$version" || fail "$wanted was installed, but $tool is ${version:-not there}"
  [ "$kind" != repository ] || ! has apt-mark || try apt-mark hold "${what%%=*}"
  if [ -z "$before" ]; then
    (prepare_machine "$@") || exit 1
    # the kubelet starts later, together with its configuration
    [ "$program" = kubelet ] || start "$program" || fail "$program does not keep running: $said"
  elif ! start "$program"; then
    trouble=$said
    put_back "$program" && start "$program" && fail "$program did not keep running, and $before was restored: $trouble"
    fail "$program did not keep running, and neither does $before: $trouble"
  fi
  [ "$program" = kubelet ] || { rm -f -- "$state/containerd.package"; own_pause; }
  case $kind in repository) ;; *) rm -f -- "$what" "$what.deb" "$what.rpm" ;; esac
  rm -f -- "$state/$program.next"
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
}

# PROGRAM: restores the previous version.
do_back() {
  [ $# = 1 ] || exit 64
  trap '' HUP PIPE INT TERM
  [ "$1" != kubelet ] || end_apiserver
  put_back "$1" && start "$1" || fail "the previous version cannot be restored: $said"
}

# PROGRAM: restarts it, and waits until it runs stably.
start() {
  try systemctl daemon-reload && try systemctl enable "$1.service" && try systemctl restart "$1.service" || return 1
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
