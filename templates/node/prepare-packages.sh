# shellcheck shell=sh
# Downloads and checks packages and files, without affecting running programs. Part of packages.sh.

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
    try wget -q -t 4 -T 20 -O "$2" "$1"
  elif [ -x /usr/lib/apt/apt-helper ]; then
    try /usr/lib/apt/apt-helper download-file "$1" "$2"
  else
    said='this node has neither curl nor wget'
    return 1
  fi
}

# PROGRAM VERSION NAME REPOSITORY [REPO_FILE APT_REPOSITORY MINIMUM CHOICES]; the repository's key on standard input. NAME is the package, VERSION
# may be incomplete. REPOSITORY is a URL, `bundle`, or '' for the package sources of this machine. One of the URLs REPO_FILE and
# APT_REPOSITORY is added if these have no containerd of VERSION or, if that is '', of the first minor version in CHOICES. If none of CHOICES
# exists, the newest version from MINIMUM on is taken.
do_prepare_repository() {
  [ $# -ge 4 ] || exit 64
  program=$1 wanted=$2 name=$3 repository=$4 kind=repository
  check_config_version "$wanted" || exit
  [ "$program" = kubelet ] || set_choices "${8:-}"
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
  check_config_version "$version" || exit
  printf '%s %s %s\n' "${wanted:--}" "$kind" "$file" >"$state/$program.next"
}
