/**
 * Uploads an encrypted copy of the cluster directory to the backup bucket, next to the snapshots that need its keys. A
 * control-plane node sends it, with the login that it has for its snapshots.
 */

import { randomUUID } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import type { RenderedCluster } from '../../directory/cluster-directory.ts';
import { factsRequest, type ManagedNode, readReachable } from '../../health/connect/managed-node.ts';
import type { NodeFacts } from '../../machines/node-facts.ts';
import { OWN_IDENTITY } from '../../pki/age/identities.ts';
import { readLastReset } from '../../pki/records/last-reset.ts';
import { openPlainStore } from '../../pki/store.ts';
import { BUCKET_DIR } from '../../render/layout.ts';
import type { Run } from '../../session/run.ts';
import type { ConnectedCluster } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';
import type { TarFile } from '../../util/tar.ts';
import { listed, oneLine } from '../../util/text.ts';
import { withSlowHint } from '../../util/timeouts.ts';
import { clusterIdOf } from './bucket.ts';
import { packDirectory } from './directory.ts';
import { fieldsOfOptions } from './directory-files.ts';
import { type Instance, instanceIn, originText } from './instances.ts';
import { timeInName } from './snapshot.ts';

/** The settings of the bucket in the desired files of a node. */
export const bucketSettings = ({ fileSet }: ManagedNode): readonly TarFile[] =>
  fileSet.files
    .filter(({ path }) => path.startsWith(`${BUCKET_DIR}/`))
    .map(({ path, content }) => ({ path: path.slice(BUCKET_DIR.length + 1), content }));

/**
 * Uploads through a node.
 * @param filter `encrypt`: the node encrypts the data. `cat`: it uploads the data unchanged
 */
export const upload = (node: ManagedNode, name: string, data: Buffer, filter: 'encrypt' | 'cat') =>
  node.agent.upload(name, filter, [...bucketSettings(node), { path: 'data', content: data }]);

/**
 * The facts of the reachable nodes, by name.
 * @param known those that were read already
 */
export async function recordsOn(
  nodes: readonly ManagedNode[],
  known: ReadonlyMap<string, { readonly facts: NodeFacts }> = new Map(),
): Promise<ReadonlyMap<string, NodeFacts>> {
  const { found } = await readReachable(nodes, async (node) => {
    const facts = known.get(node.name)?.facts ?? (await node.agent.facts(factsRequest(node)));
    return [node.name, facts] as const;
  });
  return new Map(found);
}

export interface BackupSource extends Pick<RenderedCluster, 'workspace' | 'config'> {
  readonly rendered: Pick<RenderedCluster['rendered'], 'identities' | 'trust'>;
}

/** The object with which a node tests its uploads. Some buckets accept each name only once. */
export const testObject = (node: string) => ({
  name: `test/${node}-${randomUUID()}.age`,
  content: Buffer.from('bootstrap apply has tested this bucket.\n'),
});

/**
 * The "mark": an object that shows that a cluster keeps its backups in this bucket. Its name depends only on the cluster
 * directory and its last reset, so a later `apply` can detect an earlier cluster without listing the bucket.
 */
export function markObject({ workspace, rendered }: BackupSource) {
  const lastReset = readLastReset(openPlainStore(workspace.dir))?.replaceAll(':', '');
  const name = ['test/cluster', clusterIdOf(rendered), lastReset].filter(Boolean).join('-');
  return { name, content: Buffer.from('A cluster keeps its backups here.\n') };
}

/**
 * Packs the cluster directory for an upload.
 * @returns `files`: each `path` is the suffix that is appended to `name` in the bucket. `copy`: what the nodes record
 */
export async function copyDirectory({ workspace, config, rendered }: BackupSource, instance: Instance, time: number) {
  const { archive, missing } = await packDirectory(
    workspace,
    config.cluster,
    rendered.identities.bucket?.recipients ?? [],
  );
  const name = `directory-${originText({ clusterId: clusterIdOf(rendered), instance })}-${timeInName(time)}`;

  const identity = join(workspace.dir, 'pki', OWN_IDENTITY);
  const files: TarFile[] = [];
  if (existsSync(identity)) files.push({ path: 'identity.age', content: readFileSync(identity) });
  files.push({ path: 'tar.gz.age', content: archive });

  const generation = rendered.trust.generations.at(-1)?.id ?? '';
  return { name, files, copy: { time, generation, missing: oneLine(missing, 1000) } };
}

/**
 * Uploads the cluster directory through a control-plane node. If that fails, it only warns: the nodes keep the encrypted copy, repeat
 * the upload, and upload no snapshot before it.
 * @param orFail if given, a failed upload throws the error that it returns, and leaves no copy on the nodes
 */
export async function uploadDirectory(
  run: Run,
  source: RenderedCluster & Pick<ConnectedCluster, 'connections'>,
  orFail?: (problem: string) => BootstrapError,
): Promise<void> {
  const nodes = source.connections.controlPlane;
  const facts = [...(await recordsOn(nodes)).values()];
  const { name, files, copy } = await copyDirectory(source, instanceIn(facts) ?? '', timeOfNextCopy(facts));
  const problem = await sendFiles(run, nodes, name, files);
  if (problem !== undefined && orFail) throw orFail(problem);

  // every node records the copy, and keeps the files if their upload is still pending
  const pending = problem === undefined ? undefined : { name, files, problem };
  const recordResults = await Promise.allSettled(nodes.map(({ agent }) => agent.noteDirectory(copy, pending)));
  run.signal.throwIfAborted();

  if (pending) {
    const unrecorded = recordResults
      .filter((note) => note.status === 'rejected')
      .map(({ reason }) => errorText(reason));
    const hint = unrecorded.length
      ? `${suggest('bootstrap apply')} tries it again`
      : 'the nodes repeat it every five minutes, and upload no snapshots before it';
    run.warn([`the cluster directory was not uploaded: ${problem}`, ...unrecorded].join('\n  '), hint);
  }
  warnOfIncompleteCopy(run, source.config.cluster, copy.missing);
}

/**
 * The time for the name of the next copy: at least a second after all earlier ones, even if the clock of this machine is wrong.
 * Copies are ordered by their names, and some buckets accept each name only once.
 */
function timeOfNextCopy(facts: readonly NodeFacts[]): number {
  const earlier = facts.flatMap(({ directory, pendingDirectory }) => [
    directory?.time ?? 0,
    pendingDirectory?.time ?? 0,
  ]);
  return Math.max(Date.now(), ...earlier.map((time) => time + 1000));
}

export function warnOfIncompleteCopy(run: Run, { spec }: Cluster, missing: string): void {
  const fields = fieldsOfOptions(spec);
  if (missing)
    run.warn(
      `the copy of the cluster directory for the bucket lacks ${missing}`,
      'a recovery needs these files: copy them into the cluster directory',
    );

  if (fields.length)
    run.warn(
      `the copy of the cluster directory for the bucket lacks the options that set ${listed(fields, 5)}`,
      `put them into the cluster file, or give them to ${suggest('bootstrap recover')} too`,
    );
}

/**
 * Uploads the files through the first node, and the rest through the second if that fails. More nodes are unlikely to help.
 * @returns the error, if both fail
 */
async function sendFiles(run: Run, nodes: readonly ManagedNode[], name: string, files: readonly TarFile[]) {
  let problem: string | undefined;
  let remaining = files;
  for (const node of nodes.slice(0, 2)) {
    try {
      for (const { path, content } of remaining) {
        await upload(node, `directories/${name}.${path}`, content, 'cat');
        remaining = remaining.slice(1);
      }
      return undefined;
    } catch (error) {
      if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
      problem = withSlowHint(error.timedOut, error.message);
    }
  }
  return problem;
}
