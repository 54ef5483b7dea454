import { describe, expect, test } from 'vitest';
import { diagnose } from '../../../../src/health/causes/diagnose.ts';
import { finding } from '../../../../src/health/causes/table.ts';
import { flannelFindings } from '../../../../src/health/checks/status/flannel.ts';
import type { ClusterObservation } from '../../../../src/health/checks/status/observe.ts';
import { disabledWork, type Elected, electionOf } from '../../../../src/health/checks/work/candidates.ts';
import { awaitsDecision, isBehind, queuesIn } from '../../../../src/health/checks/work/controllers.ts';
import { checkLeaders, isCurrent } from '../../../../src/health/checks/work/leaders.ts';
import type { ManagedNode } from '../../../../src/health/connect/managed-node.ts';
import type { ReachedNode } from '../../../../src/health/state/node-state.ts';
import { flagsIn } from '../../../../src/kubernetes/flags/command-line.ts';
import type { JsonMap } from '../../../../src/util/json.ts';
import { problemsOf } from '../../../support/incident-fixtures.ts';
import { clusterOf, specOf } from '../../../support/render-fixtures.ts';
import { NOW, nodeOf, reached, wellCluster, withNode } from '../../../support/status-fixtures.ts';

const ago = (seconds: number) => new Date(NOW - seconds * 1000).toISOString();

const candidate = (component: Elected, flags: string, config?: JsonMap) => ({
  node: { name: 'cp1' } as ManagedNode,
  component,
  process: { image: '', flags: flagsIn(flags.split(' ')), env: new Map(), mounts: [] },
  config,
});

describe('the Lease of a leader', () => {
  const usual = { namespace: 'kube-system', name: 'kube-scheduler', durationMs: 15_000, retryMs: 2000 };

  test.each([
    ['--leader-elect=true', undefined, usual],
    ['--leader-elect=false', undefined, undefined],
    ['--config=/a', { leaderElection: { leaderElect: false } }, undefined],
    ['--leader-elect', { leaderElection: { leaderElect: false, resourceName: 'a' } }, { ...usual, name: 'a' }],
    [
      '--leader-elect-resource-namespace=b --leader-elect-lease-duration=1m',
      undefined,
      { ...usual, namespace: 'b', durationMs: 60_000 },
    ],
  ])('follows from the flags %s and the file %j', (flags, config, expected) =>
    expect(electionOf(candidate('kube-scheduler', flags, config))).toEqual(expected),
  );

  test.each([
    ['it was just renewed', 1, 15, true],
    ['an election is in progress', 20, 15, true],
    ['no standby has taken it', 26, 15, false],
    ['its time is in the future', -3600, 15, false],
    ['it is valid for a day', 1, 86_400, false],
  ])('if %s, its age of %i s and duration of %i s count as current: %s', (_, age, leaseDurationSeconds, expected) =>
    expect(isCurrent({ spec: { renewTime: ago(age), leaseDurationSeconds } }, usual, NOW)).toBe(expected),
  );

  test.each([
    ['cp2', 'a consequence', 'unreachable'],
    ['cp1', 'a separate problem', undefined],
  ])('is not renewed by %s while cp2 is off: that is %s', async (holder, _, cause) => {
    const standby = {
      ...candidate('kube-scheduler', '--leader-elect-retry-period=1ms'),
      node: { name: 'cp1', nodeName: 'cp1', agent: { containerLogs: async () => [] }, fileSet: { files: [] } },
      client: { health: async () => ({ ok: true }) },
    };
    const lease = { spec: { holderIdentity: `${holder}_a`, renewTime: ago(30), leaseDurationSeconds: 15 } };
    const machine = { facts: { hostname: 'cp1', clock: NOW }, clock: { received: Date.now() } };
    const input = {
      api: { get: async () => lease },
      state: { readMachine: async () => ({ isKnown: true, value: machine }) },
      signal: new AbortController().signal,
    };
    const off = finding('error', 'unreachable', { why: '', hint: undefined, timedOut: false }, { node: 'cp2' });
    const found = await checkLeaders(input as never, async () => undefined, [standby as never]);
    const [, missing] = diagnose([off, ...found]);
    expect([missing?.cause, missing?.causedBy?.cause]).toEqual(['leader-missing', cause]);
  });
});

test.each<[Elected, string, JsonMap | undefined, string[]]>([
  ['kube-controller-manager', '--v=2', undefined, []],
  ['kube-controller-manager', '--controllers=*,-ttl,tokencleaner', undefined, []],
  ['kube-controller-manager', '--controllers=*,-replicaset-controller', undefined, ['the replicaset controller']],
  [
    'kube-controller-manager',
    '--controllers=deployment,replicaset,daemonset',
    undefined,
    ['the endpointslice controller'],
  ],
  ['kube-scheduler', '', { profiles: [{ schedulerName: 'mine' }, { schedulerName: 'default-scheduler' }] }, []],
  ['kube-scheduler', '', { profiles: [{ plugins: {} }] }, []],
  ['kube-scheduler', '', { profiles: [{ schedulerName: 'mine' }] }, ['the profile default-scheduler']],
])('%s with %j and %j does not run %j', (component, flags, config, expected) =>
  expect(disabledWork(candidate(component, flags, config)).map(({ evidence }) => evidence)).toMatchObject(
    expected.map((what) => ({ what })),
  ),
);

test.each([
  ['has waited for a minute', {}, true],
  ['is new', { metadata: { creationTimestamp: ago(5) } }, false],
  ['has just lost its gate', { metadata: { creationTimestamp: ago(600), managedFields: [{ time: ago(2) }] } }, false],
  ['fits on no node', { status: { conditions: [{ type: 'PodScheduled', status: 'False' }] } }, false],
  ['has a gate', { spec: { schedulingGates: [{ name: 'a' }] } }, false],
  ['waits for a device', { spec: { resourceClaims: [{ name: 'a' }] } }, false],
])('whether a pod that %s awaits a decision of the scheduler', (_, pod, expected) =>
  expect(awaitsDecision({ metadata: { creationTimestamp: ago(60) }, ...pod }, NOW)).toBe(expected),
);

test('a workload is behind if its generation was not observed for a while, whatever its status says', () => {
  const workload = (changed: number, observedGeneration: number) => ({
    metadata: {
      generation: 2,
      creationTimestamp: ago(900),
      managedFields: [{ time: ago(changed) }, { time: ago(1), subresource: 'status' }],
    },
    status: { observedGeneration },
  });
  expect([workload(60, 1), workload(5, 1), workload(60, 2)].map((each) => isBehind(each, NOW))).toEqual([
    true,
    false,
    false,
  ]);
});

test('the queues of the controllers are read from the metrics of their leader', () => {
  const lines = [
    'workqueue_depth{name="replicaset"} 3',
    'workqueue_work_duration_seconds_count{name="replicaset"} 0',
    'workqueue_depth{name="endpoint_slice"} 0',
    'workqueue_work_duration_seconds_count{name="endpoint_slice"} 1.2e+06',
  ];
  expect(Object.fromEntries(queuesIn(lines))).toEqual({
    replicaset: { waiting: 3, done: 0 },
    endpointslice: { waiting: 0, done: 1_200_000 },
  });
});

describe('a kubelet that responds', () => {
  const LOG = [
    'E1230 13:10:01.000000     811 kubelet.go:1738] "Failed to start ContainerManager" err="could not restore state from checkpoint /var/lib/kubelet/cpu_manager_state"',
    'kubelet.service: Main process exited, code=exited, status=1/FAILURE',
    'E1230 13:10:12.000000     902 kubelet.go:1615] "Image garbage collection failed once" err="invalid capacity 0"',
  ].join('\n');
  const problemsWith = (kubeletProcess: { isWaiting: boolean; restarts: number; seconds: number }) =>
    problemsOf(withNode('cp1', { contact: reached({ kubeletProcess }), logs: new Map([['kubelet', LOG]]) }));

  test.each([
    { isWaiting: false, restarts: 4, seconds: 1 },
    { isWaiting: true, restarts: 4, seconds: 9 },
  ])('fails if it keeps exiting, with the error before its exit: %j', (process) =>
    expect(problemsWith(process)).toMatchObject([
      { severity: 'error', cause: 'crashes', message: expect.stringMatching(/4 restarts.*cpu_manager_state"$/) },
    ]),
  );

  test.each([
    { isWaiting: false, restarts: 4, seconds: 60 },
    { isWaiting: false, restarts: 1, seconds: 1 },
  ])('is healthy if it has exited once, or long ago: %j', (process) => expect(problemsWith(process)).toEqual([]));

  test('fails if it has not renewed its Lease, also while its Node is still ready', () => {
    const object = { status: { conditions: [{ type: 'Ready', status: 'True' }] } };
    expect(problemsOf(withNode('cp1', { object, heartbeat: { kind: 'silent', ageMs: 50_000 } }))).toMatchObject([
      { cause: 'kubelet-silent' },
    ]);
  });
});

describe('advice', () => {
  const objectOf = (name: string, range: string) => ({
    metadata: { name, annotations: { 'flannel.alpha.coreos.com/backend-type': 'vxlan' } },
    spec: { podCIDRs: [range] },
  });
  const objects = [objectOf('cp1', '10.244.0.0/24'), objectOf('cp2', '10.244.1.0/24')];
  const observed = {
    cluster: { networking: { plugin: 'flannel' } },
    flannel: new Map(['cp1', 'cp2'].map((name) => [name, NOW - 60_000])),
    podNetwork: { objects },
  } as unknown as ClusterObservation;
  const lost = finding('error', 'packets-lost', {
    ...{ losses: [{ from: 'cp1', to: ['cp2'], error: 'no response' }], isBetweenNodes: true, isOnlyPods: false },
    ...{ vxlanPort: 8472, podSubnets: [] },
  });

  test.each([
    ['10.244.0.0/24 10.244.1.0/24', 'cni0=1 flannel.1=1', /^allow UDP port 8472/],
    ['10.244.0.0/24', 'cni0=1 flannel.1=1', /restarts flannel/],
    ['10.244.0.0/24', 'cni0=1 flannel.1=0', /restarts flannel/],
    ['10.244.1.0/24', 'cni0=0 flannel.1=1', /ip link set cni0 up/],
    ['10.244.1.0/24', 'cni0=1 flannel.1=1', /ip route add 10.244.0.0\/24 dev cni0/],
  ])('for lost packets follows from the routes %s and the devices %s', (routes, devices, hint) => {
    const machine = new Map([
      ['route', routes.split(' ').map((range) => [range])],
      ['device', devices.split(' ').map((each) => each.split('='))],
    ]);
    const own = flannelFindings(nodeOf('cp1', { machine, object: objects[0] }) as ReachedNode, observed);
    expect(diagnose([lost, ...own.map((each) => ({ ...each, node: 'cp1' }))])[0]?.hint).toMatch(hint);
  });

  test.each([
    ['a new machine', false, /add it to etcd as a new member/],
    ['a machine that only lacks its etcd data', true, /^allow UDP port 8472/],
  ])('for lost packets to %s', (_, hasRevision, hint) => {
    const empty = finding('error', 'etcd-data-missing', { others: ['cp1', 'cp3'], hasRevision }, { node: 'cp2' });
    expect(diagnose([lost, empty]).find(({ cause }) => cause === 'packets-lost')?.hint).toMatch(hint);
  });

  test.each([
    [{ why: 'its container crashes' }, /logs --selector/],
    [{ why: 'not scheduled: no memory', hasNoLog: true }, /describe pod --selector/],
    [{ why: 'not scheduled', hasNoLog: true, cordoned: ['w1'] }, /kubectl uncordon w1/],
  ])('for CoreDNS follows from %j', (error, hint) => {
    const evidence = { ...error, isStarting: false, on: '', unready: 2, all: 2 };
    expect(diagnose([finding('error', 'coredns-fails', evidence)])[0]?.hint).toMatch(hint);
  });

  test.each([
    ['yes', ['no-service-route']],
    ['no', []],
  ])('for a node without a route to Services depends on whether another one has it: %s', (other, causes) => {
    const nodes = ['no', other, other].map((route, i) =>
      nodeOf(`cp${i + 1}`, { machine: new Map([['service-route', [[route]]]]) }),
    );
    const problems = problemsOf(wellCluster({ nodes, cluster: clusterOf(specOf(3)) }));
    expect(problems.map(({ cause }) => cause)).toEqual(causes);
  });

  test('for a runtime that has lost its data is a reboot, whatever else fails', () => {
    const drift = [{ path: '/var/lib/kubelet/config.yaml', what: 'missing', detail: '' }] as const;
    const problems = problemsOf(withNode('cp2', { machine: new Map([['runtime-lost', [[]]]]), drift }));
    expect(problems.filter(({ causedBy }) => !causedBy)).toMatchObject([{ hint: expect.stringMatching(/^reboot/) }]);
  });
});
