# Prints all directories that contain data of an etcd member: the configured one, and those in the manifests of all revisions. If one were
# missed, a new cluster could be created in place of an existing one.
facts_etcd() {
  places=$nl/var/lib/etcd$nl
  case $places in *"$nl$1$nl"*) ;; *) places=$places$1$nl ;; esac
  log=/wal # a member that failed at its first start has everything except this
  find_data_dirs "$root$2"/etcd.* "$state"/revisions/[0-9]*/files"$2"/etcd.*
  lines
  for place in $places; do
    [ ! -d "$root$place/member$log" ] || printf 'etcd-data\t%s\n' "$place"
  done
  words
}

# MANIFEST…: adds all directories that may contain etcd data to $places.
find_data_dirs() {
  for file; do
    shift
    [ ! -f "$file" ] || [ ! -r "$file" ] || set -- "$@" "$file"
  done
  lines
  for line in $(print_files "$@"); do
    case $line in
      *--wal-dir=*) log= && continue ;;
      *--data-dir=/*) place=/${line#*--data-dir=/} ;;
      *path:*/*) place=/${line#*path:*/} ;;
      *) continue ;;
    esac
    place=${place%%[\"\' ,\}]*}
    case $places in *"$nl$place$nl"*) ;; *) places=$places$place$nl ;; esac
  done
  words
}

# MANIFEST of etcd: sets $whose to the user and group that it runs as, $bare if it has no capabilities, and $foreign to the owners and
# directories of data that belongs to a different user.
find_foreign_data() {
  foreign='' whose='' bare='' uid='' gid='' places=$nl
  may_chown || return 0
  while IFS= read -r line; do
    case $line in
      *' runAsUser: '*) uid=${uid:-${line##* }} ;;
      *' runAsGroup: '*) gid=${gid:-${line##* }} ;;
      *'- ALL') bare=yes ;;
    esac
  done <"$1"
  whose=${uid:-0}:${gid:-0}
  find_data_dirs "$1"
  lines
  for place in $places; do
    words
    found=$(cd -- "$root$place" 2>/dev/null && [ -d member ] && [ ! -L member ] &&
      stat -c %u:%g -- . member member/* member/snap/* member/wal/* 2>/dev/null | sort -u)
    lines
    for found in $found; do [ "$found" = "$whose" ] || { foreign=$foreign$found$tab$place$nl && break; }; done
  done
  words
}

# MANIFEST of etcd: whether it cannot read its data, for example after `cp -r` or on a new disk. Root with capabilities always can.
cannot_read_data() {
  [ -f "$1" ] && find_foreign_data "$1" && [ -n "$foreign" ] && [ "$whose$bare" != 0:0 ]
}

# Sets the fields of the record `restore`, $data to the directory on this machine, $before to where the previous data is kept, and $step to
# how far the restore has come: prepared, stopping or placing.
read_restore() {
  IFS=$tab read -r sha at new_since mixed place <"$state/restore" || fail "$(shown "$state/restore") cannot be read"
  data=$root$place
  before=$data/member.before-$at
  set_hidden "$root/etc/kubernetes/manifests/etcd.yaml"
  { IFS=$tab read -r step_at step <"$state/restore-step"; } 2>/dev/null && [ "$step_at" = "$at" ] || step=
  # earlier releases recorded no step, and may have continued since
  [ ! -d "$before" ] || step=placing
  step=${step:-stopping}
}

# ETCD_DATA_DIR: prints the state of the restore in progress, its snapshot, its start time, and where its unused data is.
facts_restore() {
  read_restore
  copy=
  [ -z "$place" ] || [ ! -d "$data/restored/member" ] || copy=$place/restored
  # without `member/wal`, the disk is missing or not mounted
  if [ "$step$copy" = placing ] && [ -n "$place" ] && [ -d "$data/member/wal" ]; then
    set -- placed
  elif [ "$mixed" = yes ] && [ -d "$root${place:-$1}/member" ]; then
    set -- mixed
  elif [ "$step" != prepared ] && [ -n "$copy" ] && [ -f "$hidden" ]; then
    set -- stopped
  elif [ "$new_since" != no ] && is_younger "$root${place:-$1}/member" "$new_since"; then
    set -- awaited
  else
    set -- prepared
  fi
  printf 'restore\t%s\t%s\t%s\t%s\n' "$1" "$sha" "$at" "$copy"
}

# Deletes the data of a restore that has replaced nothing, and its record, unless that is also about an earlier restore or a new cluster.
cancel_restore() {
  [ -f "$state/restore" ] || return 0
  read_restore
  [ "$step" != placing ] || [ -z "$place" ] || { [ -d "$data/restored/member" ] && [ ! -d "$before" ]; } || return 0
  if [ "$new_since$mixed" = nono ]; then
    try rm -f -- "$state/restore" "$state/restore-step"
  else
    put "$state/restore" "$sha$tab$at$tab$new_since$tab$mixed"
  fi && { [ -z "$place" ] || try rm -rf -- "$data/restored" "$data/.restoring" "$state/snapshots/$sha"; }
}

# DIRECTORY SECONDS: whether it was created after that time or is missing. Data on a disk that was mounted late is older. etcd modifies the
# directory at every start, so the creation time is used if the file system has one; copied data keeps its old modification time.
is_younger() {
  [ -d "$1" ] || return 0
  born=$(stat -c %W -- "$1")
  is_number "$born" && [ "$born" -gt 0 ] || born=$(stat -c %Y -- "$1")
  [ "$born" -ge "$2" ] && [ "$(stat -c %Y -- "$1")" -ge "$2" ]
}
