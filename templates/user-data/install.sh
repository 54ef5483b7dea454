#!/bin/sh
# Installs the files from the user-data at first boot, and again at the next boot if it was interrupted or has failed. Requires a
# POSIX shell, coreutils, gzip and systemd. Deletes /etc/bootstrap at the end.

# User-data omits the lines that end with `# if FEATURE` if the machine does not use that feature, functions that no remaining line
# calls, and paragraphs of comments like this one. Only the packed form has `$root` (src/publish/user-data/scripts.ts).
#
# /etc/bootstrap (mode 0700) is created by the user-data and deleted at the end:
#   install.sh   this script
#   settings     the variables for this machine
#   files/<path> the files of the node
#   list         their modes and owners, in the order of installation
#   payload      instead of these two, in packed user-data (src/publish/user-data/payload.ts)
#   text         the start of the payload, if that makes the user-data fit
#   fetch.sh     instead of a payload that has to be downloaded
#   bundle.sh    for machines without internet access
#   packages.sh  installs spec.packages
#   ufw.sh       opens the firewall that the file of --merge sets up
#   root/<path>  files that are not part of the revision
# shellcheck source-path=SCRIPTDIR source-path=SCRIPTDIR/../node

set -eu
umask 077
export LC_ALL=C PATH="${PATH:+$PATH:}/usr/sbin:/usr/bin:/sbin:/bin"

# shellcheck source=../node/machine.sh source-path=SCRIPTDIR
. "${0%/*}/../node/machine.sh"
here=$root/etc/bootstrap
state=$root/var/lib/bootstrap
work=$state/revisions/.staging-user-data
retry=$root/var/lib/cloud/scripts/per-boot/bootstrap
tab=$(printf '\t')
what='the installation cannot start'

# Also writes to the console, which may be the only output of a machine that does not start correctly.
say() {
  echo "bootstrap: $*" >&2
  [ "$root" ] || { echo "bootstrap: $*" >/dev/console; } 2>/dev/null || :
}

fail() {
  what=
  say "$*"
  exit 1
}

fail_unchanged() { fail "$*; nothing was changed"; }

# shellcheck disable=SC2317,SC2329 # a trap calls it
on_exit() {
  status=$?
  release_lock || :
  [ "$status" = 0 ] || [ ! "$what" ] || say "$what; the next boot retries, or run \`sh $here/install.sh\`"
  exit "$status"
}
trap on_exit EXIT
trap 'what=interrupted;exit 143' HUP INT TERM

systemd() {
  # never the systemctl of the machine that runs the test
  [ ! "$root" ] || { [ ! -x "$root/usr/bin/systemctl" ] || "$root/usr/bin/systemctl" "$@"; return; } # if tests
  systemctl "$@"
}

# The clock may change.
time_since_boot() { cut -d. -f1 /proc/uptime; }

# The lock file is the same as that of `bootstrap apply`.
has_lock() { grep -q ^user-data "$state/lock" 2>/dev/null; }
release_lock() { ! has_lock || rm -f "$state/lock"; }

# Waits for other processes that change this machine: an `apply` may be faster than the user-data.
wait_for_lock() {
  told=
  while [ -f "$state/lock" ] && IFS=$tab read -r token since of end who <"$state/lock" &&
    [ "$token" != user-data ] && [ "$of" = "$boot" ] && [ "$end" -gt "$(time_since_boot)" ]; do
    [ "$told" ] || say "waiting for ${who#*"$tab"}, since $since"
    told=1
    sleep 2
  done
}

# Renames the lock into place and reads it again: if two processes do this at the same time, the last one holds the lock.
lock() {
  wait_for_lock
  printf 'user-data\t%s\t%s\t%s\t300\tits user-data\n' "$(date -u +%Y-%m-%dT%H:%M:%SZ)" "$boot" \
    $(($(time_since_boot) + 300)) >"$state/.lock.user-data"
  mv -fT "$state/.lock.user-data" "$state/lock"
  has_lock || lock
}

has_sum() {
  sum=$(sha256sum <"$1")
  [ "${sum%% *}" = "$2" ]
}

take_bytes() { [ "$1" = 0 ] || dd bs="$1" count=1 iflag=fullblock status=none; }

pem() {
  echo "-----BEGIN $1-----"
  base64 -w 64
  echo "-----END $1-----"
}

# Unpacks the payload: list and files/<path>.
read_payload() {
  gzip -dc "$here/payload" >all
  cat "$here/text" all >list # if plain-text
  mv list all # if plain-text
  sed '/^end$/q' all >list
  tail -c +$(($(wc -c <list) + 1)) all | {
    while IFS=$tab read -r op one two _ path <&3; do
      case $op in
        der) tail -c "$one" all >der; exec 4<der; rm der ;;
        keys) tail -c "$one" all >der; exec 5<der; rm der ;;
        f)
          out=files$path
          mkdir -p "${out%/*}"
          : >"$out" ;;
        text) take_bytes "$one" >>"$out" ;;
        key) take_bytes "$one" <&5 | pem "$two" >>"$out" ;;
        pem) take_bytes "$one" <&4 | pem "$two" >>"$out" ;;
        part) take_bytes "$one" <&4 | pem "$two" >>part ;;
        data) take_bytes "$one" <&4 | pem "$two" >>part; base64 -w 0 part >>"$out"; rm part ;;
      esac
    done
  } 3<list
}

# Copies the files into the new revision, writes its index, and verifies their checksum.
unpack_files() {
  what='the payload cannot be unpacked; nothing was changed'
  read_payload # if payload
  cp -R "$here/list" "$here/files" . # if files
  cp list all
  while IFS=$tab read -r op mode owner kind path; do
    case $op in
      d) printf 'd\t-\t%s\t%s\t-\t%s\n' "$mode" "$owner" "$kind" ;;
      f)
        cat "files$path" >>all
        sum=$(sha256sum <"files$path")
        printf 'f\t%s\t%s\t%s\t%s\t%s\n' "${sum%% *}" "$mode" "$owner" "$kind" "$path" ;;
      *) [ "$op" != end ] || echo end ;;
    esac
  done <list >index
  has_sum all "$sha256" || fail_unchanged 'the payload is damaged' # if payload
  has_sum all "$sha256" || fail_unchanged 'the files in the user-data are damaged or were edited: generate it again' # if files
  rm all
}

# If the UID of etcd belongs to a different user, that user could read all data of the cluster.
check_user() {
  [ -f files/etc/sysusers.d/etcd.conf ] && [ ! "$root" ] || return 0
  read -r op name uid who <files/etc/sysusers.d/etcd.conf
  : >owner
  chown "$uid" owner
  who=$(stat -c %U owner)
  rm owner
  case $who in "$name" | UNKNOWN) ;; *) fail_unchanged "UID $uid belongs to $who, who could read the etcd data; see docs/guides/hardening.md to change the UID" ;; esac
}

etcd_flag() { tr -d '"' <files/etc/kubernetes/manifests/etcd.yaml | sed -n "s/.* --$1=//p"; }

# User-data that joins etcd works only once. A second machine would become the voting member of the first one, without its log, and
# could make the others lose acknowledged writes. Only reads; without curl or a response, the installation continues.
check_learner() {
  [ ! -d "$root$etcd/member" ] || return 0
  for peer in $(etcd_flag initial-cluster | tr , ' '); do
    # the peer port offers HTTP/2, but does not serve this path with it
    curl -gsf -m 5 --no-alpn --noproxy '*' --cacert "files$(etcd_flag peer-trusted-ca-file)" --cert "files$(etcd_flag peer-cert-file)" \
      --key "files$(etcd_flag peer-key-file)" "${peer#*=}/members" || :
  done >members
  [ ! -s members ] || tr '{' '\n' <members | grep -F "$(etcd_flag initial-advertise-peer-urls | cut -d, -f1)" | grep -q 'isLearner.:true' ||
    fail_unchanged "etcd has no learner for this machine: run \`bootstrap nodes replace $(etcd_flag name) --user-data\`"
  rm members
}

# Installs the files in the order of the list: certificates and configuration first, manifests last. Each file gets its name only
# when it is complete and has its permissions, so that no process ever reads an incomplete one.
place_files() {
  what='not all files were installed'
  while IFS=$tab read -r op mode owner kind path; do
    [ "$op" != d ] || path=$kind
    case $op in d | f) ;; *) continue ;; esac
    at=$root$path
    (umask 022 && mkdir -p "${at%/*}")
    if [ "$op" = d ]; then
      [ -d "$at" ] || mkdir "$at"
    else
      new=${at%/*}/.${at##*/}.bootstrap-new
      cp "files$path" "$new"
      at=$new
    fi
    [ "$root" ] || chown "$owner" "$at"
    chmod "$mode" "$at"
    [ "$op" = d ] && continue
    sync "$at"
    mv -fT "$at" "$root$path"
  done <list
  # etcd works without a user name, too
  users=/etc/sysusers.d/etcd.conf # if etcd-user
  [ "$root" ] || [ ! -f $users ] || systemd-sysusers $users || : # if etcd-user
  sync
}

# Hetzner attaches a private network while the machine boots, and cloud-init can miss its interface. systemd-networkd uses the first
# file that matches, so this one applies only to an interface without other settings, whenever that appears.
add_dhcp_fallback() {
  mkdir -p "$root/etc/systemd/network"
  printf '%s\n' '[Match]' Driver=virtio_net 'Name=!eth0' '[Link]' RequiredForOnline=no \
    '[Network]' DHCP=ipv4 KeepConfiguration=static '[DHCPv4]' UseMTU=yes UseDNS=no RouteMetric=2048 \
    >"$root/etc/systemd/network/zz-bootstrap.network"
  # the command would start systemd-networkd on an image that does not use it
  [ "$root" ] || ! systemd -q is-active systemd-networkd.service || networkctl reload
}

# The cloud controller of AWS finds the machine by this ID, whatever its host name is.
save_provider_id() {
  provider_id=$(cloud-init query --format 'aws:///{{v1.availability_zone}}/{{v1.instance_id}}') || :
  case $provider_id in
    */i-*) echo "PROVIDER_ID=$provider_id" >"$root/var/lib/kubelet/provider-id.env" ;;
    *) say 'cloud-init reports no EC2 instance ID, so the cloud controller may not find this machine' ;;
  esac
}

# Afterwards plan, apply and rollback know the files of this machine.
record_revision() {
  what='the revision cannot be recorded'
  printf '%s\t%s\tuser-data\n' "$digest" "$(date -u +%Y-%m-%dT%H:%M:%SZ)" >meta
  rm -rf list "$state/revisions/1"
  mv -T "$work" "$state/revisions/1"
  for name in last-known-good current; do
    echo 1 >"$state/.$name.new"
    sync
    mv -fT "$state/.$name.new" "$state/$name"
  done
  sync
}

# Deletes secrets first. The per-boot script comes last, because it would resume an interrupted deletion.
delete_user_data() {
  what="$here cannot be deleted"
  release_lock
  rm -rf "$here/files" # if files
  rm -f "$here/text" # if plain-text
  rm -f "$here/key" # if fetch
  rm -rf "$work" "$here/payload" "$here" "$retry"
}

wait_for_secrets() {
  systemd disable kubelet.service
  delete_user_data
  say "the kubelet waits for the secrets: run \`bootstrap apply\`"
  exit 0
}

[ -f "$here/settings" ] || {
  delete_user_data
  exit 0
}
# shellcheck source=settings.sh
. "$here/settings"
read -r boot </proc/sys/kernel/random/boot_id
# cloud-init runs this only once, so a per-boot script repeats it after an interruption
[ ! -d "${retry%/*}" ] || ln -sf "$here/install.sh" "$retry"
wait_for_lock
if [ ! -f "$state/current" ]; then
  # with expired certificates, neither etcd nor `check_learner` could see that this machine's member exists already
  [ "$(date +%s)" -lt "$expires" ] || fail_unchanged "this user-data has expired: generate it again" # if expires
  # after an interrupted run, the data may come from a kubelet that the image has started
  [ -f "$here/begun" ] || [ ! -d "$root$etcd/member" ] ||
    fail_unchanged "$etcd already contains etcd data: run \`bootstrap apply\`"
  : >"$here/begun"
  # shellcheck disable=SC2086 # words
  cause=$(load_bridge_filter $prepare 2>&1) || fail "$cause; the next boot retries"
  (umask 022 && add_dhcp_fallback) || say 'the private network may get no address' # if late-network
  (umask 022 && sh "$here/ufw.sh") || say 'ufw has rejected a rule, and may block the cluster' # if ufw
  cause=$(sh "$here/admission.sh" 2>&1) || fail "$cause; the next boot retries" # if admission
  # shellcheck source=fetch.sh
  [ "${secrets:-}" != fetch ] || . "$here/fetch.sh" # if fetch
  # shellcheck source=packages.sh
  [ ! -f "$here/packages.sh" ] || . "$here/packages.sh" # if packages
fi
mkdir -p "$state/revisions"
chmod 700 "$state"
lock
if [ -f "$state/current" ]; then
  read -r number <"$state/current"
  IFS=$tab read -r found at who <"$state/revisions/$number/meta"
  [ "$found" = "$digest" ] || {
    delete_user_data
    fail_unchanged "this machine already has revision $number, installed at $at by $who"
  }
else
  [ ! -d "$state/transaction" ] || fail_unchanged "a revision installed by \`bootstrap apply\` is not confirmed yet"
  # shellcheck source=bundle.sh
  [ ! -f "$here/bundle.sh" ] || . "$here/bundle.sh" # if bundle
  case $(systemd show -p LoadState kubelet.service) in
    *not-found)
      gzip -dc "$here/payload" | grep -aq '/system/kubelet.service$' || # if unit payload
        grep -q '/system/kubelet.service$' "$here/text" || # if unit plain-text
        grep -q '/system/kubelet.service$' "$here/list" || # if unit files
        fail_unchanged 'kubelet.service not found: install the kubelet in the image' ;;
    *) systemd stop kubelet.service ;;
  esac
  rm -rf "$work"
  mkdir "$work"
  cd "$work"
  unpack_files
  check_user # if etcd-user
  openssl version 2>&1 | grep -q '^OpenSSL [3-9]' || fail_unchanged 'spec.pki.extendOnNodes needs OpenSSL 3: install it in the image' # if extension
  { curl -V && openssl version; } >/dev/null || fail_unchanged 'curl or openssl not found: install it in the image' # if upkeep
  check_learner # if learner
  place_files
  save_provider_id # if provider-id
  # shellcheck disable=SC2086 # words
  { prepare_machine $prepare || :; } 2>&1 | while read -r line; do say "$line"; done
  # shellcheck disable=SC2086 # words
  [ ! "${restart:-}" ] || { systemd daemon-reload && systemd restart $restart; } || say "$restart cannot be restarted" # if restart
  [ ! -d "$here/root" ] || cp -R "$here/root/." "$root/"
  [ "${secrets:-}" != none ] || wait_for_secrets # if no-secrets
  record_revision
fi
what='the kubelet cannot be started'
# only with SELinux
[ "$root" ] || restorecon -RF /etc/kubernetes /var/lib/kubelet "$state" 2>/dev/null || :
systemd daemon-reload
systemd enable kubelet.service
# --no-block, because units that the kubelet waits for may wait for this script (cloud-final.service has no timeout)
systemd restart --no-block kubelet.service
delete_user_data
say 'all files are installed, the kubelet is starting'
exit 0
