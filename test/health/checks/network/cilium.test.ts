import { describe, expect, test } from 'vitest';
import { diagnose } from '../../../../src/health/causes/diagnose.ts';
import { finding } from '../../../../src/health/causes/table.ts';
import { readAgentNotes } from '../../../../src/health/checks/network/cilium.ts';
import { observePodNetwork } from '../../../../src/health/checks/network/findings.ts';
import { statusOf } from '../../../../src/health/checks/status/status-of.ts';
import { isSchedulable } from '../../../../src/kubernetes/api/schedulable.ts';
import { placedMessage } from '../../../../src/util/errors.ts';
import type { JsonMap } from '../../../../src/util/json.ts';
import { agent, ago, apiWith, configChanged, node } from '../../../support/cilium-pods.ts';
import { printed } from '../../../support/printed.ts';
import { clusterOf, specOf } from '../../../support/render-fixtures.ts';
import { BUNDLES, NOW, withNode } from '../../../support/status-fixtures.ts';

const cluster = clusterOf(
  specOf(1, { networking: { plugin: 'cilium', cilium: { version: '1.20.0' } }, dns: { disabled: true } }),
);
const { signal } = new AbortController();

const LOG = `time=2026-03-01T10:00:00.1Z level=fatal msg="unable to run agent" error="native routing cidr must be configured"
time=2026-03-01T10:00:00.2Z level=info msg="Stop hook executed"
`;

async function problemsOn(w1: ReturnType<typeof node>, pods: readonly JsonMap[], desiredNumberScheduled = 2) {
  const api = apiWith({
    nodes: [node('cp1'), w1],
    pods: [agent('cp1', 'ready'), ...pods],
    cilium: { status: { desiredNumberScheduled, numberReady: 1 } },
    log: LOG,
  });
  const { findings } = await observePodNetwork({ cluster, api, signal }, []);
  return diagnose(findings.filter(({ node }) => node !== undefined));
}

describe('the agent is named as the only cause', () => {
  test.each([
    ['is missing', 'no-network', [], "w1: Cilium's agent is missing", true],
    ['is starting', 'no-network', [agent('w1', 'starting')], "w1: Cilium's agent is starting", true],
    ['starts after a reboot', 'ready', [agent('w1', 'rebooted')], "w1: Cilium's agent is starting", true],
    [
      'crashes',
      'ready',
      [agent('w1', 'crashing')],
      `w1: Cilium's agent fails: its container crashes (3 restarts): "unable to run agent: native routing cidr must be configured"`,
      false,
    ],
  ] as const)('if it %s', async (_, state, pods, text, isTransient) => {
    const problems = await problemsOn(node('w1', state), pods);
    expect(problems.map(placedMessage)).toEqual([expect.stringContaining(text)]);
    expect(problems[0]?.isTransient).toBe(isTransient);
  });

  test('but not while a restarted kubelet has not probed it yet', async () => {
    const unreadyFor = (seconds: number) => {
      const pod = agent('w1', 'ready');
      const conditions = [{ type: 'Ready', status: 'False', lastTransitionTime: ago(seconds) }];
      const containerStatuses = pod.status.containerStatuses.map((each) => ({ ...each, ready: false }));
      return problemsOn(node('w1'), [{ ...pod, status: { ...pod.status, conditions, containerStatuses } }]);
    };
    expect(await unreadyFor(20)).toEqual([]);
    expect(await unreadyFor(50)).toHaveLength(1);
    expect(isSchedulable([{ key: 'node.cilium.io/agent-not-ready', effect: 'NoSchedule' }])).toBe(true);
  });

  test('but not on a node that is down, or that has another pod network', async () => {
    expect(await problemsOn(node('w1', 'down'), [agent('w1', 'crashing')])).toEqual([]);
    expect(await problemsOn(node('w1'), [], 1)).toEqual([]);
  });
});

test('IP forwarding is only blamed once the agent runs, because it enables that', async () => {
  async function causesWith(state: 'ready' | 'crashing', device = 'cilium_host') {
    const status = { desiredNumberScheduled: 1, numberReady: 0 };
    const api = apiWith({ nodes: [node('cp1')], pods: [agent('cp1', state)], cilium: { status }, log: LOG });
    const podNetwork = await observePodNetwork({ cluster, api, signal }, []);
    const findings = [finding('error', 'no-sandbox', { why: '', isStarting: false }, { node: 'cp1' })];
    const addresses = [
      ['eth0', '10.0.0.11/24'],
      [device, '10.244.0.9/32'],
    ];
    const machine = new Map(Object.entries({ forward: [['0']], address: addresses }));
    const observed = withNode('cp1', { machine }, { cluster, podNetwork, findings });
    return statusOf(observed, BUNDLES, NOW).problems.map(({ cause }) => cause);
  }

  expect(await causesWith('crashing')).toEqual(['cilium-agent', 'no-sandbox']);
  expect(await causesWith('ready')).toEqual(['forwarding-off', 'no-sandbox']);
  // after a reboot, before the kubelet has updated the pod
  expect(await causesWith('ready', 'eth1')).toEqual(['cilium-agent', 'no-sandbox']);
});

describe('agents that are older than their configuration', () => {
  const checksum = (value: string) => ({ 'cilium.io/cilium-configmap-checksum': value });
  const withChecksum = { template: { metadata: { annotations: checksum('a') } } };

  async function noteFor(spec: JsonMap, pod: JsonMap, config: JsonMap, annotations = {}) {
    const api = apiWith({
      cilium: { spec },
      pods: [pod],
      'cilium-config': config,
      bootstrap: { metadata: { annotations } },
    });
    return (await readAgentNotes(api, cluster, signal))[0]?.text;
  }

  test('are noted with a restart that is tested', async () => {
    expect(printed(await noteFor({}, agent('w1', 'ready'), configChanged('helm', 60)))).toMatch(
      /on w1 are older than their configuration.*rollOutCiliumPods to true and run `bootstrap apply`/,
    );
    expect(await noteFor({}, agent('w1', 'ready'), configChanged('helm', 7200))).toBeUndefined();
  });

  test('are not those that a rollback has left alone', async () => {
    expect(await noteFor(withChecksum, agent('w1', 'ready', checksum('a')), configChanged('helm', 60))).toBeUndefined();
  });

  test('must be deleted after a manual edit, or with the strategy OnDelete', async () => {
    const pod = agent('w1', 'ready', checksum('a'));
    expect(await noteFor(withChecksum, pod, configChanged('kubectl-edit', 60))).toContain('delete pod cilium-w1');
    const onDelete = { updateStrategy: { type: 'OnDelete' } };
    expect(await noteFor(onDelete, agent('w1', 'ready'), configChanged('helm', 60))).toContain('delete pod cilium-w1');
  });

  test('are left to `apply` if it has paused their rollout', async () => {
    const record = { 'bootstrap/rollout-cilium': '{}' };
    expect(await noteFor(withChecksum, agent('w1', 'ready', checksum('b')), {}, record)).toContain(
      'finishes their rollout',
    );
  });
});
