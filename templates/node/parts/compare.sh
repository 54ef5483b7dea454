# Uses: etcd-data revisions

# INDEX: sets $CHANGES to what is different on this node. Revisions of earlier releases can contain a `seed`: a file that is only
# created if it does not exist, and then belongs to the node.
find_changes() {
  local entries directories wanted line paths target have ids desired_owner which
  entries=$1
  # existing files, in the order of the index: directories, then files
  directories='' wanted=''
  set --
  lines
  for line in $entries; do
    index_fields "$line"
    if [ "$Type" = d ] && [ -d "$ROOT$Path" ]; then
      directories=$directories$ROOT$Path$NL
    elif [ "$Type" = f ] && [ "$Kind" != seed ] && [ -f "$ROOT$Path" ] && [ ! -L "$ROOT$Path" ]; then
      set -- "$@" "$ROOT$Path"
      wanted=$wanted$Sha'  '$ROOT$Path$NL
    elif [ "$Type" = s ] && [ -f "$STATE/node.sh" ]; then
      set -- "$@" "$STATE/node.sh"
      wanted=$wanted$Sha'  '$STATE/node.sh$NL
      HAS_SCRIPT=yes
    fi
  done
  words
  Said= # no file may exist yet
  [ $# = 0 ] || try sums "$@" || fail "$(describe_error 'the files of this node cannot be compared' "$STATE"); nothing was changed"
  compare_sums "$wanted" "$Said"
  case $NL$Unlike in *"$NL$STATE/node.sh$NL"*) HAS_SCRIPT= ;; esac
  Said=
  lines
  # shellcheck disable=SC2086
  set -- $directories "$@"
  words
  [ $# = 0 ] || try stat -L --printf '%a\t%U:%G\t%u:%g\t%n\n' -- "$@" ||
    fail "$(describe_error 'the files of this node cannot be compared' "$STATE"); nothing was changed"

  CHANGES='' paths=$NL
  lines
  # shellcheck disable=SC2086
  set -- $Said
  for line in $entries; do
    index_fields "$line"
    target=$ROOT$Path have=
    case ${1:-} in
      *"$TAB$target")
        have=$1
        shift ;;
    esac
    case $Type in
      d)
        if [ -n "$have" ]; then
          ids=${have%"$TAB"*}
          desired_owner=$Owner
          [ ! -d "$target/member" ] || desired_owner=${ids##*"$TAB"} # the owner of etcd's data is set by `give_data_to_etcd`
          has_rights "$have" "$Mode" "$desired_owner" ||
            add_change attributes "${have%%"$TAB"*}:${ids##*"$TAB"}" "$Mode" "$desired_owner" - "$Path"
        elif [ -e "$target" ] || [ -L "$target" ]; then
          refuse "$Path: is not a directory on this node; nothing was changed"
        else
          add_parents "$Path"
          add_change directory - "$Mode" "$Owner" - "$Path"
        fi ;;
      f)
        paths=$paths$Path$NL
        if [ -n "$have" ]; then
          case $GUARDS in *"${NL}keep:$Path$NL"*) continue ;; esac
          case $NL$Unlike in *"$NL$target$NL"*) is_extension_of "$Sha" "$target" || have= ;; esac
          case $Path:$CHANGES in
            # reinstalling the manifest corrects the owner of the data
            */manifests/etcd.yaml:*) ! cannot_read_data "$target" || have= ;;
            # these pods stop before the other one, so the journal must restore them too; the index is sorted
            */manifests/kube-apiserver.yaml:*/manifests/etcd.yaml"$NL"* | */manifests/kube-vip.yaml:*/manifests/kube-apiserver.yaml"$NL"*) have= ;;
          esac
          has_rights "$have" "$Mode" "$Owner" || add_change change "$Kind" "$Mode" "$Owner" "$Sha" "$Path"
        elif [ -d "$target" ]; then
          [ "$Kind" = seed ] || refuse "$Path: is a directory on this node, where a file belongs; nothing was changed"
        elif [ -e "$target" ] || [ -L "$target" ]; then
          [ "$Kind" = seed ] || add_change change "$Kind" "$Mode" "$Owner" "$Sha" "$Path"
        else
          add_parents "$Path"
          add_change new "$Kind" "$Mode" "$Owner" "$Sha" "$Path"
        fi ;;
    esac
  done
  words
  [ -z "$CURRENT" ] || ! read_index "$STATE/revisions/$CURRENT" || for which in manifest other; do find_removed "$which" "$Index" "$paths"; done
  find_unused_extension "$paths"
}

# Prints the files of spec.pki.extendOnNodes, below /etc. If a delivery script has installed them, they are in no revision.
extension_files() {
  printf '%s\n' kubernetes/pki/etcd/ca.key kubernetes/pki/front-proxy-ca.key kubernetes/extend-certificates.sh \
    systemd/system/multi-user.target.d/bootstrap-extend.conf systemd/system/bootstrap-extend.service systemd/system/bootstrap-extend.timer
}

# PATHS of the new revision. These files are removed with the certificates that they extend.
find_unused_extension() {
  local path
  [ -f "$UNITS/bootstrap-extend.timer" ] && [ -f "$REVISION_FILES/etc/kubernetes/pki/apiserver.crt" ] || return 0
  ! grep -v '^-' "$REVISION_FILES/etc/kubernetes/pki/apiserver.crt" | base64 -d | grep -q 'extended by its node' || return 0
  for path in $(extension_files); do
    case $1$CHANGES in *"/etc/$path$NL"*) continue ;; esac
    [ ! -f "$ROOT/etc/$path" ] || add_change remove none - - - "/etc/$path"
  done
}

# SHA256 FILE: whether the node has made this file from that one, by extending its certificate.
is_extension_of() { [ -f "$STATE/extended" ] && grep -q "^$1$TAB$(sha256sum <"$2" | cut -c -64)$TAB" "$STATE/extended"; }

# manifest|other INDEX PATHS: adds the files of the current index that the new revision lacks. Pods are removed before the files that they
# read.
find_removed() {
  local line
  lines
  for line in $2; do
    index_fields "$line"
    [ "$Type" = f ] && [ "$Kind" != seed ] || continue
    case $Kind in manifest) [ "$1" = manifest ] || continue ;; *) [ "$1" = other ] || continue ;; esac
    case $3 in *"$NL$Path$NL"*) continue ;; esac
    if [ -L "$ROOT$Path" ] || { [ -e "$ROOT$Path" ] && [ ! -d "$ROOT$Path" ]; }; then
      add_change remove "$Kind" - - - "$Path"
    fi
  done
  words
}

# OP KIND MODE OWNER SHA256 PATH: adds a line to $CHANGES.
add_change() {
  CHANGES="$CHANGES$1$TAB$2$TAB$3$TAB$4$TAB$5$TAB$6$NL"
}

# PATH: adds its missing parent directories, topmost first.
add_parents() {
  local parent
  parent=${1%/*}
  [ -n "$parent" ] || return 0
  case $CHANGES in *"$TAB$parent$NL"*) return 0 ;; esac
  [ ! -d "$ROOT$parent" ] || return 0
  if [ -e "$ROOT$parent" ] || [ -L "$ROOT$parent" ]; then refuse "$parent: is not a directory on this node; nothing was changed"; fi
  add_parents "$parent"
  add_change parent - 755 root:root - "$parent"
}

# STAT MODE OWNER: whether STAT (mode, owner by name, owner by number, path) matches. Without the right to change owners, any owner does.
has_rights() {
  case $1 in
    "$2$TAB$3$TAB"* | "$2$TAB"*"$TAB$3$TAB"*) ;;
    "$2$TAB"*) ! may_chown ;;
    *) return 1 ;;
  esac
}
