import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { staticPods } from '../support/kube.ts';
import { rig } from '../support/rig.ts';
import { withTestClients } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'members';
const addressOf = (name: string) => `10.99.0.${10 + Number(name.slice(2))}`;

/** Sets the control-plane nodes in the cluster file. */
function nodes(...names: readonly string[]): void {
  edit({
    'spec.profiles': [names.length > 1 ? 'ha' : 'single'],
    'spec.nodes': names.map((name) => ({ name, addresses: [addressOf(name)] })),
  });
}

interface Member {
  readonly name: string;
  readonly healthy: boolean;
  readonly learner: boolean;
}

/** Applies the cluster file with these nodes, and waits until they are voting members and their pods are Ready. */
async function applyNodes(what: string, ...names: readonly string[]): Promise<void> {
  nodes(...names);
  await applyAndWait(what, names);
}

async function applyAndWait(what: string, names: readonly string[]): Promise<void> {
  const { seconds } = must(await bootstrap('apply', '--yes'));
  figure(SCENARIO, `${what}: \`apply\``, seconds, 's');
  await until('all pods are Ready', async () => {
    const found = await staticPods();
    return found.length === 4 * names.length && found.every(({ ready }) => ready) ? true : undefined;
  });
  await until('they are healthy voting members', async () => {
    const { stdout } = await bootstrap('status', '-o', 'json');
    const members: readonly Member[] = JSON.parse(stdout).etcd.members;
    const well = members.filter(({ healthy, learner }) => healthy && !learner);
    return well.length === members.length && well.map(({ name }) => name).join() === names.join() ? true : undefined;
  });
}

describe('control-plane nodes are added, removed and replaced while a client writes', { timeout: 60 * 60_000 }, () => {
  beforeAll(async () => {
    await newHosts();
    await rig('new', 'cp4', 'cp5');
    await rig('start', 'cp4', 'cp5');
    await applyNodes('first boot of one node', 'cp1');
  });

  test('no write fails while the cluster goes from 1 to 3, 5 and 3 nodes, and one node gets an empty disk', async () => {
    const { written } = await withTestClients(async () => {
      await applyNodes('1 to 3 nodes', 'cp1', 'cp2', 'cp3');
      await applyNodes('3 to 5 nodes', 'cp1', 'cp2', 'cp3', 'cp4', 'cp5');
      await applyNodes('5 to 3 nodes', 'cp1', 'cp2', 'cp3');
      await rig('kill', 'cp4', 'cp5');
      await rig('fresh', 'cp3');
      await rig('start', 'cp3');
      await applyAndWait('one of three nodes with an empty disk', ['cp1', 'cp2', 'cp3']);
    });
    figure(SCENARIO, 'writes: sent, retried once, failed', `${written.writes}, ${written.retried}, ${written.failed}`);
    figure(SCENARIO, 'longest gap between two writes that succeeded', written.longestGap, 'ms');
    expect(written, written.seen.join('\n')).toMatchObject({ failed: 0, kept: written.acknowledged });
    // kube-proxy is still starting on the new disk
    await waitUntilHealthy();
  });
});
