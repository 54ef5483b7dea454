# Uses: transaction

# TOKEN DIGEST BY; a tar on standard input: index, files/<path>, node.sh. Files that are not in it are copied from this node.
do_stage() {
  local highest revision number
  [ $# = 3 ] || usage
  begin_change "$1"
  try mktemp -d "$STATE/revisions/.staging-XXXXXX" || fail "$(describe_error 'the files cannot be stored on this node' "$STATE")"
  STAGING=$Said
  try tar -x -f - -m --no-same-owner --no-same-permissions -C "$STAGING" ||
    fail "$(describe_error 'the files cannot be stored on this node' "$STATE")"
  check_staged
  read_journal
  highest=0
  for revision in "$STATE"/revisions/[0-9]*; do
    revision=${revision##*/}
    is_number "$revision" && [ "$revision" -gt "$highest" ] && highest=$revision
  done
  number=$((highest + 1))
  if is_same_revision "$highest" "$2" "$Index"; then
    number=$highest
  else
    write "$STAGING/meta" "$2$TAB$(utc)$TAB$(one_line "$3")$NL" && write "$STAGING/unproven" '' &&
      try sync_lines "$Below$Folders$STAGING/meta" && try rename "$STAGING" "$STATE/revisions/$number" ||
      fail "$(describe_error 'the files cannot be stored on this node' "$STATE")"
    STAGING=
  fi
  printf 'revision\t%s\n' "$number"
}

# Checks that the tar contains exactly the files in its index. Returns $Index, and the values of `list_staged`.
check_staged() {
  local is_completed expected line
  [ -f "$STAGING/index" ] && [ ! -L "$STAGING/index" ] || fail 'the received files have no index'
  is_completed=
  list_staged
  expected=$NL$STAGING/index$NL
  read_index "$STAGING"
  lines
  for line in $Index; do
    index_fields "$line"
    case $Type in
      f | d)
        case $Path in
          "${STATE#"$ROOT"}" | "${STATE#"$ROOT"}"/*) refuse "$Path: bootstrap keeps its own records there" ;;
          */../* | */.. | */./* | */. | *//* | */) refuse "$Path: is not a plain path" ;;
          /*) ;;
          *) refuse "$Path: is not an absolute path" ;;
        esac
        [ "$Type" = f ] || continue
        expected=$expected$STAGING/files$Path$NL
        ! copy_unsent "$Sha" "$Path" || is_completed=yes ;;
      s) expected=$expected$STAGING/$Path$NL ;;
      x | end) ;;
      *) fail 'the received index is invalid' ;;
    esac
  done
  words
  [ -z "$is_completed" ] || list_staged
  lines
  for line in $Below; do
    case $expected in *"$NL$line$NL"*) ;; *) fail "the received files contain one that is not in the index: ${line#"$STAGING"/}" ;; esac
  done
  words
  verify_revision "$STAGING" "$Index" || fail "the received files are incomplete: $Bad"
}

# Returns the received files as $Below, and their directories as $Folders.
list_staged() {
  Below='' Folders=''
  add_staged "$STAGING"
}

# DIRECTORY: the recursion of `list_staged`.
add_staged() {
  local entry
  Folders=$Folders$1$NL
  for entry in "$1"/* "$1"/.[!.]* "$1"/..?*; do
    if [ -d "$entry" ] && [ ! -L "$entry" ]; then
      add_staged "$entry"
    elif [ -f "$entry" ] && [ ! -L "$entry" ]; then
      Below=$Below$entry$NL
    elif [ -e "$entry" ] || [ -L "$entry" ]; then
      fail "the received files contain something other than files: ${entry#"$STAGING"/}"
    fi
  done
}

# SHA256 PATH: copies a file that was not sent from this node, or fails. The secrets of a node never leave it.
copy_unsent() {
  local unsent place
  unsent=$STAGING/files$2
  [ ! -e "$unsent" ] || return 1
  for place in "$ROOT$2" "$STATE/revisions/$CURRENT/files$2"; do
    [ -f "$place" ] && [ "$(sha256sum <"$place")" = "$1  -" ] || continue
    try mkdir -p -- "${unsent%/*}" && try cp -- "$place" "$unsent" ||
      fail "$(describe_error 'the files cannot be stored on this node' "$STATE")"
    return 0
  done
  return 1
}

# NUMBER DIGEST INDEX: whether that revision is the same, complete, and was never committed. The index line of node.sh (`s`) may differ, so
# that a newer release can finish what an older one has started.
is_same_revision() {
  local digest
  [ "$1" != 0 ] && [ "$1" != "$CURRENT" ] || return 1
  { IFS=$TAB read -r digest _ <"$STATE/revisions/$1/meta"; } 2>/dev/null || return 1
  [ "$digest" = "$2" ] || return 1
  read_index "$STATE/revisions/$1"
  [ "${Index%"$NL"s"$TAB"*}" = "${3%"$NL"s"$TAB"*}" ] || return 1
  verify_revision "$STATE/revisions/$1" "$Index"
}

# PATHS, one in each line.
sync_lines() {
  lines
  # shellcheck disable=SC2086
  sync -- $1
}

# DIRECTORY of a revision: returns $Index, or fails if there is none. An unreadable index is an error.
read_index() {
  Index=
  [ -f "$1/index" ] || return 1
  try cat -- "$1/index" || fail "$(describe_error "$(shown "$1/index") cannot be read" "$1")"
  Index=$Said
}

# DIRECTORY INDEX: whether all files match the index. Otherwise returns the reason as $Bad.
verify_revision() {
  local dir entries wanted complete line file
  dir=$1 entries=$2
  set --
  Bad='its index is incomplete' wanted='' complete=''
  lines
  for line in $entries; do
    index_fields "$line"
    case $Type in
      f) file=files$Path ;;
      s) file=$Path ;;
      end) complete=yes; continue ;;
      *) continue ;;
    esac
    set -- "$@" "$file"
    wanted=$wanted$Sha'  '$file$NL
  done
  words
  [ -n "$complete" ] && [ $# -gt 0 ] || return 1
  compare_sums "$wanted" "$(cd "$dir" && sums "$@" 2>/dev/null)"
  [ -n "$Unlike" ] || return 0
  Bad="${Unlike%%"$NL"*} is missing, damaged or cannot be read"
  return 1
}

# WANTED FOUND: returns $Unlike, the files of WANTED that are different in FOUND. Both are output of `sums`, in the same order.
compare_sums() {
  local wanted line name
  Unlike='' wanted=$1
  [ "$2$NL" != "$wanted" ] || return 0
  lines
  # shellcheck disable=SC2086
  set -- $2
  for line in $wanted; do
    [ "$line" != "${1:-}" ] || { shift && continue; }
    name=${line#*  }
    Unlike=$Unlike$name$NL
    case ${1:-} in *"  $name") shift ;; esac
  done
  words
}

# TOKEN N…: deletes revisions with the keys in them, but never the current one.
do_forget() {
  local number
  [ $# -ge 2 ] || usage
  begin_change "$1"
  shift
  for number; do
    is_number "$number" || usage
    [ "$number" != "$CURRENT" ] || refuse "revision $number is the current one"
    [ -z "$TX_STATE" ] || [ "$number" != "$TX_TO" ] || refuse "revision $number is being installed"
    [ ! -d "$STATE/revisions/$number" ] || trash "$STATE/revisions/$number" ||
      fail "$(describe_error "revision $number cannot be removed" "$STATE")"
  done
  try sync -- "$STATE/revisions"
}
