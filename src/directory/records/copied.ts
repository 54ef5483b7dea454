import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { readYaml } from '../../config/read/read-yaml.ts';
import { asList, asText, at } from '../../config/tree.ts';
import { canonicalHost } from '../../kubernetes/values/addresses.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import { CLUSTER_NAME, type Owner, readOwner, writeOwner } from '../../pki/records/cluster-name.ts';
import { authoritiesIn, tokenKeysIn } from '../../pki/records/generation.ts';
import { isEncrypted, openPlainStore, type PkiStore, readStored } from '../../pki/store.ts';
import { unlessDamaged } from '../../pki/x509/pem-blocks.ts';
import { installsSettings } from '../../render/context.ts';
import { API_SERVER_CERTIFICATE } from '../../render/layout.ts';
import { apiPlace, hasApi } from '../../render/view/common.ts';
import { reachableBy } from '../../rules/reachable.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, warning } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import type { ClusterDirectory } from '../cluster-directory.ts';
import { VERSION_FILE } from '../own-files.ts';
import type { Workspace } from '../workspace.ts';
import type { Certificates } from '../write/certificates.ts';
import { mayHaveMachines } from './endpoints.ts';

/**
 * Detects a cluster directory that was copied to create another cluster. Both clusters would share their CAs and keys, and trust
 * each other's admins. `pki/` therefore records its `Owner`: the name and hosts of the cluster. `sharedKeys` in that record is
 * empty unless the directory counts as a copy. Its `hosts` are those of the files that were last installed or handed out. They
 * may be empty, and the API servers' certificates then show them.
 */

/**
 * Runs `issue`, which issues the certificates, unless the directory was copied for another cluster. It counts as a copy until its keys
 * are replaced, or the user confirms the move. Renewals, rotations and recoveries still run in a copy, with a warning. Except in a dry
 * run, the caller must hold the lock of the directory.
 * @throws BootstrapError `refused`
 */
export async function withCopyCheck(
  directory: ClusterDirectory,
  dryRun: boolean | undefined,
  issue: () => Promise<Certificates>,
  ignoresEndpoint = false,
): Promise<Certificates> {
  const { workspace, config } = directory;
  if (!hasApi(config.cluster)) return issue();

  const store = openPlainStore(workspace.dir);
  const owner = rejectCopy(directory, ignoresEndpoint);
  // the owner is recorded before the certificates are issued, because they replace the only evidence of the previous hosts
  const mustRecord = readOwner(store) !== undefined || owner.hosts.length > 0 || owner.sharedKeys.length > 0;
  if (mustRecord && !dryRun) await writeOwner(store, owner);
  const certificates = await issue();
  // a directory of an earlier release gets the record with its next change, so that a run without changes leaves git clean
  if (certificates.pki.length && !dryRun) await writeOwner(store, owner);

  if (!owner.sharedKeys.length) return certificates;
  // the message includes the advice, because `-o json` lists only the messages of warnings
  const text = `${describeCopy(config.cluster, owner)}\n  ${howToSeparate(directory)}`;
  return { ...certificates, warnings: [...certificates.warnings, warning(text)] };
}

/** @throws BootstrapError `refused` if the command would install the settings of a copy */
export function rejectCopy(directory: ClusterDirectory, ignoresEndpoint = false): Owner {
  const { workspace, config } = directory;
  const owner = currentOwner(workspace, config.cluster, ignoresEndpoint);
  if (owner.sharedKeys.length && installsSettings(config.context))
    throw new BootstrapError('refused', describeCopy(config.cluster, owner), { hint: howToSeparate(directory) });
  return owner;
}

/** Why `pki/` seems to belong to another cluster; undefined if it does not. No key is read. */
export function whyTakenForCopy(dir: string, cluster: Cluster): string | undefined {
  const owner = currentOwner({ dir }, cluster);
  return owner.sharedKeys.length ? describeCopy(cluster, owner) : undefined;
}

/**
 * Call this when the rendered files are installed or handed out: later edits are compared with them. The caller must hold the lock of
 * the directory.
 */
export async function recordInstalled(workspace: Place): Promise<void> {
  const store = openPlainStore(workspace.dir);
  const recorded = readOwner(store);
  // Usually the hosts are left empty, because the certificates now show them. They are recorded if the directory is still marked
  // as never applied: a record with hosts then proves that files have left it.
  const hosts = mayHaveMachines(workspace) ? [] : apiServerHosts(store);
  // the record of a copy must stay; without old or new hosts, there is nothing to update
  if (recorded?.sharedKeys.length || !(recorded?.hosts.length || hosts.length)) return;

  const name = renderedName(workspace.dir) || (recorded?.name ?? '');
  await writeOwner(store, { name, hosts, sharedKeys: [] });
}

/** Records that the cluster has moved to the hosts of its cluster file. The caller must hold the lock of the directory. */
export async function recordMove({ workspace, config: { cluster } }: ClusterDirectory): Promise<void> {
  const store = openPlainStore(workspace.dir);
  const owner = currentOwner(workspace, cluster);
  // a copy that already runs next to its original has not moved
  const hasMoved = owner.sharedKeys.length > 0 && owner.hosts.length > 0;
  if (hasMoved) await writeOwner(store, { name: cluster.name, hosts: hostsOf(cluster), sharedKeys: [] });
}

type Place = Pick<Workspace, 'dir'>;

const addressesOf = ({ controlPlaneNodes }: Cluster): readonly string[] =>
  controlPlaneNodes.flatMap(({ addresses }) => addresses.map(canonicalHost));

const endpointOf = (cluster: Cluster): string => canonicalHost(apiPlace(cluster).host);

const hostsOf = (cluster: Cluster): readonly string[] => [...new Set([endpointOf(cluster), ...addressesOf(cluster)])];

/**
 * A cluster has a name, an endpoint and machines. If two of them differ from what was last installed or handed out, it is taken for
 * another cluster.
 */
function currentOwner(workspace: Place, cluster: Cluster, ignoresEndpoint = false): Owner {
  const store = openPlainStore(workspace.dir);
  const notCopied = { name: cluster.name, hosts: [], sharedKeys: [] };
  // only a directory that has had a control plane has this CA
  if (!hasApi(cluster) || !store.read(`${AUTHORITY_PATHS['front-proxy']}.crt`)) return notCopied;

  const recorded = readOwner(store) ?? { name: renderedName(workspace.dir), hosts: [], sharedKeys: [] };
  const { name } = recorded;
  const isRenamed = name !== '' && name !== cluster.name;
  const hosts = installedHosts(store, recorded, isRenamed);

  // until files leave the directory, the user can correct its endpoint
  const wasHandedOut = hosts.length > 0 && (recorded.hosts.length > 0 || name === '' || mayHaveMachines(workspace));
  const hasNewEndpoint = wasHandedOut && !ignoresEndpoint && !hosts.includes(endpointOf(cluster));
  const hasNewMachines = !addressesOf(cluster).some((address) => hosts.includes(address));
  const differences = [isRenamed, hasNewEndpoint, hasNewMachines].filter(Boolean).length;
  if (differences < 2) {
    // still the same cluster; remember its installed name and hosts, so that two separate edits also add up to a copy
    const isEdited = isRenamed || recorded.hosts.length > 0 || hostsOf(cluster).some((host) => !hosts.includes(host));
    return wasHandedOut && isEdited ? { name, hosts, sharedKeys: [] } : notCopied;
  }

  // it looks like another cluster, and counts as a copy until a rotation has replaced all the keys that it shares
  const keys = keysIn(store);
  const sharedKeys = recorded.sharedKeys.length ? recorded.sharedKeys.filter((key) => keys.includes(key)) : keys;
  const isSeparate = !sharedKeys.length || isNameConfirmed(workspace, recorded, cluster);
  return isSeparate ? { ...notCopied, hosts: hostsOf(cluster) } : { name, hosts, sharedKeys };
}

/** The hosts that the cluster was last installed with: the recorded ones, or otherwise those in the API servers' certificates. */
function installedHosts(store: PkiStore, { hosts, sharedKeys }: Owner, isRenamed: boolean): readonly string[] {
  // earlier releases recorded a copy without its hosts, and then replaced the certificates
  const isEvidenceLost = sharedKeys.length > 0 && isRenamed;
  return hosts.length || isEvidenceLost ? hosts.map(canonicalHost) : apiServerHosts(store);
}

/**
 * Whether the user has confirmed a rename by writing only the new name into the record, while the kubeconfigs still have the old
 * one.
 */
function isNameConfirmed({ dir }: Place, { name, hosts }: Owner, cluster: Cluster): boolean {
  return name === cluster.name && !hosts.length && ![name, ''].includes(renderedName(dir));
}

/** The CAs and the service-account key. A rotation replaces these files only at its end. */
function keysIn(store: PkiStore): readonly string[] {
  const read = (file: string, keysOf: (text: string) => readonly string[]) =>
    unlessDamaged(() => keysOf(store.read(file)?.text ?? '')) ?? [];
  const ofCas = Object.entries(AUTHORITY_PATHS).flatMap(([name, path]) =>
    read(`${path}.crt`, (text) => authoritiesIn(text, name)),
  );
  return [...ofCas, ...read('sa.pub', tokenKeysIn)];
}

/** The names and addresses in the stored certificates of the API servers. */
function apiServerHosts(store: PkiStore): readonly string[] {
  const names = foldersIn(store.shown('nodes')).flatMap((node) => {
    const text = store.read(`nodes/${node}/apiserver.crt`)?.text;
    return text === undefined ? [] : reachableBy([{ path: API_SERVER_CERTIFICATE, text }]).names;
  });
  return [...new Set(names)];
}

/** The name of the cluster in the kubeconfigs of the last run; empty if there are none. */
function renderedName(dir: string): string {
  const nodes = join(dir, 'nodes');
  const files = foldersIn(nodes).map((node) => join(nodes, node, 'etc/kubernetes/scheduler.conf'));
  const file = [...files, join(dir, 'admin.conf')].find((each) => existsSync(each));
  if (file === undefined) return '';

  const [kubeconfig] = readYaml({ file, text: readStored(file)?.text ?? '' }).documents;
  const [entry] = asList(at(kubeconfig, ['clusters']));
  return asText(at(entry, ['name'])) ?? '';
}

function foldersIn(root: string): readonly string[] {
  const entries = existsSync(root) ? readdirSync(root, { withFileTypes: true }) : [];
  return entries.filter((entry) => entry.isDirectory()).map(({ name }) => name);
}

/** Moves the keys and all generated files to a new folder that git ignores. They may be the only copy, so nothing is deleted. */
function moveKeysCommand(dir: string, show: (name: string) => string): string {
  let folder = 'old-keys';
  for (let i = 2; existsSync(join(dir, folder)); i++) folder = `old-keys-${i}`;

  const generated = ['pki', 'nodes', 'user-data', 'admin.conf', 'super-admin.conf', VERSION_FILE].map(show).join(' ');
  const move = `for f in ${generated}; do [ ! -e "$f" ] || mv "$f" ${show(folder)}; done`;
  return `mkdir -m 700 ${show(folder)} && echo '*' >${show(`${folder}/.gitignore`)} && ${move} && mkdir -m 700 ${show('pki')}`;
}

const describeCopy = ({ name }: Cluster, owner: Owner): string =>
  owner.name && owner.name !== name
    ? `${name} seems to be a copy of another cluster, ${owner.name}: with the same CAs and keys, each cluster trusts the other's admins`
    : `the keys of ${name} were used with another endpoint and other addresses: if another cluster has the same keys, each trusts the other's admins`;

function howToSeparate({ workspace, config: { cluster } }: ClusterDirectory): string {
  const show = (name: string) => shellQuoted(workspace.show(join(workspace.dir, name)));
  const encrypt = isEncrypted(join(workspace.dir, 'pki')) ? `${suggest('bootstrap pki encrypt')} and ` : '';
  const identity = [cluster.name, ...hostsOf(cluster)].map(shellQuoted).join(' ');
  return [
    `if it is the same cluster, or no machine has booted, keep its keys: \`echo ${identity} >${show(`pki/${CLUSTER_NAME}`)}\``,
    `if its machines have new addresses, ${suggest('bootstrap recover')} moves etcd to them, and keeps the keys too`,
    `if ${cluster.name} is new, and the other cluster keeps its own directory, move the keys away: \`${moveKeysCommand(workspace.dir, show)}\`, then run ${encrypt}${suggest('bootstrap init')}`,
    `if both already run: ${suggest('bootstrap certs rotate-ca all --apply')}, then ${suggest('bootstrap certs rotate-sa-key --apply')}`,
  ].join('\n  ');
}
