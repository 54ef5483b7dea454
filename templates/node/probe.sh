#!/bin/sh
# Connects from a pod of this node to addresses that pods use. Its text is sent with each call; it changes nothing on the node. POSIX shell and
# coreutils; bash opens the connections, and nsenter does that in the network namespace of a pod. Without nsenter or such a pod, the node
# itself connects.
#
#   probe UIDS TARGET…   `pod`, a tab and the UID of the pod, if one is used. Then a line for each target: its number, a tab and the response;
#                        if the pod got none, also a tab and the response to the node. `end` comes last
#
# UIDS are those of the preferred pods, separated by commas. TARGET is /dev/udp/ADDRESS/PORT or /dev/tcp/ADDRESS/PORT. If `=` and bytes in
# printf's notation follow, they are sent, and the response is printed in hexadecimal. Otherwise the response is empty if packets arrive there.
# With `+` instead, the response is `only small packets` if an HTTP server there responds to a small request, but not to a large one.
# Errors are printed as text.
set -u
unset CDPATH IFS
LC_ALL=C
PATH=${PATH:+$PATH:}/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/bin
export LC_ALL PATH
root=${BOOTSTRAP_NODE_ROOT:-} # set by tests, instead of /
factor=${BOOTSTRAP_TIMEOUT_FACTOR:-1}
nl='
'

# PROCESS: sets `uid` to the UID of its pod. The kubelet names cgroups kubepods/…/podUID, or kubepods-…-podUID.slice with underscores for
# systemd (pkg/kubelet/cm). That is the same for all container runtimes, and for cgroup v1 and v2.
pod_of() {
  while read -r line; do
    case $line in
      *kubepods*[/-]pod[0-9a-f]*)
        uid=${line#*kubepods}
        uid=${uid#*[/-]pod}
        uid=${uid%%[./:]*}
        while [ "${uid#*_}" != "$uid" ]; do uid=${uid%%_*}-${uid#*_}; done
        return 0
        ;;
    esac
  done <"$1/cgroup"
  return 1
}

# UIDS: sets `pod` to the UID of a pod with its own network namespace, and opens that as descriptor 4: the process may exit at any time.
find_pod() {
  for process in "$root"/proc/[0-9]*; do
    # shellcheck disable=SC3013 # dash, bash and BusyBox have -ef, and so does POSIX.1-2024
    if [ ! -e "$process/ns/net" ] || [ "$process/ns/net" -ef /proc/self/ns/net ] || ! pod_of "$process"; then continue; fi
    case ,$1, in
      *,"$uid",*) command exec 4<"$process/ns/net" && pod=$uid && return ;;
      *) [ -n "$pod" ] || { command exec 4<"$process/ns/net" && pod=$uid; } ;;
    esac
    [ -z "$pod" ] || [ -n "$1" ] || return
  done
}

in_pod() { nsenter -n/proc/self/fd/4 "$@"; }
# shellcheck disable=SC2317,SC2329 # it is called as PLACE
on_node() { "$@"; }

# PLACE PATH BYTES: three attempts, since UDP packets get lost, and a Service may still list a pod that has just terminated
exchange() {
  # bash writes line by line, which would split a datagram: dd writes all bytes together
  for seconds in 1 1 2; do
    # shellcheck disable=SC2016 # bash expands them
    response=$("$1" timeout $((seconds * factor)) bash -c 'exec 3<>"$1" && printf "$2" | dd bs=4096 iflag=fullblock status=none >&3 &&
      dd bs=4096 count=1 status=none <&3 | od -An -v -tx1' bash "$2" "$3" 2>&1)
    status=$?
    case $response in
      '') [ "$status" = 124 ] && response='no response' || response='connection closed without a response' ;;
      *[!0-9a-f" $nl"]*) ;;
      *) return 0 ;;
    esac
  done
  return 1
}

# PLACE PATH: a refused connection shows that packets arrive, too. So does a ping if a firewall drops the connection.
reach() {
  # shellcheck disable=SC2016 # bash expands it
  response=$("$1" timeout $((3 * factor)) bash -c ': <>"$1"' bash "$2" 2>&1)
  case $?:$response in
    0:* | *'Connection refused'*) response= && return ;;
    124:*) response='no response' ;;
  esac
  address=${2#/dev/*/}
  "$1" ping -c 1 -W $((2 * factor)) "${address%/*}" >/dev/null 2>&1 && response=
}

# PLACE PATH SECONDS URL_PATH PADDING: sends an HTTP request in one piece, and reads up to 10,000 bytes, more than the MTU of jumbo frames.
fetch() {
  # shellcheck disable=SC2016 # bash expands them
  response=$("$1" timeout $(($3 * factor)) bash -c 'exec 3<>"$1" && echo connected &&
    printf "GET $2 HTTP/1.0\r\nPadding: %$3s\r\n\r\n" . | dd bs=16384 iflag=fullblock status=none >&3 && read -rN 10000 <&3' \
    bash "$2" "$4" "$5" 2>/dev/null)
  [ $? != 124 ]
}

# PLACE PATH: with a wrong MTU, a connection is established, and then hangs. A busy server would not respond to a small request either.
large() {
  if ! fetch "$1" "$2" 1 /metrics 10000 && [ -n "$response" ] && fetch "$1" "$2" 1 / 1 && ! fetch "$1" "$2" 3 /metrics 10000; then
    response=${response:+only small packets}
  else
    response=
  fi
}

# PLACE TARGET: prints the response without tabs and line breaks; fails if there is none
ask() {
  case $2 in
    *=*) exchange "$1" "${2%%=*}" "${2#*=}" ;;
    *+) large "$1" "${2%+}" ;;
    *) reach "$1" "$2" ;;
  esac
  status=$?
  printf '%s' "$response" | tr -s '\n\t ' ' '
  return "$status"
}

# NUMBER TARGET
probe() {
  if [ -z "$pod" ]; then
    printf '%s\t%s\n' "$1" "$(ask on_node "$2")"
  elif first=$(ask in_pod "$2"); then
    printf '%s\t%s\n' "$1" "$first"
  else
    printf '%s\t%s\t%s\n' "$1" "$first" "$(ask on_node "$2")"
  fi
}

if [ "${1:-}" != probe ] || [ $# -lt 2 ]; then
  echo 'usage: probe.sh probe UIDS TARGET…' >&2
  exit 64
fi
if ! command -v bash >/dev/null || ! command -v timeout >/dev/null; then
  printf 'no-bash\nend\n'
  exit
fi
pod=
find_pod "$2" 2>/dev/null
shift 2
# nsenter may be missing, or not permitted
if [ -n "$pod" ] && in_pod true 2>/dev/null; then printf 'pod\t%s\n' "$pod"; else pod=; fi
count=0
for target; do
  probe "$count" "$target" &
  # there may be hundreds of nodes
  count=$((count + 1))
  [ $((count % 50)) != 0 ] || wait
done
wait
echo end
exit
