# DATA_DIR MANIFESTS_DIR: prints all directories that contain data of an etcd member: the configured one, and those in the manifests of all
# revisions. If one were missed, a new cluster could be created in place of an existing one.
facts_etcd() {
  local known proof place
  known=$NL/var/lib/etcd$NL
  case $known in *"$NL$1$NL"*) ;; *) known=$known$1$NL ;; esac
  find_data_dirs "$known" "$ROOT$2"/etcd.* "$STATE"/revisions/[0-9]*/files"$2"/etcd.*
  proof=/member/wal # a member that failed at its first start has everything except this
  [ -z "$Has_wal_dir" ] || proof=/member
  lines
  for place in $Places; do
    [ ! -d "$ROOT$place$proof" ] || printf 'etcd-data\t%s\n' "$place"
  done
  words
}

# KNOWN MANIFEST…: returns $Places, the lines of KNOWN and all directories that may contain etcd data, and $Has_wal_dir.
find_data_dirs() {
  local file line place
  Places=$1 Has_wal_dir=
  shift
  for file; do
    shift
    [ ! -f "$file" ] || [ ! -r "$file" ] || set -- "$@" "$file"
  done
  lines
  for line in $(print_files "$@"); do
    case $line in
      *--wal-dir=*) Has_wal_dir=yes; continue ;;
      *--data-dir=/*) place=/${line#*--data-dir=/} ;;
      *path:*/*) place=/${line#*path:*/} ;;
      *) continue ;;
    esac
    place=${place%%[\"\' ,\}]*}
    case $Places in *"$NL$place$NL"*) ;; *) Places=$Places$place$NL ;; esac
  done
  words
}

# MANIFEST of etcd: returns $Whose, the user and group that it runs as, $Bare if it has no capabilities, and $Foreign, the owners and
# directories of data that belongs to a different user.
find_foreign_data() {
  local uid gid line place owners owner
  Foreign='' Whose='' Bare='' uid='' gid=''
  may_chown || return 0
  while IFS= read -r line; do
    case $line in
      *' runAsUser: '*) uid=${uid:-${line##* }} ;;
      *' runAsGroup: '*) gid=${gid:-${line##* }} ;;
      *'- ALL') Bare=yes ;;
    esac
  done <"$1"
  Whose=${uid:-0}:${gid:-0}
  find_data_dirs "$NL" "$1"
  lines
  for place in $Places; do
    words
    owners=$(cd -- "$ROOT$place" 2>/dev/null && [ -d member ] && [ ! -L member ] &&
      stat -c %u:%g -- . member member/* member/snap/* member/wal/* 2>/dev/null | sort -u)
    lines
    for owner in $owners; do [ "$owner" = "$Whose" ] || { Foreign=$Foreign$owner$TAB$place$NL && break; }; done
  done
  words
}

# MANIFEST of etcd: whether it cannot read its data, for example after `cp -r` or on a new disk. Root with capabilities always can.
# Returns the values of `find_foreign_data`.
cannot_read_data() {
  [ -f "$1" ] && find_foreign_data "$1" && [ -n "$Foreign" ] && [ "$Whose$Bare" != 0:0 ]
}

# Returns the fields of the record `restore`; $Data, the directory on this machine; $Before, where the previous data is kept; and $Step,
# how far the restore has come: prepared, stopping or placing.
read_restore() {
  local step_at
  IFS=$TAB read -r Sha At New_since Mixed Place <"$STATE/restore" || fail "$(shown "$STATE/restore") cannot be read"
  Data=$ROOT$Place
  Before=$Data/member.before-$At
  { IFS=$TAB read -r step_at Step <"$STATE/restore-step"; } 2>/dev/null && [ "$step_at" = "$At" ] || Step=
  # earlier releases recorded no step, and may have continued since
  [ ! -d "$Before" ] || Step=placing
  Step=${Step:-stopping}
}

# ETCD_DATA_DIR: prints the state of the restore in progress, its snapshot, its start time, and where its unused data is.
facts_restore() {
  local copy progress
  read_restore
  set_hidden "$ROOT/etc/kubernetes/manifests/etcd.yaml"
  copy=
  [ -z "$Place" ] || [ ! -d "$Data/restored/member" ] || copy=$Place/restored
  # without `member/wal`, the disk is missing or not mounted
  if [ "$Step$copy" = placing ] && [ -n "$Place" ] && [ -d "$Data/member/wal" ]; then
    progress=placed
  elif [ "$Mixed" = yes ] && [ -d "$ROOT${Place:-$1}/member" ]; then
    progress=mixed
  elif [ "$Step" != prepared ] && [ -n "$copy" ] && [ -f "$Hidden" ]; then
    progress=stopped
  elif [ "$New_since" != no ] && is_younger "$ROOT${Place:-$1}/member" "$New_since"; then
    progress=awaited
  else
    progress=prepared
  fi
  printf 'restore\t%s\t%s\t%s\t%s\n' "$progress" "$Sha" "$At" "$copy"
}

# Deletes the data of a restore that has replaced nothing, and its record, unless that is also about an earlier restore or a new cluster.
cancel_restore() {
  [ -f "$STATE/restore" ] || return 0
  read_restore
  [ "$Step" != placing ] || [ -z "$Place" ] || { [ -d "$Data/restored/member" ] && [ ! -d "$Before" ]; } || return 0
  if [ "$New_since$Mixed" = nono ]; then
    try rm -f -- "$STATE/restore" "$STATE/restore-step"
  else
    put "$STATE/restore" "$Sha$TAB$At$TAB$New_since$TAB$Mixed"
  fi && { [ -z "$Place" ] || try rm -rf -- "$Data/restored" "$Data/.restoring" "$STATE/snapshots/$Sha"; }
}

# DIRECTORY SECONDS: whether it was created after that time or is missing. Data on a disk that was mounted late is older. etcd modifies the
# directory at every start, so the creation time is used if the file system has one; copied data keeps its old modification time.
is_younger() {
  local born
  [ -d "$1" ] || return 0
  born=$(stat -c %W -- "$1")
  is_number "$born" && [ "$born" -gt 0 ] || born=$(stat -c %Y -- "$1")
  [ "$born" -ge "$2" ] && [ "$(stat -c %Y -- "$1")" -ge "$2" ]
}
