import { parseGoBool } from '../../kubernetes/values/go-values.ts';
import type { RollbackGuards } from '../../machines/rollback-guards.ts';
import { IDENTITY } from '../../pki/secrets/encryption.ts';
import { findKeyFile, findKeyFileToKeep, findLostKeys } from '../../rules/own-keys.ts';
import { apiServerFlag, runsApiServer } from '../../rules/releases.ts';
import type { Running } from '../../rules/running.ts';
import type { ClusterChange } from './cluster-change.ts';
import { rejectionsOf } from './evidence.ts';

/**
 * Checks whether the rollback of one control-plane node would do harm. A rollback is a change too, so it must pass the
 * rules in `src/rules`. The result is given to the node, which enforces it (templates/node/parts/guards.sh).
 */

/** The return of one control-plane node from an unconfirmed revision. */
interface NodeRollback {
  readonly node: string;
  readonly previous: Running;
  /** What the nodes run when the rollback is due, for nodes that have been updated since the plan was made. */
  readonly updated: ReadonlyMap<string, Running>;
}

/**
 * Judges a rollback with the rules for all changes. It assumes that the new API server has served; the node checks that when the
 * rollback is due.
 * @param planned the change that installs the revision
 */
export async function judgeRollback(
  planned: ClusterChange,
  { node, previous, updated }: NodeRollback,
): Promise<RollbackGuards> {
  const running = new Map([...planned.running, ...updated]);
  const now = running.get(node);
  if (!now || !runsApiServer(previous)) return {};

  // if the rollback keeps the new EncryptionConfiguration, the previous manifests run with the current keys
  const keyFile = findKeyFileToKeep(now, previous);
  const wanted = keyFile ? { ...previous, ownKeys: now.ownKeys } : previous;
  const rejections = await rejectionsOf({
    ...planned,
    controlPlane: [{ node, now, wanted, etcdData: [], isRollback: true, hasServed: true }],
    running,
    readyApis: new Set([...planned.readyApis, node]),
    encryption: new Map([[node, wanted.encryption]]),
    // the kubelets, the API objects and the stored data have worked with the previous revision
    kubelets: undefined,
    networking: undefined,
    isStored: async () => false,
    rollback: {},
  });
  if (!keyFile && !rejections.length) return {};

  // the providers that encrypt new values now, and whose keys the previous revision lacks. `ownKeys` come from the user's file
  const lostWriters = findLostKeys(now, previous).filter(({ isWriter }) => isWriter);
  // A value in etcd begins with the name of its provider. So only a provider that the previous file lacks proves that the new
  // file was used.
  const previousProviders = [...(previous.ownKeys?.values() ?? [])].flat().map(({ provider }) => provider);
  const addedProviders = lostWriters
    .map(({ provider }) => provider)
    .filter((each) => each !== IDENTITY && !previousProviders.includes(each));

  // an API server serves even if it cannot connect to its KMS plugin, so only etcd shows whether the plugin has encrypted anything
  const addsPlugin = addedProviders.some((each) => each.startsWith('kms:'));
  const rejectsOnlyKeys = rejections.every(
    ({ field }) => field === 'spec.apiServer.extraArgs.encryption-provider-config',
  );
  const writesOnlyWithAdded = addedProviders.length === lostWriters.length;
  // an API server that reloads this file uses the new keys without a restart
  const reloadsSameFile = findKeyFile(now) === findKeyFile(previous) && reloadsKeys(previous);

  return {
    keyFile,
    rejections: rejections.map(({ message }) => message),
    isInUse: lostWriters.length > 0 && reloadsSameFile,
    etcdDecides: addsPlugin && rejectsOnlyKeys && writesOnlyWithAdded && storesLocally(now),
    prefixes: [...new Set(addedProviders)].flatMap(storedPrefixes),
  };
}

/** How the values of a provider begin in etcd: `k8s:enc:aescbc:v1:key1:` for `aescbc:key1`. */
const storedPrefixes = (provider: string): readonly string[] =>
  ['v1', 'v2'].map((version) => `k8s:enc:${provider.replace(':', `:${version}:`)}:`);

const storesLocally = (running: Running): boolean =>
  running.processes.has('etcd') && !apiServerFlag(running, 'etcd-servers-overrides');

const reloadsKeys = (running: Running): boolean =>
  parseGoBool(apiServerFlag(running, 'encryption-provider-config-automatic-reload') ?? 'false') !== false;
