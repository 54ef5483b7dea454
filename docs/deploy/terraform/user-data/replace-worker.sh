#!/bin/sh
# For `bootstrap nodes replace --group pool --with ./replace-worker.sh`: creates the machine of a Node again, with current user-data.
set -eu
node=${1:?usage: replace-worker.sh NODE}
cd "$(dirname "$0")"
terraform=${TERRAFORM:-$(command -v terraform || echo tofu)}
# shellcheck source=nodes.sh source-path=SCRIPTDIR
. ./nodes.sh

fail() {
  echo "$*" >&2
  exit 1
}

workers=$("$terraform" output -raw workers)
# without the output, some versions print a warning instead
replaced=$("$terraform" output -raw replaced_nodes 2>/dev/null | grep -E '^[^ ]+ [a-z0-9.-]+$' || :)
name=$(printf '%s\n' "$workers" | lines_of "$node" | awk '{ print $1; exit }')

# A retry names the old Node, although the worker has a machine with another host name by now
if [ -z "$name" ]; then
  name=$(printf '%s\n' "$replaced" | awk -v node="$node" '$2 == node { print $1; exit }')
  [ "$name" ] || fail "$node is not a worker of this Terraform state. Replace its machine with the tool that has created it."

  # That machine is not drained, and the old name may belong to a foreign machine by now
  host=$(printf '%s\n' "$workers" | awk -v name="$name" '$1 == name { print $2 }')
  joined=$(list_nodes "$("$terraform" output -raw dir)" | lines_of "$host")
  [ -z "$joined" ] || fail "$node was the Node of $name, whose new machine has joined as ${joined#* }. To replace that machine, name its Node."
fi

# -target includes what a worker depends on, and this apply is not reviewed. With the digest from the state, the API objects stay unchanged
objects=$("$terraform" output -raw applied_objects 2>/dev/null | grep -Ex '[0-9a-f]{64}' || :)
set -- -input=false -lock-timeout=30m -var "applied_objects=$objects"
"$terraform" plan -detailed-exitcode "$@" -target module.control_plane -target terraform_data.objects ||
  fail "The control plane has pending changes, or its plan has failed. Update your checkout, and run \`$terraform apply\` first."

module="module.worker[\"$name\"]"
resources=$("$terraform" state list)
replaced=$(printf '%s\n' "$name $node" "$replaced" | awk 'NF && !seen[$2]++ && ++count <= 20')
set -- "$@" -target terraform_data.replaced_nodes -replace terraform_data.replaced_nodes -var "replaced_nodes=$replaced"
while IFS= read -r resource; do
  case $resource in
    "$module".data.*) ;;
    "$module".*) set -- "$@" -replace "$resource" ;;
  esac
done <<END
$resources
END

# The programs of a batch wait for each other's lock
exec "$terraform" apply -auto-approve -target "$module" "$@"
