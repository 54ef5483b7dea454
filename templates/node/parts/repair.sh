# Uses: pods transaction kubelet cgroups

# NODE: prints the processes of the control plane and of its load balancer, and what is wrong with them. Changes nothing.
#   process POD running|frozen
#   mount POD PATH deleted|different   a directory of the container that is not the directory with this path on the node
#   identity-damaged                   the kubelet cannot read the client certificate that it has requested
do_processes() {
  local entry pod process condition origin path inside
  [ $# = 1 ] || usage
  control_plane_processes "$1"
  for entry in $Processes; do
    pod=${entry%:*} process=${entry#*:}
    if is_frozen "$process"; then condition=frozen; else condition=running; fi
    printf 'process\t%s\t%s\n' "$pod" "$condition"
    # a mounted file is deleted whenever it is replaced by a rename, so only directories count
    grep -sE '//deleted | /etc/kubernetes/' "$ROOT/proc/$process/mountinfo" | while read -r _ _ _ origin path _; do
      inside=$ROOT/proc/$process/root$path
      [ -d "$inside" ] || continue
      # shellcheck disable=SC3013 # POSIX since 2024
      case $origin in
        *//deleted) printf 'mount\t%s\t%s\tdeleted\n' "$pod" "$path" ;;
        *) [ "$inside" -ef "$ROOT$path" ] || printf 'mount\t%s\t%s\tdifferent\n' "$pod" "$path" ;;
      esac
    done
  done
  [ ! -f "$KUBELET_IDENTITY" ] || [ "$(grep -cE '^-----END (CERTIFICATE|.*PRIVATE KEY)-----' -- "$KUBELET_IDENTITY")" -ge 2 ] || printf 'identity-damaged\n'
}

# NODE: returns $Processes: POD:PROCESS_ID for each of these pods that has a process. Their cgroups contain the UIDs of their log
# directories.
control_plane_processes() {
  local named file pod logs entry
  Processes=
  # the kernel shortens names to 15 characters
  named=$(grep -lsxE 'etcd|kube-apiserver|kube-controller|kube-scheduler|kube-vip|haproxy|keepalived' "$ROOT"/proc/[0-9]*/comm)
  # shellcheck disable=SC2046,SC2086 # the paths contain no spaces
  [ -z "$named" ] || named=$(grep -Hs -m 1 pod $(for file in $named; do echo "${file%comm}cgroup"; done))
  for pod in etcd kube-apiserver kube-controller-manager kube-scheduler kube-vip haproxy keepalived; do
    for logs in "$ROOT/var/log/pods/kube-system_$pod-$1"_*; do
      for entry in $named; do
        case $entry in *"pod${logs##*_}"*) ;; *) continue ;; esac
        entry=${entry%%/cgroup:*}
        Processes="$Processes $pod:${entry##*/}"
      done
    done
  done
}

# PROCESS_ID: whether it was stopped by a signal, or its container was paused. Returns $Freezer, the file of cgroup v1 that says so.
# The state `t` does not count: a process under strace has it most of the time, and works.
is_frozen() {
  local letter controller group file value
  Freezer=
  { read -r _ _ letter _ <"$ROOT/proc/$1/stat"; } 2>/dev/null || return 1
  [ "$letter" != T ] || return 0
  while IFS=: read -r _ controller group; do
    case $controller in
      freezer) file=$ROOT/sys/fs/cgroup/freezer$group/freezer.state ;;
      '') file=$ROOT/sys/fs/cgroup$group/cgroup.freeze ;;
      *) continue ;;
    esac
    { read -r value <"$file"; } 2>/dev/null || continue
    case $value in FROZEN) Freezer=$file && return 0 ;; 1) return 0 ;; esac
  done 2>/dev/null <"$ROOT/proc/$1/cgroup"
  return 1
}

# TOKEN NODE [POD…]: terminates the processes of these pods in this order, and restarts the kubelet, which starts them again. It keeps its
# back-off only in memory, so it also starts crashed containers immediately.
# POD:OTHER is only terminated if OTHER is frozen or has exited. Otherwise it prints `spared POD`.
do_restart_processes() {
  local grace entry pod
  [ $# -ge 2 ] || usage
  begin_change "$1"
  [ "$TX_STATE" != placing ] || refuse "revision $TX_TO is only partly installed on this node; install it again"
  AT_EXIT="$AT_EXIT revive_kubelet"
  # otherwise the API server would return while its etcd member stops
  systemd stop kubelet.service || fail "the kubelet cannot be stopped: $Said"
  control_plane_processes "$2"
  shift 2
  # an API server without its etcd member finishes no request
  grace=$ENDING
  [ ! -f "$ROOT/etc/kubernetes/manifests/etcd.yaml" ] || grace=1
  for entry in $Processes; do [ "${entry%:*}" != etcd ] || is_frozen "${entry#*:}" || grace=$ENDING; done
  for pod; do
    case $pod in *:*) ! is_working "$Processes" "${pod#*:}" || { printf 'spared\t%s\n' "${pod%:*}" && continue; } ;; esac
    for entry in $Processes; do [ "${entry%:*}" != "${pod%:*}" ] || terminate "${pod%:*}" "${entry#*:}" "$grace"; done
  done
  revive_kubelet || fail "the kubelet cannot be started: $Said"
}

# PROCESSES POD: whether it has a process that is not frozen.
is_working() {
  local other
  for other in $1; do
    [ "${other%:*}" != "$2" ] || [ ! -e "$ROOT/proc/${other#*:}/stat" ] || is_frozen "${other#*:}" || return 0
  done
  return 1
}

revive_kubelet() {
  systemd reset-failed kubelet.service
  systemd start kubelet.service
}

# POD PROCESS_ID GRACE. Only an API server needs long to finish its requests.
terminate() {
  if is_frozen "$2"; then
    kill -KILL "$2"
    [ -z "$Freezer" ] || echo THAWED >"$Freezer"
  else
    kill -TERM "$2"
    if [ "$1" = kube-apiserver ]; then await_exit "$2" "$3"; else await_exit "$2" 5; fi || kill -KILL "$2"
  fi 2>/dev/null
  await_exit "$2" 10 || fail "the process $2 of $1 does not exit: \`dmesg\` shows whether a disk hangs"
}

# PROCESS_ID SECONDS
await_exit() {
  local gone letter
  now
  gone=$((Uptime + $2))
  while { read -r _ _ letter _ <"$ROOT/proc/$1/stat"; } 2>/dev/null && [ "$letter" != Z ]; do
    [ "$Uptime" -lt "$gone" ] || return 1
    sleep 0.1
    now
  done
}

# TOKEN start|restart UNIT of the container runtime. Containers keep running.
do_start_runtime() {
  [ $# = 3 ] || usage
  begin_change "$1"
  regroup_containers "$ROOT"
  systemd reset-failed "$3.service"
  systemd "$2" "$3.service" || fail "$3 cannot be started: $Said"
}

# [ACTION PROBLEM TIME]…: replaces the list of repairs that did not help.
do_note_repairs() {
  local text
  read_state
  text=
  while [ $# -ge 3 ]; do
    text=${text:+$text$NL}$BOOT$TAB${CURRENT:-0}$TAB$1$TAB$2$TAB$3
    shift 3
  done
  if [ -z "$text" ]; then try rm -f -- "$STATE/repairs"; else put "$STATE/repairs" "$text"; fi ||
    fail "$(describe_error "$(shown "$STATE/repairs") cannot be written" "$STATE")"
}

# TOKEN: removes the network devices of flannel, which have addresses of a previous pod range, and stops the sandboxes of the pods that are
# connected to them. The kubelet creates new sandboxes. Volumes are not affected.
do_reset_pod_network() {
  local id device
  [ $# = 1 ] || usage
  begin_change "$1"
  find_crictl || fail 'crictl is not installed, so its pods cannot get new addresses: reboot the node'
  rm -f -- "$ROOT/run/flannel/subnet.env"
  # the CNI plugin host-local has a file for each address, with the ID of its sandbox
  # shellcheck disable=SC2013 # each line is an ID
  for id in $(grep -hsoE '^[0-9a-f]{64}' "$ROOT"/var/lib/cni/networks/cbr0/*); do crictl stopp "$id" & done >/dev/null 2>&1
  wait
  find_program ip || fail 'ip is not installed, so the network devices cannot be removed: reboot the node'
  for device in cni0 flannel.1 flannel-v6.1; do "$Tool" link delete "$device" 2>/dev/null; done
}

# TOKEN RANGE…: removes flannel's routes to other pod ranges than these. It never removes those of a previous run.
do_remove_routes() {
  local device range how
  [ $# -ge 1 ] || usage
  begin_change "$1"
  find_program ip || return 0
  for device in -4:flannel.1 -6:flannel-v6.1; do
    "$Tool" "${device%:*}" route show dev "${device#*:}" 2>/dev/null | while read -r range how _; do
      case "$how $* " in via*" $range "*) ;; via*) "$Tool" "${device%:*}" route delete "$range" dev "${device#*:}" ;; esac
    done
  done
}
