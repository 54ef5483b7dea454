# shellcheck shell=sh
# firewalld and SELinux, for machine.sh and firewalld.sh.

# Changes the running firewall and its configuration. A reload would drop the user's runtime rules.
allow() {
  cause=$("$tool" "$@" 2>&1 && "$tool" --permanent "$@" 2>&1) || { echo "firewall-cmd $* has failed: $cause" >&2; return 1; }
}

runs_firewalld() { find_program firewall-cmd && "$tool" -q --state; }

# ADDRESS: sets $zone to the zone of its interface; '' is the default zone.
find_zone() { zone=$("$tool" --get-zone-of-interface="$(ip -o addr show to "$1" | cut -d ' ' -f 2)" 2>/dev/null) || zone=; }

# ADDRESS: prints the smallest network with it that has a route. Clouds that assign a /32 add a route to its subnet.
find_network() { ip route show table 0 match "$1" | grep -o '^[^ ]*/[0-9]*' | sort -t/ -nk2 | tail -n 1; } # if only own

# ADDRESS: prints the networks of the interface that has this address, or leads to it.
find_networks() { # if only near
  device=$({ ip -o addr show to "$1" | cut -d ' ' -f 2; ip route get "$1" | sed -n 's/.* dev \([^ ]*\).*/\1/p'; } | head -n 1) # if only near
  for near in $(ip -o addr show dev "$device" scope global | sed 's/.* inet6* \([^/ ]*\).*/\1/'); do # if only near
    printf '%s ' "$(find_network "$near")" # if only near
  done # if only near
} # if only near

# PORT/PROTOCOL: admits only $from. The priorities mark these rules as ours, and put them before the ports and services of the zone.
# The file in /var/log tells `bootstrap` which nodes can join.
restrict_port() { # if only
  rule="port port=${1%/*} protocol=${1#*/}" # if only
  set -- # if only
  for source in $from; do # if only
    family=4 # if only
    case $source in *:*) family=6 ;; esac # if only ipv6
    set -- "$@" "--add-rich-rule=rule priority=-2380 family=ipv$family source address=$source $rule accept" # if only
  done # if only
  # with the default type, a blocked worker could not tell this from a stopped kubelet
  allow --zone="$zone" "$@" "--add-rich-rule=rule priority=-2379 family=ipv4 $rule reject type=host-prohib" "--add-rich-rule=rule priority=-2379 family=ipv6 $rule reject type=adm-prohibited" && # if only
    echo "$from" >"$root/var/log/bootstrap-firewall" # if only
} # if only

# Opens each port= and protocol= in the zone of address=. Trusts each source=.
open_firewalld() {
  runs_firewalld || return 0
  zone='' ports=''
  from='' # if only
  for each; do
    case $each in
      address=*) find_zone "${each#*=}" ;;
      port=*) ports="$ports --add-$each" ;;
      # each only= admits the networks of own=, and each from=
      own=@*) from="$from $(find_networks "${each#*@}")" ;; # if only near
      own=*) from="$from $(find_network "${each#*=}")" ;; # if only own
      from=*) from="$from ${each#*=}" ;; # if only
      only=*) restrict_port "${each#*=}" || return 1 ;; # if only
      # not allowed in one call with ports
      protocol=*) allow --zone="$zone" "--add-$each" || return 1 ;; # if protocol
      source=*) allow --zone=trusted "--add-$each" || { echo "firewalld cannot trust ${each#*=}: is it in a different zone?" >&2; return 1; } ;;
    esac
  done
  [ "$ports" ] || return 0 # if only no-port
  # shellcheck disable=SC2086 # words
  allow --zone="$zone" $ports
}

permissive_selinux() {
  ! grep -qs 1 "$root/sys/fs/selinux/enforce" || echo 0 >"$root/sys/fs/selinux/enforce" || return 1
  [ ! -f "$root/etc/selinux/config" ] || sed -i 's/^SELINUX=enforcing/SELINUX=permissive/' "$root/etc/selinux/config"
}
