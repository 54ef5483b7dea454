# Uses: etcd-data compare facts pods transaction kubelet kubelet-dir apiserver manifests runtime rollback etcd-programs policy-rules cilium

# [ETCD_DATA_DIR]: prints what `reset` would remove.
do_remains() {
  [ $# -le 1 ] || usage
  wanted_data=${1:-}
  if [ -d "$state" ] || [ -n "$wanted_data" ]; then
    read_state
    [ "$tx_state" != preparing ] || tx_to=
    # shellcheck disable=SC2086
    find_installed $current $tx_to
    lines
    for line in $installed; do printf 'file\t%s\n' "$line"; done
    for place in $data; do
      size=$(du -sk -- "$root$place" 2>/dev/null)
      printf 'data\t%s\t%s\n' "$place" "${size%%"$tab"*}"
    done
    for line in $own_units; do printf 'unit\t%s\n' "$line"; done
    words
    [ -z "$own_kubelet" ] || do_kubelet
    [ ! -d "$state" ] || printf 'records\t%s\n' "$(shown "$state")"
  fi
  printf 'end\n'
}

# REVISION…: sets $installed to their existing files (kind, tab, path), $folders to directories that they have created or need, $data to
# the directories of etcd members that we have started, $own_units to their systemd units, $own_kubelet if the kubelet has our
# configuration, and $generated to files that the kubelet and our timers have created. $wanted_data is checked for our data too,
# because `apply` rejects existing data, and a disk can outlive the operating system.
find_installed() {
  installed='' folders='' data='' own_units='' own_kubelet='' generated=''
  for revision; do
    lines
    for line in $(print_files "$state/revisions/$revision/index"); do
      index_fields
      case $type in
        d) folders=$folders$path$nl ;;
        f)
          case $path in /etc/kubernetes/*/*) case $nl$folders in *"$nl${path%/*}$nl"*) ;; *) folders=$folders${path%/*}$nl ;; esac ;; esac
          case $installed in *"$tab$path$nl"*) continue ;; esac
          [ ! -f "$root$path" ] && [ ! -L "$root$path" ] || installed=$installed$kind$tab$path$nl ;;
      esac
    done
  done
  words
  # the script shows that the keys are ours, and is removed after them
  if [ $# -gt 0 ] && [ -f "$root/etc/kubernetes/extend-certificates.sh" ]; then
    for path in $(extension_files); do
      case $installed in *"$tab/etc/$path$nl"*) continue ;; esac
      [ ! -f "$root/etc/$path" ] || installed=${installed}none$tab/etc/$path$nl
    done
  fi
  places=$nl
  manifest=/etc/kubernetes/manifests/etcd.yaml
  case $installed in *"$tab$manifest$nl"*) manifest= ;; esac
  # the data of a member whose manifest is not ours is kept
  if [ -n "$wanted_data" ] && { [ -z "$manifest" ] || [ ! -e "$root$manifest" ]; }; then
    ! is_our_data "$wanted_data" || places=$nl$wanted_data$nl
  fi
  find_data_dirs "$state"/revisions/[0-9]*/files/etc/kubernetes/manifests/etcd.*
  lines
  for place in $places; do
    words
    # the WAL may be in a different directory
    for entry in "$root$place"/member "$root$place"/*.wal; do
      [ ! -e "$entry" ] || { data=$data$place$nl && break; }
    done
  done
  lines
  for line in $installed; do
    case $line in
      *"$tab/etc/systemd/system/kubelet.service" | *"$tab/etc/systemd/system/"*/*) ;;
      *"$tab/etc/systemd/system/"*.service | *"$tab/etc/systemd/system/"*.timer) own_units=$own_units${line##*/}$nl ;;
    esac
  done
  words
  for file in "$units"/bootstrap-confirm.timer "$units"/bootstrap-confirm.service "$units"/bootstrap-recover.service \
    "$units"/bootstrap-user-data.service "$units"/bootstrap-etcd-data.service; do
    [ ! -f "$file" ] || own_units=$own_units${file##*/}$nl
  done
  for place in $METRICS; do
    [ ! -f "$root$place/etcd_backup.prom" ] || generated=$generated$root$place/etcd_backup.prom$nl
  done
  # those of a stopped API server
  for file in "$root"/etc/kubernetes/manifests/.*.bootstrap-new; do
    [ ! -f "$file" ] || generated=$generated$file$nl
  done
  set -- /var/lib/kubelet/config.yaml
  case $(print_files "$state"/revisions/[0-9]*/index) in *"$tab$1$nl"*) ;; *) return 0 ;; esac
  [ ! -e "$root$1" ] || case $installed in *"$tab$1$nl"*) ;; *) return 0 ;; esac # it was replaced by a different program
  own_kubelet=yes
  for file in "$root"/var/lib/kubelet/pki/kubelet* "$root"/var/lib/kubelet/*_manager_state; do
    [ ! -f "$file" ] && [ ! -L "$file" ] || generated=$generated$file$nl
  done
  # from the revisions, because an interrupted reset may have removed the installed file
  lines
  for place in $(words && root_dirs_in "$state"/revisions/[0-9]*/files/etc/systemd/system/kubelet.service.d/20-bootstrap.conf | sort -u); do
    for file in "$root$place/cpu_manager_state" "$root$place/memory_manager_state"; do
      [ ! -f "$file" ] || generated=$generated$file$nl
    done
  done
  words
}

# DIRECTORY: whether it contains the database of a cluster that `bootstrap` has managed, and no etcd uses it.
is_our_data() {
  grep -qsF /configmaps/kube-system/bootstrap "$root$1/member/snap/db" && ! is_in_use "$1"
}

is_in_use() (cd -- "$root$1" && has_etcd any)

# TOKEN pods|all|keep-data [ETCD_DATA_DIR]: removes everything that was installed, and nothing else. `pods` only removes the manifests. `all`
# removes the rest, the records last, so that an interrupted reset can be repeated. The suffix `+flannel` or `+cilium` also removes the pod
# network, and `+everywhere` after that means that all control-plane nodes are reset.
do_reset() {
  [ $# = 2 ] || [ $# = 3 ] || usage
  wanted_data=${3:-}
  begin_change "$1"
  roll_back_uncommitted reset 'this machine is reset'
  read_state
  # shellcheck disable=SC2086
  find_installed $current
  how=in-order short_grace=0
  case $2 in keep-data*) short_grace=5 ;; esac # that of etcd's manifest
  case $2 in *+everywhere) how=together && set -- "$1" "${2%+everywhere}" ;; esac
  case ${2%+*} in
    pods) remove_manifests ;;
    all | keep-data)
      [ -z "$own_kubelet" ] || end_kubelet
      case $own_kubelet,$2 in
        yes,*+flannel) remove_flannel ;;
        yes,*+cilium) remove_cilium || fail "$(describe_error 'the files of Cilium cannot be removed' "$root/etc")" ;;
      esac
      # systemctl fails for a unit whose file is gone
      remove_installed manifest && remove_units && remove_installed && reload_units && remove_generated ||
        fail "$(describe_error 'the installed files cannot be removed' "$root/etc")"
      case $nl$installed in *"${nl}runtime$tab"*) restart_runtime || say "containerd could not be restarted: $said" ;; esac
      [ "${2%+*}" = keep-data ] || remove_data || fail "$(describe_error "the etcd data cannot be removed" "$root/var/lib")"
      remove_folders
      unmount_images
      # sync before the records are removed
      try sync -f -- "$root/etc" "$root/var/lib" && remove_records ||
        fail "$(describe_error "$(shown "$state") cannot be removed" "$root/var/lib")" ;;
    *) usage ;;
  esac
}

# An API server with a shutdown delay leaves service before its etcd member stops. The other pods are not awaited.
remove_manifests() {
  if [ -n "$own_kubelet" ] && is_kubelet_waiting_for_api; then
    # it would terminate nothing; `end_kubelet` does
    systemd stop kubelet.service || fail "the kubelet cannot be stopped: $said"
  elif is_installed "$API_SERVER" && ! skip_useless_shutdown_delay "$how"; then
    for manifest in "$KUBE_VIP" "$API_SERVER"; do
      ! is_installed "$manifest" || try stop_pod "$manifest" || fail "the API server cannot be stopped: $said"
    done
  fi
  remove_installed manifest || fail "$(describe_error 'the manifests cannot be removed' "$root/etc")"
}

is_installed() { case $installed in *"$tab${1#"$root"}$nl"*) ;; *) return 1 ;; esac; }

# ['manifest']: removes all installed files, or only manifests.
remove_installed() {
  only=${1:-}
  set --
  lines
  for line in $installed; do
    case $line in "manifest$tab"*) ;; *) [ -z "$only" ] || continue ;; esac
    set -- "$@" "$root${line#*"$tab"}"
  done
  words
  [ $# = 0 ] || try rm -f -- "$@"
}

# Stops the kubelet and its pods, which nothing would manage without it.
end_kubelet() {
  ! find_tool systemctl || systemd --no-reload disable --now kubelet.service || case $said in
    *'does not exist'*) ;; # its package was removed
    *) fail "the kubelet cannot be stopped: $said" ;;
  esac
  # shellcheck disable=SC2086
  find_crictl && stop_containers && ids=$(crictl pods -q 2>/dev/null) && { [ -z "$ids" ] || try crictl rmp -f $ids; }
  pod_cgroups ''
  lines
  for group in $groups; do
    words
    ! has_processes "$group" || fail "pods still run here and cannot be stopped: restart this machine, then run the same command again"
  done
  words
}

# Stops them in parallel, which crictl does not. If the whole cluster ends, etcd and CoreDNS would only wait for their clients.
stop_containers() {
  # without /etc/crictl.yaml, crictl prints a warning
  running=$(crictl ps -q 2>/dev/null) || return 1
  waiting='' stopping=''
  [ "$how" = in-order ] || waiting=$(crictl ps -q --name '^(etcd|coredns)$' --label io.kubernetes.pod.namespace=kube-system 2>/dev/null)
  for id in $running; do
    case $waiting in *"$id"*) grace=$short_grace ;; *) grace=30 ;; esac
    crictl stop --timeout="$grace" "$id" >/dev/null 2>&1 &
    stopping="$stopping $!"
  done
  # shellcheck disable=SC2086 # words
  [ -z "$running" ] || wait $stopping || :
}

# In the next cluster, this node may get a different subnet. Pods would not start while the bridge has an address of the old one.
remove_flannel() {
  try remove_policy_rules || fail "the rules of NetworkPolicies cannot be removed ($said): restart this machine, then run the same command again"
  [ -f "$root/etc/cni/net.d/10-flannel.conflist" ] || return 0
  if find_program ip; then
    for link in cni0 flannel.1 flannel-v6.1; do "$tool" link delete "$link" 2>/dev/null; done
  fi
  try rm -rf -- "$root/run/flannel" "$root/var/lib/cni/flannel" "$root/var/lib/cni/networks/cbr0" \
    "$root/etc/cni/net.d/10-flannel.conflist" || fail "$(describe_error 'the files of flannel cannot be removed' "$root/etc")"
}

remove_units() {
  set --
  lines
  for line in $own_units; do set -- "$@" "$line"; done
  words
  if [ $# -gt 0 ] && find_tool systemctl; then systemd --no-reload disable --now "$@" || return 1; fi
  for line; do try rm -f -- "$units/$line" || return 1; done
}

reload_units() { [ -z "$own_units$own_kubelet" ] || ! find_tool systemctl || systemd daemon-reload; }

remove_generated() {
  lines
  # shellcheck disable=SC2086
  set -- $generated
  words
  [ $# = 0 ] || try rm -f -- "$@"
}

remove_data() {
  lines
  for place in $data; do
    words
    ! is_in_use "$place" || { said="an etcd that bootstrap has not started uses $place: stop it, or add --keep-data"; return 1; }
    try rm -rf -- "$root$place/member" "$root$place"/*.wal "$root$place"/*.tmp || return 1
  done
  words
}

# Removes empty directories.
remove_folders() {
  lines
  for line in $folders /etc/systemd/system/kubelet.service.d; do
    while [ ! -d "$root$line" ] || rmdir -- "$root$line" 2>/dev/null; do
      case $line in /etc/kubernetes/*) line=${line%/*} ;; *) break ;; esac
    done
  done
  words
}

# Repeats it if the lock was renewed at the same time.
remove_records() {
  try rm -rf -- "$state" || try rm -rf -- "$state"
}
