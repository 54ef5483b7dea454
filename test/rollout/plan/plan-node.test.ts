import { describe, expect, test } from 'vitest';
import { makeNodeFiles, type NodeFile, type NodeFiles } from '../../../src/node-files/node-files.ts';
import { nodeChanges } from '../../../src/rollout/plan/has-changes.ts';
import type { NodePlan } from '../../../src/rollout/plan/types.ts';
import { bareNode, edited, MANIFESTS, nodeWith, planned } from '../../support/plan-fixtures.ts';
import { type Output, render, specOf } from '../../support/render-fixtures.ts';

const APISERVER = `${MANIFESTS}/kube-apiserver.yaml`;
const CONFIG = '/var/lib/kubelet/config.yaml';
const DROP_IN = '/etc/systemd/system/kubelet.service.d/20-bootstrap.conf';
const KUBELET_KEY = '/etc/kubernetes/pki/kubelet/client.key';

const first = ({ fileSets: [fileSet] }: Output): NodeFiles => {
  if (!fileSet) throw new Error('nothing was rendered');
  return fileSet;
};
const bundleOf = async (more: object = {}): Promise<NodeFiles> => first(await render(specOf(1, more)));
const fileSet = await bundleOf();

const paths = ({ changes }: NodePlan) => changes.map(({ kind, path }) => `${kind} ${path}`);
const pods = (plan: NodePlan) => plan.pods.map(({ pod, kind, why }) => `${pod} ${kind}: ${why.join('; ')}`);
const replaced = (of: NodeFiles, path: string, change: Partial<NodeFile>): NodeFiles =>
  makeNodeFiles(
    of.node,
    of.directories,
    of.files.map((file) => (file.path === path ? { ...file, ...change } : file)),
  );
const contentOf = (of: NodeFiles, path: string): string =>
  of.files.find((file) => file.path === path)?.content.toString() ?? '';

describe('a node without any revision', () => {
  const plan = planned(fileSet, bareNode());

  test('gets every file, starts the kubelet and all pods', () => {
    expect(plan.changes.map(({ path }) => path)).toEqual(fileSet.files.map(({ path }) => path));
    expect(new Set(plan.changes.map(({ kind }) => kind))).toEqual(new Set(['create']));
    expect(plan.kubelet).toBe('start');
    expect(plan.kubeletWhy).toContain('first delivery');
    expect(plan.pods.map(({ pod, kind }) => `${pod} ${kind}`)).toEqual([
      'etcd start',
      'kube-apiserver start',
      'kube-controller-manager start',
      'kube-scheduler start',
    ]);
  });

  test('gets existing files replaced, and the plan shows that', () => {
    const taken = edited(bareNode(), CONFIG, 'kind: Other\n');
    const { changes } = planned(fileSet, taken);
    expect(changes.find(({ path }) => path === CONFIG)).toMatchObject({ kind: 'change', rewritten: true });
  });
});

test('a kubelet that runs pods of another tool is restarted after these were replaced', () => {
  const found = (active: string) =>
    planned(fileSet, edited(bareNode({ kubelet: { active, enabled: 'enabled' } }), APISERVER, 'kind: Pod\n'));
  expect(found('active')).toMatchObject({ kubelet: 'reload', currentRevision: undefined });
  expect(found('inactive').kubelet).toBe('start');
});

describe('a node with the desired files', () => {
  test('has an empty plan', () => {
    const plan = planned(fileSet, nodeWith(fileSet));
    expect(plan).toMatchObject({ changes: [], drift: [], strays: [], kubelet: 'none', pods: [], recorded: true });
    expect(nodeChanges(plan)).toBe(false);
  });

  test('gets a newly issued certificate for its kubelet without any restart', () => {
    const issued = replaced(fileSet, KUBELET_KEY, { content: Buffer.from('another one') });
    const plan = planned(issued, nodeWith(fileSet));
    expect(paths(plan)).toEqual([`change ${KUBELET_KEY}`]);
    expect(plan).toMatchObject({ kubelet: 'none', pods: [] });
  });

  test.each([
    ['failed', 'enabled', 'start'],
    ['failed', 'disabled', 'start'],
    ['active', 'enabled-runtime', 'start'],
    ['active', 'disabled', 'none'],
    ['inactive', 'disabled', 'none'],
  ])('with a kubelet that is %s and %s gets the action %s', (active, enabled, kubelet) =>
    expect(planned(fileSet, nodeWith(fileSet, 3, { kubelet: { active, enabled } }))).toMatchObject({ kubelet }),
  );

  test('gets its etcd restarted if that cannot read its data', () => {
    const shutOut = { path: '/var/lib/etcd', owner: '0:0', wanted: '232:232' };
    const plan = planned(fileSet, nodeWith(fileSet, 3, { shutOut }));
    expect(nodeChanges(plan)).toBe(true);
    expect(paths(plan)).toEqual(['change /var/lib/etcd']);
    expect(pods(plan)).toEqual([
      'etcd restart: it gets its data',
      'kube-apiserver restart: it leaves service while its etcd member restarts',
    ]);
  });

  test('does not change without systemd', () => {
    expect(planned(fileSet, nodeWith(fileSet, 3, { kubelet: { active: 'unknown', enabled: 'unknown' } })).kubelet).toBe(
      'none',
    );
  });
});

describe('each file of a node', () => {
  test('is the only file in the plan if it was changed on the node', () => {
    for (const { path } of fileSet.files) {
      const plan = planned(fileSet, edited(nodeWith(fileSet), path, 'something else\n'));
      expect(paths(plan), path).toEqual([`change ${path}`]);
      expect(plan.drift.map((drift) => drift.path)).toEqual([path]);
    }
  });

  test('is the only file in the plan if it was deleted on the node', () => {
    for (const { path } of fileSet.files) {
      expect(paths(planned(fileSet, edited(nodeWith(fileSet), path, undefined)))).toEqual([`create ${path}`]);
    }
  });

  test('is the only file in the plan if its desired content has changed', () => {
    for (const { path } of fileSet.files) {
      const desired = replaced(fileSet, path, { content: Buffer.from('something else\n') });
      const plan = planned(desired, nodeWith(fileSet));
      expect(paths(plan), path).toEqual([`change ${path}`]);
      expect(plan.drift).toEqual([]);
    }
  });

  test('is listed for a changed mode, without a restart', () => {
    for (const { path, content, mode } of fileSet.files) {
      const plan = planned(fileSet, edited(nodeWith(fileSet), path, content, mode ^ 0o044));
      expect(paths(plan)).toEqual([`change ${path}`]);
      expect(plan).toMatchObject({ kubelet: 'none', pods: [] });
      expect(plan.drift.map(({ what }) => what)).toEqual(['mode']);
    }
  });

  test('is deleted if it is in the revision and no longer desired', () => {
    for (const { path } of fileSet.files) {
      const less = makeNodeFiles(
        fileSet.node,
        fileSet.directories,
        fileSet.files.filter((file) => file.path !== path),
      );
      const plan = planned(less, nodeWith(fileSet));
      expect(paths(plan), path).toEqual([`remove ${path}`]);
    }
  });
});

describe('pods', () => {
  test('restart for a changed, added or removed flag, and the reason lists it', async () => {
    const before = await bundleOf({ apiServer: { extraArgs: { v: 2, 'event-ttl': '2h' } } });
    const after = await bundleOf({ apiServer: { extraArgs: { v: 4, profiling: false } } });
    expect(pods(planned(after, nodeWith(before)))).toEqual([
      'kube-apiserver restart: --event-ttl=2h is removed; --profiling=false is new; --v: 2 → 4',
    ]);
  });

  test('restart for a changed image or other resources', async () => {
    const after = await bundleOf({
      imageRepository: 'mirror.example.com',
      scheduler: { resources: { requests: { cpu: '7m' } } },
    });
    const found = pods(planned(after, nodeWith(fileSet)));
    expect(found).toContain(
      'kube-scheduler restart: image: registry.k8s.io/kube-scheduler:v1.36.2 → mirror.example.com/kube-scheduler:v1.36.2; its manifest changes (resources)',
    );
  });

  test('restart for files that they only read at startup, and the reason lists them', async () => {
    const other = first(await render(specOf(1), 'another generation'));
    const found = pods(planned(other, nodeWith(fileSet)));
    expect(found.find((line) => line.startsWith('kube-controller-manager'))).toMatch(
      /restart: .*\/etc\/kubernetes\/pki\/sa\.key has another private key/,
    );
    expect(found.find((line) => line.startsWith('kube-scheduler'))).toMatch(
      /restart: \/etc\/kubernetes\/pki\/scheduler\/ca-bundle\.crt .*, and kube-scheduler reads it only at startup$/,
    );
  });

  test('do not restart for a comment, white space or the order of keys', () => {
    const text = contentOf(fileSet, APISERVER);
    const same = `# a comment\n${text.replace('apiVersion: v1\nkind: Pod\n', 'kind:   Pod\napiVersion: "v1"\n')}`;
    expect(same).not.toBe(`# a comment\n${text}`);
    const plan = planned(fileSet, edited(nodeWith(fileSet), APISERVER, same));
    expect(paths(plan)).toEqual([`change ${APISERVER}`]);
    expect(plan.pods).toEqual([]);
  });

  test('restart if two texts differ only in YAML 1.1, which Go uses', () => {
    const text = contentOf(fileSet, APISERVER);
    const [a, b] = [`${text}x: yes\n`, `${text}x: "yes"\n`];
    const desired = replaced(fileSet, APISERVER, { content: Buffer.from(a) });
    expect(planned(desired, edited(nodeWith(desired), APISERVER, b)).pods).toHaveLength(1);
  });

  test('stop if their manifest is removed, start if it was unreadable, and restart if it moves', () => {
    const without = makeNodeFiles(
      fileSet.node,
      [],
      fileSet.files.filter(({ path }) => path !== APISERVER),
    );
    expect(pods(planned(without, nodeWith(fileSet)))).toEqual(['kube-apiserver stop: its manifest is removed']);
    expect(pods(planned(fileSet, edited(nodeWith(fileSet), APISERVER, '{')))).toEqual([
      'kube-apiserver start: its manifest could not be read',
    ]);
    const moved = replaced(fileSet, APISERVER, { path: `${MANIFESTS}/a.yaml` });
    expect(pods(planned(moved, nodeWith(fileSet)))).toEqual([
      `kube-apiserver restart: its manifest moves from ${APISERVER} to ${MANIFESTS}/a.yaml`,
    ]);
  });

  test('do not restart if a manually changed startup file is restored', () => {
    const plan = planned(fileSet, edited(nodeWith(fileSet), '/etc/kubernetes/pki/sa.pub', 'x'));
    expect(plan).toMatchObject({ pods: [], kubelet: 'none' });
  });
});

describe('the kubelet', () => {
  test('restarts for its configuration, and reloads its unit for a drop-in', async () => {
    const config = await bundleOf({ kubelet: { config: { maxPods: 200 } } });
    expect(planned(config, nodeWith(fileSet))).toMatchObject({
      kubelet: 'restart',
      kubeletWhy: [`${CONFIG} changes`],
      pods: [],
    });
    const unit = await bundleOf({ kubelet: { extraArgs: { v: 4 } } });
    expect(planned(unit, nodeWith(fileSet))).toMatchObject({ kubelet: 'reload', kubeletWhy: [`${DROP_IN} changes`] });
    const without = makeNodeFiles(
      fileSet.node,
      [],
      fileSet.files.filter(({ path }) => path !== DROP_IN),
    );
    expect(planned(without, nodeWith(fileSet)).kubelet).toBe('reload');
  });
});

describe('the observed state of a node', () => {
  test('drift is described as text', () => {
    const node = edited(nodeWith(fileSet), APISERVER, contentOf(fileSet, APISERVER), 0o644);
    expect(planned(fileSet, node).drift).toEqual([
      { path: APISERVER, what: 'mode', detail: 'mode 0644 instead of 0600' },
    ]);
  });

  test('no drift is reported during an unfinished change', () => {
    const node = edited(nodeWith(fileSet), APISERVER, 'new');
    const transaction = { state: 'placed', to: 4, digest: 'd', from: 3 } as const;
    const plan = planned(fileSet, { ...node, facts: { ...node.facts, transaction } });
    expect(plan.drift).toEqual([]);
    expect(plan.unfinished).toEqual({ revision: 4, state: 'placed' });
    expect(nodeChanges(plan)).toBe(true);
  });

  test('unmanaged manifests are listed, and those that replace a pod of bootstrap are marked', () => {
    let node = edited(nodeWith(fileSet), `${APISERVER}.bak`, contentOf(fileSet, APISERVER));
    node = edited(
      node,
      `${MANIFESTS}/a-copy`,
      JSON.stringify({ metadata: { name: 'etcd', namespace: 'kube-system' } }),
    );
    node = edited(node, `${MANIFESTS}/mine.yaml`, 'kind: Pod\nmetadata: {name: etcd}\n');
    const plan = planned(fileSet, node);
    expect(plan.strays).toEqual([`${MANIFESTS}/a-copy`, `${APISERVER}.bak`, `${MANIFESTS}/mine.yaml`]);
    expect(plan.clashes).toEqual([
      { path: `${MANIFESTS}/a-copy`, pod: 'etcd', ours: `${MANIFESTS}/etcd.yaml`, wins: false },
      { path: `${APISERVER}.bak`, pod: 'kube-apiserver', ours: APISERVER, wins: true },
    ]);
    expect(nodeChanges(plan)).toBe(false);
  });

  test('a revision is written if no revision contains the current files', () => {
    const node = nodeWith(fileSet);
    const plan = planned(fileSet, { ...node, facts: { ...node.facts, index: node.facts.index.slice(1) } });
    expect(plan).toMatchObject({ changes: [], recorded: false });
    expect(nodeChanges(plan)).toBe(true);
  });

  test('its digest depends on files, revision, index and unmanaged manifests, not on the clock', () => {
    const node = nodeWith(fileSet);
    const observed = (one = node) => planned(fileSet, one).observed;
    const facts = (more: Partial<typeof node.facts>) => ({ ...node, facts: { ...node.facts, ...more } });
    const still = [
      facts({ clock: 5, bootId: 'b', kubelet: { active: 'failed', enabled: 'x' } }),
      facts({ files: new Map([...node.facts.files].reverse()), index: [...node.facts.index].reverse() }),
    ];
    for (const one of still) expect(observed(one)).toBe(observed());
    const moved = [
      facts({ current: 4 }),
      facts({ transaction: { state: 'placed', to: 4, digest: 'd', from: 3 } }),
      facts({ manifests: [...node.facts.manifests, 'x'] }),
      facts({ index: node.facts.index.slice(1) }),
      edited(node, APISERVER, 'x'),
      edited(node, KUBELET_KEY, undefined),
    ];
    expect(new Set([observed(), ...moved.map(observed)]).size).toBe(moved.length + 1);
  });
});

test('diffs have three lines of context and no digests', async () => {
  const after = await bundleOf({ apiServer: { extraArgs: { v: 4 } } });
  const [change] = planned(after, nodeWith(fileSet)).changes;
  const lines = change?.diff?.trimEnd().split('\n') ?? [];
  expect(lines).toHaveLength(1 + 3 + 1 + 3);
  expect(lines[4]).toBe('+    - --v=4');
});
