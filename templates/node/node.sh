#!/bin/sh
# Reads and changes a node. Each call over SSH sends this file with the parts that its verb needs (src/machines/node-script.ts).
# The complete script is stored in every revision, and installed as /var/lib/bootstrap/node.sh for the verbs that systemd starts: `recover`
# at boot, `expire`, `backup`, `upload-backups` and `upload-directory`. Requires dash or bash, coreutils, tar and systemd.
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
#
# The name of a variable shows its scope:
#   lower_case    is `local`. Declare it without a value, and assign it before it is read: dash and bash differ otherwise.
#   Capitalized   is a value that a function returns, which saves the process of a command substitution. It is valid until the next call
#                 that returns the same name. Functions get their input as arguments; only $Said, the last error, is passed on.
#   UPPER_CASE    belongs to the whole script, and is declared at the top of this file or of a part.
# To create an empty file, write `true >FILE`: after `: >FILE`, an error ends the script, even before `||`.
# `a && b || c` runs c also if b fails; functions are called by name; each shell on a node has `local`.
# shellcheck source-path=SCRIPTDIR disable=SC2015,SC2317,SC2329,SC3043
set -u
umask 077
unset CDPATH IFS
LC_ALL=C
PATH=${PATH:+$PATH:}/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
export LC_ALL PATH

ROOT=${BOOTSTRAP_NODE_ROOT:-} && ROOT=${ROOT%/} # set by tests, instead of /
STATE=$ROOT/var/lib/bootstrap
UNITS=$ROOT/etc/systemd/system
KUBELET_IDENTITY=$ROOT/var/lib/kubelet/pki/kubelet-client-current.pem
TX=$STATE/transaction
# The settings of spec.etcd.backup.s3 (src/render/etcd/etcd-backup.ts).
BUCKET=$ROOT/etc/kubernetes/backup
TAB='	'
NL='
'
# Directories of node_exporter's textfile collector: Debian's and the usual one.
METRICS='/var/lib/prometheus/node-exporter /var/lib/node_exporter'
# What `clean_up` undoes: the held links, a temporary directory, and functions to call. These can read the error and the exit status.
HELD='' STAGING='' AT_EXIT='' FAILURE='' EXIT_STATUS=''
# The last committed revision, and the open transaction (see `read_state`).
CURRENT='' TX_STATE='' TX_TO='' TX_FROM='' TX_DIGEST='' TX_ACTION='' TX_CONFIRM=''
# Whether the kubelet has not started yet, and whether the node's etcd member is a learner.
AT_BOOT='' IS_LEARNER=''
EFFECTIVE_UID='' Said=''
VERB=${1:-}
[ $# = 0 ] || shift

say() { printf '%s\n' "$*" >&2; }
fail() { FAILURE=$*; say "$*"; exit 1; }
refuse() { say "$*"; exit 76; }
usage() { say "node.sh: wrong usage of '$VERB'"; exit 64; }

# PATH: without the root directory of a test.
shown() { printf '%s' "${1#"$ROOT"}"; }

# COMMAND…: returns its output as $Said. To save processes, several commands can be combined in a function.
try() { Said=$("$@" 2>&1); }

# For `for line in $text`: splits unquoted text into lines, without globbing. The shell reads files byte by byte, so long texts and those
# that are used more than once are read by `cat` first.
lines() { set -f; IFS=$NL; }

# Restores normal word splitting.
words() { set +f; unset IFS; }

# LINE of an index: returns its fields.
index_fields() {
  set -f
  IFS=$TAB
  # shellcheck disable=SC2086
  set -- $1
  words
  Type=${1:-} Sha=${2:-} Mode=${3:-} Owner=${4:-} Kind=${5:-} Path=${6:-}
}

# WHAT DIRECTORY: prints an error message with the first line of $Said.
describe_error() {
  local free
  case $Said in
    *'No space left'* | *'quota exceeded'*)
      free=$(stat -f -c '%f*%S %d' -- "$2" 2>/dev/null || echo 0 0)
      printf '%s: no space left on the file system of %s (%s KiB and %s inodes free): %s' \
        "$1" "$(shown "$2")" "$((${free% *} / 1024))" "${free#* }" "${Said%%"$NL"*}" ;;
    *) printf '%s: %s' "$1" "${Said%%"$NL"*}" ;;
  esac
}

# Returns $Uptime in seconds.
now() {
  read -r Uptime _ </proc/uptime
  Uptime=${Uptime%%.*}
}

utc() { date -u +%Y-%m-%dT%H:%M:%SZ; }
is_number() { case $1 in '' | *[!0-9]*) return 1 ;; esac; }

one_line() {
  case $1 in
    *"$TAB"* | *"$NL"*) printf '%s' "$1" | tr '\t\n' '??' ;;
    *) printf '%s' "$1" ;;
  esac
}

# FILE TEXT. Shells do not report why a write failed, so `cat` repeats it and does.
write() {
  { printf '%s' "$2" >"$1"; } 2>/dev/null || Said=$({ printf '%s' "$2" | cat >"$1"; } 2>&1)
}

rename() { mv -fT -- "$1" "$2" && sync -- "${2%/*}"; }

# NEW FILE: syncs the content before the rename.
replace() { sync -- "$1" && rename "$1" "$2"; }

# FILE TEXT: replaces the file atomically.
put() { write "${1%/*}/.${1##*/}.new" "$2$NL" && try replace "${1%/*}/.${1##*/}.new" "$1"; }

# FILE…: prints a line with the SHA-256 of each, without escaping names.
sums() {
  case $* in
    *\\*) sha256sum -z -- "$@" | tr '\0' '\n' ;;
    *) sha256sum -- "$@" ;;
  esac
}

# FILE…: prints their lines. If `paste` fails, for example because a file was just removed, the shell reads each file.
print_files() {
  local file line
  [ $# -gt 0 ] || return 0
  # unlike `cat`, this ends the last line of each file
  paste -s -d '\n' -- "$@" 2>/dev/null || for file; do
    while IFS= read -r line || [ -n "$line" ]; do printf '%s\n' "$line"; done <"$file"
  done 2>/dev/null
}

# FILE: returns $Hidden, the name of its next version. The kubelet ignores dot files.
set_hidden() { Hidden=${1%/*}/.${1##*/}.bootstrap-new; }

# Sets $CURRENT and, if there is a transaction, TX_*.
read_state() {
  local word
  CURRENT='' TX_STATE='' TX_TO='' TX_FROM='' TX_DIGEST='' TX_ACTION='' TX_CONFIRM=''
  [ ! -f "$STATE/current" ] || read -r CURRENT <"$STATE/current" || fail "$(shown "$STATE/current") cannot be read"
  [ -d "$TX" ] || return 0
  for word in preparing placing placed committed; do [ ! -e "$TX/state-$word" ] || TX_STATE=$word; done
  { IFS=$TAB read -r TX_TO TX_FROM TX_DIGEST TX_ACTION TX_CONFIRM <"$TX/meta"; } 2>/dev/null
  [ -n "$TX_CONFIRM" ] || TX_STATE=
}

# NAME: returns its path as $Tool.
find_program() {
  local folder
  Tool=
  set -f
  IFS=:
  for folder in $PATH; do
    Tool=$folder/$1
    [ ! -f "$Tool" ] || [ ! -x "$Tool" ] || break
    Tool=
  done
  words
  if [ -n "$ROOT" ]; then
    case $Tool in /usr/* | /bin/* | /sbin/*) Tool= ;; esac
    [ ! -x "$ROOT/usr/bin/$1" ] || Tool=$ROOT/usr/bin/$1
  fi
  [ -n "$Tool" ]
}

# NAME of a program of systemd: returns its path as $Tool.
find_tool() {
  find_program "$1" || return 1
  [ -n "$ROOT" ] || [ -d /run/systemd/system ] || Tool= # sd_booted(3)
  [ -n "$Tool" ]
}

systemd() {
  find_tool systemctl || { Said='systemd is not running'; return 1; }
  try "$Tool" "$@"
}

may_chown() {
  local key
  [ -z "$ROOT" ] || return 1
  [ -n "$EFFECTIVE_UID" ] || while read -r key _ EFFECTIVE_UID _ && [ "$key" != Uid: ]; do :; done </proc/self/status
  [ "$EFFECTIVE_UID" = 0 ]
}

# Functions in $AT_EXIT can use $EXIT_STATUS.
clean_up() {
  EXIT_STATUS=$?
  local cleanup name
  trap '' HUP INT TERM
  words
  for cleanup in $AT_EXIT; do "$cleanup"; done
  [ -z "$STAGING" ] || rm -rf -- "$STAGING" 2>/dev/null
  for name in $HELD; do rm -f -- "$STATE/$name" 2>/dev/null; done
  exit "$EXIT_STATUS"
}

trap clean_up EXIT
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
. "${0%/*}/parts/user-data.sh"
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
. "${0%/*}/parts/health.sh"
. "${0%/*}/parts/extend.sh"

# The verb `await-restore` is the function do_await_restore.
run_verb() {
  local handler
  handler=do_$VERB
  while :; do case $handler in *-*) handler=${handler%%-*}_${handler#*-} ;; *) break ;; esac; done
  command -v "$handler" >/dev/null || usage
  "$handler" "$@"
}

run_verb "$@"
exit 0
