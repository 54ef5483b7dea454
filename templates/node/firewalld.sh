#!/bin/sh
# The rules of spec.packages.openFirewalld on a node. Its text is sent with each call.
#
#   look ARGUMENT…   prints `missing` and each argument that the running firewall or its configuration lacks; `end` comes last
#   open ARGUMENT…   adds them
#
# The arguments are those of open_firewalld, with address= first. Nothing is missing while firewalld is stopped.
set -u
unset CDPATH IFS
LC_ALL=C
PATH=${PATH:+$PATH:}/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
export LC_ALL PATH

# shellcheck source=machine.sh source-path=SCRIPTDIR
. "${0%/*}/machine.sh"

# ZONE KIND ARGUMENT…. Asks instead of listing the rules, because a port may be part of a range. firewall-cmd starts slowly, and takes
# only one kind of rule in a call.
print_missing() {
  place=--zone=$1 kind=$2
  shift 2
  for rule; do
    shift
    [ "${rule%%=*}" != "$kind" ] || set -- "$@" "$rule"
  done
  [ $# -gt 0 ] || return 0
  for scope in '' --permanent; do
    # shellcheck disable=SC2046,SC2086 # words
    answers=$("$tool" $scope "$place" $(printf ' --query-%s' "$@") 2>&1)
    for rule; do
      # `6443/tcp: yes`, sometimes with quotes, or only the answer if there is one question
      case $(printf '%s\n' "$answers" | tr -d "'" | sed "s|^${rule#*=}: ||" | grep -m 1 -xE 'yes|no') in
        yes) ;;
        no) printf 'missing\t%s\n' "$rule" ;;
        *) printf 'firewalld does not report its rules: %s\n%s\n' "$answers" 'repair it, or remove spec.packages.openFirewalld' >&2; return 1 ;;
      esac
    done
  done
}

look() {
  runs_firewalld || return 0
  find_zone "${1#address=}"
  print_missing "$zone" port "$@" && print_missing "$zone" protocol "$@" && print_missing trusted source "$@"
}

verb=${1:-}
[ $# = 0 ] || shift
case $verb in
  look) look "$@" && echo end ;;
  open) open_firewalld "$@" ;;
  *) exit 64 ;;
esac
exit
