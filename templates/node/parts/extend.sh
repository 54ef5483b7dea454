# Uses: lock

# With spec.pki.extendOnNodes, a timer runs a copy of the script with only this verb (src/render/credentials/extension.ts).

# The arguments; the path of the current CA without its extension, its end, and whether it has signed; the end of the wait for the lock.
VALIDITY='' MARGIN='' CA='' CA_END='' IS_CA_TESTED='' GIVE_UP_AT=''
# From the unit: the arguments of `renew_loopback`.
API_SERVERS=${API_SERVERS:-}

# VALIDITY MARGIN KEY FILE… [KEY FILE…]…: makes each certificate that expires within MARGIN seconds valid for VALIDITY seconds from now.
# KEY belongs to the CA of the files after it. All paths are below /etc/kubernetes.
# Each run signs with each key, so that a fault shows long before one is due.
do_extend() {
  local problem file
  [ $# -ge 3 ] && is_number "$1" && is_number "$2" || usage
  VALIDITY=$1 MARGIN=$2 problem=''
  shift 2
  # `try_extension` has just run this
  ! rm -- "$ROOT/run/bootstrap-extension-tried" 2>/dev/null || return 0
  make_state
  try mktemp -d || fail "$Said"
  STAGING=$Said
  cd "$STAGING" || exit 1
  for file; do
    file=/etc/kubernetes/$file
    case $file in *.key) CA=$ROOT${file%.key} CA_END='' && continue ;; esac
    extend_file "$ROOT$file" || { say "$file: $Said" && problem=${problem:-$file: $Said}; }
  done
  # shellcheck disable=SC2086 # words
  [ -z "$API_SERVERS" ] || renew_loopback $API_SERVERS || { say "$Said" && problem=${problem:-$Said}; }
  problem=$(one_line "$problem")
  [ "$(cat -- "$STATE/extension" 2>/dev/null)" = "$problem" ] || put "$STATE/extension" "$problem" || fail "$Said"
  [ -z "$problem" ] || exit 1
}

# FILE: a certificate next to its key, or a kubeconfig with both. Sets $Said if it fails.
extend_file() {
  local today new_end is_due old_sum
  if [ -z "$CA_END" ]; then
    case $(openssl version 2>&1) in 'OpenSSL '[3-9]*) ;; *) Said='OpenSSL 3 or later is not installed' && return 1 ;; esac
    read_dates "$CA.crt" || { Said="$(shown "$CA").crt is missing or damaged" && return 1; }
    CA_END=$Ends IS_CA_TESTED=
  fi
  try cp -T -- "$1" old || return 1
  case $1 in *.conf) print_embedded certificate old >old.crt ;; *) cat old >old.crt ;; esac
  read_dates old.crt || { Said='is damaged' && return 1; }
  today=$(date +%s)
  new_end=$((today + VALIDITY)) is_due=yes
  [ "$new_end" -le "$CA_END" ] || new_end=$CA_END
  [ $((Ends - today)) -lt "$MARGIN" ] && [ "$new_end" -gt "$Ends" ] || new_end=$Ends is_due=
  [ -n "$is_due" ] || [ -z "$IS_CA_TESTED" ] || return 0

  # name constraints (47 to 53) are checked after the signature, and more strictly than by Kubernetes
  if ! try openssl verify -no_check_time -partial_chain -trusted "$CA.crt" old.crt &&
    ! printf '%s\n' "$Said" | grep -qE '^error (4[789]|5[123]) at'; then
    Said="was not issued by $(shown "$CA").crt ($(printf '%s\n' "$Said" | sed -n '/^error [0-9]* at/{s/.*: //p;q;}')); deliver the node's files again"
    # while a command changes the node, it can have the signer of one phase of a rotation and a certificate of another
    [ -z "$is_due" ] && read_lock && [ "$LOCK_LEFT" -gt 0 ]
    return
  fi
  IS_CA_TESTED=yes
  # copies of a certificate stay equal
  old_sum=$(sha256sum <old | cut -c -64)
  [ -f "$old_sum-$is_due" ] || sign_again "$1" "$old_sum-$is_due" "$Begins" "$new_end" || return 1
  [ -z "$is_due" ] || ! await_node "$1" || install_extended "$1" "$old_sum-$is_due" "$old_sum" "$new_end"
}

# certificate|key KUBECONFIG
print_embedded() { sed -n "s/^ *client-$1-data: \"\{0,1\}\([A-Za-z0-9+/=]*\).*/\1/p" "$2" | base64 -d; }

# CERTIFICATE: returns $Begins and $Ends, in seconds since 1970.
read_dates() {
  try openssl x509 -in "$1" -noout -dates || return 1
  Begins=${Said%%"$NL"*}
  Begins=$(date -d "${Begins#*=}" +%s) && Ends=$(date -d "${Said##*=}" +%s)
}

print_identity() { openssl x509 -in "$1" -noout -pubkey -subject -issuer -startdate -ext subjectAltName,extendedKeyUsage,nsComment; }

# FILE NEW START END: writes its new content. The start of the certificate is kept, so it is valid whenever the old one was, whatever the
# clock says. Before OpenSSL 3.4, only `ca` can set the start.
sign_again() {
  local key_id
  # an identifier that the CA lacks would be replaced by its serial number, which changes when the CA is renewed
  key_id=none
  [ -z "$(openssl x509 -in old.crt -noout -ext authorityKeyIdentifier 2>/dev/null | tail -n +2)" ] || key_id=keyid
  : >index
  printf '%s\n' '[ca]' default_ca=node '[node]' database=index rand_serial=yes new_certs_dir=. default_md=default copy_extensions=copyall policy=any \
    x509_extensions=added '[any]' commonName=optional '[added]' subjectKeyIdentifier=none "authorityKeyIdentifier=$key_id" >config

  Said=$({
    case $1 in *.conf) print_embedded key old ;; *) cat -- "${1%.crt}.key" ;; esac |
      openssl x509 -x509toreq -in old.crt -signkey /dev/stdin -copy_extensions copyall -out request &&
      openssl ca -config config -batch -notext -preserveDN -cert "$CA.crt" -keyfile "$CA.key" -in request -out new.crt \
        -startdate "$(date -u -d "@$3" +%Y%m%d%H%M%SZ)" -enddate "$(date -u -d "@$4" +%Y%m%d%H%M%SZ)"
  } 2>&1) || {
    Said="cannot be signed with $(shown "$CA").key: $(printf '%s\n' "$Said" | grep -v '^Using conf' | head -n 1)"
    return 1
  }
  [ "$(print_identity new.crt | sort)" = "$(print_identity old.crt | sort)" ] || { Said='does not match its key'; return 1; }

  case $1 in
    *.conf) sed "s|\(client-certificate-data: \"\{0,1\}\)[A-Za-z0-9+/=]*|\1$(base64 -w 0 new.crt)|" old ;;
    *) cat new.crt ;;
  esac >new || { Said='its new content cannot be written'; return 1; }
  try mv -- new "$2"
}

# FILE: fails if a command keeps the node locked. The next run of the timer tries again.
await_node() {
  [ -z "$HELD" ] || return 0
  now
  GIVE_UP_AT=${GIVE_UP_AT:-$((Uptime + 30 * ${BOOTSTRAP_TIMEOUT_FACTOR:-1}))}
  [ -z "$ROOT" ] || GIVE_UP_AT=0
  while :; do
    # `do_lock` waits for the process that holds `busy`, so that comes first
    if take "$STATE/busy"; then
      HELD=busy
      read_lock && [ "$LOCK_LEFT" -gt 0 ] || return 0
      release busy
    fi
    now
    [ "$Uptime" -lt "$GIVE_UP_AT" ] || { say "$(shown "$1"): not extended yet, because the node is being changed"; return 1; }
    sleep 1
  done
}

# FILE NEW OLD_SHA256 END. The record comes first, so that an extended file is never taken for drift.
install_extended() {
  local file old_sum new_sum record earlier later path
  file=${1#"$ROOT"} old_sum=$3
  new_sum=$(sha256sum <"$2" | cut -c -64)
  record=$old_sum$TAB$new_sum$TAB$file
  [ ! -f "$STATE/extended" ] || while IFS=$TAB read -r earlier later path; do
    if [ "$path" = "$file" ]; then
      # only the files of revisions are compared with it
      [ "$later" = "$old_sum" ] && grep -qs "$earlier" "$STATE"/revisions/*/index || continue
      record=$record$NL$earlier$TAB$new_sum$TAB$path
    fi
    record=$record$NL$earlier$TAB$later$TAB$path
  done <"$STATE/extended"

  set_hidden "$1"
  put "$STATE/extended" "$record" && try cp -pT -- "$1" "$Hidden" && try cp -T -- "$2" "$Hidden" && try sync -- "$Hidden" ||
    { rm -f -- "$Hidden"; return 1; }
  # a copy by hand takes no lock, and may have replaced the certificate and its key since they were read
  [ "$(sha256sum <"$1")" = "$old_sum  -" ] || { rm -f -- "$Hidden"; return 0; }
  try rename "$Hidden" "$1" && say "$file: extended until $(date -u -d "@$4" +%Y-%m-%dT%H:%M:%SZ)"
}

# POSITION COUNT OWN [OTHER…]: the position of this node among the control-plane nodes, and their API servers as HOST:PORT.
# kube-apiserver issues the certificate for its requests to itself only at its start, and fails when that expires. It is restarted after two
# thirds of that time (src/health/certificates/loopback.ts).
renew_loopback() {
  local today turn own other process
  today=$(date +%s)
  # each node has its own hours, with one hour between them for clocks that differ
  turn=$((today / 3600 % (2 * $2) - 2 * $1)) own=$3
  shift 3
  timeout 10 openssl s_client -connect "$own" -servername apiserver-loopback-client </dev/null >loopback 2>&1
  grep -q '^subject=.*apiserver-loopback-client' loopback && read_dates loopback || return 0
  [ "$today" -ge $((Ends - (Ends - Begins) / 3)) ] || return 0

  # an API server is ready only if its etcd has a quorum. In the last two weeks that must do: another node may have left, or moved
  [ $# = 0 ] || [ "$today" -lt $((Ends - 14 * 86400)) ] || set -- "$own"
  for other; do
    printf 'GET /readyz HTTP/1.0\r\n\r\n' | timeout 10 openssl s_client -quiet -connect "$other" \
      -cert "$ROOT/etc/kubernetes/pki/kubelet/client.crt" -key "$ROOT/etc/kubernetes/pki/kubelet/client.key" 2>/dev/null |
      grep -q '^HTTP/1.[01] 200' && continue
    Said="kube-apiserver must restart before $(date -u -d "@$Ends" +%F), but the one at $other is not ready"
    return 1
  done
  { [ $# = 0 ] || [ "$turn" = 0 ]; } && await_node "$ROOT/etc/kubernetes/manifests/kube-apiserver.yaml" || return 0

  # pods of other clusters' API servers have their own network
  for process in "$ROOT"/proc/[0-9]*; do
    grep -qsx kube-apiserver "$process/comm" && [ "$(readlink "$process/ns/net")" = "$(readlink /proc/self/ns/net)" ] || continue
    say 'restarting kube-apiserver, which renews its loopback certificate'
    try kill -TERM "${process##*/}" || return 1
  done
}
