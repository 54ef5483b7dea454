import { allNodes, type Cluster, type ClusterNode, s3Of } from '../../config/cluster.ts';
import { registryOf } from '../../kubernetes/api/manifest.ts';
import { unsupportedContainerd } from '../../kubernetes/versions/containerd-releases.ts';
import { FLEX_VOLUME } from '../../kubernetes/versions/facts.ts';
import { isVersion, releaseOf, skewOf } from '../../kubernetes/versions/version.ts';
import type { NodeFacts } from '../../machines/node-facts.ts';
import type { Records } from '../../machines/node-script.ts';
import type { MachineReport } from '../../machines/preflight.ts';
import type { NodeImages } from '../../machines/runtime-pods.ts';
import type { OfflineBundle } from '../../offline/bundle.ts';
import { KUBELET_KUBECONFIG } from '../../render/layout.ts';
import {
  acceptsCgroupV1,
  cgroupDriver,
  FLEX_VOLUME_HINT,
  hasOwnPause,
  managesContainerd,
  needsBridgeFilter,
  needsWritableUsr,
  pauseImage,
  rejectsSwap,
  usesContainerd,
} from '../../render/machine/machine-options.ts';
import { inboundTraffic, kubeletPort } from '../../render/machine/node-ports.ts';
import { below } from '../../util/json.ts';
import { groupByKey, listed, oneLine } from '../../util/text.ts';
import type { ClusterProblem } from '../causes/problem.ts';
import { type Finding, finding } from '../causes/table.ts';

/** A problem of a machine that prevents a cluster from starting, or will cause errors later. */
export interface PreflightFinding extends ClusterProblem {
  readonly node: string;
  /** How `preflight --fix` fixes it; undefined if it does not. */
  readonly fix: 'swap' | 'settings' | 'runtime' | undefined;
}

/** Whether Kubernetes was never installed on the machine, by bootstrap or other tools. */
export function isUnprovisioned({ current, transaction, manifests, files }: NodeFacts): boolean {
  return current === undefined && !transaction && !manifests.length && !files.has(KUBELET_KUBECONFIG);
}

const MIB = 1024;
const GIB = 1024 ** 2;
/** The limits of kubeadm. */
const MIN_MEMORY_KIB = 1700 * MIB;
const MIN_PROCESSORS = 2;
/** For images and logs of a control plane; the kubelet evicts pods below 10 % free space. */
const MIN_DISK_KIB = 5 * GIB;
/** etcd's recommendation for the 99th percentile, in microseconds (etcd.io/docs, "What does the etcd warning…"). */
const FSYNC_MICROSECONDS = 10_000;
/** etcd warns above this limit: "the clock difference against peer … is too high" (rafthttp, probing_status.go). */
export const CLOCK_WARNING_MS = 1000;
/** Certificates are valid from five minutes before they are issued (src/pki/x509/x509.ts), minus some time for the transfer. */
export const CLOCK_LIMIT_MS = 4 * 60_000;
/** Disk space in bytes for revisions, and for etcd in its first minutes. */
export const MIN_FREE_BYTES = 64 << 20;

const CHECKS = [
  checkPrograms,
  checkUploadPrograms,
  checkKernel,
  checkEndpointName,
  checkConflictsAndNetwork,
  checkFirewalls,
  checkHardware,
];

function machinesOf(cluster: Cluster, looks: readonly MachineReport[]): readonly Machine[] {
  const nodes = new Map(allNodes(cluster).map((node) => [node.name, node]));
  return looks.flatMap((look) => {
    const node = nodes.get(look.node);
    return node ? [{ ...look, ...reportReader(look), cluster, node }] : [];
  });
}

/** The problems of single machines, and of machines in combination; errors first. */
export function preflightFindings(cluster: Cluster, looks: readonly MachineReport[]): readonly PreflightFinding[] {
  const machines = machinesOf(cluster, looks);
  const opening = new Set(machines.filter(opensFirewalld).flatMap(({ node }) => node.addresses));

  const found: PreflightFinding[] = [];
  for (const machine of machines) {
    const say: ReportWithSeverity = (severity, what, hint, fix) =>
      void found.push({ node: machine.node.name, severity, what, hint, fix });
    const error: Report = (...finding) => say('error', ...finding);
    const warn: Report = (...finding) => say('warning', ...finding);
    for (const check of CHECKS) check({ ...machine, opening, say, error, warn });
  }

  found.push(...findDuplicates(looks, 'machine-id'), ...findDuplicates(looks, 'mac'));
  return found.toSorted((a, b) => Number(b.severity === 'error') - Number(a.severity === 'error'));
}

/**
 * The checks that depend on the Kubernetes version, for nodes that are upgraded to the version of `cluster`.
 * @returns `failing`: what its kubelets do not work with; `unsupported`: what may work, but is not tested upstream
 */
export function upgradeProblems(cluster: Cluster, looks: readonly MachineReport[]) {
  const failing: PreflightFinding[] = [];
  const unsupported: PreflightFinding[] = [];
  for (const machine of machinesOf(cluster, looks)) {
    const about = { node: machine.node.name, severity: 'error', fix: undefined } as const;
    const say: ReportWithSeverity = (severity, what, hint) => {
      if (severity === 'error') failing.push({ ...about, what, hint });
    };

    checkCgroupVersion({ ...machine, say });
    if (!cluster.packages) checkKubeletVersion({ ...machine, say });
    const runtime = unsupportedRuntime(machine);
    if (runtime) unsupported.push({ ...about, ...runtime });
  }
  return { failing, unsupported };
}

/**
 * The errors of `preflight` that a node of a running cluster has now.
 * @param lines of `recheckMachine`
 */
export function brokenRequirements(cluster: Cluster, node: ClusterNode, lines: Records): readonly Finding[] {
  const found: Finding[] = [];
  const report = { node: node.name, lines, skew: 0, uncertainty: 0 };
  const areas = [
    ['runtime', checkContainerdFile],
    ['runtime', checkContainerd],
    ['kernel', checkKernel],
    ['names', checkEndpointName],
  ] as const;
  for (const [area, check] of areas) {
    const error: Report = (what, hint, fix) =>
      void found.push(
        finding(
          'warning',
          'requirement',
          { area, what: oneLine(what, 400), hint, isFixable: fix !== undefined },
          { node: node.name },
        ),
      );
    const say: ReportWithSeverity = (severity, ...rest) => (severity === 'error' ? error(...rest) : undefined);
    check({
      ...report,
      ...reportReader(report),
      cluster,
      node,
      isRunning: true,
      opening: new Set(),
      say,
      error,
      warn: () => undefined,
    });
  }
  return found;
}

/**
 * The images that a machine lacks and cannot get.
 * @param bundle with images that will be copied to it
 */
export function unavailableImages(
  node: string,
  { missing, unreachable, architecture }: NodeImages,
  bundle: OfflineBundle | undefined,
): readonly PreflightFinding[] {
  const images = missing.filter((image) => !bundle?.has(image, architecture) && unreachable.has(registryOf(image)));
  if (!images.length) return [];

  const what = `it cannot connect to ${listed([...new Set(images.map(registryOf))])}, and lacks ${images.join(', ')}`;
  const hint = `copy the images for ${architecture} with a bundle, or to your own registry: docs/guides/offline.md`;
  return [{ node, severity: 'error', what, hint, fix: undefined }];
}

/** Combines the same problem of several machines, with all their names in `node`. */
export function mergeFindings(found: readonly PreflightFinding[]): readonly PreflightFinding[] {
  const groups = groupByKey(found.map((each) => [`${each.severity} ${each.what}\0${each.hint}`, each]));
  return [...groups.values()].flatMap((same) =>
    same.slice(0, 1).map((each) => ({ ...each, node: listed(same.map(({ node }) => node)) })),
  );
}

/** A line for each problem with its solution, beginning with the names of its machines. */
export function findingLines(found: readonly PreflightFinding[]): readonly string[] {
  return mergeFindings(found).map(
    ({ node, what, hint, fix }) => `${node}: ${what}: ${hint}${fix ? ', or `bootstrap preflight --fix`' : ''}`,
  );
}

type Report = (what: string, hint: string, fix?: PreflightFinding['fix']) => void;
type ReportWithSeverity = (severity: PreflightFinding['severity'], ...finding: Parameters<Report>) => void;

interface Machine extends Omit<MachineReport, 'node'>, ReturnType<typeof reportReader> {
  readonly cluster: Cluster;
  readonly node: ClusterNode;
  /** It is a node of a running cluster. */
  readonly isRunning?: boolean;
}

interface CheckContext extends Machine {
  /** Addresses of the machines whose firewall will be opened. */
  readonly opening: ReadonlySet<string>;
  readonly say: ReportWithSeverity;
  readonly error: Report;
  readonly warn: Report;
}

type VersionContext = Machine & Pick<CheckContext, 'say'>;

/** The values in a machine's report, by keyword; '' if missing. */
function reportReader({ lines }: MachineReport) {
  const all = (word: string) => lines.get(word) ?? [];
  return {
    has: (word: string) => lines.has(word),
    all,
    value: (word: string, at = 0): string => all(word)[0]?.[at] ?? '',
  };
}

/** Whether spec.packages will still install the kubelet or containerd, so that missing parts are not a problem. */
function willInstallPackages({ cluster: { packages }, node, value, isRunning }: Machine): boolean {
  if (!packages || isRunning) return false;
  return value('kubelet', 2) === '' || (node.kubelet.criSocket.includes('containerd') && value('runtime') === '');
}

/** Whether firewalld was never opened for this cluster, and `apply` will do that. */
function opensFirewalld(machine: Machine): boolean {
  const { packages, networking } = machine.cluster;
  const [name, trusted = ''] = machine.all('firewall').find(([each]) => each === 'firewalld') ?? [];
  if (!name || !packages?.openFirewalld) return false;
  return willInstallPackages(machine) || networking.podSubnets.some((subnet) => !trusted.split(' ').includes(subnet));
}

const installHint = (program: string) => `install ${program}, or set spec.packages to let bootstrap install it`;

function checkPrograms(context: CheckContext): void {
  const { cluster, node, value, error } = context;
  const { criSocket, installUnit } = node.kubelet;
  const containerd = value('runtime');
  const why = value('runtime', 1);
  const unit = value('kubelet');
  const version = value('kubelet', 2);
  const isContainerd = criSocket.includes('containerd');
  checkContainerd(context);
  checkContainerdFile(context);
  const unsupported = unsupportedRuntime(context);
  if (unsupported) context.warn(unsupported.what, unsupported.hint);
  if (why && (containerd || !isContainerd || why.includes('unknown service')))
    error(`no container runtime responds at ${criSocket}: ${why}`, 'install or start it there, and enable the CRI');
  else if (why && !cluster.packages)
    error(`no container runtime listens at ${criSocket}`, installHint('containerd'), 'runtime');
  if (cluster.packages) return;
  if (unit === 'not-found' && !version) error('kubelet not found', installHint('it'));
  else if (unit === 'not-found' && !installUnit)
    error('kubelet.service not found', 'set spec.kubelet.installUnit to let bootstrap create it');
  checkKubeletVersion(context);
}

function unsupportedRuntime({ cluster, node, value }: Machine) {
  const containerd = value('runtime');
  // spec.packages replaces it by the version that it sets
  const wanted = (usesContainerd(node) && cluster.packages?.containerdVersion) || '';
  const effective = isVersion(containerd, wanted) ? containerd : wanted;
  return unsupportedContainerd(effective, cluster.version, cluster.bundle !== undefined);
}

function checkKubeletVersion({ cluster, value, say }: VersionContext): void {
  const version = value('kubelet', 2);
  const release = releaseOf(version);
  const skew = release && skewOf('kubelet', release, { major: 1, ...cluster.version });
  if (skew)
    say(
      skew === 'too old' ? 'error' : 'warning',
      `its kubelet ${version} is ${skew} for Kubernetes ${cluster.version.text}`,
      `install ${cluster.version.text.slice(1)}`,
    );
}

/** On a new machine, installing packages can replace the file. */
function checkContainerdFile({ all, say, isRunning }: CheckContext): void {
  for (const [file, problem] of all('containerd-invalid'))
    say(
      isRunning ? 'error' : 'warning',
      `containerd cannot start with ${file}: ${problem}`,
      'correct the file, or move it away',
    );
}

/** Older versions do not sign the checksum of an upload (curl#9804). */
const MIN_CURL = '7.87';

function checkUploadPrograms({ cluster, node, has, value, error }: CheckContext): void {
  if (!s3Of(cluster) || node.role !== 'control-plane') return;
  for (const program of cluster.packages ? [] : ['age', 'curl'].filter((each) => !has(each)))
    error(`${program} not found, which spec.etcd.backup.s3 needs`, installHint('it'));
  if (has('curl') && value('curl').localeCompare(MIN_CURL, 'en', { numeric: true }) < 0)
    error(
      `its curl ${value('curl')} cannot upload to S3`,
      `install curl ${MIN_CURL} or later, for example in /usr/local/bin`,
    );
}

/** Settings that do not suit the kubelet or the pod network; installing packages adapts them as well. */
function checkContainerd(context: CheckContext): void {
  const { cluster, node, has, all, value, say, error } = context;
  if (!has('containerd') || willInstallPackages(context)) return;
  const [file = '', access, cri, systemdCgroup, finds, plugins, runtime = 'runc'] = all('containerd')[0] ?? [];
  const needsPlugins = cluster.networking.plugin === 'flannel';
  const isSystemd = cgroupDriver(node) !== 'cgroupfs';
  const change = (severity: PreflightFinding['severity'], what: string, setting: string) => {
    const create = access === 'missing' ? `\`containerd config default >${file}\`, ` : '';
    const edit = `${create}${setting} in ${file}, then \`systemctl restart containerd\``;
    const copy = `${file} is read-only: ${setting} in a copy, and start containerd with \`--config\` and its path`;
    if (access === 'read-only') say(severity, what, copy);
    else say(severity, what, edit, 'settings');
  };
  if (cri === 'off')
    change(
      'error',
      'the CRI plugin of containerd is disabled, and the kubelet needs it',
      'remove cri from disabled_plugins',
    );
  // containerd 2 tells the kubelet its driver (KEP 4033)
  const isOld = value('runtime').startsWith('1.');
  if (systemdCgroup && systemdCgroup !== String(isSystemd) && (isOld || isSystemd))
    change(
      isOld ? 'error' : 'warning',
      isOld
        ? `containerd and the kubelet use different cgroup drivers, so pods would be restarted again and again`
        : 'containerd manages cgroups without systemd, which makes a node unstable if memory runs out',
      `set SystemdCgroup = ${isSystemd} for ${runtime}`,
    );
  if (finds === 'no')
    change(
      cluster.networking.plugin === 'none' ? 'warning' : 'error',
      'containerd does not look for CNI plugins in /opt/cni/bin, where pod networks install them',
      'add /opt/cni/bin to bin_dirs (bin_dir before containerd 2.1)',
    );
  const [hosts = 'yes', pause = ''] = all('containerd-images')[0] ?? [];
  const ignoresMirrors = 'containerd does not read /etc/containerd/certs.d, so spec.registryMirrors has no effect';
  const configPath = 'set config_path = "/etc/containerd/certs.d" for the registries';
  const isManaged = managesContainerd(cluster, node);
  if (cluster.registries.mirrors.size && hosts !== 'yes' && !isManaged)
    if (hosts === 'no') change('warning', ignoresMirrors, configPath);
    else
      say(
        'warning',
        ignoresMirrors,
        `move the settings for registries from ${file} to that directory, and ${configPath}`,
      );
  if (!isManaged && hasOwnPause(cluster) && /^(registry\.k8s\.io|k8s\.gcr\.io)\//.test(pause))
    change(
      'warning',
      `containerd pulls ${pause}, not from spec.imageRepository`,
      `set the sandbox image to ${pauseImage(cluster)}`,
    );
  if (needsPlugins && plugins === 'elsewhere')
    error('its CNI plugins are in a directory that containerd does not read', 'copy them to /opt/cni/bin', 'settings');
  if (needsPlugins && plugins === 'none')
    error(
      'it has no CNI plugins, and flannel needs bridge and portmap',
      'install kubernetes-cni or containernetworking-plugins',
    );
}

function checkCgroupVersion({ cluster, node, has, say }: VersionContext): void {
  if (has('cgroup-v1') && !acceptsCgroupV1(node))
    say(
      cluster.version.minor >= 35 ? 'error' : 'warning',
      'it uses cgroup v1, which kubelets from 1.35 on do not support',
      'boot it with systemd.unified_cgroup_hierarchy=1, or set spec.kubelet.config.failCgroupV1 to false',
    );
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
  if (value('forward', 1) === '0')
    warn(
      'IPv6 forwarding is disabled, but most pod networks need it',
      '`sysctl -w net.ipv6.conf.all.forwarding=1`; if the kernel gets its routes from router advertisements, first set accept_ra=2 for that interface',
    );
}

function checkKernel(context: CheckContext): void {
  const { cluster, node, value, has, error, warn } = context;
  const { plugin } = cluster.networking;
  if (has('swap') && rejectsSwap(node) && willInstallPackages(context))
    warn(
      'swap will be disabled permanently, because the kubelet does not start with it',
      'to keep it, set spec.kubelet.config.failSwapOn to false',
    );
  else if (has('swap') && rejectsSwap(node))
    error(
      'swap is enabled, so the kubelet does not start',
      'run `swapoff -a` and remove it from /etc/fstab (or set spec.kubelet.config.failSwapOn to false)',
      'swap',
    );
  // most pod networks configure both, as does the kubelet's unit for flannel, and the package installation
  const seesTo = plugin === 'flannel' || willInstallPackages(context);
  if (value('forward') === '0' && !seesTo)
    warn('IP forwarding is disabled, but most pod networks need it', '`sysctl -w net.ipv4.ip_forward=1`', 'settings');
  const release = value('no-bridge-filter');
  const dnf = value('no-bridge-filter', 1);
  // on Red Hat, the package with br_netfilter is reported or installed first
  if (cluster.networking.networkPolicy && has('no-ipset') && !dnf)
    error(
      'its kernel has no module ip_set, which spec.networking.networkPolicy needs',
      `install the package with the extra modules of kernel ${value('no-ipset')}`,
    );
  if (has('blocked-bridge-filter') && needsBridgeFilter(cluster))
    error(
      'it does not allow loading the kernel module br_netfilter, which Services need',
      `remove ${value('blocked-bridge-filter')}`,
    );
  else if (release && needsBridgeFilter(cluster) && !(dnf && willInstallPackages(context)))
    error(
      `its kernel has no module br_netfilter, which Services need`,
      dnf
        ? `\`dnf install kernel-modules-extra-${release}\`, exactly this version; if dnf no longer has it, run \`dnf upgrade\` and reboot`
        : `install the package with the extra modules of kernel ${release} (Ubuntu: linux-modules-extra-${release})`,
      dnf ? 'settings' : undefined,
    );
  else if (dnf && willInstallPackages(context))
    warn(
      `its kernel has no module br_netfilter, so kernel-modules-extra-${release} will be installed`,
      'if dnf no longer has it, run `dnf upgrade` and reboot',
      'settings',
    );
  else if (has('no-bridge-filter') && !seesTo)
    warn('br_netfilter is not loaded, but most pod networks need it', '`modprobe br_netfilter`', 'settings');
  checkIpv6Forwarding(context);
  checkCgroupVersion(context);
  if (has('no-memory-cgroup'))
    error(
      'its memory cgroup is disabled, so pods with a memory limit do not start',
      'add `cgroup_enable=memory` to the kernel command line (Raspberry Pi OS: /boot/firmware/cmdline.txt), then reboot',
    );
  if (has('loopback-dns') && !cluster.dns.disabled && below(node.kubelet.config, 'resolvConf') === undefined)
    error(
      'all its name servers have loopback addresses, which pods and CoreDNS cannot reach',
      'create a file with different name servers, and set spec.kubelet.config.resolvConf to its path',
    );
  const isPermitted = cluster.packages?.permissiveSelinux;
  if (has('selinux') && isPermitted && willInstallPackages(context))
    warn(
      'SELinux will be switched to permissive mode permanently',
      'to keep it, remove spec.packages.permissiveSelinux',
    );
  else if (has('selinux'))
    warn(
      'SELinux is enforcing, and may deny pods access to files of their node',
      'run `setenforce 0`, and set SELINUX=permissive in /etc/selinux/config',
      isPermitted ? 'settings' : undefined,
    );
  if (has('read-only-usr') && needsWritableUsr(cluster, node))
    error(`/usr is read-only, so kube-controller-manager cannot mount ${FLEX_VOLUME.path}`, FLEX_VOLUME_HINT);
}

/** Problems with earlier installations, other processes and the network. */
function checkConflictsAndNetwork({ cluster, node, value, has, all, say, error, warn, opening }: CheckContext): void {
  // a kubelet that was just installed may already be running
  const isOwn = (port: string) => Number(port) === kubeletPort(node) && value('kubelet', 1) === 'active';
  const taken = all('taken').flatMap(([port = '']) => (isOwn(port) ? [] : [port]));
  if (taken.length) error(`port ${listed(taken, 9)} is already in use`, '`ss -ltnp` there shows by which process');
  const { dataDir } = node.etcd;
  if (has('etcd-data'))
    warn(
      `${dataDir} already contains data, which etcd will use`,
      `keep it if it belongs to this cluster; if it belongs to a different one, run \`mv ${dataDir} ${dataDir}.old\``,
    );
  if (cluster.networking.plugin === 'flannel') {
    const [first = ''] = all('network')
      .map(([name = '']) => name)
      .toSorted();
    if (first && first < FLANNEL)
      warn(
        `pods would get the network of /etc/cni/net.d/${first}, which takes precedence over ${FLANNEL}`,
        `\`rm /etc/cni/net.d/${first}\``,
      );
    if (has('bridge')) warn('there is a bridge cni0 of an earlier pod network', '`ip link delete cni0`');
  }
  const silent = groupByKey(all('silent').map(([host = '', port = '']) => [host, port]));
  const kubelets = new Set(allNodes(cluster).map((each) => String(kubeletPort(each))));
  for (const [host, unsorted] of silent) {
    if (opening.has(host)) continue;
    const ports = unsorted.toSorted((a, b) => Number(a) - Number(b));
    const isForLogs = ports.every((port) => kubelets.has(port));
    say(
      isForLogs ? 'warning' : 'error',
      `it cannot connect to ${host}, port ${listed(ports, 9)}${isForLogs ? ', which is needed for pod logs' : ''}: packets are dropped`,
      'allow the connection in the firewall or security group',
    );
  }
}

function checkEndpointName({ all, error }: CheckContext): void {
  for (const [name = ''] of all('unknown-name'))
    error(`it cannot resolve ${name}, the name of the API endpoint`, 'add it to DNS or /etc/hosts');
}

/** Open ports are not enough: both firewalls also reject the packets that a node forwards for pods (flannel-io/flannel#2055). */
function checkFirewalls(context: CheckContext): void {
  const { cluster, node, all, warn } = context;
  const { podSubnets } = cluster.networking;
  const subnets = podSubnets.length ? podSubnets : ['POD_SUBNET'];
  const ports = 'allow the ports in docs/guides/network.md';
  for (const [name, trusted = ''] of all('firewall')) {
    if (name === 'ufw') {
      const rules = subnets.flatMap((subnet) => [
        `ufw allow from ${subnet}`,
        `ufw route allow from ${subnet}`,
        `ufw route allow to ${subnet}`,
      ]);
      warn('ufw is active, and may block pods', `run \`ufw disable\`; or ${ports}, and run \`${rules.join(' && ')}\``);
      continue;
    }
    const blocked = subnets.filter((subnet) => !trusted.split(' ').includes(subnet));
    const sources = blocked.map((subnet) => `--add-source=${subnet}`).join(' ');
    const trust = `firewall-cmd --permanent --zone=trusted ${sources} && firewall-cmd --reload`;
    const opens = cluster.packages?.openFirewalld;
    if (opensFirewalld(context)) {
      const opened = inboundTraffic(cluster, node).map((each) => each.replace(/.*=/, ''));
      const hint = 'to write the rules yourself, remove spec.packages.openFirewalld';
      const fix = willInstallPackages(context) ? undefined : 'settings';
      warn(`firewalld will trust the pods, and open ${listed(opened, 20)}`, hint, fix);
    } else if (blocked.length)
      warn(
        'firewalld is active, and may block traffic between pods even if all ports are open',
        `run \`${trust}\`, and ${ports}; or run \`systemctl disable --now firewalld\``,
        opens ? 'settings' : undefined,
      );
    else if (!opens) warn('firewalld is active', `it trusts the pods; also ${ports}`);
  }
}

/** The configuration file of our flannel in the container runtime (templates/cluster/flannel.yaml.hbs). */
const FLANNEL = '10-flannel.conflist';

function checkHardware({ cluster, node, value, skew, uncertainty, say, error, warn }: CheckContext): void {
  const isLess = (word: string, limit: number) => value(word) !== '' && Number(value(word)) < limit;
  const off = Math.abs(skew) - uncertainty;
  if (off > CLOCK_WARNING_MS)
    say(
      off > CLOCK_LIMIT_MS ? 'error' : 'warning',
      `its clock is ${Math.round(Math.abs(skew) / 1000)} s ${skew < 0 ? 'behind' : 'ahead of'} this machine's, but certificates and etcd need correct clocks`,
      '`timedatectl set-ntp true`',
    );
  if (value('free', 1) === 'no')
    error('/var/lib is not writable', '`findmnt -T /var/lib` shows whether its file system is read-only');
  else if (isLess('free', MIN_DISK_KIB))
    say(
      isLess('free', MIN_FREE_BYTES / 1024) ? 'error' : 'warning',
      `only ${Math.round(Number(value('free')) / MIB)} MiB are free in /var/lib`,
      'it is needed for images, logs and etcd data',
    );
  if (node.role !== 'control-plane') return;
  if (isLess('memory', MIN_MEMORY_KIB)) warn('it has less than 1700 MB of memory', 'a control plane needs more');
  if (isLess('processors', MIN_PROCESSORS)) warn('it has one processor', 'a control plane needs two');
  const sync = Number(value('sync'));
  if (cluster.etcd.kind === 'local' && sync > FSYNC_MICROSECONDS)
    warn(
      `its disk takes ${Math.round(sync / 1000)} ms for a write that etcd waits for`,
      'etcd needs less than 10 ms: give it its own disk, an SSD',
    );
}

/** Values that must be unique to each machine; cloned machines share them. */
const UNIQUE = {
  'machine-id': {
    noun: 'machine id',
    hint: 'create a new one there with `rm /etc/machine-id; systemd-machine-id-setup`',
  },
  mac: {
    noun: 'MAC address',
    hint: 'give each machine its own: in the same network, packets would arrive at the wrong one',
  },
};

function findDuplicates(looks: readonly MachineReport[], word: keyof typeof UNIQUE): readonly PreflightFinding[] {
  const { noun, hint } = UNIQUE[word];
  const found = looks.flatMap(({ node, lines }) => {
    const values = new Set((lines.get(word) ?? []).flatMap(([value]) => value || []));
    return [...values].map((value) => [value, node] as const);
  });
  return [...groupByKey(found)].flatMap(([value, [first = '', ...others]]) => {
    const what = `it has the same ${noun} as ${first}, ${value}`;
    return others.map((node) => ({ node, hint, fix: undefined, severity: 'warning', what }));
  });
}
