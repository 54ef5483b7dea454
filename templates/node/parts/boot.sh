# Uses: lock etcd-data transaction manifests timers rollback

# Seconds until a disk is mounted that the boot does not wait for (`nofail`).
MOUNTING=30
[ -z "$ROOT" ] || MOUNTING=1

# Seconds for which the container runtime, and then other etcd members, may start first.
TURN=10
[ -z "$ROOT" ] || TURN=3

# Runs at boot, before the kubelet starts.
do_recover() {
  local left
  AT_BOOT=yes left=
  [ ! -d "$TX" ] || left=yes
  rm -rf -- "$STATE"/snapshots/open-* "$STATE"/snapshots/upload-*
  hold busy 60
  tidy
  finish_interrupted_commit
  # an `apply` was faster, and has checked the state itself
  [ -n "$left" ] || [ -z "$TX_STATE" ] || return 0
  [ "$TX_STATE" = placed ] || roll_back_uncommitted node-stopped 'the node stopped while it was being installed'
  hold_back_etcd
  await_runtime_start
  await_earlier_members
  [ "$TX_STATE" = placed ] && [ "$TX_CONFIRM" != 0 ] || return 0
  set_deadline
  systemd start --no-block bootstrap-confirm.timer || fail "the timer cannot be started: $Said"
}

# Does not start an etcd member that has lost its data: without its log, it could make the others lose acknowledged writes. `apply` adds it
# as a new member. If the disk was only not mounted, the next boot that finds the data starts etcd again. An uncommitted revision is rolled
# back first, because its health checks cannot succeed, and a later rollback would start etcd.
hold_back_etcd() {
  local held_back by patience
  held_back=/etc/kubernetes/manifests/etcd.yaml
  [ -n "$CURRENT" ] && { [ -f "$ROOT$held_back" ] || [ -f "$STATE/held-back" ]; } || return 0
  # the previous revision may not contain etcd
  case $(cat -- "$STATE/revisions/$CURRENT/files$held_back" 2>/dev/null) in *--data-dir=*) ;; *) return 0 ;; esac
  IFS=$TAB read -r _ _ by <"$STATE/revisions/$CURRENT/meta" || return 0
  [ "$by" != user-data ] || return 0 # this revision was never checked, so etcd may not have started yet
  now
  patience=$((Uptime + MOUNTING))
  until [ -n "$(facts_etcd /var/lib/etcd /etc/kubernetes/manifests)" ]; do
    now
    if [ "$Uptime" -ge "$patience" ]; then
      roll_back_uncommitted etcd-data-missing 'the etcd data is missing'
      { true >"$STATE/held-back"; } 2>/dev/null || : # on a full disk, `apply` restores the manifest
      try rm -f -- "$ROOT$held_back" || fail "$held_back cannot be removed: $Said"
      say 'etcd is not started: its data is missing'
      return 0
    fi
    sleep 1
  done
  [ ! -f "$STATE/held-back" ] || [ -n "$TX_STATE" ] || restore_manifest "$held_back" || fail "$held_back cannot be restored: $Said"
}

# A kubelet that starts before its container runtime is ready exits, and systemd restarts it only ten seconds later.
await_runtime_start() {
  local latest
  find_tool systemctl || return 0
  now
  latest=$((Uptime + TURN))
  while [ "$Uptime" -lt "$latest" ]; do
    case $("$Tool" show -p Job containerd.service crio.service 2>/dev/null) in *Job=[1-9]*) ;; *) return 0 ;; esac
    sleep 0.1
    now
  done
}

# After a power failure of all machines, etcd members that start at the same moment wait for each other in their initial corruption check,
# until it times out for each peer. So they start in the order of their names, if curl is installed.
await_earlier_members() {
  local manifest curl own latest member
  manifest=$ROOT/etc/kubernetes/manifests/etcd.yaml
  [ -f "$manifest" ] && find_program curl || return 0
  curl=$Tool
  own=$(sed -n 's/^ *- "\{0,1\}--name=\([^"]*\).*/\1/p' "$manifest")
  now
  latest=$((Uptime + TURN))
  lines
  for member in $(sed -n 's/^ *- "\{0,1\}--initial-cluster=\([^"]*\).*/\1/p' "$manifest" | tr , '\n' | sort); do
    [ -n "$own" ] && [ "${member%%=*}" != "$own" ] || break
    while [ "$Uptime" -lt "$latest" ] && is_member_starting "$curl" "${member#*=}"; do
      sleep 0.2
      now
    done
  done
  words
}

# CURL PEER_URL: whether its machine is up, but its member does not listen or respond yet.
is_member_starting() {
  local pki
  pki=$ROOT/etc/kubernetes/pki/etcd
  ! try "$1" -q -gsv -o /dev/null --noproxy '*' --connect-timeout 1 --max-time 2 --cacert "$pki/ca-bundle.crt" --cert "$pki/peer.crt" \
    --key "$pki/peer.key" "$2/version" || return 1
  case $Said in *'Connection refused'* | *'Operation timed out'*) ;; *) return 1 ;; esac
}

# Runs when the revision was not committed in time. Waits for a running command, however long it takes.
do_expire() {
  local deadline_boot deadline
  [ -d "$TX" ] || return 0
  allow_for_apiserver
  hold busy 1000000
  tidy
  finish_interrupted_commit
  if [ -n "$TX_STATE" ] && [ "$TX_STATE" != preparing ]; then
    [ "$TX_CONFIRM" != 0 ] || return 0
    deadline_boot='' deadline=''
    { read -r deadline_boot deadline <"$TX/deadline"; } 2>/dev/null
    now
    # the deadline was extended in the meantime
    if [ "$deadline_boot" = "$BOOT" ] && is_number "$deadline" && [ "$Uptime" -lt "$deadline" ]; then return 0; fi
  fi
  roll_back_uncommitted not-confirmed "it was not confirmed within $TX_CONFIRM seconds"
}
