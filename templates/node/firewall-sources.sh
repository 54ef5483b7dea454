#!/bin/sh
# The rules of spec.networking.firewallSources on a node. Its text is sent with each call.
#
#   look FIREWALLS ADDRESS OWN…   for the first of FIREWALLS that runs, prints `firewall`, each `rule`, the `network` of each address in
#                                 OWN, and the `record`; `end` comes last. `restricted` stands for a firewalld with a record.
#                                 Prints `stopped` if there is a record, but no firewall
#   firewalld ADDRESS OPTION…     passes the options to firewall-cmd, for the zone of ADDRESS
#   ufw COMMAND…                  runs these commands of ufw
#   record [SOURCE…]              writes the record, or deletes it
set -u
unset CDPATH IFS
LC_ALL=C
PATH=${PATH:+$PATH:}/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
export LC_ALL PATH

# shellcheck source=machine.sh source-path=SCRIPTDIR
. "${0%/*}/machine.sh"

record=$root/var/log/bootstrap-firewall
tab=$(printf '\t')

# SCOPE COMMAND…
print_rules() {
  scope=$1
  shift
  rules=$("$@" 2>&1) || { echo "$* has failed: $rules" >&2; return 1; }
  printf '%s\n' "$rules" | sed "s/^/rule$tab$scope$tab/"
}

of_firewalld() {
  printf 'firewall\tfirewalld\n'
  find_zone "$1"
  print_rules running "$tool" --zone="$zone" --list-rich-rules &&
    print_rules permanent "$tool" --permanent --zone="$zone" --list-rich-rules
}

runs_ufw() { grep -qsiE "^ENABLED=[\"']?yes" "$root/etc/ufw/ufw.conf" && find_program ufw; }

look() {
  firewalls=" $1 " address=$2
  shift 2
  [ ! -f "$record" ] || { printf 'record\t%s\n' "$(cat "$record")"; firewalls=$(echo "$firewalls" | sed s/restricted/firewalld/); }
  if [ "${firewalls#* firewalld }" != "$firewalls" ] && runs_firewalld; then
    of_firewalld "$address" || return 1
  elif [ "${firewalls#* ufw }" != "$firewalls" ] && runs_ufw; then
    printf 'firewall\tufw\n'
    print_rules permanent "$tool" show added || return 1
  else
    [ ! -f "$record" ] || runs_ufw || runs_firewalld || echo stopped
    return 0
  fi
  for own; do
    case $own in @*) networks=$(find_networks "${own#@}") ;; *) networks=$(find_network "$own") ;; esac
    printf 'network\t%s\n' "$networks"
  done
}

change_firewalld() {
  runs_firewalld || { echo 'firewalld has stopped' >&2; return 1; }
  find_zone "$1"
  shift
  allow --zone="$zone" "$@"
}

change_ufw() {
  find_program ufw || return 1
  set -f
  for words; do
    # shellcheck disable=SC2086 # words
    cause=$("$tool" ${words#ufw } 2>&1) || { echo "$words has failed: $cause" >&2; return 1; }
  done
}

write_record() {
  [ $# -gt 0 ] || { rm -f "$record"; return; }
  mkdir -p "${record%/*}" && echo "$*" >"$record"
}

verb=${1:-}
[ $# = 0 ] || shift
case $verb in
  look) look "$@" && echo end ;;
  firewalld) change_firewalld "$@" ;;
  ufw) change_ufw "$@" ;;
  record) write_record "$@" ;;
  *) exit 64 ;;
esac
exit
