# Uses: transaction kubelet apiserver place

# Before it installs a revision, `bootstrap` judges its rollback (src/rollout/changes/rollback.ts). The journal stores the result, so that
# the timer follows it too. Each guard is a line NAME:VALUE (`RollbackGuards` in src/machines/rollback-guards.ts).

# ARGUMENT…: sets $guards to those of the journal and of the arguments.
read_guards() {
  guards=$nl
  [ ! -f "$tx/guards" ] || guards=$nl$(cat -- "$tx/guards")$nl || reject_journal
  for guard; do case $guard in [a-z]*:*) guards=$guards$guard$nl ;; esac; done
}

# NAME: prints its values.
print_guards() {
  lines
  for guard in $guards; do case $guard in "$1":*) printf '%s\n' "${guard#*:}" ;; esac; done
  words
}

# Whether the rollback depends on what the API server has done.
guards_data() { case $guards in *"${nl}keyFile:"* | *"${nl}rejections:"*) ;; *) return 1 ;; esac; }

# Only the first attempt has seen the files that a rollback restores, so its guards are not replaced.
save_guards() {
  [ ! -e "$tx/api-unused" ] || try rm -- "$tx/api-unused" || return 1
  [ "$guards" != "$nl" ] && [ ! -f "$tx/guards" ] || return 0
  if [ "$tx_state" = preparing ] && guards_data; then put "$tx/api-starts" "$(print_api_starts)" || return 1; fi
  put "$tx/guards" "$guards"
}

# Prints a line for each time that an API server began to serve (k8s.io/apiserver, secure_serving.go). A compressed log counts as one.
print_api_starts() {
  for log in "$root"/var/log/pods/kube-system_kube-apiserver-*/kube-apiserver/*; do
    case $log in *.gz) printf '%s\n' "$log" ;; *) grep -asHF 'Serving securely on' -- "$log" ;; esac
  done
}

# Whether an API server may have served with the new files.
has_api_served() {
  case $changes$nl in *"$tab${API_SERVER#"$root"}$nl"*) ;; *) return 0 ;; esac
  prefixes=$(print_guards prefixes) etcd_dir=$(print_guards etcdDataDir | head -n 1)
  [ -d "$root$etcd_dir/member" ] || prefixes=
  # the kubelet deletes the logs of a container that has crashed twice since
  if [ -n "$prefixes" ]; then
    grep -rqsF -e "$prefixes" -- "$root$etcd_dir/member"
    [ $? = 1 ] || return 0
    case $guards in *"${nl}etcdDecides:"*) ! can_stop_api || return 1 ;; esac
  fi
  case $guards in *"${nl}isInUse:"*) return 0 ;; esac
  earlier_starts=$nl$(cat -- "$tx/api-starts" 2>/dev/null)$nl
  starts=$(print_api_starts)
  lines
  for api_start in $starts; do
    case $earlier_starts in *"$nl$api_start$nl"*) ;; *) words && return 0 ;; esac
  done
  words
  return 1
}

can_stop_api() { [ -z "$at_boot" ] && [ -e "$tx/state-placed" ] && is_kubelet_active && ! is_kubelet_waiting_for_api; }

# Like has_api_served, but the answer is final: an API server that is still starting is stopped first, and a repeated rollback gets the
# same answer.
settle_api_use() {
  [ ! -e "$tx/api-used" ] || return 0
  [ ! -e "$tx/api-unused" ] || return 1
  use=unused
  if has_api_served; then
    use=used
  elif [ -z "$at_boot" ] && [ -e "$tx/state-placed" ] && try stop_pod "$API_SERVER" && has_api_served; then
    use=used
  fi
  write "$tx/api-$use" '' && try sync -- "$tx" # ignored on a full disk
  [ "$use" = used ]
}

# Sets $kept_files to the files that the rollback keeps. Fails with the reason in $rejection if the revision must not be rolled back.
judge_rollback() {
  kept_files=$nl rejection=
  keep_if_installed certificates
  guards_data && settle_api_use || return 0
  keep_if_installed keyFile
  rejection=$(print_guards rejections | head -n 1)
  [ -z "$rejection" ]
}

# NAME: adds the files of this guard to $kept_files, if all have their new content. A certificate must not be kept without its key.
keep_if_installed() {
  new_files=
  lines
  for line in $changes; do
    change_fields
    case $op$guards in change*"$nl$1:$path$nl"*) ;; *) continue ;; esac
    [ -f "$root$path" ] && [ "$(sha256sum <"$root$path")" = "$sha  -" ] || return 0
    new_files=$new_files$path$nl
  done
  words
  kept_files=$kept_files$new_files
}

# CODE: installs the rest of a revision that must not be rolled back. It stays unconfirmed, so that the next `apply` checks it.
keep_revision() {
  from=$state/revisions/$tx_to/files
  [ "$tx_state" = placed ] || { write_new_files && install_changes; } || return 1
  try start_apiserver || return 1
  stop_rollback_timer
  # resuming the transaction would start etcd without its data
  case $1 in etcd-data-*) ;; *) return 0 ;; esac
  [ -n "$at_boot" ] || [ -e "$tx/kubelet-done" ] || tell_kubelet "$tx_action" || return 1
  write "$state/revisions/$tx_to/taken-back" '' # ignored on a full disk
  set_state placed committed && finish_commit
}
