# Uses: etcd-data revisions

# Sets $changes: what is different on this node from $index. Revisions of earlier releases can contain a `seed`: a file that is only
# created if it does not exist, and then belongs to the node.
find_changes() {
  all_mine=yes
  ! may_chown || all_mine=
  # existing files, in the order of the index: directories, then files
  directories='' wanted=''
  set --
  lines
  for line in $index; do
    index_fields
    if [ "$type" = d ] && [ -d "$root$path" ]; then
      directories=$directories$root$path$nl
    elif [ "$type" = f ] && [ "$kind" != seed ] && [ -f "$root$path" ] && [ ! -L "$root$path" ]; then
      set -- "$@" "$root$path"
      wanted=$wanted$sha'  '$root$path$nl
    elif [ "$type" = s ] && [ -f "$state/node.sh" ]; then
      set -- "$@" "$state/node.sh"
      wanted=$wanted$sha'  '$state/node.sh$nl
      has_script=yes
    fi
  done
  words
  said= # no file may exist yet
  [ $# = 0 ] || try sums "$@" || fail "$(describe_error 'the files of this node cannot be compared' "$state"); nothing was changed"
  found=$said
  compare_sums
  case $nl$unlike in *"$nl$state/node.sh$nl"*) has_script= ;; esac
  said=
  lines
  # shellcheck disable=SC2086
  set -- $directories "$@"
  words
  [ $# = 0 ] || try stat -L --printf '%a\t%U:%G\t%u:%g\t%n\n' -- "$@" ||
    fail "$(describe_error 'the files of this node cannot be compared' "$state"); nothing was changed"

  changes='' made=$nl paths=$nl
  lines
  # shellcheck disable=SC2086
  set -- $said
  for line in $index; do
    index_fields
    target=$root$path have=
    case ${1:-} in
      *"$tab$target")
        have=$1
        shift ;;
    esac
    case $type in
      d)
        if [ -n "$have" ]; then
          ids=${have%"$tab"*}
          [ ! -d "$target/member" ] || owner=${ids##*"$tab"} # the owner of etcd's data is set by `give_data_to_etcd`
          has_desired_rights || add_change attributes "${have%%"$tab"*}:${ids##*"$tab"}" "$mode" "$owner" - "$path"
        elif [ -e "$target" ] || [ -L "$target" ]; then
          refuse "$path: is not a directory on this node; nothing was changed"
        else
          add_parents "$path"
          add_change directory - "$mode" "$owner" - "$path"
          made=$made$path$nl
        fi ;;
      f)
        paths=$paths$path$nl
        if [ -n "$have" ]; then
          case $guards in *"${nl}keep:$path$nl"*) continue ;; esac
          case $nl$unlike in *"$nl$target$nl"*) is_extension_of "$sha" "$target" || have= ;; esac
          case $path:$changes in
            # reinstalling the manifest corrects the owner of the data
            */manifests/etcd.yaml:*) ! cannot_read_data "$target" || have= ;;
            # these pods stop before the other one, so the journal must restore them too; the index is sorted
            */manifests/kube-apiserver.yaml:*/manifests/etcd.yaml"$nl"* | */manifests/kube-vip.yaml:*/manifests/kube-apiserver.yaml"$nl"*) have= ;;
          esac
          has_desired_rights || add_change change "$kind" "$mode" "$owner" "$sha" "$path"
        elif [ -d "$target" ]; then
          [ "$kind" = seed ] || refuse "$path: is a directory on this node, where a file belongs; nothing was changed"
        elif [ -e "$target" ] || [ -L "$target" ]; then
          [ "$kind" = seed ] || add_change change "$kind" "$mode" "$owner" "$sha" "$path"
        else
          add_parents "$path"
          add_change new "$kind" "$mode" "$owner" "$sha" "$path"
        fi ;;
    esac
  done
  words
  [ -z "$current" ] || ! read_index "$state/revisions/$current" || for which in manifest other; do find_removed "$which"; done
  find_unused_extension
}

# Prints the files of spec.pki.extendOnNodes, below /etc. If a delivery script has installed them, they are in no revision.
extension_files() {
  printf '%s\n' kubernetes/pki/etcd/ca.key kubernetes/pki/front-proxy-ca.key kubernetes/extend-certificates.sh \
    systemd/system/multi-user.target.d/bootstrap-extend.conf systemd/system/bootstrap-extend.service systemd/system/bootstrap-extend.timer
}

# These files are removed with the certificates that they extend.
find_unused_extension() {
  [ -f "$units/bootstrap-extend.timer" ] && [ -f "$from/etc/kubernetes/pki/apiserver.crt" ] || return 0
  ! grep -v '^-' "$from/etc/kubernetes/pki/apiserver.crt" | base64 -d | grep -q 'extended by its node' || return 0
  for path in $(extension_files); do
    case $paths$changes in *"/etc/$path$nl"*) continue ;; esac
    [ ! -f "$root/etc/$path" ] || add_change remove none - - - "/etc/$path"
  done
}

# SHA256 FILE: whether the node has made this file from that one, by extending its certificate.
is_extension_of() { [ -f "$state/extended" ] && grep -q "^$1$tab$(sha256sum <"$2" | cut -c -64)$tab" "$state/extended"; }

# manifest|other: adds the files of the current revision ($index) that the new one lacks. Pods are removed before the files that they read.
find_removed() {
  lines
  for line in $index; do
    index_fields
    [ "$type" = f ] && [ "$kind" != seed ] || continue
    case $kind in manifest) [ "$1" = manifest ] || continue ;; *) [ "$1" = other ] || continue ;; esac
    case $paths in *"$nl$path$nl"*) continue ;; esac
    if [ -L "$root$path" ] || { [ -e "$root$path" ] && [ ! -d "$root$path" ]; }; then
      add_change remove "$kind" - - - "$path"
    fi
  done
  words
}

# OP KIND MODE OWNER SHA256 PATH: adds a line to $changes.
add_change() {
  changes="$changes$1$tab$2$tab$3$tab$4$tab$5$tab$6$nl"
}

# PATH: adds its missing parent directories, topmost first.
add_parents() {
  set -- "${1%/*}"
  [ -n "$1" ] || return 0
  case $made in *"$nl$1$nl"*) return 0 ;; esac
  [ ! -d "$root$1" ] || return 0
  if [ -e "$root$1" ] || [ -L "$root$1" ]; then refuse "$1: is not a directory on this node; nothing was changed"; fi
  add_parents "$1"
  add_change parent - 755 root:root - "$1"
  made=$made$1$nl
}

# Whether $have (mode, owner by name, owner by number, path) matches $mode and $owner. Without the right to change owners, any owner
# matches.
has_desired_rights() {
  case $have in
    "$mode$tab$owner$tab"* | "$mode$tab"*"$tab$owner$tab"*) ;;
    "$mode$tab"*) [ -n "$all_mine" ] ;;
    *) return 1 ;;
  esac
}
