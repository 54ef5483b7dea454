# shellcheck shell=sh
# Adds the Kubernetes repository to dnf, and downloads and installs packages with it. Part of packages.sh.

dnf_source() {
  take_key "$DNF_KEY" "$repository/rpm/repodata/repomd.xml.key"
  mkdir -p -- "$root/etc/yum.repos.d" && cat >"$root/etc/yum.repos.d/kubernetes.repo" <<EOF || exit 1
[kubernetes]
name=Kubernetes
baseurl=$repository/rpm/
enabled=1
gpgcheck=1
gpgkey=file://$root$DNF_KEY
exclude=kubelet kubeadm kubectl
EOF
}

# COMMAND PACKAGE…. The packages are held by `exclude` in the repository's file and in dnf.conf, which hides them from every other `dnf upgrade`.
# dnf5 (Fedora 41) has no --disableexcludes.
dnf_run() {
  # dnf.conf can also have excludes of the user
  if [ "${program:-}" = containerd ]; then lifted=main; else lifted=kubernetes; fi
  try dnf -y $sources --setopt=keepcache=1 --setopt=disable_excludes=$lifted "$@" && return
  case $said in *GPG* | *OpenPGP* | *ignature*) ;; *) return 1 ;; esac
  if [ -z "$renewed" ]; then
    renewed=yes
    renew_key
    dnf_run "$@"
    return
  fi
  ! reports_expired_key || ! own_dnf_source || [ "${program:-}" != kubelet ] || refuse_expired_key "${base%/rpm/}"
  return 1
}

# Docker's package restarts containerd when it is updated. It can come from any repository, and the plugin versionlock is optional.
dnf_hold() {
  if find_program containerd && held=$(rpm -qf --qf '%{NAME}' "$tool" 2>/dev/null); then
    try dnf_exclude "$held" || return 1
  fi
}

# Whether `dnf_source` has written the repository's file. Sets $base to its URL.
own_dnf_source() {
  grep -qsxF "gpgkey=file://$root$DNF_KEY" "$root/etc/yum.repos.d/kubernetes.repo" &&
    base=$(sed -n 's/^baseurl=//p' "$root/etc/yum.repos.d/kubernetes.repo")
}

# Replaces the key of the Kubernetes repository by its newest copy.
renew_key() {
  ! own_dnf_source || take_newest_key "$root$DNF_KEY" "${base}repodata/repomd.xml.key"
  urls=$(sed -n 's/^gpgkey *= *//p' "$root/etc/yum.repos.d/kubernetes.repo" 2>/dev/null)
  [ -n "$urls" ] && reimport_keys $urls >/dev/null 2>&1
}

# PACKAGE: downloads it, and sets $spec.
dnf_fetch() {
  dnf_spec "$1"
  dnf_run install --downloadonly "$spec"
}

# `install` of dnf 4 does not downgrade or reinstall packages.
dnf_change() {
  if dnf_run install "$@"; then
    case $said in *'already installed'*) dnf_run reinstall "$@" || dnf_run downgrade "$@" ;; esac
  else
    cause=$said
    dnf_run downgrade "$@" || { said=$cause; return 1; }
  fi
}
