# The part of install.sh for spec.packages: installs containerd and the kubelet from repositories.
# cloud-init's own modules cannot download a key or hold a package.

# It writes the same files as templates/node/packages.sh, which is too large for user-data. /etc/bootstrap/packages.asc is the key of
# the repository, if the cluster file has one.
# shellcheck shell=sh

# shellcheck source=../node/package-common.sh source-path=SCRIPTDIR
. "${0%/*}/../node/package-common.sh"

# FILE: downloads $url.
get() { if command -v curl; then curl -fsL --connect-timeout 20 --retry 5 -o "$1" "$url"; else /usr/lib/apt/apt-helper download-file "$url" "$1"; fi >/dev/null 2>&1; }

# PATH: downloads the key from the newest minor version as `pgp`, and from that of the cluster as `own`. Either can be an expired copy
# (kubernetes/release#3818).
get_keys() {
  url=$repository/v1.$minor/$1
  get "$here/own" || : >"$here/own"
  for each in $(seq $((minor + 12)) -1 "$minor"); do
    url=$repository/v1.$each/$1
    get "$here/pgp" && grep -q PGP "$here/pgp" && return
  done
  false
}

# NAME…: writes these downloads to $keys, each with a final line break.
use_keys() { (cd "$here" && grep -ah '' "$@") >"$keys"; }

# PATH: saves the key of the repository as $keys.
save_key() {
  mkdir -p "${keys%/*}" "${list%/*}"
  get_keys "$1" || fail "cannot download $url; the next boot retries" # if no-key
  # if the key of the cluster file has expired, the repository may have extended it
  { gpg --homedir "$here" --show-keys --with-colons "$here/packages.asc" | grep ^.ub:e && # if key
    get_keys "$1" && { echo; cat "$here/own"; } >>"$here/pgp" && # if key
    keep_trusted_keys "$here/packages.asc" "$here/pgp"; } >/dev/null 2>&1 || # if key
    cp "$here/packages.asc" "$here/pgp" # if key
  cat "$here/pgp" >"$keys"
}

# VERSION…: sets $name and $spec to the first package for which `has_package` succeeds. `-` is any version.
find_package() {
  for each; do
    for name in $runtime; do
      wanted=${each%.} && exact_spec "$name"
      [ "$each" != - ] || spec=$name
      has_package "$spec" && return
    done
  done
  false
}

# REPOSITORY: it is added unless the machine's sources have the first version. If it is unreachable, these may have another one.
# shellcheck disable=SC2086 # words
find_runtime() {
  list=
  find_package "${versions%% *}" || {
    [ ! "$1" ] || add_repository || {
      # apt and dnf would fail because of it
      rm -f "$list"
      say "cannot use $1"
    }
    find_package $versions || { [ ! "$1" ] || runtime=containerd.io; find_package $any; }
    [ "$each" = "${versions%% *}" ] || say "containerd ${versions%% *}* was not found, using $spec"
  }
}

# PACKAGE: sets $spec to its newest version that matches $wanted, also with an epoch or a suffix of the distribution.
apt_spec() {
  spec="$1=$wanted-*"
  for found in $(apt_versions "$1"); do ! fits "$found" || { spec=$1=$found && return; }; done
}

# Defines the steps for Debian and Ubuntu.
use_apt() {
  keys=$root/etc/apt/keyrings/kubernetes-apt-keyring.asc list=$root/etc/apt/sources.list.d/kubernetes.list
  export DEBIAN_FRONTEND=noninteractive
  # after a power failure
  [ "$root" ] || dpkg --force-confold --configure -a || :
  add() {
    apt-get -qy -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confold --no-install-recommends \
      --allow-downgrades --allow-change-held-packages install "$@"
  }
  # automatic updates often have the locks at first boot
  retry() { for _ in $(seq 30); do "$@" && return; sleep 5; done; false; }
  read_sources() {
    said=$(apt-get -q update 2>&1) && return
    echo "$said" >&2
    # gpgv reads only the first copy of a key
    case $said in *EXPKEYSIG*) [ ! -s "$here/own" ] || use_keys own pgp ;; esac # if no-key
    false
  }
  update() {
    # the image has the same source with a different key, so apt rejects all sources until ours is removed
    ! apt-get -s install 2>&1 | grep Conflicting || rm -f "$list"
    retry read_sources || :
  }
  has_package() { apt-get -s install "$1" >/dev/null 2>&1; }
  exact_spec() { apt_spec "$1"; }
  add_kubelet() {
    if [ "$repository" ]; then
      save_key deb/Release.key
      # apt 3 needs the older copy of the key for an index that was signed before the key was extended
      use_keys pgp own # if no-key
      echo "deb [signed-by=$keys] $repository/v1.$minor/deb/ /" >"$list"
    fi
    update
    wanted=$kubelet_version && exact_spec "$kubelet"
    add "$spec" && retry apt-mark hold "$kubelet"
  }
  add_repository() {
    apt-cache madison containerd.io | grep -q . || {
      each=$(apt_suite)
      key=${keys%/*}/docker.asc url=$runtime_apt/${each% *}/gpg list=$root/etc/apt/sources.list.d/containerd.list
      mkdir -p "${key%/*}" "${list%/*}"
      get "$key" || return
      echo "deb [signed-by=$key] $runtime_apt/$each stable" >"$list"
      update
      apt-cache madison containerd.io | grep -q .
    }
  }
  add_runtime() {
    find_runtime "$runtime_apt"
    add "$spec" && retry apt-mark hold "$name"
  }
}

# Defines the steps for the Red Hat family.
use_dnf() {
  keys=$root/etc/pki/rpm-gpg/RPM-GPG-KEY-kubernetes list=$root/etc/yum.repos.d/kubernetes.repo
  # PACKAGE [main]: an earlier boot may have held it in dnf.conf
  add() { dnf -y --setopt=disable_excludes="${2:-kubernetes}" install "$1"; }
  update() { :; }
  # only a missing package is a reason to take another version
  has_package() { said=$(add "$1" main 2>&1) || case $said in *' match'*) false ;; *) fail "$said; the next boot retries" ;; esac; }
  exact_spec() { dnf_spec "$1"; }
  add_kubelet() {
    if [ "$repository" ]; then
      save_key rpm/repodata/repomd.xml.key
      printf '%s\n' '[kubernetes]' name=kubernetes "baseurl=$repository/v1.$minor/rpm/" gpgcheck=1 "gpgkey=file://$keys" \
        'exclude=kubelet kubeadm kubectl' >"$list"
    fi
    add "$kubelet-$kubelet_version" && return
    [ "$repository" ] && reimport_keys "$keys" && add "$kubelet-$kubelet_version" && return
    [ "$repository" ] && use_keys own && reimport_keys "$keys" && add "$kubelet-$kubelet_version" && return # if no-key
    false
  }
  add_repository() {
    url=$runtime_repo each=$root/etc/yum.repos.d/${runtime_repo##*/}
    # the file of the image may refer to a mirror
    [ ! -s "$each" ] || return 0
    ! grep -qsx ID=fedora "$root/etc/os-release" || url=$(echo "$url" | sed s,/linux/rhel/,/linux/fedora/,)
    # `makecache` succeeds where dnf skips unavailable repositories, as on Amazon Linux 2023
    get "$each" && list=$each && dnf -y list containerd.io
  }
  add_runtime() {
    find_runtime "$runtime_repo"
    dnf_exclude "$name"
  }
}

# Fails unless the image has the right kubelet. Such a machine does not depend on the package.
keep_kubelet() {
  [ "$("$root/usr/bin/kubelet" --version 2>&1)" = "Kubernetes v$kubelet_version" ] || : >"$here/new-kubelet"
  [ ! -e "$here/new-kubelet" ] || return 1
  (add_kubelet) || { say 'using the kubelet of the image'; update; }
}

# Whether the machine's containerd supports this Kubernetes version. $supported has the oldest release of each minor version.
is_supported() {
  find_program containerd && found=$("$tool" --version | grep -oE '[0-9]+\.[0-9]+\.[0-9]+' | head -n 1) || return 1
  least=${supported##* }
  for each in $supported; do [ "${each%.*}" != "${found%.*}" ] || least=$each; done
  printf '%s\n' "$least" "$found" | sort -CV
}

what='containerd and the kubelet cannot be installed'
umask 022
command -v "$manager" >/dev/null || fail_unchanged "$manager not found: this user-data is for a different --distribution" # if distribution
# a machine keeps its own containerd, but one that an earlier boot has installed may not be held or enabled yet
find_program containerd || : >"$here/new"
# the file of --merge has installed it
is_supported || : >"$here/new" # if old-runtime
[ -e "$here/new" ] || [ ! "$any" ] || runtime=
use_dnf # if dnf
! command -v apt-get >/dev/null || [ ! -d "$root/etc/apt" ] || use_apt # if apt
keep_kubelet || add_kubelet
[ ! "$runtime" ] || add_runtime
add cri-tools 2>/dev/null || :
command -v curl >/dev/null || add curl # if upkeep
[ ! "$runtime" ] || systemd enable --now containerd.service
umask 077
