# shellcheck shell=sh
# Saves the key of the Kubernetes repository, and replaces it if it has expired. Part of packages.sh.

# gpgv prints EXPKEYSIG; Sequoia, which apt 3 and rpm use, `Expired on`; rpm's own parser `key … has expired`.
reports_expired_key() { printf '%s\n' "$said" | grep -qiE 'EXPKEYSIG|Expired on|key.* expired'; }

# FILE URL: saves the key from standard input or, if that is empty, from the URL.
take_key() {
  mkdir -p -- "$root${1%/*}" && cat >"$root$1.new" || exit 1
  if [ -s "$root$1.new" ]; then
    cp -- "$root$1.new" "$state/key" || exit 1
  else
    rm -f -- "$state/key"
    download "$2" "$root$1.new" || fail "the key of the repository cannot be downloaded from $2: $(why)"
  fi
  mv -f -- "$root$1.new" "$root$1" || exit 1
}

# FILE URL: replaces the key by that of the newest minor version. All have the same key, but if it is extended, the repositories of
# unsupported versions keep the expired copy (kubernetes/release#3818).
take_newest_key() {
  minor=${2##*/v1.}
  path=${minor#*/} minor=${minor%%/*}
  # repositories do not list their versions, and mirrors have only some
  for newer in $(seq "$((minor + 12))" -1 "$minor"); do
    rm -f -- "$1.new"
    download "${2%/v1.*}/v1.$newer/$path" "$1.new" && grep -q 'BEGIN PGP PUBLIC KEY' "$1.new" && keep_own_keys "$1.new" || continue
    mv -f -- "$1.new" "$1"
    return
  done
  rm -f -- "$1.new"
  return 1
}

# FILE: if the cluster file has keys, reduces the file to these.
keep_own_keys() { [ ! -f "$state/key" ] || keep_trusted_keys "$state/key" "$1" >/dev/null 2>&1; }

# REPOSITORY
refuse_expired_key() {
  [ ! -f "$state/key" ] || refuse "the key in spec.packages.key has expired: replace the file by the current key of $1. \
The repository of the newest minor version may have a newer copy"
  refuse "the key of $1 has expired, and no newer minor version there has a valid one: set spec.packages.key to a file with the current key"
}
