# Uses: lock

# Seconds until a pod has terminated: the default grace period of 30, and what the kubelet does after it.
ENDING=$((40 * ${BOOTSTRAP_TIMEOUT_FACTOR:-1}))
[ -z "$ROOT" ] || ENDING=3
# Seconds for which an API server waits for its restarted etcd member.
STARTING=$((30 * ${BOOTSTRAP_TIMEOUT_FACTOR:-1}))
[ -z "$ROOT" ] || STARTING=3
KEEP=5
# The changes of the open transaction, one in each line (see `change_fields`).
CHANGES=
# The directory with the files of the revision that is being installed.
REVISION_FILES=
# Whether the installed node.sh is that of this revision.
HAS_SCRIPT=

# TOKEN: the beginning of every verb that changes the node.
begin_change() {
  [ -r /proc/uptime ] || fail '/proc is not mounted'
  renew "$1"
  allow_for_apiserver
  hold busy "$((ENDING + STARTING + 15))" # pods terminate while files are installed
  tidy
  finish_interrupted_commit
}

# An API server may continue to serve until load balancers have stopped using it. After an interruption it is unknown which revision runs,
# so the longest grace period is used.
allow_for_apiserver() {
  local most manifest entry
  [ -z "$ROOT" ] || return 0
  most=30
  for manifest in /etc/kubernetes/manifests/kube-apiserver.yaml "$STATE"/revisions/*/files/etc/kubernetes/manifests/kube-apiserver.yaml; do
    [ -f "$manifest" ] || continue
    while IFS= read -r entry; do
      case $entry in '  terminationGracePeriodSeconds: '*) ;; *) continue ;; esac
      entry=${entry#*: }
      ! is_number "$entry" || [ "$entry" -le "$most" ] || [ "$entry" -gt 630 ] || most=$entry
    done <"$manifest"
  done
  ENDING=$((ENDING + most - 30))
}

tidy() {
  local leftover
  for leftover in "$STATE"/.trash-* "$STATE"/.transaction-* "$STATE"/revisions/.staging-* \
    "$STATE"/.current.new "$STATE"/.last-known-good.new "$STATE"/.reverted.new "$STATE"/.node.sh.new; do
    # only this shows `reset` which keys an interrupted first boot has installed
    [ "${leftover##*/}" != .staging-user-data ] || [ -f "$STATE/current" ] || continue
    [ ! -e "$leftover" ] || rm -rf -- "$leftover" 2>/dev/null
  done
}

finish_interrupted_commit() {
  read_journal
  [ -n "$TX_STATE" ] || return 0
  CHANGES=$(cat -- "$TX/changes") || reject_journal
  [ "$TX_STATE" != committed ] || finish_commit || fail "$(describe_error "revision $TX_TO is confirmed, but this cannot be recorded" "$STATE")"
}

# As read_state, but fails if the journal is not valid.
read_journal() {
  read_state
  [ -n "$TX_STATE" ] || [ ! -d "$TX" ] || reject_journal
}

reject_journal() { fail "$(shown "$TX") cannot be read, or was changed manually"; }

# LINE of $CHANGES: returns its fields.
change_fields() {
  set -f
  IFS=$TAB
  # shellcheck disable=SC2086
  set -- $1
  words
  Op=${1:-} Kind=${2:-} Mode=${3:-} Owner=${4:-} Sha=${5:-} Path=${6:-}
}

set_state() { try rename "$TX/state-$1" "$TX/state-$2" && TX_STATE=$2; }

# TOKEN N [unproven]: `unproven` keeps a revision that is not healthy, for lack of a better one. It is never a target for rollbacks.
do_commit() {
  [ $# = 2 ] || { [ $# = 3 ] && [ "$3" = unproven ]; } || usage
  is_number "$2" || usage
  begin_change "$1"
  if [ -z "$TX_STATE" ]; then
    read_state
    [ "$CURRENT" != "$2" ] || return 0
    ! was_reverted "$2" || refuse "revision $2 was rolled back at $At: $Reason"
    refuse "revision $2 is not installed on this node"
  fi
  [ "$TX_TO" = "$2" ] || refuse "revision $TX_TO is installed on this node, not $2"
  [ "$TX_STATE" = placed ] || refuse "revision $2 is only partly installed on this node; install it again"
  [ -e "$TX/kubelet-done" ] || refuse "the kubelet was not restarted for revision $2; install it again"
  if [ $# = 3 ]; then
    { true >"$STATE/revisions/$2/taken-back"; } 2>/dev/null || : # ignored on a full disk
  else
    try rm -f -- "$STATE/revisions/$2/taken-back"
  fi
  # the revision is committed from here on; the next call finishes the rest if this one is interrupted
  set_state placed committed || fail "$(describe_error "revision $2 cannot be confirmed" "$STATE")"
  finish_commit || say "$(describe_error "revision $2 is confirmed, but this cannot be recorded yet" "$STATE")"
}

# N: whether this revision was rolled back. Returns $At and $Reason.
was_reverted() {
  local number
  Reason=
  { IFS=$TAB read -r number At Reason <"$STATE/reverted"; } 2>/dev/null
  [ -n "$Reason" ] && [ "$number" = "$1" ]
}

finish_commit() {
  local revision
  write "$STATE/.current.new" "$TX_TO$NL" && write "$STATE/.last-known-good.new" "$TX_TO$NL" && try replace_numbers || return 1
  remove_hidden || return 1
  stop_rollback_timer
  keeps_last_rollback || try rm -f -- "$STATE/reverted" || return 1
  # earlier releases leave `unproven` in revisions that they commit
  try rm -f -- "$STATE/held-back" "$STATE/revisions/$TX_FROM/unproven" "$STATE/revisions/$TX_TO/unproven" || return 1
  # after the next change, `rollback` must not return to a revision that this rollback has left
  for revision in "$STATE"/revisions/[0-9]*; do
    is_number "${revision##*/}" && [ "${revision##*/}" -gt "$TX_TO" ] && [ "${revision##*/}" -le "$TX_FROM" ] || continue
    { true >"$revision/taken-back"; } 2>/dev/null || : # ignored on a full disk
  done
  prune "$TX_TO"
  trash "$TX" || return 1
  try sync -- "$STATE"
  CURRENT=$TX_TO TX_STATE=
}

# A rollback keeps the reason why it has left a revision. A renewal corrects no setting, so it keeps the record too.
keeps_last_rollback() {
  [ "$TX_TO" -lt "$TX_FROM" ] && was_reverted "$TX_FROM" && return 0
  [ -f "$STATE/reverted" ] && ! was_reverted "$TX_TO" && grep -qs '^isRenewal:' -- "$TX/guards"
}

replace_numbers() {
  sync -- "$STATE/.current.new" "$STATE/.last-known-good.new" && mv -fT -- "$STATE/.current.new" "$STATE/current" &&
    rename "$STATE/.last-known-good.new" "$STATE/last-known-good"
}

# CURRENT: deletes old revisions, except this one and the last one that was rolled back. Older ones that were never committed are deleted first.
prune() {
  local revision newer other
  for revision in "$STATE"/revisions/[0-9]*; do
    revision=${revision##*/}
    is_number "$revision" && [ "$revision" != "$1" ] && ! was_reverted "$revision" || continue
    if [ -e "$STATE/revisions/$revision/unproven" ] && [ "$revision" -lt "$1" ]; then
      discard "$STATE/revisions/$revision"
      continue
    fi
    newer=0
    for other in "$STATE"/revisions/[0-9]*; do
      other=${other##*/}
      is_number "$other" && [ "$other" -gt "$revision" ] && [ ! -e "$STATE/revisions/$other/unproven" ] && newer=$((newer + 1))
    done
    [ "$newer" -lt "$KEEP" ] || discard "$STATE/revisions/$revision"
  done
}

# Deletes a transaction that has not changed anything yet.
discard_transaction() {
  stop_rollback_timer
  remove_hidden && remove_parents && trash "$TX" && TX_STATE=
}

discard_or_fail() { discard_transaction || fail "$(describe_error "the prepared files of revision $TX_TO cannot be removed" "$STATE")"; }

# FILE: returns $New_dir, the hidden directory next to it, and $New_file, its new version in there, which already has the final name.
set_new_file() {
  New_dir=${1%/*}/.bootstrap-new
  New_file=$New_dir/${1##*/}
}

# Removes all hidden new versions.
remove_hidden() {
  local swept line
  swept=
  set --
  lines
  for line in $CHANGES; do
    change_fields "$line"
    case $Op in new | change | remove) ;; *) continue ;; esac
    set_hidden "$ROOT$Path"
    set_new_file "$ROOT$Path"
    [ ! -e "$Hidden" ] && [ ! -L "$Hidden" ] || set -- "$@" "$Hidden"
    [ "$New_dir" = "$swept" ] || [ ! -e "$New_dir" ] || set -- "$@" "$New_dir"
    swept=$New_dir
  done
  words
  [ $# = 0 ] || try rm -rf -- "$@"
}

# Removes directories that the transaction has created, if they are empty.
remove_parents() {
  local line place
  set --
  lines
  for line in $CHANGES; do
    change_fields "$line"
    if [ "$Op" = parent ]; then set -- "$ROOT$Path" "$@"; fi
  done
  words
  for place; do rmdir -- "$place" 2>/dev/null; done
  return 0
}

stop_rollback_timer() {
  ! find_tool systemctl || [ ! -e "$UNITS/bootstrap-confirm.timer" ] || systemd stop bootstrap-confirm.timer
  return 0
}

# PATH: hides it immediately; the next `trash` deletes it.
discard() { try mv -T -- "$1" "$STATE/.trash-$$-${1##*/}"; }

# PATH: deletes it and everything discarded before. If this is interrupted, `tidy` deletes the rest.
trash() {
  discard "$1" || return 1
  rm -rf -- "$STATE"/.trash-* 2>/dev/null
  return 0
}

# TOKEN; the cluster's generations on standard input. They must include the latest one that the node has, so that no outdated copy of the
# cluster directory can restore removed trust.
do_claim() {
  local claimed last line
  [ $# = 1 ] || usage
  begin_change "$1"
  claimed=$(cat)
  last=
  [ ! -f "$STATE/generations" ] || while IFS= read -r line; do last=${line%%"$TAB"*}; done <"$STATE/generations"
  case $NL$claimed in *"$NL$last"*) ;; *) refuse 'this node has a newer generation of its cluster' ;; esac
  [ "$(cat -- "$STATE/generations" 2>/dev/null)" = "$claimed" ] || put "$STATE/generations" "$claimed" ||
    fail "$(describe_error 'the generations of the cluster cannot be recorded' "$STATE")"
}
