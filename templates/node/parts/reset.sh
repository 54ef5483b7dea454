# Uses: etcd-data compare facts pods transaction kubelet kubelet-dir apiserver manifests runtime rollback etcd-programs policy-rules cilium user-data

# [ETCD_DATA_DIR]: prints what `reset` would remove.
do_remains() {
  local line place size
  [ $# -le 1 ] || usage
  if [ -d "$STATE" ] || [ -n "${1:-}" ]; then
    read_state
    [ "$TX_STATE" != preparing ] || TX_TO=
    # shellcheck disable=SC2086
    find_installed "${1:-}" $CURRENT $TX_TO
    lines
    for line in $Installed; do printf 'file\t%s\n' "$line"; done
    for place in $Data_dirs; do
      size=$(du -sk -- "$ROOT$place" 2>/dev/null)
      printf 'data\t%s\t%s\n' "$place" "${size%%"$TAB"*}"
    done
    for line in $Own_units; do printf 'unit\t%s\n' "$line"; done
    words
    [ -z "$Own_kubelet" ] || do_kubelet
    [ ! -d "$STATE" ] || printf 'records\t%s\n' "$(shown "$STATE")"
  fi
  find_user_data
  lines
  for line in $Copies; do printf 'user-data\t%s\n' "$(shown "$line")"; done
  words
  [ -z "$Has_cloud_init" ] || printf 'cloud-init\n'
  printf 'end\n'
}

# DATA_DIR REVISION…: returns $Installed, their existing files (kind, tab, path); $Folders, which they have created or need; $Data_dirs of
# the etcd members that we have started; $Own_units of systemd; $Own_kubelet if the kubelet has our configuration; and $Generated, the
# files that the kubelet and our timers have created. DATA_DIR is checked for our data too,
# because `apply` rejects existing data, and a disk can outlive the operating system.
find_installed() {
  local wanted_data revision line file known manifest place entry config unfinished
  wanted_data=$1
  shift
  Installed='' Folders='' Data_dirs='' Own_units='' Own_kubelet='' Generated='' unfinished=''
  [ $# -gt 0 ] || unfinished=$(unfinished_revision)
  [ -z "$unfinished" ] || set -- "$unfinished"
  for revision; do
    lines
    for line in $(print_files "$STATE/revisions/$revision/index"); do
      index_fields "$line"
      case $Type in
        d) Folders=$Folders$Path$NL ;;
        f)
          case $Path in /etc/kubernetes/*/*) case $NL$Folders in *"$NL${Path%/*}$NL"*) ;; *) Folders=$Folders${Path%/*}$NL ;; esac ;; esac
          case $Installed in *"$TAB$Path$NL"*) continue ;; esac
          if [ -n "$unfinished" ]; then
            set_hidden "$Path"
            [ ! -f "$ROOT$Hidden" ] || Installed=${Installed}none$TAB$Hidden$NL
            # a file that it has not replaced yet is not ours
            case $(sums "$ROOT$Path" 2>/dev/null) in "$Sha "*) ;; *) continue ;; esac
          fi
          [ ! -f "$ROOT$Path" ] && [ ! -L "$ROOT$Path" ] || Installed=$Installed$Kind$TAB$Path$NL ;;
      esac
    done
  done
  words
  # the script shows that the keys are ours, and is removed after them
  if [ $# -gt 0 ] && [ -f "$ROOT/etc/kubernetes/extend-certificates.sh" ]; then
    for file in $(extension_files); do
      case $Installed in *"$TAB/etc/$file$NL"*) continue ;; esac
      [ ! -f "$ROOT/etc/$file" ] || Installed=${Installed}none$TAB/etc/$file$NL
    done
  fi
  known=$NL
  manifest=/etc/kubernetes/manifests/etcd.yaml
  case $Installed in *"$TAB$manifest$NL"*) manifest= ;; esac
  # the data of a member whose manifest is not ours is kept
  if [ -n "$wanted_data" ] && { [ -z "$manifest" ] || [ ! -e "$ROOT$manifest" ]; }; then
    ! is_our_data "$wanted_data" || known=$NL$wanted_data$NL
  fi
  find_data_dirs "$known" "$STATE"/revisions/[0-9]*/files/etc/kubernetes/manifests/etcd.*
  lines
  for place in $Places; do
    words
    # the WAL may be in a different directory
    for entry in "$ROOT$place"/member "$ROOT$place"/*.wal; do
      [ ! -e "$entry" ] || { Data_dirs=$Data_dirs$place$NL && break; }
    done
  done
  lines
  for line in $Installed; do
    case $line in
      *"$TAB/etc/systemd/system/kubelet.service" | *"$TAB/etc/systemd/system/"*/*) ;;
      *"$TAB/etc/systemd/system/"*.service | *"$TAB/etc/systemd/system/"*.timer) Own_units=$Own_units${line##*/}$NL ;;
    esac
  done
  words
  for file in "$UNITS"/bootstrap-confirm.timer "$UNITS"/bootstrap-confirm.service "$UNITS"/bootstrap-recover.service \
    "$UNITS"/bootstrap-user-data.service "$UNITS"/bootstrap-etcd-data.service "$UNITS"/bootstrap-upkeep.service; do
    [ ! -f "$file" ] || Own_units=$Own_units${file##*/}$NL
  done
  for place in $METRICS; do
    [ ! -f "$ROOT$place/etcd_backup.prom" ] || Generated=$Generated$ROOT$place/etcd_backup.prom$NL
  done
  # those of a stopped API server
  for file in "$ROOT"/etc/kubernetes/manifests/.*.bootstrap-new; do
    [ ! -f "$file" ] || Generated=$Generated$file$NL
  done
  config=/var/lib/kubelet/config.yaml
  case $(print_files "$STATE"/revisions/[0-9]*/index ${unfinished:+"$STATE/revisions/$unfinished/index"}) in *"$TAB$config$NL"*) ;; *) return 0 ;; esac
  [ ! -e "$ROOT$config" ] || case $Installed in *"$TAB$config$NL"*) ;; *) return 0 ;; esac # it was replaced by a different program
  Own_kubelet=yes
  for file in "$ROOT"/var/lib/kubelet/pki/kubelet* "$ROOT"/var/lib/kubelet/*_manager_state; do
    [ ! -f "$file" ] && [ ! -L "$file" ] || Generated=$Generated$file$NL
  done
  # from the revisions, because an interrupted reset may have removed the installed file
  lines
  for place in $(words && root_dirs_in "$STATE"/revisions/[0-9]*/files/etc/systemd/system/kubelet.service.d/20-bootstrap.conf | sort -u); do
    for file in "$ROOT$place/cpu_manager_state" "$ROOT$place/memory_manager_state"; do
      [ ! -f "$file" ] || Generated=$Generated$file$NL
    done
  done
  words
}

# DIRECTORY: whether it contains the database of a cluster that `bootstrap` has managed, and no etcd uses it.
is_our_data() {
  grep -qsF /configmaps/kube-system/bootstrap "$ROOT$1/member/snap/db" && ! is_in_use "$1"
}

is_in_use() (cd -- "$ROOT$1" && has_etcd any)

# TOKEN pods|all|keep-data [ETCD_DATA_DIR]: removes everything that was installed, and nothing else. `pods` only removes the manifests. `all`
# removes the rest, the records last, so that an interrupted reset can be repeated. The suffix `+flannel` or `+cilium` also removes the pod
# network, and `+everywhere` after that means that all control-plane nodes are reset.
do_reset() {
  local what how short_grace
  [ $# = 2 ] || [ $# = 3 ] || usage
  begin_change "$1"
  roll_back_uncommitted reset 'this machine is reset'
  read_state
  # shellcheck disable=SC2086
  find_installed "${3:-}" $CURRENT
  what=${2%+everywhere} how=in-order short_grace=0
  [ "$what" = "$2" ] || how=together
  case $what in keep-data*) short_grace=5 ;; esac # that of etcd's manifest
  case ${what%+*} in
    pods) remove_manifests "$Installed" "$how" "$Own_kubelet" ;;
    all | keep-data)
      # first, because after a reboot it could install the node again
      remove_user_data || fail "$(describe_error 'the copies of the user-data cannot be removed' "$ROOT/etc")"
      [ -z "$Own_kubelet" ] || end_kubelet "$how" "$short_grace"
      case $Own_kubelet,$what in
        yes,*+flannel) remove_flannel ;;
        yes,*+cilium) remove_cilium || fail "$(describe_error 'the files of Cilium cannot be removed' "$ROOT/etc")" ;;
      esac
      # systemctl fails for a unit whose file is gone
      remove_installed "$Installed" manifest && remove_units "$Own_units" && remove_installed "$Installed" &&
        { [ -z "$Own_units$Own_kubelet" ] || reload_units; } && remove_files "$Generated" ||
        fail "$(describe_error 'the installed files cannot be removed' "$ROOT/etc")"
      case $NL$Installed in *"${NL}runtime$TAB"*) restart_runtime || say "containerd could not be restarted: $Said" ;; esac
      [ "${what%+*}" = keep-data ] || remove_data "$Data_dirs" || fail "$(describe_error "the etcd data cannot be removed" "$ROOT/var/lib")"
      remove_folders "$Folders"
      unmount_images
      # sync before the records are removed
      try sync -f -- "$ROOT/etc" "$ROOT/var/lib" && remove_records ||
        fail "$(describe_error "$(shown "$STATE") cannot be removed" "$ROOT/var/lib")" ;;
    *) usage ;;
  esac
}

# TOKEN FILE…
do_delete_snapshots() {
  local file
  [ $# -ge 1 ] || usage
  begin_change "$1"
  shift
  for file; do try rm -f -- "$ROOT$file" || fail "$file cannot be deleted: $Said"; done
}

# INSTALLED HOW OWN_KUBELET. An API server with a shutdown delay leaves service before its etcd member stops. The other pods are not
# awaited.
remove_manifests() {
  local manifest
  if [ -n "$3" ] && is_kubelet_waiting_for_api; then
    # it would terminate nothing; `end_kubelet` does
    systemd stop kubelet.service || fail "the kubelet cannot be stopped: $Said"
  elif is_installed "$1" "$API_SERVER" && ! skip_useless_shutdown_delay "$2"; then
    for manifest in "$KUBE_VIP" "$API_SERVER"; do
      ! is_installed "$1" "$manifest" || try stop_pod "$manifest" || fail "the API server cannot be stopped: $Said"
    done
  fi
  remove_installed "$1" manifest || fail "$(describe_error 'the manifests cannot be removed' "$ROOT/etc")"
}

# INSTALLED FILE
is_installed() { case $1 in *"$TAB${2#"$ROOT"}$NL"*) ;; *) return 1 ;; esac; }

# INSTALLED ['manifest']: removes all installed files, or only manifests.
remove_installed() {
  local files only line
  files=$1 only=${2:-}
  set --
  lines
  for line in $files; do
    case $line in "manifest$TAB"*) ;; *) [ -z "$only" ] || continue ;; esac
    set -- "$@" "$ROOT${line#*"$TAB"}"
  done
  words
  [ $# = 0 ] || try rm -f -- "$@"
}

# HOW GRACE: stops the kubelet and its pods, which nothing would manage without it.
end_kubelet() {
  local ids group
  ! find_tool systemctl || systemd --no-reload disable --now kubelet.service || case $Said in
    *'does not exist'*) ;; # its package was removed
    *) fail "the kubelet cannot be stopped: $Said" ;;
  esac
  # shellcheck disable=SC2086
  find_crictl && stop_containers "$@" && ids=$(crictl pods -q 2>/dev/null) && { [ -z "$ids" ] || try crictl rmp -f $ids; }
  pod_cgroups ''
  lines
  for group in $Groups; do
    words
    ! has_processes "$group" || fail "pods still run here and cannot be stopped: restart this machine, then run the same command again"
  done
  words
}

# in-order|together GRACE: stops them in parallel, which crictl does not. If the whole cluster ends, etcd and CoreDNS would only wait for
# their clients, so they get only GRACE seconds.
stop_containers() {
  local running waiting stopping id grace
  # without /etc/crictl.yaml, crictl prints a warning
  running=$(crictl ps -q 2>/dev/null) || return 1
  waiting='' stopping=''
  [ "$1" = in-order ] || waiting=$(crictl ps -q --name '^(etcd|coredns)$' --label io.kubernetes.pod.namespace=kube-system 2>/dev/null)
  for id in $running; do
    case $waiting in *"$id"*) grace=$2 ;; *) grace=30 ;; esac
    crictl stop --timeout="$grace" "$id" >/dev/null 2>&1 &
    stopping="$stopping $!"
  done
  # shellcheck disable=SC2086 # words
  [ -z "$running" ] || wait $stopping || :
}

# In the next cluster, this node may get a different subnet. Pods would not start while the bridge has an address of the old one.
remove_flannel() {
  local link
  try remove_policy_rules || fail "the rules of NetworkPolicies cannot be removed ($Said): restart this machine, then run the same command again"
  [ -f "$ROOT/etc/cni/net.d/10-flannel.conflist" ] || return 0
  if find_program ip; then
    for link in cni0 flannel.1 flannel-v6.1; do "$Tool" link delete "$link" 2>/dev/null; done
  fi
  try rm -rf -- "$ROOT/run/flannel" "$ROOT/var/lib/cni/flannel" "$ROOT/var/lib/cni/networks/cbr0" \
    "$ROOT/etc/cni/net.d/10-flannel.conflist" || fail "$(describe_error 'the files of flannel cannot be removed' "$ROOT/etc")"
}

# UNITS, one in each line, like the arguments of the next functions.
remove_units() {
  local line
  lines
  # shellcheck disable=SC2086
  set -- $1
  words
  if [ $# -gt 0 ] && find_tool systemctl; then systemd --no-reload disable --now "$@" || return 1; fi
  for line; do try rm -f -- "$UNITS/$line" || return 1; done
}

reload_units() { ! find_tool systemctl || systemd daemon-reload; }

remove_files() {
  lines
  # shellcheck disable=SC2086
  set -- $1
  words
  [ $# = 0 ] || try rm -f -- "$@"
}

remove_data() {
  local place
  lines
  for place in $1; do
    words
    ! is_in_use "$place" || { Said="an etcd that bootstrap has not started uses $place: stop it, or add --keep-data"; return 1; }
    try rm -rf -- "$ROOT$place/member" "$ROOT$place"/*.wal "$ROOT$place"/*.tmp || return 1
  done
  words
}

# Removes empty directories.
remove_folders() {
  local line
  lines
  for line in $1 /etc/systemd/system/kubelet.service.d; do
    while [ ! -d "$ROOT$line" ] || rmdir -- "$ROOT$line" 2>/dev/null; do
      case $line in /etc/kubernetes/*) line=${line%/*} ;; *) break ;; esac
    done
  done
  words
}

# Repeats it if the lock was renewed at the same time.
remove_records() {
  try rm -rf -- "$STATE" || try rm -rf -- "$STATE"
}
