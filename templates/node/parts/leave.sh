# Uses: lock pods apiserver rollback reset

# TOKEN [ADDRESS]: takes a machine that has left the cluster out of service. ADDRESS is the virtual IP of the API. Files and data stay
# for `reset`.
do_leave() {
  [ $# = 1 ] || [ $# = 2 ] || usage
  begin_change "$1"
  roll_back_uncommitted reset 'this machine has left the cluster'
  address=${2:-} manifests=$root/etc/kubernetes/manifests
  pod_of "$manifests/keepalived.yaml"
  [ -n "$pod" ] || pod_of "$KUBE_VIP"
  address_pod=$pod
  # in this order, the clients move to another node before this one stops serving them
  set -- "$manifests/keepalived.yaml" "$KUBE_VIP" "$API_SERVER" "$manifests/haproxy.yaml" "$manifests/kube-controller-manager.yaml" \
    "$manifests/kube-scheduler.yaml" "$ETCD"
  try remove_pods in-order "$@" || fail "its pods cannot be stopped: $said"
  for manifest; do
    set_hidden "$manifest"
    try rm -f -- "$hidden" || fail "$(describe_error 'the manifests cannot be removed' "$root/etc")"
  done
  : >"$state/left" || fail "$(describe_error 'the kubelet cannot be stopped' "$state")"
  systemd disable --now kubelet.service || fail "the kubelet cannot be stopped: $said"
  how=in-order
  ! find_crictl || stop_containers || :
  [ -z "$address" ] || release_address "$address" "$address_pod"
}

# TOKEN ADDRESS: stops keepalived on a machine that is about to leave.
do_release_address() {
  [ $# = 2 ] || usage
  begin_change "$1"
  manifest=$root/etc/kubernetes/manifests/keepalived.yaml
  pod_of "$manifest"
  address_pod=$pod
  try rm -f -- "$manifest" || fail "$(describe_error 'the manifest cannot be removed' "$root/etc")"
  release_address "$2" "$address_pod"
}

# ADDRESS POD. A kubelet that was down has not terminated the pod, and a process that was killed leaves the address on its interface.
release_address() {
  pod=$2
  now
  latest=$((uptime + ENDING))
  while find_process keepalived || find_process kube-vip; do
    [ "$uptime" -lt "$latest" ] || fail "the process $process still runs, and may take the address $1"
    kill -TERM "$process" 2>/dev/null
    sleep 0.5
    now
  done
  find_program ip || return 0
  "$tool" -o address show to "$1" 2>/dev/null | while read -r _ link _ prefix _; do
    "$tool" address delete "$prefix" dev "$link" || exit 1
  done || fail "the address $1 cannot be released"
}
