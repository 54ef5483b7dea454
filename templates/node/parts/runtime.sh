# Uses: pods place timers
# containerd's settings and the kernel's, which are part of a revision (src/render/machine/containerd.ts).

SYSCTLS=/etc/sysctl.d/99-zz-bootstrap.conf
MODULES=/etc/modules-load.d/bootstrap.conf
LOGINS=/etc/containerd/bootstrap/20-logins.toml

# Installs only containerd's files, and restarts it. Pods keep running. They change after its checks, so that they can pull their images.
install_runtime() {
  local all_changes placed
  case $CHANGES in *"${TAB}runtime$TAB"*) [ ! -e "$TX/runtime-done" ] || return 0 ;; *) return 0 ;; esac
  all_changes=$CHANGES
  CHANGES=$(printf '%s\n' "$CHANGES" | grep -E "^(parent|directory|[a-z]*${TAB}runtime)$TAB")
  write_new_files && start_rollback_timer "$TX_CONFIRM" && write "$TX/runtime-begun" '' &&
    { [ "$TX_STATE" != preparing ] || set_state preparing placing; } && try move_all && sync_places
  placed=$?
  CHANGES=$all_changes
  [ "$placed" = 0 ] || return 1
  restart_runtime || {
    Said=$(runtime_error)
    return 1
  }
  write "$TX/runtime-done" ''
}

restart_runtime() {
  rm -f -- "$ROOT/run/containerd-bootstrap.toml"
  systemd reset-failed containerd.service
  systemd daemon-reload && systemd restart ${AT_BOOT:+--no-block} containerd.service
}

# Prints the last error in containerd's log, or else $Said.
runtime_error() {
  find_tool journalctl && "$Tool" -q -u containerd.service --since=-2min -o cat 2>/dev/null |
    grep -E '^containerd: |needs containerd 2|failed to load plugin.*grpc\.v1\.cri|level=fatal' | tail -n 1 |
    sed -E 's/.* error="(([^"\\]|\\.)*)".*/\1/; s/\\"/"/g' | grep . || printf '%s' "$Said"
}

# Loads the kernel modules and sets the kernel parameters of the installed files, if they have changed. At boot, systemd does it.
load_kernel_settings() {
  local module name value file
  case $CHANGES in *"$TAB$SYSCTLS$NL"* | *"$TAB$SYSCTLS" | *"$TAB$MODULES"*) ;; *) return 0 ;; esac
  for module in $(print_files "$ROOT$MODULES" | grep -v '^#'); do
    Said='modprobe is not installed'
    find_program modprobe && try "$Tool" -- "$module" || return 1
  done
  [ ! -f "$ROOT$SYSCTLS" ] || while read -r name _ value; do
    case $name in '#'*) continue ;; esac
    file=$ROOT/proc/sys/$(printf '%s' "$name" | tr ./ /.)
    Said="the kernel has no parameter $name"
    [ -f "$file" ] || return 1
    grep -qsF "$file " "$TX/sysctls" || printf '%s %s\n' "$file" "$(cat -- "$file")" >>"$TX/sysctls"
    Said="the kernel rejects $name = $value"
    { printf '%s\n' "$value" >"$file"; } 2>/dev/null || return 1
  done <"$ROOT$SYSCTLS"
}

# For a rollback, after the files were restored.
restore_runtime() {
  local file value
  [ ! -f "$TX/sysctls" ] || while read -r file value; do { printf '%s\n' "$value" >"$file"; } 2>/dev/null; done <"$TX/sysctls"
  [ ! -e "$TX/runtime-begun" ] || restart_runtime || say "the previous files were restored, but containerd could not be restarted: $Said"
}

# ENDPOINT of containerd. Runs the checks of /etc/containerd/bootstrap/checks, and starts a pod. Prints the errors, or `unchecked`.
do_check_runtime() {
  local left checks known line image verdict found
  [ $# = 1 ] || usage
  find_crictl || { echo unchecked; return 0; }
  ENDPOINT=$1 left=15
  until try crictl version; do
    left=$((left - 1))
    [ "$left" -gt 0 ] && [ -z "$ROOT" ] || { printf 'runtime\t%s\n' "$(one_line "$(runtime_error | tail -n 1)")"; return 0; }
    sleep 1
  done
  checks=$(print_files "$ROOT/etc/containerd/bootstrap/checks")
  known=$(crictl images 2>/dev/null | cut -d ' ' -f 1)
  lines
  for line in $checks; do
    words
    image=${line#* }
    case $line in
      pull*) ;;
      # a tag that does not exist shows whether the registry accepts the connection, and changes nothing
      connect* | login*)
        case $line in
          login*)
            verdict=$(try_login "${image%%/*}")
            printf 'login\t%s\t%s\n' "${image%%/*}" "$verdict"
            # more attempts could lock the account
            [ "$verdict" != rejected ] || continue ;;
        esac
        found=$(printf '%s\n' "$known" "$checks" | sed 's/^pull //; s/[:@][^/]*$//' | grep -m 1 "^$image/")
        image=${found:-$image/library/bootstrap}:bootstrap-check ;;
      *) continue ;;
    esac
    try "$CRICTL" --runtime-endpoint="$ENDPOINT" pull "$image" || printf 'failed\t%s\t%s\t%s\n' "${line%% *}" "$image" "$(one_line "${Said##*"$NL"}")"
  done
  words
  start_test_pod || printf 'pod\t%s\n' "$(one_line "${Said##*"$NL"}")"
}

# HOST: logs in like `docker login`, and prints accepted, rejected or unknown. A pull cannot show that: for a repository, Harbor treats a
# wrong password as anonymous access, and responds to a missing permission like to a wrong password (goharbor/harbor#11632).
try_login() (
  local server scheme own auth setting url challenge
  server=$1 scheme=https own=$ROOT/etc/containerd/certs.d/$1
  [ "$1" != docker.io ] || server='registry-1.docker.io'
  ! grep -qs '^server = "http:' "$own/hosts.toml" || scheme=http
  auth=$(print_files "$ROOT$LOGINS" | tr -d '"' | grep -FA 1 ".configs.$server.auth]" | sed -n 's/^auth = //p')
  systemd show -p Environment containerd.service
  for setting in ${Said#Environment=}; do
    # curl ignores HTTP_PROXY
    case ${setting%%=*} in
      HTTP_PROXY | http_proxy) export "http_proxy=${setting#*=}" ;;
      HTTPS_PROXY | https_proxy | NO_PROXY | no_proxy) export "${setting?}" ;;
    esac
  done
  [ -n "$auth" ] && find_program curl || { echo unknown; exit; }
  set -- "$Tool" -q -s -o /dev/null --max-time 20 --proto "=https,$scheme"
  [ ! -f "$own/ca.crt" ] || set -- "$@" --cacert "$own/ca.crt"
  url=$scheme://$server/v2/
  challenge=$("$@" -D - --url "$url" | tr -d '\r' | sed -n 's/^www-authenticate: *//Ip' | head -n 1)
  case $challenge in
    [Bb]asic*) ;;
    [Bb]earer*)
      url=$(printf '%s' "$challenge" | sed -n 's/.*realm="\([^"]*\)".*/\1/p')
      set -- "$@" -G --data-urlencode "service=$(printf '%s' "$challenge" | sed -n 's/.*service="\([^"]*\)".*/\1/p')" ;;
    *) echo unknown; exit ;;
  esac
  # not as an argument, which other users could read
  case $(printf 'Authorization: Basic %s\n' "$auth" | "$@" -H @- -w '%{http_code}' --url "$url") in
    200) echo accepted ;;
    401 | 403) echo rejected ;;
    *) echo unknown ;;
  esac
)

# ENDPOINT of the container runtime. Prints the error if it cannot create a sandbox, or `unchecked`.
do_check_sandbox() {
  [ $# = 1 ] || usage
  find_crictl || { echo unchecked; return 0; }
  ENDPOINT=$1
  start_test_pod && return 0
  # the kubelet may have removed it. A pull is not repeated: that is slow, and can lock an account
  case $Said in *image*) ;; *) start_test_pod -again && return 0 ;; esac
  printf 'pod\t%s\n' "$(one_line "${Said##*"$NL"}")"
}

# [SUFFIX] of its name. Starts and removes a pod without containers in the host's network. A running kubelet may remove it first.
start_test_pod() {
  local name started
  name=bootstrap-check-$$${1:-}
  write "$STATE/.pod.json" "{\"metadata\": {\"name\": \"$name\", \"namespace\": \"kube-system\", \"uid\": \"$name\"},
    \"linux\": {\"cgroup_parent\": \"/system.slice\", \"security_context\": {\"namespace_options\": {\"network\": 2}}}}" || return 1
  try "$CRICTL" --runtime-endpoint="$ENDPOINT" --timeout=120s runp "$STATE/.pod.json"
  started=$?
  rm -f -- "$STATE/.pod.json"
  [ "$started" != 0 ] || crictl rmp -f "${Said##*"$NL"}" >/dev/null 2>&1
  return "$started"
}

# Prints where containerd keeps its containers: `running` according to its current settings, `machine` without those of the cluster file,
# and which of these settings the cluster file has changed.
do_runtime_places() {
  local places machine file
  # shellcheck disable=SC2016 # for awk
  places='/^ *\[/ { table = $0; next }
    $2 == "=" && (table == "" && ($1 == "root" || $1 == "state") || table ~ /\.snapshotter\.v1\.overlayfs/ && $1 == "root_path") {
      value = $0; sub(/^[^=]*= */, "", value); gsub(/["\047]/, "", value); print word "\t" $1 "\t" value }'
  machine=$(! find_program containerd || "$Tool" config dump 2>/dev/null)
  printf '%s\n' "$machine" | awk -v word=machine "$places"
  { cat -- "$ROOT/run/containerd-bootstrap.toml" 2>/dev/null || printf '%s\n' "$machine"; } | awk -v word=running "$places"
  for file in "$ROOT"/etc/containerd/bootstrap/*-user.toml; do [ ! -f "$file" ] || awk -v word=changed "$places" "$file"; done
}
