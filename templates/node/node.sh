#!/bin/sh
# Reads and changes a node. Each call over SSH sends this file with the parts that its verb needs (src/machines/node-script.ts).
# The complete script is stored in every revision, and installed as /var/lib/bootstrap/node.sh for the verbs that systemd starts: `recover`
# at boot, `expire`, `backup`, `upload-backups` and `upload-directory`. Requires a POSIX shell, coreutils, tar and systemd.
#
# /var/lib/bootstrap:
#   revisions/N/       meta (digest, time, user), index, files/<path>, node.sh; `unproven` until it is committed, `taken-back` if it was
#                      rolled back
#   current            number of the last committed revision; last-known-good is the same
#   transaction/       a revision that is being installed or waits for its commit:
#     state-S            S is preparing, placing, placed or committed. It is changed by a rename, which works on a full disk
#     kubelet-K          K is due, begun or done: whether the kubelet was restarted
#     runtime-K          K is begun or done: whether containerd was restarted
#     sysctls            the previous values of kernel parameters
#     meta               to, from, digest, action, seconds until the rollback
#     changes            the changes in their order; undo/K is the file that change K replaced
#     guards             what a rollback must respect; missing if there is nothing, or if an earlier release began the transaction
#     api-starts, api-U  the starts of the API server before this revision; U is used or unused: whether it has served since
#     deadline           boot ID and uptime of the automatic rollback
#   generations        one line for each change of the cluster's CAs (src/pki/records/generation.ts)
#   lock               lease of the computer that runs `bootstrap`; measured in uptime, so changes of the clock do not extend it
#   busy, lease        symbolic links that name the process that is changing the node
#   reverted           the last revision that was rolled back, time and reason; in a second line, the code of the reason
#   repairs            those that did not help: boot ID and revision at that time, action, problem, time
#   held-back          etcd's manifest was removed at boot because the data was missing
#   snapshots/SHA256/  an etcd snapshot while it is verified or restored
#   left               the machine has left the cluster, and `leave` has disabled its kubelet
#   backup             scheduled snapshots: time and size of the newest, deadline for the next, error of the last run
#   extended           the certificate files that the node has extended: an earlier SHA-256, the later one, and the path
#   extension          the error of the last run that extends them
#   unrestorable       why the newest of them could not have been restored here while etcd is down
#   instance           when the cluster was created or recovered; part of the names of its backups (src/workflows/backup/instances.ts)
#   directory          the newest copy of the cluster directory in the bucket: time, generation, and the files that it lacks
#   pending/           a copy that is not in the bucket yet: its encrypted files, their name, that record, and the last error
#   images/PROCESS/    an image whose programs that process uses
#   damaged            why the etcd data is being moved aside
#   snapshots/open-ID/ the data and flags of `bootstrap etcd open`
#   upload, uploaded   time of the newest snapshot in the bucket and error of the last upload; the URLs of the uploaded snapshots
#   restore            the snapshot that is being restored: SHA-256, time, since when a new etcd cluster is created for it (or `no`),
#                      whether data of an earlier snapshot is already in use, and the data directory
#   restore-step       the time of that restore, and how far it has come on this node: prepared, stopping or placing
# Output: lines with tab-separated fields. Exit status: 0 success, 1 failed, 64 usage, 69 etcd's programs are missing, 75 locked by
# another process, 76 rejected.
# shellcheck source-path=SCRIPTDIR disable=SC2015,SC2317,SC2329 # `a && b || c` runs c also if b fails; functions are called by name
set -u
umask 077
unset CDPATH IFS
LC_ALL=C
PATH=${PATH:+$PATH:}/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
export LC_ALL PATH

root=${BOOTSTRAP_NODE_ROOT:-} # set by tests, instead of /
root=${root%/}
state=$root/var/lib/bootstrap
units=$root/etc/systemd/system
identity=$root/var/lib/kubelet/pki/kubelet-client-current.pem
tx=$state/transaction
# The settings of spec.etcd.backup.s3 (src/render/etcd/etcd-backup.ts).
BUCKET=$root/etc/kubernetes/backup
tab='	'
nl='
'
# Directories of node_exporter's textfile collector: Debian's and the usual one.
METRICS='/var/lib/prometheus/node-exporter /var/lib/node_exporter'
user='' held='' staging='' said='' failure='' at_exit='' at_boot='' has_script='' is_learner=''
verb=${1:-}
[ $# = 0 ] || shift

say() { printf '%s\n' "$*" >&2; }
fail() { failure=$*; say "$*"; exit 1; }
refuse() { say "$*"; exit 76; }
usage() { say "node.sh: wrong usage of '$verb'"; exit 64; }

# PATH: without the root directory of a test.
shown() { printf '%s' "${1#"$root"}"; }

# Keeps the output in $said. To save processes, several commands can be combined in a function.
try() { said=$("$@" 2>&1); }

# For `for line in $text`: splits unquoted text into lines, without globbing. The shell reads files byte by byte, so long texts and those
# that are used more than once are read by `cat` first.
lines() { set -f; IFS=$nl; }

# Restores normal word splitting.
words() { set +f; unset IFS; }

# Splits $line of an index into its fields.
index_fields() {
  set -f
  IFS=$tab
  # shellcheck disable=SC2086
  set -- $line
  words
  type=${1:-} sha=${2:-} mode=${3:-} owner=${4:-} kind=${5:-} path=${6:-}
}

# WHAT DIRECTORY: prints an error message with the first line of $said.
describe_error() {
  case $said in
    *'No space left'* | *'quota exceeded'*)
      # shellcheck disable=SC2046
      set -- "$1" "$2" $(stat -f -c '%f %S %d' -- "$2" 2>/dev/null || echo 0 1 0)
      printf '%s: no space left on the file system of %s (%s KiB and %s inodes free): %s' \
        "$1" "$(shown "$2")" "$(($3 * $4 / 1024))" "$5" "${said%%"$nl"*}" ;;
    *) printf '%s: %s' "$1" "${said%%"$nl"*}" ;;
  esac
}

now() {
  read -r uptime _ </proc/uptime
  uptime=${uptime%%.*}
}

utc() { date -u +%Y-%m-%dT%H:%M:%SZ; }
is_number() { case $1 in '' | *[!0-9]*) return 1 ;; esac; }

one_line() {
  case $1 in
    *"$tab"* | *"$nl"*) printf '%s' "$1" | tr '\t\n' '??' ;;
    *) printf '%s' "$1" ;;
  esac
}

# FILE TEXT. Shells do not report why a write failed, so `cat` repeats it and does.
write() {
  { printf '%s' "$2" >"$1"; } 2>/dev/null || said=$({ printf '%s' "$2" | cat >"$1"; } 2>&1)
}

rename() { mv -fT -- "$1" "$2" && sync -- "${2%/*}"; }

# NEW FILE: syncs the content before the rename.
replace() { sync -- "$1" && rename "$1" "$2"; }

# FILE TEXT: replaces the file atomically.
put() { write "${1%/*}/.${1##*/}.new" "$2$nl" && try replace "${1%/*}/.${1##*/}.new" "$1"; }

# FILE…: prints a line with the SHA-256 of each, without escaping names.
sums() {
  case $* in
    *\\*) sha256sum -z -- "$@" | tr '\0' '\n' ;;
    *) sha256sum -- "$@" ;;
  esac
}

# FILE…: prints their lines. If `paste` fails, for example because a file was just removed, the shell reads each file.
print_files() {
  [ $# -gt 0 ] || return 0
  # unlike `cat`, this ends the last line of each file
  paste -s -d '\n' -- "$@" 2>/dev/null || for file; do
    while IFS= read -r line || [ -n "$line" ]; do printf '%s\n' "$line"; done <"$file"
  done 2>/dev/null
}

set_hidden() { hidden=${1%/*}/.${1##*/}.bootstrap-new; }

# Sets $current and, if there is a transaction, tx_*.
read_state() {
  current='' tx_state='' tx_to='' tx_from='' tx_digest='' tx_action='' tx_confirm=''
  [ ! -f "$state/current" ] || read -r current <"$state/current" || fail "$(shown "$state/current") cannot be read"
  [ -d "$tx" ] || return 0
  for word in preparing placing placed committed; do [ ! -e "$tx/state-$word" ] || tx_state=$word; done
  { IFS=$tab read -r tx_to tx_from tx_digest tx_action tx_confirm <"$tx/meta"; } 2>/dev/null
  [ -n "$tx_confirm" ] || tx_state=
}

find_program() {
  tool=
  set -f
  IFS=:
  for folder in $PATH; do
    tool=$folder/$1
    [ ! -f "$tool" ] || [ ! -x "$tool" ] || break
    tool=
  done
  words
  if [ -n "$root" ]; then
    case $tool in /usr/* | /bin/* | /sbin/*) tool= ;; esac
    [ ! -x "$root/usr/bin/$1" ] || tool=$root/usr/bin/$1
  fi
  [ -n "$tool" ]
}

# PROGRAM of systemd
find_tool() {
  find_program "$1" || return 1
  [ -n "$root" ] || [ -d /run/systemd/system ] || tool= # sd_booted(3)
  [ -n "$tool" ]
}

systemd() {
  find_tool systemctl || { said='systemd is not running'; return 1; }
  try "$tool" "$@"
}

may_chown() {
  [ -z "$root" ] || return 1
  [ -n "$user" ] || while read -r key _ user _ && [ "$key" != Uid: ]; do :; done </proc/self/status
  [ "$user" = 0 ]
}

# Functions in $at_exit can use $status.
leave() {
  status=$?
  trap '' HUP INT TERM
  words
  for cleanup in $at_exit; do "$cleanup"; done
  [ -z "$staging" ] || rm -rf -- "$staging" 2>/dev/null
  for name in $held; do rm -f -- "$state/$name" 2>/dev/null; done
  exit "$status"
}

trap leave EXIT
trap 'exit 143' HUP INT TERM

. "${0%/*}/parts/lock.sh"
. "${0%/*}/parts/etcd-data.sh"
. "${0%/*}/parts/facts.sh"
. "${0%/*}/parts/pods.sh"
. "${0%/*}/parts/images.sh"
. "${0%/*}/parts/transaction.sh"
. "${0%/*}/parts/revisions.sh"
. "${0%/*}/parts/compare.sh"
. "${0%/*}/parts/kubelet.sh"
. "${0%/*}/parts/kubelet-dir.sh"
. "${0%/*}/parts/apiserver.sh"
. "${0%/*}/parts/manifests.sh"
. "${0%/*}/parts/place.sh"
. "${0%/*}/parts/timers.sh"
. "${0%/*}/parts/runtime.sh"
. "${0%/*}/parts/guards.sh"
. "${0%/*}/parts/rollback.sh"
. "${0%/*}/parts/activate.sh"
. "${0%/*}/parts/boot.sh"
. "${0%/*}/parts/reboot.sh"
. "${0%/*}/parts/policy-rules.sh"
. "${0%/*}/parts/cilium.sh"
. "${0%/*}/parts/reset.sh"
. "${0%/*}/parts/leave.sh"
. "${0%/*}/parts/etcd-programs.sh"
. "${0%/*}/parts/snapshots.sh"
. "${0%/*}/parts/backup.sh"
. "${0%/*}/parts/upload.sh"
. "${0%/*}/parts/open.sh"
. "${0%/*}/parts/restore.sh"
. "${0%/*}/parts/damage.sh"
. "${0%/*}/parts/cgroups.sh"
. "${0%/*}/parts/repair.sh"
. "${0%/*}/parts/extend.sh"

# do_await_restore runs the verb `await-restore`.
run=do_$verb
while :; do case $run in *-*) run=${run%%-*}_${run#*-} ;; *) break ;; esac; done
command -v "$run" >/dev/null || usage
"$run" "$@"
exit 0
