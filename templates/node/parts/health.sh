# Uses: lock pods repair

# A delivery script cannot forward ports, so the node sends the requests that `apply` sends through SSH (src/workflows/delivery).

# Requests on standard input, one in each line: CLIENT URL [BODY]. Sends them in parallel, and prints a line for each with the URL, curl's
# exit status, and the output of `send_request` in base64.
do_requests() {
  local client url body
  command -v curl >/dev/null || { echo no-curl; return 0; }
  while read -r client url body; do
    [ -z "$url" ] || {
      try send_request "$client" "$url" "$body"
      printf 'response\t%s\t%s\t%s\n' "$url" $? "$(printf '%s' "$Said" | tail -c 2500 | base64 -w 0)"
    } </dev/null &
  done
  wait
}

# etcd|kubelet|apiserver|none URL [BODY]: prints the response and, in the last line, its status; or why there is none, with curl's exit
# status. The first argument selects the client certificate.
# The server is not verified: nothing secret is sent, and its certificate may have expired, or be of the next CA.
send_request() {
  local pair status
  case $1 in
    etcd) pair=$ROOT/etc/kubernetes/pki/apiserver-etcd-client ;;
    kubelet) pair=$ROOT/etc/kubernetes/pki/kubelet/client ;;
    apiserver) pair=$ROOT/etc/kubernetes/pki/apiserver-kubelet-client ;;
    *) pair= ;;
  esac
  [ -f "$pair.crt" ] || pair=
  try curl -q -gksS --noproxy '*' --max-time "$((5 * ${BOOTSTRAP_TIMEOUT_FACTOR:-1}))" ${pair:+--cert "$pair.crt" --key "$pair.key"} \
    ${3:+--data "$3"} -w "$NL%{http_code}" --url "$2"
  status=$?
  case $status:$Said in
    0:*) printf '%s' "$Said" ;;
    6:*) echo 'the name of the server cannot be resolved' ;;
    7:*) echo 'no connection is possible' ;;
    28:*) echo 'no response in time' ;;
    58:*) echo "the client certificate $(shown "$pair").crt cannot be used" ;;
    *alert*certificate* | *alert*'unknown ca'*) echo 'the client certificate was rejected' ;;
    35:*) echo 'the TLS handshake has failed' ;;
    16:* | 18:* | 5[256]:* | 92:*) echo 'the connection was closed' ;;
    127:*) echo 'curl is not installed' ;;
    *) echo "the request has failed (exit status $status of curl)" ;;
  esac
  return "$status"
}

# TOKEN NODE SECONDS STABLE_SECONDS CHECK…: waits until all checks have passed for STABLE_SECONDS, and renews the lock meanwhile. Exits
# with 124 after SECONDS, and with 1 if a pod keeps crashing. A CHECK is `COMPONENT NAME ARGUMENT…`, which runs check_NAME.
# Prints what it waits for on standard output.
do_await_health() {
  local token node deadline stable began since next_report logs baseline
  [ $# -ge 4 ] && is_number "$3" && is_number "$4" || usage
  now
  token=$1 node=$2 deadline=$((Uptime + $3)) stable=$4 began=$Uptime since='' next_report=$((Uptime + 10)) logs='' baseline=0
  shift 4
  while :; do
    find_failed_check "$node" "$((Uptime - began))" "$@"
    now
    if [ -z "$Component" ]; then
      since=${since:-$Uptime}
      [ $((Uptime - since)) -lt "$stable" ] || return 0
      sleep 0.5
    else
      since=
      [ "$Uptime" -lt "$next_report" ] || { next_report=$((Uptime + 15)) && printf '%s\n' "$node: waiting for $Component: $Problem"; }
      [ "$Uptime" -lt "$deadline" ] || give_up "$node" "$Component" "$Problem (waited $((Uptime - began)) s)" 124
      count_restarts "$node" "$Component"
      [ "$Logs" = "$logs" ] || logs=$Logs baseline=$Attempt
      [ "$Attempt" -lt $((baseline + 2)) ] || give_up "$node" "$Component" "crashes ($Attempt restarts)" 1
      repeat_check "$node" "$began" "$Check"
    fi
    renew "$token"
  done
}

# NODE BEGAN CHECK: until it passes, for up to three seconds. Repeating all checks that often would delay the pods that are starting.
repeat_check() {
  local latest
  latest=$((Uptime + 3))
  while [ -n "$Component" ] && [ "$Uptime" -lt "$latest" ]; do
    sleep 0.5
    find_failed_check "$1" "$((Uptime - $2))" "$3"
    now
  done
}

# NODE SECONDS CHECK…: returns the first $Check that fails, its $Component and its $Problem. SECONDS have passed since the first attempt.
find_failed_check() {
  local node seconds name
  node=$1 seconds=$2
  shift 2
  for Check; do
    set -f
    # shellcheck disable=SC2086 # words
    set -- $Check
    words
    Component=$1 name=$2
    shift 2
    "check_$name" "$node" "$seconds" "$@" || return 0
  done
  Component=
}

# NODE COMPONENT: returns $Logs, the directory of the container that has started last, and its $Attempt.
count_restarts() {
  local pod
  case $2 in */*) pod=${2%/*}_${2#*/} ;; *) pod=kube-system_$2 ;; esac
  # shellcheck disable=SC2012 # newest first, which no glob does
  Logs=$(ls -1td -- "$ROOT/var/log/pods/$pod-$1"_*/*/ 2>/dev/null | head -n 1)
  attempts "$Logs"
}

# NODE COMPONENT PROBLEM STATUS: prints the end of the log now, because a rollback deletes it.
give_up() {
  local messages
  say "$2: $3"
  if [ "$2" = kubelet ]; then
    messages=$( (do_logs kubelet 5) | log_messages)
  else
    # etcd's entries of the level `info` would hide the cause, and our own requests make it log rejected connections
    messages=$({
      (do_logs "$2-$1" 0 fatal)
      (do_logs "$2-$1" 100) | grep -avE '\{"level":"(debug|info)"|"rejected connection.*"EOF"' | tail -n 5
    } | log_messages)
  fi
  [ -z "$messages" ] || say "last messages of $2:$NL$messages"
  exit "$4"
}

# Prints each message in the log lines on standard input once, without its time, source and other fields, like `parseLine`
# (src/health/pods/problems.ts).
log_messages() {
  local text
  text='"(([^"\\]|\\.)*)"'
  sed -E -e 's/^[^ ]+ std(out|err) [FP] //' -e 's/^[IWEF][0-9]{4} [0-9:.]+ +[0-9]+ [^ ]+\] //' \
    -e "s/^\\{.*\"msg\":$text.*\"(error|panic)\":$text.*/\\1: \\4/" -e "s/^\\{.*\"msg\":$text.*/\\1/" \
    -e "s/^$text.* err=$text.*/\\1: \\3/" -e 's/\\"/"/g' -e '/^$/d' |
    cut -c -300 | cat -n | sort -u -k 2 | sort -n | cut -f 2- | sed 's/^/  /'
}

# The checks get NODE and SECONDS before their own arguments, and return $Problem if they fail.

# CLIENT URL [BODY]
check_response() {
  local failing message
  shift 2
  try send_request "$@" || {
    case $1:$? in etcd:28) Problem="$Said; a member responds only if it has a quorum" ;; *) Problem=$Said ;; esac
    return 1
  }
  [ "${Said##*"$NL"}" != 200 ] || return 0
  failing=$(printf '%s\n' "$Said" | sed -n 's/^\[-\]\([^ ]*\).*/\1/p' | head -n 4 | paste -s -d , | sed 's/,/, /g')
  message=$(printf '%s\n' "$Said" | sed -nE '/"message":/{s/.*"message": ?"(([^"\\]|\\.)*)".*/\1/;s/\\"/"/g;p;q}')
  Problem=${failing:+not ready: $failing}
  Problem=${Problem:-${message:-status ${Said##*"$NL"}}}
  return 1
}

# URL DIGEST started|ready|optional [KUBELET_URL]. After an outage of its API server, the kubelet updates mirror pods up to a minute late
# (src/health/pods/mirror-pod.ts), so its own list of pods counts too.
check_mirror() {
  has_mirror "$@" && return
  [ $# = 6 ] && [ "$4" != - ] || return 1
  send_request apiserver "$6" | tr -d ' \n' | sed 's/{"metadata":{"name":/\n/g' | grep -F "\"${3##*/}\",\"namespace\"" | grep -F "$4" |
    grep -q '"containerStatuses":.*"state":{"running"'
}

# Like check_mirror. The kubelet creates the mirror pod of a manifest when the previous pod has terminated. Admission may reject an
# optional one.
has_mirror() {
  local pod
  if ! check_response "$1" "$2" kubelet "$3"; then
    [ "$5" = optional ] && [ "$2" -ge 30 ] && case ${Said##*"$NL"} in 40[34]) return 0 ;; esac
    Problem="the API does not show its mirror pod: $Problem"
    return 1
  fi
  pod=$(printf '%s' "$Said" | tr -d ' \n') Problem='the pod is still the old one'
  case $pod in *"$4"*) ;; *) return 1 ;; esac
  Problem='the pod is not ready'
  case $5:$pod in started:* | *'"phase":"Succeeded"'*) ;; *) printf '%s' "$pod" | grep -qE '"True","type":"Ready"|"Ready","status":"True"' ;; esac
}

# POD
check_process() {
  Problem='does not run'
  control_plane_processes "$1"
  is_working "$Processes" "$3"
}

check_service() {
  Problem='its service is not active'
  is_kubelet_active
}

# URL of its Lease: whether the kubelet has renewed it since its start.
check_heartbeat() {
  local renewed
  check_response "$1" "$2" kubelet "$3" || { Problem="the API does not show its Lease: $Problem" && return 1; }
  renewed=$(printf '%s' "$Said" | sed -n 's/.*"renewTime": *"\([^"]*\)".*/\1/p') Problem='has not reported to the API since its restart'
  systemd show -p ExecMainStartTimestampMonotonic kubelet.service || return 0
  now
  [ -n "$renewed" ] && [ $(($(date +%s) - $(date -d "$renewed" +%s))) -le $((Uptime - ${Said#*=} / 1000000)) ]
}
