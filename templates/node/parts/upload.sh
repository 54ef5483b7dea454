# Uses: lock timers backup

# S3 allows 10,000 parts. Only one of them is on the disk at a time.
PART_MIB=64
# The directory with the bucket's settings, and its URL, after `begin_upload`.
BUCKET_SETTINGS='' BUCKET_URL=''
# For `end_upload`: the time of the newest snapshot in the bucket.
UPLOADED_AT=0

# DIRECTORY/NAME: uploads the verified snapshots that are not in the bucket yet, newest first. systemd repeats this until it succeeds.
do_upload_backups() {
  local own sent kept file target
  [ $# = 1 ] || usage
  [ -f "$BUCKET/url" ] || return 0
  read_upload
  UPLOADED_AT=${Uploaded:-0}
  AT_EXIT=end_upload
  begin_upload "$BUCKET"
  # the snapshots may need its keys
  send_directory || fail "$Said"
  own=$1 sent=$(cat -- "$STATE/uploaded" 2>/dev/null) kept=
  set --
  for file in "$ROOT$own"-????-??-??T??????Z.db; do [ ! -f "$file" ] || set -- "$file" "$@"; done
  for file; do
    target=$BUCKET_URL/snapshots/${file##*/}.age
    case $NL$sent$NL in
      *"$NL$target$NL"*) ;;
      *) send_file encrypt "$file" "$target" && printf '%s\n' "$target" >>"$STATE/uploaded" || fail "$Said" ;;
    esac
    [ -n "$kept" ] || UPLOADED_AT=$(stat -c %Y -- "$file")
    kept=$kept$target$NL
  done
  put "$STATE/uploaded" "$kept"
}

end_upload() {
  local upload_problem
  upload_problem=
  [ "$EXIT_STATUS" = 0 ] || upload_problem=$(one_line "${FAILURE:-it was interrupted}")
  put "$STATE/upload" "$UPLOADED_AT$TAB$upload_problem"
  write_metrics
}

# NAME encrypt|cat; on standard input a tar with the settings, and the content as `data`.
do_upload() {
  [ $# = 2 ] || usage
  begin_upload
  send_file "$2" "$STAGING/data" "$BUCKET_URL/$1" || fail "$Said"
}

# NAME: like `upload`, but prints `exists` instead of replacing an object. That needs no right to read.
do_upload_once() {
  local target
  [ $# = 1 ] || usage
  begin_upload
  target=$BUCKET_URL/$1
  echo 'header = "If-None-Match: *"' >>"$BUCKET_SETTINGS/curlrc"
  request PUT "$target" "$STAGING/data" || case $Said in
    'HTTP 412 '*) echo exists ;;
    *) fail "$target cannot be uploaded: $Said" ;;
  esac
}

# TIME GENERATION MISSING [NAME ERROR]: records a copy of the cluster directory that is in the bucket. With a name, its upload has
# failed, and this node repeats it; on standard input a tar with its encrypted files.
do_note_directory() {
  local record
  [ $# -ge 3 ] || usage
  make_state
  record=$1$TAB$2$TAB$3
  if [ $# = 3 ]; then
    put "$STATE/directory" "$record" && try rm -rf -- "$STATE/pending" || fail "$(describe_error 'the upload cannot be recorded' "$STATE")"
    return
  fi
  STAGING=$STATE/snapshots/upload-$$
  try mkdir -p -- "$STAGING" && try tar -x -C "$STAGING" && put "$STAGING/record" "$record" && put "$STAGING/name" "$4" &&
    put "$STAGING/problem" "$5" && try sync -- "$STAGING"/* && try rm -rf -- "$STATE/pending" && try rename "$STAGING" "$STATE/pending" ||
    fail "$(describe_error 'the cluster directory cannot be kept' "$STATE")"
  ! find_tool systemd-run || start_upload bootstrap-upload-directory "$STATE/node.sh" upload-directory
}

do_upload_directory() {
  [ -f "$BUCKET/url" ] || return 0
  begin_upload "$BUCKET"
  send_directory || fail "$Said"
}

# Uploads the pending copy of the cluster directory. Other nodes do that too, and a bucket may accept each name only once.
send_directory() {
  local record name ending target error
  record=$(cat -- "$STATE/pending/record" 2>/dev/null) && read -r name <"$STATE/pending/name" || return 0
  name=directory-copy$(od -An -N 4 -tx4 /dev/urandom | tr -d ' ')-${name#directory-}
  for ending in identity.age tar.gz.age; do
    target=$BUCKET_URL/directories/$name.$ending
    [ ! -f "$STATE/pending/$ending" ] || send_file cat "$STATE/pending/$ending" "$target" || {
      error=$Said
      put "$STATE/pending/problem" "$(one_line "$error")"
      Said=$error
      return 1
    }
  done
  # a newer copy may have arrived in the meantime
  [ "$record" = "$(cat -- "$STATE/pending/record" 2>/dev/null)" ] || { Said='the cluster directory has changed'; return 1; }
  put "$STATE/directory" "$record" && try rm -rf -- "$STATE/pending"
}

# [SETTINGS]: by default, they are read from standard input.
begin_upload() {
  local program
  PATH=$ROOT/usr/local/bin:$PATH # for a newer curl: Red Hat's sudo leaves this directory out
  for program in age curl; do find_program "$program" || { FAILURE="$program is not installed"; refuse "$FAILURE"; }; done
  case $(curl --version) in
    'curl 7.'[0-7]?.* | 'curl 7.8'[0-6].*) fail 'its curl cannot upload to S3: install 7.87 or later, for example in /usr/local/bin' ;;
  esac
  make_state
  STAGING=$STATE/snapshots/upload-$$
  BUCKET_SETTINGS=${1:-$STAGING}
  try mkdir -p -- "$STAGING" && { [ $# = 1 ] || try tar -x -C "$STAGING"; } || fail "$(describe_error 'nothing can be uploaded' "$STATE")"
  read -r BUCKET_URL <"$BUCKET_SETTINGS/url"
}

encrypt() { age -R "$BUCKET_SETTINGS/recipients.txt" "$1"; }

# FILTER FILE URL: uploads the output of the filter. The object appears only when it is complete.
send_file() {
  Said=$({ "$1" "$2" 2>"$STAGING/error" && : >"$STAGING/complete"; } | send_parts "$3")
}

# URL: prints the error.
send_parts() {
  upload_parts "$1" && return
  printf '%s' "$1 cannot be uploaded: $Said"
  [ -z "$Upload_id" ] || request DELETE "$1?uploadId=$Upload_id" "$STAGING/empty"
  return 1
}

# URL: returns $Upload_id if it has begun a multipart upload.
upload_parts() {
  local parts number
  Upload_id='' parts='' number=0
  : >"$STAGING/empty"
  next_part || return 1
  if [ -n "$Is_last" ]; then
    request PUT "$1" "$STAGING/part"
    return
  fi
  request POST "$1?uploads=" "$STAGING/empty" || return 1
  Upload_id=$(xml_field UploadId | sed 's/+/%2B/g; s/=/%3D/g; s,/,%2F,g')
  while [ -s "$STAGING/part" ]; do
    number=$((number + 1))
    request PUT "$1?partNumber=$number&uploadId=$Upload_id" "$STAGING/part" || return 1
    parts="$parts<Part><PartNumber>$number</PartNumber><ETag>$(tr -d '\r' <"$STAGING/headers" | sed -n 's/^etag: *//Ip' | tail -n 1)</ETag></Part>"
    [ -z "$Is_last" ] || break
    next_part || return 1
  done
  write "$STAGING/part" "<CompleteMultipartUpload>$parts</CompleteMultipartUpload>" && request POST "$1?uploadId=$Upload_id" "$STAGING/part"
}

# Reads the next part from standard input. Returns $Is_last.
next_part() {
  Is_last=
  try dd of="$STAGING/part" bs=1M count="$PART_MIB" iflag=fullblock status=none || return 1
  [ "$(stat -c %s -- "$STAGING/part")" -lt $((PART_MIB * 1048576)) ] || return 0
  Is_last=yes
  rm -- "$STAGING/complete" 2>/dev/null || { Said=$(head -n 1 "$STAGING/error"); return 1; }
}

# METHOD URL BODY. The server compares the body with its SHA-256. Buckets with Object Lock also require the MD5.
request() {
  local sha md5 ca byte
  sha=$(sha256sum <"$3") md5='' ca=
  for byte in $(md5sum <"$3" 2>/dev/null | sed 's/ .*//; s/../0x& /g'); do md5=$md5$(printf '\\0%o' "$byte"); done
  [ ! -f "$BUCKET_SETTINGS/ca.crt" ] || ca=$BUCKET_SETTINGS/ca.crt
  : >"$STAGING/answer"
  try curl -q -gsS -K "$BUCKET_SETTINGS/curlrc" -K "$BUCKET_SETTINGS/login" ${ca:+--cacert "$ca"} --retry 3 --connect-timeout 20 \
    --speed-limit 1 --speed-time 120 -X "$1" -T "$3" -H "x-amz-content-sha256: ${sha%% *}" \
    -H "Content-MD5: $(printf '%b' "$md5" | base64)" -o "$STAGING/answer" -D "$STAGING/headers" -w "$NL%{http_code}" "$2" </dev/null ||
    { Said=${Said%%"$NL"*}; return 1; }
  # the last request of a multipart upload can fail with status 200
  case ${Said##*"$NL"}:$(xml_field Code) in 2??:) return 0 ;; esac
  Said="HTTP ${Said##*"$NL"} $(xml_field Code): $(xml_field Message)"
  return 1
}

xml_field() { sed -n "s,.*<$1>\([^<]*\)</$1>.*,\1,p" "$STAGING/answer" | head -c 1000; }
