# PID: returns $Start, the start time of a process in clock ticks, which distinguishes it from a later process with the same PID; '' if it
# has exited.
set_start_time() {
  local line
  Start=
  { read -r line <"/proc/$1/stat"; } 2>/dev/null || return 0
  # shellcheck disable=SC2086
  set -- ${line##*) }
  case $1 in Z | X) ;; *) Start=${20:-} ;; esac
}

# The target of a symbolic link is stored in the inode: it is complete and needs no disk block.
BOOT_ID_FILE=/proc/sys/kernel/random/boot_id
[ ! -f "$ROOT$BOOT_ID_FILE" ] || BOOT_ID_FILE=$ROOT$BOOT_ID_FILE # a simulated machine that has restarted
BOOT=
read -r BOOT <"$BOOT_ID_FILE"
set_start_time $$
ME=${BOOT%%-*}:$$:$Start:$VERB
# The node's lock, as `read_lock` has found it.
LOCK_TOKEN='' LOCK_SINCE='' LOCK_LEASE='' LOCK_WHO='' LOCK_LEFT=0

# BOOT:PID:START:VERB: whether that process still runs. Returns these fields as $Holder_boot and so on.
is_alive() {
  Holder_boot=${1%%:*}
  Holder_pid=${1#*:}
  Holder_start=${Holder_pid#*:}
  Holder_verb=${Holder_start#*:}
  Holder_pid=${Holder_pid%%:*}
  Holder_start=${Holder_start%%:*}
  is_number "$Holder_pid" && [ "$Holder_boot" = "${BOOT%%-*}" ] || return 1
  set_start_time "$Holder_pid"
  [ -n "$Start" ] && [ "$Start" = "$Holder_start" ]
}

# LINK: tries once. The link of a process that has exited may only be removed by the process that holds a second link, named after the
# dead one; otherwise it could remove a link that another process has just created.
take() {
  local holder claim
  try ln -sT -- "$ME" "$1" && return 0
  holder=$(readlink -- "$1")
  if [ -z "$holder" ]; then # it was released just now, or it cannot be created at all
    try ln -sT -- "$ME" "$1" && return 0
    [ -L "$1" ] || fail "$(describe_error "$(shown "$1") cannot be created" "$STATE")"
    return 1
  fi
  ! is_alive "$holder" || return 1
  claim=$1.$Holder_boot-$Holder_pid-$Holder_start
  take "$claim" || return 1
  [ "$(readlink -- "$1")" != "$holder" ] || rm -f -- "$1"
  rm -f -- "$claim"
  try ln -sT -- "$ME" "$1"
}

# NAME SECONDS
hold() {
  local patience claim
  now
  patience=$((Uptime + $2))
  until take "$STATE/$1"; do
    now
    if [ "$Uptime" -ge "$patience" ]; then
      is_alive "$(readlink -- "$STATE/$1")"
      say "this node is being changed by another process (${Holder_verb:-?}, process ${Holder_pid:-?} there)"
      exit 75
    fi
    sleep 0.1
  done
  HELD="$HELD $1"
  for claim in "$STATE/$1".*; do [ ! -L "$claim" ] || rm -f -- "$claim"; done
}

release() {
  local others name
  rm -f -- "$STATE/$1"
  others=
  for name in $HELD; do [ "$name" = "$1" ] || others="$others $name"; done
  HELD=$others
}

read_lock() {
  local of_boot expires
  LOCK_TOKEN='' LOCK_SINCE='' of_boot='' expires='' LOCK_LEASE='' LOCK_WHO='' LOCK_LEFT=0
  [ -f "$STATE/lock" ] || return 1
  { IFS=$TAB read -r LOCK_TOKEN LOCK_SINCE of_boot expires LOCK_LEASE LOCK_WHO <"$STATE/lock"; } 2>/dev/null
  [ -n "$LOCK_WHO" ] && is_number "$expires" || { LOCK_TOKEN=; return 1; }
  now
  [ "$of_boot" != "$BOOT" ] || LOCK_LEFT=$((expires - Uptime))
  [ "$LOCK_LEFT" -gt 0 ] || LOCK_LEFT=0
}

# TOKEN SINCE LEASE WHO. Not synced to disk: after a power failure, the lease is no longer valid anyway.
write_lock() {
  now
  write "$STATE/.lock.new" "$1$TAB$2$TAB$BOOT$TAB$((Uptime + $3))$TAB$3$TAB$4$NL" &&
    try mv -fT -- "$STATE/.lock.new" "$STATE/lock"
}

print_lock() { printf 'lock\t%s\t%s\t%s\t%s\n' "$LOCK_TOKEN" "$LOCK_SINCE" "$LOCK_LEFT" "$LOCK_WHO"; }

locked() {
  if [ -n "$LOCK_TOKEN" ]; then
    print_lock
    say "locked by $LOCK_WHO, since $LOCK_SINCE; it expires in $LOCK_LEFT seconds unless it is renewed"
  else
    say 'the lock of this node was lost'
  fi
  exit 75
}

# TOKEN: checks that it holds the lock, and renews the lease. Returns $Renewed: a full disk is not an error, since a rollback must still
# work.
renew() {
  [ -d "$STATE" ] || { LOCK_TOKEN=; locked; }
  hold lease 10
  read_lock && [ "$LOCK_TOKEN" = "$1" ] || locked
  Renewed=yes
  write_lock "$LOCK_TOKEN" "$LOCK_SINCE" "$LOCK_LEASE" "$LOCK_WHO" || Renewed=
  release lease
}

make_state() {
  [ -d "$STATE/revisions" ] && [ "$(stat -c %a -- "$STATE")" = 700 ] && return
  try mkdir -p -- "$STATE/revisions" && try chmod 700 -- "$STATE" ||
    fail "$(describe_error "$(shown "$STATE") cannot be created" "$ROOT/")"
}

# TOKEN LEASE_SECONDS WHO [BREAK_TOKEN]
do_lock() {
  local since patience
  [ $# -ge 3 ] && is_number "$2" || usage
  make_state
  hold lease 10
  since=$(utc)
  if read_lock; then
    if [ "$LOCK_TOKEN" = "$1" ]; then
      since=$LOCK_SINCE
    elif [ "$LOCK_LEFT" -gt 0 ] && [ "$LOCK_TOKEN" != "${4:-}" ]; then
      locked
    fi
  fi
  write_lock "$1" "$since" "$2" "$3" || fail "$(describe_error 'the lock cannot be written' "$STATE")"
  release lease
  # a command of the previous owner may still be installing files, which the new owner reads next
  now
  patience=$((Uptime + 120))
  while [ "$Uptime" -lt "$patience" ] && is_alive "$(readlink -- "$STATE/busy")"; do
    sleep 0.2
    now
  done
}

do_keep() {
  [ $# = 1 ] || usage
  renew "$1"
  [ -n "$Renewed" ] || fail "$(describe_error 'the lock cannot be renewed' "$STATE")"
}

do_unlock() {
  [ $# = 1 ] || usage
  [ -f "$STATE/lock" ] || return 0
  hold lease 10
  read_lock
  [ "$LOCK_TOKEN" = "$1" ] || return 0
  try rm -f -- "$STATE/lock" "$STATE/lease" || fail "$(describe_error 'the lock cannot be removed' "$STATE")"
  HELD=
}
