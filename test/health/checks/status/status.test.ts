import { describe, expect, test } from 'vitest';
import type { DiagnosedProblem } from '../../../../src/health/causes/diagnose.ts';
import type { ClusterObservation } from '../../../../src/health/checks/status/observe.ts';
import { statusOf } from '../../../../src/health/checks/status/status-of.ts';
import { endOfLife } from '../../../../src/kubernetes/versions/end-of-life.ts';
import { sha256 } from '../../../../src/util/sha256.ts';
import { listed } from '../../../../src/util/text.ts';
import { member } from '../../../support/member-fixtures.ts';
import { printed } from '../../../support/printed.ts';
import {
  BUNDLES,
  bundleOf,
  CRASHING,
  certificate,
  DAY,
  etcdOf,
  healthWith,
  NAMES,
  NOW,
  nodeOf,
  pod,
  podsWith,
  REFUSED,
  reached,
  served,
  wellCluster,
  withMember,
  withNode,
} from '../../../support/status-fixtures.ts';

const problemsOf = (observed: ClusterObservation, fileSets = BUNDLES) => statusOf(observed, fileSets, NOW).problems;
const problemLine = ({ severity, node, component, message }: DiagnosedProblem) =>
  `${severity} ${[node, component].filter(Boolean).join(' ')}: ${message}`;

test('a healthy cluster has no problems', () => {
  const status = statusOf(wellCluster(), BUNDLES, NOW);
  expect(status.problems).toEqual([]);
  expect(status.nodes.flatMap(({ components }) => components.map(({ state }) => state))).toEqual(Array(15).fill('ok'));
  expect(status.nodes.map(({ revision }) => [revision.current, revision.wanted])).toEqual(Array(3).fill([4, true]));
  expect(status.etcd).toMatchObject({ voters: 3, healthyVoters: 3, needed: 2, spare: 1, leader: 'cp1' });
});

const etcdDown = withMember('cp3', { healthy: false, lag: undefined, dbSize: undefined });
const apiserverGone = healthWith({ 'kube-apiserver': REFUSED });

/** Each fault alone, and the one problem that it makes. */
const FAULTS: readonly (readonly [string, ClusterObservation, string | RegExp])[] = [
  [
    'a node that cannot be reached',
    withNode('cp3', { contact: { kind: 'unreachable', timedOut: false, why: 'connection timed out' } }, etcdDown),
    'error cp3: it is unreachable: connection timed out',
  ],
  [
    'a kubelet that was stopped',
    withNode('cp2', { contact: reached({ kubelet: { active: 'inactive', enabled: 'enabled' } }) }),
    'error cp2 kubelet: kubelet.service is inactive',
  ],
  [
    'a kubelet that has failed and taken all pods with it',
    withNode(
      'cp3',
      {
        contact: reached({ kubelet: { active: 'failed', enabled: 'enabled' } }),
        logs: new Map([['kubelet', 'E1123 11:00:00.000000    22 run.go:72] "command failed" err="swap is on"']]),
        health: healthWith({
          'kube-apiserver': REFUSED,
          'kube-controller-manager': REFUSED,
          'kube-scheduler': REFUSED,
        }),
      },
      etcdDown,
    ),
    'error cp3 kubelet: it crashes: "command failed: swap is on"; with it: etcd, kube-apiserver, kube-controller-manager and kube-scheduler',
  ],
  [
    'no kubelet at all',
    withNode('cp2', { contact: reached({ kubelet: { active: 'absent', enabled: '' } }) }),
    'error cp2 kubelet: kubelet.service does not exist',
  ],
  [
    'a kubelet that starts just now',
    withNode('cp2', { contact: reached({ kubelet: { active: 'activating', enabled: 'enabled' } }) }),
    'warning cp2 kubelet: kubelet.service is activating',
  ],
  [
    'a kubelet that is active, but not well',
    withNode('cp2', {
      health: healthWith({ kubelet: { ok: false, failing: ['syncloop'], seen: 'unhealthy: syncloop' } }),
    }),
    'error cp2 kubelet: not ready: syncloop',
  ],
  [
    'a kubelet that does not start at boot',
    withNode('cp2', { contact: reached({ kubelet: { active: 'active', enabled: 'disabled' } }) }),
    'warning cp2 kubelet: kubelet.service is disabled: it does not start at boot',
  ],
  [
    'an etcd that crashes, and the apiserver with it',
    withNode(
      'cp3',
      {
        pods: podsWith('etcd', CRASHING),
        health: apiserverGone,
        logs: new Map([['etcd', '{"level":"fatal","msg":"failed to list data directory","error":"not a directory"}']]),
      },
      etcdDown,
    ),
    'error cp3 etcd: CrashLoopBackOff, exit 1 (7 restarts): "failed to list data directory: not a directory"; with it: kube-apiserver',
  ],
  [
    'an etcd whose image is not there, while no apiserver of its node could tell',
    withNode(
      'cp3',
      { health: apiserverGone, startErrors: new Map([['etcd', 'ErrImagePull: registry.k8s.io/etcd:9: not found']]) },
      etcdDown,
    ),
    'error cp3 etcd: ErrImagePull: registry.k8s.io/etcd:9: not found; with it: kube-apiserver',
  ],
  [
    'a containerd that was stopped: all goes on, but nothing new starts',
    withNode('cp2', {
      runtime: {
        source: 'cgroup',
        pods: [],
        problem: 'dial unix /run/containerd/containerd.sock: connect: no such file',
      },
    }),
    'error cp2: its container runtime does not respond, so no pod can start there: dial unix /run/containerd/containerd.sock: connect: no such file',
  ],
  [
    'an apiserver with a flag that it does not know: its kubelet cannot even report that',
    withNode('cp2', {
      health: apiserverGone,
      logs: new Map([['kube-apiserver', 'Error: unknown flag: --nonsense\n']]),
    }),
    'error cp2 kube-apiserver: it crashes: "Error: unknown flag: --nonsense"',
  ],
  [
    'an apiserver that has lost etcd',
    withNode('cp2', {
      pods: podsWith('kube-apiserver', pod({ ready: false, startedAt: '2026-11-23T11:59:30Z' })),
      health: healthWith({ 'kube-apiserver': { ok: false, failing: ['etcd', 'poststarthook/x'], seen: '' } }),
    }),
    'error cp2 kube-apiserver: not ready: etcd and poststarthook/x',
  ],
  [
    'an apiserver that starts',
    withNode('cp2', {
      pods: podsWith('kube-apiserver', pod({ ready: false, startedAt: '2026-11-23T11:59:30Z' })),
      health: healthWith({ 'kube-apiserver': { ok: false, failing: ['poststarthook/x'], seen: '' } }),
    }),
    'warning cp2 kube-apiserver: not ready yet; not ready: poststarthook/x',
  ],
  [
    'a scheduler that starts',
    withNode('cp2', { pods: podsWith('kube-scheduler', pod({ ready: false, startedAt: '2026-11-23T11:59:30Z' })) }),
    'warning cp2 kube-scheduler: not ready yet; if its API server was down, it retries up to a minute later',
  ],
  [
    'a scheduler that has been starting for hours',
    withNode('cp2', { pods: podsWith('kube-scheduler', pod({ ready: false, startedAt: '2026-11-23T09:00:00Z' })) }),
    'error cp2 kube-scheduler: started long ago, but not ready',
  ],
  [
    'an image that is not to be had',
    withNode('cp2', {
      pods: podsWith(
        'kube-scheduler',
        pod({ ready: false, waitingReason: 'ImagePullBackOff', waitingMessage: 'pull of x: not found' }),
      ),
      health: healthWith({ 'kube-scheduler': REFUSED }),
    }),
    'error cp2 kube-scheduler: ImagePullBackOff: "pull of x: not found"',
  ],
  [
    'a pod that is older than the manifest on its node',
    withNode('cp2', {
      pods: podsWith('kube-controller-manager', pod({ annotations: { 'bootstrap/manifest-digest': 'm0' } })),
    }),
    'warning cp2 kube-controller-manager: the kubelet still runs an older manifest than the one on the node',
  ],
  [
    'a manifest that is gone',
    withNode('cp2', {
      contact: reached({ manifests: ['etcd.yaml', 'kube-apiserver.yaml', 'kube-controller-manager.yaml'] }),
      pods: podsWith('kube-scheduler', undefined),
      health: healthWith({ 'kube-scheduler': REFUSED }),
    }),
    'error cp2 kube-scheduler: /etc/kubernetes/manifests/kube-scheduler.yaml is missing',
  ],
  [
    'manifests that are all gone',
    withNode(
      'cp3',
      {
        contact: reached({ manifests: [] }),
        pods: new Map(),
        health: healthWith({
          'kube-apiserver': REFUSED,
          'kube-controller-manager': REFUSED,
          'kube-scheduler': REFUSED,
        }),
      },
      etcdDown,
    ),
    'error cp3: the manifests of etcd, kube-apiserver, kube-controller-manager and kube-scheduler are missing',
  ],
  [
    'a pod that the kubelet does not report',
    withNode('cp2', { pods: podsWith('kube-scheduler', undefined) }),
    'warning cp2 kube-scheduler: responds, but the kubelet has not reported its pod to the API',
  ],
  [
    'an etcd member that is a learner',
    wellCluster(withMember('cp3', { voter: false, learner: true })),
    'warning cp3 etcd: its member is still a learner',
  ],
  [
    'an etcd member far behind',
    wellCluster(withMember('cp3', { lag: 5000 })),
    'warning cp3 etcd: its member is 5000 entries behind',
  ],
  [
    'an etcd whose database is full',
    wellCluster(withMember('cp2', { alarms: ['NOSPACE'] })),
    'error cp2 etcd: alarm NOSPACE: the database has reached its quota, so the cluster accepts no writes',
  ],
  [
    'etcd members that take much more room than they need',
    wellCluster(withMember('cp2', { dbSize: 2 ** 30, dbSizeInUse: 2 ** 28 })),
    'warning etcd: much of the database is free space: cp2 768 MiB of 1 GiB',
  ],
  [
    'an etcd without a leader',
    wellCluster({ etcd: etcdOf(NAMES.map((name) => member(name, { leader: false }))) }),
    'error etcd: it has no leader, so the API serves neither reads nor writes',
  ],
  [
    'etcd members that disagree',
    wellCluster({
      etcd: {
        kind: 'seen',
        view: {
          ...etcdOf(NAMES.map((name) => member(name))).view,
          disagreements: ['the etcd members disagree on the term: cp1 says 4, cp2 says 5'],
        },
      },
    }),
    'warning etcd: the etcd members disagree on the term: cp1 says 4, cp2 says 5',
  ],
  [
    'an etcd member that says why it is not well',
    wellCluster(withMember('cp3', { healthy: false, problem: 'it serves no reads through the quorum' })),
    'error cp3 etcd: its member is unhealthy: it serves no reads through the quorum',
  ],
  [
    'an etcd member of a machine that is gone',
    wellCluster({ etcd: etcdOf([...NAMES, 'old9'].map((name) => member(name))) }),
    'warning etcd: member old9 (8e9e05c521646949) is not in the cluster file, but counts for the quorum',
  ],
  [
    'an etcd member that was added and never started',
    wellCluster({
      etcd: etcdOf([...NAMES.map((name) => member(name)), member('', { id: 'aa', healthy: false, voter: false })]),
    }),
    'warning etcd: a new member has never started (aa)',
  ],
  [
    'a certificate that ends soon',
    withNode('cp2', { certificates: [certificate('cp2', 'apiserver', 12)] }),
    'warning cp2: the certificate apiserver expires in 12 days',
  ],
  [
    'a certificate that has expired',
    withNode('cp2', { certificates: [certificate('cp2', 'apiserver', -3)] }),
    'error cp2: the certificate apiserver expired 2 days ago',
  ],
  [
    'certificates that have expired on several nodes',
    wellCluster({
      nodes: NAMES.map((name, i) =>
        nodeOf(name, {
          certificates: [certificate(name, 'apiserver', i ? -3 : 300), certificate(name, 'etcd/peer', -9)],
        }),
      ),
    }),
    'error : certificates of cp1, cp2 and cp3 have expired, the first 8 days ago: apiserver and etcd/peer',
  ],
  [
    'a certificate that is not valid yet',
    withNode('cp2', { certificates: [certificate('cp2', 'apiserver', 400)] }),
    'error cp2: the certificate apiserver is not valid yet',
  ],
  [
    'a CA that all nodes have and that ends soon',
    wellCluster({ nodes: NAMES.map((name) => nodeOf(name, { certificates: [certificate(name, 'ca', 20)] })) }),
    'warning : the certificate ca expires in 20 days',
  ],
  [
    'a certificate renewed on disk, the old one in memory',
    withNode('cp2', {
      served: [served('kube-apiserver', certificate('cp2', 'apiserver', 3))],
    }),
    'warning cp2 kube-apiserver: on port 6443, it still uses an old certificate, which expires in 3 days; /etc/kubernetes/pki/apiserver.crt contains a different one',
  ],
  [
    'the same where the old one has expired',
    withNode('cp2', {
      served: [served('kube-apiserver', certificate('cp2', 'apiserver', -1.5))],
    }),
    /^error cp2 kube-apiserver: on port 6443, it still uses an old certificate, which expired 24 hours ago/,
  ],
  [
    'a clock that is ahead',
    withNode('cp2', { contact: reached({ clock: NOW + 5000 }) }),
    "warning cp2: its clock is 5 s ahead of this machine's: etcd leases and certificates depend on it",
  ],
  [
    'a clock so far behind that new certificates are refused',
    withNode('cp2', { contact: reached({ clock: NOW - 3600_000 }) }),
    "error cp2: its clock is 60 minutes behind this machine's: etcd leases and certificates depend on it",
  ],
  [
    'the clock of this machine',
    wellCluster({ nodes: NAMES.map((name) => nodeOf(name, { contact: reached({ clock: NOW + 9000 }, name) })) }),
    'warning : the clock of this machine is 9 s behind those of all nodes',
  ],
  [
    'a disk that is nearly full',
    withNode('cp2', { contact: reached({ disk: { freeBytes: 300 * 1024 ** 2, writable: true } }) }),
    'warning cp2: the file system of bootstrap (/var/lib/bootstrap) is almost full: 300 MiB free',
  ],
  [
    'a disk that is full',
    withNode('cp2', { contact: reached({ disk: { freeBytes: 0, writable: true } }) }),
    'error cp2: the file system of bootstrap (/var/lib/bootstrap) is full: 0 bytes free',
  ],
  [
    'a file system that is read-only',
    withNode('cp2', { contact: reached({ disk: { freeBytes: 1e10, writable: false } }) }),
    'error cp2: the file system of bootstrap (/var/lib/bootstrap) is read-only',
  ],
  [
    'a file changed by hand',
    withNode('cp2', { drift: [{ path: '/etc/kubernetes/a', what: 'mode', detail: 'mode 0644 instead of 0600' }] }),
    'warning cp2: 1 file changed since revision 4: /etc/kubernetes/a (mode 0644 instead of 0600)',
  ],
  [
    'a stray file among the manifests',
    withNode('cp2', { strays: ['/etc/kubernetes/manifests/notes.txt'] }),
    'warning cp2: unmanaged file in the manifests directory: /etc/kubernetes/manifests/notes.txt',
  ],
  [
    'a backup of a manifest beside it',
    withNode('cp2', { strays: ['/etc/kubernetes/manifests/kube-apiserver.yaml.bak'] }),
    'error cp2: the kubelet may use this copy instead of the manifest: /etc/kubernetes/manifests/kube-apiserver.yaml.bak',
  ],
  [
    'a revision that was never confirmed',
    withNode('cp2', { contact: reached({ transaction: { state: 'placed', to: 5, digest: 'd', from: 4 } }) }),
    'warning cp2: revision 5 was installed, but never confirmed',
  ],
  [
    'a revision whose placing was interrupted',
    withNode('cp2', { contact: reached({ transaction: { state: 'placing', to: 5, digest: 'd', from: 4 } }) }),
    'warning cp2: the installation of revision 5 was interrupted (placing)',
  ],
  [
    'a revision that the node took back by itself',
    withNode('cp2', {
      contact: reached({
        reverted: { revision: 5, at: '2026-11-22T10:00:00Z', why: 'not confirmed in 600 seconds' },
        revisions: [{ number: 4, digest: 'other', at: '', by: '' }],
      }),
    }),
    'warning cp2: it automatically rolled back revision 5 at 2026-11-22T10:00:00Z: not confirmed in 600 seconds',
  ],
  [
    'a kubelet newer than the cluster',
    withNode('cp2', { kubeletVersion: 'v1.37.0' }),
    'warning cp2 kubelet: it is v1.37.0 and the cluster v1.36.2: it must not be newer',
  ],
  [
    'a node to which nothing was ever applied',
    withNode(
      'cp3',
      {
        contact: reached({
          current: undefined,
          revisions: [],
          manifests: [],
          kubelet: { active: 'inactive', enabled: 'disabled' },
        }),
        pods: new Map(),
        health: {},
        certificates: [],
      },
      etcdDown,
    ),
    'error cp3: nothing has been applied to it yet',
  ],
  [
    'a node that was brought up by somebody else',
    withNode('cp3', { contact: reached({ current: undefined, revisions: [] }) }),
    'error cp3: etcd, kube-apiserver, kube-controller-manager and kube-scheduler run there, but `bootstrap apply` did not install them: it has no revision',
  ],
];

describe('errors in status', () => {
  test.each(FAULTS)('exactly the expected problem is reported: %s', (_, observed, expected) => {
    // a node's revision is what is wanted of this very node, whichever the table's facts were made for
    const bundles = BUNDLES.map(({ node }) => ({ ...bundleOf('cp1'), node }));
    const problems = problemsOf(observed, bundles);
    const withIt = listed(
      problems.flatMap(({ causedBy, component = '' }) => (causedBy ? [component] : [])),
      4,
    );
    const causes = problems
      .filter(({ causedBy }) => !causedBy)
      .map((each) => `${problemLine(each)}${withIt && `; with it: ${withIt}`}`);
    expect(printed(causes)).toEqual([typeof expected === 'string' ? expected : expect.stringMatching(expected)]);
    expect(problems[0]?.hint).not.toBe('');
  });
});

describe('harmless states in status', () => {
  const none = (observed: ClusterObservation) => expect(problemsOf(observed).map(problemLine)).toEqual([]);

  test('a held lock with a revision in progress is not a problem', () => {
    const lock = { token: 't', who: 'bootstrap apply by bob@desk', since: '2026-11-23T11:59:00Z', secondsLeft: 60 };
    none(
      withNode('cp1', { contact: reached({ lock, transaction: { state: 'placing', to: 5, digest: 'd', from: 4 } }) }),
    );
  });
  test('an API server that is ready before the kubelet has reported it is not a problem', () => {
    none(
      withNode('cp2', { pods: podsWith('kube-apiserver', pod({ ready: false, startedAt: '2026-11-23T11:59:30Z' })) }),
    );
  });
  test('an expired lock is not a problem', () => {
    none(withNode('cp1', { contact: reached({ lock: { token: 't', who: 'x', since: 'y', secondsLeft: -5 } }) }));
  });
  test('a rolled-back revision is not a problem if the cluster file matches the current revision again', () => {
    none(withNode('cp1', { contact: reached({ reverted: { revision: 5, at: 'a', why: 'w' } }) }));
  });
  test('a rollback is reported after further edits, until the node has the desired files', () => {
    const causesWith = (content: string) => {
      const file = { type: 'file', sha256: sha256(content), mode: 0o600, owner: 'root:root' } as const;
      const contact = reached({
        reverted: { revision: 5, at: 'a', why: 'w' },
        revisions: [4, 5].map((number) => ({ number, digest: `digest ${number}`, at: '', by: '' })),
        files: new Map([['/etc/kubernetes/x', file]]),
      });
      return problemsOf(withNode('cp1', { contact })).map(({ cause }) => cause);
    };
    expect(causesWith('earlier')).toEqual(['reverted']);
    expect(causesWith('a')).toEqual(['not-applied']);
  });
  test('possible clock skew is only mentioned if the connection is too slow to measure it', () => {
    const contact = {
      kind: 'reached',
      facts: nodeFactsAt(NOW + 1500),
      clock: { sent: NOW - 1000, received: NOW + 1000 },
    } as const;
    const observed = withNode('cp1', { contact });
    none(observed);
    expect(statusOf(observed, BUNDLES, NOW).nodes[0]?.clock).toMatchObject({
      milliseconds: 1500,
      uncertainty: 1000,
      isOff: false,
    });
  });
  test('clock skew is measured from the middle of the round trip', () => {
    const contact = {
      kind: 'reached',
      facts: nodeFactsAt(NOW + 5000),
      clock: { sent: NOW, received: NOW + 10_000 },
    } as const;
    expect(statusOf(withNode('cp1', { contact }), BUNDLES, NOW).nodes[0]?.clock?.milliseconds).toBe(0);
  });
  test('a missing pod status is not a problem if the component itself responds', () => {
    none(withNode('cp1', { pods: undefined }));
  });
  test('a new certificate that is valid for an hour is not a problem', () => {
    const short = { notBefore: NOW - 5 * 60_000, notAfter: NOW + 55 * 60_000 };
    none(withNode('cp1', { certificates: [{ ...certificate('cp1', 'apiserver'), ...short }] }));
  });
});

function nodeFactsAt(clock: number) {
  const contact = reached({ clock });
  if (contact.kind !== 'reached') throw new Error('unreachable');
  return contact.facts;
}

test('changes of the cluster file that are not applied are a warning for each node', () => {
  const changed = NAMES.map((name) => bundleOf(name, 'b'));
  expect(problemsOf(wellCluster(), changed).map(problemLine)).toEqual(
    NAMES.map((name) => `warning ${name}: the cluster file has changes that are not applied`),
  );
});

test('a lost quorum is the cause if its members only lack a leader', () => {
  const down = { healthy: false, leader: false, version: '3.6.8' } as const;
  const observed = wellCluster({
    etcd: etcdOf(NAMES.map((name) => member(name, down))),
  });
  expect(problemsOf(observed).map(problemLine)).toEqual([
    'error etcd: quorum lost: 0 of 3 members healthy, 2 needed: the API serves neither reads nor writes',
    'error cp1 etcd: its member is unhealthy',
    'error cp2 etcd: its member is unhealthy',
    'error cp3 etcd: its member is unhealthy',
  ]);
});

test('a quorum is not reported as lost while a member can read through it', () => {
  const away = { healthy: false, leader: false } as const;
  const observed = wellCluster({
    etcd: etcdOf([member('cp1', { leader: false }), member('cp2', away), member('cp3', away)]),
  });
  expect(problemsOf(observed).map(problemLine)[0]).toBe(
    'error etcd: cp1 has a quorum, but 2 of 3 members cannot be found at their addresses in the cluster file',
  );
});

test('members that are only slow are not reported as moved', () => {
  const slow = { healthy: false, leader: false } as const;
  const { view } = etcdOf([member('cp1', { leader: false }), member('cp2', slow), member('cp3', slow)]);
  const observed = wellCluster({ etcd: { kind: 'seen', view: { ...view, slowNodes: ['cp2', 'cp3'] } } });
  expect(problemsOf(observed)[0]).toMatchObject({
    message: 'cp1 has a quorum, but 2 of 3 members are slow or hang',
    hint: expect.stringContaining('BOOTSTRAP_TIMEOUT_FACTOR'),
  });
});

test('members on unreachable machines are not reported as lost', () => {
  const contact = { kind: 'unreachable', timedOut: false, why: 'no route' } as const;
  const observed = wellCluster({
    nodes: NAMES.map((name) => nodeOf(name, name === 'cp1' ? {} : { contact })),
    etcd: etcdOf(NAMES.map((name) => member(name, { healthy: name === 'cp1' }))),
  });
  const status = statusOf(observed, BUNDLES, NOW);
  expect(status.problems.filter(({ causedBy }) => !causedBy).map(({ code }) => code)).toEqual([
    'unreachable',
    'unreachable',
  ]);
  expect(status.problems.map(({ code }) => code)).not.toContain('etcd-quorum');
  expect(status.etcd).toMatchObject({ healthyVoters: 1, unknownVoters: 2, needed: 2 });
});

test('before the first apply, status reports one problem with the command to run', () => {
  const withoutNodeName = { current: undefined, revisions: [], manifests: [], etcdData: [] };
  const observed = wellCluster({
    nodes: NAMES.map((name) =>
      nodeOf(name, {
        contact: reached({ ...withoutNodeName, kubelet: { active: 'inactive', enabled: 'disabled' } }, name),
        pods: undefined,
        health: { 'kube-apiserver': REFUSED },
        certificates: [],
      }),
    ),
    etcd: { kind: 'silent', why: 'connection refused' },
  });
  const status = statusOf(observed, BUNDLES, NOW);
  expect(status.problems.map(problemLine)).toEqual(['error : nothing has been applied to cp1, cp2 and cp3 yet']);
  expect(status.problems[0]?.hint).toContain('`bootstrap apply`');
});

test('an unreachable node still has the information of the API and etcd', () => {
  const contact = { kind: 'unreachable', timedOut: false, why: 'no route' } as const;
  const [cp1] = statusOf(withNode('cp1', { contact, health: {} }), BUNDLES, NOW).nodes;
  expect(cp1?.components.map(({ component, state }) => [component, state])).toEqual([
    ['kubelet', 'unknown'],
    ['etcd', 'ok'],
    ['kube-apiserver', 'unknown'],
    ['kube-controller-manager', 'unknown'],
    ['kube-scheduler', 'unknown'],
  ]);
});

test('with an external etcd there is no etcd component and no table of members', () => {
  const status = statusOf(wellCluster({ etcd: { kind: 'external', files: [], endpoints: [] } }), BUNDLES, NOW);
  expect(status.etcd).toBeUndefined();
  expect(status.nodes[0]?.components.map(({ component }) => component)).not.toContain('etcd');
  expect(status.problems).toEqual([]);
});

test('without a response of the API, the health endpoint of an API server is used', () => {
  const observed = wellCluster({
    nodes: NAMES.map((name) =>
      nodeOf(name, {
        pods: undefined,
        health: healthWith({ 'kube-apiserver': { ok: false, failing: ['etcd'], seen: 'not ready: etcd' } }),
      }),
    ),
  });
  expect(problemsOf(observed).map(problemLine)).toEqual(
    NAMES.map((name) => `error ${name} kube-apiserver: not ready: etcd`),
  );
});

test('certificates are sorted by expiry date, and shared CAs are listed once', () => {
  const { certificates } = statusOf(wellCluster(), BUNDLES, NOW);
  expect(certificates.map(({ name, nodes, daysLeft }) => [name, nodes.join(), daysLeft])).toEqual([
    ['apiserver', 'cp1', 364],
    ['etcd/server', 'cp1', 364],
    ['apiserver', 'cp2', 364],
    ['etcd/server', 'cp2', 364],
    ['apiserver', 'cp3', 364],
    ['etcd/server', 'cp3', 364],
    ['ca', 'cp1,cp2,cp3', 3649],
  ]);
  expect(certificates[0]?.notAfter).toBe(new Date(NOW + 364.5 * DAY).toISOString());
});

test('the end of life of the Kubernetes version is a note, not a problem', () => {
  const end = endOfLife('v1.36.2') ?? '';
  const text = expect.stringContaining(`Kubernetes 1.36 reached its end of life on ${end}`);
  expect(statusOf(wellCluster(), BUNDLES, NOW).notes).toEqual([]);
  const later = statusOf(wellCluster(), BUNDLES, Date.parse(end) + DAY);
  expect([later.notes, later.problems]).toEqual([[{ topic: 'version', text }], []]);
});

test('certificates are judged by the clock of their node', () => {
  const codesAt = (clock: number) =>
    problemsOf(withNode('cp2', { contact: reached({ clock }, 'cp2') })).map(({ code, node }) => `${node} ${code}`);
  expect(codesAt(NOW + 500 * DAY)).toContain('cp2 certificate-expired');
  expect(codesAt(NOW - 500 * DAY)).toContain('cp2 certificate-not-yet-valid');
});
