# Uses: pods transaction kubelet

# An API server uses only the etcd member of its node, so it leaves service before that member stops, and returns after it. kube-vip does
# not check /readyz, so it gives up the API address before that.
ETCD=$root/etc/kubernetes/manifests/etcd.yaml
API_SERVER=$root/etc/kubernetes/manifests/kube-apiserver.yaml
KUBE_VIP=$root/etc/kubernetes/manifests/kube-vip.yaml

# MANIFEST: hides it and waits until its pod has terminated. An existing hidden version is kept instead. Sets $pod.
stop_pod() {
  pod_of "$1"
  set_hidden "$1"
  if [ -f "$hidden" ]; then rm -f -- "$1"; else [ ! -f "$1" ] || mv -fT -- "$1" "$hidden"; fi || return 1
  [ -n "$pod" ] && is_kubelet_active || return 0
  now
  gone=$((uptime + ENDING))
  while pod_cgroups "$pod" && [ -n "$groups" ] && [ "$uptime" -lt "$gone" ]; do
    sleep 0.1
    now
  done
  sleep 0.5 # the kubelet records the end of the pod after it has removed the cgroups
}

stop_apiserver() { stop_pod "$KUBE_VIP" && stop_pod "$API_SERVER"; }

# MANIFEST…: like stop_pod for each, but also removes their pods from the runtime. A kubelet that has not reached an API server since its
# start, as after a power failure, terminates no pod (pkg/kubelet, deletePod), and forgets it only by a restart. And as long as a crashed
# container is left, the kubelet waits up to five minutes before it starts the same pod again.
remove_pods() {
  uids='' is_stuck=''
  for manifest; do
    [ "$manifest" != "$API_SERVER" ] || kill_apiserver_without_etcd
    stop_pod "$manifest" || return 1
    [ -n "$pod" ] || pod_of "$hidden"
    [ -n "$pod" ] && is_kubelet_active || continue
    uids="$uids $pod"
    pod_cgroups "$pod"
    [ -z "$groups" ] || is_stuck=yes ENDING=0
  done
  [ -z "$is_stuck" ] || systemd restart kubelet.service || { say "$said"; return 1; }
  find_crictl || return 0
  for uid in $uids; do
    for id in $(crictl pods -q --label "io.kubernetes.pod.uid=$uid"); do crictl rmp -f "$id" || :; done
  done >/dev/null 2>&1
}

# An API server whose only etcd member is down serves no requests, but would wait its whole grace period for them.
kill_apiserver_without_etcd() {
  pod_of "$ETCD"
  [ -n "$pod" ] && ! find_process etcd && ! grep -qs -- '--etcd-servers=.*,' "$API_SERVER" || return 0
  pod_of "$API_SERVER"
  find_process kube-apiserver || return 0
  # after the kubelet has seen that the manifest is gone
  { sleep 2 && find_process kube-apiserver && kill -KILL "$process"; } >/dev/null 2>&1 </dev/null &
}

# Restores both manifests, if they are hidden.
start_apiserver() {
  for front in "$API_SERVER" "$KUBE_VIP"; do
    set_hidden "$front"
    [ ! -f "$hidden" ] || { mv -fT -- "$hidden" "$front" && sync -- "${front%/*}"; } || return 1
  done
}

# Waits until etcd serves the hidden API server, or crashes. If that takes long or cannot be checked, the API server starts anyway: it is
# not ready without etcd, and the health checks report the cause.
await_etcd() {
  set_hidden "$API_SERVER"
  set --
  while IFS= read -r line; do
    case $line in *' --etcd-servers='*) set -- "--endpoints=${line#*=}" ;; esac
  done <"$hidden"
  pki=$root/etc/kubernetes/pki
  now
  latest=$((uptime + STARTING))
  while [ $# = 1 ] && [ "$uptime" -lt "$latest" ]; do
    pod_of "$ETCD"
    attempts "$nearest/etcd"
    [ "$attempt" = 0 ] || return 0
    if find_process etcd; then
      etcdctl=/proc/$process/root/usr/local/bin/etcdctl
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
  [ "$tx_state" != preparing ] || discard_or_fail
  [ "$tx_state" != placing ] || refuse "revision $tx_to is only partly installed on this node; install it again"
  case $2 in
    stop) try stop_apiserver ;;
    start) try start_apiserver ;;
    *) usage ;;
  esac || fail "the manifest of kube-apiserver cannot be moved: $said"
}
