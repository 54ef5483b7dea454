# Uses: lock

# With spec.pki.extendOnNodes, a timer runs a copy of the script with only this verb (src/render/credentials/extension.ts).

# VALIDITY MARGIN KEY FILE… [KEY FILE…]…: makes each certificate that expires within MARGIN seconds valid for VALIDITY seconds from now.
# KEY belongs to the CA of the files after it. All paths are below /etc/kubernetes.
# Each run signs with each key, so that a fault shows long before one is due.
do_extend() {
  [ $# -ge 3 ] && is_number "$1" && is_number "$2" || usage
  validity=$1 margin=$2 problem='' give_up_at='' latest=''
  shift 2
  make_state
  try mktemp -d || fail "$said"
  staging=$said
  cd "$staging" || exit 1
  for file; do
    file=/etc/kubernetes/$file
    case $file in *.key) ca=$root${file%.key} latest='' && continue ;; esac
    extend_file "$root$file" || { say "$file: $said" && problem=${problem:-$file: $said}; }
  done
  problem=$(one_line "$problem")
  [ "$(cat -- "$state/extension" 2>/dev/null)" = "$problem" ] || put "$state/extension" "$problem" || fail "$said"
  [ -z "$problem" ] || exit 1
}

# FILE: a certificate next to its key, or a kubeconfig with both. Sets $said if it fails.
extend_file() {
  if [ -z "$latest" ]; then
    case $(openssl version 2>&1) in 'OpenSSL '[3-9]*) ;; *) said='OpenSSL 3 or later is not installed' && return 1 ;; esac
    read_dates "$ca.crt" || { said="$(shown "$ca").crt is missing or damaged" && return 1; }
    latest=$ends is_tested=
  fi
  try cp -T -- "$1" old || return 1
  case $1 in *.conf) print_embedded certificate old >old.crt ;; *) cat old >old.crt ;; esac
  read_dates old.crt || { said='is damaged' && return 1; }
  today=$(date +%s)
  until=$((today + validity)) is_due=yes
  [ "$until" -le "$latest" ] || until=$latest
  [ $((ends - today)) -lt "$margin" ] && [ "$until" -gt "$ends" ] || until=$ends is_due=
  [ -n "$is_due" ] || [ -z "$is_tested" ] || return 0

  # while the files of a rotation's phase are copied, the node can have the signer of one phase and a certificate of another
  if ! try openssl verify -no_check_time -partial_chain -trusted "$ca.crt" old.crt; then
    said="was not issued by $(shown "$ca").crt; finish the rotation, or deliver the node's files again"
    [ -z "$is_due" ]
    return
  fi
  is_tested=yes
  # copies of a certificate stay equal
  old_sum=$(sha256sum <old | cut -c -64)
  [ -f "$old_sum-$is_due" ] || sign_again "$1" "$old_sum-$is_due" || return 1
  [ -z "$is_due" ] || ! await_node || install_extended "$1" "$old_sum-$is_due"
}

# certificate|key KUBECONFIG
print_embedded() { sed -n "s/^ *client-$1-data: \"\{0,1\}\([A-Za-z0-9+/=]*\).*/\1/p" "$2" | base64 -d; }

# CERTIFICATE: sets $begins and $ends, in seconds since 1970.
read_dates() {
  try openssl x509 -in "$1" -noout -dates || return 1
  begins=${said%%"$nl"*}
  begins=$(date -d "${begins#*=}" +%s) && ends=$(date -d "${said##*=}" +%s)
}

print_identity() { openssl x509 -in "$1" -noout -pubkey -subject -issuer -startdate -ext subjectAltName,extendedKeyUsage,nsComment; }

# FILE NEW: writes its new content. The start of the certificate is kept, so it is valid whenever the old one was, whatever the
# clock says. Before OpenSSL 3.4, only `ca` can set the start.
sign_again() {
  # an identifier that the CA lacks would be replaced by its serial number, which changes when the CA is renewed
  key_id=none
  [ -z "$(openssl x509 -in old.crt -noout -ext authorityKeyIdentifier 2>/dev/null | tail -n +2)" ] || key_id=keyid
  : >index
  printf '%s\n' '[ca]' default_ca=node '[node]' database=index rand_serial=yes new_certs_dir=. default_md=default copy_extensions=copyall policy=any \
    x509_extensions=added '[any]' commonName=optional '[added]' subjectKeyIdentifier=none "authorityKeyIdentifier=$key_id" >config

  said=$({
    case $1 in *.conf) print_embedded key old ;; *) cat -- "${1%.crt}.key" ;; esac |
      openssl x509 -x509toreq -in old.crt -signkey /dev/stdin -copy_extensions copyall -out request &&
      openssl ca -config config -batch -notext -preserveDN -cert "$ca.crt" -keyfile "$ca.key" -in request -out new.crt \
        -startdate "$(date -u -d "@$begins" +%Y%m%d%H%M%SZ)" -enddate "$(date -u -d "@$until" +%Y%m%d%H%M%SZ)"
  } 2>&1) || {
    said="cannot be signed with $(shown "$ca").key: $(printf '%s\n' "$said" | grep -v '^Using conf' | head -n 1)"
    return 1
  }
  [ "$(print_identity new.crt | sort)" = "$(print_identity old.crt | sort)" ] || { said='does not match its key'; return 1; }

  case $1 in
    *.conf) sed "s|\(client-certificate-data: \"\{0,1\}\)[A-Za-z0-9+/=]*|\1$(base64 -w 0 new.crt)|" old ;;
    *) cat new.crt ;;
  esac >new || { said='its new content cannot be written'; return 1; }
  try mv -- new "$2"
}

# Fails if a command keeps the node locked. The next run of the timer tries again.
await_node() {
  [ -z "$held" ] || return 0
  now
  give_up_at=${give_up_at:-$((uptime + 30 * ${BOOTSTRAP_TIMEOUT_FACTOR:-1}))}
  [ -z "$root" ] || give_up_at=0
  while :; do
    # `do_lock` waits for the process that holds `busy`, so that comes first
    if take "$state/busy"; then
      held=busy
      read_lock && [ "$lock_left" -gt 0 ] || return 0
      release busy
    fi
    now
    [ "$uptime" -lt "$give_up_at" ] || { say "$file: not extended yet, because the node is being changed"; return 1; }
    sleep 1
  done
}

# FILE NEW. The record comes first, so that an extended file is never taken for drift.
install_extended() {
  new_sum=$(sha256sum <"$2" | cut -c -64)
  record=$old_sum$tab$new_sum$tab$file
  [ ! -f "$state/extended" ] || while IFS=$tab read -r earlier later path; do
    if [ "$path" = "$file" ]; then
      # only the files of revisions are compared with it
      [ "$later" = "$old_sum" ] && grep -qs "$earlier" "$state"/revisions/*/index || continue
      record=$record$nl$earlier$tab$new_sum$tab$path
    fi
    record=$record$nl$earlier$tab$later$tab$path
  done <"$state/extended"

  set_hidden "$1"
  put "$state/extended" "$record" && try cp -pT -- "$1" "$hidden" && try cp -T -- "$2" "$hidden" && try sync -- "$hidden" ||
    { rm -f -- "$hidden"; return 1; }
  # a recipe takes no lock, and may have replaced the certificate and its key since they were read
  [ "$(sha256sum <"$1")" = "$old_sum  -" ] || { rm -f -- "$hidden"; return 0; }
  try rename "$hidden" "$1" && say "$file: extended until $(date -u -d "@$until" +%Y-%m-%dT%H:%M:%SZ)"
}
