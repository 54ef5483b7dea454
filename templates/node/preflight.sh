#!/bin/sh
# Finds problems that would prevent a cluster from starting on this machine. Its text is sent with each call, and it changes nothing.
# Requires a POSIX shell and coreutils; checks that need other programs are skipped if these are missing.
#
#   look SOCKET NAME PORTS PEERS DATA   a line for each result: a word and its values, separated by tabs; `end` comes last
#   recheck SOCKET NAME PEERS DATA IP   the checks that apply to a node of a running cluster; fast, and without writing a file
#   diagnose SOCKET                     slower checks for a node that has a problem
#
# SOCKET: of the container runtime. NAME: must be resolvable. PORTS: must be free. PEERS (ADDRESS@PORT): must be reachable.
# DATA: the etcd data directory, or ''. IP: the address of a Service, or ''.
# shellcheck disable=SC2317,SC2329 # verbs are called by name
set -u
umask 022
unset CDPATH IFS
LC_ALL=C
PATH=${PATH:+$PATH:}/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin:/opt/bin
export LC_ALL PATH

# shellcheck source=machine.sh source-path=SCRIPTDIR
. "${0%/*}/machine.sh"

tab='	'
nl='
'

has() { command -v "$1" >/dev/null 2>&1; }

# WORD VALUE…: prints the line in one write, because other processes write at the same time.
say() {
  text=$1
  shift
  for value; do text=$text$tab$value; done
  printf '%s\n' "$text"
}

# FILE: prints its first line.
line() { { read -r text || [ -n "$text" ]; } 2>/dev/null <"$1" && printf '%s' "$text"; }

# UNIT: sets $load and $active; '' without systemd.
unit() {
  load=
  active=
  find_program systemctl && { [ -n "$root" ] || [ -d /run/systemd/system ]; } || return 0
  for text in $("$tool" show -p LoadState -p ActiveState "$1.service" 2>/dev/null); do
    case $text in
      LoadState=*) load=${text#*=} ;;
      ActiveState=*) active=${text#*=} ;;
    esac
  done
}

of_hardware() {
  ! has nproc || say processors "$(nproc)"
  while read -r word value _; do
    [ "$word" != MemTotal: ] || say memory "$value"
  done <"$root/proc/meminfo"
  say machine-id "$(line "$root/etc/machine-id")"
  for device in "$root"/sys/class/net/*/device; do
    # USB controllers of many servers have the same address
    case $(readlink "$device/subsystem") in */usb) continue ;; esac
    [ ! -e "$device" ] || say mac "$(line "${device%/device}/address")"
  done
}

of_kernel() {
  # the first line is a heading
  { read -r _ && read -r _; } <"$root/proc/swaps" && say swap
  say forward "$(line "$root/proc/sys/net/ipv4/ip_forward")" "$(line "$root/proc/sys/net/ipv6/conf/all/forwarding")"
  if [ ! -f "$root/sys/fs/cgroup/cgroup.controllers" ]; then
    say cgroup-v1
  elif ! grep -qw memory "$root/sys/fs/cgroup/cgroup.controllers"; then
    say no-memory-cgroup
  fi
  [ -e "$root/proc/sys/net/bridge" ] || bridge_filter
  [ -d "$root/sys/module/ip_set" ] || ! find_program modprobe || "$tool" -nq ip_set || say no-ipset "$(uname -r)"
  [ "$(line "$root/sys/fs/selinux/enforce")" != 1 ] || say selinux
  [ ! -f "$root/sys/fs/selinux/enforce" ] || say selinux-enabled
  [ ! -r "$root/etc/subuid" ] || subordinate_ids <"$root/etc/subuid"
}

# Whether the kubelet's range for user namespaces reaches the ID that the kernel cannot map (pkg/kubelet/userns/userns_manager.go).
subordinate_ids() {
  while IFS=: read -r owner first_id id_count || [ -n "$owner" ]; do
    case $owner:$first_id:$id_count in
      *:*[!0-9:]*) ;;
      kubelet:[1-9]*:[1-9]*) [ $((first_id + id_count)) -le 4294967295 ] || say last-subordinate-id ;;
    esac
  done
}

# Interfaces whose IPv6 default route the kernel has learned from a router (RTF_ADDRCONF, 0x40000), and deletes when forwarding starts.
advertised_routes() {
  grep -sE '^0{32} 00 ' "$root/proc/net/ipv6_route" | while read -r _ _ _ _ _ _ _ _ flags device; do
    case $flags in ???[4-7c-f]????) ;; *) continue ;; esac
    [ "$(line "$root/proc/sys/net/ipv6/conf/$device/accept_ra")" != 1 ] || say advertised-route "$device"
  done
}

# The kubelet must create this directory for kube-controller-manager (FLEX_VOLUME in src/kubernetes/versions/facts.ts).
flex_volumes() {
  [ -d "$root/usr/libexec/kubernetes/kubelet-plugins/volume/exec" ] || [ ! -d "$root/usr" ] || [ -w "$root/usr" ] || say read-only-usr
}

# Whether br_netfilter can be loaded; if not, for which kernel it is missing, and whether dnf is there to install it.
# Hardened machines have the module, but do not load it.
bridge_filter() {
  release=
  dnf=
  steps=
  if find_program modprobe && ! steps=$("$tool" -nv br_netfilter); then
    release=$(uname -r)
    ! uses_dnf || dnf=dnf
  fi
  case $steps in *'install '*/false* | *'install '*/true*) say blocked-bridge-filter 'an "install" line in /etc/modprobe.d' ;; esac
  [ "$(line "$root/proc/sys/kernel/modules_disabled")" != 1 ] || say blocked-bridge-filter kernel.modules_disabled=1
  say no-bridge-filter "$release" "$dnf"
}

# Whether all name servers have loopback addresses, which do not work in pods; the kubelet uses one of these files.
name_servers() {
  servers=$(cat "$root/etc/resolv.conf" "$root/run/systemd/resolve/resolv.conf" "$root/run/NetworkManager/no-stub-resolv.conf" |
    grep '^nameserver') || return 0
  printf '%s\n' "$servers" | grep -qvE '[[:space:]](127\.|::1)' || say loopback-dns
}

# For spec.etcd.backup.s3.
of_upload_programs() {
  (
    PATH=$root/usr/local/bin:$PATH # as for an upload
    ! find_program age || say age
    ! find_program curl || say curl "$("$tool" --version | { read -r _ version _ && printf '%s' "$version"; })"
  )
}

# For spec.pki.extendOnNodes.
of_openssl() { say openssl "$(openssl version 2>/dev/null)"; }

of_kubelet() {
  unit kubelet
  version=
  ! find_program kubelet || version=$("$tool" --version)
  say kubelet "$load" "$active" "${version##* v}"
}

# Whether the container runtime responds, and if not, why. For containerd also the version and settings that affect the kubelet.
of_runtime() {
  version=
  why=
  cri=on
  # if the socket is not containerd's, its settings do not affect the kubelet
  case $socket in
    *containerd*) ! find_containerd || of_containerd ;;
  esac
  if [ "$cri" = off ]; then
    :
  elif find_program crictl; then
    if why=$("$tool" --timeout=5s --runtime-endpoint="unix://$socket" version 2>&1); then why=; else why=${why:-no answer}; fi
  elif [ ! -S "$root$socket" ]; then
    why='no such file'
  fi
  say runtime "$version" "${why##*"$nl"}"
}

of_containerd() {
  # containerd github.com/containerd/containerd/v2 v2.1.4 75cb2b71…
  version=$("$containerd" --version | cut -d ' ' -f 3)
  version=${version#v}
  if ! read_settings "$root$config"; then
    [ ! -f "$root$config" ] || problem=$("$containerd" --config "$root$config" config dump 2>&1 >/dev/null) ||
      say containerd-invalid "$config" "${problem##*"$nl"}"
    return 0
  fi
  access=writable
  [ -f "$root$config" ] || access=missing
  [ ! -f "$root$config" ] || [ -w "$root$config" ] || access=read-only
  [ "$cri" = on ] && ! keeps_driver || systemd_cgroup=
  case $cni_dirs in '' | */opt/cni/bin*) finds=yes ;; *) finds=no ;; esac
  plugins=none
  for dir in $(cni_places); do
    [ -e "$root$dir/bridge" ] || continue
    case $cni_dirs in
      *"$dir"*) plugins=found ;;
      *) [ "$plugins" = found ] || plugins=elsewhere ;;
    esac
  done
  say containerd "$config" "$access" "$cri" "$systemd_cgroup" "$finds" "$plugins" "$runtime"
  [ "$cri" = off ] || say containerd-images "$hosts" "$pause"
}

# Whether a process listens on this port. The kernel lists ports in hexadecimal, and 0A is LISTEN.
listens() {
  grep -qiE "^ *[0-9]+: [0-9A-F]+:$(printf '%04X' "$1") 0+:0000 0A " "$root/proc/net/tcp" "$root/proc/net/tcp6"
}

# Leftovers of other clusters. Skipped on nodes of a cluster, whose own pods use these ports.
others() { # PORTS
  for file in "$root"/etc/kubernetes/manifests/*.yaml "$root/etc/kubernetes/kubelet.conf" "$root/var/lib/bootstrap/current"; do
    [ ! -e "$file" ] || return 0
  done
  for port in $1; do ! listens "$port" || say taken "$port"; done
  [ -z "$data" ] || [ ! -e "$root$data/member" ] || say etcd-data
  [ ! -e "$root/sys/class/net/cni0" ] || say bridge
  # the container runtime uses the first one
  for file in "$root"/etc/cni/net.d/*.conf "$root"/etc/cni/net.d/*.conflist; do [ ! -e "$file" ] || say network "${file##*/}"; done
}

firewalls() {
  unit firewalld
  [ "$active" != active ] || say firewall firewalld "$(trusted_sources)"
  of_ufw
}

of_ufw() {
  # its unit is active even if the firewall is disabled, and the file is not changed if the unit is disabled or the package removed
  grep -qiE "^ENABLED=[\"']?yes" "$root/etc/ufw/ufw.conf" || return 0
  if find_program ufw; then
    case $("$tool" status) in *'Status: inactive'*) ! starts_at_boot ufw && return 0 ;; esac
  else
    unit ufw
    [ "$load" != not-found ] && [ "$load" != masked ] || return 0
  fi
  say firewall ufw
}

starts_at_boot() { find_program systemctl && "$tool" -q is-enabled "$1.service"; }

# Prints the sources whose packets firewalld accepts and forwards.
trusted_sources() { ! find_program firewall-cmd || timeout 20 "$tool" --zone=trusted --list-sources; }

# Time since boot. `date` of Rust coreutils 0.8 prints nanoseconds without leading zeros.
centiseconds() { cut -d ' ' -f 1 /proc/uptime | tr -d .; }

disk() {
  place=$root/var/lib
  while [ ! -d "$place" ]; do place=${place%/*}; done
  writable=no
  [ ! -w "$place" ] || writable=yes
  say free "$(df -Pk "$place/" | tail -n 1 | tr -s ' ' | cut -d ' ' -f 4)" "$writable"
  [ -n "$data" ] && [ "$writable" = yes ] || return 0
  [ ! -d "$root$data" ] || place=$root$data
  # writes like etcd: small records, each synced to disk before the next
  from=$(centiseconds)
  ! dd if=/dev/zero of="$place/.bootstrap-preflight" bs=2300 count=50 oflag=dsync ||
    say sync "$((($(centiseconds) - from) * 200))"
  rm -f "$place/.bootstrap-preflight"
}

# ADDRESS PORT: whether packets arrive there, and whether the connection is refused.
reach() {
  # retry after a timeout: a busy machine may need longer to start a process
  for seconds in $patience $((patience * 2)); do
    # shellcheck disable=SC2016 # bash reads them
    why=$(timeout "$seconds" bash -c ': <>"/dev/tcp/$1/$2"' bash "$1" "$2" 2>&1)
    status=$?
    [ "$status" = 124 ] || break
  done
  case $status:$why in
    124:* | *'No route'* | *unreachable* | *'not permitted'* | *'timed out'*) say silent "$1" "$2" ;;
    *refused*) say refused "$1" "$2" ;;
  esac
}

peers() { # PEERS
  has bash && has timeout || return 0
  count=0
  for peer in $1; do
    reach "${peer%@*}" "${peer##*@}" &
    # there may be hundreds of nodes
    count=$((count + 1))
    [ $((count % 50)) != 0 ] || wait
  done
  wait
}

resolves() { [ -z "$1" ] || ! has getent || ! has timeout || timeout 10 getent ahosts "$1" >/dev/null || say unknown-name "$1"; }

look() { # SOCKET NAME PORTS PEERS DATA
  socket=$1 name=$2 data=$5 patience=4
  # first, because the caller compares it with its own clock
  # shellcheck disable=SC2046 # two fields
  say clock $(date '+%s %N')
  # slow checks run in parallel
  peers "$4" &
  disk &
  of_runtime &
  of_kubelet &
  firewalls &
  resolves "$name" &
  of_upload_programs &
  of_openssl &
  of_hardware
  of_kernel
  advertised_routes
  flex_volumes
  name_servers
  others "$3"
  wait
  say end
}

# PEERS: usually all connections work, which a single process can show.
all_connect() {
  # shellcheck disable=SC2016,SC2046 # bash reads them
  timeout 1 bash -c 'while [ $# -gt 0 ]; do : <>"/dev/tcp/$1/$2" || exit; shift 2; done' bash $(for peer in $1; do echo "${peer%@*} ${peer##*@}"; done)
}

# DIRECTORY…: prints the ID of the file system of each, its block size, its blocks and inodes in total and free, and whether it is writable.
file_systems() {
  for place; do
    shift
    [ ! -d "$root$place/" ] || set -- "$@" "$root$place"
  done
  find_program stat && [ $# -gt 0 ] || return 0
  "$tool" -f -c '%i %S %b %a %c %d %n' -- "$@" | while read -r id size blocks free inodes unused place; do
    if [ -w "$place" ]; then writable=yes; else writable=no; fi
    say file-system "${place#"$root"}" "$id" "$size" "$blocks" "$free" "$inodes" "$unused" "$writable"
  done
}

of_network() {
  ! find_program ip || "$tool" -o address show scope global | while read -r _ device _ address _; do say address "$device" "$address"; done
  for file in /etc/cni/net.d/10-flannel.conflist /opt/cni/bin/flannel /run/flannel/subnet.env; do
    [ -s "$root$file" ] || say no-flannel-file "$file"
  done
  [ -s "$root/run/flannel/subnet.env" ] && [ -d "$root/sys/class/net" ] && find_program ip || return 0
  for device in cni0 flannel.1 flannel-v6.1; do
    read -r flags <"$root/sys/class/net/$device/flags" && say device "$device" "$((flags & 1))"
  done
  "$tool" -o route show table all | while read -r range _; do case $range in */*) say route "$range" ;; esac done
}

# Whether the database of a running containerd was deleted.
has_lost_data() {
  [ "$service" = containerd ] && [ ! -e "$root/var/lib/containerd/io.containerd.metadata.v1.bolt/meta.db" ] && find_program systemctl &&
    process=$("$tool" show -p MainPID containerd.service) || return 1
  case $(ls -l "$root/proc/${process#*=}/fd/") in *'/meta.db (deleted)'*) ;; *) return 1 ;; esac
}

# IP: the kernel looks for a route before kube-proxy's rules replace the address.
service_route() {
  [ -n "$1" ] && [ -d "$root/sys/class/net" ] && find_program ip || return 0
  if "$tool" route get "$1" >/dev/null; then say service-route yes; else say service-route no; fi
}

# Reports the NO_PROXY of a kubelet that runs with a proxy. The proxy's URL stays on the machine, because it may contain a password.
kubelet_http_proxy() {
  [ -d "$root/proc/1" ] && find_program systemctl && process=$("$tool" show -p MainPID kubelet.service) || return 0
  tr '\0\t\n' '\n  ' <"$root/proc/${process#*=}/environ" | {
    has_proxy='' upper='' lower=''
    while read -r setting; do
      case $setting in
        HTTPS_PROXY=?* | https_proxy=?*) has_proxy=yes ;;
        NO_PROXY=*) upper=${setting#*=} ;;
        no_proxy=*) lower=${setting#*=} ;;
      esac
    done
    [ -z "$has_proxy" ] || say kubelet-http-proxy "${upper:-$lower}"
  }
}

recheck() { # SOCKET NAME PEERS DATA IP
  socket=$1 patience=$((2 * ${BOOTSTRAP_TIMEOUT_FACTOR:-1}))
  [ -z "$3" ] || all_connect "$3" || peers "$3" &
  [ -z "$2" ] || resolves "$2" &
  kubelet_http_proxy &
  of_ufw &
  case $socket in *containerd*) service=containerd ;; *crio*) service=crio ;; *) service= ;; esac
  [ -z "$service" ] || { unit "$service" && say runtime-unit "$service" "$load" "$active" "$([ "$active" != inactive ] || "$tool" is-enabled "$service.service" 2>/dev/null)"; }
  of_kubelet=$(kubelet_dir "$root")
  say kubelet-dir "$of_kubelet"
  file_systems ${4:+"$4"} "$of_kubelet" ${service:+"/var/lib/$service"} /var/lib/bootstrap
  of_kernel
  name_servers
  of_network
  service_route "$5"
  ! has_lost_data || say runtime-lost
  # reading its settings takes long: only if they have changed since it has started
  # shellcheck disable=SC3013 # POSIX since 2024
  [ "$root$socket" -nt "$root/etc/containerd/config.toml" ] || [ ! -f "$root/etc/containerd/config.toml" ] || of_runtime
  wait
  say end
}

# containerd keeps running without the plugins that have failed. CRI is among the last, and repeats the error of the plugin that it needs.
runtime_error() {
  case $socket in *containerd*) ;; *) return 0 ;; esac
  find_program systemctl && invocation=$("$tool" show -p InvocationID containerd.service) && find_program journalctl || return 0
  say runtime-error "$(timeout 3 "$tool" -q -o cat -n 1 -g 'failed to load plugin.*(grpc|cri)\.v1|^panic: |^containerd: ' \
    "_SYSTEMD_INVOCATION_ID=${invocation#*=}" | head -n 1 | tr '\t' ' ')"
}

diagnose() { # SOCKET
  socket=$1
  runtime_error &
  of_runtime &
  # LISTEN 0 4096 127.0.0.1:10259 0.0.0.0:* users:(("kube-scheduler",pid=812,fd=3))
  ! find_program ss || "$tool" -Hltnp | while read -r _ _ _ place _ users; do
    users=${users#*\"}
    process=${users#*pid=}
    say listener "${place##*:}" "${users%%\"*}" "${process%%,*}"
  done
  wait
  say end
}

case ${1:-}:$# in
  look:6 | recheck:6 | diagnose:2) ;;
  *)
    echo 'usage: preflight.sh look SOCKET NAME PORTS PEERS DATA | recheck SOCKET NAME PEERS DATA IP | diagnose SOCKET' >&2
    exit 64
    ;;
esac
# errors of missing files and programs are expected
"$@" 2>/dev/null
exit
