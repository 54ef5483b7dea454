# The part of install.sh for machines without internet access: installs the packages and images of an offline bundle, so that
# only the kubelet's own files are missing.
# shellcheck shell=sh

offline=$state/bundle
what="the bundle cannot be installed from $bundle"
rm -rf "$offline"
mkdir -p "$offline"
case $bundle in
  /*) cat "$bundle" ;;
  *) if command -v curl >/dev/null; then curl -fsSL --retry 10 --retry-connrefused "$bundle"; else wget -qO - "$bundle"; fi ;;
esac | tar -xf - -C "$offline"
has_sum "$offline/SHA256SUMS" "$sums" || fail "$bundle is not the bundle for which this user-data was created"
(cd "$offline" && sha256sum --quiet -c SHA256SUMS) || fail "$bundle is damaged"
# shellcheck disable=SC2086
sh "$offline/install.sh" unpacked "$offline" $prepare
rm -rf "$offline"
