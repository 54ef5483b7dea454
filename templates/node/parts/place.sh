# Uses: transaction manifests

# A hard link needs no disk space, now and in a rollback, and keeps all attributes of the file.
save_old_files() {
  k=0
  set --
  lines
  for line in $changes; do
    change_fields
    k=$((k + 1))
    case $op in
      change | remove)
        ln -P -- "$root$path" "$tx/undo/$k" 2>/dev/null && continue
        cp -pPT -- "$root$path" "$tx/undo/$k" || return 1
        [ -L "$tx/undo/$k" ] || set -- "$@" "$tx/undo/$k" ;;
    esac
  done
  sync -- "$@" "$tx/undo"
}

# Writes the new files with their owners and modes to hidden directories next to the old ones. They are created with mode 0600. These
# directories are kept until the end, even if they are empty, because a rollback must work on a full disk.
write_new_files() {
  new_dirs='' modes=$nl given=''
  set --
  lines
  for line in $changes; do
    change_fields
    case $op:$kind in
      parent:* | directory:*)
        [ -d "$root$path" ] || try make_directory "$mode" "$owner" "$root$path" || return 1
        continue ;;
      attributes:* | remove:manifest) continue ;;
      *:manifest)
        set_hidden "$root$path"
        spot=${hidden%/*}
        install_as "$mode" -T -- "$from$path" "$hidden" || return 1 ;;
      *)
        set_new_file "$root$path"
        hidden=$new_file
        case $nl$new_dirs in *"$nl$new_dir$nl"*) ;; *) new_dirs=$new_dirs$new_dir$nl ;; esac
        [ "$op" != remove ] || continue
        case $modes in *"$nl$mode$nl"*) ;; *) modes=$modes$mode$nl ;; esac ;;
    esac
    [ "$owner" = root:root ] || given=$given$owner$tab$hidden$nl
    set -- "$@" "$hidden"
  done
  words
  make_new_dirs && install_by_mode && set_owners || return 1
  [ $# = 0 ] || try sync -- "$@" || return 1
  spot=$state
}

make_directory() {
  mkdir -p -- "$3" || return 1
  if may_chown; then chown -- "$2" "$3" || return 1; fi
  chmod -- "$1" "$3"
}

make_new_dirs() {
  lines
  # shellcheck disable=SC2086
  set -- $new_dirs
  words
  [ $# -gt 0 ] || return 0
  for new_dir; do
    spot=${new_dir%/*}
    [ ! -e "$new_dir" ] || try rm -rf -- "$new_dir" || return 1
  done
  try mkdir -- "$@" && return
  for new_dir; do [ -d "$new_dir" ] || break; done
  spot=${new_dir%/*}
  return 1
}

# Files with the same directory and mode are written by one process.
install_by_mode() {
  lines
  for as_mode in $modes; do
    run=
    set --
    lines
    for line in $changes; do
      change_fields
      case $op:$kind in *:manifest) continue ;; new:* | change:*) ;; *) continue ;; esac
      [ "$mode" = "$as_mode" ] || continue
      set_new_file "$root$path"
      if [ "$new_dir" != "$run" ]; then
        install_all "$@" || return 1
        set --
        run=$new_dir
      fi
      set -- "$@" "$from$path"
    done
    words
    install_all "$@" || return 1
  done
  words
}

# FILE…: copies them to the hidden directory $run with mode $as_mode.
install_all() {
  spot=${run%/*}
  [ $# = 0 ] || install_as "$as_mode" -t "$run" -- "$@"
}

# MODE ARGUMENT…: runs `install` with root as owner.
install_as() {
  as_mode=$1
  shift
  if may_chown; then set -- -o root -g root "$@"; fi
  try install -m "$as_mode" "$@"
}

# Sets the owners in $given. The `install` of uutils does not accept numbers without a name (uutils/coreutils#14156), but `chown` does.
set_owners() {
  may_chown || return 0
  lines
  for line in $given; do
    words
    try chown -- "${line%%"$tab"*}" "${line#*"$tab"}" || return 1
  done
  words
}

# Creates the user that etcd runs as. If its number belongs to a different user, that user could read all data of the cluster.
name_user() {
  declared=$from/etc/sysusers.d/etcd.conf
  [ -f "$declared" ] && may_chown || return 0
  read -r _ _ uid _ <"$declared"
  write "$tx/owner" '' && try chown -- "$uid" "$tx/owner" || return 1
  name=$(stat -c %U -- "$tx/owner")
  case $name in
    etcd) ;;
    UNKNOWN) ! find_tool systemd-sysusers || try "$tool" "$declared" || : ;; # the name is optional
    *) # if that was so before, rejecting the other changes would not help
      case $changes in *"$tab${declared#"$from"}$nl"*) ;; *) return 0 ;; esac
      said="user $uid is $name here, who could read its data; docs/guides/hardening.md says how it gets another number"
      return 1 ;;
  esac
}

# Renames all files in the order of the index, manifests last, then removes files.
install_changes() {
  [ "$tx_state" != preparing ] || set_state preparing placing || return 1
  try move_all && sync_places && set_state placing placed
}

move_all() {
  lines
  for line in $changes; do
    change_fields
    [ "$op" = attributes ] || continue
    make_directory "$mode" "$owner" "$root$path" || return 1
  done
  words
  run='' swaps=''
  set --
  lines
  for line in $changes; do
    change_fields
    case $op:$kind in
      remove:* | new:manifest | change:manifest) new_dir= ;;
      new:* | change:*) set_new_file "$root$path" ;;
      *) continue ;;
    esac
    if [ "$new_dir" != "$run" ]; then
      move_in "$@" || return 1
      set --
      run=$new_dir
    fi
    case $op:$kind in
      remove:manifest) rm -f -- "$root$path" || return 1 ;;
      # pods are removed before the files that they read
      remove:*) replace_changed_manifests && swaps='' && rm -f -- "$root$path" || return 1 ;;
      *:manifest) swaps=$swaps$root$path$nl ;;
      *) set -- "$@" "$new_file" ;;
    esac
  done
  words
  move_in "$@" && replace_changed_manifests
}

# FILE… in one hidden directory: renames them in one process. etcd reads a certificate and then its key at every TLS handshake, so the
# pair must change together.
move_in() { [ $# = 0 ] || mv -f -- "$@" "${1%/*/*}/"; }

replace_changed_manifests() {
  lines
  # shellcheck disable=SC2086
  set -- $swaps
  words
  replace_manifests "$@"
}

# Syncs the directories of all changed files.
sync_places() {
  places=$nl
  lines
  for line in $changes; do
    change_fields
    for place in "${path%/*}" "$path"; do
      case $op in parent | directory | attributes) ;; *) [ "$place" != "$path" ] || continue ;; esac
      case $places in *"$nl$place$nl"*) ;; *) places=$places$place$nl ;; esac
    done
  done
  lines
  # shellcheck disable=SC2086
  set -- $places
  words
  for place; do
    shift
    [ ! -d "$root$place/" ] || set -- "$@" "$root$place/"
  done
  [ $# = 0 ] || try sync -- "$@"
}
