# Uses: etcd-data transaction kubelet snapshots

# TOKEN SHA256 TIME: records that a new etcd cluster will be created, and this snapshot restored into it.
do_await_restore() {
  [ $# = 3 ] || usage
  begin_change "$1"
  new_since=no
  [ ! -f "$state/restore" ] || read_restore
  [ "$new_since" != no ] || new_since=$(date +%s)
  put "$state/restore" "$2$tab$3$tab$new_since${tab}no" || fail "$(describe_error 'the restore cannot be recorded' "$state")"
}

# TOKEN SHA256 DATA_DIR TIME ARGUMENT…: restores the snapshot next to the data of the running etcd. The arguments are for `snapshot restore`.
do_prepare_restore() {
  [ $# -ge 5 ] || usage
  begin_change "$1"
  [ "$tx_state" != preparing ] || discard_or_fail
  [ -z "$tx_state" ] || refuse "revision $tx_to on this node was neither confirmed nor rolled back yet"
  cd "$state/snapshots/$2" || exit 1
  find_restorer
  new_since=no mixed=no
  if [ -f "$state/restore" ]; then
    read_restore
    [ "$step" != placing ] || [ -z "$place" ] || [ -d "$data/restored/member" ] || [ ! -d "$data/member" ] || mixed=yes
    # without the directory: if the data is lost, it must not count as restored
    put "$state/restore" "$sha$tab$at$tab$new_since$tab$mixed" || fail "$(describe_error 'the restore cannot be started again' "$state")"
  fi
  sha=$2 place=$3 at=$4 data=$root$3
  shift 4
  staging=$data/.restoring
  try mkdir -p -- "$data" && try rm -rf -- "$staging" "$data/restored" &&
    try gently "$restorer" snapshot restore db --data-dir="$staging" "$@" ||
    fail "$(describe_error "the snapshot cannot be restored: $(reason)" "$data")"
  try sync -- "$staging"/member/*/* "$staging"/member/* "$staging" && try rename "$staging" "$data/restored" && record_step prepared &&
    put "$state/restore" "$sha$tab$at$tab$new_since$tab$mixed$tab$place" || fail "$(describe_error 'the restored data cannot be saved' "$data")"
  staging=
}

record_step() { put "$state/restore-step" "$at$tab$1"; }

# TOKEN: records that the control plane is about to stop.
do_begin_restore() {
  [ $# = 1 ] || usage
  begin_change "$1"
  [ -f "$state/restore" ] || return 0
  read_restore
  [ "$step" != placing ] || return 0
  [ -d "$data/restored/member" ] || fail "$(shown "$data")/restored was deleted: run the same command again"
  record_step stopping || fail "$(describe_error 'the restore cannot be recorded' "$state")"
}

# TOKEN
do_cancel_restore() {
  [ $# = 1 ] || usage
  begin_change "$1"
  cancel_restore && try rm -rf -- "$state"/snapshots/[0-9a-f]* || fail "$(describe_error 'the restored data cannot be deleted' "$state")"
}

# TOKEN: replaces etcd's data by the restored data. etcd must have terminated. The old data is kept, and its directory printed.
do_place_restored() {
  [ $# = 1 ] || usage
  begin_change "$1"
  [ -f "$state/restore" ] || return 0
  read_restore
  if [ -d "$data/restored/member" ]; then
    # after an interruption, `member` may be missing, and this continues
    record_step placing && { [ ! -e "$data/member" ] || try mv -T -- "$data/member" "$before"; } &&
      try mv -T -- "$data/restored/member" "$data/member" && try sync -- "$data" ||
      fail "$(describe_error "the restored data cannot be installed" "$data")"
  elif [ "$step" != placing ]; then
    fail "$(shown "$data")/restored was deleted: run the same command again"
  fi
  rmdir -- "$data/restored" 2>/dev/null
  [ -d "$data/member" ] || fail "$(shown "$data") contains no etcd data: check that its disk is mounted"
  rm -f -- "$state/damaged"
  [ ! -d "$before" ] || printf '%s\n' "$(shown "$before")"
}

# TOKEN: finishes the restore. The kubelet restarts, and reads all objects from the API again.
do_end_restore() {
  [ $# = 1 ] || usage
  begin_change "$1"
  tell_kubelet restart || fail "the kubelet cannot be restarted: $said"
  try rm -rf -- "$state/snapshots" && try rm -f -- "$state/restore" "$state/restore-step" ||
    fail "$(describe_error 'the snapshot cannot be removed' "$state")"
}
