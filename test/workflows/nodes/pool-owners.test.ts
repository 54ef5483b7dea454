import { describe, expect, test } from 'vitest';
import { isShared } from '../../../src/health/checks/status/shared-nodes.ts';
import { dataDirectoriesOf } from '../../../src/session/machine-losses.ts';
import { sha256 } from '../../../src/util/sha256.ts';
import { expectedPods, judgeOwner, mergeWork, type OwnerState } from '../../../src/workflows/nodes/pool/work.ts';

/** `NODE`, then `down` if it is not ready. */
function pod(text: string) {
  const [nodeName = '', down] = text.split(' ');
  const conditions = [{ type: 'Ready', status: down ? 'False' : 'True' }];
  return { metadata: { namespace: 'shop', name: `on-${nodeName}` }, spec: { nodeName }, status: { conditions } };
}

const TEMPLATE = { image: 'v1' };
const object = (spec: object, status = {}) => ({ spec: { template: TEMPLATE, ...spec }, status });
const owner = (kind: string, pods: readonly string[], more: Partial<OwnerState> = {}): OwnerState => ({
  ...{ kind, namespace: 'shop', name: 'web', uid: 'web', ready: 3 },
  template: sha256(JSON.stringify(TEMPLATE)).slice(0, 10),
  pods: pods.map(pod),
  ...more,
});

test.for([
  ['a Deployment needs as many as before', 'apps/Deployment', object({ replicas: 3 }), 3],
  ['more replicas do not count', 'apps/Deployment', object({ replicas: 9 }), 3],
  ['fewer replicas do', 'apps/StatefulSet', object({ replicas: 1 }), 1],
  ['a deleted owner needs none', 'apps/Deployment', undefined, 0],
  ['nor does one with a new template', 'apps/DaemonSet', object({ template: { image: 'v2' } }), 0],
  ['a DaemonSet needs its pods, even if it selects no new node', 'apps/DaemonSet', object({}), 3],
  ['a running Job needs the pods that it has', 'batch/Job', object({}), 2],
  ['a failed Job needs none', 'batch/Job', object({}, { conditions: [{ type: 'Failed', status: 'True' }] }), 0],
  ['an operator needs the pods that it has', 'postgresql.cnpg.io/Cluster', undefined, 2],
] as const)('ready pods after a drain: %s', ([, kind, live, expected]) => {
  expect(expectedPods(owner(kind, ['w2', 'w3 down'], { object: live }))).toBe(expected);
});

describe('missing work', () => {
  const nodes = { existing: new Set(['new', 'w2', 'w3']), replacements: ['new'] };
  const quota = object({}, { conditions: [{ type: 'ReplicaFailure', message: 'exceeded quota' }] });

  test.for([
    ['is none if the pods run elsewhere', owner('apps/Deployment', ['w2', 'w3']), undefined],
    [
      'names the pod that is down',
      owner('apps/Deployment', ['w2', 'new down']),
      'Deployment shop/web has 1 of 2 pods ready: shop/on-new: not ready on new',
    ],
    [
      'includes a pod of a deleted Node, and says why none was created',
      owner('apps/Deployment', ['w1', 'w2'], { object: quota }),
      'Deployment shop/web has 1 of 2 pods ready: exceeded quota',
    ],
    ['is none if a DaemonSet only fails on another node', owner('apps/DaemonSet', ['new', 'w2 down']), undefined],
    [
      'includes a DaemonSet that only runs on other nodes',
      owner('apps/DaemonSet', ['w2', 'w3']),
      expect.stringContaining('it has no pod there'),
    ],
  ] as const)('%s', ([, state, expected]) => {
    expect(judgeOwner(state, 2, nodes)).toEqual(expected);
  });
});

test('a second drain keeps the higher number of ready pods, unless the template has changed', () => {
  const before = owner('apps/Deployment', []);
  expect(mergeWork([before], [{ ...before, ready: 2 }])).toMatchObject([{ ready: 3 }]);
  expect(mergeWork([before], [{ ...before, ready: 2, template: 'new' }])).toMatchObject([{ ready: 2 }]);
});

test.for([
  ['/srv/jenkins', {}, true],
  ['/var/lib/postgresql', {}, true],
  ['/srv/jenkins', { readOnly: true }, false],
  ['/var/log/pods', {}, false],
  ['/run/containerd/containerd.sock', {}, false],
  ['/', {}, false],
] as const)('the hostPath %s, mounted with %o, has data: %s', ([path, mount, hasData]) => {
  const containers = [{ volumeMounts: [{ name: 'v', ...mount }] }];
  const volumes = [
    { name: 'v', hostPath: { path } },
    { name: 'scratch', emptyDir: {} },
  ];
  expect(dataDirectoriesOf({ spec: { containers, volumes } })).toEqual(hasData ? [path] : []);
});

test.for([
  ['aaa', false],
  ['bba', false],
  ['cba', false],
  ['abba', true],
  ['dcba', true],
] as const)('a Node with the boot IDs %s is shared: %s', ([ids, expected]) => {
  expect(isShared([...ids])).toBe(expected);
});
