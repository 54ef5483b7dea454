# Uses: etcd-data pods transaction kubelet apiserver

# MANIFEST…: replaces them by their hidden new versions. kube-vip stops before the API server and that before etcd, and they return in the
# opposite order. Next to a learner, which does not serve clients, the API server does not return yet.
replace_manifests() {
  given=$nl$(printf '%s\n' "$@")$nl
  stopped=$nl pod=''
  stop_before "$KUBE_VIP" "$API_SERVER" && stop_before "$API_SERVER" "$ETCD" || return 1
  had_pod=$pod
  for manifest; do
    shift
    case $stopped in *"$nl$manifest$nl"*) ;; *) set -- "$@" "$manifest" ;; esac
  done
  swap_manifests "$@"
  if [ "$stopped" != "$nl" ] && [ -z "$is_learner" ]; then
    case $stopped in *"$API_SERVER$nl"*) [ -z "$had_pod" ] || ! is_kubelet_active || await_etcd ;; esac
    start_apiserver || failed=yes
  fi
  [ -z "$failed" ]
}

# MANIFEST OTHER: if both are replaced, stops the pod of the first one, and adds it to $stopped.
stop_before() {
  for manifest; do
    case $given in *"$nl$manifest$nl"*) ;; *) return 0 ;; esac
  done
  stopped=$stopped$1$nl
  pod_of "$1"
  [ -z "$pod$is_learner" ] || stop_pod "$1"
}

# MANIFEST…: replaces them at the same time. The kubelet starts the new pod when the old one has terminated, but checks that only every 10
# to 15 s (pkg/kubelet/pod_workers.go, allowPodStart). If the old manifest is removed first, and the new one added when the pod has
# terminated, the kubelet starts it at once. If one fails, this sets $failed, but the others are still replaced, so that no more pods are
# missing than necessary.
swap_manifests() {
  ending='' latest=''
  for manifest; do
    pod_of "$manifest"
    [ -z "$pod" ] || ending=$ending$pod$tab$manifest$nl
  done
  [ -z "$ending" ] || is_kubelet_active || ending= # the pods would never terminate
  failed=
  for manifest; do
    case $ending in
      *"$tab$manifest$nl"*) rm -f -- "$manifest" ;;
      *) show_manifest "$manifest" ;;
    esac || failed=yes
  done
  now
  latest=$((uptime + ENDING))
  while [ -n "$ending" ]; do
    left=
    lines
    for entry in $ending; do
      words
      manifest=${entry#*"$tab"}
      pod_cgroups "${entry%%"$tab"*}"
      if [ -n "$groups" ] && [ "$uptime" -lt "$latest" ]; then
        left=$left$entry$nl
      else
        sleep 0.5 # the kubelet records the end of the pod after it has removed the cgroups
        show_manifest "$manifest" || failed=yes
      fi
    done
    words
    ending=$left
    [ -z "$ending" ] || sleep 0.1
    now
  done
}

# FILE: replaces it by its hidden new version.
show_manifest() { set_hidden "$1" && give_data_to_etcd "$1" && mv -fT -- "$hidden" "$1"; }

# MANIFEST: if it is etcd's, makes the user of its new version the owner of the data: no other user can read it, not even root without
# capabilities. A running etcd would fail at its next new file, so its manifest is removed first. If this is interrupted, show_manifest runs
# again. Files that are not etcd's (lost+found, other data on the disk) keep their owner, and links are not followed.
give_data_to_etcd() (
  case $1 in */etcd.yaml) [ -f "$hidden" ] || exit 0 ;; *) exit 0 ;; esac
  manifest=$1
  find_foreign_data "$hidden"
  lines
  for place in $foreign; do
    words
    place=${place##*"$tab"}
    cd -- "$root$place" || exit 1
    rm -f -- "$manifest" && sync -- "${manifest%/*}" || exit 1
    now
    latest=${latest:-$((uptime + ENDING))} # swap_manifests may have waited already
    while has_etcd "${whose%:*}"; do
      now
      [ "$uptime" -lt "$latest" ] || fail "etcd still runs, so the owner of its data in $place cannot be changed"
      is_kubelet_active || kill "$pid" 2>/dev/null # as the kubelet would
      sleep 0.2
    done
    # on a file system without owners this fails, but root does not need it
    { chown -RhP -- "$whose" member && chown -- "$whose" .; } || [ "$whose" = 0:0 ] || exit 1
    for file in member/snap/* member/wal/* member/* member .; do
      [ ! -e "$file" ] || sync -- "$file" || exit 1
    done
  done
)

# USER: whether an etcd of a different user uses the data in this directory; sets $pid. etcd locks its database (bbolt, flock). The kernel
# lists locks by inode; the device number can differ from the file's (btrfs).
has_etcd() {
  inode=$(stat -c %i member/snap/db 2>/dev/null) || return 1
  while read -r _ _ _ _ pid file _; do
    case $file in *":$inode") ;; *) continue ;; esac
    { read -r name <"/proc/$pid/comm"; } 2>/dev/null && [ "$name" = etcd ] || continue
    [ "$(stat -c %u "/proc/$pid" 2>/dev/null)" = "$1" ] || return 0
  done </proc/locks
  return 1
}

# MANIFEST: restores it from its hidden copy or, if etcd was held back at boot, from the revision.
restore_manifest() {
  set_hidden "$root$1"
  if [ ! -f "$hidden" ] && [ ! -f "$root$1" ] && [ -n "$current" ]; then
    try cp -p -- "$state/revisions/$current/files$1" "$hidden" && try sync -- "$hidden" || return 1
  fi
  [ ! -f "$hidden" ] || try show_manifest "$root$1" || return 1
  try rm -f -- "$state/held-back"
}

# TOKEN hide|hide-everywhere|show MANIFEST…: hides them and waits until their pods have terminated, or restores them.
do_manifests() {
  [ $# -ge 3 ] || usage
  begin_change "$1"
  which=$2
  shift 2
  case $which in
    hide | hide-everywhere)
      case $* in */kube-apiserver.yaml*) set -- "${KUBE_VIP#"$root"}" "${API_SERVER#"$root"}" "$@" ;; esac
      for manifest; do shift; set -- "$@" "$root$manifest"; done
      if [ "$which" = hide ]; then set -- in-order "$@"; else set -- together "$@"; fi
      try remove_pods "$@" || fail "the pods cannot be stopped: $said"
      return ;;
    show) ;;
    *) usage ;;
  esac
  for manifest; do
    set_hidden "$root$manifest"
    [ "$root$manifest" != "$API_SERVER" ] || [ ! -f "$hidden" ] || [ ! -f "$ETCD" ] || await_etcd
    restore_manifest "$manifest" || fail "$manifest cannot be moved: $said"
  done
  case $* in */kube-apiserver.yaml*) try start_apiserver || fail "kube-vip cannot be started: $said" ;; esac
}

# TOKEN NAMESPACE NAME MANIFEST: stops a static pod, and lets the kubelet start it again. MANIFEST is '' for a pod by URL.
do_restart_pod() {
  [ $# = 4 ] || usage
  begin_change "$1"
  # in these states, hidden manifests belong to a revision that is not installed yet
  [ "$tx_state" != preparing ] || discard_or_fail
  [ "$tx_state" != placing ] || refuse "revision $tx_to is only partly installed on this node; install it again"
  if [ -n "$4" ]; then
    restarted=$4
    at_exit="$at_exit restore_restarted"
    pod_of "$root$4"
    try remove_pods in-order "$root$4" || fail "the pod $3 cannot be stopped: $said"
    # without its cgroup, the end of the pod cannot be observed; the kubelet reads the directory every 20 s (fileCheckFrequency)
    [ -n "$pod" ] || sleep 20
    restore_restarted || fail "$4 cannot be moved: $said"
    return
  fi
  find_crictl || fail "the pod $3 has no manifest on the node, so its restart needs crictl; install that"
  ids=$(crictl ps -q --label "io.kubernetes.pod.namespace=$2" --label "io.kubernetes.pod.name=$3") || exit 1
  for id in $ids; do try crictl stop --timeout 30 "$id" || fail "the pod $3 cannot be stopped: $said"; done
}

restore_restarted() {
  set_hidden "$root$restarted"
  [ ! -f "$hidden" ] || try rename "$hidden" "$root$restarted"
}
