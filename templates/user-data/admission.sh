# shellcheck shell=sh
# For spec.networking.firewallSources: fails if firewalls would block this worker, before it becomes a Node whose pods nobody reaches.
# The first lines set $networks, in which a pool's worker needs its address, $cloud if it has a cloud controller, and $peers:
# ADDRESS@API-PORT@KUBELET-PORT of each control-plane node.

root=${BOOTSTRAP_NODE_ROOT:-} # if tests
field=spec.networking.firewallSources

fail() {
  echo "$*"
  exit 1
}

# The kubelet registers an address of the interface with the default route. A cloud controller can choose any interface.
has_address() {
  family=-4 device=
  case $networks in *:*) family=-6 ;; esac
  # shellcheck disable=SC2154 # the first lines
  [ "$cloud" ] || device=$(ip "$family" route show default | sed -n 's/.* dev \([^ ]*\).*/\1/p' | head -n 1)
  for network in $networks; do ! ip -o addr show ${device:+dev "$device"} to "$network" | grep -q . || return 0; done
  false
}

# Some clouds attach a private network after the boot.
check_address() {
  seconds=${BOOTSTRAP_ADDRESS_SECONDS:-60}
  until has_address; do
    [ "$seconds" -gt 0 ] || fail "firewalls would block this machine: ${device:-it} has no address in $networks. Set the nodeSubnet of its pool, or extend $field"
    seconds=$((seconds - 1))
    sleep 1
  done
}

# ADDRESS PORT
connect() {
  # shellcheck disable=SC2016 # bash reads them
  LC_ALL=C timeout 3 "$root/bin/bash" -c ': <>"/dev/tcp/$1/$2"' bash "$1" "$2" 2>&1
}

# ADDRESS API-PORT KUBELET-PORT. firewalld rejects with ICMP; a security group drops packets, and a stopped kubelet refuses them.
check_peer() {
  case $(connect "$1" "$3") in *'No route to host'* | *'Permission denied'* | *unreachable*) ;; *) return 0 ;; esac
  connect "$1" "$2" >/dev/null || return 0
  fail "the firewall of $1 blocks this machine. Add its network to $field, and run \`bootstrap apply\`"
}

# shellcheck disable=SC2154 # the first lines
[ ! "$networks" ] || ! command -v ip >/dev/null || check_address
# shellcheck disable=SC2154 # the first lines
for peer in $peers; do
  ports=${peer#*@}
  check_peer "${peer%%@*}" "${ports%@*}" "${ports#*@}"
done
