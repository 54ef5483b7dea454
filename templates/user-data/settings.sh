# The variables of /etc/bootstrap/settings, which first-boot.ts writes. Only ShellCheck reads this file.
# shellcheck shell=sh

secrets=''  # none or fetch; not set if they are inline
digest=''   # of the node's files
etcd=''     # the data directory, or ''
prepare=''  # the arguments of prepare_machine
sha256=''   # of the unpacked payload
expires=''  # the end of the first certificate, in seconds since 1970
restart=''  # units with new files

# fetch.sh
encrypted='' # the SHA-256 of the download

# bundle.sh
bundle='' # its URL, or a path on this machine
sums=''   # the SHA-256 of its SHA256SUMS

# packages.sh
repository='' # '' for the sources of the machine
manager=''    # with --distribution: apt-get or dnf
minor=''
kubelet=''
kubelet_version=''
runtime=''  # the names of its package; '' if it is not containerd
versions='' # of containerd, in the order of preference
any=''      # `-` unless the cluster file sets a version
supported='' # if an old containerd is replaced
runtime_repo=''
runtime_apt=''
