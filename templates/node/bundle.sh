# shellcheck shell=sh
# Installs from an offline bundle (docs/guides/offline.md). Part of packages.sh. The files of the bundle that a node needs are copied to $bundle,
# with the same paths.

bundle=$state/bundle

# The distribution and architecture, as in the names of the directories below packages/: debian-13-x86_64, el9-x86_64.
platform() (
  # shellcheck source=/dev/null
  . "$root/etc/os-release"
  family=${PLATFORM_ID:-}
  family=${family#platform:}
  printf '%s-%s' "${family:-$ID-${VERSION_ID:-}}" "$(uname -m)"
)

# Paths on standard input: prints the sizes of those that were copied before, also partly.
do_copied() {
  while IFS= read -r path; do
    [ ! -f "$bundle/$path" ] || printf 'copied\t%s\t%s\n' "$path" "$(stat -c %s -- "$bundle/$path")"
  done
  printf 'end\n'
}

# Deletes the copied files.
do_clear() { rm -rf -- "$bundle"; }

# Makes the next run copy the packages again, because one of them may be damaged.
forget_packages() { [ "$kind" != bundle ] || rm -rf -- "$bundle/packages"; }

# Makes apt or dnf use only the packages of the bundle: other sources would be unreachable.
from_bundle() {
  dir=$bundle/packages/$(platform)
  sources="--repofrompath=bundle,file://$dir --repo=bundle --nogpgcheck"
  has_apt || return 0
  printf 'deb [trusted=yes] file:%s ./\n' "$dir" >"$bundle/apt.list" || exit 1
  sources="-o Dir::Etc::SourceList=$bundle/apt.list -o Dir::Etc::SourceParts=/dev/null -o APT::Get::List-Cleanup=0 \
-o APT::Sandbox::User=root"
}

ctr_images() { "$ctr" ${socket:+-a "$socket"} -n k8s.io images "$@"; }

# SOCKET of containerd, or ''; on standard input the images that the kubelet must not delete, an empty line, and the index.json of the
# images that were copied.
do_import() {
  [ $# = 1 ] || exit 64
  socket=${1#unix://} kept=
  while IFS= read -r image && [ -n "$image" ]; do kept=$kept$image$nl; done
  find_program ctr || refuse "this machine has no containerd, into which the images could be imported, and the bundle has \
no packages for $(platform): see \`bootstrap bundle create --distribution\`"
  ctr=$tool
  if [ -d "$bundle/blobs/sha256" ]; then
    cat >"$bundle/index.json" && printf '{"imageLayoutVersion":"1.0.0"}' >"$bundle/oci-layout" || exit 1
    damaged=$(cd "$bundle/blobs/sha256" && sha256sum -- * | while read -r sum blob; do [ "$sum" = "$blob" ] || echo "$blob"; done)
    for blob in $damaged; do rm -f -- "$bundle/blobs/sha256/$blob"; done
    [ -z "$damaged" ] || fail "some images are damaged: run the command again; if that fails too, the bundle itself is damaged"
    said=$(tar -C "$bundle" -c oci-layout index.json blobs | ctr_images import - 2>&1) || fail "the images cannot be imported: $(why)"
    rm -rf -- "$bundle/blobs"
  fi
  [ -z "$kept" ] || for image in $(ctr_images ls -q 'labels.bootstrap==pinned'); do
    case $nl$kept in *"$nl$image$nl"*) ;; *) try ctr_images label "$image" bootstrap= io.cri-containerd.pinned= ;; esac
  done
  for image in $kept; do try ctr_images label "$image" bootstrap=pinned io.cri-containerd.pinned=pinned; done
  own_pause
}

# containerd starts each pod with the pause image in its configuration, but the bundle can contain a different version of it.
own_pause() {
  find_program ctr && ctr=$tool && [ -n "$(ctr_images ls -q 'labels.bootstrap==pinned' 2>/dev/null)" ] && find_containerd &&
    read_settings "$root$config" || return 0
  images=$nl$(ctr_images ls -q)$nl
  case $images in *"$nl$pause$nl"*) return 0 ;; esac
  other=$(printf '%s' "$images" | grep '/pause[:@]' | head -n 1)
  [ -z "$pause$other" ] || try ctr_images tag "$other" "$pause"
}

# CONTAINERD VERSION KUBELET REPOSITORY REPO_FILE APT_REPOSITORY MINIMUM CHOICES [PACKAGE…]; the repository's key on standard input. Runs in a
# container of a distribution: prints a tar with the packages of containerd (the package's name and version) and of the kubelet, and all
# packages that they need.
do_collect() {
  [ $# -ge 8 ] || exit 64
  key=$(cat)
  # it deletes downloaded packages
  rm -f /etc/apt/apt.conf.d/docker-clean
  dir=$bundle/packages/$(platform)
  mkdir -p -- "$dir" || exit 1
  (shift 8 && collect_others "$@") || exit
  if has_apt && ! has curl; then
    apt_update
    apt ca-certificates curl || fail "curl cannot be installed: $(why)"
    apt-get clean
  fi
  (do_prepare_repository containerd "$2" "$1" '' "$5" "$6" "$7" "$8" </dev/null >&2) || exit
  (printf '%s' "$key" | do_prepare_repository kubelet "$3" kubelet "$4") || exit
  cd "$dir" || exit 1
  if has_apt; then
    mv -- /var/cache/apt/archives/*.deb .
    for file in *.deb; do
      dpkg-deb -f "$file"
      sum=$(sha256sum -- "$file")
      printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$file" "$(stat -c %s -- "$file")" "${sum%% *}"
    done >Packages
  else
    find /var/cache/dnf /var/cache/libdnf5 -name '*.rpm' -exec mv -- {} . \; 2>/dev/null
    { has createrepo_c || dnf_run install createrepo_c; } && try createrepo_c . || fail "the index of the packages cannot be created: $(why)"
  fi
  tar -C "$bundle" -c packages
}

# PACKAGE…. Red Hat's own repositories have no age; `apply` reports it if a node lacks it.
collect_others() {
  [ $# -gt 0 ] || return 0
  if has_apt; then
    apt_update
    apt --download-only "$@" && try mv -- /var/cache/apt/archives/*.deb "$dir" || fail "$* cannot be downloaded: $(why)"
  else
    for each; do dnf_run install --downloadonly "$each" || :; done
  fi
}

# DIRECTORY of an unpacked bundle, then ARGUMENT… for `prepare_machine`: installs what this machine lacks, at its first boot.
do_unpacked() {
  [ $# -ge 1 ] || exit 64
  bundle=$1
  shift
  mkdir -p -- "$state"
  for program in containerd kubelet; do
    installed "$program"
    [ -z "$version" ] && [ -d "$bundle/packages/$(platform)" ] || continue
    (do_prepare_repository "$program" '' "$program" bundle </dev/null) && (do_install "$program" "$@") || exit
  done
  names=$(grep -o '"io.containerd.image.name":"[^"]*"' "$bundle/index.json" | cut -d '"' -f 4)
  printf '%s\n\n' "$names" | cat - "$bundle/index.json" >"$bundle/images"
  do_import '' <"$bundle/images"
}
