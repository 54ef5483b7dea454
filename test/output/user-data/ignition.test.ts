import { execFileSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Ajv2019 } from 'ajv/dist/2019.js';
import { beforeAll, describe, expect, test } from 'vitest';
import { makeNodeFiles } from '../../../src/node-files/node-files.ts';
import { firstBootFiles } from '../../../src/output/user-data/first-boot.ts';
import { ignitionConfig } from '../../../src/output/user-data/formats/ignition.ts';
import { packPayload, revisionRecordFiles } from '../../../src/output/user-data/formats/payload.ts';
import { type Secrets, type UserDataMachine, withoutSecretFiles } from '../../../src/output/user-data/seal.ts';
import { Secret } from '../../../src/util/secret.ts';
import { emptyDir } from '../../support/cli.ts';
import { machineOf, realBundles, SCRIPTS, scratchBoot, treeOf } from '../../support/user-data-machine.ts';
import { bootIgnition, contentOf, effectiveConfig } from './ignition-machine.ts';
import { cp1, leftByInstall, secretsIn, without } from './left-by-install.ts';

// @module-tag slow: 25 s

const SPECS = {
  single: 'profiles: [single]\nnodes: [{name: cp1, addresses: [10.0.0.11]}]',
  ha: `profiles: [ha]
controlPlaneEndpoint: api.example.com
nodes:
  - {name: cp1, addresses: [10.0.0.11]}
  - {name: cp2, addresses: [10.0.0.12]}
  - {name: cp3, addresses: [10.0.0.13]}`,
};

const META = '/var/lib/bootstrap/revisions/1/meta';
const SERVICE = '/etc/systemd/system/bootstrap-user-data.service';

const machines = new Map<string, UserDataMachine>();
const machine = (name = 'single, ECDSA'): UserDataMachine => {
  const found = machines.get(name);
  if (!found) throw new Error(name);
  return found;
};

beforeAll(async () => {
  const made = async (spec: string, algorithm: string) =>
    cp1(await realBundles(`kubernetesVersion: v1.36.2\npki: {algorithm: ${algorithm}}\n${spec}`));
  const [single, rsa, ha] = await Promise.all([
    made(SPECS.single, 'ECDSA-P256'),
    made(SPECS.single, 'RSA-2048'),
    made(SPECS.ha, 'ECDSA-P256'),
  ]);
  // generating keys for three control-plane nodes takes too long: one of them uses those of the single one
  const others = new Map(
    rsa.fileSet.files.filter(({ path }) => !/\.yaml$/.test(path)).map((file) => [file.path, file]),
  );
  const files = ha.fileSet.files.map((file) => others.get(file.path) ?? file);
  machines.set('single, ECDSA', single).set('single, RSA', rsa).set('ha, ECDSA', ha);
  machines.set('ha, RSA', machineOf(makeNodeFiles('cp1', ha.fileSet.directories, files)));
  // as with spec.leastPrivilege: Ignition cannot write units with this mode
  const secretive = single.fileSet.files.map((file) =>
    /kubelet\.service/.test(file.path) ? { ...file, mode: 0o600 } : file,
  );
  machines.set('secret units', machineOf(makeNodeFiles('cp1', single.fileSet.directories, secretive)));
});

class Key extends Secret {}
const SEALED = { content: Buffer.from('sealed'), sha256: 'a'.repeat(64), key: new Key('b'.repeat(64)) };
const SECRETS: Readonly<Record<Secrets['kind'], Secrets>> = {
  inline: { kind: 'inline' },
  none: { kind: 'none' },
  fetch: { kind: 'fetch', url: 'https://files.example.com/boot/cp1', sealed: SEALED },
};

function config(
  of: UserDataMachine,
  kind: Secrets['kind'] = 'inline',
  { compress = false, packed = false } = {},
): Buffer {
  const payload = packPayload(kind === 'none' ? withoutSecretFiles(of.fileSet) : of.fileSet);
  return ignitionConfig({ machine: of, secrets: SECRETS[kind], scripts: SCRIPTS, payload, compress, packed });
}

describe('every config conforms to the specification, without unknown fields', () => {
  const validate = new Ajv2019({ strict: false, allErrors: true }).compile(
    closed(JSON.parse(readFileSync(new URL('ignition-3.4.schema.json', import.meta.url), 'utf8'))) as object,
  );
  const expectValid = (document: Buffer): void => {
    validate(JSON.parse(document.toString()));
    expect(validate.errors ?? []).toEqual([]);
  };

  test.for(
    ['single, ECDSA', 'single, RSA', 'ha, ECDSA', 'ha, RSA'].flatMap((name) =>
      (['inline', 'none', 'fetch'] as const).map((kind) => ({ name, kind })),
    ),
  )('the config for $name is valid with the secrets mode $kind', ({ name, kind }) => {
    for (const packed of [false, true]) {
      const [plain, compressed] = [false, true].map((compress) => config(machine(name), kind, { compress, packed }));
      if (!plain || !compressed) throw new Error('nothing was made');
      for (const document of [plain, compressed]) expectValid(document);
      expect(JSON.parse(plain.toString()).ignition).toEqual({ version: '3.4.0' });
      expect(effectiveConfig(compressed)).toEqual(JSON.parse(plain.toString()));
      expect(compressed.length).toBeLessThan(plain.length);
      expect(config(machine(name), kind, { compress: true, packed })).toEqual(compressed);
    }
  });

  test('a misspelled field is detected', () => {
    const document = JSON.parse(config(machine()).toString());
    document.storage.files[0].overwite = true;
    validate(document);
    expect(validate.errors).toMatchObject([{ params: { unevaluatedProperty: 'overwite' } }]);
  });
});

describe('a machine that was set up by Ignition', () => {
  const boot = (document: Buffer, root = emptyDir()) => {
    const enabled = bootIgnition(document, root);
    // like its unit, which is kept
    const env = { PATH: process.env['PATH'], BOOTSTRAP_NODE_ROOT: root };
    if (enabled.get('bootstrap-machine.service'))
      execFileSync('sh', [join(root, 'etc/bootstrap/machine.sh')], { env, stdio: 'ignore' });
    // only Ignition has these
    for (const path of ['systemd/system/bootstrap-machine.service', 'flatcar', 'zincati'])
      rmSync(join(root, 'etc', path), { force: true, recursive: true });
    return { root, enabled };
  };

  test.for(['single, ECDSA', 'ha, RSA', 'secret units'])(
    'has exactly the same files as after the first boot in other formats (%s)',
    (name) => {
      const left = leftByInstall(machine(name));
      for (const compress of [false, true]) {
        const { root, enabled } = boot(config(machine(name), 'inline', { compress }));
        const { '/etc/hostname': hostname, ...tree } = treeOf(root);
        expect(tree).toEqual(left);
        expect(hostname).toBe('file 644 cp1\n');
        expect([...enabled]).toEqual([
          ['kubelet.service', true],
          ['bootstrap-machine.service', true],
        ]);
        expect(readFileSync(join(root, 'etc/modules-load.d/kubernetes.conf'), 'utf8')).toContain('br_netfilter');
      }
    },
  );

  test('has all other files if secrets are left out, and its kubelet does not start', () => {
    const { root, enabled } = boot(config(machine(), 'none'));
    const expected = without(leftByInstall(machine(), SECRETS.none), '/var');
    expect(without(treeOf(root), '/var', '/etc/hostname')).toEqual(expected);
    expect(Object.keys(treeOf(root, '/var/lib/kubelet'))).toEqual(['/var/lib/kubelet/config.yaml']);
    expect(Object.keys(treeOf(root, '/var/lib/bootstrap'))).toEqual([]);
    expect(Object.keys(treeOf(root, '/etc/kubernetes/manifests'))).toEqual([]);
    expect(enabled.get('kubelet.service')).toBe(false);
  });

  test.for(['fetch', 'packed'])('has the first-boot script and a unit that runs it, but no kubelet yet (%s)', (how) => {
    const kind = how === 'fetch' ? 'fetch' : 'inline';
    const { root, enabled } = boot(config(machine(), kind, { packed: true }));
    const files = firstBootFiles(machine(), SECRETS[kind], packPayload(machine().fileSet), SCRIPTS);
    expect(without(treeOf(root), '/etc')).toEqual({});
    expect(treeOf(root)['/etc/bootstrap']).toBe('dir 700');
    expect(treeOf(root, '/etc/bootstrap')).toEqual(
      Object.fromEntries(
        files.map(({ path, mode, content }) => [path, `file ${mode.toString(8)} ${content.toString('latin1')}`]),
      ),
    );
    expect([...enabled]).toEqual([
      ['kubelet.service', false],
      ['bootstrap-user-data.service', true],
    ]);
    const unit = readFileSync(join(root, SERVICE), 'utf8');
    expect(unit).toContain('ConditionPathExists=/etc/bootstrap/install.sh\n');
    expect(unit).toContain('ExecStart=/bin/sh /etc/bootstrap/install.sh\n');
  });

  test('has the same files after the script of a packed config has run', () => {
    const { root, ...machineHere } = scratchBoot();
    boot(config(machine(), 'inline', { packed: true, compress: true }), root);
    expect(machineHere.run()).toMatchObject({ status: 0 });
    const { [META]: meta, ...tree } = without(treeOf(root), '/etc/hostname', SERVICE);
    const { [META]: _, ...left } = leftByInstall(machine());
    expect(tree).toEqual(left);
    expect(meta).toContain(machine().digest);
    machineHere.remove();
  });

  test('gets its required name, even if the cloud has set another one before', () => {
    const root = emptyDir();
    mkdirSync(join(root, 'etc'));
    writeFileSync(join(root, 'etc/hostname'), 'ip-10-0-0-11\n');
    boot(config(machine()), root);
    expect(readFileSync(join(root, 'etc/hostname'), 'utf8')).toBe('cp1\n');
  });

  test('keeps the name from the cloud or the user if no other is required', () => {
    expect(treeOf(boot(config({ ...machine(), hostname: undefined })).root)).not.toHaveProperty('/etc/hostname');
    const { fileSet } = machine();
    const [some] = fileSet.files;
    if (!some) throw new Error('an empty bundle');
    const own = { ...some, path: '/etc/hostname', content: Buffer.from('cp1.example.com\n'), mode: 0o644 };
    const named = machineOf(makeNodeFiles('cp1', fileSet.directories, [...fileSet.files, own]));
    expect(treeOf(boot(config(named)).root)['/etc/hostname']).toBe('file 644 cp1.example.com\n');
  });

  test('gets a complete kubelet unit if the file set contains one', async () => {
    const spec = `kubernetesVersion: v1.36.2\nkubelet: {installUnit: true}\n${SPECS.single}`;
    const of = cp1(await realBundles(spec));
    const { root } = boot(config(of));
    expect(without(treeOf(root), '/etc/hostname')).toEqual(leftByInstall(of));
    expect(effectiveConfig(config(of)).systemd.units[0]).toMatchObject({
      name: 'kubelet.service',
      enabled: true,
      contents: expect.stringContaining('WantedBy=multi-user.target'),
    });
  });

  test('has etcd files that belong to the UID of its own user, whose name does not exist yet', async () => {
    const of = cp1(await realBundles(`kubernetesVersion: v1.36.2\nleastPrivilege: true\n${SPECS.single}`));
    const { directories, files } = effectiveConfig(config(of)).storage;
    const its = { user: { id: 232 }, group: { id: 232 } };
    expect(directories).toContainEqual({ path: '/var/lib/etcd', mode: 0o700, ...its });
    expect(files.find(({ path }) => path === '/etc/kubernetes/etcd/server.key')).toMatchObject({ mode: 0o600, ...its });
  });

  test('has files that belong to their owners, by name', () => {
    const { storage } = effectiveConfig(config(machine()));
    const foreign = storage.files.filter(({ user, group }) => user || group);
    expect(foreign.map(({ path, user, group }) => [path, user?.name, group?.name])).toEqual([
      ['/etc/kubernetes/extra/text "a b"', 'daemon', 'daemon'],
    ]);
    expect(new Set(storage.directories.map(({ user, group }) => `${user?.name}:${group?.name}`))).toEqual(
      new Set(['root:root']),
    );
  });
});

test('a config without secrets contains none, and a config that downloads them contains only the key', () => {
  const hidden = secretsIn(machine().fileSet);
  expect(hidden.length).toBeGreaterThan(20);
  const shown = (kind: Secrets['kind']): string => {
    const { storage, systemd } = effectiveConfig(config(machine(), kind));
    return (
      storage.files.map(({ contents }) => contentOf(contents).toString('latin1')).join('\n') + JSON.stringify(systemd)
    );
  };
  expect(hidden.every((line) => shown('inline').includes(line))).toBe(true);
  for (const kind of ['none', 'fetch'] as const) {
    expect(hidden.filter((line) => shown(kind).includes(line))).toEqual([]);
    expect(shown(kind)).not.toContain('PRIVATE KEY');
  }
  expect(shown('fetch')).toContain(SEALED.key.reveal());
});

test('a copy directly follows its original, so that it compresses to almost nothing', () => {
  const of = machine();
  const { storage } = effectiveConfig(config(of));
  const paths = storage.files.map(({ path }) => path);
  for (const { path } of of.fileSet.files) {
    if (paths.includes(path))
      expect(paths[paths.indexOf(path) + 1]).toBe(`/var/lib/bootstrap/revisions/1/files${path}`);
  }
  expect(paths.filter((path) => path.startsWith('/var/lib/bootstrap')).sort()).toEqual(
    revisionRecordFiles(of)
      .map(({ path }) => path)
      .sort(),
  );
});

type Schema = { readonly [key: string]: unknown };

/** The schema in draft 2019-09, which ajv supports, without additional properties: Ignition itself only warns about unknown fields. */
function closed(schema: unknown, isPart = false): unknown {
  if (Array.isArray(schema)) return schema.map((each) => closed(each, isPart));
  if (typeof schema !== 'object' || schema === null) return schema;
  const { $schema, ...rest } = schema as Schema;
  const entries = Object.entries(rest).map(([key, value]) => [key, closed(value, key === 'allOf' || key === 'node')]);
  const isObject = ('properties' in rest && typeof rest['type'] === 'string') || 'allOf' in rest;
  return { ...Object.fromEntries(entries), ...(isObject && !isPart && { unevaluatedProperties: false }) };
}
