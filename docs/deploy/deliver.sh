#!/bin/sh
# Delivers the rendered files with rsync: see docs/guides/deliver-files.md. Run it in the cluster directory: sh deliver.sh NODE...
# Unlike `bootstrap apply`, it checks no quorum and rolls nothing back.
set -eu

case ${1:--} in -*) echo 'usage: sh deliver.sh NODE...' >&2 && exit 1 ;; esac

# `bootstrap render` puts a copy of this script next to the files, also with --out
lists=$(dirname "$0")
[ -f "$lists/wait.sh" ] || lists=nodes/.delivery
for node; do
  [ -f "$lists/$node.script" ] && [ -f "$lists/wait.sh" ] && continue
  echo "${lists%/.delivery}/$node lacks its keys or its scripts: check the name, and run \"bootstrap render\"" >&2
  echo '  with encrypted keys, run "bootstrap render --out DIR", and then "sh DIR/.delivery/deliver.sh NODE..."' >&2
  exit 1
done

on() { ssh "root@$node" sh -s "$1" <"$lists/$node.script"; }
copy() { rsync -ciK --delay-updates --chmod=go-rwx --files-from="$lists/$node.$1" "$lists/../$node/" "root@$node:/"; }
reports() { for node in "$@"; do on report && status=0 || status=$?; echo "end $node $status"; done; }

# shellcheck disable=SC2046 # names of nodes have no spaces
pods=$(reports $(printf '%s\n' "$@" | sort -u - "$lists/control-plane") | sh "$lists/check.sh" "$@")
for node; do
  on begin
  copy files
  on activate
  copy manifests
  on modes
  printf '%s\n' "$pods" | grep "^$node " | sh "$lists/wait.sh"
done

pods=$(reports "$@" | sh "$lists/check.sh" --after "$@")
printf '%s\n' "$pods" | sh "$lists/wait.sh"
for node; do on confirm; done
