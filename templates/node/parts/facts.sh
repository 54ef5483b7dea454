# Uses: lock etcd-data

# ETCD_DATA_DIR MANIFESTS_DIR; paths on standard input
do_facts() {
  [ $# = 2 ] || usage
  host=$(uname -n)
  printf 'node\t%s\t' "$host"
  date "+%s%N$tab$boot"
  if may_chown; then printf 'owners\tyes\n'; else printf 'owners\tno\n'; fi
  do_kubelet
  dir=$state
  until [ -e "${dir:-/}" ]; do dir=${dir%/*}; done
  [ -d "${dir:-/}" ] || fail "$(shown "$dir"): is not a directory"
  # the shell's own `test` may not detect a read-only file system
  free=$(stat -f -c '%a %S' -- "${dir:-/}"; exec test -w "${dir:-/}") && writable=yes || writable=no
  [ -n "$free" ] || exit 1
  printf 'disk\t%s\t%s\n' "$((${free% *} * ${free#* }))" "$writable"
  facts_manifests "$root$2"
  facts_state "$1"
  [ -n "$current" ] || facts_kubelet_command
  facts_cpus
  facts_index
  facts_etcd "$1" "$2"
  ! cannot_read_data "$root$2/etcd.yaml" || printf 'shut-out\t%s\t%s\n' "$whose" "${foreign%%"$nl"*}"
  ! needs_reboot || printf 'reboot\tyes\n'
  facts_files
  # after the files, because the timer writes its record before it replaces one
  facts_extension
  printf 'end\n'
}

# Only Ubuntu and unattended-upgrades write that file.
needs_reboot() {
  [ ! -e "$root/run/reboot-required" ] || return 0
  { read -r kernel <"$root/proc/sys/kernel/osrelease"; } 2>/dev/null || return 1
  # Debian's names end with a flavour, such as amd64, and Red Hat's with a version
  case ${kernel##*-} in *.*) flavour= ;; *) flavour=-${kernel##*-} ;; esac
  set -- "$root"/boot/vmlinuz-[1-9]*"$flavour"
  [ -e "$1" ] && [ "$(printf '%s\n' "$@" "$root/boot/vmlinuz-$kernel" | sort -V | tail -n 1)" != "$root/boot/vmlinuz-$kernel" ]
}

do_kubelet() {
  active=unknown enabled=unknown process='' main=0
  if find_tool systemctl &&
    unit=$("$tool" show -p LoadState -p ActiveState -p UnitFileState -p SubState -p NRestarts -p ExecMainStartTimestampMonotonic \
      -p MainPID kubelet.service 2>/dev/null); then
    load='' phase='' restarts='' started=''
    for line in $unit; do
      case $line in
        LoadState=*) load=${line#*=} ;;
        ActiveState=*) active=${line#*=} ;;
        UnitFileState=*) enabled=${line#*=} ;;
        SubState=*) phase=${line#*=} ;;
        MainPID=*) main=${line#*=} ;;
        NRestarts=*) restarts=${line#*=} ;;
        ExecMainStartTimestampMonotonic=*) started=${line#*=} ;;
      esac
    done
    now
    process=$phase$tab$restarts$tab$started$tab$uptime
    [ "$load" != not-found ] || active=absent enabled=absent
    [ -n "$enabled" ] || enabled=unknown
  fi
  printf 'kubelet\t%s\t%s\n' "$active" "$enabled"
  [ -z "$process" ] || printf 'kubelet-process\t%s\n' "$process"
}

# The unit may start the kubelet through a script.
facts_kubelet_command() {
  [ "$main" != 0 ] || return 0
  for pid in "$main" $(cat "$root/proc/$main/task/$main/children" 2>/dev/null); do
    { read -r name <"$root/proc/$pid/comm"; } 2>/dev/null && [ "$name" = kubelet ] || continue
    printf 'kubelet-command\t%s\n' "$(tr '\t\n\0' '  \t' <"$root/proc/$pid/cmdline")"
    return
  done
}

# The CPUs of the first core and of the first NUMA node, and all NUMA nodes.
facts_cpus() {
  set -- "$root/sys/devices/system"
  { read -r core <"$1/cpu/cpu0/topology/thread_siblings_list" && read -r cpus <"$1/node/node0/cpulist" &&
    read -r numa <"$1/node/online"; } 2>/dev/null || return 0
  printf 'cpus\t%s\t%s\t%s\n' "$core" "$cpus" "$numa"
}

facts_manifests() {
  [ -d "$1" ] || return 0
  [ -r "$1" ] && [ -x "$1" ] || fail "$(shown "$1"): permission denied"
  for file in "$1"/*; do
    { [ -e "$file" ] || [ -L "$file" ]; } && [ ! -d "$file" ] || continue
    name=${file##*/}
    case $name in *"$nl"* | *"$tab"*) name=$(one_line "$name") ;; esac
    printf 'manifest\t%s\n' "$name"
  done
}

# ETCD_DATA_DIR
facts_state() {
  current=
  [ -e "$state" ] || return 0
  [ -d "$state" ] && [ -r "$state" ] && [ -x "$state" ] || fail "$(shown "$state"): permission denied"
  read_state
  if [ "$tx_state" = committed ]; then
    current=$tx_to
  elif [ -n "$tx_state" ]; then
    printf 'transaction\t%s\t%s\t%s\t%s\n' "$tx_state" "$tx_to" "$tx_from" "$tx_digest"
  fi
  for revision in "$state"/revisions/[0-9]*; do
    { read -r line <"$revision/meta"; } 2>/dev/null || continue
    [ ! -e "$revision/taken-back" ] || line=$line${tab}taken-back
    printf 'revision\t%s\t%s\n' "${revision##*/}" "$line"
  done
  [ -z "$current" ] || printf 'current\t%s\n' "$current"
  ! read_lock || print_lock
  [ ! -f "$state/reverted" ] || {
    read -r line && printf 'reverted\t%s\n' "$line"
    ! read -r line || printf 'reverted-code\t%s\n' "$line"
  } <"$state/reverted"
  [ ! -f "$state/repairs" ] || while IFS= read -r line; do printf 'repair\t%s\n' "$line"; done <"$state/repairs"
  [ ! -f "$state/backup" ] || { read -r line <"$state/backup" && printf 'backup\t%s\n' "$line"; }
  for name in instance unrestorable directory pending/record pending/problem; do
    [ ! -f "$state/$name" ] || { IFS= read -r line <"$state/$name" && printf '%s\t%s\n' "$name" "$line"; }
  done
  [ ! -f "$BUCKET/url" ] || printf 'upload\t%s\n' "$(print_files "$state/upload")"
  [ ! -f "$state/restore" ] || facts_restore "$1"
}

# Prints the states of the timer and the service that extend certificates, their last error, and what they have extended.
facts_extension() {
  [ ! -f "$state/extended" ] || sed "s/^/extended$tab/" "$state/extended"
  [ -f "$units/bootstrap-extend.timer" ] && find_tool systemctl || return 0
  printf 'extension\t%s\t%s\t%s\n' "$("$tool" is-active bootstrap-extend.timer)" "$("$tool" is-active bootstrap-extend.service)" \
    "$(cat -- "$state/extension" 2>/dev/null)"
}

# Prints the index of the current revision, and adds its files to $kept.
facts_index() {
  kept=
  [ -n "$current" ] && [ -f "$state/revisions/$current/index" ] || return 0
  lines
  for line in $(print_files "$state/revisions/$current/index"); do
    printf 'index\t%s\n' "$line"
    index_fields
    [ "$type" != f ] || kept=$kept.$path$nl
  done
  words
}

# Prints mode, owner and SHA-256 of the paths on standard input and in $kept. DIRECTORY/** stands for everything in it.
facts_files() {
  cd "$root/" || exit 1
  while IFS= read -r path; do
    case $path in
      */'**') kept=$kept$(du -al -- ".${path%/*}" 2>/dev/null | cut -f 2-)$nl ;;
      *) kept=$kept.$path$nl ;;
    esac
  done
  lines
  # shellcheck disable=SC2086
  set -- $kept
  words
  [ $# -gt 0 ] || return 0
  exec 3>&1
  fail_on_errors "$(stats_and_sums "$@" 2>&1 >&3)"
}

stats_and_sums() {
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
  set --
  while IFS= read -r path; do
    [ ! -f "$root$path" ] || set -- "$@" ".$path"
  done
  [ $# -gt 0 ] || return 0
  cd "$root/" || exit 1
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
