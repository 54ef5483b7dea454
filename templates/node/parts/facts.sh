# Uses: lock etcd-data

# ETCD_DATA_DIR MANIFESTS_DIR; paths on standard input
do_facts() {
  local host dir free writable
  [ $# = 2 ] || usage
  host=$(uname -n)
  printf 'node\t%s\t' "$host"
  date "+%s%N$TAB$BOOT"
  if may_chown; then printf 'owners\tyes\n'; else printf 'owners\tno\n'; fi
  do_kubelet
  dir=$STATE
  until [ -e "${dir:-/}" ]; do dir=${dir%/*}; done
  [ -d "${dir:-/}" ] || fail "$(shown "$dir"): is not a directory"
  # the shell's own `test` may not detect a read-only file system
  free=$(stat -f -c '%a %S' -- "${dir:-/}"; exec test -w "${dir:-/}") && writable=yes || writable=no
  [ -n "$free" ] || exit 1
  printf 'disk\t%s\t%s\n' "$((${free% *} * ${free#* }))" "$writable"
  facts_manifests "$ROOT$2"
  facts_state "$1"
  [ -n "$CURRENT" ] || facts_kubelet_command "$Main_pid"
  facts_cpus
  facts_index
  facts_etcd "$1" "$2"
  ! cannot_read_data "$ROOT$2/etcd.yaml" || printf 'shut-out\t%s\t%s\n' "$Whose" "${Foreign%%"$NL"*}"
  ! needs_reboot || printf 'reboot\tyes\n'
  facts_files "$Indexed"
  # after the files, because the timer writes its record before it replaces one
  facts_extension
  printf 'end\n'
}

# Only Ubuntu and unattended-upgrades write that file.
needs_reboot() {
  local kernel flavour
  [ ! -e "$ROOT/run/reboot-required" ] || return 0
  { read -r kernel <"$ROOT/proc/sys/kernel/osrelease"; } 2>/dev/null || return 1
  # Debian's names end with a flavour, such as amd64, and Red Hat's with a version
  case ${kernel##*-} in *.*) flavour= ;; *) flavour=-${kernel##*-} ;; esac
  set -- "$ROOT"/boot/vmlinuz-[1-9]*"$flavour"
  [ -e "$1" ] && [ "$(printf '%s\n' "$@" "$ROOT/boot/vmlinuz-$kernel" | sort -V | tail -n 1)" != "$ROOT/boot/vmlinuz-$kernel" ]
}

# Prints the state of its unit, and returns $Main_pid.
do_kubelet() {
  local active enabled process unit load phase restarts started line
  active=unknown enabled=unknown process='' Main_pid=0
  if find_tool systemctl &&
    unit=$("$Tool" show -p LoadState -p ActiveState -p UnitFileState -p SubState -p NRestarts -p ExecMainStartTimestampMonotonic \
      -p MainPID kubelet.service 2>/dev/null); then
    load='' phase='' restarts='' started=''
    for line in $unit; do
      case $line in
        LoadState=*) load=${line#*=} ;;
        ActiveState=*) active=${line#*=} ;;
        UnitFileState=*) enabled=${line#*=} ;;
        SubState=*) phase=${line#*=} ;;
        MainPID=*) Main_pid=${line#*=} ;;
        NRestarts=*) restarts=${line#*=} ;;
        ExecMainStartTimestampMonotonic=*) started=${line#*=} ;;
      esac
    done
    now
    process=$phase$TAB$restarts$TAB$started$TAB$Uptime
    [ "$load" != not-found ] || active=absent enabled=absent
    [ -n "$enabled" ] || enabled=unknown
  fi
  printf 'kubelet\t%s\t%s\n' "$active" "$enabled"
  [ -z "$process" ] || printf 'kubelet-process\t%s\n' "$process"
}

# MAIN_PID. The unit may start the kubelet through a script.
facts_kubelet_command() {
  local pid name
  [ "$1" != 0 ] || return 0
  for pid in "$1" $(cat "$ROOT/proc/$1/task/$1/children" 2>/dev/null); do
    { read -r name <"$ROOT/proc/$pid/comm"; } 2>/dev/null && [ "$name" = kubelet ] || continue
    printf 'kubelet-command\t%s\n' "$(tr '\t\n\0' '  \t' <"$ROOT/proc/$pid/cmdline")"
    return
  done
}

# The CPUs of the first core and of the first NUMA node, and all NUMA nodes.
facts_cpus() {
  local system core cpus numa
  system=$ROOT/sys/devices/system
  { read -r core <"$system/cpu/cpu0/topology/thread_siblings_list" && read -r cpus <"$system/node/node0/cpulist" &&
    read -r numa <"$system/node/online"; } 2>/dev/null || return 0
  printf 'cpus\t%s\t%s\t%s\n' "$core" "$cpus" "$numa"
}

facts_manifests() {
  local file name
  [ -d "$1" ] || return 0
  [ -r "$1" ] && [ -x "$1" ] || fail "$(shown "$1"): permission denied"
  for file in "$1"/*; do
    { [ -e "$file" ] || [ -L "$file" ]; } && [ ! -d "$file" ] || continue
    name=${file##*/}
    case $name in *"$NL"* | *"$TAB"*) name=$(one_line "$name") ;; esac
    printf 'manifest\t%s\n' "$name"
  done
}

# ETCD_DATA_DIR
facts_state() {
  local revision line name
  CURRENT=
  [ -e "$STATE" ] || return 0
  [ -d "$STATE" ] && [ -r "$STATE" ] && [ -x "$STATE" ] || fail "$(shown "$STATE"): permission denied"
  read_state
  if [ "$TX_STATE" = committed ]; then
    CURRENT=$TX_TO
  elif [ -n "$TX_STATE" ]; then
    printf 'transaction\t%s\t%s\t%s\t%s\n' "$TX_STATE" "$TX_TO" "$TX_FROM" "$TX_DIGEST"
  fi
  for revision in "$STATE"/revisions/[0-9]*; do
    { read -r line <"$revision/meta"; } 2>/dev/null || continue
    [ ! -e "$revision/taken-back" ] || line=$line${TAB}taken-back
    printf 'revision\t%s\t%s\n' "${revision##*/}" "$line"
  done
  [ -z "$CURRENT" ] || printf 'current\t%s\n' "$CURRENT"
  ! read_lock || print_lock
  [ ! -f "$STATE/reverted" ] || {
    read -r line && printf 'reverted\t%s\n' "$line"
    ! read -r line || printf 'reverted-code\t%s\n' "$line"
  } <"$STATE/reverted"
  [ ! -f "$STATE/repairs" ] || while IFS= read -r line; do printf 'repair\t%s\n' "$line"; done <"$STATE/repairs"
  [ ! -f "$STATE/backup" ] || { read -r line <"$STATE/backup" && printf 'backup\t%s\n' "$line"; }
  for name in instance unrestorable directory pending/record pending/problem; do
    [ ! -f "$STATE/$name" ] || { IFS= read -r line <"$STATE/$name" && printf '%s\t%s\n' "$name" "$line"; }
  done
  [ ! -f "$BUCKET/url" ] || printf 'upload\t%s\n' "$(print_files "$STATE/upload")"
  [ ! -f "$STATE/restore" ] || facts_restore "$1"
}

# Prints the states of the timer and the service that extend certificates, their last error, and what they have extended.
facts_extension() {
  [ ! -f "$STATE/extended" ] || sed "s/^/extended$TAB/" "$STATE/extended"
  [ -f "$UNITS/bootstrap-extend.timer" ] && find_tool systemctl || return 0
  printf 'extension\t%s\t%s\t%s\n' "$("$Tool" is-active bootstrap-extend.timer)" "$("$Tool" is-active bootstrap-extend.service)" \
    "$(cat -- "$STATE/extension" 2>/dev/null)"
}

# Prints the index of the current revision, and returns its files as $Indexed.
facts_index() {
  local line
  Indexed=
  [ -n "$CURRENT" ] && [ -f "$STATE/revisions/$CURRENT/index" ] || return 0
  lines
  for line in $(print_files "$STATE/revisions/$CURRENT/index"); do
    printf 'index\t%s\n' "$line"
    index_fields "$line"
    [ "$Type" != f ] || Indexed=$Indexed.$Path$NL
  done
  words
}

# PATHS: prints mode, owner and SHA-256 of these, and of the paths on standard input. DIRECTORY/** stands for everything in it.
facts_files() {
  local paths path
  paths=$1
  cd "$ROOT/" || exit 1
  while IFS= read -r path; do
    case $path in
      */'**') paths=$paths$(du -al -- ".${path%/*}" 2>/dev/null | cut -f 2-)$NL ;;
      *) paths=$paths.$path$NL ;;
    esac
  done
  lines
  # shellcheck disable=SC2086
  set -- $paths
  words
  [ $# -gt 0 ] || return 0
  exec 3>&1
  fail_on_errors "$(stats_and_sums "$@" 2>&1 >&3)"
}

stats_and_sums() {
  local path
  stat -L --printf 'stat\t%f\t%U\t%G\t%u\t%g\t%n\n' -- "$@"
  for path; do
    shift
    if [ -f "$path" ]; then
      set -- "$@" "$path"
    elif [ ! -e "$path" ] && [ -L "$path" ]; then
      printf 'stat\ta1ff\troot\troot\t0\t0\t%s\n' "$path" # a broken link
    fi
  done
  [ $# = 0 ] || sums "$@"
}

# ERRORS: fails if any of them is not about a missing file.
fail_on_errors() {
  local complaint line
  complaint=
  lines
  for line in $1; do
    case $line in
      *'No such file or directory'* | *'Not a directory'*) ;;
      *) complaint=$complaint${complaint:+; }$line ;;
    esac
  done
  words
  [ -z "$complaint" ] || fail "$complaint"
}

# Paths on standard input; prints a tar of those that are files. Files over 1 MiB are left out: none of ours is that large.
do_read() {
  local path sizes
  set --
  while IFS= read -r path; do
    [ ! -f "$ROOT$path" ] || set -- "$@" ".$path"
  done
  [ $# -gt 0 ] || return 0
  cd "$ROOT/" || exit 1
  sizes=$(stat -L -c '%s %n' -- "$@")
  set --
  lines
  for path in $sizes; do
    [ "${path%% *}" -gt 1048576 ] || set -- "$@" "${path#* }"
  done
  words
  [ $# -gt 0 ] || return 0
  tar -c -f - -h --no-recursion -- "$@"
}
