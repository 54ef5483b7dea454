# Uses: lock timers backup

# S3 allows 10,000 parts. Only one of them is on the disk at a time.
PART_MIB=64

# DIRECTORY/NAME: uploads the verified snapshots that are not in the bucket yet, newest first. systemd repeats this until it succeeds.
do_upload_backups() {
  [ $# = 1 ] || usage
  [ -f "$BUCKET/url" ] || return 0
  read_upload
  at_exit=end_upload
  begin_upload "$BUCKET"
  # the snapshots may need its keys
  send_directory || fail "$said"
  own=$1 sent=$(cat -- "$state/uploaded" 2>/dev/null) kept=
  set --
  for file in "$root$own"-????-??-??T??????Z.db; do [ ! -f "$file" ] || set -- "$file" "$@"; done
  for file; do
    target=$url/snapshots/${file##*/}.age
    case $nl$sent$nl in
      *"$nl$target$nl"*) ;;
      *) send_file encrypt "$file" && printf '%s\n' "$target" >>"$state/uploaded" || fail "$said" ;;
    esac
    [ -n "$kept" ] || uploaded=$(stat -c %Y -- "$file")
    kept=$kept$target$nl
  done
  put "$state/uploaded" "$kept"
}

end_upload() {
  upload_problem=
  [ "$status" = 0 ] || upload_problem=$(one_line "${failure:-it was interrupted}")
  put "$state/upload" "${uploaded:-0}$tab$upload_problem"
  write_metrics
}

# NAME encrypt|cat; on standard input a tar with the settings, and the content as `data`.
do_upload() {
  [ $# = 2 ] || usage
  begin_upload
  target=$url/$1
  send_file "$2" "$staging/data" || fail "$said"
}

# NAME: like `upload`, but prints `exists` instead of replacing an object. That needs no right to read.
do_upload_once() {
  [ $# = 1 ] || usage
  begin_upload
  target=$url/$1
  echo 'header = "If-None-Match: *"' >>"$settings/curlrc"
  request PUT '' "$staging/data" || case $said in
    'HTTP 412 '*) echo exists ;;
    *) fail "$target cannot be uploaded: $said" ;;
  esac
}

# TIME GENERATION MISSING [NAME ERROR]: records a copy of the cluster directory that is in the bucket. With a name, its upload has
# failed, and this node repeats it; on standard input a tar with its encrypted files.
do_note_directory() {
  [ $# -ge 3 ] || usage
  make_state
  record=$1$tab$2$tab$3
  if [ $# = 3 ]; then
    put "$state/directory" "$record" && try rm -rf -- "$state/pending" || fail "$(describe_error 'the upload cannot be recorded' "$state")"
    return
  fi
  staging=$state/snapshots/upload-$$
  try mkdir -p -- "$staging" && try tar -x -C "$staging" && put "$staging/record" "$record" && put "$staging/name" "$4" &&
    put "$staging/problem" "$5" && try sync -- "$staging"/* && try rm -rf -- "$state/pending" && try rename "$staging" "$state/pending" ||
    fail "$(describe_error 'the cluster directory cannot be kept' "$state")"
  ! find_tool systemd-run || start_upload bootstrap-upload-directory "$state/node.sh" upload-directory
}

do_upload_directory() {
  [ -f "$BUCKET/url" ] || return 0
  begin_upload "$BUCKET"
  send_directory || fail "$said"
}

# Uploads the pending copy of the cluster directory. Other nodes do that too, and a bucket may accept each name only once.
send_directory() {
  record=$(cat -- "$state/pending/record" 2>/dev/null) && read -r name <"$state/pending/name" || return 0
  name=directory-copy$(od -An -N 4 -tx4 /dev/urandom | tr -d ' ')-${name#directory-}
  for ending in identity.age tar.gz.age; do
    target=$url/directories/$name.$ending
    [ ! -f "$state/pending/$ending" ] || send_file cat "$state/pending/$ending" || {
      error=$said
      put "$state/pending/problem" "$(one_line "$error")"
      said=$error
      return 1
    }
  done
  # a newer copy may have arrived in the meantime
  [ "$record" = "$(cat -- "$state/pending/record" 2>/dev/null)" ] || { said='the cluster directory has changed'; return 1; }
  put "$state/directory" "$record" && try rm -rf -- "$state/pending"
}

# [SETTINGS]: by default, they are read from standard input.
begin_upload() {
  PATH=$root/usr/local/bin:$PATH # for a newer curl: Red Hat's sudo leaves this directory out
  for program in age curl; do find_program "$program" || { failure="$program is not installed"; refuse "$failure"; }; done
  case $(curl --version) in
    'curl 7.'[0-7]?.* | 'curl 7.8'[0-6].*) fail 'its curl cannot upload to S3: install 7.87 or later, for example in /usr/local/bin' ;;
  esac
  make_state
  staging=$state/snapshots/upload-$$
  settings=${1:-$staging}
  try mkdir -p -- "$staging" && { [ $# = 1 ] || try tar -x -C "$staging"; } || fail "$(describe_error 'nothing can be uploaded' "$state")"
  read -r url <"$settings/url"
}

encrypt() { age -R "$settings/recipients.txt" "$1"; }

# FILTER FILE: uploads the output of the filter to $target. The object appears only when it is complete.
send_file() {
  said=$({ "$1" "$2" 2>"$staging/error" && : >"$staging/complete"; } | send_parts)
}

# Prints the error.
send_parts() {
  upload='' parts='' number=0
  upload_parts && return
  printf '%s' "$target cannot be uploaded: $said"
  [ -z "$upload" ] || request DELETE "?uploadId=$upload" "$staging/empty"
  return 1
}

upload_parts() {
  : >"$staging/empty"
  next_part || return 1
  if [ -n "$is_last" ]; then
    request PUT '' "$staging/part"
    return
  fi
  request POST '?uploads=' "$staging/empty" || return 1
  upload=$(xml_field UploadId | sed 's/+/%2B/g; s/=/%3D/g; s,/,%2F,g')
  while [ -s "$staging/part" ]; do
    number=$((number + 1))
    request PUT "?partNumber=$number&uploadId=$upload" "$staging/part" || return 1
    parts="$parts<Part><PartNumber>$number</PartNumber><ETag>$(tr -d '\r' <"$staging/headers" | sed -n 's/^etag: *//Ip' | tail -n 1)</ETag></Part>"
    [ -z "$is_last" ] || break
    next_part || return 1
  done
  write "$staging/part" "<CompleteMultipartUpload>$parts</CompleteMultipartUpload>" && request POST "?uploadId=$upload" "$staging/part"
}

# Reads the next part from standard input. Sets $is_last.
next_part() {
  is_last=
  try dd of="$staging/part" bs=1M count="$PART_MIB" iflag=fullblock status=none || return 1
  [ "$(stat -c %s -- "$staging/part")" -lt $((PART_MIB * 1048576)) ] || return 0
  is_last=yes
  rm -- "$staging/complete" 2>/dev/null || { said=$(head -n 1 "$staging/error"); return 1; }
}

# METHOD QUERY BODY. The server compares the body with its SHA-256. Buckets with Object Lock also require the MD5.
request() {
  sha=$(sha256sum <"$3") md5='' ca=
  for byte in $(md5sum <"$3" 2>/dev/null | sed 's/ .*//; s/../0x& /g'); do md5=$md5$(printf '\\0%o' "$byte"); done
  [ ! -f "$settings/ca.crt" ] || ca=$settings/ca.crt
  : >"$staging/answer"
  try curl -q -gsS -K "$settings/curlrc" -K "$settings/login" ${ca:+--cacert "$ca"} --retry 3 --connect-timeout 20 \
    --speed-limit 1 --speed-time 120 -X "$1" -T "$3" -H "x-amz-content-sha256: ${sha%% *}" \
    -H "Content-MD5: $(printf '%b' "$md5" | base64)" -o "$staging/answer" -D "$staging/headers" -w "$nl%{http_code}" "$target$2" </dev/null ||
    { said=${said%%"$nl"*}; return 1; }
  # the last request of a multipart upload can fail with status 200
  case ${said##*"$nl"}:$(xml_field Code) in 2??:) return 0 ;; esac
  said="HTTP ${said##*"$nl"} $(xml_field Code): $(xml_field Message)"
  return 1
}

xml_field() { sed -n "s,.*<$1>\([^<]*\)</$1>.*,\1,p" "$staging/answer" | head -c 1000; }
