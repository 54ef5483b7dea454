import { expect, test } from 'vitest';
import { readManifest } from '../../../src/kubernetes/api/manifest.ts';
import type { Pod } from '../../../src/kubernetes/api/objects.ts';
import { desiredMembers } from '../../../src/rules/desired-members.ts';
import { checkWorkerBalancers } from '../../../src/workflows/nodes/replacement/balancers.ts';
import { member } from '../../support/member-fixtures.ts';
import { fileOf, type Output, render } from '../../support/render-fixtures.ts';

const NAMES = ['cp1', 'cp2', 'cp3', 'w1'];
const rendered = new Map<number, Promise<Output>>();

/** The files after this many control-plane nodes have got new addresses. */
function renderAfter(moves: number) {
  const nodes = NAMES.map((name, i) => ({
    name,
    addresses: [`10.0.${i < moves ? 1 : 0}.${11 + i}`],
    ...(name === 'w1' && { role: 'worker' }),
  }));
  return rendered.getOrInsertComputed(moves, () => render({ nodes, loadBalancer: { type: 'local' } }));
}

// `installed`: for each node, the number of moves that its files contain
test.each([
  { what: 'the first move', node: 0, installed: [0, 0, 0, 0], moves: 1, outcome: 'passes' },
  { what: 'the second move', node: 1, installed: [1, 0, 0, 0], moves: 2, outcome: 'passes' },
  { what: 'the third move', node: 2, installed: [1, 2, 0, 0], moves: 3, outcome: 'is rejected' },
  { what: 'the third move with a newer worker', node: 2, installed: [1, 2, 0, 1], moves: 3, outcome: 'passes' },
  { what: 'the third move with --force', node: 2, installed: [1, 2, 0, 0], moves: 3, force: true, outcome: 'warns' },
  { what: 'the move of a lost machine', node: 2, installed: [1, 2, 0, 0], moves: 3, isLost: true, outcome: 'warns' },
  { what: 'a replacement at the last known address', node: 2, installed: [1, 2, 0, 0], moves: 2, outcome: 'warns' },
  { what: 'a replacement without any move', node: 2, installed: [0, 0, 0, 0], moves: 0, outcome: 'passes' },
])('with local load balancers, $what $outcome', async ({ node, installed, moves, force = false, isLost, outcome }) => {
  const pods = new Map<string, Pod>();
  for (const [i, known] of installed.entries()) {
    const { content } = fileOf(await renderAfter(known), '/etc/kubernetes/manifests/haproxy.yaml', i);
    pods.set(`haproxy-${NAMES[i]}`, readManifest(content) as Pod);
  }
  const { fileSets } = await renderAfter(moves);
  const others = fileSets.flatMap((fileSet) => desiredMembers({ name: fileSet.node, fileSet }));
  const [own] = others.splice(node, 1);
  const fileSet = fileSets[node];
  if (!own || !fileSet) throw new Error('the node was not rendered');

  const old = member(own.node, { healthy: !isLost, peerUrls: [`https://10.0.0.${11 + node}:2380`] });
  const observed = { own, others, fileSet, objects: { pods, nodes: new Map(NAMES.map((name) => [name, {}])) } };
  const warnings: string[] = [];
  const check = () =>
    checkWorkerBalancers(
      { warn: (text) => warnings.push(text) },
      { step: { kind: 'remove', member: old }, observed },
      force,
    );

  if (outcome === 'is rejected') expect(check).toThrow(/on w1 .* no other API server than that of cp3/);
  else check();
  expect(warnings).toHaveLength(outcome === 'warns' ? 1 : 0);
});
