import { basename } from 'node:path/posix';
import type { Cluster, ClusterNode } from '../../../config/cluster.ts';
import type { NodeDirectory, NodeFile } from '../../../node-files/node-files.ts';
import { inPlacingOrder } from '../../../node-files/revision-index.ts';
import { KUBELET_DROP_IN, KUBELET_UNIT } from '../../../render/layout.ts';
import { manualPage } from '../../../util/advice.ts';
import { type Diagnostic, warning } from '../../../util/errors.ts';
import type { Json } from '../../../util/json.ts';
import { listed } from '../../../util/text.ts';
import {
  FIRST_BOOT_DIR,
  FIRST_BOOT_SERVICE,
  FIRST_BOOT_UNIT,
  type FirstBootFile,
  firstBootFiles,
  PREPARE_SCRIPT,
  PREPARE_SERVICE,
  PREPARE_UNIT,
} from '../first-boot.ts';
import type { InstallScripts } from '../scripts.ts';
import { type Secrets, type UserDataMachine, withoutSecretFiles } from '../seal.ts';
import { compressFully } from './gzip.ts';
import { copyOf, isNumber, type Payload, type RecordFile, revisionDirectories, revisionRecords } from './payload.ts';

/** Writes user-data for machines that boot with Ignition instead of cloud-init. */

const VERSION = '3.4.0';

interface IgnitionInput {
  readonly machine: UserDataMachine;
  readonly secrets: Secrets;
  readonly scripts: InstallScripts;
  /** The packed files of the node, which are embedded or downloaded, depending on `secrets`. */
  readonly payload: Payload;
  readonly compress: boolean;
  /**
   * With `inline`: include the payload and the first-boot script instead of the files, like the other formats. This saves a
   * fifth, mainly the incompressible SHA-256 hashes in the revision, which the script calculates instead.
   */
  readonly packed?: boolean;
}

/**
 * Generates an Ignition config. Ignition runs once in the initramfs: either everything is written before systemd starts any unit,
 * or the machine does not boot. So the files are included directly, and the kubelet is only enabled. The first-boot script is
 * used only for a downloaded payload, because Ignition cannot decrypt, and with `packed`.
 * Ignition supports compressed user-data only on Akamai (internal/providers/akamai, since 2.20), but it supports compressed
 * configs that another config refers to. So the outer config only contains the compressed one as a data URL, which needs neither
 * the network nor a hash.
 */
export function ignitionConfig(input: IgnitionInput): Buffer {
  const config = document({}, contentsOf(input));
  if (!input.compress) return config;
  return document({ config: { replace: { source: base64Url(compressFully(config)), compression: 'gzip' } } }, {});
}

function document(ignition: object, contents: IgnitionContents | object): Buffer {
  return Buffer.from(JSON.stringify({ ignition: { version: VERSION, ...ignition }, ...contents }));
}

function contentsOf({ machine, secrets, scripts, payload, packed }: IgnitionInput): IgnitionContents {
  if (secrets.kind === 'fetch' || (secrets.kind === 'inline' && packed))
    return firstBootContents(firstBootFiles(machine, secrets, payload, scripts), machine);
  return nodeFileContents(machine, secrets.kind === 'inline', scripts);
}

/** The files that configure locksmithd of Flatcar, or Zincati of Fedora CoreOS. */
const REBOOT_SETTINGS = /^\/etc\/(?:flatcar\/update\.conf$|zincati\/|systemd\/system\/(?:locksmithd|zincati)\.service)/;

const NO_REBOOTS = {
  '/etc/flatcar/update.conf': 'REBOOT_STRATEGY=off\n',
  '/etc/zincati/config.d/90-off.toml': '[updates]\nenabled = false\n',
};

const configuresReboots = (files: readonly { readonly path: string }[]) =>
  files.some(({ path }) => REBOOT_SETTINGS.test(path));

/**
 * Turns off the automatic reboots of a machine with an etcd member, unless the user's files configure them. Machines that were
 * created together get their updates together, so they would reboot at the same time, and etcd would lose its quorum.
 */
function rebootEntries({ fileSet, etcdDataDir }: UserDataMachine): readonly Entry[] {
  if (etcdDataDir === undefined || configuresReboots(fileSet.files)) return [];
  return Object.entries(NO_REBOOTS).map(([path, text]) => fileEntry({ path, content: Buffer.from(text), mode: 0o644 }));
}

/**
 * Warns that nodes without an etcd member reboot automatically. We do not turn that off, because they would then get no
 * security updates.
 */
export function rebootWarnings({ etcd }: Cluster, nodes: readonly ClusterNode[]): readonly Diagnostic[] {
  const hasMember = ({ role }: ClusterNode) => role === 'control-plane' && etcd.kind === 'local';
  const rebooting = nodes.filter((node) => !hasMember(node) && !configuresReboots(node.files));
  if (!rebooting.length) return [];

  const names = listed(rebooting.map(({ name }) => name));
  const message = `${names}: Flatcar (locksmithd) and Fedora CoreOS (Zincati) reboot after each update, without a drain`;
  const hint = `add /etc/flatcar/update.conf with REBOOT_STRATEGY=off, or a file in /etc/zincati/config.d, to the files of these nodes: see ${manualPage('docs/guides/user-data.md')}#automatic-reboots`;
  return [warning(message, hint)];
}

type Entry = Readonly<Record<string, Json>>;

/** The content of a config without its version. */
interface IgnitionContents {
  readonly storage: { readonly directories: readonly Entry[]; readonly files: readonly Entry[] };
  readonly systemd: { readonly units: readonly Entry[] };
}

const ROOT = 'root:root';
const HOSTNAME = '/etc/hostname';

/**
 * The files of a file set at their final paths. With `includesSecrets`, all files and their revision, and an enabled kubelet; otherwise
 * only files that may be installed before the secrets. With SELinux, Ignition labels all files according to the machine's policy
 * (internal/exec/util/selinux.go).
 */
function nodeFileContents(
  machine: UserDataMachine,
  includesSecrets: boolean,
  scripts: InstallScripts,
): IgnitionContents {
  const { files, directories } = includesSecrets ? machine.fileSet : withoutSecretFiles(machine.fileSet);
  const hasHostnameFile = files.some(({ path }) => path === HOSTNAME);
  const fileEntries = hasHostnameFile ? [] : [...hostnameEntries(machine.hostname)];
  const directoryEntries = directories.map(directoryEntry);
  fileEntries.push(...rebootEntries(machine));

  // each file is followed by its copy for the revision, because gzip only finds repetitions within 32 KiB
  for (const file of inPlacingOrder(files)) {
    if (!isKubeletUnit(file)) fileEntries.push(fileEntry(file, file.owner));
    if (includesSecrets) fileEntries.push(fileEntry(copyOf(file)));
  }

  // `scripts.machine` defines `prepare_machine`; after a successful call, the script deletes its directory
  const prepare = `${scripts.machine}${expiryCheck(machine)}prepare_machine ${machine.prepare} && rm -r "$root"${FIRST_BOOT_DIR}\n`;
  fileEntries.push(fileEntry({ path: PREPARE_SCRIPT, content: Buffer.from(prepare), mode: 0o600 }));
  fileEntries.push(...(machine.additional ?? []).map((file) => fileEntry(file)));

  if (includesSecrets) {
    directoryEntries.push(...revisionDirectories(machine).map(directoryEntry));
    fileEntries.push(...revisionRecords(machine).map((file) => fileEntry(file)));
  }

  return {
    storage: { directories: directoryEntries, files: fileEntries },
    systemd: {
      units: [kubeletEntry(files, includesSecrets), { name: PREPARE_SERVICE, enabled: true, contents: PREPARE_UNIT }],
    },
  };
}

/**
 * A line of shell that rejects expired user-data, like the check in install.sh. `stop` cancels the start of the kubelet, which
 * waits for this script. A machine with pod logs is exempt: its kubelet has run before, so it is already a node.
 */
function expiryCheck({ expires }: UserDataMachine): string {
  const stop = `systemctl stop --no-block kubelet.service; echo 'bootstrap: this user-data has expired: generate it again' | tee /dev/console`;
  return expires
    ? `[ "$(date +%s)" -lt ${expires} ] || ls /var/log/pods/* >/dev/null 2>&1 || { ${stop}; exit 1; }\n`
    : '';
}

/** The first-boot script, its files, and a unit that runs it. */
function firstBootContents(files: readonly FirstBootFile[], machine: UserDataMachine): IgnitionContents {
  const { hostname, fileSet } = machine;
  // the update services read these before the script has installed them
  const early = fileSet.files.filter(({ path, sensitive }) => REBOOT_SETTINGS.test(path) && !sensitive);
  return {
    storage: {
      directories: [directoryEntry({ path: FIRST_BOOT_DIR, mode: 0o700, owner: ROOT })],
      files: [
        ...hostnameEntries(hostname),
        ...rebootEntries(machine),
        ...[...early, ...files].map((file) => fileEntry(file)),
      ],
    },
    systemd: {
      units: [kubeletEntry([], false), { name: FIRST_BOOT_SERVICE, enabled: true, contents: FIRST_BOOT_UNIT }],
    },
  };
}

/** Modes are decimal. The user must exist on the machine; the default is root. */
function directoryEntry({ path, mode, owner }: NodeDirectory): Entry {
  return { path, mode, ...parseOwner(owner) };
}

/** Without `overwrite`, a machine does not boot if its image already contains the file (internal/exec/stages/files). */
function fileEntry({ path, content, mode }: RecordFile, owner = ROOT): Entry {
  const common = { path, overwrite: true, mode, contents: { source: dataUrl(content) } };
  return owner === ROOT ? common : { ...common, ...parseOwner(owner) };
}

function parseOwner(owner: string): Entry {
  const [user = '', group = ''] = owner.split(':');
  if (isNumber(user)) return { user: { id: Number(user) }, group: { id: Number(group) } };
  return { user: { name: user }, group: { name: group } };
}

/** Overwrites the name that Afterburn has received from the cloud (afterburn-hostname.service). */
function hostnameEntries(hostname: string | undefined): readonly Entry[] {
  if (hostname === undefined) return [];
  return [fileEntry({ path: HOSTNAME, content: Buffer.from(`${hostname}\n`), mode: 0o644 })];
}

/** Whether Ignition can write this file as a unit: units always have mode 0644 and belong to root. */
function isKubeletUnit({ path, mode }: NodeFile): boolean {
  return (path === KUBELET_UNIT || path === KUBELET_DROP_IN) && mode === 0o644;
}

/**
 * The kubelet's unit and drop-in, which are left out of the files: a path must not be both a file and a unit (config/v3_4/types/config.go:
 * ErrPathConflictsSystemd). If the unit has no contents here, it is in the image or among the files, and `enabled` becomes a systemd
 * preset.
 */
function kubeletEntry(files: readonly NodeFile[], enabled: boolean): Entry {
  const text = (path: string) => files.find((file) => file.path === path && isKubeletUnit(file))?.content.toString();
  const contents = text(KUBELET_UNIT);
  const dropIn = text(KUBELET_DROP_IN);

  return {
    name: basename(KUBELET_UNIT),
    enabled,
    ...(contents !== undefined && { contents }),
    ...(dropIn !== undefined && { dropins: [{ name: basename(KUBELET_DROP_IN), contents: dropIn }] }),
  };
}

/**
 * The content of a file as a URL. Text is not encoded as base64, because that compresses badly: only characters that are invalid
 * in a URL are escaped (RFC 2396 section 2.4.3; Ignition is as strict: vincent-petithory/dataurl, isURLCharRune).
 */
function dataUrl(content: Buffer): string {
  const text = content.toString();
  if (!Buffer.from(text).equals(content)) return base64Url(content);
  return `data:,${encodeURI(text).replaceAll('#', '%23')}`;
}

function base64Url(content: Buffer): string {
  return `data:;base64,${content.toString('base64')}`;
}
