# Prints the pods that have run here, according to their logs: name (outside kube-system NAMESPACE/NAME), UID, containers and their
# restarts.
do_pods() {
  for dir in "$root"/var/log/pods/*_*_*/*/; do
    [ -d "$dir" ] || continue
    dir=${dir%/}
    attempts "$dir"
    container=${dir##*/}
    pod=${dir%/*}
    pod=${pod##*/}
    namespace=${pod%%_*}/
    pod=${pod#*_}
    printf 'pod\t%s\t%s\t%s\t%s\n' "${namespace#kube-system/}${pod%%_*}" "${pod#*_}" "$container" "$attempt"
  done
}

# How Go, klog, cobra and etcd report the error with which a process exits.
FATAL=' [FP] (flag provided but not defined: |panic: |fatal error: |Error: |F[0-9]{4} |E[0-9]{4} .*"command failed"|\{"level":"(fatal|panic)")'

# POD LINES [fatal]; always succeeds. POD includes the node's name: etcd-cp1, default/static-web-cp1. With `fatal`, the last lines come after
# the first one that reports a panic or a fatal error, because a stack trace or a list of flags can follow that.
do_logs() {
  is_number "${2:-}" || usage
  if [ "$1" = kubelet ]; then
    ! find_tool journalctl || "$tool" --no-pager -o cat -u kubelet -n "$2" 2>/dev/null
    exit 0
  fi
  if [ "$1" = journal ]; then
    ! find_tool journalctl || {
      "$tool" --no-pager -o short-iso -u containerd -u crio -u 'bootstrap-*' -n "$2"
      "$tool" --no-pager -o short-iso -k -p warning -n 200
    } 2>/dev/null
    exit 0
  fi
  lines=$2 which=${3:-}
  case $1 in */*) pod=${1%%/*}_${1#*/} ;; *) pod=kube-system_$1 ;; esac
  set -- "$root/var/log/pods/${pod}_"*/*/*.log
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
  cat -- ${before:+"$before"} "$newest" 2>/dev/null | tail -n "$lines"
  exit 0
}

# POD LINES current|previous [CONTAINER]: prints the end of each container's log, after a line with the container, the pod's UID, the
# number of restarts and the log's size. If standard input has such a line for a container, only what was added after that size is
# printed.
do_container_logs() {
  [ $# -ge 3 ] && is_number "$2" || usage
  after=$nl$(cat)$nl
  lines=$2 which=$3 only=${4:-}
  case $1 in */*) pod=${1%%/*}_${1#*/} ;; *) pod=kube-system_$1 ;; esac
  set -- "$root/var/log/pods/${pod}_"*/*/*.log
  # shellcheck disable=SC2012
  dir=$(ls -1t -- "$@" 2>/dev/null | head -n 1)
  [ -n "$dir" ] || return 0
  dir=${dir%/*/*}
  for logs in "$dir"/*/; do
    logs=${logs%/}
    container=${logs##*/}
    [ -z "$only" ] || [ "$only" = "$container" ] || continue
    attempts "$logs"
    [ "$which" = current ] || attempts "$logs" "$attempt"
    log=$logs/$attempt.log
    size=$(stat -L -c %s -- "$log" 2>/dev/null) || continue
    set -- "container$tab$container$tab${dir##*_}$tab$attempt$tab"
    printf '%s%s\n' "$1" "$size"
    start=${after#*"$nl$1"}
    if [ "$after" = "$nl$nl" ]; then
      head -c "$size" -- "$log" | tail -n "$lines"
    elif [ "$start" = "$after" ] || [ "${start%%"$nl"*}" -gt "$size" ]; then
      head -c "$size" -- "$log" # the container has restarted, or its log was rotated
    else
      start=${start%%"$nl"*}
      tail -c "+$((start + 1))" -- "$log" | head -c "$((size - start))"
    fi
    printf '\n'
  done
}

# DIRECTORY of a container's logs [BELOW]: sets $attempt to the number of the last log, or of the last one before BELOW (-1: none).
attempts() {
  attempt=${2:+-1}
  attempt=${attempt:-0}
  for log in "$1"/*.log; do
    log=${log##*/}
    log=${log%.log}
    is_number "$log" && [ "$log" -gt "$attempt" ] && [ "$log" -lt "${2:-1000000000}" ] && attempt=$log
  done
}

# Prints pods and containers according to crictl or, if that fails, according to cgroups. The last line `source` is the valid one.
do_runtime() {
  [ $# = 0 ] || usage
  problem=
  if find_crictl; then
    exec 3>&1
    printf 'source\tcrictl\npods\n'
    # stderr goes to $said, stdout to the caller
    if said=$(crictl pods -o json 2>&1 >&3) && printf '\ncontainers\n' && said=$(crictl ps -a -o json 2>&1 >&3); then
      printf '\nend\n'
      return
    fi
    problem=$(one_line "${said##*"$nl"}")
    problem=${problem:-it failed without a message}
    printf '\n'
  fi
  runtime_cgroups
  printf 'source\t%s\t%s\n%send\n' "$source" "$problem" "$found"
}

# UID…: prints the last exited containers of these pods according to crictl, or nothing without it.
do_ends() {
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
  [ $# = 0 ] && read -r old && read -r fresh || usage
  pods=$root/var/lib/kubelet/pods
  grep -rlsF -e "$old" -- "$pods"/*/volumes/kubernetes.io~projected "$pods"/*/volumes/kubernetes.io~configmap \
    "$pods"/*/volumes/kubernetes.io~secret | while IFS= read -r file; do
    if grep -qsF -e "$fresh" -- "$file"; then echo both; else echo old; fi
  done | sort -u
  printf 'time\t%s\n' "$(date +%s)"
}

# Whether crictl exists. Sets $endpoint to the kubelet's container runtime; '' if crictl should use its own default.
find_crictl() {
  endpoint=
  PATH=$PATH:/opt/bin # if /usr is read-only
  find_program crictl || return 1
  [ -r "$root/var/lib/kubelet/config.yaml" ] || return 0
  while IFS= read -r line || [ -n "$line" ]; do
    case $line in containerRuntimeEndpoint:*) endpoint=${line#*:} ;; esac
  done <"$root/var/lib/kubelet/config.yaml"
  endpoint=$(printf '%s' "${endpoint%% #*}" | tr -d " \"'\t\r")
}

crictl() { "$tool" --timeout="$((10 * ${BOOTSTRAP_TIMEOUT_FACTOR:-1}))s" ${endpoint:+--runtime-endpoint="$endpoint"} "$@"; }

# The kubelet creates a cgroup for each pod, named after its UID, and the runtime one in it for each container
# (pkg/kubelet/cm/pod_container_manager_linux.go). With cgroup v1, there is one for each controller.
runtime_cgroups() {
  found=
  uids=' '
  pod_cgroups ''
  lines
  for group in $groups; do
    words
    uid=${group##*/}
    uid=${uid##*pod}
    uid=$(printf '%s' "${uid%.slice}" | tr _ -)
    case $uids in *" $uid "*) continue ;; esac
    has_processes "$group" || continue
    uids="$uids$uid "
    runtime_pod "$group"
  done
  words
}

# CGROUP of the pod $uid: adds it and its containers to $found. Names come from the log directories of pods and containers, and container
# IDs from the kubelet's links to the logs (pkg/kubelet/kuberuntime, legacy.go).
runtime_pod() {
  ids=' '
  for group in "$1"/*/; do
    group=${group%/}
    has_processes "$group" || continue
    id=${group##*/}
    case $id in crio-conmon-*) continue ;; esac
    id=${id%.scope}
    ids="$ids${id##*-} "
  done
  for dir in "$root"/var/log/pods/*_*_"$uid"/; do
    [ -d "$dir" ] || continue
    dir=${dir%/}
    pod=${dir##*/}
    namespace=${pod%%_*}
    pod=${pod#*_}
    pod=${pod%_*}
    found="${found}pod$tab$namespace$tab$pod$tab$uid$nl"
    for logs in "$dir"/*/; do
      [ -d "$logs" ] || continue
      logs=${logs%/}
      container=${logs##*/}
      attempts "$logs"
      state=unknown id=
      for link in "$root/var/log/containers/${pod}_${namespace}_$container"-*.log; do
        link=${link##*"_$container-"}
        link=${link%.log}
        case $link in *[!0-9a-f]* | '') continue ;; esac
        case $ids in *" $link "*) state=running id=$link && break ;; esac
        state=exited id=$link
      done
      found="${found}container$tab$container$tab$id$tab$state$tab$attempt$nl"
    done
  done
}

# UID or '' for all: sets $groups to the cgroups of pods, and $source to `cgroup` or `none`.
pod_cgroups() {
  source=none groups=
  for top in "$root"/sys/fs/cgroup/kubepods "$root"/sys/fs/cgroup/*kubepods.slice "$root"/sys/fs/cgroup/*/kubepods \
    "$root"/sys/fs/cgroup/*/*kubepods.slice "$root"/sys/fs/cgroup/*/*/*kubepods.slice; do
    [ -d "$top" ] || continue
    source=cgroup
    for group in "$top"/pod"$1"* "$top"/*-pod"$1"* "$top"/*/pod"$1"* "$top"/*/*-pod"$1"*; do
      [ ! -d "$group" ] || groups=$groups$group$nl
    done
  done
}

# CGROUP: whether a process runs in it or below it.
has_processes() {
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

# MANIFEST: sets $pod to the UID of its running pod, or ''. Parses only YAML as `bootstrap` writes it.
pod_of() {
  pod='' name='' namespace=default
  [ -f "$1" ] || return 0
  while IFS= read -r entry; do
    case $entry in
      '  name: '*) name=${entry#*: } ;;
      '  namespace: '*) namespace=${entry#*: } ;;
      spec:*) break ;;
    esac
  done <"$1"
  name=${name#\"}
  nearest=
  for logs in "$root/var/log/pods/${namespace}_${name%\"}"-*; do
    uid=${logs##*_}
    case $uid in *[!0-9a-f]* | '') continue ;; esac # the UID of a static pod is a hash
    # prefer web-cp1 to web-cp1-two-cp1
    [ -z "$nearest" ] || [ "${#logs}" -le "${#nearest}" ] || continue
    pod_cgroups "$uid"
    [ -z "$groups" ] || pod=$uid nearest=$logs
  done
}

# NAME: sets $process to the ID of that program in the pod $pod.
find_process() {
  [ -n "$pod" ] || return 1
  pod_cgroups "$pod"
  lines
  for group in $groups; do
    words
    # shellcheck disable=SC2013 # each line is a process ID
    for process in $(cat -- "$group"/cgroup.procs "$group"/*/cgroup.procs 2>/dev/null); do
      { read -r name <"/proc/$process/comm"; } 2>/dev/null && [ "$name" = "$1" ] && return 0
    done
  done
  words
  return 1
}
