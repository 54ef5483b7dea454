/**
 * The record of the smoke test, an annotation of the ConfigMap `bootstrap`. `workflows/smoke-test` stores there what worked before a
 * change and what has failed since; `status` reports the failures.
 */

import type { ReadingApi } from '../../clients/api-client.ts';
import type { ObjectApi } from '../../clients/api-retry.ts';
import { retryFor } from '../../clients/api-retry.ts';
import type { ConfigMap } from '../../kubernetes/api/objects.ts';
import { below, isMap, type Json, jsonText, listAt, parseJson, textAt } from '../../util/json.ts';
import { oneLine } from '../../util/text.ts';
import { type Finding, finding } from '../causes/table.ts';
import { annotateRecord, annotationIn, CONFIG_MAP_PATH } from '../state/bootstrap-config-map.ts';

export interface RecordedFailure {
  readonly key: string;
  readonly text: string;
  /** The digest of the settings that were being applied when the test failed; '' if no change is blamed. */
  readonly change: string;
  /** The step worked before an interrupted run, and failed when the next one began. The rest of the change may end the failure. */
  readonly isFromInterruption: boolean;
}

/** What the first test on a node has seen. Later tests compare with it, to tell the effects of the change from those of users. */
export interface NodeBaseline {
  allocatable?: Json;
  isReady?: boolean;
  hasNetworkPolicy?: boolean;
  /** The nodes to which it could not connect. */
  lostPeers?: readonly string[];
  /** The first connection to another node that has worked: from where, and the `readPolicyDigest` of that time. */
  connection?: { source: string; policies: string };
}

/** What the next run needs if this one is killed, or leaves a failure behind. */
export interface TestRecord {
  /** The digest of the settings that are being applied. */
  readonly change: string;
  /** The nodes of the smoke test. */
  readonly nodes: readonly string[];
  /** The keys of the steps that passed before the change. */
  readonly passed: readonly string[];
  /** The keys of the problems that existed before the change. */
  readonly broken: readonly string[];
  readonly failures: readonly RecordedFailure[];
  /** The baseline of each tested node, by node name. This field name is stored in the API, so it must not change. */
  readonly firstSights?: Readonly<Record<string, NodeBaseline>>;
}

export function parseTestRecord(configMap: ConfigMap | undefined): TestRecord | undefined {
  const text = annotationIn(configMap, 'smoke-test');
  return text === undefined ? undefined : parseTestRecordText(text);
}

/** Missing and damaged fields are empty. */
export function parseTestRecordText(text: string): TestRecord {
  const data = parseJson(text);
  const readTexts = (field: string) => listAt(data, field).map(String);
  const passed = readTexts('passed');
  const readFailure = (each: Json) => ({
    key: textAt(each, 'key'),
    text: oneLine(textAt(each, 'text'), 600),
    change: textAt(each, 'change'),
    // A record of an earlier release lacks this field, and marks such a failure by listing its key in `passed` too.
    isFromInterruption: (below(each, 'isFromInterruption') ?? passed.includes(textAt(each, 'key'))) === true,
  });

  const baselines = below(data, 'firstSights');
  const hasValidBaselines = isMap(baselines) && Object.values(baselines).every(isMap);
  return {
    ...(hasValidBaselines && { firstSights: baselines as Record<string, NodeBaseline> }),
    change: textAt(data, 'change'),
    nodes: readTexts('nodes'),
    passed,
    broken: readTexts('broken'),
    failures: listAt(data, 'failures').map(readFailure),
  };
}

/** @throws ProbeError */
export const readTestRecord = async (api: Pick<ReadingApi, 'get'>): Promise<TestRecord | undefined> =>
  parseTestRecord(await api.get(CONFIG_MAP_PATH));

/**
 * @param record undefined removes it.
 * @throws ProbeError
 */
export async function writeTestRecord(api: ObjectApi, record: TestRecord | undefined): Promise<void> {
  await annotateRecord(api, 'smoke-test', record && jsonText(record), retryFor(10));
}

/** @throws ProbeError */
export async function findRecordedTestFailures(api: Pick<ReadingApi, 'get'>): Promise<readonly Finding[]> {
  const failures = (await readTestRecord(api))?.failures.map(({ text }) => text) ?? [];
  return failures.length ? [finding('error', 'test-failed', { failures: [...new Set(failures)] })] : [];
}
