# Uses: transaction kubelet place timers runtime guards

# Seconds until a restarted kubelet has found the running pods. It does not report that.
TAKEOVER=15
[ -z "$root" ] || TAKEOVER=0

# TOKEN CODE REASON [GUARD…]
do_revert() {
  [ $# -ge 3 ] || usage
  begin_change "$1"
  shift
  kept_files='' rejection=''
  roll_back_uncommitted "$@"
  [ -z "$rejection" ] || printf 'rejection\t%s\n' "$rejection"
  lines
  for path in $kept_files; do printf 'kept\t%s\n' "$path"; done
  words
}

# N REASON: records why this confirmed revision is about to be left.
do_note_rollback() {
  [ $# = 2 ] && is_number "$1" || usage
  note_rollback "$1" not-working "$2" || fail "$(describe_error 'the rollback cannot be recorded' "$state")"
}

do_forget_rollback() {
  try rm -f -- "$state/reverted" || fail "$(describe_error 'the record of the last rollback cannot be deleted' "$state")"
}

# N CODE REASON. Earlier releases read only the first line, and take all of its rest as the reason.
note_rollback() { put "$state/reverted" "$1$tab$(utc)$tab$(one_line "$3")$nl$2"; }

# CODE REASON [GUARD…]: rolls back or deletes the open transaction, if there is one. Sets $kept_files and $rejection.
roll_back_uncommitted() {
  case $tx_state in
    '') return 0 ;;
    preparing) discard_or_fail && return 0 ;;
  esac
  reason_code=$1 reason=$2
  shift 2
  if [ "$reason_code" = reset ]; then guards=$nl; else read_guards "$@"; fi
  if ! judge_rollback; then
    keep_revision "$reason_code" || fail "$(describe_error "revision $tx_to must be kept, but cannot be completed" "$state")"
    say "revision $tx_to is not rolled back: $rejection. Correct the cluster file, and run \`bootstrap apply\`"
    return 0
  fi
  roll_back "$reason_code" "$reason" || fail "$(describe_error "revision $tx_to cannot be rolled back" "$state")"
}

# CODE REASON: restores the state before the revision, in the same order as the installation, manifests last. If this is interrupted, the
# state stays `placing`, and it can be repeated. CODE is a `RollbackCode` (src/machines/node-facts.ts).
roll_back() {
  trap '' HUP INT TERM
  [ ! -e "$tx/state-placed" ] || set_state placed placing || return 1
  lines
  for line in $changes; do
    change_fields
    [ "$op" = attributes ] || continue
    try chmod -- "${kind%%:*}" "$root$path" || return 1
    if may_chown; then try chown -- "${kind#*:}" "$root$path" || return 1; fi
  done
  words
  kubelet_error='' restart_first=''
  if [ ! -e "$tx/kubelet-due" ] && [ -z "$at_boot" ]; then
    # the kubelet has to find the running pods before they are replaced; otherwise it would leave them running next to the new ones
    case $tx_action in
      restart | reload) case $changes in *"${tab}manifest$tab"*) restart_first=1 ;; esac ;;
    esac
  fi
  restore_all || return 1
  reason_code=$1 reason=$2
  set --
  lines
  for line in $changes; do
    change_fields
    case $op:$kind in
      new:manifest) try rm -f -- "$root$path" || return 1 ;;
      new:*) set -- "$@" "$root$path" ;;
    esac
  done
  words
  [ $# = 0 ] || try rm -f -- "$@" || return 1
  remove_hidden && remove_parents && sync_places || return 1
  restore_runtime
  schedule_backup || say "the timer for etcd snapshots could not be restarted: $said"
  schedule_extension || say "the timer that extends certificates could not be restarted: $said"
  if [ -z "$restart_first" ] && { [ ! -e "$tx/kubelet-due" ] || [ -n "$at_boot" ]; }; then tell_kubelet_back "$tx_action" || kubelet_error=$said; fi
  note_rollback "$tx_to" "$reason_code" "$reason" # ignored on a full disk
  { : >"$state/revisions/$tx_to/taken-back"; } 2>/dev/null || :
  stop_rollback_timer
  trash "$tx" || return 1
  try sync -- "$state"
  trap 'exit 143' HUP INT TERM
  [ -z "$kubelet_error" ] || say "the previous files were restored, but the kubelet could not be restarted: $kubelet_error"
  tx_state=
}

# Restores changed and removed files except those in $kept_files, manifests last.
restore_all() {
  k=0 run=
  set --
  lines
  for line in $changes; do
    change_fields
    k=$((k + 1))
    case $op:$kind in
      change:manifest | remove:manifest) continue ;;
      change:* | remove:*) set_new_file "$root$path" ;;
      *) continue ;;
    esac
    if [ "$new_dir" != "$run" ]; then
      try move_in "$@" || return 1
      set --
      run=$new_dir
    fi
    [ -d "$new_dir" ] || try mkdir -- "$new_dir" || return 1 # an earlier release has started this transaction
    case $kept_files in *"$nl$path$nl"*) continue ;; esac
    is_unchanged "$k" "$path" && continue
    copy_saved "$k" "$new_file" || return 1
    set -- "$@" "$new_file"
  done
  words
  try move_in "$@" || return 1
  [ -z "$restart_first" ] || restart_old_kubelet
  k=0
  set --
  lines
  for line in $changes; do
    change_fields
    k=$((k + 1))
    case $op:$kind in change:manifest | remove:manifest) set_hidden "$root$path" ;; *) continue ;; esac
    is_unchanged "$k" "$path" && continue
    copy_saved "$k" "$hidden" || return 1
    set -- "$@" "$root$path"
  done
  words
  try replace_manifests "$@"
}

# K HIDDEN: copies the saved file of change K.
copy_saved() {
  try rm -f -- "$2" || return 1
  try ln -P -- "$tx/undo/$1" "$2" || try cp -pPT -- "$tx/undo/$1" "$2" || return 1
  [ -L "$2" ] || try sync -- "$2"
}

# K PATH: whether it is the saved file itself. Renaming a file to a hard link of itself would do nothing.
is_unchanged() {
  inode=$(stat -c %d:%i -- "$tx/undo/$1") && [ "$inode" = "$(stat -c %d:%i -- "$root$2" 2>/dev/null)" ]
}

# Restarts the kubelet with its previous configuration, while the new pods still run.
restart_old_kubelet() {
  tell_kubelet_back "$tx_action" || kubelet_error=$said
  sleep "$TAKEOVER"
}
