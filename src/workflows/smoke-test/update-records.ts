/** Stores on each Node what worked before `nodes update` changed it, so that a later run can finish the test of an interrupted update. */

import { type ApiClient, isMissing, isSuccess } from '../../clients/api-client.ts';
import { patchObject, rejection, retryFor } from '../../clients/api-retry.ts';
import {
  parseTestRecordText,
  readTestRecord,
  type TestRecord,
  writeTestRecord,
} from '../../health/checks/smoke-test-record.ts';
import { UPDATE_ANNOTATION } from '../../health/checks/untested-updates.ts';
import { listNodes } from '../../health/state/node-objects.ts';
import { nameOf } from '../../kubernetes/api/manifest.ts';
import { PATHS } from '../../kubernetes/api/objects.ts';
import { plainText } from '../../util/advice.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { jsonText } from '../../util/json.ts';
import { listNodesOfSteps } from './check-key.ts';
import { selectBaselineOfNode, withoutBaseline } from './earlier-runs.ts';

/** The test record identifies a change by the digest of its settings. Updates change no settings, so they use this fixed value. */
export const UPDATES_CHANGE = 'updates';

/** By the name of the Node. */
export type UpdateRecords = ReadonlyMap<string, TestRecord>;

async function annotateNode(api: ApiClient, node: string, value: string | null): Promise<void> {
  const body = { metadata: { annotations: { [UPDATE_ANNOTATION]: value } } };
  const answer = await patchObject(api, PATHS.nodes.named(node.toLowerCase()), body, retryFor(30));
  if (!isSuccess(answer) && !isMissing(answer)) throw rejection(answer, `annotate the node ${node}`);
}

/** Stores the part of `baseline` that is about this node. */
export const writeUpdateRecord = (api: ApiClient, node: string, baseline: TestRecord): Promise<void> =>
  annotateNode(api, node, plainText(jsonText(selectBaselineOfNode(baseline, node))));

/** @param nodes default: all that have a record */
export async function deleteUpdateRecords(api: ApiClient, nodes?: Iterable<string>): Promise<void> {
  const names = nodes ?? (await listUpdateRecords(api)).keys();
  await mapConcurrent([...names], (node) => annotateNode(api, node, null));
}

/** The records of the nodes that have not passed the last test of their update. */
export async function listUpdateRecords(api: ApiClient): Promise<UpdateRecords> {
  const records = new Map<string, TestRecord>();
  for (const node of await listNodes(api)) {
    const text = node.metadata?.annotations?.[UPDATE_ANNOTATION];
    if (text !== undefined) records.set(nameOf(node), parseTestRecordText(text));
  }
  return records;
}

/**
 * Moves the baseline of an unfinished update to the Nodes. Earlier releases kept it in the cluster-wide test record, which
 * does not show which nodes the update had reached.
 * @param untouched the Nodes that still need their update and are not cordoned. The other nodes of the baseline get a record
 */
export async function migrateUpdateBaseline(api: ApiClient, untouched: readonly string[]): Promise<void> {
  const old = await readTestRecord(api);
  if (old?.change !== UPDATES_CHANGE) return;

  const skipped = new Set([...untouched, ...(await listUpdateRecords(api)).keys()]);
  const nodes = listNodesOfSteps(old.passed).filter((node) => !skipped.has(node.toLowerCase()));
  await mapConcurrent(nodes, (node) => writeUpdateRecord(api, node, old));

  // drop the failures that the interruption has caused: the new records lead to them again, after that step is finished
  const failures = old.failures.filter(({ isFromInterruption }) => !isFromInterruption);
  await writeTestRecord(api, withoutBaseline({ ...old, failures }));
}
