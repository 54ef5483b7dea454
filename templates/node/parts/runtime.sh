# Uses: pods place timers
# containerd's settings and the kernel's, which are part of a revision (src/render/machine/containerd.ts).

SYSCTLS=/etc/sysctl.d/99-zz-bootstrap.conf
MODULES=/etc/modules-load.d/bootstrap.conf
LOGINS=/etc/containerd/bootstrap/20-logins.toml

# Installs only containerd's files, and restarts it. Pods keep running. They change after its checks, so that they can pull their images.
install_runtime() {
  case $changes in *"${tab}runtime$tab"*) [ ! -e "$tx/runtime-done" ] || return 0 ;; *) return 0 ;; esac
  all_changes=$changes
  changes=$(printf '%s\n' "$changes" | grep -E "^(parent|directory|[a-z]*${tab}runtime)$tab")
  write_new_files && start_rollback_timer "$tx_confirm" && write "$tx/runtime-begun" '' &&
    { [ "$tx_state" != preparing ] || set_state preparing placing; } && try move_all && sync_places
  placed=$?
  changes=$all_changes
  [ "$placed" = 0 ] || return 1
  restart_runtime || {
    said=$(runtime_error)
    return 1
  }
  write "$tx/runtime-done" ''
}

restart_runtime() {
  rm -f -- "$root/run/containerd-bootstrap.toml"
  systemd reset-failed containerd.service
  systemd daemon-reload && systemd restart ${at_boot:+--no-block} containerd.service
}

# Prints the last error in containerd's log, or else $said.
runtime_error() {
  find_tool journalctl && "$tool" -q -u containerd.service --since=-2min -o cat 2>/dev/null |
    grep -E '^containerd: |needs containerd 2|failed to load plugin.*grpc\.v1\.cri|level=fatal' | tail -n 1 |
    sed -E 's/.* error="(([^"\\]|\\.)*)".*/\1/; s/\\"/"/g' | grep . || printf '%s' "$said"
}

# Loads the kernel modules and sets the kernel parameters of the installed files, if they have changed. At boot, systemd does it.
load_kernel_settings() {
  case $changes in *"$tab$SYSCTLS$nl"* | *"$tab$SYSCTLS" | *"$tab$MODULES"*) ;; *) return 0 ;; esac
  for module in $(print_files "$root$MODULES" | grep -v '^#'); do
    said='modprobe is not installed'
    find_program modprobe && try "$tool" -- "$module" || return 1
  done
  [ ! -f "$root$SYSCTLS" ] || while read -r name _ value; do
    case $name in '#'*) continue ;; esac
    file=$root/proc/sys/$(printf '%s' "$name" | tr ./ /.)
    said="the kernel has no parameter $name"
    [ -f "$file" ] || return 1
    grep -qsF "$file " "$tx/sysctls" || printf '%s %s\n' "$file" "$(cat -- "$file")" >>"$tx/sysctls"
    said="the kernel rejects $name = $value"
    { printf '%s\n' "$value" >"$file"; } 2>/dev/null || return 1
  done <"$root$SYSCTLS"
}

# For a rollback, after the files were restored.
restore_runtime() {
  [ ! -f "$tx/sysctls" ] || while read -r file value; do { printf '%s\n' "$value" >"$file"; } 2>/dev/null; done <"$tx/sysctls"
  [ ! -e "$tx/runtime-begun" ] || restart_runtime || say "the previous files were restored, but containerd could not be restarted: $said"
}

# ENDPOINT of containerd. Runs the checks of /etc/containerd/bootstrap/checks, and starts a pod. Prints the errors, or `unchecked`.
do_check_runtime() {
  [ $# = 1 ] || usage
  find_crictl || { echo unchecked; return 0; }
  endpoint=$1 left=15
  until try crictl version; do
    left=$((left - 1))
    [ "$left" -gt 0 ] && [ -z "$root" ] || { printf 'runtime\t%s\n' "$(one_line "$(runtime_error | tail -n 1)")"; return 0; }
    sleep 1
  done
  checks=$(print_files "$root/etc/containerd/bootstrap/checks")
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
        found=$(printf '%s\n' "$known" "$checks" | sed 's/^pull //; s/:[^/]*$//' | grep -m 1 "^$image/")
        image=${found:-$image/library/bootstrap}:bootstrap-check ;;
      *) continue ;;
    esac
    try "$tool" --runtime-endpoint="$endpoint" pull "$image" || printf 'failed\t%s\t%s\t%s\n' "${line%% *}" "$image" "$(one_line "${said##*"$nl"}")"
  done
  words
  start_test_pod || printf 'pod\t%s\n' "$(one_line "${said##*"$nl"}")"
}

# HOST: logs in like `docker login`, and prints accepted, rejected or unknown. A pull cannot show that: for a repository, Harbor treats a
# wrong password as anonymous access, and responds to a missing permission like to a wrong password (goharbor/harbor#11632).
try_login() (
  server=$1 scheme=https own=$root/etc/containerd/certs.d/$1
  [ "$1" != docker.io ] || server='registry-1.docker.io'
  ! grep -qs '^server = "http:' "$own/hosts.toml" || scheme=http
  auth=$(print_files "$root$LOGINS" | tr -d '"' | grep -FA 1 ".configs.$server.auth]" | sed -n 's/^auth = //p')
  systemd show -p Environment containerd.service
  for setting in ${said#Environment=}; do
    # curl ignores HTTP_PROXY
    case ${setting%%=*} in
      HTTP_PROXY | http_proxy) export "http_proxy=${setting#*=}" ;;
      HTTPS_PROXY | https_proxy | NO_PROXY | no_proxy) export "${setting?}" ;;
    esac
  done
  [ -n "$auth" ] && find_program curl || { echo unknown; exit; }
  set -- "$tool" -q -s -o /dev/null --max-time 20 --proto "=https,$scheme"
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
  endpoint=$1
  start_test_pod && return 0
  # the kubelet may have removed it. A pull is not repeated: that is slow, and can lock an account
  case $said in *image*) ;; *) start_test_pod -again && return 0 ;; esac
  printf 'pod\t%s\n' "$(one_line "${said##*"$nl"}")"
}

# [SUFFIX] of its name. Starts and removes a pod without containers in the host's network. A running kubelet may remove it first.
start_test_pod() {
  name=bootstrap-check-$$${1:-}
  write "$state/.pod.json" "{\"metadata\": {\"name\": \"$name\", \"namespace\": \"kube-system\", \"uid\": \"$name\"},
    \"linux\": {\"cgroup_parent\": \"/system.slice\", \"security_context\": {\"namespace_options\": {\"network\": 2}}}}" || return 1
  try "$tool" --runtime-endpoint="$endpoint" --timeout=120s runp "$state/.pod.json"
  started=$?
  rm -f -- "$state/.pod.json"
  [ "$started" != 0 ] || crictl rmp -f "${said##*"$nl"}" >/dev/null 2>&1
  return "$started"
}

# Prints where containerd keeps its containers: `running` according to its current settings, `machine` without those of the cluster file,
# and which of these settings the cluster file has changed.
do_runtime_places() {
  # shellcheck disable=SC2016 # for awk
  places='/^ *\[/ { table = $0; next }
    $2 == "=" && (table == "" && ($1 == "root" || $1 == "state") || table ~ /\.snapshotter\.v1\.overlayfs/ && $1 == "root_path") {
      value = $0; sub(/^[^=]*= */, "", value); gsub(/["\047]/, "", value); print word "\t" $1 "\t" value }'
  machine=$(! find_program containerd || "$tool" config dump 2>/dev/null)
  printf '%s\n' "$machine" | awk -v word=machine "$places"
  { cat -- "$root/run/containerd-bootstrap.toml" 2>/dev/null || printf '%s\n' "$machine"; } | awk -v word=running "$places"
  for file in "$root"/etc/containerd/bootstrap/*-user.toml; do [ ! -f "$file" ] || awk -v word=changed "$places" "$file"; done
}
