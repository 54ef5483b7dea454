# Uses: transaction manifests

# The directory whose file system an error is about.
ERROR_DIR=

# A hard link needs no disk space, now and in a rollback, and keeps all attributes of the file.
save_old_files() {
  local number line
  number=0
  set --
  lines
  for line in $CHANGES; do
    change_fields "$line"
    number=$((number + 1))
    case $Op in
      change | remove)
        ln -P -- "$ROOT$Path" "$TX/undo/$number" 2>/dev/null && continue
        cp -pPT -- "$ROOT$Path" "$TX/undo/$number" || return 1
        [ -L "$TX/undo/$number" ] || set -- "$@" "$TX/undo/$number" ;;
    esac
  done
  sync -- "$@" "$TX/undo"
}

# Writes the new files with their owners and modes to hidden directories next to the old ones. They are created with mode 0600. These
# directories are kept until the end, even if they are empty, because a rollback must work on a full disk.
write_new_files() {
  local new_dirs modes owners line file
  new_dirs='' modes=$NL owners=''
  set --
  lines
  for line in $CHANGES; do
    change_fields "$line"
    case $Op:$Kind in
      parent:* | directory:*)
        [ -d "$ROOT$Path" ] || try make_directory "$Mode" "$Owner" "$ROOT$Path" || return 1
        continue ;;
      attributes:* | remove:manifest) continue ;;
      *:manifest)
        set_hidden "$ROOT$Path"
        file=$Hidden ERROR_DIR=${Hidden%/*}
        install_as "$Mode" -T -- "$REVISION_FILES$Path" "$file" || return 1 ;;
      *)
        set_new_file "$ROOT$Path"
        file=$New_file
        case $NL$new_dirs in *"$NL$New_dir$NL"*) ;; *) new_dirs=$new_dirs$New_dir$NL ;; esac
        [ "$Op" != remove ] || continue
        case $modes in *"$NL$Mode$NL"*) ;; *) modes=$modes$Mode$NL ;; esac ;;
    esac
    [ "$Owner" = root:root ] || owners=$owners$Owner$TAB$file$NL
    set -- "$@" "$file"
  done
  words
  make_new_dirs "$new_dirs" && install_by_mode "$modes" && set_owners "$owners" || return 1
  [ $# = 0 ] || try sync -- "$@" || return 1
  ERROR_DIR=$STATE
}

# MODE OWNER PATH
make_directory() {
  mkdir -p -- "$3" || return 1
  if may_chown; then chown -- "$2" "$3" || return 1; fi
  chmod -- "$1" "$3"
}

# DIRECTORIES, one in each line.
make_new_dirs() {
  local dir
  lines
  # shellcheck disable=SC2086
  set -- $1
  words
  [ $# -gt 0 ] || return 0
  for dir; do
    ERROR_DIR=${dir%/*}
    [ ! -e "$dir" ] || try rm -rf -- "$dir" || return 1
  done
  try mkdir -- "$@" && return
  for dir; do [ -d "$dir" ] || break; done
  ERROR_DIR=${dir%/*}
  return 1
}

# MODES, one in each line. Files with the same directory and mode are written by one process.
install_by_mode() {
  local as_mode batch_dir line
  lines
  for as_mode in $1; do
    batch_dir=
    set --
    lines
    for line in $CHANGES; do
      change_fields "$line"
      case $Op:$Kind in *:manifest) continue ;; new:* | change:*) ;; *) continue ;; esac
      [ "$Mode" = "$as_mode" ] || continue
      set_new_file "$ROOT$Path"
      if [ "$New_dir" != "$batch_dir" ]; then
        install_all "$batch_dir" "$as_mode" "$@" || return 1
        set --
        batch_dir=$New_dir
      fi
      set -- "$@" "$REVISION_FILES$Path"
    done
    words
    install_all "$batch_dir" "$as_mode" "$@" || return 1
  done
  words
}

# DIRECTORY MODE FILE…
install_all() {
  local dir as_mode
  dir=$1 as_mode=$2 ERROR_DIR=${1%/*}
  shift 2
  [ $# = 0 ] || install_as "$as_mode" -t "$dir" -- "$@"
}

# MODE ARGUMENT…: runs `install` with root as owner.
install_as() {
  local as_mode
  as_mode=$1
  shift
  if may_chown; then set -- -o root -g root "$@"; fi
  try install -m "$as_mode" "$@"
}

# OWNERS: lines with an owner and a file. The `install` of uutils does not accept numbers without a name (uutils/coreutils#14156), but
# `chown` does.
set_owners() {
  local line
  may_chown || return 0
  lines
  for line in $1; do
    words
    try chown -- "${line%%"$TAB"*}" "${line#*"$TAB"}" || return 1
  done
  words
}

# Creates the user that etcd runs as. If its number belongs to a different user, that user could read all data of the cluster.
name_user() {
  local declared uid name
  declared=$REVISION_FILES/etc/sysusers.d/etcd.conf
  [ -f "$declared" ] && may_chown || return 0
  read -r _ _ uid _ <"$declared"
  write "$TX/owner" '' && try chown -- "$uid" "$TX/owner" || return 1
  name=$(stat -c %U -- "$TX/owner")
  case $name in
    etcd) ;;
    UNKNOWN) ! find_tool systemd-sysusers || try "$Tool" "$declared" || : ;; # the name is optional
    *) # if that was so before, rejecting the other changes would not help
      case $CHANGES in *"$TAB${declared#"$REVISION_FILES"}$NL"*) ;; *) return 0 ;; esac
      Said="user $uid is $name here, who could read its data; docs/guides/hardening.md says how it gets another number"
      return 1 ;;
  esac
}

# Renames all files in the order of the index, manifests last, then removes files.
install_changes() {
  [ "$TX_STATE" != preparing ] || set_state preparing placing || return 1
  try move_all && sync_places && set_state placing placed
}

move_all() {
  local line batch_dir swaps dir
  lines
  for line in $CHANGES; do
    change_fields "$line"
    [ "$Op" = attributes ] || continue
    make_directory "$Mode" "$Owner" "$ROOT$Path" || return 1
  done
  words
  batch_dir='' swaps=''
  set --
  lines
  for line in $CHANGES; do
    change_fields "$line"
    case $Op:$Kind in
      remove:* | new:manifest | change:manifest) dir= ;;
      new:* | change:*) set_new_file "$ROOT$Path"; dir=$New_dir ;;
      *) continue ;;
    esac
    if [ "$dir" != "$batch_dir" ]; then
      move_in "$@" || return 1
      set --
      batch_dir=$dir
    fi
    case $Op:$Kind in
      remove:manifest) rm -f -- "$ROOT$Path" || return 1 ;;
      # pods are removed before the files that they read
      remove:*) replace_changed_manifests "$swaps" && swaps='' && rm -f -- "$ROOT$Path" || return 1 ;;
      *:manifest) swaps=$swaps$ROOT$Path$NL ;;
      *) set -- "$@" "$New_file" ;;
    esac
  done
  words
  move_in "$@" && replace_changed_manifests "$swaps"
}

# FILE… in one hidden directory: renames them in one process. etcd reads a certificate and then its key at every TLS handshake, so the
# pair must change together.
move_in() { [ $# = 0 ] || mv -f -- "$@" "${1%/*/*}/"; }

# MANIFESTS, one in each line.
replace_changed_manifests() {
  lines
  # shellcheck disable=SC2086
  set -- $1
  words
  replace_manifests "$@"
}

# Syncs the directories of all changed files.
sync_places() {
  local places line place
  places=$NL
  lines
  for line in $CHANGES; do
    change_fields "$line"
    for place in "${Path%/*}" "$Path"; do
      case $Op in parent | directory | attributes) ;; *) [ "$place" != "$Path" ] || continue ;; esac
      case $places in *"$NL$place$NL"*) ;; *) places=$places$place$NL ;; esac
    done
  done
  lines
  # shellcheck disable=SC2086
  set -- $places
  words
  for place; do
    shift
    [ ! -d "$ROOT$place/" ] || set -- "$@" "$ROOT$place/"
  done
  [ $# = 0 ] || try sync -- "$@"
}
