# Uses: transaction

# TOKEN DIGEST BY; a tar on standard input: index, files/<path>, node.sh. Files that are not in it are copied from this node.
do_stage() {
  [ $# = 3 ] || usage
  begin_change "$1"
  try mktemp -d "$state/revisions/.staging-XXXXXX" || fail "$(describe_error 'the files cannot be stored on this node' "$state")"
  staging=$said
  try tar -x -f - -m --no-same-owner --no-same-permissions -C "$staging" ||
    fail "$(describe_error 'the files cannot be stored on this node' "$state")"
  check_staged
  read_journal
  highest=0
  for revision in "$state"/revisions/[0-9]*; do
    revision=${revision##*/}
    is_number "$revision" && [ "$revision" -gt "$highest" ] && highest=$revision
  done
  number=$((highest + 1))
  if is_same_revision "$highest" "$2"; then
    number=$highest
  else
    write "$staging/meta" "$2$tab$(utc)$tab$(one_line "$3")$nl" && write "$staging/unproven" '' &&
      try sync_staged && try rename "$staging" "$state/revisions/$number" ||
      fail "$(describe_error 'the files cannot be stored on this node' "$state")"
    staging=
  fi
  printf 'revision\t%s\n' "$number"
}

# Checks that the tar contains exactly the files in its index.
check_staged() {
  [ -f "$staging/index" ] && [ ! -L "$staging/index" ] || fail 'the received files have no index'
  below='' folders='' copied=''
  list_staged "$staging"
  expected=$nl$staging/index$nl
  read_index "$staging"
  lines
  for line in $index; do
    index_fields
    case $type in
      f | d)
        case $path in
          "${state#"$root"}" | "${state#"$root"}"/*) refuse "$path: bootstrap keeps its own records there" ;;
          */../* | */.. | */./* | */. | *//* | */) refuse "$path: is not a plain path" ;;
          /*) ;;
          *) refuse "$path: is not an absolute path" ;;
        esac
        [ "$type" = f ] || continue
        expected=$expected$staging/files$path$nl
        copy_unsent "$sha" "$path" ;;
      s) expected=$expected$staging/$path$nl ;;
      x | end) ;;
      *) fail 'the received index is invalid' ;;
    esac
  done
  words
  [ -z "$copied" ] || { below='' folders='' && list_staged "$staging"; }
  lines
  for line in $below; do
    case $expected in *"$nl$line$nl"*) ;; *) fail "the received files contain one that is not in the index: ${line#"$staging"/}" ;; esac
  done
  words
  verify_revision "$staging" || fail "the received files are incomplete: $bad"
}

# DIRECTORY: adds the files in it to $below, and its directories to $folders.
list_staged() {
  folders=$folders$1$nl
  for entry in "$1"/* "$1"/.[!.]* "$1"/..?*; do
    if [ -d "$entry" ] && [ ! -L "$entry" ]; then
      list_staged "$entry"
    elif [ -f "$entry" ] && [ ! -L "$entry" ]; then
      below=$below$entry$nl
    elif [ -e "$entry" ] || [ -L "$entry" ]; then
      fail "the received files contain something other than files: ${entry#"$staging"/}"
    fi
  done
}

# SHA256 PATH: if the file was not sent, copies it from this node. The secrets of a node never leave it.
copy_unsent() {
  unsent=$staging/files$2
  [ -n "$current" ] && [ ! -e "$unsent" ] || return 0
  for place in "$root$2" "$state/revisions/$current/files$2"; do
    [ -f "$place" ] && [ "$(sha256sum <"$place")" = "$1  -" ] || continue
    try mkdir -p -- "${unsent%/*}" && try cp -- "$place" "$unsent" ||
      fail "$(describe_error 'the files cannot be stored on this node' "$state")"
    copied=yes
    return 0
  done
}

# NUMBER DIGEST: whether that revision is the same, complete, and was never committed. The index line of node.sh (`s`) may differ, so that a
# newer release can finish what an older one has started.
is_same_revision() {
  [ "$1" != 0 ] && [ "$1" != "$current" ] || return 1
  { IFS=$tab read -r digest line <"$state/revisions/$1/meta"; } 2>/dev/null || return 1
  [ "$digest" = "$2" ] || return 1
  staged_index=$index
  read_index "$state/revisions/$1"
  [ "${index%"$nl"s"$tab"*}" = "${staged_index%"$nl"s"$tab"*}" ] || return 1
  verify_revision "$state/revisions/$1"
}

sync_staged() {
  lines
  # shellcheck disable=SC2086
  sync -- $below $folders "$staging/meta"
}

# DIRECTORY of a revision: sets $index, or returns 1 if there is none. An unreadable index is an error.
read_index() {
  index=
  [ -f "$1/index" ] || return 1
  try cat -- "$1/index" || fail "$(describe_error "$(shown "$1/index") cannot be read" "$1")"
  index=$said
}

# DIRECTORY: whether all files match $index. Otherwise sets $bad to the reason.
verify_revision() {
  dir=$1
  set --
  bad='its index is incomplete' wanted='' complete=''
  lines
  for line in $index; do
    index_fields
    case $type in
      f) file=files$path ;;
      s) file=$path ;;
      end) complete=yes; continue ;;
      *) continue ;;
    esac
    set -- "$@" "$file"
    wanted=$wanted$sha'  '$file$nl
  done
  words
  [ -n "$complete" ] && [ $# -gt 0 ] || return 1
  found=$(cd "$dir" && sums "$@" 2>/dev/null)
  compare_sums
  [ -n "$unlike" ] || return 0
  bad="${unlike%%"$nl"*} is missing, damaged or cannot be read"
  return 1
}

# Sets $unlike to the files of $wanted that are different in $found. Both are output of `sums`, in the same order.
compare_sums() {
  unlike=
  [ "$found$nl" != "$wanted" ] || return 0
  lines
  # shellcheck disable=SC2086
  set -- $found
  for line in $wanted; do
    [ "$line" != "${1:-}" ] || { shift && continue; }
    name=${line#*  }
    unlike=$unlike$name$nl
    case ${1:-} in *"  $name") shift ;; esac
  done
  words
}

# TOKEN N…: deletes revisions with the keys in them, but never the current one.
do_forget() {
  [ $# -ge 2 ] || usage
  begin_change "$1"
  shift
  for number; do
    is_number "$number" || usage
    [ "$number" != "$current" ] || refuse "revision $number is the current one"
    [ -z "$tx_state" ] || [ "$number" != "$tx_to" ] || refuse "revision $number is being installed"
    [ ! -d "$state/revisions/$number" ] || trash "$state/revisions/$number" ||
      fail "$(describe_error "revision $number cannot be removed" "$state")"
  done
  try sync -- "$state/revisions"
}
