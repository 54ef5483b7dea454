# Uses: pods transaction kubelet-dir

# ACTION: returns $Rank; each action includes the ones before it.
set_rank() {
  case $1 in none) Rank=0 ;; restart) Rank=1 ;; reload) Rank=2 ;; start) Rank=3 ;; *) usage ;; esac
}

tell_kubelet() {
  case $1 in
    none) ;;
    restart) restart_kubelet ;;
    reload) systemd daemon-reload && restart_kubelet ;;
    # a running kubelet has to restart, too
    start) { was_disabled || enable_kubelet; } && systemd daemon-reload && restart_kubelet ;;
  esac
}

# systemd 252 and 255 keep NRestarts if the unit is restarted between two crashes, so a repaired kubelet would seem to keep exiting.
restart_kubelet() {
  systemd restart kubelet.service || return 1
  systemd show -p NRestarts kubelet.service
  case $Said in *NRestarts=[1-9]*) systemd reset-failed kubelet.service || : ;; esac
}

# Whether the user has disabled the kubelet. It is normal before the first revision, and after `leave`.
was_disabled() {
  [ -f "$STATE/current" ] && [ ! -f "$STATE/left" ] && ! systemd is-enabled kubelet.service && [ "$Said" = disabled ]
}

enable_kubelet() { systemd --no-reload enable kubelet.service && rm -f -- "$STATE/left"; }

# The kubelet writes its state again until it has stopped. The caller starts it.
remove_stale_state() {
  local file
  [ -f "$TX/stale" ] && [ "$TX_ACTION" != none ] || return 0
  [ -n "$AT_BOOT" ] || systemd stop kubelet.service || return 1
  while IFS= read -r file; do
    case $file in
      */pods) [ -n "$AT_BOOT" ] || stop_detached_pods "$ROOT$file" </dev/null ;;
      ?*) rm -f -- "$ROOT$file" ;;
    esac
  done <"$TX/stale"
}

# DIRECTORY: stops the pods that have volumes there, unless the kubelet will use it. A drain leaves the pods of DaemonSets, whose tokens
# would expire. The kubelet starts them again with new volumes.
stop_detached_pods() (
  local dir
  words
  # shellcheck disable=SC3013 # POSIX since 2024
  [ ! "$1" -ef "$ROOT$(kubelet_dir "$ROOT")/pods" ] || exit 0
  for dir in "$1"/*; do
    set -- "$dir"/volumes/*/*
    [ ! -e "$1" ] || stop_sandbox "${dir##*/}" >/dev/null 2>&1 &
  done
  wait
)

# UID of a pod.
stop_sandbox() {
  local id group pod_process
  if find_crictl; then
    for id in $(crictl ps -q --label "io.kubernetes.pod.uid=$1"); do crictl stop --timeout 10 "$id"; done
    for id in $(crictl pods -q --label "io.kubernetes.pod.uid=$1"); do crictl stopp "$id"; done
    return
  fi
  # systemd writes _ for -
  pod_cgroups "$1"
  [ -n "$Groups" ] || pod_cgroups "$(printf '%s' "$1" | tr - _)"
  for group in $Groups; do
    cat -- "$group"/*/cgroup.procs | while read -r pod_process; do [ "$pod_process" = 0 ] || kill -KILL "$pod_process"; done
  done
}

# For a rollback. At boot, the kubelet starts later anyway. A kubelet that the revision has started keeps running.
tell_kubelet_back() {
  [ "$1" = start ] || remove_stale_state || return 1
  case $1${AT_BOOT:+-at-boot} in
    none*) ;;
    restart-at-boot) ;;
    *-at-boot | start) ! find_tool systemctl || systemd daemon-reload ;;
    *) tell_kubelet "$1" ;;
  esac
}

# Whether it terminates pods whose manifests are removed. Without systemd this is unknown, so yes is assumed.
is_kubelet_active() {
  find_tool systemctl || return 0
  case $("$Tool" show -p ActiveState kubelet.service 2>/dev/null) in *ActiveState=active*) ;; *) return 1 ;; esac
}

# Whether it has not reached an API server since its start, as after a power failure. Until then it terminates no pod (pkg/kubelet,
# deletePod). Its log shows this (pkg/kubelet/config/apiserver.go). Fails if the log cannot be read.
is_kubelet_waiting_for_api() {
  local invocation logged
  find_tool systemctl && invocation=$("$Tool" show -p InvocationID kubelet.service 2>/dev/null) && find_tool journalctl || return 1
  logged=$(timeout 3 "$Tool" -q -o cat -g 'atching apiserver' "_SYSTEMD_INVOCATION_ID=${invocation#*=}" 2>/dev/null) || return 1
  case $logged in *'Watching apiserver'*) return 1 ;; *'before watching apiserver'*) ;; *) return 1 ;; esac
}

# The kubelet renews its client certificate only if this is a link, and fails permanently if it is a file (client-go,
# certificate_store.go). Earlier releases install a file.
link_kubelet_identity() {
  local kept
  [ -f "$KUBELET_IDENTITY" ] && [ ! -L "$KUBELET_IDENTITY" ] || return 0
  kept=${KUBELET_IDENTITY%-current.pem}-bootstrap.pem
  set_hidden "$KUBELET_IDENTITY"
  try rm -f -- "$kept" "$Hidden" || return 1
  # a copy: the `mv` of uutils (Ubuntu 25.10 and later) does not replace a file with a symbolic link to a hard link of it
  try cp -pT -- "$KUBELET_IDENTITY" "$kept" || return 1
  try sync -- "$kept" && try ln -sT -- "${kept##*/}" "$Hidden" && try sync -- "${KUBELET_IDENTITY%/*}" &&
    try mv -fT -- "$Hidden" "$KUBELET_IDENTITY" && try sync -- "${KUBELET_IDENTITY%/*}"
}

# Prints the kubelet's own client certificate, but never the key in the same file.
do_kubelet_identity() {
  local block line
  [ $# = 0 ] || usage
  [ -e "$KUBELET_IDENTITY" ] || return 0
  [ -f "$KUBELET_IDENTITY" ] && [ -r "$KUBELET_IDENTITY" ] || fail "$(shown "$KUBELET_IDENTITY"): is missing, not a file, or not readable"
  block=
  while IFS= read -r line || [ -n "$line" ]; do
    case $line in
      '-----BEGIN CERTIFICATE-----') block=$line ;;
      '-----BEGIN '*) block= ;;
      '-----END CERTIFICATE-----') [ -z "$block" ] || printf '%s\n' "$block$NL$line"; block= ;;
      *) [ -z "$block" ] || block=$block$NL$line ;;
    esac
  done <"$KUBELET_IDENTITY"
}

# TOKEN: the kubelet replaces its own client certificate by the installed one. This also works before a commit, because health checks fail
# with an expired certificate. If the kubelet was killed while it renewed its certificate, it may return to `kubelet-client-updated.pem`;
# running the same command again removes that.
do_renew_kubelet() {
  local file text
  [ $# = 1 ] || usage
  begin_change "$1"
  [ "$TX_STATE" != placing ] || refuse "revision $TX_TO is only partly installed on this node; install it again"
  for file in kubelet.conf pki/kubelet/client.crt pki/kubelet/client.key; do
    [ -f "$ROOT/etc/kubernetes/$file" ] ||
      refuse "/etc/kubernetes/$file is missing: the kubelet would have no certificate; apply first"
  done
  text=$(cat -- "$ROOT/etc/kubernetes/kubelet.conf") || fail '/etc/kubernetes/kubelet.conf cannot be read'
  case $text in
    *"${KUBELET_IDENTITY##*/}"*) refuse "/etc/kubernetes/kubelet.conf names $(shown "$KUBELET_IDENTITY") itself; apply first" ;;
  esac
  if [ -d "${KUBELET_IDENTITY%/*}" ]; then
    try rm -f -- "$KUBELET_IDENTITY" && try sync -- "${KUBELET_IDENTITY%/*}" ||
      fail "$(describe_error "$(shown "$KUBELET_IDENTITY") cannot be removed" "${KUBELET_IDENTITY%/*}")"
  fi
  tell_kubelet restart || fail "$(shown "$KUBELET_IDENTITY") was removed, but the kubelet could not be restarted: $Said"
}

# TOKEN CERTIFICATE: the kubelet requests a new serving certificate.
do_renew_serving() {
  case ${2:-} in /*/kubelet-server-current.pem) ;; *) usage ;; esac
  begin_change "$1"
  [ "$TX_STATE" != placing ] || refuse "revision $TX_TO is only partly installed on this node; install it again"
  try rm -f -- "$ROOT$2" || fail "$2 cannot be removed: $Said"
  tell_kubelet restart || fail "$2 was removed, but the kubelet could not be restarted: $Said"
}
