# Keeps etcd from starting without its data: a member that has lost its log could make the others lose acknowledged writes.
# bootstrap-etcd-data.service runs it at each boot:
#   check DIRECTORY   before the kubelet starts, removes etcd's manifest if the directory is missing, and restores it otherwise
#   watch DIRECTORY   records that etcd has created the directory. Before that, a node without data is new

# For nodes whose current revision is from user-data. `hold_back_etcd` in node/parts/boot.sh protects all others.
# shellcheck shell=sh

root=${BOOTSTRAP_NODE_ROOT:-} # if tests
file=/etc/kubernetes/manifests/etcd.yaml
cd "$root/var/lib/bootstrap" || exit 0
if [ "$1" = watch ]; then
  until [ -d "$root$2" ]; do sleep 1; done
  : >etcd-started
  sync .
elif [ -f etcd-started ] && [ ! -d transaction ] && grep -qx 1 current; then
  # the unit waits only for disks that systemd mounts
  for _ in $(seq 30); do [ -d "$root$2" ] || sleep 1; done
  if [ ! -d "$root$2" ]; then
    touch held-back
    rm -f "$root$file"
    echo 'etcd is not started: its data is missing'
  elif [ -f held-back ]; then
    cp "revisions/1/files$file" "$root$file" && sync "$root$file" && rm held-back
  fi
fi
