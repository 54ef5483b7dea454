# Uses: pods transaction kubelet

# An API server uses only the etcd member of its node, so it leaves service before that member stops, and returns after it. kube-vip does
# not check /readyz, so it gives up the API address before that.
ETCD=$ROOT/etc/kubernetes/manifests/etcd.yaml
API_SERVER=$ROOT/etc/kubernetes/manifests/kube-apiserver.yaml
KUBE_VIP=$ROOT/etc/kubernetes/manifests/kube-vip.yaml

# MANIFEST: hides it and waits until its pod has terminated. Returns $Pod.
stop_pod() {
  pod_of "$1"
  hide_manifest "$1" || return 1
  [ -z "$Pod" ] || await_termination "$Pod"
}

# MANIFEST. An existing hidden version is kept instead.
hide_manifest() {
  set_hidden "$1"
  if [ -f "$Hidden" ]; then rm -f -- "$1"; else [ ! -f "$1" ] || mv -fT -- "$1" "$Hidden"; fi
}

# UID…
await_termination() {
  local gone uid
  is_kubelet_active || return 0
  now
  gone=$((Uptime + ENDING))
  for uid; do
    while pod_cgroups "$uid" && [ -n "$Groups" ] && [ "$Uptime" -lt "$gone" ]; do
      sleep 0.1
      now
    done
  done
  sleep 0.5 # the kubelet records the end of the pod after it has removed the cgroups
}

stop_apiserver() { stop_pod "$KUBE_VIP" && stop_pod "$API_SERVER"; }

# in-order|together MANIFEST…: hides them, and removes their pods from the runtime: as long as a crashed container is left, the kubelet
# waits up to five minutes before it starts the same pod again. `together` is for stopping all API servers of the cluster.
remove_pods() {
  local how uids is_stuck manifest logs uid id
  how=$1 uids='' is_stuck=''
  shift
  ! is_kubelet_waiting_for_api || ENDING=0
  for manifest; do
    [ "$manifest" != "$API_SERVER" ] || skip_useless_shutdown_delay "$how" || :
    pod_of "$manifest"
    hide_manifest "$manifest" || return 1
    [ -n "$Pod" ] || pod_of "$Hidden"
    [ -n "$Pod" ] && is_kubelet_active || continue
    uids="$uids $Pod"
    # a kubelet that has not reached an API server also leaves the pods of earlier manifests running
    for logs in "${Nearest%_*}"_*; do
      pod_cgroups "${logs##*_}"
      [ -z "$Groups" ] || [ "${logs##*_}" = "$Pod" ] || [ ! -d "$logs" ] || uids="$uids ${logs##*_}"
    done
    [ "$how" = together ] || await_removal "$Pod" || is_stuck=yes
  done
  # shellcheck disable=SC2086 # words
  [ "$how" != together ] || [ -z "$uids" ] || await_removal $uids || is_stuck=yes
  # a kubelet that does not terminate a pod forgets it only by a restart
  [ -z "$is_stuck" ] || systemd restart kubelet.service || { say "$Said"; return 1; }
  for uid in $uids; do
    if find_crictl; then
      for id in $(crictl pods -q --label "io.kubernetes.pod.uid=$uid"); do crictl rmp -f "$id" || :; done
    else
      [ -z "$is_stuck" ] || stop_sandbox "$uid" || :
    fi
  done >/dev/null 2>&1
}

# UID…: fails if one of these pods is left. Then no other pod is awaited.
await_removal() {
  local uid
  await_termination "$@"
  for uid; do
    pod_cgroups "$uid"
    [ -z "$Groups" ] || { ENDING=0 && return 1; }
  done
}

# in-order|together, just before the manifest is removed. The shutdown delay lets load balancers move clients to other API servers. It is
# useless if all stop together, and for an API server whose only etcd member is down: that one would even wait its whole grace period.
# Fails if the delay is kept.
skip_useless_shutdown_delay() {
  if ! is_apiserver_without_etcd; then
    # audit events that are sent in batches would be lost
    [ "$1" = together ] && ! grep -qsE -- '--audit-(webhook-config-file|log-mode=batch)' "$API_SERVER" || return 1
  fi
  pod_of "$API_SERVER"
  find_process "$Pod" kube-apiserver || return 0
  # it exits at the second signal, which the kubelet sends (k8s.io/apiserver, signal.go)
  kill -TERM "$Process" 2>/dev/null || :
  { sleep 2 && [ ! -f "$API_SERVER" ] && find_process "$Pod" kube-apiserver && kill -KILL "$Process"; } >/dev/null 2>&1 </dev/null &
}

is_apiserver_without_etcd() {
  pod_of "$ETCD"
  [ -n "$Pod" ] && ! find_process "$Pod" etcd && ! grep -qs -- '--etcd-servers=.*,' "$API_SERVER"
}

# Restores both manifests, if they are hidden.
start_apiserver() {
  local front
  for front in "$API_SERVER" "$KUBE_VIP"; do
    set_hidden "$front"
    [ ! -f "$Hidden" ] || { mv -fT -- "$Hidden" "$front" && sync -- "${front%/*}"; } || return 1
  done
}

# Waits until etcd serves the hidden API server, or crashes. If that takes long or cannot be checked, the API server starts anyway: it is
# not ready without etcd, and the health checks report the cause.
await_etcd() {
  local line pki latest etcdctl
  set_hidden "$API_SERVER"
  set --
  while IFS= read -r line; do
    case $line in *' --etcd-servers='*) set -- "--endpoints=${line#*=}" ;; esac
  done <"$Hidden"
  pki=$ROOT/etc/kubernetes/pki
  now
  latest=$((Uptime + STARTING))
  while [ $# = 1 ] && [ "$Uptime" -lt "$latest" ]; do
    pod_of "$ETCD"
    attempts "$Nearest/etcd"
    [ "$Attempt" = 0 ] || return 0
    if find_process "$Pod" etcd; then
      etcdctl=/proc/$Process/root/usr/local/bin/etcdctl
      [ -x "$etcdctl" ] || return 0
      # this requires a quorum, and that the member has applied all writes
      ! "$etcdctl" "$1" --cacert="$pki/etcd/ca-bundle.crt" --cert="$pki/apiserver-etcd-client.crt" --key="$pki/apiserver-etcd-client.key" \
        --command-timeout=1s get health >/dev/null 2>&1 || return 0
    fi
    sleep 0.2
    now
  done
}

# TOKEN stop|start: takes the API server out of service, or returns it.
do_apiserver() {
  [ $# = 2 ] || usage
  begin_change "$1"
  # in these states, hidden manifests belong to a revision that is not installed yet
  [ "$TX_STATE" != preparing ] || discard_or_fail
  [ "$TX_STATE" != placing ] || refuse "revision $TX_TO is only partly installed on this node; install it again"
  case $2 in
    stop) try stop_apiserver ;;
    start) try start_apiserver ;;
    *) usage ;;
  esac || fail "the manifest of kube-apiserver cannot be moved: $Said"
}
