import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { fileURLToPath } from 'node:url';
import { describe, expect, test } from 'vitest';
import { statusData } from '../../src/cli/commands/status.ts';
import type { TextOptions } from '../../src/cli/io.ts';
import { createColors } from '../../src/cli/io.ts';
import { statusText } from '../../src/cli/output/status-text.ts';
import type { ClusterObservation } from '../../src/health/checks/status/observe.ts';
import { statusOf } from '../../src/health/checks/status/status-of.ts';
import type { EndpointReport } from '../../src/health/endpoints/report.ts';
import { member } from '../support/member-fixtures.ts';
import { printed } from '../support/printed.ts';
import {
  bundleOf,
  CRASHING,
  certificate,
  etcdOf,
  healthWith,
  NAMES,
  NOW,
  nodeOf,
  podsWith,
  REFUSED,
  reached,
  wellCluster,
  withMember,
  withNode,
} from '../support/status-fixtures.ts';

const golden = fileURLToPath(new URL('../golden/status/', import.meta.url));
const plain = createColors(false);

/** The text of a golden file, after writing it where that is asked for. */
function onRecord(name: string, text: string): string {
  if (process.env['UPDATE_GOLDEN']) {
    mkdirSync(golden, { recursive: true });
    writeFileSync(`${golden}${name}`, text);
  }
  return existsSync(`${golden}${name}`) ? readFileSync(`${golden}${name}`, 'utf8') : '';
}

/** All nodes at the revision that is wanted, however the observation calls them. */
function status(observed: ClusterObservation, content = 'a') {
  const fileSet = bundleOf('cp1', content);
  return statusOf(
    observed,
    observed.nodes.map(({ node }) => ({ ...fileSet, node })),
    NOW,
  );
}

const etcdDown = withMember('cp3', { healthy: false, lag: undefined, dbSize: undefined });
const crashed = withNode(
  'cp3',
  {
    pods: podsWith('etcd', CRASHING),
    health: healthWith({ 'kube-apiserver': REFUSED }),
    logs: new Map([['etcd', '{"level":"fatal","msg":"failed to list data directory","error":"not a directory"}']]),
    drift: [{ path: '/etc/kubernetes/manifests/etcd.yaml', what: 'changed', detail: 'content changed' }],
  },
  etcdDown,
);
const moved: EndpointReport = {
  current: 'api.example.com:6443',
  former: [
    {
      endpoint: 'api.old.example.com:6443',
      until: '2026-11-20T09:00:00.000Z',
      workers: ['w1', 'w2'],
      objects: ['DaemonSet kube-system/kube-proxy'],
    },
  ],
  unknownWorkers: [{ node: 'w9', why: 'it is not ready' }],
  skippedWorkers: 0,
  isApiDown: false,
  gone: [],
  cutOff: [],
  lost: [],
};
const withoutNodeName = wellCluster({
  nodes: NAMES.map((name) =>
    nodeOf(name, {
      contact: reached({ current: undefined, revisions: [], manifests: [], etcdData: [] }, name),
      pods: undefined,
      health: {},
      certificates: [],
    }),
  ),
  etcd: { kind: 'silent', why: 'connection refused' },
});
const much = wellCluster({
  nodes: [
    nodeOf('cp1', {
      contact: reached({
        transaction: { state: 'placing', to: 5, digest: 'd', from: 4 },
        lock: {
          token: 't',
          who: 'bootstrap apply by bob@desk (process 4711)',
          since: '2026-11-23T11:58:00Z',
          secondsLeft: 50,
        },
        clock: NOW + 3500,
      }),
      certificates: [certificate('cp1', 'apiserver', -2), certificate('cp1', 'etcd/server', 9)],
    }),
    nodeOf('cp2', {
      contact: {
        kind: 'unreachable',
        timedOut: false,
        why: 'ssh: connect to host 10.0.0.12 port 22: Connection timed out',
      },
      pods: undefined,
      health: {},
      certificates: [],
    }),
    nodeOf('cp3', {
      strays: ['/etc/kubernetes/manifests/kube-apiserver.yaml.bak', '/etc/kubernetes/manifests/notes.txt'],
      drift: [{ path: '/etc/kubernetes/a', what: 'mode', detail: 'mode 0644 instead of 0600' }],
      contact: reached({
        disk: { freeBytes: 200 * 1024 ** 2, writable: true },
        lock: { token: 't', who: 'bootstrap apply by eve', since: '2026-11-22T08:00:00Z', secondsLeft: -9 },
      }),
      certificates: [certificate('cp3', 'apiserver', 8)],
    }),
  ],
  etcd: etcdOf([
    member('cp1'),
    member('cp2', { healthy: false, lag: undefined, dbSize: undefined }),
    member('cp3', { lag: 3, dbSize: 3 * 1024 ** 3 }),
  ]),
});
const many = (unwell: number) => {
  const names = Array.from({ length: 300 }, (_, i) => `cp${i + 1}`);
  return wellCluster({
    members: names,
    nodes: names.map((name, i) =>
      nodeOf(name, i < unwell ? { health: healthWith({ 'kube-scheduler': REFUSED }) } : {}),
    ),
    etcd: etcdOf(names.map((name) => member(name))),
  });
};

const CASES: Readonly<Record<string, readonly [ClusterObservation, Partial<TextOptions>?, string?]>> = {
  'all-well': [wellCluster()],
  'all-well-60-columns': [wellCluster(), { columns: 60 }],
  'all-well-verbose': [wellCluster(), { verbose: true }],
  'external-etcd': [
    wellCluster({
      etcd: {
        kind: 'external',
        files: [],
        endpoints: [{ url: 'https://10.1.0.1:2379', served: new Map(), isSilent: false }],
      },
    }),
  ],
  'etcd-crashes': [crashed],
  'etcd-crashes-60-columns': [crashed, { columns: 60 }],
  'etcd-crashes-verbose': [crashed, { verbose: true, clusterFlags: ' --dir prod' }],
  'nothing-applied': [withoutNodeName],
  'nothing-applied-but-unreachable': [
    wellCluster({
      nodes: withoutNodeName.nodes.map((node) =>
        node.node === 'cp2'
          ? { ...node, contact: { kind: 'unreachable', timedOut: false, why: 'permission denied (publickey)' } }
          : node,
      ),
      etcd: withoutNodeName.etcd,
    }),
    { clusterFlags: ' --dir prod' },
  ],
  'changes-wait': [wellCluster(), {}, 'b'],
  'much-at-once': [much],
  'much-at-once-60-columns': [much, { columns: 60 }],
  'much-at-once-verbose-120-columns': [much, { columns: 120, verbose: true }],
  '300-nodes': [many(0)],
  '300-nodes-40-unwell': [many(40)],
  'endpoint-not-from-here': [
    wellCluster({
      endpointProbes: [
        { from: undefined, tries: 1, failed: [{ seen: 'cannot connect (ENOTFOUND)' }] },
        { from: 'cp1', tries: 1, failed: [] },
      ],
    }),
  ],
  'former-endpoint': [wellCluster({ endpoints: moved }), { clusterFlags: ' --dir prod' }],
  'workers-cut-off': [
    wellCluster({
      endpoints: {
        ...moved,
        former: [],
        unknownWorkers: [],
        lost: ['w3'],
        cutOff: ['w1', 'w2'].map((node) => ({ node, endpoint: 'api.old.example.com:6443', controlPlane: [...NAMES] })),
      },
    }),
  ],
  'quorum-lost': [
    wellCluster({
      // the one that is still there reads nothing either: that takes a quorum
      etcd: etcdOf(NAMES.map((name) => member(name, { healthy: false, leader: false }))),
    }),
  ],
};

describe('the output of status (UPDATE_GOLDEN=1 updates the golden files)', () => {
  test.each(Object.entries(CASES))('matches the golden file %s', (name, [observed, options = {}, content]) => {
    const columns = options.columns ?? 80;
    const text = printed(`${statusText(status(observed, content), { columns, color: plain, ...options })}\n`);
    expect(text).toBe(onRecord(`${name}.txt`, text));
    const isRow = (line: string) => /^(NODE|cp\d+) /.test(line);
    for (const line of text.split('\n')) if (!isRow(line)) expect(line.length, line).toBeLessThanOrEqual(columns);
  });
});

test('colours do not change the text', () => {
  const text = (color: ReturnType<typeof createColors>) => statusText(status(much), { columns: 80, color });
  const colored = text(createColors(true));
  expect(colored).toContain('\x1b[31m');
  expect(colored.replaceAll(/\x1b\[\d+m/g, '')).toBe(text(plain));
});

test('the JSON data has exactly the recorded keys', () => {
  const keys = (value: unknown, path = ''): readonly string[] =>
    typeof value === 'object' && value !== null && !Array.isArray(value)
      ? Object.entries(value).flatMap(([key, one]) => [`${path}${key}`, ...keys(one, `${path}${key}.`)])
      : Array.isArray(value)
        ? value.slice(0, 1).flatMap((one) => keys(one, path))
        : [];
  const podNetwork = {
    nodes: [{ node: 'cp1', dns: '', dnsAddress: '10.96.0.10', api: '', pods: new Map() }],
    findings: [],
    unchecked: [],
  };
  const endpointProbes = [{ from: 'cp1', tries: 3, failed: [{ seen: 'x' }] }];
  const data = statusData(status({ ...much, endpoints: moved, endpointProbes, podNetwork }));
  expect(JSON.parse(JSON.stringify(data))).toEqual(data);
  const listed = `${keys(data).join('\n')}\n`;
  expect(listed).toBe(onRecord('keys.txt', listed));
  expect(data).toMatchObject({ ok: false, applied: true, nodes: [{ name: 'cp1' }, { reachable: false }, {}] });
  expect(statusData(status(wellCluster()))).toMatchObject({ ok: true, problems: [] });
});

test('an upgrade and a rotation that are not finished are shown in the first line', () => {
  const rotation = { subjects: ['kubernetes'], phase: 'trust', since: '2026-11-20T09:00:00Z' } as const;
  const text = statusText(status(wellCluster({ upgradedFrom: 'v1.35.6', rotation })), { columns: 200, color: plain });
  expect(text).toContain('(upgrade from v1.35.6 and rotation of the CA kubernetes not finished)');
});

test('the roles of nodes are documented', () => {
  const documented = /nodes\[\] +name, role \((.*?)\)/.exec(
    readFileSync(new URL('../../docs/reference/status.md', import.meta.url), 'utf8'),
  );
  const observed = wellCluster({ nodes: [nodeOf('cp1'), nodeOf('w1', { isWorker: true })] });
  const data = statusData(status(observed)) as { readonly nodes: readonly { readonly role: string }[] };
  expect(documented?.[1]?.split(' | ')).toEqual(data.nodes.map(({ role }) => role));
});

test('the newest etcd snapshot of each node is shown, and why the last one failed', () => {
  const taken = NOW - 3_600_000;
  const backup = { taken, bytes: 3 * 1024 ** 2, due: NOW + 1, problem: '' };
  const observed = wellCluster({
    nodes: [
      nodeOf('cp1', { contact: reached({ backup }) }),
      nodeOf('cp2', { contact: reached({ backup: { ...backup, due: NOW - 1 } }, 'cp2') }),
      nodeOf('cp3', {
        contact: reached({ backup: { ...backup, taken: undefined, problem: 'restic has failed' } }, 'cp3'),
      }),
    ],
  });
  const found = status(observed);
  const text = statusText(found, { columns: 1000, color: plain });
  const time = '2026-11-23T11:00:00Z';
  expect(text).toContain(`\nsnapshots  cp1 ${time} (3 MiB), cp2 ${time} (3 MiB) and cp3 none yet\n`);
  expect(found.problems.map(({ node, message }) => [node, message])).toEqual([
    ['cp3', 'its last etcd snapshot failed: restic has failed'],
    ['cp2', `its newest etcd snapshot is from ${time}, and two were due since then`],
  ]);
  expect(printed(text)).toContain('`systemctl start bootstrap-backup` on cp3 takes a new one');
});

test('an interrupted etcd restore is reported, unless it is in progress or has stopped nothing yet', () => {
  const lock = { token: 'x', who: 'bootstrap recover', since: '', secondsLeft: 60 };
  const problemsWith = (state: 'awaited' | 'prepared' | 'placed', more = {}) => {
    const restore = { state, sha256: 'x', time: '2026-12-21T184700Z' };
    const contact = reached({ restore, ...more });
    return status(wellCluster({ nodes: [nodeOf('cp1', { contact }), nodeOf('cp2'), nodeOf('cp3')] })).problems;
  };
  expect(problemsWith('placed')).toMatchObject([{ node: 'cp1', cause: 'restore-interrupted' }]);
  expect(problemsWith('awaited')[0]?.message).toContain('but the snapshot has not been restored');
  expect([problemsWith('prepared'), problemsWith('placed', { lock })]).toEqual([[], []]);
});
