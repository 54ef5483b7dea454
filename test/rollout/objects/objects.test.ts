import { describe, expect, it } from 'vitest';
import { type RetryOptions, retryFor } from '../../../src/clients/api-retry.ts';
import { clusterObjects } from '../../../src/render/cluster/cluster-objects.ts';
import { type ClusterObjects, objectName } from '../../../src/render/cluster/object.ts';
import { applyObjects, keptWarning, removeOtherSubjects } from '../../../src/rollout/objects/apply-objects.ts';
import { diffObjects } from '../../../src/rollout/objects/diff-objects.ts';
import { notRegistered } from '../../../src/rollout/objects/mark-nodes.ts';
import { below } from '../../../src/util/json.ts';
import { failureOf } from '../../support/failure-of.ts';
import { objectsServer } from '../../support/objects-server.ts';
import { clusterOf, contextFor, fakePki, specOf } from '../../support/render-fixtures.ts';

// @module-tag slow: 10 s

const COREFILE = '/api/v1/namespaces/kube-system/configmaps/coredns';
const ADMINS = '/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/bootstrap:admins';
const INFO = '/api/v1/namespaces/kube-public/configmaps/cluster-info';
const COREDNS = '/apis/apps/v1/namespaces/kube-system/deployments/coredns';

/** All objects for one control-plane node, with the changes in `more`; nodes are included on request. */
async function wanted(more: object = {}, nodes = false): Promise<ClusterObjects> {
  const cluster = clusterOf(specOf(1, more));
  const all = clusterObjects(cluster, fakePki(cluster), await contextFor(cluster));
  return nodes ? { objects: [], nodes: all.nodes } : { ...all, nodes: [] };
}

/** A clock that only advances while waiting, so that tests do not wait. */
function quick(seconds: number): RetryOptions & { readonly waited: number[] } {
  let time = 0;
  const waited: number[] = [];
  const pause = async (ms: number) => {
    waited.push(ms);
    time += ms;
  };
  return { seconds, now: () => time, pause, waited };
}

describe('applying objects', () => {
  it('creates all of them in the order of their dependencies, and changes nothing the second time', async () => {
    const { api, stored } = await objectsServer();
    const all = await wanted();
    expect((await diffObjects(api, all)).changes.every(({ kind }) => kind === 'create')).toBe(true);
    expect(stored.size).toBe(0);

    const first = await applyObjects(api, all);
    expect(first.kept).toEqual([]);
    expect(first.outcomes.map(({ outcome }) => outcome)).toEqual(all.objects.map(() => 'created'));
    const kinds = first.outcomes.map(({ object }) => object.split(' ')[0]);
    expect([...new Set(kinds)]).toEqual([
      'ServiceAccount',
      'ClusterRole',
      'ClusterRoleBinding',
      'Role',
      'RoleBinding',
      'ConfigMap',
      'Service',
      'Deployment',
      'DaemonSet',
    ]);

    const before = new Map(stored);
    expect((await diffObjects(api, all)).changes).toEqual([]);
    expect((await applyObjects(api, all)).outcomes.map(({ outcome }) => outcome)).toEqual(
      all.objects.map(() => 'unchanged'),
    );
    expect(new Map(stored)).toEqual(before);
  });

  it('reports only the fields that a changed cluster file changes', async () => {
    const { api } = await objectsServer();
    await applyObjects(api, await wanted());
    const changed = await wanted({ dns: { imageTag: 'v9.9.9' } });
    const expected = [
      {
        kind: 'change',
        object: 'ConfigMap kube-system/kubeadm-config',
        ref: { apiVersion: 'v1', kind: 'ConfigMap', namespace: 'kube-system', name: 'kubeadm-config' },
        fields: ['data.ClusterConfiguration'],
      },
      {
        kind: 'change',
        object: 'Deployment kube-system/coredns',
        ref: { apiVersion: 'apps/v1', kind: 'Deployment', namespace: 'kube-system', name: 'coredns' },
        fields: ['spec.template.spec.containers[0].image'],
      },
    ];
    expect((await diffObjects(api, changed)).changes).toEqual(expected);
    const { outcomes } = await applyObjects(api, changed);
    expect(outcomes.filter(({ outcome }) => outcome !== 'unchanged').map(({ object }) => object)).toEqual(
      expected.map(({ object }) => object),
    );
    expect((await diffObjects(api, changed)).changes).toEqual([]);
  });

  it('deletes the objects of monitoring when it is disabled, and no others', async () => {
    const { api, stored } = await objectsServer();
    const [off, on] = [await wanted(), await wanted({ monitoring: { serviceAccounts: ['monitoring/prometheus'] } })];
    await applyObjects(api, off);
    const before = [...stored.keys()];
    const created = (await applyObjects(api, on)).outcomes.filter(({ outcome }) => outcome === 'created');
    const names = created.map(({ object }) => object).sort();
    expect(names).toHaveLength(12);

    for (const options of [{}, { onHidden: () => undefined }]) {
      const { changes } = await diffObjects(api, off, options);
      expect(changes.map(({ kind, object }) => `${kind} ${object}`).sort()).toEqual(
        names.map((name) => `delete ${name}`),
      );
    }
    const deleted = (await applyObjects(api, off)).outcomes.filter(({ outcome }) => outcome === 'deleted');
    expect(deleted.map(({ object }) => object).sort()).toEqual(names);
    expect([...stored.keys()]).toEqual(before);
    expect((await diffObjects(api, off)).changes).toEqual([]);
  });

  it('keeps and reports fields of other managers, and applies the rest', async () => {
    const { api, stored, edit } = await objectsServer();
    await applyObjects(api, await wanted());
    edit(COREFILE, ['data', 'Corefile'], 'mine', 'kubectl-edit');
    edit(COREDNS, ['spec', 'template', 'spec', 'containers', '[name="coredns"]', 'image'], 'mine:1', 'kubectl-set');
    const again = await wanted({ networking: { dnsDomain: 'other.local' } });

    const planned = await diffObjects(api, again);
    const { kept, outcomes } = await applyObjects(api, again);
    expect(kept).toEqual(planned.kept);
    expect(kept.map(keptWarning).map(({ message }) => message)).toEqual([
      expect.stringContaining('ConfigMap kube-system/coredns: .data.Corefile is managed by "kubectl-edit"'),
      expect.stringContaining('.spec.template.spec.containers[name="coredns"].image is managed by "kubectl-set"'),
    ]);
    expect(below(stored.get(COREFILE)?.object, 'data', 'Corefile')).toBe('mine');
    expect(outcomes.find(({ object }) => object.endsWith('kubelet-config'))?.outcome).toBe('unchanged');
    expect(outcomes.find(({ object }) => object === 'ConfigMap kube-system/kubelet-config')?.outcome).toBe('changed');
    expect((await diffObjects(api, again)).changes).toEqual([]);
  });

  it('replaces only the endpoint that kubeadm has written for joining machines', async () => {
    const { api, stored, edit } = await objectsServer();
    await applyObjects(api, await wanted());
    edit(INFO, ['data', 'kubeconfig'], 'server: https://former:6443', 'kubeadm');
    edit(INFO, ['data', 'note'], 'mine', 'kubectl-edit');
    edit(COREFILE, ['data', 'Corefile'], 'as kubeadm had it', 'kubeadm');
    const { kept, outcomes } = await applyObjects(api, await wanted());
    expect(outcomes.filter(({ outcome }) => outcome === 'changed').map(({ object }) => object)).toEqual([
      'ConfigMap kube-public/cluster-info',
    ]);
    expect(below(stored.get(INFO)?.object, 'data', 'kubeconfig')).not.toContain('former');
    expect(below(stored.get(INFO)?.object, 'data', 'note')).toBe('mine');
    expect(kept.map(({ object }) => object)).toEqual(['ConfigMap kube-system/coredns']);

    edit(INFO, ['data', 'kubeconfig'], 'server: https://by-hand:6443', 'kubectl-edit');
    expect((await applyObjects(api, await wanted())).kept).toHaveLength(2);
    expect(below(stored.get(INFO)?.object, 'data', 'kubeconfig')).toContain('by-hand');
  });

  it('updates the images that kubeadm has set', async () => {
    const { api, stored, edit } = await objectsServer();
    await applyObjects(api, await wanted());
    const images = [
      [COREDNS, 'coredns'],
      ['/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy', 'kube-proxy'],
    ] as const;
    for (const [path, name] of images)
      edit(path, ['spec', 'template', 'spec', 'containers', `[name="${name}"]`, 'image'], 'former:1', 'kubeadm');
    expect((await diffObjects(api, await wanted())).changes).toHaveLength(2);
    expect((await applyObjects(api, await wanted())).kept).toEqual([]);
    for (const [path] of images) expect(JSON.stringify(stored.get(path)?.object)).not.toContain('former:1');
  });

  it('removes subjects that are not desired, and changes no other object', async () => {
    const { api, stored, edit } = await objectsServer();
    const admins = (...users: readonly string[]) =>
      wanted({ access: { admins: { users } }, dns: { imageTag: `v${users.length}` } });
    const [before, after] = [await admins('ann', 'bob'), await admins('ann')];
    await applyObjects(api, before);
    edit(ADMINS, ['subjects'], below(stored.get(ADMINS)?.object, 'subjects') ?? [], 'kubectl-edit');
    const coreDns = stored.get(COREDNS);
    expect(await removeOtherSubjects(api, after, quick(5))).toMatchObject([{ removed: ['User bob'] }]);
    expect(below(stored.get(ADMINS)?.object, 'subjects')).toMatchObject([{ name: 'ann' }]);
    expect(stored.get(COREDNS)).toBe(coreDns);
  });

  it('keeps the token signatures in cluster-info', async () => {
    const { api, stored, edit } = await objectsServer();
    await applyObjects(api, await wanted());
    edit(INFO, ['data', 'jws-kubeconfig-abcdef'], 'x..y', 'kube-controller-manager');
    await applyObjects(api, await wanted({ controlPlaneEndpoint: 'new.example.com' }));
    expect(below(stored.get(INFO)?.object, 'data', 'jws-kubeconfig-abcdef')).toBe('x..y');
    expect(below(stored.get(INFO)?.object, 'data', 'kubeconfig')).toContain('https://new.example.com:6443');
  });

  it('retries until the timeout if the API server is unreachable, busy or restarting', async () => {
    const { api, failures } = await objectsServer();
    failures.push(503, 'cut', 429, 500, 'cut');
    const retry = quick(60);
    const { outcomes } = await applyObjects(api, await wanted(), { retry: retry });
    expect(outcomes.every(({ outcome }) => outcome === 'created')).toBe(true);
    expect(retry.waited.length).toBeGreaterThanOrEqual(4);
  });

  it('fails after the timeout with the last response', async () => {
    const { api, failures } = await objectsServer();
    failures.push(...Array.from({ length: 500 }, () => 503));
    const error = await failureOf(applyObjects(api, await wanted(), { retry: quick(5) }));
    expect(error.code).toBe('failed');
    expect(error.message).toMatch(/ServiceAccount kube-system\/.* \(503 Failure\): not just now$/);
  });

  it('stops immediately if interrupted', async () => {
    const { api, stored } = await objectsServer();
    const stop = new AbortController();
    stop.abort();
    const error = await failureOf(applyObjects(api, await wanted(), { retry: retryFor(60, stop.signal) }));
    expect(error.message).toBe('interrupted');
    expect(stored.size).toBe(0);
  });

  it('does not retry rejected requests', async () => {
    const { api, failures, requests } = await objectsServer();
    const [object] = (await wanted()).objects;
    if (!object) throw new Error('no object');
    failures.push(403);
    const error = await failureOf(applyObjects(api, { objects: [object], nodes: [] }, { retry: quick(60) }));
    expect(error.message).toBe(`the apiserver does not return ${objectName(object)} (403 Failure): not just now`);
    expect(requests).toHaveLength(1);
  });
});

describe('labeling and tainting control-plane nodes', () => {
  const node = (labels: Readonly<Record<string, string>>, taints: readonly object[] = []) =>
    JSON.parse(JSON.stringify({ kind: 'Node', metadata: { name: 'cp1', labels }, spec: { taints } }));
  const NODE = '/api/v1/nodes/cp1';
  const CONTROL_PLANE = { key: 'node-role.kubernetes.io/control-plane', effect: 'NoSchedule' };
  const NOT_READY = { key: 'node.kubernetes.io/not-ready', effect: 'NoSchedule' };

  it('adds labels and the taint to a new node and keeps others', async () => {
    const { api, stored, put } = await objectsServer();
    put(NODE, node({ 'kubernetes.io/hostname': 'cp1' }, [NOT_READY]));
    const marks = await wanted({}, true);
    expect((await diffObjects(api, marks)).changes).toEqual([
      {
        kind: 'change',
        object: 'Node cp1',
        ref: { apiVersion: 'v1', kind: 'Node', name: 'cp1' },
        fields: [
          'metadata.labels["node-role.kubernetes.io/control-plane"]',
          'metadata.labels["node.kubernetes.io/exclude-from-external-load-balancers"]',
          'spec.taints',
        ],
        added: [
          'label node-role.kubernetes.io/control-plane=',
          'label node.kubernetes.io/exclude-from-external-load-balancers=',
          'taint node-role.kubernetes.io/control-plane:NoSchedule',
        ],
      },
    ]);
    await applyObjects(api, marks);
    expect(stored.get(NODE)?.object).toMatchObject({
      metadata: {
        labels: {
          'kubernetes.io/hostname': 'cp1',
          'node-role.kubernetes.io/control-plane': '',
          'node.kubernetes.io/exclude-from-external-load-balancers': '',
        },
      },
      spec: { taints: [NOT_READY, CONTROL_PLANE] },
    });
    expect((await diffObjects(api, marks)).changes).toEqual([]);
    expect((await applyObjects(api, marks)).outcomes).toEqual([{ object: 'Node cp1', outcome: 'unchanged' }]);
  });

  it('does not restore the default taint if the user has removed it', async () => {
    const { api, put } = await objectsServer();
    put(NODE, node({ 'node-role.kubernetes.io/control-plane': '' }));
    expect((await diffObjects(api, await wanted({}, true))).changes).toEqual([]);
  });

  it('restores labels, but does not add a taint again that was removed', async () => {
    const { api, stored, put } = await objectsServer();
    put(NODE, node({ 'node-role.kubernetes.io/control-plane': '', zone: 'b' }, [NOT_READY]));
    const taint = { key: 'only', value: 'db', effect: 'NoSchedule' };
    const marks = await wanted(
      { nodes: [{ name: 'cp1', addresses: ['10.0.0.11'], labels: { zone: 'a' }, taints: [taint] }] },
      true,
    );
    await applyObjects(api, marks);
    expect(below(stored.get(NODE)?.object, 'metadata', 'labels', 'zone')).toBe('a');
    expect(below(stored.get(NODE)?.object, 'spec', 'taints')).toEqual([NOT_READY, taint]);
    put(NODE, { ...stored.get(NODE)?.object, spec: {} });
    expect((await applyObjects(api, marks)).outcomes).toEqual([{ object: 'Node cp1', outcome: 'unchanged' }]);
  });

  it('keeps a taint that is added at the same time', async () => {
    const server = await objectsServer();
    server.put(NODE, node({}));
    let once = true;
    server.beforePatch = () => {
      if (once) server.put(NODE, node({}, [NOT_READY]));
      once = false;
    };
    await applyObjects(server.api, await wanted({}, true));
    expect(below(server.stored.get(NODE)?.object, 'spec', 'taints')).toEqual([NOT_READY, CONTROL_PLANE]);
  });

  it('waits for a node to register, and reports a timeout', async () => {
    const server = await objectsServer();
    const marks = await wanted({}, true);
    expect((await diffObjects(server.api, marks)).changes).toEqual([]);
    const onWaiting = () => server.put(NODE, node({}));
    const { outcomes } = await applyObjects(server.api, marks, { onWaiting });
    expect(outcomes[0]?.outcome).toBe('changed');

    server.stored.clear();
    const { unregistered } = await applyObjects(server.api, marks, { registerRetry: retryFor(0) });
    expect(unregistered).toEqual(['cp1']);
    const error = notRegistered(unregistered, 20);
    expect(error.message).toBe('the node cp1 has not registered within 20 s');
    expect(error.hint).toContain('kubelet');
  });

  it('does not let nodes wait for each other, however many are missing', async () => {
    const server = await objectsServer();
    const names = ['cp1', 'cp2', 'cp3', 'cp4', 'cp5'];
    const nodes = names.map((name, i) => ({ name, addresses: [`10.0.0.${11 + i}`] }));
    server.put('/api/v1/nodes/cp5', { metadata: { name: 'cp5' } });
    const marks = await wanted({ controlPlaneEndpoint: 'lb.example.com', nodes }, true);
    const marked: string[] = [];
    const requested: (readonly string[])[] = [];
    const { unregistered } = await applyObjects(server.api, marks, {
      registerRetry: retryFor(2),
      onProgress: ({ object }) => marked.push(object),
      onWaiting: (missing) => {
        if (!requested.length) server.put('/api/v1/nodes/cp2', { metadata: { name: 'cp2' } });
        requested.push(missing);
      },
    });
    expect(marked).toEqual(['Node cp5', 'Node cp2']);
    expect(requested[0]).toEqual(['cp1', 'cp2', 'cp3', 'cp4']);
    expect(unregistered).toEqual(['cp1', 'cp3', 'cp4']);
    expect((await diffObjects(server.api, marks)).unregistered.sort()).toEqual(unregistered);
  });
});
