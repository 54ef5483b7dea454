# Uses: lock

# Seconds until a pod has terminated: the default grace period of 30, and what the kubelet does after it.
ENDING=$((40 * ${BOOTSTRAP_TIMEOUT_FACTOR:-1}))
[ -z "$root" ] || ENDING=3
# Seconds for which an API server waits for its restarted etcd member.
STARTING=$((30 * ${BOOTSTRAP_TIMEOUT_FACTOR:-1}))
[ -z "$root" ] || STARTING=3
KEEP=5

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
  [ -z "$root" ] || return 0
  most=30
  for manifest in /etc/kubernetes/manifests/kube-apiserver.yaml "$state"/revisions/*/files/etc/kubernetes/manifests/kube-apiserver.yaml; do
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
  for leftover in "$state"/.trash-* "$state"/.transaction-* "$state"/revisions/.staging-* \
    "$state"/.current.new "$state"/.last-known-good.new "$state"/.reverted.new "$state"/.node.sh.new; do
    [ ! -e "$leftover" ] || rm -rf -- "$leftover" 2>/dev/null
  done
}

finish_interrupted_commit() {
  read_journal
  [ -n "$tx_state" ] || return 0
  changes=$(cat -- "$tx/changes") || reject_journal
  [ "$tx_state" != committed ] || finish_commit || fail "$(describe_error "revision $tx_to is confirmed, but this cannot be recorded" "$state")"
}

# As read_state, but fails if the journal is not valid.
read_journal() {
  read_state
  [ -n "$tx_state" ] || [ ! -d "$tx" ] || reject_journal
}

reject_journal() { fail "$(shown "$tx") cannot be read, or was changed manually"; }

# Splits $line of `changes` into its fields.
change_fields() {
  set -f
  IFS=$tab
  # shellcheck disable=SC2086
  set -- $line
  words
  op=${1:-} kind=${2:-} mode=${3:-} owner=${4:-} sha=${5:-} path=${6:-}
}

set_state() { try rename "$tx/state-$1" "$tx/state-$2" && tx_state=$2; }

# TOKEN N [unproven]: `unproven` keeps a revision that is not healthy, for lack of a better one. It is never a target for rollbacks.
do_commit() {
  [ $# = 2 ] || { [ $# = 3 ] && [ "$3" = unproven ]; } || usage
  is_number "$2" || usage
  begin_change "$1"
  if [ -z "$tx_state" ]; then
    read_state
    [ "$current" != "$2" ] || return 0
    ! was_reverted "$2" || refuse "revision $2 was rolled back at $at: $reverted"
    refuse "revision $2 is not installed on this node"
  fi
  [ "$tx_to" = "$2" ] || refuse "revision $tx_to is installed on this node, not $2"
  [ "$tx_state" = placed ] || refuse "revision $2 is only partly installed on this node; install it again"
  [ -e "$tx/kubelet-done" ] || refuse "the kubelet was not restarted for revision $2; install it again"
  if [ $# = 3 ]; then
    { : >"$state/revisions/$2/taken-back"; } 2>/dev/null || : # ignored on a full disk
  else
    try rm -f -- "$state/revisions/$2/taken-back"
  fi
  # the revision is committed from here on; the next call finishes the rest if this one is interrupted
  set_state placed committed || fail "$(describe_error "revision $2 cannot be confirmed" "$state")"
  finish_commit || say "$(describe_error "revision $2 is confirmed, but this cannot be recorded yet" "$state")"
}

# N: whether this revision was rolled back; sets $at and $reverted, the reason.
was_reverted() {
  reverted=
  { IFS=$tab read -r number at reverted <"$state/reverted"; } 2>/dev/null
  [ -n "$reverted" ] && [ "$number" = "$1" ]
}

finish_commit() {
  write "$state/.current.new" "$tx_to$nl" && write "$state/.last-known-good.new" "$tx_to$nl" && try replace_numbers || return 1
  remove_hidden || return 1
  stop_rollback_timer
  keeps_last_rollback || try rm -f -- "$state/reverted" || return 1
  # earlier releases leave `unproven` in revisions that they commit
  try rm -f -- "$state/held-back" "$state/revisions/$tx_from/unproven" "$state/revisions/$tx_to/unproven" || return 1
  # after the next change, `rollback` must not return to a revision that this rollback has left
  for revision in "$state"/revisions/[0-9]*; do
    is_number "${revision##*/}" && [ "${revision##*/}" -gt "$tx_to" ] && [ "${revision##*/}" -le "$tx_from" ] || continue
    { : >"$revision/taken-back"; } 2>/dev/null || : # ignored on a full disk
  done
  prune "$tx_to"
  trash "$tx" || return 1
  try sync -- "$state"
  current=$tx_to tx_state=
}

# A rollback keeps the reason why it has left a revision. A renewal corrects no setting, so it keeps the record too.
keeps_last_rollback() {
  [ "$tx_to" -lt "$tx_from" ] && was_reverted "$tx_from" && return 0
  [ -f "$state/reverted" ] && ! was_reverted "$tx_to" && grep -qs '^isRenewal:' -- "$tx/guards"
}

replace_numbers() {
  sync -- "$state/.current.new" "$state/.last-known-good.new" && mv -fT -- "$state/.current.new" "$state/current" &&
    rename "$state/.last-known-good.new" "$state/last-known-good"
}

# CURRENT: deletes old revisions, except this one and the last one that was rolled back. Older ones that were never committed are deleted first.
prune() {
  for revision in "$state"/revisions/[0-9]*; do
    revision=${revision##*/}
    is_number "$revision" && [ "$revision" != "$1" ] && ! was_reverted "$revision" || continue
    if [ -e "$state/revisions/$revision/unproven" ] && [ "$revision" -lt "$1" ]; then
      discard "$state/revisions/$revision"
      continue
    fi
    newer=0
    for other in "$state"/revisions/[0-9]*; do
      other=${other##*/}
      is_number "$other" && [ "$other" -gt "$revision" ] && [ ! -e "$state/revisions/$other/unproven" ] && newer=$((newer + 1))
    done
    [ "$newer" -lt "$KEEP" ] || discard "$state/revisions/$revision"
  done
}

# Deletes a transaction that has not changed anything yet.
discard_transaction() {
  stop_rollback_timer
  remove_hidden && remove_parents && trash "$tx" && tx_state=
}

discard_or_fail() { discard_transaction || fail "$(describe_error "the prepared files of revision $tx_to cannot be removed" "$state")"; }

# FILE: sets $new_dir to the hidden directory next to it, and $new_file to its new version in there, which already has the final name.
set_new_file() {
  new_dir=${1%/*}/.bootstrap-new
  new_file=$new_dir/${1##*/}
}

# Removes all hidden new versions.
remove_hidden() {
  swept=
  set --
  lines
  for line in $changes; do
    change_fields
    case $op in new | change | remove) ;; *) continue ;; esac
    set_hidden "$root$path"
    set_new_file "$root$path"
    [ ! -e "$hidden" ] && [ ! -L "$hidden" ] || set -- "$@" "$hidden"
    [ "$new_dir" = "$swept" ] || [ ! -e "$new_dir" ] || set -- "$@" "$new_dir"
    swept=$new_dir
  done
  words
  [ $# = 0 ] || try rm -rf -- "$@"
}

# Removes directories that the transaction has created, if they are empty.
remove_parents() {
  set --
  lines
  for line in $changes; do
    change_fields
    if [ "$op" = parent ]; then set -- "$root$path" "$@"; fi
  done
  words
  for place; do rmdir -- "$place" 2>/dev/null; done
  return 0
}

stop_rollback_timer() {
  ! find_tool systemctl || [ ! -e "$units/bootstrap-confirm.timer" ] || systemd stop bootstrap-confirm.timer
  return 0
}

# PATH: hides it immediately; the next `trash` deletes it.
discard() { try mv -T -- "$1" "$state/.trash-$$-${1##*/}"; }

# PATH: deletes it and everything discarded before. If this is interrupted, `tidy` deletes the rest.
trash() {
  discard "$1" || return 1
  rm -rf -- "$state"/.trash-* 2>/dev/null
  return 0
}

# TOKEN; the cluster's generations on standard input. They must include the latest one that the node has, so that no outdated copy of the
# cluster directory can restore removed trust.
do_claim() {
  [ $# = 1 ] || usage
  begin_change "$1"
  claimed=$(cat)
  last=
  [ ! -f "$state/generations" ] || while IFS= read -r line; do last=${line%%"$tab"*}; done <"$state/generations"
  case $nl$claimed in *"$nl$last"*) ;; *) refuse 'this node has a newer generation of its cluster' ;; esac
  [ "$(cat -- "$state/generations" 2>/dev/null)" = "$claimed" ] || put "$state/generations" "$claimed" ||
    fail "$(describe_error 'the generations of the cluster cannot be recorded' "$state")"
}
