# Uses: transaction kubelet apiserver place

# Before it installs a revision, `bootstrap` judges its rollback (src/rollout/changes/rollback.ts). The journal stores the result, so that
# the timer follows it too. Each guard is a line NAME:VALUE (`RollbackGuards` in src/machines/rollback-guards.ts).

GUARDS=

# GUARD…: sets $GUARDS to these and those of the journal.
read_guards() {
  local guard
  GUARDS=$NL
  [ ! -f "$TX/guards" ] || GUARDS=$NL$(cat -- "$TX/guards")$NL || reject_journal
  for guard; do case $guard in [a-z]*:*) GUARDS=$GUARDS$guard$NL ;; esac; done
}

# NAME: prints its values.
print_guards() {
  local guard
  lines
  for guard in $GUARDS; do case $guard in "$1":*) printf '%s\n' "${guard#*:}" ;; esac; done
  words
}

# Whether the rollback depends on what the API server has done.
guards_data() { case $GUARDS in *"${NL}keyFile:"* | *"${NL}rejections:"*) ;; *) return 1 ;; esac; }

# Only the first attempt has seen the files that a rollback restores, so its guards are not replaced.
save_guards() {
  [ ! -e "$TX/api-unused" ] || try rm -- "$TX/api-unused" || return 1
  [ "$GUARDS" != "$NL" ] && [ ! -f "$TX/guards" ] || return 0
  if [ "$TX_STATE" = preparing ] && guards_data; then put "$TX/api-starts" "$(print_api_starts)" || return 1; fi
  put "$TX/guards" "$GUARDS"
}

# Prints a line for each time that an API server began to serve (k8s.io/apiserver, secure_serving.go). A compressed log counts as one.
print_api_starts() {
  local log
  for log in "$ROOT"/var/log/pods/kube-system_kube-apiserver-*/kube-apiserver/*; do
    case $log in *.gz) printf '%s\n' "$log" ;; *) grep -asHF 'Serving securely on' -- "$log" ;; esac
  done
}

# Whether an API server may have served with the new files.
has_api_served() {
  local prefixes etcd_dir earlier_starts starts api_start
  case $CHANGES$NL in *"$TAB${API_SERVER#"$ROOT"}$NL"*) ;; *) return 0 ;; esac
  prefixes=$(print_guards prefixes) etcd_dir=$(print_guards etcdDataDir | head -n 1)
  [ -d "$ROOT$etcd_dir/member" ] || prefixes=
  # the kubelet deletes the logs of a container that has crashed twice since
  if [ -n "$prefixes" ]; then
    grep -rqsF -e "$prefixes" -- "$ROOT$etcd_dir/member"
    [ $? = 1 ] || return 0
    case $GUARDS in *"${NL}etcdDecides:"*) ! can_stop_api || return 1 ;; esac
  fi
  case $GUARDS in *"${NL}isInUse:"*) return 0 ;; esac
  earlier_starts=$NL$(cat -- "$TX/api-starts" 2>/dev/null)$NL
  starts=$(print_api_starts)
  lines
  for api_start in $starts; do
    case $earlier_starts in *"$NL$api_start$NL"*) ;; *) words && return 0 ;; esac
  done
  words
  return 1
}

can_stop_api() { [ -z "$AT_BOOT" ] && [ -e "$TX/state-placed" ] && is_kubelet_active && ! is_kubelet_waiting_for_api; }

# Like has_api_served, but the answer is final: an API server that is still starting is stopped first, and a repeated rollback gets the
# same answer.
settle_api_use() {
  local use
  [ ! -e "$TX/api-used" ] || return 0
  [ ! -e "$TX/api-unused" ] || return 1
  use=unused
  if has_api_served; then
    use=used
  elif [ -z "$AT_BOOT" ] && [ -e "$TX/state-placed" ] && try stop_pod "$API_SERVER" && has_api_served; then
    use=used
  fi
  write "$TX/api-$use" '' && try sync -- "$TX" # ignored on a full disk
  [ "$use" = used ]
}

# Returns $Kept_files, which the rollback keeps. Fails, and returns the reason as $Rejection, if the revision must not be rolled back.
judge_rollback() {
  find_installed_files certificates
  Kept_files=$NL$Installed_files Rejection=
  guards_data && settle_api_use || return 0
  find_installed_files keyFile
  Kept_files=$Kept_files$Installed_files
  Rejection=$(print_guards rejections | head -n 1)
  [ -z "$Rejection" ]
}

# NAME: returns the files of this guard as $Installed_files, if all have their new content. A certificate must not be kept without its key.
find_installed_files() {
  local new_files line
  Installed_files='' new_files=''
  lines
  for line in $CHANGES; do
    change_fields "$line"
    case $Op$GUARDS in change*"$NL$1:$Path$NL"*) ;; *) continue ;; esac
    [ -f "$ROOT$Path" ] && [ "$(sha256sum <"$ROOT$Path")" = "$Sha  -" ] || { words && return 0; }
    new_files=$new_files$Path$NL
  done
  words
  Installed_files=$new_files
}

# CODE: installs the rest of a revision that must not be rolled back. It stays unconfirmed, so that the next `apply` checks it.
keep_revision() {
  REVISION_FILES=$STATE/revisions/$TX_TO/files
  [ "$TX_STATE" = placed ] || { write_new_files && install_changes; } || return 1
  try start_apiserver || return 1
  stop_rollback_timer
  # resuming the transaction would start etcd without its data
  case $1 in etcd-data-*) ;; *) return 0 ;; esac
  [ -n "$AT_BOOT" ] || [ -e "$TX/kubelet-done" ] || tell_kubelet "$TX_ACTION" || return 1
  write "$STATE/revisions/$TX_TO/taken-back" '' # ignored on a full disk
  set_state placed committed && finish_commit
}
