# Uses: lock pods apiserver rollback reset

# TOKEN [ADDRESS]: takes a machine that has left the cluster out of service. ADDRESS is the virtual IP of the API. Files and data stay
# for `reset`.
do_leave() {
  local address manifests address_pod manifest
  [ $# = 1 ] || [ $# = 2 ] || usage
  begin_change "$1"
  roll_back_uncommitted reset 'this machine has left the cluster'
  address=${2:-} manifests=$ROOT/etc/kubernetes/manifests
  pod_of "$manifests/keepalived.yaml"
  [ -n "$Pod" ] || pod_of "$KUBE_VIP"
  address_pod=$Pod
  # in this order, the clients move to another node before this one stops serving them
  set -- "$manifests/keepalived.yaml" "$KUBE_VIP" "$API_SERVER" "$manifests/haproxy.yaml" "$manifests/kube-controller-manager.yaml" \
    "$manifests/kube-scheduler.yaml" "$ETCD"
  try remove_pods in-order "$@" || fail "its pods cannot be stopped: $Said"
  for manifest; do
    set_hidden "$manifest"
    try rm -f -- "$Hidden" || fail "$(describe_error 'the manifests cannot be removed' "$ROOT/etc")"
  done
  write "$STATE/left" '' || fail "$(describe_error 'the kubelet cannot be stopped' "$STATE")"
  systemd disable --now kubelet.service || fail "the kubelet cannot be stopped: $Said"
  ! find_crictl || stop_containers in-order 0 || :
  [ -z "$address" ] || release_address "$address" "$address_pod"
}

# TOKEN ADDRESS: stops keepalived on a machine that is about to leave.
do_release_address() {
  local manifest address_pod
  [ $# = 2 ] || usage
  begin_change "$1"
  manifest=$ROOT/etc/kubernetes/manifests/keepalived.yaml
  pod_of "$manifest"
  address_pod=$Pod
  try rm -f -- "$manifest" || fail "$(describe_error 'the manifest cannot be removed' "$ROOT/etc")"
  release_address "$2" "$address_pod"
}

# ADDRESS POD. A kubelet that was down has not terminated the pod, and a process that was killed leaves the address on its interface.
release_address() {
  local latest link prefix
  now
  latest=$((Uptime + ENDING))
  while find_process "$2" keepalived || find_process "$2" kube-vip; do
    [ "$Uptime" -lt "$latest" ] || fail "the process $Process still runs, and may take the address $1"
    kill -TERM "$Process" 2>/dev/null
    sleep 0.5
    now
  done
  find_program ip || return 0
  "$Tool" -o address show to "$1" 2>/dev/null | while read -r _ link _ prefix _; do
    "$Tool" address delete "$prefix" dev "$link" || exit 1
  done || fail "the address $1 cannot be released"
}
