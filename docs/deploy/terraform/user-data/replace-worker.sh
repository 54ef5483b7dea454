#!/bin/sh
# For `bootstrap nodes replace --group pool --with ./replace-worker.sh`: creates the machine of a Node again, with current user-data.
set -eu
node=${1:?usage: replace-worker.sh NODE}
cd "$(dirname "$0")"
terraform=${TERRAFORM:-$(command -v terraform || echo tofu)}

# A Node has the host name of its machine, in lowercase, and with or without the domain
workers=$("$terraform" output -raw workers)
name=$(printf '%s\n' "$workers" | awk -v node="$node" '{ host = tolower($2) } host == node || index(host, node ".") == 1 || index(node, host ".") == 1 { print $1; exit }')
if [ -z "$name" ]; then
  echo "$node is not a worker of this Terraform state. Replace its machine with the tool that has created it." >&2
  exit 1
fi

# -target includes what a worker depends on, and nobody has reviewed this apply
"$terraform" plan -detailed-exitcode -input=false -lock-timeout=30m -target module.control_plane || {
  echo "The control plane has pending changes, or its plan has failed. Run \`$terraform apply\` first." >&2
  exit 1
}

module="module.worker[\"$name\"]"
resources=$("$terraform" state list)
set --
while IFS= read -r resource; do
  case $resource in
    "$module".data.*) ;;
    "$module".*) set -- "$@" -replace "$resource" ;;
  esac
done <<END
$resources
END

# The programs of a batch wait for each other's lock
exec "$terraform" apply -auto-approve -input=false -lock-timeout=30m -target "$module" "$@"
