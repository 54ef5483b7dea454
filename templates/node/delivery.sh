#!/bin/sh
# The part of the recipes in docs/guides/deliver-files.md that runs on a node: sh -s VERB <NAME.script
set -eu
umask 022

# Each of these functions calls its argument for the paths of this node.
# @paths

# Kept until the kubelet has restarted, so that a repeated delivery completes an interrupted one.
before_delivery='/var/lib/kubelet/.before-delivery'

print_file() {
  [ -s "$1" ] || return 0
  content=$(base64 -w0 "$1")
  printf 'file %s %s\n' "$content" "$1"
}

print_checksum() { [ ! -s "$1" ] || sha256sum "$1"; }

set_mode() { [ ! -e "$1" ] || [ "$(stat -L -c %a "$1")" = "$2" ] || chmod "$2" "$1"; }

make_directory() { mkdir -p "$1"; }

make_parent() { [ -d "${1%/*}/" ] || mkdir -p "${1%/*}"; }

# Tools keep the mode of a file that they replace, so a new key is never readable by others.
make_private() { [ -e "$1" ] || (umask 077 && : >"$1"); }

# Prints the installed settings for check.sh. They can contain secrets.
do_report() {
  each_compared_file print_file
  root_dir=$(cat /etc/systemd/system/kubelet.service.d/*.conf 2>/dev/null | sed -n 's/.*--root-dir=\([^" ]*\).*/\1/p' | tail -n 1)
  for pod in /var/lib/kubelet/pods/* ${root_dir:+"$root_dir"/pods/*}; do
    [ ! -d "$pod" ] || echo "pod ${pod##*/}"
  done
}

do_modes() {
  each_directory set_mode
  each_file set_mode
}

# Before any file is copied.
do_prepare() {
  each_directory make_directory
  each_file make_parent
  each_private_file make_private
  do_modes
  [ -e "$before_delivery" ] || (umask 077 && each_kubelet_file print_checksum >"$before_delivery")
}

# After all files but the manifests are copied.
do_activate() {
  do_modes
  if [ "$(each_kubelet_file print_checksum)" != "$(cat "$before_delivery")" ]; then
    systemctl daemon-reload
    systemctl enable kubelet
    systemctl restart kubelet
    echo 'restarted the kubelet'
    # a kubelet that has just started gives replaced pods no time to shut down
    sleep 15
  fi
  rm "$before_delivery"
  systemctl is-active -q kubelet || { echo 'the kubelet does not run' >&2 && exit 1; }
}

"do_$1" </dev/null
