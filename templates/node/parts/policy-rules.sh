# Removes the iptables chains and the ipsets of kube-router's firewall, as far as the programs for that exist. `kube-router --cleanup-config`
# would also delete the IPVS services and ipsets of other programs. This file also runs in a pod, where only `find_program` is defined.
remove_policy_rules() {
  local backend policy_set
  for backend in iptables-nft ip6tables-nft iptables-legacy ip6tables-legacy; do
    remove_policy_chains "$backend" || return 1
  done

  find_program ipset || return 0
  for policy_set in $("$Tool" list -n 2>/dev/null | grep -E '^(inet6:)?(KUBE-(SRC|DST)-[A-Z2-7]{16}|kube-router-local-pods)$'); do
    # the kernel releases the sets of deleted rules a moment later
    "$Tool" destroy "$policy_set" 2>/dev/null || { sleep 2 && "$Tool" destroy "$policy_set"; } || return 1
  done
}

# BACKEND: one transaction, which does not rewrite any other rule.
remove_policy_chains() {
  local chain_names saved_rules
  find_program "$1-save" || return 0
  chain_names='KUBE-(ROUTER-(INPUT|FORWARD|OUTPUT)|(NWPLCY|POD-FW)-[A-Z0-9]+)'
  saved_rules=$("$Tool" 2>/dev/null | grep -E "^:$chain_names |^-A (INPUT|FORWARD|OUTPUT) .*-j $chain_names\$") || return 0

  find_program "$1-restore" || return 1
  {
    echo '*filter'
    # declaring a chain empties it
    printf '%s\n' "$saved_rules" | sed 's/^-A/-D/'
    printf '%s\n' "$saved_rules" | sed -n 's/^:\([^ ]*\) .*/-X \1/p'
    echo COMMIT
  } | "$Tool" --wait --noflush
}
