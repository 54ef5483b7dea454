# shellcheck shell=sh
# firewalld and SELinux, for machine.sh. User-data contains this only if the cluster file asks for one of them.
# shellcheck disable=SC2154 # $root and $tool are set by machine.sh

# Changes the running firewall and its configuration. A reload would drop the user's runtime rules.
allow() { "$tool" -q "$@" && "$tool" -q --permanent "$@"; }

# Opens each port= and protocol= in the zone of the interface with address=, or in the default zone. Trusts each source=.
open_firewalld() {
  find_program firewall-cmd && "$tool" -q --state || return 0
  zone='' ports=''
  for each; do
    case $each in
      address=*) zone=$("$tool" --get-zone-of-interface="$(ip -o addr show to "${each#*=}" | cut -d ' ' -f 2)" 2>/dev/null) || zone= ;;
      port=* | protocol=*) ports="$ports --add-$each" ;;
      source=*) allow --zone=trusted "--add-$each" || { echo "firewalld cannot trust ${each#*=}: is it in a different zone?" >&2; return 1; } ;;
    esac
  done
  # shellcheck disable=SC2086 # words
  allow --zone="$zone" $ports || { echo 'firewalld cannot open the ports' >&2; return 1; }
}

permissive_selinux() {
  ! grep -qs 1 "$root/sys/fs/selinux/enforce" || echo 0 >"$root/sys/fs/selinux/enforce" || return 1
  [ ! -f "$root/etc/selinux/config" ] || sed -i 's/^SELINUX=enforcing/SELINUX=permissive/' "$root/etc/selinux/config"
}
