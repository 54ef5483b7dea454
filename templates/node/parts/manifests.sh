# Uses: etcd-data pods transaction kubelet apiserver

# The manifest that `restart-pod` has hidden.
RESTARTED_MANIFEST=

# MANIFEST…: replaces them by their hidden new versions. kube-vip stops before the API server and that before etcd, and they return in the
# opposite order. Next to a learner, which does not serve clients, the API server does not return yet.
replace_manifests() {
  local given stopped had_pod status manifest
  given=$NL$(printf '%s\n' "$@")$NL
  stopped=$NL had_pod='' status=0
  if has_both "$given" "$KUBE_VIP" "$API_SERVER"; then
    stopped=$stopped$KUBE_VIP$NL
    stop_if_running "$KUBE_VIP" || return 1
  fi
  if has_both "$given" "$API_SERVER" "$ETCD"; then
    stopped=$stopped$API_SERVER$NL
    stop_if_running "$API_SERVER" || return 1
    had_pod=$Pod
  fi
  for manifest; do
    shift
    case $stopped in *"$NL$manifest$NL"*) ;; *) set -- "$@" "$manifest" ;; esac
  done
  swap_manifests "$@" || status=1
  if [ "$stopped" != "$NL" ] && [ -z "$IS_LEARNER" ]; then
    [ -z "$had_pod" ] || ! is_kubelet_active || await_etcd
    start_apiserver || status=1
  fi
  return "$status"
}

# LINES LINE LINE
has_both() {
  case $1 in *"$NL$2$NL"*) ;; *) return 1 ;; esac
  case $1 in *"$NL$3$NL"*) ;; *) return 1 ;; esac
}

# MANIFEST: returns $Pod. Next to a learner, the manifest is hidden even if it has no pod.
stop_if_running() {
  pod_of "$1"
  [ -z "$Pod$IS_LEARNER" ] || stop_pod "$1"
}

# MANIFEST…: replaces them at the same time. The kubelet starts the new pod when the old one has terminated, but checks that only every 10
# to 15 s (pkg/kubelet/pod_workers.go, allowPodStart). If the old manifest is removed first, and the new one added when the pod has
# terminated, the kubelet starts it at once. If one fails, the others are still replaced, so that no more pods are
# missing than necessary.
swap_manifests() {
  local ending status manifest latest left entry
  ending='' status=0
  for manifest; do
    pod_of "$manifest"
    [ -z "$Pod" ] || ending=$ending$Pod$TAB$manifest$NL
  done
  [ -z "$ending" ] || is_kubelet_active || ending= # the pods would never terminate
  for manifest; do
    case $ending in
      *"$TAB$manifest$NL"*) rm -f -- "$manifest" ;;
      *) show_manifest "$manifest" ;;
    esac || status=1
  done
  now
  latest=$((Uptime + ENDING))
  while [ -n "$ending" ]; do
    left=
    lines
    for entry in $ending; do
      words
      manifest=${entry#*"$TAB"}
      pod_cgroups "${entry%%"$TAB"*}"
      if [ -n "$Groups" ] && [ "$Uptime" -lt "$latest" ]; then
        left=$left$entry$NL
      else
        sleep 0.5 # the kubelet records the end of the pod after it has removed the cgroups
        show_manifest "$manifest" "$latest" || status=1
      fi
    done
    words
    ending=$left
    [ -z "$ending" ] || sleep 0.1
    now
  done
  return "$status"
}

# FILE [DEADLINE]: replaces it by its hidden new version.
show_manifest() { set_hidden "$1" && give_data_to_etcd "$1" "$Hidden" "${2:-}" && mv -fT -- "$Hidden" "$1"; }

# MANIFEST NEW_VERSION DEADLINE: if it is etcd's, makes the user of its new version the owner of the data: no other user can read it, not
# even root without capabilities. A running etcd would fail at its next new file, so its manifest is removed first. If this is interrupted,
# show_manifest runs again. Files that are not etcd's (lost+found, other data on the disk) keep their owner, and links are not followed.
give_data_to_etcd() (
  local manifest latest place file
  case $1 in */etcd.yaml) [ -f "$2" ] || exit 0 ;; *) exit 0 ;; esac
  manifest=$1 latest=$3
  find_foreign_data "$2"
  lines
  for place in $Foreign; do
    words
    place=${place##*"$TAB"}
    cd -- "$ROOT$place" || exit 1
    rm -f -- "$manifest" && sync -- "${manifest%/*}" || exit 1
    now
    latest=${latest:-$((Uptime + ENDING))} # swap_manifests may have waited already
    while has_etcd "${Whose%:*}"; do
      now
      [ "$Uptime" -lt "$latest" ] || fail "etcd still runs, so the owner of its data in $place cannot be changed"
      is_kubelet_active || kill "$Pid" 2>/dev/null # as the kubelet would
      sleep 0.2
    done
    # on a file system without owners this fails, but root does not need it
    { chown -RhP -- "$Whose" member && chown -- "$Whose" .; } || [ "$Whose" = 0:0 ] || exit 1
    for file in member/snap/* member/wal/* member/* member .; do
      [ ! -e "$file" ] || sync -- "$file" || exit 1
    done
  done
)

# USER: whether an etcd of a different user uses the data in this directory; returns $Pid. etcd locks its database (bbolt, flock). The
# kernel lists locks by inode; the device number can differ from the file's (btrfs).
has_etcd() {
  local inode file name
  inode=$(stat -c %i member/snap/db 2>/dev/null) || return 1
  while read -r _ _ _ _ Pid file _; do
    case $file in *":$inode") ;; *) continue ;; esac
    { read -r name <"/proc/$Pid/comm"; } 2>/dev/null && [ "$name" = etcd ] || continue
    [ "$(stat -c %u "/proc/$Pid" 2>/dev/null)" = "$1" ] || return 0
  done </proc/locks
  return 1
}

# MANIFEST: restores it from its hidden copy or, if etcd was held back at boot, from the revision.
restore_manifest() {
  set_hidden "$ROOT$1"
  if [ ! -f "$Hidden" ] && [ ! -f "$ROOT$1" ] && [ -n "$CURRENT" ]; then
    try cp -p -- "$STATE/revisions/$CURRENT/files$1" "$Hidden" && try sync -- "$Hidden" || return 1
  fi
  [ ! -f "$Hidden" ] || try show_manifest "$ROOT$1" || return 1
  try rm -f -- "$STATE/held-back"
}

# TOKEN hide|hide-everywhere|show MANIFEST…: hides them and waits until their pods have terminated, or restores them.
do_manifests() {
  local which manifest
  [ $# -ge 3 ] || usage
  begin_change "$1"
  which=$2
  shift 2
  case $which in
    hide | hide-everywhere)
      case $* in */kube-apiserver.yaml*) set -- "${KUBE_VIP#"$ROOT"}" "${API_SERVER#"$ROOT"}" "$@" ;; esac
      for manifest; do shift; set -- "$@" "$ROOT$manifest"; done
      if [ "$which" = hide ]; then set -- in-order "$@"; else set -- together "$@"; fi
      try remove_pods "$@" || fail "the pods cannot be stopped: $Said"
      return ;;
    show) ;;
    *) usage ;;
  esac
  for manifest; do
    set_hidden "$ROOT$manifest"
    [ "$ROOT$manifest" != "$API_SERVER" ] || [ ! -f "$Hidden" ] || [ ! -f "$ETCD" ] || await_etcd
    restore_manifest "$manifest" || fail "$manifest cannot be moved: $Said"
  done
  case $* in */kube-apiserver.yaml*) try start_apiserver || fail "kube-vip cannot be started: $Said" ;; esac
}

# TOKEN NAMESPACE NAME MANIFEST: stops a static pod, and lets the kubelet start it again. MANIFEST is '' for a pod by URL.
do_restart_pod() {
  local ids id
  [ $# = 4 ] || usage
  begin_change "$1"
  # in these states, hidden manifests belong to a revision that is not installed yet
  [ "$TX_STATE" != preparing ] || discard_or_fail
  [ "$TX_STATE" != placing ] || refuse "revision $TX_TO is only partly installed on this node; install it again"
  if [ -n "$4" ]; then
    RESTARTED_MANIFEST=$4
    AT_EXIT="$AT_EXIT restore_restarted"
    pod_of "$ROOT$4"
    try remove_pods in-order "$ROOT$4" || fail "the pod $3 cannot be stopped: $Said"
    # without its cgroup, the end of the pod cannot be observed; the kubelet reads the directory every 20 s (fileCheckFrequency)
    [ -n "$Pod" ] || sleep 20
    restore_restarted || fail "$4 cannot be moved: $Said"
    return
  fi
  find_crictl || fail "the pod $3 has no manifest on the node, so its restart needs crictl; install that"
  ids=$(crictl ps -q --label "io.kubernetes.pod.namespace=$2" --label "io.kubernetes.pod.name=$3") || exit 1
  for id in $ids; do try crictl stop --timeout 30 "$id" || fail "the pod $3 cannot be stopped: $Said"; done
}

restore_restarted() {
  set_hidden "$ROOT$RESTARTED_MANIFEST"
  [ ! -f "$Hidden" ] || try rename "$Hidden" "$ROOT$RESTARTED_MANIFEST"
}
