# shellcheck shell=sh
# What the installers of `apply` and of the first boot share. test/machines/installers.test.ts runs both on the same machines.

# VERSION: whether this package version matches $wanted: 1.36.6-1.1 matches 1.36.6.
fits() { case ${1#?:}- in "$wanted"[-.+~]*) ;; *) [ ! "$wanted" ] ;; esac; }

# PACKAGE: prints its versions in the sources of apt, the newest first.
# shellcheck disable=SC2086 # words
apt_versions() { apt-cache ${sources:-} madison "$1" 2>/dev/null | sed -n 's/^[^|]*| *\([^ ]*\) *|.* Packages$/\1/p'; }

# Prints the distribution and its release as Docker's repository names them. Derivatives of Ubuntu use its packages.
apt_suite() {
  # shellcheck source=/dev/null
  (. "$root/etc/os-release" && [ "${UBUNTU_CODENAME:-}" ] && echo "ubuntu $UBUNTU_CODENAME" || echo "$ID ${VERSION_CODENAME:-}")
}

# PACKAGE: sets $spec to the name with which dnf finds its version $wanted.
dnf_spec() {
  spec=$1${wanted:+-$wanted}
  case $wanted in *.*.* | '') ;; *) spec="$spec.*" ;; esac
}

# PACKAGE: hides it from `dnf upgrade`, and keeps the excludes of the user.
dnf_exclude() {
  conf=$root/etc/dnf/dnf.conf
  grep -qs '^\[main]' "$conf" || printf '\n[main]\n' >>"$conf"
  # dnf ignores all but the last line with the same option
  sed -i --follow-symlinks -E "/^exclude(pkgs)? *=/{/[=, ]$1([, ]|\$)/!s/= */=$1 /}" "$conf" || return 1
  sed -n '/^\[main]/,/^\[/p' "$conf" | grep -qE '^exclude(pkgs)? *=' || sed -i --follow-symlinks "/^\[main]/a excludepkgs=$1" "$conf"
}

# KEY…: replaces rpm's copies. rpm keeps an expired key even if the repository has extended it (kubernetes/release#3840).
reimport_keys() {
  scratch=$(mktemp -d) || return 1
  rpm --dbpath "$scratch" --import "$@" &&
    for old in $(rpm --dbpath "$scratch" -qa 'gpg-pubkey*'); do rpm -e --allmatches "${old%-*}"; done
  rm -rf "$scratch"
  rpm --import "$@"
}

# TRUSTED FILE: reduces the file to the trusted keys, with their new expiry dates. A download must not add a trusted key.
keep_trusted_keys() {
  scratch=$(mktemp -d) || return 1
  gpg --homedir "$scratch" --batch --no-autostart --import "$1"
  gpg --homedir "$scratch" --batch --no-autostart --import-options merge-only --import "$2"
  gpg --homedir "$scratch" --batch --no-autostart --armor --export >"$2"
  rm -rf "$scratch"
  [ -s "$2" ]
}
