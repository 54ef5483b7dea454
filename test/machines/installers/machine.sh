#!/bin/sh
# ROOT DIR REPOSITORIES: in new namespaces, turns a Debian root file system into a machine at DIR/root without a kubelet, containerd and
# package sources. Its changes are kept in memory. It serves the repositories at 127.0.0.1:8000 until it is killed.
set -eu
ip link set lo up
mount -t tmpfs tmpfs "$2"
cd "$2"
mkdir upper work root
mount -t overlay overlay -o "lowerdir=$1,upperdir=upper,workdir=work" root
cd root
mount -t proc proc proc
mount -t tmpfs tmpfs dev
for device in null urandom; do touch "dev/$device" && mount --bind "/dev/$device" "dev/$device"; done
ln -s /proc/self/fd dev/fd
mount --bind "$3" srv
rm -rf etc/apt/sources.list* etc/apt/apt.conf.d/* var/lib/apt/lists/* etc/containerd etc/kubernetes var/lib/etcd var/lib/bootstrap
for program in kubelet containerd ctr crictl; do rm -f "usr/bin/$program" "usr/local/bin/$program"; done
mkdir -p etc/apt/sources.list.d etc/apt/keyrings etc/yum.repos.d etc/dnf/vars
: >var/lib/dpkg/status
: >var/lib/dpkg/triggers/File
echo 10 >etc/dnf/vars/releasever
echo '[main]' >etc/dnf/dnf.conf
rm -f etc/os-release
printf 'ID=debian\nVERSION_CODENAME=trixie\n' >etc/os-release
# systemd does not run, and the kernel belongs to the host
for program in systemctl modprobe swapoff sync sleep; do ln -sf /bin/true "usr/local/sbin/$program"; done
exec chroot . python3 -u -m http.server -b 127.0.0.1 -d /srv 8000 2>/dev/null
