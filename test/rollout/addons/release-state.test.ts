import { gzipSync } from 'node:zlib';
import { expect, test } from 'vitest';
import type { ApiClient } from '../../../src/clients/api-client.ts';
import type { AddonRecord } from '../../../src/health/checks/addons.ts';
import type { LoadedChart } from '../../../src/render/cluster/charts.ts';
import {
  type ChartState,
  isUpgrade,
  needsHelm,
  releaseState,
  runsHelm,
  versionChange,
  wasInstalled,
} from '../../../src/rollout/addons/release-state.ts';

const DESIRED = `bootstrap ${'d'.repeat(32)}`;
const FIELDS: Partial<LoadedChart> = {
  namespace: 'apps',
  release: 'web',
  version: '1.0.0',
  digest: 'd'.repeat(64),
  sourceDigest: 'source',
  isStored: true,
  values: { replicas: 2 },
};
const CHART = FIELDS as LoadedChart;

interface Given {
  readonly record?: AddonRecord;
  readonly chart?: Partial<LoadedChart>;
}

/** @param history `status` or `status: description` of each revision, oldest first. Revision N has the chart version N.0.0 */
function stateOf(history: readonly string[], { record, chart }: Given = {}) {
  const secrets = history.map((entry, i) => {
    const [status, description] = entry.split(': ');
    const version = i + 1;
    const release = {
      version,
      info: { status, description },
      config: CHART.values,
      chart: { metadata: { version: `${version}.0.0` } },
    };
    return {
      metadata: { name: `web.v${version}`, labels: { status, version: String(version) } },
      data: { release: btoa(gzipSync(JSON.stringify(release)).toString('base64')) },
    };
  });

  let reads = 0;
  const get = async (path: string) => {
    reads += 1;
    if (reads > 20) throw new Error('the revisions are read in a loop');
    return secrets.find(({ metadata }) => path.endsWith(metadata.name));
  };
  const api = { list: async () => secrets, get } as unknown as ApiClient;
  const records = new Map(record && [['Helm release apps/web', record]]);
  return releaseState({ api, inventory: { objects: new Set(), records } }, { ...CHART, ...chart });
}

const DEPLOYED = `deployed: ${DESIRED}`;
const SUPERSEDED = `superseded: ${DESIRED}`;
const AWAITED = { awaited: [{ apiVersion: 'apps/v1', kind: 'Deployment', namespace: 'apps', name: 'web' }] };
const UNFINISHED = { isUnfinished: true };
const ONCE = { isInstalledOnce: true };

test.each<[string, readonly string[], Given, string]>([
  ['does not exist', [], {}, 'new'],
  ['was uninstalled', ['superseded', 'uninstalled'], { record: { digest: 'd' } }, 'new'],
  ['has failed for another user', ['failed'], {}, 'new, base 1'],
  ['matches', ['superseded', DEPLOYED], {}, 'ready, base 2'],
  ['matches, but was not ready yet', [DEPLOYED], { record: AWAITED }, 'unready, base 1'],
  ['matches, but has a later failed upgrade', [DEPLOYED, 'failed'], {}, 'changed, base 1'],
  ['differs', ['deployed'], {}, 'changed, base 1, fallback 1'],
  ['differs, and has never been ready', ['deployed'], { record: AWAITED }, 'changed, base 1'],
  ['is being installed by another user', ['failed', 'pending-install'], {}, 'busy, base 1'],

  ['was interrupted before Helm has stored it', [], { record: UNFINISHED }, 'interrupted'],
  ['was interrupted during its installation', ['failed'], { record: UNFINISHED }, 'interrupted, attempted 1.0.0'],
  ['was interrupted at the end', [DEPLOYED], { record: UNFINISHED }, 'interrupted, base 1, attempted 1.0.0'],
  [
    'was interrupted during an upgrade',
    ['deployed', 'pending-upgrade'],
    { record: { ...UNFINISHED, fallback: { revision: 1, digest: 'd' } } },
    'interrupted, base 1, fallback 1, attempted 2.0.0',
  ],
  [
    'was interrupted, and has no deployed revision left',
    ['superseded', 'failed'],
    { record: UNFINISHED },
    'interrupted, base 2, attempted 2.0.0',
  ],

  [
    'was rolled back from this chart',
    ['deployed'],
    { record: { rolledBack: 'source' } },
    'rolled-back, base 1, fallback 1',
  ],
  [
    'is retried after a rollback',
    ['deployed'],
    { record: { rolledBack: 'source' }, chart: { isRetried: true } },
    'changed, base 1, fallback 1',
  ],
  [
    'was rolled back to this chart twice',
    [...Array(9).fill('failed'), SUPERSEDED, 'superseded: Rollback to 10', 'deployed: Rollback to 11'],
    {},
    'ready, base 12',
  ],
  ['was rolled back to a deleted revision', ['deployed: Rollback to 0'], {}, 'changed, base 1, fallback 1'],
  [
    'was rolled back to a deleted revision whose digest is recorded',
    ['deployed: Rollback to 0'],
    { record: { digest: 'public' }, chart: { publicDigest: 'public' } },
    'ready, base 1',
  ],
  ['claims a rollback to itself', ['deployed: Rollback to 1'], {}, 'changed, base 1, fallback 1'],
  [
    'only mentions a rollback',
    [SUPERSEDED, 'deployed: Rollback to 1 or Rollback to 1'],
    {},
    'changed, base 2, fallback 2',
  ],

  ['is installed once, and does not exist yet', [], { chart: ONCE }, 'new'],
  ['is installed once, and was changed since', ['deployed'], { chart: ONCE }, 'ready, base 1, fallback 1'],
  ['is installed once, and was deleted since', [], { chart: ONCE, record: { digest: 'd' } }, 'ready'],
  ['is installed once, and was not ready yet', [DEPLOYED], { chart: ONCE, record: AWAITED }, 'unready, base 1'],

  ['has no archive, but the same version and values', ['deployed'], { chart: { isStored: false } }, 'ready, base 1'],
  [
    'has no archive, and other values',
    [DEPLOYED],
    { chart: { isStored: false, values: {} } },
    'changed, base 1, fallback 1',
  ],
  [
    'has no archive, and another version',
    [DEPLOYED],
    { chart: { isStored: false, version: '2.0.0' } },
    'changed, base 1, fallback 1',
  ],
])('the state of a release that %s', async (_, history, given, expected) => {
  const { state, base, fallback, attempted } = await stateOf(history, given);
  const parts = [
    state,
    base && `base ${base.version}`,
    fallback && `fallback ${fallback.version}`,
    attempted && `attempted ${attempted}`,
  ];
  expect(parts.filter(Boolean).join(', ')).toBe(expected);
});

test('Helm does not run for a release that is busy or was rolled back, although it differs', () => {
  const states: readonly ChartState[] = ['ready', 'unready', 'new', 'changed', 'interrupted', 'rolled-back', 'busy'];
  expect(states.filter(runsHelm)).toEqual(['new', 'changed', 'interrupted']);
  expect(states.filter(needsHelm)).toEqual(['new', 'changed', 'interrupted', 'rolled-back', 'busy']);
});

test('a release was installed if any revision has succeeded', async () => {
  expect(wasInstalled((await stateOf(['deployed', 'failed'])).revisions)).toBe(true);
  expect(wasInstalled((await stateOf(['failed'])).revisions)).toBe(false);
});

test.each([
  ['v1.0.0-dev', '1.0.0-dev', undefined],
  ['1.0.0-dev', 'v1.0.0-dev', undefined],
  ['1.9.0', '1.10.0', 'upgrade'],
  ['1.10.0', '1.9.0', 'downgrade'],
  ['1.0.0+b', '1.0.0+a', 'upgrade'],
  ['latest', '1.0.0', 'upgrade'],
  ['1.0.0', 'latest', 'upgrade'],
])('the change from version %s to %s is %s', (from, to, expected) => expect(versionChange(from, to)).toBe(expected));

test('a chart is an upgrade if nothing or an older version is deployed', async () => {
  const deployed = await stateOf(['deployed']);
  expect(isUpgrade(await stateOf([]), CHART)).toBe(true);
  expect(isUpgrade(deployed, { ...CHART, version: '1.1.0' })).toBe(true);
  expect(isUpgrade(deployed, CHART)).toBe(false);
});
