#!/bin/sh
# The check of the recipes in docs/guides/deliver-files.md. Run it in the cluster directory: sh check.sh [--after] NODE...
# Before a delivery, it rejects what copying must not change. With --after, it records the delivery.
# Input: for these nodes and all control-plane nodes, the output of `NAME.script report`, and then the line `end NAME EXIT_STATUS`.
# Output: the pods to wait for, as input for wait.sh.
set -eu

when=--before-copy
[ "$1" != --after ] || { when=--after-copy && shift; }

reports=$(cat)
if ! command -v bootstrap >/dev/null; then
  # an installation: all machines have responded, and have no files. Any other delivery has stopped before --after
  [ $when = --before-copy ] && printf '%s\n' "$reports" | grep -qvE '^(end .* 0|clock [0-9]+)?$' || exit 0
  echo 'bootstrap must be in PATH to check this delivery' >&2
  exit 1
fi

for node; do
  shift
  set -- "$@" --node "$node"
done
printf '%s\n' "$reports" | bootstrap plan --kubeconfig super-admin.conf $when --from "$(dirname "$0")/.." "$@"
