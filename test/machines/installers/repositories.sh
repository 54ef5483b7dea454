#!/bin/sh
# apt|dnf: creates signed repositories in /srv, whose programs only print their versions. One key signs all. It expired three days ago,
# but was extended before that.
#   k8s             like pkgs.k8s.io
#   signed-before   v1.36 has the expired copy of the key and was signed before the extension; v1.38 has the extended copy
#   signed-after    the same, but signed today
#   newer-expired   v1.36 has the extended copy, and v1.38 the expired one
#   docker          containerd.io
#   os, new-os      a distribution with an unsupported containerd, and one with a supported containerd and a kubelet
set -eu
manager=$1
GNUPGHOME=$(mktemp -d)
export GNUPGHOME
cd /srv

days_ago() { printf 'batch\nfaked-system-time %s!\n' $(($(date +%s) - $1 * 86400)) >"$GNUPGHOME/gpg.conf"; }

# DIR NAME VERSION
package() {
  tree=$(mktemp -d) program=usr/bin/${2%.io} version=${3#*:}
  mkdir -p "$1" "$tree/usr/bin" "$tree/DEBIAN"
  if [ "$2" = kubelet ]; then prefix=Kubernetes; else prefix='containerd x'; fi
  printf '#!/bin/sh\necho %s v%s\n' "$prefix" "${version%+*}" >"$tree/$program"
  chmod -R 755 "$tree"
  if [ "$manager" = apt ]; then
    printf '%s\n' "Package: $2" "Version: $3-1" 'Architecture: all' 'Maintainer: -' 'Description: -' >"$tree/DEBIAN/control"
    dpkg-deb -b "$tree" "$1/$2-$version.deb"
  else
    printf '%s\n' "Name: $2" "Version: ${version%+*}" 'Release: 1' 'Summary: -' 'License: -' 'AutoReqProv: no' %description \
      %install "cp -r $tree/usr %{buildroot}" %files "/$program" >"$tree/spec"
    rpmbuild -bb -D "_topdir $tree" -D '__os_install_post %{nil}' "$tree/spec"
    rpmsign -D '_gpg_name packages@example.com' -D '__gpg /usr/bin/gpg' --addsign "$tree"/RPMS/*/*.rpm
    mv "$tree"/RPMS/*/*.rpm "$1"
  fi
}

sum() { sha256sum <"$1" | cut -d ' ' -f 1; }

# DIR [SUITE INDEX]
index() (
  cd "$1"
  [ "$manager" = apt ] || exec createrepo_c .
  list=${2:-.}/${3:-Packages}
  mkdir -p "${list%/*}"
  for deb in *.deb; do
    dpkg-deb -f "$deb"
    printf 'Filename: ./%s\nSize: %s\nSHA256: %s\n\n' "$deb" "$(wc -c <"$deb")" "$(sum "$deb")"
  done >"$list"
  printf 'Date: %s\nSHA256:\n %s %s %s\n' "$(date -Ru -d '30 days ago')" "$(sum "$list")" "$(wc -c <"$list")" "${3:-Packages}" |
    gpg --clearsign >"${2:-.}/InRelease"
)

if [ "$manager" = apt ]; then kind=deb key=deb/Release.key; else kind=rpm key=rpm/repodata/repomd.xml.key; fi

# NAME KEY
kubernetes() {
  for each in 1.36.2 1.36.20; do package "$1/v1.36/$kind" kubelet $each; done
  index "$1/v1.36/$kind"
  cp "$2" "$1/v1.36/$key"
}

days_ago 100
gpg --passphrase= --quick-gen-key packages@example.com rsa2048 sign 97d
gpg -a --export >expired.asc
days_ago 20
kubernetes signed-before expired.asc
days_ago 10
gpg --quick-set-expire "$(gpg -k --with-colons | grep -oEm 1 '[0-9A-F]{40}')" 2y
gpg -a --export-options export-minimal --export >key.asc
days_ago 0
kubernetes signed-after expired.asc
kubernetes k8s key.asc
cp -R k8s newer-expired
install -D expired.asc "newer-expired/v1.38/$key"
for name in signed-before signed-after; do install -D key.asc "$name/v1.38/$key"; done

package os containerd 1.7.24
package new-os containerd 1:2.3.0+ds1
package new-os kubelet 1.36.2+ds
for each in 2.3.1 2.3.10 2.4.0; do package docker/debian containerd.io $each; done
index os
index new-os
index docker/debian dists/trixie "stable/binary-$(dpkg --print-architecture)/Packages"
cp key.asc docker/debian/gpg
printf '%s\n' '[docker]' baseurl=http://127.0.0.1:8000/docker/debian gpgcheck=1 gpgkey=file:///srv/key.asc >docker/docker-ce.repo
chmod -R a+rX .
gpgconf --kill all
