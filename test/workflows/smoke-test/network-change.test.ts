import { beforeEach, describe, expect, test } from 'vitest';
import { blockedOutcome, failedOutcome, type TestOutcome } from '../../../src/workflows/smoke-test/steps/steps.ts';
import { apply, changeNetwork, type ScriptedCluster, scriptCluster } from './scripted-cluster.ts';

let cluster: ScriptedCluster;
beforeEach(() => {
  cluster = scriptCluster();
});

const isChanged = () => cluster.settings.get('cp1') === 'new';
const lostTo = (peer: string) => ({ ...failedOutcome(`packets between nodes are lost: ${peer}`), peers: [peer] });
const NO_PEER = blockedOutcome('no other node has an address to test');

describe('a new pod network on the node that runs all pods of cluster DNS', () => {
  function afterChange(fromWorker: (node: string) => TestOutcome | undefined, before = () => NO_PEER) {
    cluster.outcomeOf = (node, step) => {
      if (step !== 'pod-network') return undefined;
      if (!isChanged()) return node === 'cp1' ? before() : undefined;
      return node === 'cp1' ? NO_PEER : fromWorker(node);
    };
  }

  test.each([[['cp1', 'w1']], [['cp1']]])('fails if no node can connect to it, with the canaries %s', async (nodes) => {
    afterChange(() => lostTo('cp1'));
    expect(await changeNetwork(cluster, nodes)).toContain(
      'w1: connections to other nodes: packets between nodes are lost: cp1',
    );
  });

  test('also fails if those pods have moved there during the run', async () => {
    afterChange(
      () => lostTo('cp1'),
      () => ({ state: 'passed', text: '' }),
    );
    expect(await changeNetwork(cluster, ['cp1', 'w1'])).toContain('packets between nodes are lost: cp1');
  });

  test('also fails if the first of the other nodes has become unreachable', async () => {
    afterChange((node) => (node === 'w1' ? blockedOutcome('no route to host') : lostTo('cp1')));
    expect(await changeNetwork(cluster, ['cp1', 'w1'])).toMatch(/^w2: /);
  });

  test('also fails if only a node with the same change can connect', async () => {
    cluster.settings.set('w1', 'new');
    afterChange((node) => (node === 'w1' ? undefined : lostTo('cp1')));
    expect(await changeNetwork(cluster, ['cp1', 'w1'])).toMatch(/^w2: /);
  });

  test('passes if only one of the other nodes has lost its network', async () => {
    afterChange((node) => (node === 'w1' ? lostTo('cp1') : undefined));
    expect(await changeNetwork(cluster, ['cp1', 'w1'])).toBe('');
  });

  test('is not blamed if no node could connect to it before', async () => {
    cluster.outcomeOf = (node, step) => {
      if (step !== 'pod-network') return undefined;
      return node === 'cp1' ? NO_PEER : lostTo('cp1');
    };
    expect(await changeNetwork(cluster, ['cp1', 'w1'])).toBe('');
  });

  test('is not blamed for a connection between two unchanged nodes', async () => {
    afterChange(() => lostTo('w3'));
    expect(await changeNetwork(cluster, ['cp1', 'w1'])).toBe('');
  });
});

test('a killed change of the pod network fails when it resumes, if it has cut off workers that it never reached', async () => {
  cluster.outcomeOf = (node, step) =>
    node !== 'cp1' && step === 'pod-network' && isChanged() ? lostTo('cp1') : undefined;
  await apply(cluster, 'new', { killedAfter: 'installing cp1' });
  const { error } = await apply(cluster, 'new', { resumesNetworkChange: true });
  expect(error).toContain('packets between nodes are lost: cp1');
});
