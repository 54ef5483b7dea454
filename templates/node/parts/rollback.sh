# Uses: transaction kubelet place timers runtime guards

# Seconds until a restarted kubelet has found the running pods. It does not report that.
TAKEOVER=15
[ -z "$ROOT" ] || TAKEOVER=0

# TOKEN CODE REASON [GUARD…]
do_revert() {
  local path
  [ $# -ge 3 ] || usage
  begin_change "$1"
  shift
  roll_back_uncommitted "$@"
  [ -z "$Rejection" ] || printf 'rejection\t%s\n' "$Rejection"
  lines
  for path in $Kept_files; do printf 'kept\t%s\n' "$path"; done
  words
}

# N REASON: records why this confirmed revision is about to be left.
do_note_rollback() {
  [ $# = 2 ] && is_number "$1" || usage
  note_rollback "$1" not-working "$2" || fail "$(describe_error 'the rollback cannot be recorded' "$STATE")"
}

do_forget_rollback() {
  try rm -f -- "$STATE/reverted" || fail "$(describe_error 'the record of the last rollback cannot be deleted' "$STATE")"
}

# N CODE REASON
note_rollback() { put "$STATE/reverted" "$1$TAB$(utc)$TAB$(one_line "$3")$NL$2"; }

# CODE REASON [GUARD…]: rolls back or deletes the open transaction, if there is one. Returns the values of `judge_rollback`.
roll_back_uncommitted() {
  local reason_code reason
  Kept_files='' Rejection=''
  case $TX_STATE in
    '') return 0 ;;
    preparing) discard_or_fail && return 0 ;;
  esac
  reason_code=$1 reason=$2
  shift 2
  if [ "$reason_code" = reset ]; then GUARDS=$NL; else read_guards "$@"; fi
  if ! judge_rollback; then
    keep_revision "$reason_code" || fail "$(describe_error "revision $TX_TO must be kept, but cannot be completed" "$STATE")"
    say "revision $TX_TO is not rolled back: $Rejection. Correct the cluster file, and run \`bootstrap apply\`"
    return 0
  fi
  roll_back "$reason_code" "$reason" "$Kept_files" || fail "$(describe_error "revision $TX_TO cannot be rolled back" "$STATE")"
}

# CODE REASON KEPT_FILES: restores the state before the revision, in the same order as the installation, manifests last. If this is
# interrupted, the state stays `placing`, and it can be repeated. CODE is a `RollbackCode` (src/machines/node-facts.ts).
roll_back() {
  local line kubelet_error restart_first reason_code reason
  trap '' HUP INT TERM
  [ ! -e "$TX/state-placed" ] || set_state placed placing || return 1
  lines
  for line in $CHANGES; do
    change_fields "$line"
    [ "$Op" = attributes ] || continue
    try chmod -- "${Kind%%:*}" "$ROOT$Path" || return 1
    if may_chown; then try chown -- "${Kind#*:}" "$ROOT$Path" || return 1; fi
  done
  words
  kubelet_error='' restart_first=''
  if [ ! -e "$TX/kubelet-due" ] && [ -z "$AT_BOOT" ]; then
    # the kubelet has to find the running pods before they are replaced; otherwise it would leave them running next to the new ones
    case $TX_ACTION in
      restart | reload) case $CHANGES in *"${TAB}manifest$TAB"*) restart_first=1 ;; esac ;;
    esac
  fi
  reason_code=$1 reason=$2
  restore_files "$3" || return 1
  if [ -n "$restart_first" ]; then
    # with its previous configuration, while the new pods still run
    tell_kubelet_back "$TX_ACTION" || kubelet_error=$Said
    sleep "$TAKEOVER"
  fi
  restore_manifests || return 1
  set --
  lines
  for line in $CHANGES; do
    change_fields "$line"
    case $Op:$Kind in
      new:manifest) try rm -f -- "$ROOT$Path" || return 1 ;;
      new:*) set -- "$@" "$ROOT$Path" ;;
    esac
  done
  words
  [ $# = 0 ] || try rm -f -- "$@" || return 1
  remove_hidden && remove_parents && sync_places || return 1
  restore_runtime
  schedule_backup || say "the timer for etcd snapshots could not be restarted: $Said"
  schedule_extension || say "the timer that extends certificates could not be restarted: $Said"
  if [ -z "$restart_first" ] && { [ ! -e "$TX/kubelet-due" ] || [ -n "$AT_BOOT" ]; }; then tell_kubelet_back "$TX_ACTION" || kubelet_error=$Said; fi
  note_rollback "$TX_TO" "$reason_code" "$reason" # ignored on a full disk
  { true >"$STATE/revisions/$TX_TO/taken-back"; } 2>/dev/null || :
  stop_rollback_timer
  trash "$TX" || return 1
  try sync -- "$STATE"
  trap 'exit 143' HUP INT TERM
  [ -z "$kubelet_error" ] || say "the previous files were restored, but the kubelet could not be restarted: $kubelet_error"
  TX_STATE=
}

# KEPT_FILES: restores the other changed and removed files, except for manifests.
restore_files() {
  local kept number batch_dir line
  kept=$1 number=0 batch_dir=
  set --
  lines
  for line in $CHANGES; do
    change_fields "$line"
    number=$((number + 1))
    case $Op:$Kind in
      change:manifest | remove:manifest) continue ;;
      change:* | remove:*) set_new_file "$ROOT$Path" ;;
      *) continue ;;
    esac
    if [ "$New_dir" != "$batch_dir" ]; then
      try move_in "$@" || return 1
      set --
      batch_dir=$New_dir
    fi
    [ -d "$New_dir" ] || try mkdir -- "$New_dir" || return 1 # an earlier release has started this transaction
    case $kept in *"$NL$Path$NL"*) continue ;; esac
    is_unchanged "$number" "$Path" && continue
    copy_saved "$number" "$New_file" || return 1
    set -- "$@" "$New_file"
  done
  words
  try move_in "$@"
}

restore_manifests() {
  local number line
  number=0
  set --
  lines
  for line in $CHANGES; do
    change_fields "$line"
    number=$((number + 1))
    case $Op:$Kind in change:manifest | remove:manifest) set_hidden "$ROOT$Path" ;; *) continue ;; esac
    is_unchanged "$number" "$Path" && continue
    copy_saved "$number" "$Hidden" || return 1
    set -- "$@" "$ROOT$Path"
  done
  words
  # if the revision has broken the API server, a kubelet that has started since then would keep its pods running
  [ $# = 0 ] || [ -n "$AT_BOOT" ] || ! is_kubelet_waiting_for_api || try remove_pods in-order "$@" || return 1
  try replace_manifests "$@"
}

# K HIDDEN: copies the saved file of change K.
copy_saved() {
  try rm -f -- "$2" || return 1
  try ln -P -- "$TX/undo/$1" "$2" || try cp -pPT -- "$TX/undo/$1" "$2" || return 1
  [ -L "$2" ] || try sync -- "$2"
}

# K PATH: whether it is the saved file itself. Renaming a file to a hard link of itself would do nothing.
is_unchanged() {
  local inode
  inode=$(stat -c %d:%i -- "$TX/undo/$1") && [ "$inode" = "$(stat -c %d:%i -- "$ROOT$2" 2>/dev/null)" ]
}
