# The part of install.sh for spec.packages: installs containerd and the kubelet from repositories, with the same files as
# templates/node/packages.sh, which is too large for user-data. cloud-init's own modules cannot download a key or hold a package.
# /etc/bootstrap/packages.asc is the key of the repository, if the cluster file has one.
# shellcheck shell=sh

what='containerd and the kubelet cannot be installed'
umask 022

# FILE: downloads $url.
get() { if command -v curl; then curl -fsL --connect-timeout 20 --retry 5 -o "$1" "$url"; else /usr/lib/apt/apt-helper download-file "$url" "$1"; fi >/dev/null 2>&1; }

# FILE PATH: saves the key of the newest minor version, because older ones keep an expired copy (kubernetes/release#3818).
get_key() {
  mkdir -p "${1%/*}"
  cp "$here/packages.asc" "$1" 2>/dev/null || # if key
  for each in $(seq $((minor + 9)) -1 "$minor"); do
    url=$repository/v1.$each/$2
    get "$1" && grep -q PGP "$1" && break
    rm -f "$1"
  done
  chmod 644 "$1" || fail "cannot download $url; the next boot retries"
}

# VERSION…: sets $name and $spec to the first package for which `has_package` succeeds. `-` is any version.
find_package() {
  for each; do
    for name in $runtime; do
      spec="$name$op$each*"
      [ "$each" != - ] || spec=$name
      has_package "$spec" && return
    done
  done
  false
}

# REPOSITORY: it is added unless the machine's sources have the first version. If it is unreachable, these may have another one.
# shellcheck disable=SC2086 # words
find_runtime() {
  spec='' list=''
  [ ! "$runtime" ] || find_package "${versions%% *}" || {
    [ ! "$1" ] || add_repository || {
      # apt and dnf would fail because of it
      rm -f "$list"
      say "cannot use $1"
    }
    find_package $versions || { [ ! "$1" ] || runtime=containerd.io; find_package $any; }
    [ "$each" = "${versions%% *}" ] || say "containerd ${versions%% *}* was not found, using $spec"
  }
}

# a machine keeps its own containerd, but one that an earlier boot has installed may not be held or enabled yet
find_program containerd || : >"$here/new"
[ -e "$here/new" ] || [ ! "$any" ] || runtime=
if command -v apt-get >/dev/null && [ -d "$root/etc/apt" ]; then
  add() {
    DEBIAN_FRONTEND=noninteractive apt-get -qy -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confold --no-install-recommends \
      --allow-downgrades --allow-change-held-packages install "$@"
  }
  key=$root/etc/apt/keyrings/kubernetes-apt-keyring.asc
  if [ "$repository" ]; then
    get_key "$key" deb/Release.key
    echo "deb [signed-by=$key] $repository/v1.$minor/deb/ /" >"$root/etc/apt/sources.list.d/kubernetes.list"
  fi
  # after a power failure
  [ "$root" ] || dpkg --configure -a || :
  # automatic updates often have the locks at first boot
  retry() { for _ in $(seq 30); do "$@" && return; sleep 5; done; false; }
  retry apt-get -q update || :
  has_package() { apt-get -s install "$1" >/dev/null 2>&1; }
  add_repository() {
    apt-cache madison containerd.io | grep -q . || {
      # shellcheck source=/dev/null
      each=$(. "$root/etc/os-release" && [ "${UBUNTU_CODENAME:-}" ] && echo "ubuntu $UBUNTU_CODENAME" || echo "$ID $VERSION_CODENAME")
      key=${key%/*}/docker.asc url=$runtime_apt/${each% *}/gpg
      mkdir -p "${key%/*}"
      get "$key" || return
      list=$root/etc/apt/sources.list.d/containerd.list
      echo "deb [signed-by=$key] $runtime_apt/$each stable" >"$list"
      retry apt-get -q update
      apt-cache madison containerd.io | grep -q .
    }
  }
  op='='
  find_runtime "$runtime_apt"
  add "$kubelet=$kubelet_version-*" ${spec:+"$spec"}
  retry apt-mark hold "$kubelet" ${spec:+"$name"}
else
  # PACKAGE [main]: an earlier boot may have held it in dnf.conf
  add() { dnf -y --setopt=disable_excludes="${2:-kubernetes}" install "$1"; }
  key=$root/etc/pki/rpm-gpg/RPM-GPG-KEY-kubernetes
  if [ "$repository" ]; then
    get_key "$key" rpm/repodata/repomd.xml.key
    printf '%s\n' '[kubernetes]' name=kubernetes "baseurl=$repository/v1.$minor/rpm/" gpgcheck=1 "gpgkey=file://$key" \
      'exclude=kubelet kubeadm kubectl' >"$root/etc/yum.repos.d/kubernetes.repo"
  fi
  add "$kubelet-$kubelet_version"
  # only a missing package is a reason to take another version
  has_package() { said=$(add "$1" main 2>&1) || case $said in *' match'*) false ;; *) fail "$said; the next boot retries" ;; esac; }
  add_repository() {
    url=$runtime_repo each=$root/etc/yum.repos.d/${runtime_repo##*/}
    ! grep -qsx ID=fedora "$root/etc/os-release" || url=$(echo "$url" | sed s,/linux/rhel/,/linux/fedora/,)
    # `makecache` succeeds where dnf skips unavailable repositories, as on Amazon Linux 2023
    get "$each" && list=$each && dnf -y list containerd.io
  }
  op=-
  find_runtime "$runtime_repo"
  # user-data has no room to merge this with an `exclude` of the image, which takes precedence
  [ ! "$runtime" ] || sed -i "/main]/aexclude=$name" "$root/etc/dnf/dnf.conf" || :
fi
add cri-tools 2>/dev/null || :
[ ! "$runtime" ] || systemd enable --now containerd.service
umask 077
