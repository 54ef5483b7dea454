# Uses: etcd-data transaction kubelet snapshots

# TOKEN SHA256 TIME: records that a new etcd cluster will be created, and this snapshot restored into it.
do_await_restore() {
  local since
  [ $# = 3 ] || usage
  begin_change "$1"
  since=no
  [ ! -f "$STATE/restore" ] || { read_restore; since=$New_since; }
  [ "$since" != no ] || since=$(date +%s)
  put "$STATE/restore" "$2$TAB$3$TAB$since${TAB}no" || fail "$(describe_error 'the restore cannot be recorded' "$STATE")"
}

# TOKEN SHA256 DATA_DIR TIME ARGUMENT…: restores the snapshot next to the data of the running etcd. The arguments are for `snapshot restore`.
do_prepare_restore() {
  local since is_mixed record dir begun
  [ $# -ge 5 ] || usage
  begin_change "$1"
  [ "$TX_STATE" != preparing ] || discard_or_fail
  [ -z "$TX_STATE" ] || refuse "revision $TX_TO on this node was neither confirmed nor rolled back yet"
  cd "$STATE/snapshots/$2" || exit 1
  find_restorer
  since=no is_mixed=no
  if [ -f "$STATE/restore" ]; then
    read_restore
    since=$New_since is_mixed=$Mixed
    [ "$Step" != placing ] || [ -z "$Place" ] || [ -d "$Data/restored/member" ] || [ ! -d "$Data/member" ] || is_mixed=yes
    # without the directory: if the data is lost, it must not count as restored
    put "$STATE/restore" "$Sha$TAB$At$TAB$since$TAB$is_mixed" || fail "$(describe_error 'the restore cannot be started again' "$STATE")"
  fi
  record=$2$TAB$4$TAB$since$TAB$is_mixed$TAB$3 dir=$ROOT$3 begun=$4
  shift 4
  STAGING=$dir/.restoring
  try mkdir -p -- "$dir" && try rm -rf -- "$STAGING" "$dir/restored" &&
    try gently "$Restorer" snapshot restore db --data-dir="$STAGING" "$@" ||
    fail "$(describe_error "the snapshot cannot be restored: $(reason)" "$dir")"
  try sync -- "$STAGING"/member/*/* "$STAGING"/member/* "$STAGING" && try rename "$STAGING" "$dir/restored" &&
    record_step "$begun" prepared && put "$STATE/restore" "$record" || fail "$(describe_error 'the restored data cannot be saved' "$dir")"
  STAGING=
}

# TIME STEP
record_step() { put "$STATE/restore-step" "$1$TAB$2"; }

# TOKEN: records that the control plane is about to stop.
do_begin_restore() {
  [ $# = 1 ] || usage
  begin_change "$1"
  [ -f "$STATE/restore" ] || return 0
  read_restore
  [ "$Step" != placing ] || return 0
  [ -d "$Data/restored/member" ] || fail "$(shown "$Data")/restored was deleted: run the same command again"
  record_step "$At" stopping || fail "$(describe_error 'the restore cannot be recorded' "$STATE")"
}

# TOKEN
do_cancel_restore() {
  [ $# = 1 ] || usage
  begin_change "$1"
  cancel_restore && try rm -rf -- "$STATE"/snapshots/[0-9a-f]* || fail "$(describe_error 'the restored data cannot be deleted' "$STATE")"
}

# TOKEN: replaces etcd's data by the restored data. etcd must have terminated. The old data is kept, and its directory printed.
do_place_restored() {
  [ $# = 1 ] || usage
  begin_change "$1"
  [ -f "$STATE/restore" ] || return 0
  read_restore
  if [ -d "$Data/restored/member" ]; then
    # after an interruption, `member` may be missing, and this continues
    record_step "$At" placing && { [ ! -e "$Data/member" ] || try mv -T -- "$Data/member" "$Before"; } &&
      try mv -T -- "$Data/restored/member" "$Data/member" && try sync -- "$Data" ||
      fail "$(describe_error "the restored data cannot be installed" "$Data")"
  elif [ "$Step" != placing ]; then
    fail "$(shown "$Data")/restored was deleted: run the same command again"
  fi
  rmdir -- "$Data/restored" 2>/dev/null
  [ -d "$Data/member" ] || fail "$(shown "$Data") contains no etcd data: check that its disk is mounted"
  rm -f -- "$STATE/damaged"
  [ ! -d "$Before" ] || printf '%s\n' "$(shown "$Before")"
}

# TOKEN: finishes the restore. The kubelet restarts, and reads all objects from the API again.
do_end_restore() {
  [ $# = 1 ] || usage
  begin_change "$1"
  tell_kubelet restart || fail "the kubelet cannot be restarted: $Said"
  try rm -rf -- "$STATE/snapshots" && try rm -f -- "$STATE/restore" "$STATE/restore-step" ||
    fail "$(describe_error 'the snapshot cannot be removed' "$STATE")"
}
