import { expect, test } from 'vitest';
import { parseFacts } from '../../../src/machines/node-facts.ts';
import { createChangeProgress } from '../../../src/workflows/apply/change.ts';
import { wasInterrupted } from '../../../src/workflows/apply/check/rolled-back.ts';
import {
  forgetRolledBackChange,
  isChangeCorrected,
  rememberRolledBackChange,
} from '../../../src/workflows/apply/rollback/memory.ts';
import { render, specOf } from '../../support/render-fixtures.ts';

/** Whether `apply` resumes on a node that reports this record of a rollback. */
function resumesAfter(why: string, code?: string): boolean {
  const lines = ['node\tcp1\t0\tboot', 'kubelet\tactive\tenabled', 'disk\t1\tyes', 'owners\tyes'];
  lines.push(`reverted\t2\t2026-12-01T00:00:00Z\t${why}`);
  if (code) lines.push(`reverted-code\t${code}`);

  const { reverted } = parseFacts(`${lines.join('\n')}\nend\n`);
  if (!reverted) throw new Error('the record was not read');
  return wasInterrupted(reverted);
}

test.each([
  ['not-confirmed', true],
  ['not-desired', true],
  ['node-stopped', true],
  ['etcd-data-missing', true],
  ['not-ready', false],
  ['not-installed', false],
  ['etcd-data-damaged', false],
  ['reset', false],
] as const)('after a rollback with the code %s, apply resumes: %s, whatever the reason says', (code, resumes) => {
  for (const why of ['the node stopped', 'other words']) expect(resumesAfter(why, code)).toBe(resumes);
});

test.each([
  ['it was not confirmed within 600 seconds', true],
  ['the node stopped while it was being installed', true],
  ['the etcd data is missing', true],
  ['a different revision is desired', true],
  ['the etcd data is damaged', false],
  ['kubelet: the node stopped', false],
  ['', false],
])('after the record "%s" of an earlier release, apply resumes: %s', (why, resumes) => {
  expect(resumesAfter(why)).toBe(resumes);
});

const OTHER_FLAG = specOf(3, { scheduler: { extraArgs: { v: 2 } } });
const WITH_WORKER = specOf(3, {
  nodes: [1, 2, 3, 4].map((n) => ({
    name: n < 4 ? `cp${n}` : 'w1',
    addresses: [`10.0.0.${10 + n}`],
    role: n < 4 ? 'control-plane' : 'worker',
  })),
});

test.each([
  ['the same cluster file', false, specOf(3), '2000'],
  ['another flag', true, OTHER_FLAG, '2000'],
  ['another flag, after a later rollback that the API has not recorded', false, OTHER_FLAG, '2999'],
  ['more control-plane nodes', false, specOf(5), '2000'],
  ['an added worker', false, WITH_WORKER, '2000'],
])('%s corrects a change that was rolled back: %s', async (_, expected, spec, rolledBackAt) => {
  let stored: unknown;
  const request = async (_method: string, _path: string, { body = stored }) => {
    stored = body;
    return { status: 200, body };
  };
  const anyApi = async () => ({ request });
  const inputFor = async (given: object) => {
    const rendered = await render(given);
    return {
      rendered,
      config: { ...rendered, addons: () => [], charts: () => [] },
      surveyed: new Map(),
      read: { anyApi, addons: async () => undefined },
      connections: { nodeClients: new Map(), workers: [{}], apiThroughWorker: anyApi },
    } as never;
  };
  const change = createChangeProgress();
  change.rollback.onRollback();
  await (await rememberRolledBackChange(await inputFor(specOf(3))))?.run?.({ change } as never);
  await change.rollback.remember();
  expect(await isChangeCorrected(await inputFor(spec), [rolledBackAt])).toBe(expected);
});

test.each([
  ['all nodes', true, 3, false],
  ['one node', false, 1, false],
  ['one node that has repeated it', true, 1, true],
])('a run on %s forgets a rolled-back change of kube-proxy: %s', async (_, expected, nodes, wasRolledBack) => {
  const config = await render(specOf(3));
  const requests: unknown[] = [];
  const request = async (...args: readonly unknown[]) => {
    requests.push(args);
    return { status: 200, body: {} };
  };
  const task = await forgetRolledBackChange({
    config,
    machines: config.cluster.controlPlaneNodes.slice(0, nodes),
    surveyed: new Map(),
    read: { annotation: async () => 'digest', workloads: async () => [{ wasRolledBack }] },
    connections: { nodeClients: new Map(), workers: [{}], apiThroughWorker: async () => ({ request }) },
  } as never);
  await task?.run?.({ results: {} } as never);
  expect(JSON.stringify(requests).includes('bootstrap-reverted')).toBe(expected);
});
