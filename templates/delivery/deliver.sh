#!/bin/sh
# Delivers the rendered files with rsync: see docs/guides/deliver-files.md. Run it in the cluster directory: sh deliver.sh NODE...
# It takes the steps of deliver.mjs.
set -eu

case ${1:--} in -*) echo 'usage: sh deliver.sh NODE...' >&2 && exit 1 ;; esac
from=$(dirname "$0")/..
if [ ! -f "$from/.delivery/control-plane" ]; then
  echo 'these files lack their keys: run "bootstrap render --out DIR", and then "sh DIR/.delivery/deliver.sh NODE..."' >&2
  exit 1
fi

chosen=$(printf ' --node %s' "$@")
# shellcheck disable=SC2086 # names of nodes have no spaces
decide() { bootstrap plan --kubeconfig super-admin.conf --before-copy --from "$from" $chosen; }
# KIND [NODE]: prints these lines of the last decision.
lines() { printf '%s\n' "$decision" | sed -n "s/^$1 ${2:+$2 }//p"; }
names() { lines "$1" | cut -d ' ' -f 1; }
# NODE STEP
on() { { lines library && lines script "$1" && echo "{ $2; } </dev/null"; } | ssh "root@$1" sh -s; }

# LINE…
fail() { printf '%s\n' "$@" >&2 && exit 1; }

update() {
  echo "$1: $(lines update "$1")"
  lines file "$1" | rsync -L --chmod=go-rwx --files-from=- "$from/$1/" "root@$1:$(lines inbox "$1")/" ||
    fail "error: rsync cannot copy the files to $1, so that node was not changed" '  correct the cause, and deliver again'
  # a step that fails rolls the node back, and prints the error
  output=$(on "$1" 'stage && activate && await_health && commit') && return
  case $output in *'error: '*) fail "$output" ;; esac
  fail "error: the update was interrupted, because the connection to $1 has failed" \
    "  deliver again; otherwise $1 automatically rolls back a revision that is not confirmed"
}

finish() {
  status=$?
  # Ctrl-C does not end the updates in the background
  wait
  for node in $(names script); do on "$node" finish || :; done
  exit $((status > 0))
}

decision=$(echo "begin $$" | decide) || exit 1
trap finish EXIT
trap 'exit 130' HUP INT TERM
while [ -z "$(lines 'done')" ]; do
  next=$(for node in $(names ask); do on "$node" report || :; done | decide)
  decision=$next jobs=''
  for node in $(names update); do update "$node" & jobs="$jobs $!"; done
  status=0
  for job in $jobs; do wait "$job" || status=1; done
  [ $status = 0 ] || exit 1
done
lines 'done'
