#!/bin/sh
# FILE RANGE...: before each start of the kubelet, writes this machine's address in each range to FILE, as NODE_IP. Fails if a range
# has none, so that the kubelet never registers a different address. systemd then tries again.

set -u
export LC_ALL=C PATH="${PATH:+$PATH:}/usr/sbin:/usr/bin:/sbin:/bin"
root=${BOOTSTRAP_NODE_ROOT:-} # if tests
file=$1
shift
previous=$(sed -n s/^NODE_IP=//p "$file" 2>/dev/null)

fail() {
  echo "bootstrap: $*" >&2
  [ "$root" ] || { echo "bootstrap: $*" >/dev/console; } 2>/dev/null || :
  exit 1
}

# RANGE: prints a rank and an address in each line. The lowest rank is the best.
candidates() {
  ip -o addr show up to "$1" scope global | while read -r _ device _ address flags; do
    # these have addresses of pods, Services, containers or load balancers
    case $device in lo | kube-* | cni* | flannel* | cilium* | docker* | virbr* | nodelocaldns) continue ;; esac
    # the kernel would not use these for long, or not yet
    case " $flags" in *' tentative'* | *' dadfailed'* | *' temporary'* | *' deprecated'*) continue ;; esac
    # A virtual IP is usually secondary, or has no network. Some clouds assign addresses without a network too, but by DHCP.
    rank=0
    case "$address $flags" in *' secondary'*) rank=2 ;; *' dynamic'*) ;; */32\ * | */128\ *) rank=2 ;; esac
    # among equal ones, the Node keeps its address
    case ,$previous, in *",${address%/*},"*) ;; *) rank=$((rank + 1)) ;; esac
    echo "$rank ${address%/*}"
  done
}

command -v ip >/dev/null || fail 'the kubelet cannot start: nodeSubnet needs the program ip; install iproute2'
# Some clouds attach a private network after the boot. systemd allows 90 seconds.
seconds=${BOOTSTRAP_ADDRESS_SECONDS:-60}
chosen=
for range; do
  until best=$(candidates "$range" | sort -s -k1,1 | head -n 1) && [ "$best" ]; do
    [ "$seconds" -gt 0 ] || fail "the kubelet waits for an address in $range: attach this machine to that network, or correct nodeSubnet"
    seconds=$((seconds - 1))
    sleep 1
  done
  chosen=${chosen:+$chosen,}${best#* }
done
echo "NODE_IP=$chosen" >"$file"
