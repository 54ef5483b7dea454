# shellcheck shell=sh
# firewalld and SELinux, for machine.sh and firewalld.sh.

# Changes the running firewall and its configuration. A reload would drop the user's runtime rules.
allow() {
  cause=$("$tool" "$@" 2>&1 && "$tool" --permanent "$@" 2>&1) || { echo "firewall-cmd $* has failed: $cause" >&2; return 1; }
}

runs_firewalld() { find_program firewall-cmd && "$tool" -q --state; }

# ADDRESS: sets $zone to the zone of its interface; '' is the default zone.
find_zone() { zone=$("$tool" --get-zone-of-interface="$(ip -o addr show to "$1" | cut -d ' ' -f 2)" 2>/dev/null) || zone=; }

# Opens each port= and protocol= in the zone of address=. Trusts each source=.
open_firewalld() {
  runs_firewalld || return 0
  zone='' ports=''
  for each; do
    case $each in
      address=*) find_zone "${each#*=}" ;;
      port=*) ports="$ports --add-$each" ;;
      # not allowed in one call with ports
      protocol=*) allow --zone="$zone" "--add-$each" || return 1 ;;
      source=*) allow --zone=trusted "--add-$each" || { echo "firewalld cannot trust ${each#*=}: is it in a different zone?" >&2; return 1; } ;;
    esac
  done
  # shellcheck disable=SC2086 # words
  allow --zone="$zone" $ports
}

permissive_selinux() {
  ! grep -qs 1 "$root/sys/fs/selinux/enforce" || echo 0 >"$root/sys/fs/selinux/enforce" || return 1
  [ ! -f "$root/etc/selinux/config" ] || sed -i 's/^SELINUX=enforcing/SELINUX=permissive/' "$root/etc/selinux/config"
}
