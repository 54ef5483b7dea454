import { allNodes } from '../../../config/cluster.ts';
import { annotateRecord, type RecordAnnotation, recordAnnotation } from '../../../health/state/bootstrap-config-map.ts';
import { readManifest } from '../../../kubernetes/api/manifest.ts';
import type { NodeFile } from '../../../node-files/node-files.ts';
import { workloads } from '../../../render/cluster/cluster-objects.ts';
import { isOfPki, withoutDigests } from '../../../rules/renewal.ts';
import { readyApi } from '../../../session/connections.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../../util/concurrency.ts';
import { ignoreBootstrapError } from '../../../util/errors.ts';
import { type Json, jsonText, parseJson, textAt } from '../../../util/json.ts';
import { sha256 } from '../../../util/sha256.ts';
import { isoSeconds } from '../../../util/text.ts';
import { isAboutStoppedPods } from '../../smoke-test/running-pods.ts';
import type { TaskInput } from '../input.ts';
import { alwaysRun, type Task } from '../task.ts';

/**
 * Nodes and workloads each record what they have rolled back, so that `apply` does not repeat a failed change. But the fix for a
 * failure on one node may be an edit somewhere else. So the annotation `rolled-back-change` also has digests of all parts of
 * that change. Once the user has edited any part, the single records no longer block `apply`.
 */

/**
 * The digests of each node's files, and of the other settings. Unlike with `digestForTestRecord`, each part is compared separately, and
 * no renewal changes one: a new node or certificate must not allow a change that has broken a node.
 */
function digestsForRollbackRecord({ config, rendered }: TaskInput): Map<string, string> {
  const { cluster, context } = config;
  const describeFile = ({ content, effect }: NodeFile) => {
    const pod = effect.kind === 'manifest' ? readManifest(content) : undefined;
    return sha256(pod ? jsonText(withoutDigests(pod)) : content);
  };

  const addons = (config.addons() ?? []).flatMap((addon) => addon.objects);
  const parts = new Map<string, Json>([
    ['workloads', workloads(cluster, context).map(({ data }) => data)],
    ['containerd', cluster.packages?.containerdVersion ?? ''],
    ['addons', [addons.map(({ data }) => data), config.charts().map(({ sourceDigest }) => sourceDigest)]],
  ]);
  for (const { node, files } of rendered.fileSets)
    parts.set(`node/${node}`, files.filter(({ path }) => !isOfPki(path)).map(describeFile));

  return new Map([...parts].map(([part, content]) => [part, sha256(jsonText(content)).slice(0, 8)]));
}

const describeMembers = ({ config }: TaskInput): string =>
  config.cluster.controlPlaneNodes.map(({ name, addresses }) => `${name}=${addresses}`).join(' ');

/**
 * Whether the settings differ from those of the last run that was rolled back; false if these are unknown. An added or removed
 * node is not a correction.
 * @param rolledBackAt the times in the records of the nodes. If one is later than the annotation, a later run has rolled
 *   back without recording its digests, so the settings of that run are unknown
 */
export async function isChangeCorrected(input: TaskInput, rolledBackAt: readonly string[]): Promise<boolean> {
  const api = input.config.cluster.controlPlaneNodes.length ? await input.read.anyApi() : undefined;
  const text = api && (await recordAnnotation(api, 'rolled-back-change').catch(ignoreBootstrapError));
  const record = parseJson(text ?? '');

  // a new or removed member changes the files of the other nodes, but corrects nothing
  if (textAt(record, 'members') !== describeMembers(input)) return false;
  if (rolledBackAt.some((at) => at > textAt(record, 'at'))) return false;

  return [...digestsForRollbackRecord(input)].some(([part, digest]) => {
    const recorded = textAt(record, 'digests', part);
    return recorded !== '' && recorded !== digest;
  });
}

/** Sets or removes an annotation. An unavailable API is ignored, because the nodes have their own records. Never throws. */
async function annotate({ connections }: TaskInput, name: RecordAnnotation, value: string | undefined): Promise<void> {
  await readyApi(connections, 0)
    .then((api) => annotateRecord(api, name, value))
    .catch(ignoreBootstrapError);
}

/** Makes the run record its digest if it rolls anything back. */
export const rememberRolledBackChange: Task = (input) => {
  // the nodes date their records by their own clocks
  const aheadMs = Math.max(0, ...[...input.surveyed.values()].map(({ facts }) => facts.clock - Date.now()));
  return {
    run: async ({ change: { rollback } }) => {
      if (!input.config.cluster.controlPlaneNodes.length) return;

      rollback.rememberWith(async () => {
        // If the change has stopped a node's pods, an edit elsewhere cannot fix that. So the annotation is removed, and only
        // different files on that node count as a correction.
        const record = rollback.failures.some(isAboutStoppedPods) ? undefined : await describeChange(input, aheadMs);
        await annotate(input, 'rolled-back-change', record);
      });
    },
  };
};

/**
 * The value of the annotation.
 * @param aheadMs how far the clocks of the nodes are ahead
 */
async function describeChange(input: TaskInput, aheadMs: number): Promise<string> {
  const digests = digestsForRollbackRecord(input);
  const addons = await input.read.addons().catch(ignoreBootstrapError);
  // addons count only if they were part of the change; otherwise, any routine addon update would look like a correction
  if (!addons?.plan?.changes.length) digests.delete('addons');

  return JSON.stringify({
    at: isoSeconds(Date.now() + aheadMs),
    members: describeMembers(input),
    digests: Object.fromEntries(digests),
  });
}

/** Deletes the records of a rollback after a successful run: the change has been corrected or withdrawn, or it works now. */
export const forgetRolledBackChange: Task = async (input) => {
  const { machines, surveyed, config, read } = input;
  const coversAllNodes = machines.length === allNodes(config.cluster).length;
  const annotations: RecordAnnotation[] = coversAllNodes ? ['rolled-back-change'] : [];
  // a run on some nodes shows nothing about a change of a workload, unless it has repeated that change
  if (coversAllNodes || (await read.workloads()).some(({ wasRolledBack }) => wasRolledBack))
    annotations.push('reverted');
  const values = await Promise.all(annotations.map(read.annotation));
  const existing = annotations.filter((_, i) => values[i]);

  return {
    when: alwaysRun,
    run: async ({ results: { problems = [] } }) => {
      // the gates need the record of a node that has not recovered
      const stillFails = (name: string) => problems.some(({ node, component }) => node === name && component);
      const nodes = machines.filter(({ name }) => surveyed.get(name)?.facts.reverted && !stillFails(name));
      await mapConcurrent(nodes, ({ agent }) => agent.forgetRollback().catch(ignoreBootstrapError), MACHINES_AT_ONCE);

      for (const name of existing) await annotate(input, name, undefined);
    },
  };
};
