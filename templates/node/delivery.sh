#!/bin/sh
# The part of the recipes in docs/guides/deliver-files.md that runs on a node: sh -s VERB <NAME.script
set -eu
umask 022

# Each of these functions calls its argument for the paths of this node.
# @paths

# The manifests with their checksums, and the cluster's history of CAs and keys.
generations=
# @state

# Kept until the kubelet has restarted, so that a repeated delivery completes an interrupted one.
before_delivery='/var/lib/kubelet/.before-delivery'
# The manifests that a delivery has changed. Kept until their pods were seen ready, so that a repeated delivery waits for them too.
unconfirmed='/var/lib/kubelet/.unconfirmed-pods'
generations_file='/var/lib/bootstrap/generations'

print_file() {
  [ -s "$1" ] || return 0
  content=$(base64 -w0 "$1")
  printf 'file %s %s\n' "$content" "$1"
}

print_certificate() {
  case $1 in
    */pki/for/*) ;;
    */pki/*.crt) print_file "$1" ;;
    */admin.conf) [ ! -f "$1" ] || sed -n 's|.*client-certificate-data: "\{0,1\}\([A-Za-z0-9+/=]*\).*|admin \1|p' "$1" ;;
  esac
}

# The client certificate that the kubelet has requested itself, without the key in the same file.
print_kubelet_identity() {
  set -- '/var/lib/kubelet/pki/kubelet-client-current.pem'
  [ -s "$1" ] || return 0
  content=$(sed -n '/^-----BEGIN CERTIFICATE-----/,/^-----END /p' "$1" | base64 -w0)
  printf 'file %s %s\n' "$content" "$1"
}

print_checksum() { [ ! -s "$1" ] || sha256sum "$1"; }

# PATH SHA256
print_if_different() { [ -f "$1" ] && [ "$(sha256sum <"$1")" = "$2  -" ] || echo "$1"; }

has_pods() {
  for path in /etc/kubernetes/manifests/* /var/lib/kubelet/pods/*; do [ ! -e "$path" ] || return 0; done
  return 1
}

# An installation lists none: its pods start only after other nodes have their files, and perhaps a load balancer.
changed_manifests() {
  [ ! -f "$unconfirmed" ] || cat "$unconfirmed"
  ! has_pods || each_manifest print_if_different
}

# PATH MODE [OWNER]. Paths of root keep their owner: etcd must be able to write its data until it restarts as root.
set_mode() {
  [ -e "$1" ] || return 0
  [ -z "${3:-}" ] || [ "$(stat -L -c %u:%g "$1")" = "$3" ] || chown "$3" "$1"
  [ "$(stat -L -c %a "$1")" = "$2" ] || chmod "$2" "$1"
}

make_directory() { mkdir -p "$1"; }

make_parent() { [ -d "${1%/*}/" ] || mkdir -p "${1%/*}"; }

# Tools keep the mode of a file that they replace, so a new key is never readable by others.
make_private() { [ -e "$1" ] || (umask 077 && : >"$1"); }

# PATH TEXT
write_private() (
  umask 077
  printf '%s\n' "$2" >"$1.new"
  sync "$1.new"
  mv -fT "$1.new" "$1"
)

# As `apply` does, so that older copies of the cluster directory are rejected from now on. The history only grows.
record_generations() {
  recorded=$(cat "$generations_file" 2>/dev/null) || recorded=
  [ -n "$generations" ] && [ "$recorded" != "$generations" ] || return 0
  case $generations in *"$(printf '%s\n' "$recorded" | tail -n 1 | cut -f 1)"*) ;; *) return 0 ;; esac
  [ -d "${generations_file%/*}" ] || { make_parent "${generations_file%/*}" && mkdir -m 700 "${generations_file%/*}"; }
  write_private "$generations_file" "$generations"
}

# Prints the installed settings and certificates for check.sh. The settings can contain secrets.
do_report() {
  each_compared_file print_file
  each_file print_certificate
  echo "clock $(date +%s)"
  print_kubelet_identity
  changed_manifests | sed 's/^/changed /'
  root_dir=$(cat /etc/systemd/system/kubelet.service.d/*.conf 2>/dev/null | sed -n 's/.*--root-dir=\([^" ]*\).*/\1/p' | tail -n 1)
  for pod in /var/lib/kubelet/pods/* ${root_dir:+"$root_dir"/pods/*}; do
    [ ! -d "$pod" ] || echo "pod ${pod##*/}"
  done
}

# After files are copied. A rotation uses only this verb to change a node.
do_modes() {
  each_directory set_mode
  each_file set_mode
  record_generations
}

# Before any file is copied.
do_begin() {
  changed=$(changed_manifests | sort -u)
  [ -z "$changed" ] || { make_parent "$unconfirmed" && write_private "$unconfirmed" "$changed"; }
  do_prepare
}

# The recipes of release 0.6.0 begin with this verb, and confirm no pods.
do_prepare() {
  # the machine was wiped, and may now join another cluster
  [ -s '/var/lib/kubelet/config.yaml' ] || [ -s '/etc/kubernetes/pki/ca-bundle.crt' ] || rm -f "$generations_file"
  each_directory make_directory
  each_file make_parent
  each_private_file make_private
  do_modes
  [ -e "$before_delivery" ] || (umask 077 && each_kubelet_file print_checksum >"$before_delivery")
}

print_path() { echo "$1"; }

# Starts the timer of spec.pki.extendOnNodes. If the field was turned off, deletes the timer and the keys that it needs.
schedule_extension() {
  unit='/etc/systemd/system/bootstrap-extend'
  [ -f "$unit.timer" ] || return 0
  case $(each_file print_path) in
    *"$unit.timer"*)
      systemctl daemon-reload
      systemctl start bootstrap-extend.timer bootstrap-extend.service || { cat '/var/lib/bootstrap/extension' >&2 && exit 1; }
      return ;;
  esac
  systemctl stop bootstrap-extend.timer bootstrap-extend.service || :
  for pki in '/etc/kubernetes/pki' '/var/lib/bootstrap/revisions'/*/files/etc/kubernetes/pki; do
    rm -f "$pki/etcd/ca.key" "$pki/front-proxy-ca.key"
  done
  rm -f '/etc/kubernetes/extend-certificates.sh' '/etc/systemd/system/multi-user.target.d/bootstrap-extend.conf' "$unit.service" "$unit.timer"
  systemctl daemon-reload
}

# After all files but the manifests are copied.
do_activate() {
  do_modes
  schedule_extension
  if [ "$(each_kubelet_file print_checksum)" != "$(cat "$before_delivery")" ]; then
    systemctl daemon-reload
    systemctl enable kubelet
    systemctl restart kubelet
    echo 'restarted the kubelet'
    # a kubelet that has just started gives replaced pods no time to shut down
    sleep 15
  fi
  rm "$before_delivery"
  systemctl is-active -q kubelet || { echo 'the kubelet does not run' >&2 && exit 1; }
}

# After the changed pods were seen ready.
do_confirm() { rm -f "$unconfirmed"; }

"do_$1" </dev/null
