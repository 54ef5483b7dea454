# crictl and its container runtime, after `find_crictl`. Without an endpoint, it uses its own default.
CRICTL='' ENDPOINT=''

# Prints the pods that have run here, according to their logs: name (outside kube-system NAMESPACE/NAME), UID, containers and their
# restarts.
do_pods() {
  local dir container pod namespace
  for dir in "$ROOT"/var/log/pods/*_*_*/*/; do
    [ -d "$dir" ] || continue
    dir=${dir%/}
    attempts "$dir"
    container=${dir##*/}
    pod=${dir%/*}
    pod=${pod##*/}
    namespace=${pod%%_*}/
    pod=${pod#*_}
    printf 'pod\t%s\t%s\t%s\t%s\n' "${namespace#kube-system/}${pod%%_*}" "${pod#*_}" "$container" "$Attempt"
  done
}

# How Go, klog, cobra and etcd report the error with which a process exits.
FATAL=' [FP] (flag provided but not defined: |panic: |fatal error: |Error: |F[0-9]{4} |E[0-9]{4} .*"command failed"|\{"level":"(fatal|panic)")'

# POD LINES [fatal]; always succeeds. POD includes the node's name: etcd-cp1, default/static-web-cp1. With `fatal`, the last lines come after
# the first one that reports a panic or a fatal error, because a stack trace or a list of flags can follow that.
do_logs() {
  local count which pod newest before
  is_number "${2:-}" || usage
  if [ "$1" = kubelet ]; then
    ! find_tool journalctl || "$Tool" --no-pager -o cat -u kubelet -n "$2" 2>/dev/null
    exit 0
  fi
  if [ "$1" = journal ]; then
    ! find_tool journalctl || {
      "$Tool" --no-pager -o short-iso -u containerd -u crio -u 'bootstrap-*' -n "$2"
      "$Tool" --no-pager -o short-iso -k -p warning -n 200
    } 2>/dev/null
    exit 0
  fi
  count=$2 which=${3:-}
  case $1 in */*) pod=${1%%/*}_${1#*/} ;; *) pod=kube-system_$1 ;; esac
  set -- "$ROOT/var/log/pods/${pod}_"*/*/*.log
  # shellcheck disable=SC2012 # newest first, which no glob does; the names are those of the container runtime
  newest=$(ls -1t -- "$@" 2>/dev/null | head -n 1)
  [ -n "$newest" ] || exit 0
  # include the previous restart: a container that crashes has often not logged anything yet
  set -- "${newest%/*}"/*.log
  # shellcheck disable=SC2012
  before=$(ls -1t -- "$@" 2>/dev/null | head -n 2 | tail -n 1)
  [ "$before" != "$newest" ] || before=
  # of the previous run only if this one has just begun, which has changed the directory
  [ "$which" != fatal ] || grep -aE -m 1 "$FATAL" -- "$newest" || {
    [ -z "$before" ] || [ $(($(date +%s) - $(stat -L -c %Y -- "${newest%/*}"))) -gt 15 ] || grep -aE -m 1 "$FATAL" -- "$before"
  } 2>/dev/null
  cat -- ${before:+"$before"} "$newest" 2>/dev/null | tail -n "$count"
  exit 0
}

# POD LINES current|previous [CONTAINER]: prints the end of each container's log, after a line with the container, the pod's UID, the
# number of restarts and the log's size. If standard input has such a line for a container, only what was added after that size is
# printed.
do_container_logs() {
  local after count which only pod dir logs container log size heading start
  [ $# -ge 3 ] && is_number "$2" || usage
  after=$NL$(cat)$NL
  count=$2 which=$3 only=${4:-}
  case $1 in */*) pod=${1%%/*}_${1#*/} ;; *) pod=kube-system_$1 ;; esac
  set -- "$ROOT/var/log/pods/${pod}_"*/*/*.log
  # shellcheck disable=SC2012
  dir=$(ls -1t -- "$@" 2>/dev/null | head -n 1)
  [ -n "$dir" ] || return 0
  dir=${dir%/*/*}
  for logs in "$dir"/*/; do
    logs=${logs%/}
    container=${logs##*/}
    [ -z "$only" ] || [ "$only" = "$container" ] || continue
    attempts "$logs"
    [ "$which" = current ] || attempts "$logs" "$Attempt"
    log=$logs/$Attempt.log
    size=$(stat -L -c %s -- "$log" 2>/dev/null) || continue
    heading=container$TAB$container$TAB${dir##*_}$TAB$Attempt$TAB
    printf '%s%s\n' "$heading" "$size"
    start=${after#*"$NL$heading"}
    if [ "$after" = "$NL$NL" ]; then
      head -c "$size" -- "$log" | tail -n "$count"
    elif [ "$start" = "$after" ] || [ "${start%%"$NL"*}" -gt "$size" ]; then
      head -c "$size" -- "$log" # the container has restarted, or its log was rotated
    else
      start=${start%%"$NL"*}
      tail -c "+$((start + 1))" -- "$log" | head -c "$((size - start))"
    fi
    printf '\n'
  done
}

# DIRECTORY of a container's logs [BELOW]: returns $Attempt, the number of the last log, or of the last one before BELOW (-1: none).
attempts() {
  local log
  Attempt=${2:+-1}
  Attempt=${Attempt:-0}
  for log in "$1"/*.log; do
    log=${log##*/}
    log=${log%.log}
    is_number "$log" && [ "$log" -gt "$Attempt" ] && [ "$log" -lt "${2:-1000000000}" ] && Attempt=$log
  done
}

# Prints pods and containers according to crictl or, if that fails, according to cgroups. The last line `source` is the valid one.
do_runtime() {
  local problem
  [ $# = 0 ] || usage
  problem=
  if find_crictl; then
    exec 3>&1
    printf 'source\tcrictl\npods\n'
    # stderr goes to $Said, stdout to the caller
    if Said=$(crictl pods -o json 2>&1 >&3) && printf '\ncontainers\n' && Said=$(crictl ps -a -o json 2>&1 >&3); then
      printf '\nend\n'
      return
    fi
    problem=$(one_line "${Said##*"$NL"}")
    problem=${problem:-it failed without a message}
    printf '\n'
  fi
  pod_cgroups ''
  printf 'source\t%s\t%s\n' "$Source" "$problem"
  print_running_pods "$Groups"
  printf 'end\n'
}

# UID…: prints the last exited containers of these pods according to crictl, or nothing without it.
do_ends() {
  local uid id
  [ $# -gt 0 ] || usage
  if find_crictl; then
    for uid; do
      for id in $(crictl ps -a -q --state exited --label "io.kubernetes.pod.uid=$uid" 2>/dev/null); do
        printf '\ncontainer\t%s\n' "$uid"
        crictl inspect -q -o json "$id" 2>/dev/null
      done
    done
  fi
  printf '\nend\n'
}

# Reads one line each of the old and the new CA certificate. Prints `both` if a file in the volumes of pods contains both, and `old` if one
# lacks the new CA.
do_pod_cas() {
  local old fresh pods file
  [ $# = 0 ] && read -r old && read -r fresh || usage
  pods=$ROOT/var/lib/kubelet/pods
  grep -rlsF -e "$old" -- "$pods"/*/volumes/kubernetes.io~projected "$pods"/*/volumes/kubernetes.io~configmap \
    "$pods"/*/volumes/kubernetes.io~secret | while IFS= read -r file; do
    if grep -qsF -e "$fresh" -- "$file"; then echo both; else echo old; fi
  done | sort -u
  printf 'time\t%s\n' "$(date +%s)"
}

# Whether crictl exists. Sets $CRICTL, and $ENDPOINT to the kubelet's container runtime.
find_crictl() {
  local line
  ENDPOINT=
  PATH=$PATH:/opt/bin # if /usr is read-only
  find_program crictl || return 1
  CRICTL=$Tool
  [ -r "$ROOT/var/lib/kubelet/config.yaml" ] || return 0
  while IFS= read -r line || [ -n "$line" ]; do
    case $line in containerRuntimeEndpoint:*) ENDPOINT=${line#*:} ;; esac
  done <"$ROOT/var/lib/kubelet/config.yaml"
  ENDPOINT=$(printf '%s' "${ENDPOINT%% #*}" | tr -d " \"'\t\r")
}

crictl() { "$CRICTL" --timeout="$((10 * ${BOOTSTRAP_TIMEOUT_FACTOR:-1}))s" ${ENDPOINT:+--runtime-endpoint="$ENDPOINT"} "$@"; }

# CGROUPS. The kubelet creates a cgroup for each pod, named after its UID, and the runtime one in it for each container
# (pkg/kubelet/cm/pod_container_manager_linux.go). With cgroup v1, there is one for each controller.
print_running_pods() {
  local uids group uid
  uids=' '
  lines
  for group in $1; do
    words
    uid=${group##*/}
    uid=${uid##*pod}
    uid=$(printf '%s' "${uid%.slice}" | tr _ -)
    case $uids in *" $uid "*) continue ;; esac
    has_processes "$group" || continue
    uids="$uids$uid "
    print_pod "$group" "$uid"
  done
  words
}

# CGROUP UID: prints that pod and its containers. Names come from the log directories of pods and containers, and container
# IDs from the kubelet's links to the logs (pkg/kubelet/kuberuntime, legacy.go).
print_pod() {
  local ids group id dir pod namespace logs container condition link
  ids=' '
  for group in "$1"/*/; do
    group=${group%/}
    has_processes "$group" || continue
    id=${group##*/}
    case $id in crio-conmon-*) continue ;; esac
    id=${id%.scope}
    ids="$ids${id##*-} "
  done
  for dir in "$ROOT"/var/log/pods/*_*_"$2"/; do
    [ -d "$dir" ] || continue
    dir=${dir%/}
    pod=${dir##*/}
    namespace=${pod%%_*}
    pod=${pod#*_}
    pod=${pod%_*}
    printf 'pod\t%s\t%s\t%s\n' "$namespace" "$pod" "$2"
    for logs in "$dir"/*/; do
      [ -d "$logs" ] || continue
      logs=${logs%/}
      container=${logs##*/}
      attempts "$logs"
      condition=unknown id=
      for link in "$ROOT/var/log/containers/${pod}_${namespace}_$container"-*.log; do
        link=${link##*"_$container-"}
        link=${link%.log}
        case $link in *[!0-9a-f]* | '') continue ;; esac
        case $ids in *" $link "*) condition=running id=$link && break ;; esac
        condition=exited id=$link
      done
      printf 'container\t%s\t%s\t%s\t%s\n' "$container" "$id" "$condition" "$Attempt"
    done
  done
}

# UID or '' for all: returns $Groups, the cgroups of pods, and $Source: `cgroup` or `none`.
pod_cgroups() {
  local top group
  Source=none Groups=
  for top in "$ROOT"/sys/fs/cgroup/kubepods "$ROOT"/sys/fs/cgroup/*kubepods.slice "$ROOT"/sys/fs/cgroup/*/kubepods \
    "$ROOT"/sys/fs/cgroup/*/*kubepods.slice "$ROOT"/sys/fs/cgroup/*/*/*kubepods.slice; do
    [ -d "$top" ] || continue
    Source=cgroup
    for group in "$top"/pod"$1"* "$top"/*-pod"$1"* "$top"/*/pod"$1"* "$top"/*/*-pod"$1"*; do
      [ ! -d "$group" ] || Groups=$Groups$group$NL
    done
  done
}

# CGROUP: whether a process runs in it or below it.
has_processes() {
  local key value file
  if [ -f "$1/cgroup.events" ]; then
    while read -r key value; do
      [ "$key$value" != populated1 ] || return 0
    done <"$1/cgroup.events"
    return 1
  fi
  for file in "$1"/cgroup.procs "$1"/*/cgroup.procs "$1"/*/*/cgroup.procs; do
    [ ! -f "$file" ] || ! read -r _ <"$file" || return 0
  done
  return 1
}

# MANIFEST: returns $Pod, the UID of its running pod or '', and $Nearest, its log directory. Parses only YAML as `bootstrap` writes it.
pod_of() {
  local name namespace entry logs uid
  Pod='' Nearest='' name='' namespace=default
  [ -f "$1" ] || return 0
  while IFS= read -r entry; do
    case $entry in
      '  name: '*) name=${entry#*: } ;;
      '  namespace: '*) namespace=${entry#*: } ;;
      spec:*) break ;;
    esac
  done <"$1"
  name=${name#\"}
  for logs in "$ROOT/var/log/pods/${namespace}_${name%\"}"-*; do
    uid=${logs##*_}
    case $uid in *[!0-9a-f]* | '') continue ;; esac # the UID of a static pod is a hash
    # prefer web-cp1 to web-cp1-two-cp1
    [ -z "$Nearest" ] || [ "${#logs}" -le "${#Nearest}" ] || continue
    pod_cgroups "$uid"
    [ -z "$Groups" ] || Pod=$uid Nearest=$logs
  done
}

# UID NAME: returns $Process, the ID of that program in that pod.
find_process() {
  local group name
  [ -n "$1" ] || return 1
  pod_cgroups "$1"
  lines
  for group in $Groups; do
    words
    # shellcheck disable=SC2013 # each line is a process ID
    for Process in $(cat -- "$group"/cgroup.procs "$group"/*/cgroup.procs 2>/dev/null); do
      { read -r name <"/proc/$Process/comm"; } 2>/dev/null && [ "$name" = "$2" ] && return 0
    done
  done
  words
  return 1
}
