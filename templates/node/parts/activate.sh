# Uses: etcd-data transaction revisions compare kubelet apiserver place timers runtime guards rollback

# TOKEN N CONFIRM_SECONDS none|restart|reload|start[-later] [learner|runtime] [FILE…]: with `-later`, the kubelet is not restarted yet. A restarted kubelet
# does not wait for old pods to terminate before it starts the pods of changed manifests, so both would run at the same time. If a revision
# changes both, the pods are replaced first. With `learner`, the API server stays hidden until a call without it.
# With `runtime`, only the files of containerd are installed. The FILEs are state of the kubelet that its new settings invalidate.
# GUARDs for its rollback may follow, and `keep:PATH` for each file that is not replaced.
do_activate() {
  [ $# -ge 4 ] || usage
  case ${5:-} in '' | runtime | /* | *:*) ;; learner) is_learner=yes ;; *) usage ;; esac
  stale=
  for file; do case $file in /*_manager_state | /pods | /*/pods) stale=$stale$file$nl ;; esac done
  is_number "$2" && is_number "$3" || usage
  action=${4%-later}
  set_rank "$action"
  begin_change "$1"
  # the restored data was lost with its disk: the next member is a new one
  [ ! -f "$state/restore" ] || (read_restore && [ -n "$place" ] && [ ! -d "$data/restored/member" ] && [ ! -d "$data/member/wal" ]) &&
    rm -f -- "$state/restore"
  # the member continues with its own data
  cancel_restore || fail "$(describe_error 'the data of a cancelled restore cannot be deleted' "$state")"
  revision=$state/revisions/$2
  from=$revision/files
  spot=$state # the file system that error messages are about
  [ -d "$revision" ] || refuse "this node has no revision $2"
  case $tx_state in
    preparing) discard_or_fail ;;
    ?*) [ "$tx_to" = "$2" ] ||
      refuse "revision $tx_to on this node was neither confirmed nor rolled back yet" ;;
  esac
  read_guards "$@"
  read_index "$revision"
  verify_revision "$revision" || fail "revision $2 on this node is incomplete: $bad; nothing was changed"
  if [ -z "$tx_state" ]; then
    begin_transaction "$2" "$3" "$action"
    try save_old_files || abort_activation 'the current files cannot be saved'
  else
    resume_activation "$3" "$action" || fail "$(describe_error 'the journal cannot be written' "$state")"
  fi
  save_guards || abort_activation 'the journal cannot be written'
  [ -z "$stale" ] || put "$tx/stale" "$stale" || abort_activation 'the journal cannot be written'
  [ "$tx_state" = placed ] || install_runtime || abort_activation 'containerd does not start with its new settings'
  [ "${5:-}" != runtime ] || return 0
  if [ "$tx_state" != placed ]; then
    name_user || abort_activation 'etcd cannot run as a user of its own'
    write_new_files || abort_activation 'the new files cannot be written'
    start_rollback_timer "$tx_confirm" || abort_activation 'the rollback timer cannot be started'
    # this is fast, so it is not interrupted
    trap '' HUP INT TERM
    install_changes || abort_activation 'the new files cannot be installed'
    trap 'exit 143' HUP INT TERM
  else
    start_rollback_timer "$tx_confirm" || fail "$(describe_error 'the rollback timer cannot be started' "$state")"
    [ -n "$is_learner" ] || try start_apiserver || fail "the manifest of kube-apiserver cannot be moved: $said"
  fi
  load_kernel_settings || abort_activation 'the kernel settings cannot be applied'
  schedule_backup || abort_activation "the timer that takes snapshots of etcd cannot be started: $said"
  schedule_extension && try_extension || abort_activation 'the node cannot extend its certificates'
  link_kubelet_identity || fail "revision $2 is installed, but $(describe_error "$(shown "$identity") cannot become a link" "${identity%/*}")"
  if [ "$action" = "$4" ] && [ ! -e "$tx/kubelet-done" ]; then
    [ -e "$tx/kubelet-begun" ] || try mv -T -- "$tx/kubelet-due" "$tx/kubelet-begun" ||
      fail "$(describe_error 'the journal cannot be written' "$state")"
    remove_stale_state && tell_kubelet "$tx_action" || fail "revision $2 is installed, but the kubelet could not be restarted: $said"
    try mv -T -- "$tx/kubelet-begun" "$tx/kubelet-done" || fail "$(describe_error 'the journal cannot be written' "$state")"
  fi
  print_changes
}

# N CONFIRM ACTION: creates the transaction.
begin_transaction() {
  find_changes
  new=$state/.transaction-$$
  staging=$new
  IFS=$tab read -r digest line <"$state/revisions/$1/meta"
  try mkdir -- "$new" "$new/undo" && write "$new/changes" "$changes" &&
    write "$new/meta" "$1$tab${current:-0}$tab$digest$tab$3$tab$2$nl" && said=$({
      : >"$new/state-preparing" && : >"$new/kubelet-due" && sync -- "$new/meta" "$new/changes" "$new" && mv -T -- "$new" "$tx"
    } 2>&1) || fail "$(describe_error 'the journal cannot be written' "$state"); nothing was changed"
  staging=
  read_journal
  try sync -- "$state" || abort_activation 'the journal cannot be written'
}

# CONFIRM ACTION: resumes an interrupted transaction. The kubelet action of the first attempt is kept: the files are already new, so the
# caller no longer knows that it is necessary.
resume_activation() {
  set_rank "$tx_action"
  asked=$rank
  set_rank "$2"
  if [ "$rank" -gt "$asked" ]; then
    tx_action=$2
    [ ! -e "$tx/kubelet-done" ] || try mv -T -- "$tx/kubelet-done" "$tx/kubelet-due" || return 1
  fi
  tx_confirm=$1
  put "$tx/meta" "$tx_to$tab$tx_from$tab$tx_digest$tab$tx_action$tab$tx_confirm"
}

# WHAT: rolls back a failed activation.
abort_activation() {
  is_learner=
  text=$(describe_error "$1" "$spot")
  if [ "$tx_state" = preparing ] && [ -e "$tx/state-preparing" ]; then
    discard_transaction || fail "$text; nothing was changed, but the prepared files could not be removed: $said"
    fail "$text; nothing was changed"
  fi
  judge_rollback || fail "$text"
  tx_state=placing
  roll_back not-installed "$text" || fail "$text; and it could not be rolled back: $said"
  fail "$text; revision $tx_to was rolled back"
}

print_changes() {
  lines
  for line in $changes; do
    change_fields
    case $op in
      new | change) printf 'placed\t%s\n' "$path" ;;
      remove) printf 'removed\t%s\n' "$path" ;;
    esac
  done
  words
}
