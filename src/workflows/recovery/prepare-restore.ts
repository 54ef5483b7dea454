/**
 * The first half of a restore (restore.ts): the checks, the confirmation and the copies, none of which stops the
 * cluster.
 */

import { ETCD_MANIFEST, type ManagedNode } from '../../health/connect/managed-node.ts';
import { type EtcdMemberView, quorumOf } from '../../health/etcd/quorum.ts';
import { manifestsOf } from '../../health/pods/desired.ts';
import { findOutdatedDirectory, type GenerationRecords } from '../../health/state/generations.ts';
import type { RestoreOptions, SnapshotFile } from '../../machines/agent.ts';
import { GENERATIONS, generationsText } from '../../pki/records/generation.ts';
import { openPkiStore } from '../../pki/store.ts';
import { MANIFESTS } from '../../render/layout.ts';
import { etcdDataDir, etcdSetting, processOf } from '../../render/manifests/process.ts';
import type { Run } from '../../session/run.ts';
import type { ConnectedCluster } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { isoSeconds, listed } from '../../util/text.ts';
import { type CheckedSnapshot, noteOf, objectsIn, rejectOtherCluster } from '../backup/check-snapshot.ts';
import { originOf, sentTo, takenAt, timeInName, trySnapshot } from '../backup/snapshot.ts';
import { keepReading, providersOn, rejectUnread, undecryptableWith, unreadable } from '../encryption-status.ts';
import { revisionAfterRestore } from './choose-data.ts';
import { readLostNodes } from './lost-nodes.ts';
import type { RestorePoint, RestoreRequest } from './restore.ts';

interface Preparing extends Pick<RestorePoint, 'currentRevision'> {
  readonly snapshot: SnapshotFile;
  /** Whether a failure may delete the nodes' restore records. False if an earlier restore has begun, which must still be finished. */
  readonly canCancel: boolean;
  /**
   * The histories of keys and nodes ("generations") that the nodes have stored. They show whether a cluster directory is
   * outdated.
   */
  readonly records: GenerationRecords;
}

/**
 * Does everything that is possible while the cluster still runs: verifies the snapshot and copies it to each node.
 * @returns the Nodes that the snapshot lacks
 */
export async function prepareRestore(
  run: Run,
  { workspace, config, file, nodes, movedFiles, acceptsUnknown, confirm }: RestoreRequest,
  opened: ConnectedCluster,
  { snapshot, currentRevision, canCancel, records }: Preparing,
): Promise<readonly string[]> {
  const { rendered } = opened;
  const { controlPlane, observer } = opened.connections;
  const [first] = controlPlane;
  if (!first) return [];

  const members = await Promise.all(
    controlPlane.map(async (node) => ({
      agent: node.agent,
      own: memberIn(node.name, movedFiles ? desiredManifest(node) : await installedManifest(node)),
    })),
  );
  const restored = members.map(({ own }) => own);
  // if `nodes` is set, `recover` has deliberately selected only some of the members
  if (!nodes) rejectOthers((await observer.cluster()).etcd.members, restored);

  const { sha256, size } = snapshot;
  const note = noteOf(workspace.dir, file, sha256);
  const contents = await run.step('reading its objects', () => objectsIn(snapshot, workspace.show(file)));
  const newerGenerations = rejectOtherCluster(
    { rendered, config },
    contents,
    note,
    acceptsUnknown,
    originOf(file, note)?.clusterId,
  );
  const tried = await run.step(`verifying it on ${first.name}`, () => trySnapshot(run, first.agent, snapshot));

  const installedProviders = await providersOn(controlPlane);
  const desiredProviders = rendered.identities.encryption?.providers ?? new Map();
  // the encrypted objects of the snapshot that the installed or the desired keys cannot decrypt
  const unread = await run.step('finding its encrypted objects', () =>
    unreadable(config.cluster, rendered, snapshot, [...installedProviders, desiredProviders]),
  );
  const store = openPkiStore(workspace.dir);
  await rejectUnread(store, 'the snapshot', undecryptableWith(unread, installedProviders), installedProviders);

  const lostNodes = nodes ? [] : await readLostNodes(run, opened, contents, originOf(file, note)?.instance);
  await confirm({
    ...restorePointOf(workspace.dir, { file, snapshot, contents }),
    ...tried,
    currentRevision,
    lostNodes,
  });

  // adopt the snapshot's newer PKI generations: the restored API will have them, and this directory would then count as outdated
  if (
    newerGenerations &&
    !findOutdatedDirectory({ ...rendered.trust, generations: newerGenerations }, [...records.values()])
  )
    await store.write([{ path: GENERATIONS, content: generationsText(newerGenerations) }]);
  // the API servers may still have an encryption key that the snapshot needs, but that the next `apply` would remove: keep
  // it
  const leaving = await keepReading(store, unread, installedProviders);
  if (leaving.length)
    run.warn(
      'the snapshot contains objects that are encrypted with a key that was about to be removed, so the key is kept',
      `${suggest('bootstrap encryption rotate --apply')} rewrites all objects; then this key can be removed`,
    );

  const now = Date.now();
  const shared = {
    time: timeInName(now),
    initialCluster: restored.flatMap((own) => own.peerUrls.split(',').map((url) => `${own.member}=${url}`)).join(),
    clusterToken: `restored-${now}`,
    // the amount by which the restore raises the etcd revision
    bump: revisionAfterRestore(now, [tried.revision, currentRevision ?? 0]) - tried.revision,
  };

  try {
    await run.step('copying the snapshot to the nodes', () =>
      allEnded(controlPlane.map(({ name, agent }) => agent.takeSnapshot(snapshot, sentTo(run, name, size)))),
    );
    await run.step('restoring it next to the current data', () =>
      allEnded(members.map(({ agent, own }) => agent.prepareRestore(sha256, { ...own, ...shared }))),
    );
    if (run.signal.aborted) throw new BootstrapError('failed', 'interrupted');
  } catch (error) {
    // errors are ignored here: `status` reports the leftovers on a node that could not be reached
    if (canCancel) await Promise.allSettled(controlPlane.map(({ agent }) => agent.cancelRestore()));
    throw error;
  }

  return lostNodes;
}

/** Describes the state in a snapshot. `currentRevision` is left undefined. */
export function restorePointOf(
  dir: string,
  checked: Pick<CheckedSnapshot, 'file' | 'snapshot' | 'contents'>,
): RestorePoint {
  const { file, snapshot, contents } = checked;
  // the time in the name of a copied member database is that of the copy, not that of its data
  const named = file.includes('-database-') ? undefined : takenAt(file) || undefined;
  return {
    time: contents.time ? isoSeconds(contents.time) : (noteOf(dir, file, snapshot.sha256)?.time ?? named),
    revision: contents.revision,
    keys: contents.values.size,
    currentRevision: undefined,
  };
}

/** Like `Promise.all`, but nothing is still running when it fails. */
export const allEnded = (calls: readonly Promise<void>[]) => Promise.allSettled(calls).then(() => Promise.all(calls));

type OwnMember = Pick<RestoreOptions, 'member' | 'peerUrls' | 'dataDir'>;

/** @throws BootstrapError `refused` if the members that are not restored have a quorum: they could continue with the old data */
export function rejectOthers(
  members: readonly Pick<EtcdMemberView, 'name' | 'id' | 'peerUrls' | 'voter'>[],
  restored: readonly OwnMember[],
): void {
  const isRestored = ({ name, peerUrls }: Pick<EtcdMemberView, 'name' | 'peerUrls'>) =>
    restored.some((own) => own.member === name || own.peerUrls.split(',').some((url) => peerUrls.includes(url)));
  const voters = members.filter(({ voter }) => voter);
  const others = voters.filter((member) => !isRestored(member)).map(({ name, id }) => name || id);
  if (others.length < quorumOf(voters.length)) return;

  const [are, them] = others.length === 1 ? ['is an etcd member', 'it'] : ['are etcd members', 'them'];
  const message = `${listed(others)} ${are}, but not in the cluster file: the old cluster could continue there, next to the restored one`;
  const hint = `${suggest('bootstrap apply')} removes ${them} from etcd, or ${suggest('bootstrap recover')} if etcd has no quorum; then run this command again`;
  throw new BootstrapError('refused', message, { hint });
}

/** The name of the manifest while etcd is stopped (templates/node/node.sh: set_hidden). */
const HIDDEN = `${MANIFESTS}/.etcd.yaml.bootstrap-new`;

async function installedManifest({ agent }: ManagedNode): Promise<string | undefined> {
  const found = await agent.read([ETCD_MANIFEST, HIDDEN]);
  return (found.get(ETCD_MANIFEST) ?? found.get(HIDDEN))?.toString();
}

const desiredManifest = ({ fileSet }: ManagedNode) =>
  manifestsOf(fileSet).find(({ path }) => path === ETCD_MANIFEST)?.text;

/**
 * The member according to the manifest of a node.
 * @throws BootstrapError if that is missing or incomplete
 */
function memberIn(name: string, text: string | undefined): OwnMember {
  if (text === undefined)
    throw new BootstrapError('refused', `${ETCD_MANIFEST} is missing`, {
      node: name,
      hint: `run ${suggest('bootstrap apply')} first`,
    });

  const process = processOf(text, 'etcd');
  if (typeof process === 'string') throw new BootstrapError('failed', `${process}`, { node: name });

  const peerUrls = etcdSetting(process, 'initial-advertise-peer-urls');
  if (peerUrls === undefined)
    throw new BootstrapError('failed', `${ETCD_MANIFEST} has no --initial-advertise-peer-urls`, { node: name });
  return { member: etcdSetting(process, 'name') ?? 'default', peerUrls, dataDir: etcdDataDir(process) };
}
