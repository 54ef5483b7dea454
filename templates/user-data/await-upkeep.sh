#!/bin/sh
# NODE: while that Node has the label bootstrap/upkeep, waits until `bootstrap apply --objects` adds a script to it, and runs that. The
# script installs the files for snapshots and certificates. It must be signed with the service-account key, and name this boot.

# Later releases send their scripts to this one, so the names of the label and the annotations must not change.
# shellcheck shell=sh

root=${BOOTSTRAP_NODE_ROOT:-} # if tests
pki=$root/etc/kubernetes/pki
cd "$root/var/lib/bootstrap" || exit 0
while sleep 1; do
  # a kubelet does not add the label to the Node of an earlier machine
  patch='{"metadata":{"labels":{"bootstrap/upkeep":"pending"}}}'
  [ -f "$root/etc/systemd/system/kubelet.service.d/20-bootstrap_upkeep.conf" ] || patch={}
  node=$(curl -gsf -m 5 --noproxy '*' --cacert "$pki/ca-bundle.crt" --cert "$pki/kubelet/client.crt" --key "$pki/kubelet/client.key" \
    "$(grep -o 'https[^"]*' "$pki/../kubelet.conf")/api/v1/nodes/$1" -X PATCH -H Content-Type:application/merge-patch+json -d "$patch") || continue
  case $node in *bootstrap/upkeep\"*) ;; *) exit 0 ;; esac
  for file in upkeep-script upkeep-sum; do
    echo "$node" | sed -n "s/.*$file\": *\"\([^\"]*\).*/\1/p" | base64 -d >$file
  done
  grep -qf /proc/sys/kernel/random/boot_id upkeep-script && openssl dgst -prverify "$pki/sa.key" -signature upkeep-sum upkeep-script && sh upkeep-script "$1"
done
