# Uses: etcd-data transaction revisions compare kubelet apiserver place timers runtime guards rollback

# TOKEN N OPTION…: installs revision N, and leaves its transaction open. A second call resumes it.
#   --confirm=SECONDS   the node rolls back if the revision is not committed in this time; 0 = never
#   --kubelet=ACTION    none, restart, reload (systemd's units, too) or start (enable it, too)
#   --kubelet-later     leaves that to the next call. A restarted kubelet does not wait for old pods to terminate before it starts the
#                       pods of changed manifests, so if a revision changes both, the pods are replaced first
#   --learner           the API server stays hidden until a call without this option
#   --only-runtime      installs only the files of containerd
#   --stale=PATH        state of the kubelet that its new settings invalidate
#   --guard=NAME:VALUE  what a rollback must respect
#   --keep=PATH         a file that is not replaced
do_activate() {
  local token number confirm action is_later is_only_runtime stale option
  [ $# -ge 2 ] && is_number "$2" || usage
  token=$1 number=$2 confirm='' action='' is_later='' is_only_runtime='' stale=''
  shift 2
  for option; do
    shift
    case $option in
      --confirm=*) confirm=${option#*=} ;;
      --kubelet=*) action=${option#*=} ;;
      --kubelet-later) is_later=yes ;;
      --learner) IS_LEARNER=yes ;;
      --only-runtime) is_only_runtime=yes ;;
      --stale=/*_manager_state | --stale=/pods | --stale=/*/pods) stale=$stale${option#*=}$NL ;;
      --guard=*) set -- "$@" "${option#*=}" ;;
      --keep=*) set -- "$@" "keep:${option#*=}" ;;
      *) usage ;;
    esac
  done
  is_number "$confirm" || usage
  set_rank "$action"

  begin_change "$token"
  give_up_restore
  open_transaction "$number" "$confirm" "$action" "$@"
  [ -z "$stale" ] || put "$TX/stale" "$stale" || abort_activation 'the journal cannot be written'
  [ "$TX_STATE" = placed ] || install_runtime || abort_activation 'containerd does not start with its new settings'
  [ -z "$is_only_runtime" ] || return 0
  install_revision
  start_services
  [ -n "$is_later" ] || [ -e "$TX/kubelet-done" ] || activate_kubelet
  print_changes
}

give_up_restore() {
  # the restored data was lost with its disk: the next member is a new one
  [ ! -f "$STATE/restore" ] || (read_restore && [ -n "$Place" ] && [ ! -d "$Data/restored/member" ] && [ ! -d "$Data/member/wal" ]) &&
    rm -f -- "$STATE/restore"
  # the member continues with its own data
  cancel_restore || fail "$(describe_error 'the data of a cancelled restore cannot be deleted' "$STATE")"
}

# N CONFIRM ACTION GUARD…: creates the transaction, or resumes it.
open_transaction() {
  local number confirm action revision
  number=$1 confirm=$2 action=$3
  shift 3
  revision=$STATE/revisions/$number
  REVISION_FILES=$revision/files ERROR_DIR=$STATE
  [ -d "$revision" ] || refuse "this node has no revision $number"
  case $TX_STATE in
    preparing) discard_or_fail ;;
    ?*) [ "$TX_TO" = "$number" ] || refuse "revision $TX_TO on this node was neither confirmed nor rolled back yet" ;;
  esac
  read_guards "$@"
  read_index "$revision"
  verify_revision "$revision" "$Index" || fail "revision $number on this node is incomplete: $Bad; nothing was changed"
  if [ -z "$TX_STATE" ]; then
    find_changes "$Index"
    begin_transaction "$number" "$confirm" "$action"
    try save_old_files || abort_activation 'the current files cannot be saved'
  else
    resume_activation "$confirm" "$action" || fail "$(describe_error 'the journal cannot be written' "$STATE")"
  fi
  save_guards || abort_activation 'the journal cannot be written'
}

install_revision() {
  if [ "$TX_STATE" = placed ]; then
    start_rollback_timer "$TX_CONFIRM" || fail "$(describe_error 'the rollback timer cannot be started' "$STATE")"
    [ -n "$IS_LEARNER" ] || try start_apiserver || fail "the manifest of kube-apiserver cannot be moved: $Said"
    return
  fi
  name_user || abort_activation 'etcd cannot run as a user of its own'
  write_new_files || abort_activation 'the new files cannot be written'
  start_rollback_timer "$TX_CONFIRM" || abort_activation 'the rollback timer cannot be started'
  # this is fast, so it is not interrupted
  trap '' HUP INT TERM
  install_changes || abort_activation 'the new files cannot be installed'
  trap 'exit 143' HUP INT TERM
}

# Makes the installed files take effect, except for those of the kubelet.
start_services() {
  load_kernel_settings || abort_activation 'the kernel settings cannot be applied'
  schedule_backup || abort_activation "the timer that takes snapshots of etcd cannot be started: $Said"
  schedule_extension && try_extension || abort_activation 'the node cannot extend its certificates'
  link_kubelet_identity ||
    fail "revision $TX_TO is installed, but $(describe_error "$(shown "$KUBELET_IDENTITY") cannot become a link" "${KUBELET_IDENTITY%/*}")"
}

activate_kubelet() {
  [ -e "$TX/kubelet-begun" ] || try mv -T -- "$TX/kubelet-due" "$TX/kubelet-begun" ||
    fail "$(describe_error 'the journal cannot be written' "$STATE")"
  remove_stale_state && tell_kubelet "$TX_ACTION" || fail "revision $TX_TO is installed, but the kubelet could not be restarted: $Said"
  try mv -T -- "$TX/kubelet-begun" "$TX/kubelet-done" || fail "$(describe_error 'the journal cannot be written' "$STATE")"
}

# N CONFIRM ACTION: writes the journal for $CHANGES.
begin_transaction() {
  local new digest
  new=$STATE/.transaction-$$
  STAGING=$new
  IFS=$TAB read -r digest _ <"$STATE/revisions/$1/meta"
  try mkdir -- "$new" "$new/undo" && write "$new/changes" "$CHANGES" &&
    write "$new/meta" "$1$TAB${CURRENT:-0}$TAB$digest$TAB$3$TAB$2$NL" && Said=$({
      : >"$new/state-preparing" && : >"$new/kubelet-due" && sync -- "$new/meta" "$new/changes" "$new" && mv -T -- "$new" "$TX"
    } 2>&1) || fail "$(describe_error 'the journal cannot be written' "$STATE"); nothing was changed"
  STAGING=
  read_journal
  try sync -- "$STATE" || abort_activation 'the journal cannot be written'
}

# CONFIRM ACTION: resumes an interrupted transaction. The kubelet action of the first attempt is kept: the files are already new, so the
# caller no longer knows that it is necessary.
resume_activation() {
  local asked
  set_rank "$TX_ACTION"
  asked=$Rank
  set_rank "$2"
  if [ "$Rank" -gt "$asked" ]; then
    TX_ACTION=$2
    [ ! -e "$TX/kubelet-done" ] || try mv -T -- "$TX/kubelet-done" "$TX/kubelet-due" || return 1
  fi
  TX_CONFIRM=$1
  put "$TX/meta" "$TX_TO$TAB$TX_FROM$TAB$TX_DIGEST$TAB$TX_ACTION$TAB$TX_CONFIRM"
}

# WHAT: rolls back a failed activation.
abort_activation() {
  local text
  IS_LEARNER=
  text=$(describe_error "$1" "$ERROR_DIR")
  if [ "$TX_STATE" = preparing ] && [ -e "$TX/state-preparing" ]; then
    discard_transaction || fail "$text; nothing was changed, but the prepared files could not be removed: $Said"
    fail "$text; nothing was changed"
  fi
  judge_rollback || fail "$text"
  TX_STATE=placing
  roll_back not-installed "$text" "$Kept_files" || fail "$text; and it could not be rolled back: $Said"
  fail "$text; revision $TX_TO was rolled back"
}

print_changes() {
  local line
  lines
  for line in $CHANGES; do
    change_fields "$line"
    case $Op in
      new | change) printf 'placed\t%s\n' "$Path" ;;
      remove) printf 'removed\t%s\n' "$Path" ;;
    esac
  done
  words
}
