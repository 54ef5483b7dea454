# Uses: pods place timers
# containerd's settings and the kernel's, which are part of a revision (src/render/containerd.ts).

SYSCTLS=/etc/sysctl.d/99-zz-bootstrap.conf
MODULES=/etc/modules-load.d/bootstrap.conf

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
      # a tag that does not exist shows whether the registry accepts the connection and the login, and changes nothing
      connect* | login*)
        found=$(printf '%s\n' "$known" "$checks" | sed 's/^pull //; s/:[^/]*$//' | grep -m 1 "^$image/")
        image=${found:-$image/library/bootstrap}:bootstrap-check ;;
      *) continue ;;
    esac
    try "$tool" --runtime-endpoint="$endpoint" pull "$image" || printf 'failed\t%s\t%s\t%s\n' "${line%% *}" "$image" "$(one_line "${said##*"$nl"}")"
  done
  words
  start_test_pod || printf 'pod\t%s\n' "$(one_line "${said##*"$nl"}")"
}

# Starts and removes a pod without containers in the host's network. A running kubelet may remove it first.
start_test_pod() {
  name=bootstrap-check-$$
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
