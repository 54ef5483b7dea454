# The part of install.sh for user-data without secrets: downloads the payload to $here, or leaves the machine unchanged.
# Also requires curl and openssl. /etc/bootstrap additionally contains:
#   fetch        configuration for `curl -K` with the URL, which may be presigned and must not appear in the arguments
#   key          the key for openssl
# Nothing is written to other directories.

# BOOTSTRAP_FETCH_FOR, _STALL, _PAUSE: seconds, for tests.
# shellcheck shell=sh

for tool in curl openssl; do
  command -v $tool >/dev/null || fail_unchanged "$tool not found: install it in the image"
done

file=$here/encrypted
what="cannot download the payload from $(sed 's,^[^/]*//\([^/?"]*\).*,\1,' "$here/fetch")"

# curl also succeeds for an incomplete download without a Content-Length, and for the page of a captive portal.
fetched() {
  [ ! -f "$file" ] || ! has_sum "$file" "$encrypted" || return 0
  rm -f "$file"
  left=$((end - $(time_since_boot)))
  [ $left -gt 0 ] || left=1
  curl -gfsSL --connect-timeout 10 -Y 1 -y "${BOOTSTRAP_FETCH_STALL:-20}" -m $left \
    -K "$here/fetch" -o "$file" 2>"$here/said" && code=0 || code=$?
  why=$(grep -m 1 '^curl: ' "$here/said") || why="curl failed with status $code"
  case $code$why in
    0*)
      [ -f "$file" ] || : >"$file"
      ! has_sum "$file" "$encrypted" || return 0
      why="the file has the SHA-256 ${sum%% *}, not $encrypted" ;;
    22*\ 40[034]*) why="$why; check that it is uploaded, and that the URL has not expired" ;;
    60* | 77*) why="$why; check that this machine trusts the CA, and its clock ($(date -u +%Y-%m-%dT%H:%M:%SZ))" ;;
  esac
  return 1
}

# The network may start later, the clock may be wrong, and the payload may not be uploaded yet: S3 returns 403 until then.
end=$(($(time_since_boot) + ${BOOTSTRAP_FETCH_FOR:-600}))
told=
until fetched; do
  [ "$(time_since_boot)" -lt $end ] || fail_unchanged "$what: $why; the next boot retries, or run \`sh $here/install.sh\`"
  [ "$code" = "$told" ] || say "$what: $why; retrying for $((end - $(time_since_boot))) s"
  told=$code
  sleep "${BOOTSTRAP_FETCH_PAUSE:-5}"
done

what='the payload cannot be decrypted'
# openssl only checks the padding, which accepts 1 of 256 wrong keys.
if ! {
  openssl enc -d -aes-256-cbc -pbkdf2 -md sha256 -pass "file:$here/key" -in "$file" -out "$here/payload" &&
    gzip -t <"$here/payload"
} 2>"$here/said"; then
  rm -f "$here/payload"
  fail_unchanged "the file cannot be decrypted with the key in this user-data: $(grep -m 1 . "$here/said")"
fi
