import { type Cluster, type ClusterNode, holdsAddress, type PackageSettings } from '../../config/cluster.ts';
import {
  containerdChoices,
  minimumContainerd,
  supportedWith,
  unsupportedContainerd,
} from '../../kubernetes/versions/containerd-releases.ts';
import { type Generation, generationsText } from '../../pki/records/generation.ts';
import { KUBELET_DROP_IN, NODE_STATE } from '../../render/layout.ts';
import { proxyExport } from '../../render/machine/containerd.ts';
import {
  FLEX_VOLUME_HINT,
  fallbackArguments,
  needsWritableUsr,
  usesContainerd,
} from '../../render/machine/machine-options.ts';
import { manualPage } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic, warning } from '../../util/errors.ts';
import { posixQuoted } from '../../util/posix-quote.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import type { Format } from './formats/encode.ts';
import type { RecordFile } from './formats/payload.ts';
import { NODE_IP_SCRIPT, nodeIpLines } from './node-ip.ts';
import { PROVIDER_ID_LINE } from './provider-id.ts';
import { type Distribution, NO_ARP, PACKAGE_MANAGERS, PROVIDERS, type ProviderName } from './providers.ts';
import type { InstallScripts } from './scripts.ts';

/**
 * What user-data adds to the rendered files of a node, because no `apply` runs on the machine: the installation of packages, and files
 * for the first boot. Also reports the settings that user-data cannot provide.
 */

/** Selects the parts of templates/user-data/packages.sh to include. If the distribution is unknown, both package managers are included. */
export function packageFeatures(
  { packages, bundle }: Cluster,
  format: Format,
  distribution: Distribution | undefined,
): Readonly<Record<string, boolean>> {
  const manager = distribution && PACKAGE_MANAGERS[distribution];
  const hasKey = packages?.kubelet.kind === 'repository' && packages.kubelet.key !== '';
  return {
    packages: packages !== undefined && !bundle && format === 'cloud-config',
    key: hasKey,
    'no-key': !hasKey,
    distribution: manager !== undefined,
    apt: manager !== 'dnf',
    dnf: manager !== 'apt-get',
  };
}

/** The first-boot files and settings that install spec.packages. */
export interface PackageInstaller {
  /** By their names in the directory of the first boot. */
  readonly files: Readonly<Record<string, string>>;
  readonly settings: Readonly<Record<string, string>>;
}

interface InstallerOptions {
  readonly distribution?: Distribution | undefined;
  /** A containerd that the machine already has is replaced if it is too old. */
  readonly replacesRuntime?: boolean;
}

/** @returns undefined if the cluster has no spec.packages, or the machine cannot download them */
export function packageInstaller(
  cluster: Cluster,
  node: ClusterNode,
  scripts: InstallScripts,
  { distribution, replacesRuntime }: InstallerOptions = {},
): PackageInstaller | undefined {
  const { packages, bundle } = cluster;
  if (!packages || bundle) return undefined;

  const { kubelet } = packages;
  const key = kubelet.kind === 'repository' && kubelet.key ? { 'packages.asc': kubelet.key } : {};

  const settings = repositorySettings(cluster, node, packages);
  if (settings) {
    if (distribution) settings['manager'] = PACKAGE_MANAGERS[distribution];
    if (replacesRuntime)
      settings['supported'] = supportedWith(cluster.version.minor).join(' ') || minimumContainerd(cluster.version);
    return { files: { 'packages.sh': proxyExport(cluster) + scripts.packages, ...key }, settings };
  }

  // a program that does not come from a repository needs the installer of `apply`, which is larger
  const calls = installerCalls(cluster, node, packages);
  if (calls === undefined) return undefined;
  return { files: { 'packages.sh': calls, 'installer.sh': scripts.installer, ...key }, settings: {} };
}

/** Until an upgrade is finished, kubelets keep the previous minor version. */
function kubeletVersionOf({ version, upgradedFrom }: Cluster) {
  const { text, minor } = upgradedFrom ?? version;
  return { withoutPrefix: text.slice(1), minor };
}

/** The settings of templates/user-data/packages.sh; undefined unless both programs come from repositories. */
function repositorySettings(
  cluster: Cluster,
  node: ClusterNode,
  { kubelet, containerd, containerdVersion }: PackageSettings,
): Record<string, string> | undefined {
  if (kubelet.kind !== 'repository' || containerd.kind !== 'repository') return undefined;

  const kubeletVersion = kubeletVersionOf(cluster);
  const { dnf = '', apt = '' } = containerd.fallback ?? {};
  const names = containerd.name === 'containerd' ? 'containerd containerd.io' : containerd.name;
  const versions = containerdVersion
    ? [containerdVersion]
    : containerdChoices(cluster.version).map((each) => `${each}.`);
  return {
    repository: kubelet.url,
    minor: String(kubeletVersion.minor),
    kubelet: kubelet.name,
    kubelet_version: kubeletVersion.withoutPrefix,
    runtime: usesContainerd(node) ? names : '',
    versions: versions.join(' '),
    // `-` lets the script fall back to any version of containerd
    any: containerdVersion ? '' : '-',
    runtime_repo: dnf,
    runtime_apt: apt,
  };
}

/** A script that calls installer.sh for each program; undefined if the machine cannot download one of them. */
function installerCalls(cluster: Cluster, node: ClusterNode, packages: PackageSettings): string | undefined {
  const kubeletVersion = kubeletVersionOf(cluster);
  const containerd = { program: 'containerd', version: packages.containerdVersion, origin: packages.containerd };
  const kubelet = { program: 'kubelet', version: kubeletVersion.withoutPrefix, origin: packages.kubelet };
  const programs = usesContainerd(node) ? [containerd, kubelet] : [kubelet];

  // the script runs inside install.sh, which provides `$here`, `$prepare` and `find_program`, and reports `$what` if it fails
  const lines = [
    `${proxyExport(cluster)}what='containerd and the kubelet cannot be installed'`,
    // creates an empty key file if there is none, because installer.sh gets it as input
    ': >>"$here/packages.asc"',
  ];
  for (const { program, version, origin } of programs) {
    if (origin.kind === 'bundle' || origin.kind === 'file') return undefined;

    let args: readonly string[];
    if (origin.kind === 'repository') {
      const url = origin.url && `${origin.url}/v1.${kubeletVersion.minor}`;
      args = ['prepare-repository', program, version, origin.name, url, ...fallbackArguments(origin.fallback)];
    } else {
      args = ['prepare-file', program, version, origin.sha256, origin.place];
    }

    // if no version is specified, a program that the image already has is kept
    const unlessInstalled = version ? '' : `find_program ${program} || `;
    const prepare = `sh "$here/installer.sh" ${args.map(posixQuoted).join(' ')} <"$here/packages.asc"`;
    const install = `sh "$here/installer.sh" install ${program} $prepare`;
    lines.push(`${unlessInstalled}{ ${prepare}; ${install}; }`);
  }
  return `${lines.join('\n')}\n`;
}

/** This drop-in of the kubelet is not part of a revision, so `apply` keeps it. */
const DROP_IN = KUBELET_DROP_IN.replace(/[^/]*$/, '30-user-data.conf');

interface FileAdditions {
  /**
   * Set if the node takes etcd snapshots: the generations of the cluster's CAs and keys (pki/records/generation.ts). The first
   * one is used in the names of snapshots.
   */
  readonly backup: readonly Generation[] | undefined;
  readonly extendsCertificates?: boolean;
  /** The name of its Node, if the user-data leaves out the timers, and `apply --objects` sends them later (upkeep.ts). */
  readonly awaitingNode?: string | undefined;
  /** Addresses that pods must not connect to. */
  readonly blocked: readonly string[];
  /** Pods have IPv6 addresses. */
  readonly forwardsIpv6: boolean;
  /** The directory that exists while etcd has its data, if the node checks for it at boot. */
  readonly etcdData: string | undefined;
  /** The ranges in which the machine finds its addresses. */
  readonly nodeSubnets: readonly string[];
  /** The first boot saves the machine's provider ID. */
  readonly hasProviderId?: boolean;
}

const UPKEEP_SERVICE = 'bootstrap-upkeep.service';
const UPKEEP_SCRIPT = `${NODE_STATE}/upkeep.sh`;
const ETCD_DATA_SERVICE = 'bootstrap-etcd-data.service';
const ETCD_DATA_SCRIPT = `${NODE_STATE}/etcd-data.sh`;

/** The files that start the timers and the check for etcd data with the kubelet, block the metadata service, forward IPv6, and find the address. */
export function additionalFiles(additions: FileAdditions, scripts: InstallScripts): readonly RecordFile[] {
  const { backup, extendsCertificates, awaitingNode, blocked, forwardsIpv6, etcdData, nodeSubnets, hasProviderId } =
    additions;
  const texts = new Map<string, string>();
  const dropIn: string[] = [];

  if (backup || etcdData || extendsCertificates || awaitingNode) dropIn.push('[Unit]');
  // it runs at each start of the kubelet, because a restored snapshot can bring the label back
  if (awaitingNode) {
    dropIn.push(`Wants=${UPKEEP_SERVICE}`);
    texts.set(UPKEEP_SCRIPT, scripts.awaitUpkeep);
    texts.set(
      `/etc/systemd/system/${UPKEEP_SERVICE}`,
      `[Service]\nExecStart=/bin/sh ${UPKEEP_SCRIPT} ${awaitingNode}\n`,
    );
  }
  // the first boot has begun before the drop-in that starts the timer was installed
  if (extendsCertificates) dropIn.push('Wants=bootstrap-extend.timer');
  if (backup) {
    dropIn.push('Wants=bootstrap-backup.timer');
    texts.set(`${NODE_STATE}/node.sh`, scripts.backup);
    if (backup.length) texts.set(`${NODE_STATE}/generations`, generationsText(backup.slice(0, 1)));
  }
  if (etcdData) {
    dropIn.push(`Wants=${ETCD_DATA_SERVICE}`);
    texts.set(ETCD_DATA_SCRIPT, scripts.etcdData);
    texts.set(`/etc/systemd/system/${ETCD_DATA_SERVICE}`, etcdDataUnit(etcdData));
  }

  const service = blocked.map(blockingLine);
  if (forwardsIpv6) service.push(IPV6_FORWARDING_LINE);
  if (hasProviderId) service.push(PROVIDER_ID_LINE);
  if (nodeSubnets.length) {
    service.push(...nodeIpLines(nodeSubnets));
    texts.set(NODE_IP_SCRIPT, scripts.nodeIp);
  }
  if (service.length) dropIn.push('[Service]', ...service);
  if (dropIn.length) texts.set(DROP_IN, `${dropIn.join('\n')}\n`);

  return [...texts].map(([path, text]) => ({ path, content: Buffer.from(text), mode: 0o600 }));
}

/**
 * The unit that checks at boot that etcd still has its data. The kubelet waits for `check`, but not for `watch`. The unit remains active,
 * so that a restart of the kubelet during a restore does not run it again.
 */
function etcdDataUnit(directory: string): string {
  // quotes the path, and doubles `$` and `%` (systemd.service(5), "Command lines")
  const quotedDirectory = JSON.stringify(directory).replace(/[$%]/g, '$&$&');
  const dataDir = directory.replace(/\/member(?:\/wal)?$/, '');
  return `[Unit]
After=bootstrap-recover.service ${mountUnits(dataDir).join(' ')}
Before=kubelet.service
[Service]
RemainAfterExit=yes
ExecStartPre=-/bin/sh ${ETCD_DATA_SCRIPT} check ${quotedDirectory}
ExecStart=-/bin/sh ${ETCD_DATA_SCRIPT} watch ${quotedDirectory}
`;
}

/**
 * The units that can mount a directory (systemd.unit(5), "String Escaping"). The check waits for a slow disk, but must also run if the
 * mount fails, which `RequiresMountsFor` would prevent.
 */
function mountUnits(directory: string): readonly string[] {
  const escaped = (text: string) => Buffer.from(text).toString('hex').replace(/../g, '\\x$&');
  const names = directory
    .slice(1)
    .replace(/^\.|[^\w:./]/gu, escaped)
    .split('/')
    .filter(Boolean);
  return names.map((_, i) => `${names.slice(0, i + 1).join('-')}.mount`);
}

/**
 * The line of the drop-in that blocks connections from pods to an address, except for DNS.
 * The chain FORWARD sees the packets of pods, but not those of the host. The table mangle is evaluated before the rules with which pod
 * networks accept packets. Port 53 stays open, because some clouds serve DNS at the same address. The prefix `-` ignores a failure, so
 * that the kubelet also starts on an image without iptables.
 */
function blockingLine(address: string): string {
  const program = `${address.includes(':') ? 'ip6tables' : 'iptables'} -w -t mangle`;
  const rule = `FORWARD -d ${address} -p tcp ! --dport 53 -j DROP`;
  return `ExecStartPre=-/bin/sh -c '${program} -C ${rule} 2>/dev/null || ${program} -I ${rule}'`;
}

/**
 * The line of the drop-in that enables IPv6 forwarding. The kernel would then ignore router advertisements, and delete their routes,
 * unless accept_ra is 2 (Documentation/networking/ip-sysctl.rst). The interfaces of pods must not accept them: they are created later,
 * with the settings of `default`.
 */
const IPV6_FORWARDING_LINE = `ExecStartPre=-/bin/sh -c '${[
  'cd /proc/sys/net/ipv6/conf && grep -qx 0 all/forwarding || exit 0',
  'for f in $$(grep -lx 1 */accept_ra | grep -v ^default/); do echo 2 >$$f; done',
  'echo 1 >all/forwarding',
].join('; ')}'`;

/** Warnings about settings of the cluster that do not work with this format or provider. */
export function unsupportedSettings(cluster: Cluster, format: Format, name: ProviderName): readonly Diagnostic[] {
  const { loadBalancer, packages, bundle } = cluster;
  const { title, virtualIp } = PROVIDERS[name];
  const warnings =
    packages && !bundle && format === 'cloud-config' ? [...oldContainerdWarnings(cluster, packages)] : [];

  if (format === 'ignition' && cluster.controlPlaneNodes.some((node) => needsWritableUsr(cluster, node))) {
    const message = 'kube-controller-manager does not start if /usr is read-only, as on Flatcar and Fedora CoreOS';
    warnings.push(asUnsafe('read-only-usr', 'kube-controller-manager', warning(message, FLEX_VOLUME_HINT)));
  }

  if (virtualIp && holdsAddress(cluster) && !loadBalancer.bgp) {
    const message = `spec.loadBalancer.type ${loadBalancer.type} moves an address between nodes, which ${title} ${virtualIp}`;
    const hint = `use the type external with a load balancer of the cloud, or the type local (${manualPage('docs/guides/load-balancer.md')})`;
    const problem = warning(message, hint);
    warnings.push(
      virtualIp === NO_ARP ? asUnsafe('virtual-address-in-cloud', 'spec.loadBalancer.type', problem) : problem,
    );
  }
  return warnings;
}

/** @throws BootstrapError `usage` if the cluster file asks for packages that this user-data cannot install */
export function checkPackages({ packages, bundle }: Cluster, { format }: { readonly format: Format }): void {
  // `field` completes the option `--set FIELD=null`, so it can contain a first option for a second field
  const reject = (what: string, instead: string, field: string) => {
    const hint = `${instead}. If the image has containerd and the kubelet, add --set ${field}=null`;
    throw new BootstrapError('usage', `the user-data cannot install ${what}`, { hint });
  };

  if (bundle) {
    if (!bundle.url)
      reject('spec.bundle.file', 'upload it, and set spec.bundle.url', 'spec.bundle=null --set spec.packages');
    else if (format !== 'cloud-config')
      reject(
        `spec.bundle with --format ${format}`,
        'use --format cloud-config',
        'spec.bundle=null --set spec.packages',
      );
  } else if (packages && format !== 'cloud-config') {
    reject(`spec.packages with --format ${format}`, 'use --format cloud-config', 'spec.packages');
  } else if (packages?.kubelet.kind === 'file' || packages?.containerd.kind === 'file') {
    reject('packages from files on this machine', 'use a URL as their source', 'spec.packages');
  }
}

/** The version of containerd in Debian 13. */
const DEBIAN_CONTAINERD = '1.7.24';

/** Warns now about an unsupported containerd version, because the user would not see a warning at the first boot. */
function oldContainerdWarnings(
  { version }: Cluster,
  { containerd, containerdVersion }: PackageSettings,
): readonly Diagnostic[] {
  const isFromDistribution =
    containerd.kind === 'repository' && containerd.name === 'containerd' && !containerd.fallback?.apt;
  if (!containerdVersion && !isFromDistribution) return [];

  // `false`: a cluster with an offline bundle does not get here
  const problem = unsupportedContainerd(containerdVersion || DEBIAN_CONTAINERD, version, false);
  if (!problem) return [];
  return [warning(containerdVersion ? problem.message : `Debian's ${problem.message}`, problem.hint)];
}
