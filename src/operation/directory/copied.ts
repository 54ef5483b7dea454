import { existsSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { isFor, reachableBy } from '../../changes/reachable.ts';
import type { Cluster } from '../../config/cluster.ts';
import { readYaml } from '../../config/read/read-yaml.ts';
import { asList, asText, at } from '../../config/tree.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import { authoritiesIn, tokenKeysIn } from '../../pki/records/generation.ts';
import { isEncrypted, openPlainStore, type PkiStore, readStored } from '../../pki/store.ts';
import { unlessDamaged } from '../../pki/x509/pem-blocks.ts';
import { installsSettings } from '../../render/context.ts';
import { API_SERVER_CERTIFICATE } from '../../render/layout.ts';
import { hasApi } from '../../render/view/common.ts';
import { BootstrapError, warning } from '../../util/errors.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import type { ClusterDirectory } from '../cluster-directory.ts';
import { VERSION_FILE } from '../own-files.ts';
import type { Certificates } from './certificates.ts';

/**
 * Relative to `pki/`. Its first line is the name of the cluster that the keys belong to. In a copy for another cluster, the other lines
 * list the keys that both have.
 */
const CLUSTER_NAME = 'cluster-name';

/** The cluster that the keys in `pki/` belong to. */
interface Owner {
  /** Empty if it is unknown: earlier releases did not record it in `pki/`. */
  readonly name: string;
  /** Empty unless the directory was copied for another cluster. */
  readonly sharedKeys: readonly string[];
}

/**
 * Runs `issue`, unless the directory was copied for another cluster. That lasts until the keys are replaced, or the user records the
 * new name; meanwhile, renewals and rotations only get a warning. Except in a dry run, the caller must hold the lock of the directory.
 * @throws BootstrapError `refused`
 */
export async function withCopyCheck(
  directory: ClusterDirectory,
  dryRun: boolean | undefined,
  issue: () => Promise<Certificates>,
): Promise<Certificates> {
  const { space, loaded } = directory;
  if (!hasApi(loaded.cluster)) return issue();

  const store = openPlainStore(space.dir);
  const recorded = readOwner(store);
  const owner = ownerNow(space.dir, loaded.cluster);
  const isCopy = owner.sharedKeys.length > 0;
  const finding = describeCopy(loaded.cluster, owner);
  if (isCopy && installsSettings(loaded.context))
    throw new BootstrapError('refused', finding, { hint: howToSeparate(directory) });

  // recorded first, because the new certificates replace the only evidence of the previous addresses
  const isChanged = recorded ? ownerText(owner) !== ownerText(recorded) : isCopy;
  if (isChanged && !dryRun) await writeOwner(store, owner);
  const certificates = await issue();
  // a directory of an earlier release gets the record with its next change, so that a run without changes leaves git clean
  if (!recorded && !isChanged && certificates.pki.length && !dryRun) await writeOwner(store, owner);

  if (!isCopy) return certificates;
  // the message includes the advice, because `-o json` lists only the messages of warnings
  return {
    ...certificates,
    warnings: [...certificates.warnings, warning(`${finding}\n  ${howToSeparate(directory)}`)],
  };
}

/** Why `pki/` seems to belong to another cluster; undefined if it does not. No key is read. */
export function whyTakenForCopy(dir: string, cluster: Cluster): string | undefined {
  const owner = hasApi(cluster) ? ownerNow(dir, cluster) : undefined;
  return owner?.sharedKeys.length ? describeCopy(cluster, owner) : undefined;
}

/** A cluster can get a new name or new machines. If it gets both at the same time, it is taken for another cluster. */
function ownerNow(dir: string, cluster: Cluster): Owner {
  const store = openPlainStore(dir);
  const before = readOwner(store) ?? { name: renderedName(dir), sharedKeys: [] };
  const same = { name: cluster.name, sharedKeys: [] };
  if (before.name === cluster.name) return same;

  const keys = keysIn(store);
  if (before.sharedKeys.length) {
    const sharedKeys = before.sharedKeys.filter((key) => keys.includes(key));
    return sharedKeys.length ? { name: before.name, sharedKeys } : same;
  }

  // only a directory that has had a control plane has this CA
  if (!store.read(`${AUTHORITY_PATHS['front-proxy']}.crt`)) return same;
  const hosts = apiServerHosts(store);
  const keepsMachine = cluster.controlPlaneNodes.some(({ addresses }) => addresses.some((each) => isFor(hosts, each)));
  if (keepsMachine) return same;

  // without the previous name, a new endpoint is the only sign of another cluster
  const hasNewEndpoint = hosts.length > 0 && cluster.endpoint !== undefined && !isFor(hosts, cluster.endpoint.host);
  return before.name || hasNewEndpoint ? { name: before.name, sharedKeys: keys } : same;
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
  return foldersIn(store.shown('nodes')).flatMap((node) => {
    const text = store.read(`nodes/${node}/apiserver.crt`)?.text;
    return text === undefined ? [] : reachableBy([{ path: API_SERVER_CERTIFICATE, text }]).names;
  });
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

function readOwner(store: PkiStore): Owner | undefined {
  const text = store.read(CLUSTER_NAME)?.text;
  if (text === undefined) return undefined;

  const [name = '', ...rest] = text.split('\n').map((line) => line.trim());
  return { name, sharedKeys: rest.filter(Boolean) };
}

const ownerText = ({ name, sharedKeys }: Owner): string => `${[name, ...sharedKeys].join('\n')}\n`;

const writeOwner = (store: PkiStore, owner: Owner) => store.write([{ path: CLUSTER_NAME, content: ownerText(owner) }]);

/** Moves the keys and all generated files to a new folder that git ignores. They may be the only copy, so nothing is deleted. */
function moveKeysCommand(dir: string, show: (name: string) => string): string {
  let folder = 'old-keys';
  for (let i = 2; existsSync(join(dir, folder)); i++) folder = `old-keys-${i}`;

  const generated = ['pki', 'nodes', 'user-data', 'admin.conf', 'super-admin.conf', VERSION_FILE].map(show).join(' ');
  const move = `for f in ${generated}; do [ ! -e "$f" ] || mv "$f" ${show(folder)}; done`;
  return `mkdir -m 700 ${show(folder)} && echo '*' >${show(`${folder}/.gitignore`)} && ${move} && mkdir -m 700 ${show('pki')}`;
}

const describeCopy = ({ name }: Cluster, owner: Owner): string =>
  owner.name
    ? `${name} seems to be a copy of another cluster, ${owner.name}: with the same CAs and keys, each cluster trusts the other's admins`
    : `the keys of ${name} were used with another endpoint and other addresses: if another cluster has the same keys, each trusts the other's admins`;

function howToSeparate({ space, loaded: { cluster } }: ClusterDirectory): string {
  const show = (name: string) => shellQuoted(space.show(join(space.dir, name)));
  const encrypt = isEncrypted(join(space.dir, 'pki')) ? '`bootstrap pki encrypt` and ' : '';
  return [
    `if it is the same cluster, keep its keys: \`echo ${shellQuoted(cluster.name)} >${show(`pki/${CLUSTER_NAME}`)}\``,
    `if ${cluster.name} is new, and the other cluster keeps its own directory, move the keys away: \`${moveKeysCommand(space.dir, show)}\`, then run ${encrypt}\`bootstrap init\``,
    'if both already run: `bootstrap certs rotate-ca all --apply`, then `bootstrap certs rotate-sa-key --apply`',
  ].join('\n  ');
}
