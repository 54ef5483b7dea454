#!/bin/sh
# Waits for pods, for the recipes in docs/guides/deliver-files.md. Run it in the cluster directory: sh wait.sh [SECONDS]
# Input: `NODE MANIFEST_DIGEST` for each pod of the control plane, and `NODE MANIFEST_DIGEST [NAMESPACE/]NAME` for other static pods.
set -eu

limit=${1:-300}
# after this time, a static pod of the user without a mirror pod counts as invisible
grace=30

pods_on() {
  kubectl --kubeconfig super-admin.conf --request-timeout=10s get pods -A --field-selector "spec.nodeName=$(echo "$1" | tr '[:upper:]' '[:lower:]')" \
    -o jsonpath='{range .items[*]}{.metadata.namespace}/{.metadata.name}={..bootstrap/manifest-digest}={..conditions[?(@.type=="Ready")].status}={.status.phase} {end}' </dev/null 2>&1
}

while read -r node digest name; do
  [ -n "$node" ] || continue
  waited=0
  # the API must show the pods of the control plane
  must_show=yes
  [ -z "$name" ] || must_show=

  while :; do
    if pods=$(pods_on "$node"); then
      case $pods in *"$digest=True"* | *"$digest=False=Succeeded"*) break ;; esac
      # outside of kube-system, admission may reject the mirror pod
      case $name in */*) ;; *) must_show=yes ;; esac
      case $pods in *"$name="*) must_show=yes ;; esac
      problem="\`kubectl --kubeconfig super-admin.conf get pods -A -o wide\` shows its state, and \`journalctl -u kubelet\` on $node the cause"
    else
      problem="kubectl fails: $(printf '%s\n' "$pods" | tail -n 1)"
    fi

    if [ -z "$must_show" ] && [ $waited -ge $grace ]; then
      echo "warning: $node: the static pod $name was not checked, because the API does not show it" >&2
      break
    fi
    if [ $waited -ge "$limit" ]; then
      printf '%s\n' "$node: ${name:-a pod of the control plane} is not ready after $limit s" "  $problem" \
        '  correct or undo the change, run "bootstrap render", and repeat the recipe' >&2
      exit 1
    fi
    sleep 2
    waited=$((waited + 2))
  done
done
