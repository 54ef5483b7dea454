# Uses: transaction pods apiserver

# TOKEN: restarts the machine. At a shutdown, systemd or the kubelet would stop etcd and kube-apiserver together, before load balancers have
# stopped using them. So the API server is terminated first, without a kubelet that would start it again. A kubelet with
# shutdownGracePeriod keeps running, because it delays the shutdown for the other pods; it starts no pods from then on.
do_reboot() {
  [ $# = 1 ] || usage
  begin_change "$1"
  pod_of "$API_SERVER"
  if [ -n "$Pod" ] && delays_shutdown; then
    AT_EXIT=start_apiserver
    try stop_apiserver && try start_apiserver || fail "the manifest of kube-apiserver cannot be moved: $Said"
  elif [ -n "$Pod" ]; then
    AT_EXIT=start_kubelet
    systemd stop kubelet.service || fail "the kubelet cannot be stopped: $Said"
    end_process "$KUBE_VIP" kube-vip
    end_process "$API_SERVER" kube-apiserver
  fi
  systemd reboot || fail "this machine cannot be restarted: $Said"
  AT_EXIT=
}

delays_shutdown() { find_tool systemd-inhibit && case $("$Tool" --list 2>/dev/null) in *kubelet*) ;; *) false ;; esac; }

start_kubelet() { systemd start kubelet.service; }

# MANIFEST NAME: terminates that program in its pod, and waits until it has exited.
end_process() {
  local latest
  pod_of "$1"
  find_process "$Pod" "$2" && kill "$Process" || return 0
  now
  latest=$((Uptime + ENDING))
  while [ -d "/proc/$Process" ] && [ "$Uptime" -lt "$latest" ]; do
    sleep 0.2
    now
  done
}
