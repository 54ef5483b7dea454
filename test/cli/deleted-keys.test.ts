import { execSync } from 'node:child_process';
import { cpSync, existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { pathOf } from '../../src/cli/command-parts.ts';
import { program } from '../../src/cli/program.ts';
import { newIdentity } from '../../src/pki/age/age.ts';
import { bootstrapWith, emptyDir, filesOf, snapshot } from '../support/cli.ts';
import { runnableBelow } from '../support/command-reference.ts';
import { offlineCluster } from '../support/offline-cluster.ts';
import { freePorts } from '../world/ports.ts';

// @module-tag slow: 60 s

const env = { BOOTSTRAP_AGE_IDENTITY: (await newIdentity()).secret.reveal() };
const [closedPort] = await freePorts(1);
const ssh = { host: '127.0.0.1', port: closedPort };
const SECRETBOX = { encryption: { provider: 'secretbox' } };
const USER_DATA = 'user-data --node cp1 --out -';
const GENERATED = ['nodes', 'admin.conf', 'super-admin.conf', '.bootstrap-unapplied'];

const attempt = (dir: string, command: string) => bootstrapWith(env, dir, ...command.split(' '));

function run(dir: string, command: string, status = 0): string {
  const before = snapshot(dir);
  const ran = attempt(dir, command);
  expect(ran.status, `${command}: ${ran.stderr}`).toBe(status);
  if (status) expect(snapshot(dir), command).toEqual(before);
  return ran.stderr;
}

function editSpec(dir: string, change: object): void {
  const file = join(dir, 'cluster.yaml');
  const cluster = JSON.parse(readFileSync(file, 'utf8'));
  writeFileSync(file, JSON.stringify({ ...cluster, spec: { ...cluster.spec, ...change } }));
}

/** A cluster with the keys that `init` creates by default. SSH and the API lead to closed ports on loopback. */
async function newCluster(isEncrypted: boolean, spec: object = { ...SECRETBOX, pki: { extendOnNodes: true } }) {
  const nodes = [
    { name: 'cp1', addresses: ['192.0.2.11'], ssh },
    { name: 'w1', role: 'worker', addresses: ['192.0.2.21'], ssh },
  ];
  const { dir } = await offlineCluster({ nodes, ...spec });
  if (isEncrypted) run(dir, 'pki encrypt');
  run(dir, 'init');
  return dir;
}

function copyWithout(source: string, paths: readonly string[]): string {
  const dir = emptyDir();
  cpSync(source, dir, { recursive: true });
  for (const path of paths.flatMap((each) => [each, `${each}.age`]))
    rmSync(join(dir, path), { recursive: true, force: true });
  return dir;
}

/** The CA keys, `sa.key` and the keys for Secrets, with the digests of their files. */
const keysOf = (dir: string): readonly string[] =>
  Object.entries(snapshot(join(dir, 'pki')))
    .filter(([path]) => /^(?:etcd\/ca|front-proxy-ca|ca|sa|encryption\/\w+)\.key/.test(path))
    .map((entry) => entry.join(' '));

function follow(dir: string, advice: string, start: string): void {
  const [, command = 'false'] = new RegExp(`\`(${start} [^\`]+)\``).exec(advice) ?? [];
  execSync(command, { cwd: dir });
}

/** Each command that can generate the files of a cluster, with arguments that take it as far as possible without machines. */
const RENDERING = [
  'init',
  'render',
  'render --out copy',
  USER_DATA,
  `${USER_DATA} --set spec.apiServer.extraArgs.v=4`,
  'certs renew',
  'certs renew --apply --yes',
  'certs csr',
  'certs export etcd --out safe --remove-key --yes',
  'certs rotate-ca kubernetes --next-phase --yes',
  'certs rotate-sa-key --next-phase --yes',
  'encryption rotate --apply --yes',
  'plan',
  'apply --yes --accept-losses',
  'upgrade --to 1.37 --yes',
  'rollback --yes',
  'recover --yes',
  'export kubeadm --yes',
  'kubeconfig ann',
  'audit',
  'nodes add w2=192.0.2.22 --role worker --no-apply',
  'nodes remove w1 --yes',
  'nodes replace cp1 --yes',
  'pods add pod.json --yes',
  'pods stop web --yes',
  'pods start web --yes',
  'pods remove web --yes',
  'pki encrypt',
  'pki rekey',
  'pki decrypt',
];

/** Commands that save no rendered file. `serve` only reads what `render --publish` has written. */
const OTHERS =
  /^(?:preflight|images|bundle|nodes (?:list|drain|uncordon|reboot|update)|token|status|support|history|certs (?:list|check|schedule|import)|etcd|encryption status|pki credential|reset|pods (?:list|show|logs)|serve|config|explain|profiles|templates|completion|version|help)\b/;

const POD = {
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name: 'web' },
  spec: { containers: [{ name: 'web', image: 'nginx:1' }] },
};

test('these tests know every command', () => {
  const names = runnableBelow(program(() => {})).map((command) => pathOf(command).replace('bootstrap ', ''));
  const isKnown = (name: string) => OTHERS.test(name) || RENDERING.some((command) => command.startsWith(name));
  expect(names.filter((name) => !isKnown(name))).toEqual([]);
});

describe.for([false, true])('with encrypted keys: %s', (isEncrypted) => {
  test('no deleted file of pki/ leads to a new CA key, service-account key or key for Secrets', async () => {
    const source = await newCluster(isEncrypted);
    const keys = keysOf(source);
    expect(keys).toHaveLength(5);

    for (const file of filesOf(join(source, 'pki'))) {
      const dir = copyWithout(source, [`pki/${file}`, ...GENERATED]);
      const isNeeded = keys.some((key) => key.startsWith(`${file} `)) || file === 'encryption/current';
      for (const command of isNeeded ? ['render', 'init', USER_DATA, 'certs renew'] : ['render']) {
        if (isNeeded) expect(run(dir, command, 76)).toContain(file);
        else attempt(dir, command);
        expect(keys, `${command} without ${file}`).toEqual(expect.arrayContaining([...keysOf(dir)]));
      }
    }
  });

  test('neither does it with any other command that renders', { timeout: 3_600_000 }, async () => {
    const source = await newCluster(isEncrypted);
    editSpec(source, { staticPods: [{ manifest: POD }] });
    writeFileSync(join(source, 'pod.json'), JSON.stringify({ ...POD, metadata: { name: 'other' } }));
    run(source, 'render');

    for (const [i, file] of filesOf(join(source, 'pki')).entries()) {
      const commands = process.env['ALL_COMMANDS'] ? RENDERING : RENDERING.filter((_, n) => n === i % RENDERING.length);
      for (const command of commands) {
        const dir = copyWithout(source, [`pki/${file}`]);
        // the `pki` commands write the same keys in another form
        const keys = () =>
          keysOf(dir).map((key) => (command.startsWith('pki ') ? key.replace(/(\.age)? .*/, '') : key));
        const before = keys();
        const { status, stderr } = attempt(dir, command);
        const added = keys().filter((key) => !before.includes(key));
        const unasked = added.filter(
          (key) => !(command.startsWith('encryption rotate') && key.startsWith('encryption/')),
        );
        expect(unasked, `${command} without ${file}`).toEqual([]);
        expect(status, `${command} without ${file}: ${stderr}`).not.toBe(70);
        rmSync(dir, { recursive: true });
      }
    }
  });

  test('no command replaces lost keys, even if the records are lost too', async () => {
    const source = await newCluster(isEncrypted);
    editSpec(source, { staticPods: [{ manifest: POD }] });
    writeFileSync(join(source, 'pod.json'), JSON.stringify({ ...POD, metadata: { name: 'other' } }));
    run(source, 'render');

    const records = ['pki/generations', 'pki/cluster-name', ...GENERATED];
    for (const lost of [['pki/encryption'], ['pki/sa.key', 'pki/sa.pub', 'pki/etcd', 'pki/nodes']]) {
      for (const command of RENDERING) {
        const dir = copyWithout(source, [...lost, ...records]);
        const names = () => keysOf(dir).map((key) => key.replace(/(\.age)? .*/, ''));
        const before = names();
        const { status, stderr } = attempt(dir, command);
        expect(before, `${command}: ${stderr}`).toEqual(expect.arrayContaining(names()));
        expect(existsSync(join(dir, 'nodes/cp1')), command).toBe(false);
        expect(status, `${command}: ${stderr}`).not.toBe(70);
      }
    }
  });

  test.for([
    [['pki/encryption']],
    [['pki/encryption', ...GENERATED]],
    [['pki/encryption', 'pki/generations']],
    [['pki/etcd', 'pki/nodes', ...GENERATED]],
    [['pki/front-proxy-ca.key', 'pki/generations', ...GENERATED]],
  ] as const)('without %j, nothing is written', async ([paths]) => {
    const dir = copyWithout(await newCluster(isEncrypted, SECRETBOX), paths);
    for (const command of ['render', 'init --accept-losses', USER_DATA, 'plan']) {
      // only a CA can become external
      if (command.includes('--accept') && paths[0].includes('front-proxy')) continue;
      expect(run(dir, command, 76)).toMatch(/missing.*restore/s);
    }
  });
});

describe('a lost key for Secrets', () => {
  test.for(['pki/encryption', 'pki/encryption/current', 'the key'])('is restored by the advice: %s', async (path) => {
    const source = await newCluster(false);
    const key = `pki/encryption/${readFileSync(join(source, 'pki/encryption/current'), 'utf8').trim()}.key`;
    const dir = copyWithout(source, [path === 'the key' ? key : path]);

    follow(dir, run(dir, 'render', 76), '(?:mkdir|echo)');
    run(dir, 'render');
    expect(snapshot(join(dir, 'pki'))).toEqual(snapshot(join(source, 'pki')));
  });

  test('is replaced only by `render --accept-losses`', async () => {
    const dir = copyWithout(await newCluster(false), ['pki/encryption']);
    expect(run(dir, 'apply --yes --accept-losses', 76)).toContain('`bootstrap render --accept-losses`');

    expect(run(dir, 'render --accept-losses')).toContain('must not be lost: pki/encryption/');
    run(dir, USER_DATA);
  });

  test('keeps its last copy in nodes/, even if the cluster file no longer asks for it', async () => {
    const dir = copyWithout(await newCluster(false), ['pki/encryption', '.bootstrap-unapplied']);
    editSpec(dir, { encryption: null });
    run(dir, 'render', 76);
  });

  test('does not prevent the attempt to take a snapshot', async () => {
    const dir = copyWithout(await newCluster(false), ['pki/encryption']);
    expect(attempt(dir, 'etcd snapshot').stderr).not.toContain('pki/encryption');
  });

  test('is imported with the rest of a copy of pki/', async () => {
    const source = await newCluster(false);
    const dir = copyWithout(source, ['pki']);
    run(dir, `init --pki ${join(source, 'pki')}`);
    expect(keysOf(dir)).toEqual(keysOf(source));
  });
});

const nodesAt = (...numbers: readonly number[]) =>
  numbers.map((n) => ({ name: `cp${n}`, addresses: [`192.0.2.1${n}`], ssh }));

test.for([
  ['in a clone', {}, GENERATED],
  ['with more control-plane nodes', { nodes: nodesAt(1, 2, 3, 4, 5) }, GENERATED],
  ['with another control-plane node', { nodes: nodesAt(1, 2, 4) }, GENERATED],
  ['without generations', {}, ['pki/generations']],
] as const)('encryption can be turned on %s', async ([, change, without]) => {
  const dir = copyWithout(await newCluster(true, { nodes: nodesAt(1, 2, 3) }), without);
  editSpec(dir, { ...SECRETBOX, ...change });
  run(dir, 'render');
  expect(keysOf(dir)).toHaveLength(5);
});

test('a cluster can change from a KMS plugin to a key', async () => {
  const kms = { provider: 'kms', kms: { name: 'vault', endpoint: 'unix:///run/kms/vault.sock' } };
  const dir = await newCluster(false, { encryption: kms });
  editSpec(dir, SECRETBOX);
  run(dir, 'render');
});

test.for([1, 2, 3])('after run %i of a rotation, the keys that it does not rotate are still missed', async (runs) => {
  const source = await newCluster(true, SECRETBOX);
  for (let i = 0; i < runs; i++) run(source, 'certs rotate-ca kubernetes --next-phase --yes');

  for (const path of ['pki/etcd/ca.key', 'pki/sa.key', 'pki/encryption'])
    expect(run(copyWithout(source, [path, ...GENERATED]), 'render', 76)).toContain(path);
});

test('the certificate of an intermediate CA is not replaced by a self-signed one', async () => {
  const dir = await newCluster(false);
  cpSync(join(dir, 'pki/etcd/ca.crt'), join(dir, 'pki/ca-chain.crt'));
  rmSync(join(dir, 'pki/ca.crt'));
  expect(run(dir, 'render', 76)).toContain('pki/ca.crt is missing');

  rmSync(join(dir, 'pki/ca-chain.crt'));
  run(dir, 'render');
});

test('the advice for a new cluster works', async () => {
  const dir = copyWithout(await newCluster(false), ['pki/sa.key']);
  expect(run(dir, 'render', 76)).toContain('remove pki/, nodes/, user-data/ and both kubeconfigs');
  run(copyWithout(dir, ['pki', 'nodes', 'admin.conf', 'super-admin.conf']), 'init --accept-losses');
});
