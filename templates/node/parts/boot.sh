# Uses: lock etcd-data transaction manifests timers rollback

# Earlier releases recognize the reasons for rollbacks in this part by their first words: do not change these.

# Seconds until a disk is mounted that the boot does not wait for (`nofail`).
MOUNTING=30
[ -z "$root" ] || MOUNTING=1

# Seconds for which the container runtime, and then other etcd members, may start first.
TURN=10
[ -z "$root" ] || TURN=3

# Runs at boot, before the kubelet starts.
do_recover() {
  at_boot=yes left=
  [ ! -d "$tx" ] || left=yes
  rm -rf -- "$state"/snapshots/open-* "$state"/snapshots/upload-*
  hold busy 60
  tidy
  finish_interrupted_commit
  # an `apply` was faster, and has checked the state itself
  [ -n "$left" ] || [ -z "$tx_state" ] || return 0
  [ "$tx_state" = placed ] || roll_back_uncommitted node-stopped 'the node stopped while it was being installed'
  hold_back_etcd
  await_runtime_start
  await_earlier_members
  [ "$tx_state" = placed ] && [ "$tx_confirm" != 0 ] || return 0
  set_deadline
  systemd start --no-block bootstrap-confirm.timer || fail "the timer cannot be started: $said"
}

# Does not start an etcd member that has lost its data: without its log, it could make the others lose acknowledged writes. `apply` adds it
# as a new member. If the disk was only not mounted, the next boot that finds the data starts etcd again. An uncommitted revision is rolled
# back first, because its health checks cannot succeed, and a later rollback would start etcd.
hold_back_etcd() {
  held_back=/etc/kubernetes/manifests/etcd.yaml
  [ -n "$current" ] && { [ -f "$root$held_back" ] || [ -f "$state/held-back" ]; } || return 0
  # the previous revision may not contain etcd
  case $(cat -- "$state/revisions/$current/files$held_back" 2>/dev/null) in *--data-dir=*) ;; *) return 0 ;; esac
  IFS=$tab read -r digest at by <"$state/revisions/$current/meta" || return 0
  [ "$by" != user-data ] || return 0 # this revision was never checked, so etcd may not have started yet
  now
  patience=$((uptime + MOUNTING))
  until [ -n "$(facts_etcd /var/lib/etcd /etc/kubernetes/manifests)" ]; do
    now
    if [ "$uptime" -ge "$patience" ]; then
      roll_back_uncommitted etcd-data-missing 'the etcd data is missing'
      { : >"$state/held-back"; } 2>/dev/null || : # on a full disk, `apply` restores the manifest
      try rm -f -- "$root$held_back" || fail "$held_back cannot be removed: $said"
      say 'etcd is not started: its data is missing'
      return 0
    fi
    sleep 1
  done
  [ ! -f "$state/held-back" ] || [ -n "$tx_state" ] || restore_manifest "$held_back" || fail "$held_back cannot be restored: $said"
}

# A kubelet that starts before its container runtime is ready exits, and systemd restarts it only ten seconds later.
await_runtime_start() {
  find_tool systemctl || return 0
  now
  latest=$((uptime + TURN))
  while [ "$uptime" -lt "$latest" ]; do
    case $("$tool" show -p Job containerd.service crio.service 2>/dev/null) in *Job=[1-9]*) ;; *) return 0 ;; esac
    sleep 0.1
    now
  done
}

# After a power failure of all machines, etcd members that start at the same moment wait for each other in their initial corruption check,
# until it times out for each peer. So they start in the order of their names, if curl is installed.
await_earlier_members() {
  manifest=$root/etc/kubernetes/manifests/etcd.yaml
  [ -f "$manifest" ] && find_program curl || return 0
  own=$(sed -n 's/^ *- "\{0,1\}--name=\([^"]*\).*/\1/p' "$manifest")
  now
  latest=$((uptime + TURN))
  lines
  for member in $(sed -n 's/^ *- "\{0,1\}--initial-cluster=\([^"]*\).*/\1/p' "$manifest" | tr , '\n' | sort); do
    [ -n "$own" ] && [ "${member%%=*}" != "$own" ] || break
    while [ "$uptime" -lt "$latest" ] && is_member_starting "${member#*=}"; do
      sleep 0.2
      now
    done
  done
  words
}

# PEER_URL: whether its machine is up, but its member does not listen or respond yet.
is_member_starting() {
  pki=$root/etc/kubernetes/pki/etcd
  ! try "$tool" -q -gsv -o /dev/null --noproxy '*' --connect-timeout 1 --max-time 2 --cacert "$pki/ca-bundle.crt" --cert "$pki/peer.crt" \
    --key "$pki/peer.key" "$1/version" || return 1
  case $said in *'Connection refused'* | *'Operation timed out'*) ;; *) return 1 ;; esac
}

# Runs when the revision was not committed in time. Waits for a running command, however long it takes.
do_expire() {
  [ -d "$tx" ] || return 0
  allow_for_apiserver
  hold busy 1000000
  tidy
  finish_interrupted_commit
  if [ -n "$tx_state" ] && [ "$tx_state" != preparing ]; then
    [ "$tx_confirm" != 0 ] || return 0
    deadline_boot='' deadline=''
    { read -r deadline_boot deadline <"$tx/deadline"; } 2>/dev/null
    now
    # the deadline was extended in the meantime
    if [ "$deadline_boot" = "$boot" ] && is_number "$deadline" && [ "$uptime" -lt "$deadline" ]; then return 0; fi
  fi
  roll_back_uncommitted not-confirmed "it was not confirmed within $tx_confirm seconds"
}
