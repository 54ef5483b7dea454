/** The preflight checks of the kernel and the operating system. */

import { FLEX_VOLUME } from '../../kubernetes/versions/facts.ts';
import {
  acceptsCgroupV1,
  FLEX_VOLUME_HINT,
  needsBridgeFilter,
  needsWritableUsr,
  rejectsSwap,
} from '../../render/machine/machine-options.ts';
import { below } from '../../util/json.ts';
import { type CheckContext, type VersionContext, willInstallPackages } from './context.ts';

/** The settings of the kernel and the operating system. */
export function checkKernel(context: CheckContext): void {
  checkSwap(context);
  checkIpv4Forwarding(context);
  checkIpSet(context);
  checkBridgeFilter(context);
  checkIpv6Forwarding(context);
  checkCgroupVersion(context);
  checkMemoryCgroup(context);
  checkNameServers(context);
  checkSelinux(context);
  checkWritableUsr(context);
}

function checkSwap(context: CheckContext): void {
  const { node, has, error, warn } = context;
  if (!has('swap') || !rejectsSwap(node)) return;

  if (willInstallPackages(context))
    warn(
      'swap will be disabled permanently, because the kubelet does not start with it',
      'to keep it, set spec.kubelet.config.failSwapOn to false',
    );
  else
    error(
      'swap is enabled, so the kubelet does not start',
      'run `swapoff -a` and remove it from /etc/fstab (or set spec.kubelet.config.failSwapOn to false)',
      'swap',
    );
}

/** The kubelet's unit for flannel and the package installation both enable IP forwarding and br_netfilter. So do most pod networks. */
const willConfigureKernel = (context: CheckContext): boolean =>
  context.cluster.networking.plugin === 'flannel' || willInstallPackages(context);

function checkIpv4Forwarding(context: CheckContext): void {
  const { value, warn } = context;
  // Cilium's agent enables it
  if (context.cluster.networking.plugin === 'cilium') return;
  if (value('forward') === '0' && !willConfigureKernel(context))
    warn('IP forwarding is disabled, but most pod networks need it', '`sysctl -w net.ipv4.ip_forward=1`', 'settings');
}

function checkIpSet({ cluster, has, value, error }: CheckContext): void {
  // If kernel-modules-extra is missing on Red Hat, `checkBridgeFilter` reports that package, which must be installed first.
  const lacksExtraModules = value('no-bridge-filter', 1) !== '';
  if (cluster.networking.networkPolicy && has('no-ipset') && !lacksExtraModules)
    error(
      'its kernel has no module ip_set, which spec.networking.networkPolicy needs',
      `install the package with the extra modules of kernel ${value('no-ipset')}`,
    );
}

function checkBridgeFilter(context: CheckContext): void {
  const { cluster, has, value, error, warn } = context;
  // `no-bridge-filter` means that br_netfilter is not loaded. Its values are only set if the module is missing: the kernel
  // release, and `dnf` if the machine uses dnf.
  const release = value('no-bridge-filter');
  const usesDnf = value('no-bridge-filter', 1) !== '';

  if (has('blocked-bridge-filter') && needsBridgeFilter(cluster)) {
    error(
      'it does not allow loading the kernel module br_netfilter, which Services need',
      `remove ${value('blocked-bridge-filter')}`,
    );
  } else if (usesDnf && willInstallPackages(context)) {
    warn(
      `its kernel has no module br_netfilter, so kernel-modules-extra-${release} will be installed`,
      'if dnf no longer has it, run `dnf upgrade` and reboot',
      'settings',
    );
  } else if (release && needsBridgeFilter(cluster)) {
    const hint = usesDnf
      ? `\`dnf install kernel-modules-extra-${release}\`, exactly this version; if dnf no longer has it, run \`dnf upgrade\` and reboot`
      : `install the package with the extra modules of kernel ${release} (Ubuntu: linux-modules-extra-${release})`;
    error('its kernel has no module br_netfilter, which Services need', hint, usesDnf ? 'settings' : undefined);
  } else if (has('no-bridge-filter') && !willConfigureKernel(context)) {
    warn('br_netfilter is not loaded, but most pod networks need it', '`modprobe br_netfilter`', 'settings');
  }
}

/** Not fixed automatically: a machine that forwards may lose the route announced by its router. */
function checkIpv6Forwarding({ cluster, value, warn }: CheckContext): void {
  const { podSubnets, serviceSubnets } = cluster.networking;
  if (![...podSubnets, ...serviceSubnets].some((subnet) => subnet.includes(':'))) return;

  const device = value('advertised-route');
  if (device)
    warn(
      `it will lose its IPv6 default route on ${device}: pods need forwarding, with which the kernel ignores router advertisements`,
      // sysctl writes the dot of a VLAN interface as a slash
      `first run \`sysctl -w net.ipv6.conf.${device.replaceAll('.', '/')}.accept_ra=2\`, and add this setting to a file in /etc/sysctl.d`,
    );
  // The second value of `forward` is the setting for IPv6.
  if (value('forward', 1) === '0')
    warn(
      'IPv6 forwarding is disabled, but most pod networks need it',
      '`sysctl -w net.ipv6.conf.all.forwarding=1`; if the kernel gets its routes from router advertisements, first set accept_ra=2 for that interface',
    );
}

export function checkCgroupVersion({ cluster, node, has, say }: VersionContext): void {
  if (has('cgroup-v1') && !acceptsCgroupV1(node))
    say(
      cluster.version.minor >= 35 ? 'error' : 'warning',
      'it uses cgroup v1, which kubelets from 1.35 on do not support',
      'boot it with systemd.unified_cgroup_hierarchy=1, or set spec.kubelet.config.failCgroupV1 to false',
    );
}

function checkMemoryCgroup({ has, error }: CheckContext): void {
  if (has('no-memory-cgroup'))
    error(
      'its memory cgroup is disabled, so pods with a memory limit do not start',
      'add `cgroup_enable=memory` to the kernel command line (Raspberry Pi OS: /boot/firmware/cmdline.txt), then reboot',
    );
}

function checkNameServers({ cluster, node, has, error }: CheckContext): void {
  if (has('loopback-dns') && !cluster.dns.disabled && below(node.kubelet.config, 'resolvConf') === undefined)
    error(
      'all its name servers have loopback addresses, which pods and CoreDNS cannot reach',
      'create a file with different name servers, and set spec.kubelet.config.resolvConf to its path',
    );
}

function checkSelinux(context: CheckContext): void {
  const { cluster, has, warn } = context;
  if (!has('selinux')) return;

  const isPermitted = cluster.packages?.permissiveSelinux;
  if (isPermitted && willInstallPackages(context))
    warn(
      'SELinux will be switched to permissive mode permanently',
      'to keep it, remove spec.packages.permissiveSelinux',
    );
  else
    warn(
      'SELinux is enforcing, and may deny pods access to files of their node',
      'run `setenforce 0`, and set SELINUX=permissive in /etc/selinux/config',
      isPermitted ? 'settings' : undefined,
    );
}

function checkWritableUsr({ cluster, node, has, error }: CheckContext): void {
  if (has('read-only-usr') && needsWritableUsr(cluster, node))
    error(`/usr is read-only, so kube-controller-manager cannot mount ${FLEX_VOLUME.path}`, FLEX_VOLUME_HINT);
}
