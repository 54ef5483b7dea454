#!/bin/sh
# DIR HOST…: waits for the Nodes of these workers, and approves the serving certificates that their kubelets request.
set -eu
# shellcheck source=nodes.sh source-path=SCRIPTDIR
. "$(dirname "$0")/nodes.sh"
dir=${1:?usage: approve-workers.sh DIR HOST...}
shift
hosts=$*

# SECONDS STATE: waits until the states of all Nodes match this pattern. Leaves the others in $pending.
wait_for() {
  end=$(($(date +%s) + $1))
  while :; do
    nodes=$(list_nodes "$dir")
    pending=
    for host in $hosts; do
      printf '%s\n' "$nodes" | lines_of "$host" | grep -q "^$2" || pending="$pending $host"
    done
    [ "$pending" ] && [ "$(date +%s)" -lt "$end" ] || return 0
    echo "Waiting for$pending"
    sleep 5
  done
}

wait_for "${JOIN_SECONDS:-900}" .
missing=$pending
# A kubelet sends its request once its Node has addresses, which is before it is ready. Without a pod network, it is never ready
[ "$missing" ] || wait_for 120 Ready

bootstrap apply --objects --dir "$dir" --yes
[ "$missing" ] || exit 0
echo "These workers have not joined:$missing. Read /var/log/cloud-init-output.log there, and apply again to approve their certificates." >&2
exit 1
