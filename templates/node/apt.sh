# shellcheck shell=sh
# Adds the Kubernetes repository to apt, and finds and installs packages with it. Part of packages.sh.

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
    for candidate in $(apt_versions "$package"); do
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

# PACKAGE: whether it is installed, completely or partly.
apt_has() {
  # shellcheck disable=SC2016 # a field of dpkg
  dpkg-query --admindir="$root/var/lib/dpkg" -Wf '${db:Status-Status}\n' "$1" 2>/dev/null | grep -qvx -e not-installed -e config-files
}

# PACKAGE…. Unlike apt-get, apt-mark does not wait for the lock of dpkg.
apt_hold() {
  left=60
  until try apt-mark hold "$@"; do
    case $left,$said in 0,*) return 1 ;; *lock*) sleep 5 ;; *) return 1 ;; esac
    left=$((left - 1))
  done
}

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
