import { createHash } from 'node:crypto';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { parse, stringify } from 'yaml';
import { changeClass, fieldChange } from '../../../src/config/field-changes.ts';
import { parsePath } from '../../../src/config/merge/set-option.ts';
import { changed } from '../../support/field-changes.ts';
import { SAMPLES } from '../../support/field-samples.ts';
import { SEED } from '../../support/random.ts';
import { needTool } from '../../support/tools.ts';
import { alive, marks, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { at, isMap, type Json, type JsonMap, textAt } from '../../world/json.ts';
import { type Canaries, createCanaries } from './canaries.ts';

// @module-tag slow: 25 s
const HAS_TOOLS = needTool('etcd') && needTool('sshd') && needTool('openssl');

/** How many fields are tried; BOOTSTRAP_CHANGES=50 tries all that can be tried here. */
const COUNT = Number(process.env['BOOTSTRAP_CHANGES'] ?? 1);

type Change = readonly [path: string, value: Json];

/**
 * Each would cost the cluster its data, its quorum or its trust: the fields that are named, and the changes. Further ones:
 * test/support/field-samples.ts.
 */
const DANGERS: readonly (readonly [
  what: string,
  fields: readonly string[],
  changes: (file: Json) => readonly Change[],
])[] = [
  [
    'directories, networks, issuers and ports',
    [
      'spec.etcd.local.dataDir',
      'spec.networking.serviceSubnet',
      'spec.networking.podSubnet',
      'spec.networking.dnsDomain',
      'spec.apiServer.extraArgs.service-account-issuer',
      'spec.apiServer.bindPort',
    ],
    () => [
      ['spec.etcd.local.dataDir', '/var/lib/etcd-new'],
      ['spec.networking.serviceSubnet', '10.112.0.0/12'],
      ['spec.networking.podSubnet', '10.1.0.0/16'],
      ['spec.networking.dnsDomain', 'other.local'],
      ['spec.apiServer.extraArgs.service-account-issuer', 'https://tokens.example.com'],
      ...[0, 1, 2].map((i): Change => [`spec.nodes[${i}].apiServer.bindPort`, 20_000 + i]),
    ],
  ],
  [
    'other places of the data, keys and containers',
    [
      'spec.apiServer.extraArgs.etcd-prefix',
      'spec.etcd.local.extraArgs.wal-dir',
      'spec.apiServer.extraArgs.service-account-key-file',
      'spec.kubelet.criSocket',
    ],
    () => [
      ['spec.apiServer.extraArgs.etcd-prefix', '/other'],
      ['spec.etcd.local.extraArgs.wal-dir', '/var/lib/etcd/wal'],
      ['spec.apiServer.extraArgs.service-account-key-file', '/etc/kubernetes/pki/apiserver.crt'],
      ['spec.kubelet.criSocket', 'unix:///var/run/crio/crio.sock'],
    ],
  ],
  [
    'another etcd',
    ['spec.etcd.external.endpoints'],
    () => [
      ['spec.profiles', ['ha-external-etcd']],
      ['spec.etcd', { external: { endpoints: ['https://10.0.1.1:2379'], caFile: '/etc/kubernetes/pki/ca.crt' } }],
      ...[0, 1, 2].map((i): Change => [`spec.nodes[${i}].etcd`, null]),
    ],
  ],
  [
    'control-plane nodes that become workers',
    ['spec.nodes[].role'],
    (file) => [
      ['spec.profiles', []],
      ...[1, 2].map((i): Change => {
        const kept = ['name', 'addresses', 'ssh'].map((key) => [key, at(file, 'spec', 'nodes', i, key)]);
        return [`spec.nodes[${i}]`, { ...Object.fromEntries(kept), role: 'worker' }];
      }),
      [INITIAL_CLUSTER, members(file).replace(/,.*/, '')],
    ],
  ],
  [
    'another name of a node',
    ['spec.nodes[].name'],
    (file) => [
      ['spec.nodes[1].name', 'other'],
      [INITIAL_CLUSTER, members(file).replace('cp2=', 'other=')],
    ],
  ],
  [
    'a node that is another machine',
    ['spec.ssh'],
    (file) => [
      ['spec.nodes[0].ssh', at(file, 'spec', 'nodes', 1, 'ssh') ?? null],
      ['spec.nodes[1].ssh', at(file, 'spec', 'nodes', 0, 'ssh') ?? null],
    ],
  ],
];

const INITIAL_CLUSTER = 'spec.etcd.local.extraArgs.initial-cluster';
const members = (file: Json) => textAt(file, ...INITIAL_CLUSTER.split('.'));

/** Fields that can be tried in the world: not those of lists, of connections, or that need the nodes' made-up addresses. */
const CANDIDATES = Object.entries(SAMPLES.full)
  .filter(([path]) => !/\[|^spec\.(ssh|serve|controlPlaneEndpoint|monitoring)/.test(path))
  .filter(([path]) =>
    ['nothing', 'restart'].includes(changeClass(fieldChange(parsePath(path))?.change ?? { restarts: [] })),
  );
const rank = (path: string) => createHash('sha256').update(`${SEED} ${path}`).digest('hex');
const CHOSEN = CANDIDATES.toSorted(([a], [b]) => (rank(a) < rank(b) ? -1 : 1)).slice(0, COUNT);

describe.runIf(HAS_TOOLS)('a running cluster', { timeout: TIMEOUT_MS }, () => {
  const given = sharedWorld(3);
  let kept: Canaries;
  const path = () => join(given().dir, 'cluster.yaml');
  const read = () => parse(readFileSync(path(), 'utf8')) as JsonMap;
  const write = (file: Json) => writeFileSync(path(), stringify(file));
  const state = () => given().names.map((node) => [marks(given(), node), alive(given(), node)]);

  beforeAll(async () => {
    const world = given();
    run(world.dir, ['apply', '--yes'], { status: 0 });
    kept = await createCanaries(world);
    const spec = { podCIDR: '10.244.1.0/24', podCIDRs: ['10.244.1.0/24'] };
    await world
      .api()
      .request('/api/v1/nodes/cp2', { method: 'PATCH', type: 'application/merge-patch+json', body: { spec } });
  }, TIMEOUT_MS);

  test.each(DANGERS)('is not changed if %s would be dangerous', async (_, fields, changes) => {
    const [file, before] = [read(), state()];
    write(changes(file).reduce<Json>((now, [place, value]) => changed(now, parsePath(place), value), file));
    try {
      const { stderr } = run(given().dir, ['apply', '--yes'], { status: 76 });
      expect(stderr).toContain(`these changes would break the running cluster, so nothing was changed:\n`);
      for (const field of fields) expect(stderr).toContain(`\n  ${field}: `);
      expect(stderr).toMatch(/\n {4}\S.*\n {2}`bootstrap explain FIELD`/);
      expect(state()).toEqual(before);
    } finally {
      write(file);
    }
  });

  test.each(CHOSEN)(
    `keeps its data, quorum and trusted CAs after a change of %s (BOOTSTRAP_SEED=${SEED})`,
    async (field, value) => {
      const [file, segments] = [read(), parsePath(field)];
      write(changed(file, segments, laidOver(at(file, ...segments), value)));
      const { status, stderr } = run(given().dir, ['apply', '--yes']);
      // a refusal is as good
      expect([0, 76], stderr).toContain(status);
      expect(await kept.lost(), stderr).toEqual([]);
      if (status !== 0) write(file);
    },
  );
});

/** What the world needs stays. */
function laidOver(before: Json | undefined, value: Json): Json {
  if (Array.isArray(before) && Array.isArray(value))
    return [...(before as readonly Json[]), ...(value as readonly Json[])];
  return isMap(before) && isMap(value) ? { ...before, ...value } : value;
}
