#!/bin/sh
# The check of the recipes in docs/guides/deliver-files.md. Run it in the cluster directory: sh check.sh NODE...
# Input: for these nodes and all control-plane nodes, the output of `NAME.script report`, and then the line `end NAME EXIT_STATUS`.
# Output: the line `NAME MANIFEST_DIGEST` for each pod to wait for.
set -eu

reports=$(cat)
if ! command -v bootstrap >/dev/null; then
  # an installation: all machines have responded, and have no files
  printf '%s\n' "$reports" | grep -qvE '^(end .* 0)?$' || exit 0
  echo 'bootstrap must be in PATH to check this delivery' >&2
  exit 1
fi

for node; do
  shift
  set -- "$@" --node "$node"
done
printf '%s\n' "$reports" | bootstrap plan --kubeconfig super-admin.conf --before-copy "$@"
