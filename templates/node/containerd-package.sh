# shellcheck shell=sh
# Chooses between the distribution's package of containerd and Docker's, and replaces one by the other. Part of packages.sh.

# Docker's package. It includes runc, and conflicts with the packages containerd and runc.
DOCKERS=containerd.io

# Prints the Debian package of the installed containerd; after an unfinished or failed installation, the previous one.
containerd_package() {
  has_apt || return 0
  # a rollback restores the programs, but not the records of dpkg
  ! read_reverted || { echo "$reverted_package" && return; }
  # /bin is a link
  [ ! -f "$state/containerd.begun" ] && find_program containerd &&
    dpkg-query --admindir="$root/var/lib/dpkg" -S "${tool#"$root"}" "/usr${tool#"$root"}" 2>/dev/null | sed -n '1s/: .*//p' | grep . ||
    cat "$state/containerd.package" 2>/dev/null
}

# Whether containerd is still the one that a rollback has restored. Sets $reverted to the version that was desired; `-` for the newest.
read_reverted() {
  { read -r reverted restored reverted_package <"$state/containerd.reverted"; } 2>/dev/null &&
    (installed containerd && [ "$version" = "$restored" ])
}

# Records that the last installation was rolled back.
note_reverted() {
  [ -f "$state/containerd.tried" ] && (installed containerd && [ -n "$version" ] && read -r tried package <"$state/containerd.tried" &&
    echo "$tried $version $package" >"$state/containerd.reverted") || :
}

# MINORS: sets $choices to those that this node may install. It never chooses an older minor version than it has.
set_choices() {
  choices=
  [ -z "$wanted" ] || return 0
  installed containerd
  for choice in $1; do
    [ "$(printf '%s\n' "$version" "$choice.9999" | sort -V | tail -n 1)" = "$version" ] || choices=${choices:+$choices }$choice
  done
}

# FUNCTION PACKAGES MINOR…: calls the function for each package, with $wanted set to each minor version, until it succeeds.
choose() {
  finder=$1 candidates=$2
  shift 2
  for choice; do
    for each in $candidates; do
      wanted=$choice
      $finder "$each"
      set -- $?
      wanted=
      [ "$1" != 0 ] || { printf 'chosen\t%s\n' "$choice"; return 0; }
      # only a missing package is a reason to take another version
      [ "$finder" = apt_find ] || case $said in *' match'*) ;; *) forget_packages; refuse "dnf cannot download $spec: $(why)" ;; esac
    done
  done
  return 1
}

# REPOSITORY MINIMUM: downloads the package, and sets $spec. The repository is added only if the node's sources lack the desired or preferred
# version. If it is unreachable, another supported version from these sources is taken.
apt_containerd() {
  [ -z "$1" ] || [ -n "$wanted" ] || minimum=$2
  names=$name
  if [ "$name" = containerd ]; then
    if [ "$(containerd_package)" = $DOCKERS ]; then names="$DOCKERS $name"; else names="$name $DOCKERS"; fi
  fi
  if [ -n "$choices" ]; then choose apt_find "$names" "${choices%% *}"; else apt_find $names; fi || {
    [ -z "$1" ] || add_apt_repository "$1"
    choose apt_find "$names" $choices || apt_find $names
  } || {
    # a source that apt cannot read makes each `apt-get update` fail
    [ -z "${added:-}" ] || rm -f -- "$added"
    [ -z "$unusable" ] || fail "$unusable"
    advice="${nl}Set spec.packages.containerd.aptRepository to a repository that has it, such as https://download.docker.com/linux"
    [ -z "$1" ] && [ "$kind" != bundle ] || advice=
    refuse "apt has no $name ${wanted:+$wanted }${minimum:+$minimum or later }here:${versions:- none at all}${updated:+$nl$updated}$advice"
  }
  case $spec in $DOCKERS=*) ;; *) [ -z "${added:-}" ] || rm -f -- "$added" ;; esac
  apt_replace --download-only $spec || { forget_packages; fail "$spec cannot be downloaded: $(why)"; }
}

# URL, without the distribution. The key has the name from Docker's instructions: apt rejects a source that is listed with two keys.
add_apt_repository() {
  read -r family suite <<EOF
$(apt_suite)
EOF
  [ -n "$suite" ] || {
    ! apt_find $names || return 1
    refuse "/etc/os-release has no VERSION_CODENAME, so $1 cannot be added: add a source of $DOCKERS on this node"
  }
  url=${1%/}/$family key=$root/etc/apt/keyrings/docker.asc
  # shellcheck disable=SC2016 # a field of apt
  ! apt-get indextargets --no-release-info --format '$(REPO_URI)' | grep -qxF "$url/" || return 1
  mkdir -p -- "${key%/*}" "$root/etc/apt/sources.list.d" || exit 1
  [ -s "$key" ] || { download "$url/gpg" "$key.new" && try mv -f -- "$key.new" "$key"; } || {
    unusable="the key of the repository cannot be downloaded from $url/gpg: $(why)"
    rm -f -- "$key.new"
    return 1
  }
  added=$root/etc/apt/sources.list.d/containerd.list
  printf 'deb [signed-by=%s] %s %s stable\n' "$key" "$url" "$suite" >"$added" || exit 1
  apt_update
}

# Like `apt`, but may remove the other package of containerd, and runc. Anything else, such as docker.io, belongs to the user.
apt_replace() {
  removal=--ignore-hold
  if apt --simulate "$@"; then
    others=$(printf '%s\n' "$said" | sed -n 's/^Remv \([^ :]*\).*/\1/p' | grep -vxF -e containerd -e $DOCKERS -e runc | xargs)
    [ -z "$others" ] || refuse "the new containerd would remove these packages, which need the old one: $others. Remove them first"
    apt "$@"
  else
    false
  fi
  set -- $?
  removal=--no-remove
  return "$1"
}

# REPO_FILE MINIMUM: downloads the package, and sets $spec. RHEL, Rocky Linux and AlmaLinux have no package containerd.
dnf_containerd() {
  if [ -n "$choices" ]; then
    names=$name
    [ "$name" != containerd ] || names="$name $DOCKERS"
    ! choose dnf_fetch "$names" "${choices%% *}" || return 0
    case $names in *$DOCKERS) add_repo_file "$1" ;; esac
    ! choose dnf_fetch "$names" $choices || return 0
  fi
  if [ "$name" = containerd ] && [ -n "$1" ] && [ -z "$wanted" ]; then
    spec=$name
    dnf_run install --downloadonly "$name >= $2"
  else
    dnf_fetch "$name"
  fi && return
  case $name:$said in
    containerd:*' match'* | $DOCKERS:*' match'*) ;;
    *) forget_packages; refuse "dnf cannot download $spec: $(why)" ;;
  esac
  dnf_fetch $DOCKERS || { add_repo_file "$1" && dnf_fetch $DOCKERS; } && return
  [ -z "$unusable" ] || fail "$unusable"
  case $1:$said in
    :*' match'*) refuse "dnf has no containerd${wanted:+ $wanted} here: set spec.packages.containerd.dnfRepository to a repository \
that has it, such as https://download.docker.com/linux/rhel/docker-ce.repo" ;;
    *) forget_packages; refuse "dnf cannot download $spec: $(why)" ;;
  esac
}

# URL. Sets $unusable if it is unreachable. Docker's packages for Fedora are in a different directory.
add_repo_file() {
  url=$1 file=$root/etc/yum.repos.d/${1##*/}
  [ -n "$1" ] && [ -z "$unusable" ] && [ ! -e "$file" ] && mkdir -p -- "${file%/*}" || return 1
  ! grep -qsx ID=fedora "$root/etc/os-release" || url=$(printf '%s' "$url" | sed 's,/linux/rhel/,/linux/fedora/,')
  # Amazon Linux 2023 skips unavailable repositories by default
  # shellcheck disable=SC2046 # words
  download "$url" "$file.new" && try mv -f -- "$file.new" "$file" &&
    dnf_run $(sed -n 's/^\[\([A-Za-z0-9_.:-]*\)].*/--setopt=\1.skip_if_unavailable=0/p' "$file") makecache && return
  unusable="the repository $url cannot be used: $(why)"
  # a repository that dnf cannot read makes each of its commands fail
  rm -f -- "$file" "$file.new"
  return 1
}

# VERSION: before 2.3, containerd 2 does not start with a configuration of version 4, and containerd 1 ignores its settings.
check_config_version() (
  [ "$program" = containerd ] && find_containerd && grep -qs '^ *version *= *4' "$root$config" "$root${config%/*}"/conf.d/*.toml || return 0
  case ${1#?:}. in
    1.*) refuse "containerd $1 cannot read a configuration of version 4: rewrite it in version 2, first the imported files, then $config" ;;
    2.[012].*) refuse "containerd $1 cannot read a configuration of version 4: set version = 3, first in the imported files, then in $config" ;;
  esac
)

# Saves what a different package replaces or removes, besides the programs.
keep_containerd_files() {
  [ -n "$before" ] && has_apt || return 0
  package=$(containerd_package)
  echo "$package" >"$state/containerd.package" || exit 1
  [ ! -f "$root/etc/containerd/config.toml" ] || cp -p -- "$root/etc/containerd/config.toml" "$state/containerd.before/" || exit 1
  [ ! -f "$root/lib/systemd/system/containerd.service" ] || cp -p -- "$root/lib/systemd/system/containerd.service" "$state/containerd.before/"
}

# Docker's configuration disables the CRI plugin. dpkg installs it if the node had none, or the unchanged one of the distribution.
restore_containerd_files() {
  [ -f "$state/containerd.before/containerd" ] && has_apt || return 0
  file=$root/etc/containerd/config.toml
  if [ -f "$state/containerd.before/config.toml" ]; then
    try cp -p -- "$state/containerd.before/config.toml" "$file.new" && try mv -f -- "$file.new" "$file" || return 1
  elif grep -qs '^disabled_plugins.*"cri"' "$file"; then
    rm -f -- "$file"
  fi
  # the installation has failed after the old package was removed
  file=$root/lib/systemd/system/containerd.service
  [ -f "$file" ] || [ ! -f "$state/containerd.before/containerd.service" ] ||
    { try cp -p -- "$state/containerd.before/containerd.service" "$file" && try systemctl unmask containerd.service; }
}
