# Removes what Cilium's agent has put on this machine, like `cilium-dbg post-uninstall-cleanup`, which is only in its image. Prints
# `reboot` if something may be left in the kernel.
remove_cilium() {
  local is_left file
  [ -e "$ROOT/run/cilium" ] || [ -e "$ROOT/opt/cni/bin/cilium-cni" ] || return 0
  is_left=
  remove_cilium_filters || is_left=yes
  # removing a pinned link detaches its program
  rm -rf -- "$ROOT/sys/fs/bpf/cilium" "$ROOT"/sys/fs/bpf/tc/globals/cilium_* 2>/dev/null || is_left=yes
  remove_cilium_links || is_left=yes
  remove_cilium_chains || is_left=yes

  ! find_program umount || "$Tool" "$ROOT/run/cilium/cgroupv2" 2>/dev/null
  # rm would delete empty cgroups through that mount
  [ ! -e "$ROOT/run/cilium/cgroupv2/cgroup.procs" ] && rm -rf -- "$ROOT/run/cilium" 2>/dev/null || is_left=yes
  [ -z "$is_left" ] || printf 'reboot\n'

  # the agent has renamed the files of other plugins
  for file in "$ROOT"/etc/cni/net.d/*.cilium_bak; do
    [ ! -e "$file" ] || try mv -- "$file" "${file%.cilium_bak}" || return 1
  done
  try rm -f -- "$ROOT/etc/cni/net.d/05-cilium.conflist" "$ROOT/etc/sysctl.d/99-zzz-override_cilium.conf" "$ROOT/opt/cni/bin/cilium-cni"
}

# Before Linux 6.6, the programs on the machine's own interfaces are tc filters, which are not pinned.
remove_cilium_filters() {
  local link hook priority
  if ! find_program tc; then
    set -- "$ROOT"/sys/fs/bpf/cilium/devices/*/links/cil_from_host
    [ -e "$1" ] || [ ! -e "$ROOT/sys/class/net/cilium_host" ]
    return
  fi

  for link in "$ROOT"/sys/class/net/*; do
    for hook in ingress egress; do
      for priority in $("$Tool" filter show dev "${link##*/}" "$hook" 2>/dev/null | sed -n 's/.* pref \([0-9]*\) bpf .* cil_.*/\1/p'); do
        "$Tool" filter delete dev "${link##*/}" "$hook" pref "$priority" 2>/dev/null || return 1
      done
    done
  done
}

remove_cilium_links() {
  local family range table link
  find_program ip || return 1
  for family in -4 -6; do
    # routes to the pods of other nodes without a tunnel. The kernel's own routes have no gateway
    for range in $("$Tool" "$family" route show proto kernel 2>/dev/null | sed -n 's/^\([^ ]*\/[0-9]*\) via .*/\1/p'); do
      "$Tool" "$family" route delete "$range" proto kernel 2>/dev/null
    done
    # the tables for its proxies (pkg/datapath/linux/linux_defaults)
    for table in 2004 2005; do
      "$Tool" "$family" rule delete table "$table" 2>/dev/null && "$Tool" "$family" route flush table "$table" 2>/dev/null
    done
  done

  # deleting one end of a veth pair also deletes the other
  for link in "$ROOT"/sys/class/net/cilium_* "$ROOT"/sys/class/net/lxc_health "$ROOT"/sys/class/net/lxc????????????; do
    [ ! -e "$link" ] || "$Tool" link delete "${link##*/}" 2>/dev/null
  done
  set -- "$ROOT"/sys/class/net/cilium_*
  [ ! -e "$1" ]
}

# One transaction for each backend, which does not rewrite any other rule. Declaring a chain empties it.
remove_cilium_chains() {
  local backend saved_rules
  find_program iptables-nft-save || find_program iptables-legacy-save || return 1
  for backend in iptables-nft ip6tables-nft iptables-legacy ip6tables-legacy; do
    find_program "$backend-save" || continue
    saved_rules=$("$Tool" 2>/dev/null)
    case $saved_rules in *CILIUM_*) ;; *) continue ;; esac

    find_program "$backend-restore" || return 1
    printf '%s\n' "$saved_rules" | sed -nE -e '/^\*/{p;s/.*//;h;}' -e '/^:(OLD_)?CILIUM_/{p;s/^:([^ ]*) .*/-X \1/;H;}' \
      -e '/^-A [A-Z]+ .*-j (OLD_)?CILIUM_/s/^-A/-D/p' -e '/^COMMIT/{H;x;p;}' | "$Tool" --wait --noflush 2>/dev/null || return 1
  done
}
