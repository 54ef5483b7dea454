// @module-tag slow: 65 s
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { copyFileSync, existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer } from 'node:net';
import { dirname, join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { packFiles } from '../../src/util/tar.ts';
import { hasBucketTools, pathOf, sharedBucket } from '../support/bucket.ts';
import { BOOTSTRAP, bootstrapWith, emptyDir, filesOf } from '../support/cli.ts';
import { facts, makeBox } from '../support/node-box.ts';
import { BUCKET, WRITER } from '../support/s3-server.ts';
import { needTool } from '../support/tools.ts';
import { withoutProtections } from '../support/without-protections.ts';
import { run, sharedWorld } from '../world/commands.ts';

const SETTINGS = '/etc/kubernetes/backup';
const FOLDER = '/var/backups/etcd';
const MIB = 2 ** 20;
const OTHER_CLUSTER = '0000aaaa';

/** The files of a test's cluster directory that its copy in the bucket must contain. */
const ownFilesOf = (home: string) => filesOf(home).filter((path) => /^(?:pki\/|cluster\.yaml|ca\.crt)/.test(path));

describe.runIf(hasBucketTools())('with SeaweedFS', { timeout: 120_000 }, () => {
  const bucket = sharedBucket();
  const { dir, identity, s3 } = bucket;
  const put = (path: string, content: Buffer | string) => {
    writeFileSync(join(dir, 'object'), execFileSync('age', ['-r', bucket.recipient], { input: content }));
    expect(s3(path, '-T', join(dir, 'object')).status).toBe(0);
  };
  const exists = (path: string) => s3(path).status === 0;
  const decrypted = (path: string) =>
    execFileSync('age', ['-d', '-i', identity], { input: s3(path).stdout, maxBuffer: 256 * MIB });
  const asAdmin = (cwd: string, ...args: readonly string[]) => bootstrapWith(bucket.env(), cwd, ...args);
  const s3Settings = (prefix: string) => ({ endpoint: bucket.endpoint, bucket: BUCKET, prefix, caFile: 'ca.crt' });

  function storeKeyOfNodes(cwd: string, env = {}) {
    const login = [BOOTSTRAP, 'etcd', 'login', '--access-key-id', WRITER.id];
    execFileSync(process.execPath, login, { cwd, input: WRITER.secret, env: { ...process.env, ...env } });
  }

  /** A rendered cluster for all tests of a `describe` block. Its only node cannot be reached. */
  function sharedCluster(prefix: string) {
    const home = join(dir, 'clusters', prefix);
    beforeAll(() => {
      const backup = { s3: s3Settings(prefix), recipients: [bucket.recipient] };
      const nodes = [{ name: 'cp1', addresses: ['192.0.2.11'], ssh: { host: '127.0.0.1', port: 1 } }];
      const file = withoutProtections({ nodes, etcd: { backup } });
      mkdirSync(home, { recursive: true });
      writeFileSync(join(home, 'cluster.yaml'), JSON.stringify(file));
      copyFileSync(join(dir, 'ca.crt'), join(home, 'ca.crt'));
      storeKeyOfNodes(home);
      expect(bootstrapWith({}, home, 'init')).toMatchObject({ status: 0 });
    });
    return { home, id: () => readFileSync(join(home, 'pki/generations'), 'utf8').slice(0, 8) };
  }

  describe('a node', () => {
    const { home } = sharedCluster('nodes');
    const small = randomBytes(1000);
    // a part has 64 MiB
    const large = randomBytes(66 * MIB);
    let day = 10;

    /** A node with the rendered settings, and a snapshot whose name no other test uses. */
    function nodeWith(snapshot: Buffer) {
      const box = makeBox();
      onTestFinished(() => box.remove());
      for (const name of ['age', 'curl']) symlinkSync(pathOf(name), join(box.dir, 'bin', name));
      const rendered = join(home, 'nodes/cp1', SETTINGS);
      const setSetting = (name: string, text: string) => box.write(`${SETTINGS}/${name}`, text);
      const resetSetting = (name: string) => setSetting(name, readFileSync(join(rendered, name), 'utf8'));
      for (const name of readdirSync(rendered)) resetSetting(name);

      const addSnapshot = (content: Buffer) => {
        const name = `cp1-3f2a91bc-2026-12-${day++}T000000Z.db`;
        mkdirSync(box.at(FOLDER), { recursive: true });
        writeFileSync(box.at(`${FOLDER}/${name}`), content);
        return `/nodes/snapshots/${name}.age`;
      };
      const upload = async () => {
        await box.own(['upload-backups', `${FOLDER}/cp1-3f2a91bc`]);
        expect(readdirSync(box.state('snapshots')), 'temporary files').toEqual([]);
        return (await facts(box.agent())).upload;
      };
      return { object: addSnapshot(snapshot), addSnapshot, setSetting, resetSetting, upload };
    }

    /** A proxy for the bucket that closes its connections after this many bytes. @returns its port */
    async function startCuttingProxy(maxBytes: number): Promise<number> {
      let bytes = 0;
      const proxy = createServer((client) => {
        const server = connect(Number(new URL(bucket.endpoint).port), '127.0.0.1');
        for (const socket of [client, server]) socket.on('error', () => undefined);
        client.pipe(server).pipe(client);
        client.on('data', ({ length }) => {
          bytes += length;
          if (bytes > maxBytes) for (const socket of [client, server]) socket.destroy();
        });
      });
      await once(proxy.listen(0, '127.0.0.1'), 'listening');
      onTestFinished(() => void proxy.close());
      return (proxy.address() as AddressInfo).port;
    }

    test('uploads all its snapshots encrypted, a large one in parts', async () => {
      const { object, addSnapshot, upload } = nodeWith(small);
      const largeObject = addSnapshot(large);

      expect(await upload()).toEqual({ taken: expect.any(Number), problem: '' });
      expect(decrypted(object)).toEqual(small);
      // `toEqual` is too slow for this size
      expect(decrypted(largeObject).equals(large)).toBe(true);
    });

    test('does not upload a snapshot again that was deleted from the bucket', async () => {
      const { object, upload } = nodeWith(small);
      await upload();
      expect(exists(object)).toBe(true);

      s3(object, '-X', 'DELETE');
      await upload();
      expect(exists(object)).toBe(false);
    });

    test.each([
      ['a wrong key', 'login', () => `user = "${WRITER.id}:wrong"\n`, 'HTTP 403 SignatureDoesNotMatch'],
      ['an invalid recipient', 'recipients.txt', () => 'age1wrong\n', 'age: error'],
      ['a wrong CA', 'ca.crt', () => readFileSync(join(home, 'pki/ca.crt'), 'utf8'), 'SSL certificate'],
    ])('reports %s without the secret key, and leaves no object', async (_, setting, text, problem) => {
      const { object, setSetting, upload } = nodeWith(large);
      setSetting(setting, text());

      const result = await upload();
      expect(result?.problem).toContain(problem);
      expect(result?.problem).not.toContain(WRITER.secret);
      expect(result?.taken).toBeUndefined();
      expect(exists(object)).toBe(false);
    });

    test('leaves no object if the connection breaks in the second part, and uploads it in the next run', async () => {
      const { object, setSetting, resetSetting, upload } = nodeWith(large);
      setSetting('url', `https://127.0.0.1:${await startCuttingProxy(65.5 * MIB)}/${BUCKET}/nodes\n`);

      const result = await upload();
      expect(result?.problem).toContain('cannot be uploaded: curl');
      expect(result?.problem).not.toContain(WRITER.secret);
      expect(result?.taken).toBeUndefined();
      expect(exists(object)).toBe(false);

      resetSetting('url');
      expect(await upload()).toMatchObject({ problem: '' });
      expect(decrypted(object).equals(large)).toBe(true);
    });
  });

  describe('with more than 1,000 old backups', () => {
    const { home, id } = sharedCluster('shared');
    const snapshotOf = (cluster: string, year: string) =>
      `/shared/snapshots/cp1-${cluster}-${year}-01-01T000000Z.db.age`;
    const directoryOf = (year: string) => `/shared/directories/directory-${id()}-${year}-01-01T000000Z.tar.gz.age`;
    const listSnapshots = () => JSON.parse(asAdmin(home, 'etcd', 'snapshots', '-o', 'json').stdout).snapshots;
    const prune = (...args: readonly string[]) => asAdmin(home, 'etcd', 'prune', '--older-than', '30d', ...args);

    beforeAll(() => {
      // curl uploads to each URL of a range
      put(snapshotOf(id(), '[1000-2009]'), 'old');
      put(directoryOf('[2001-2002]'), 'old');
      put(snapshotOf(OTHER_CLUSTER, '2001'), 'of another cluster');
    }, 120_000);

    test('`etcd snapshots` lists all snapshots of this cluster', () => {
      expect(listSnapshots()).toHaveLength(1010);
    });

    test("`etcd snapshots` asks for an admin's key, because the key of the nodes cannot list", () => {
      const { status, stderr } = bootstrapWith({}, home, 'etcd', 'snapshots');
      expect(status).toBe(69);
      expect(stderr).toMatch(/HTTP 403.*\n.*AWS_ACCESS_KEY_ID/);
    });

    test('`etcd prune` needs --yes without a terminal', () => {
      expect(prune().stderr).toContain('--yes');
    });

    test('`etcd prune --dry-run` counts the backups that it would delete', () => {
      expect(prune('--dry-run').stdout).toContain('would delete 1010 backups');
    });

    // the last test, because it deletes the backups
    test('`etcd prune` keeps only the newest backups of this cluster, and those of other clusters', () => {
      expect(prune('--yes').stdout).toContain('deleted 1010 backups');

      const source = `s3://${BUCKET}${snapshotOf(id(), '2009')}`;
      expect(listSnapshots()).toMatchObject([{ time: '2009-01-01T00:00:00Z', source }]);
      expect(exists(directoryOf('2002'))).toBe(true);
      expect(exists(snapshotOf(OTHER_CLUSTER, '2001'))).toBe(true);
    });
  });

  describe('`recover` in an empty directory', () => {
    const { home, id } = sharedCluster('lost');
    const snapshotOf = (cluster: string) => `/lost/snapshots/cp1-${cluster}-2026-12-21T000000Z.db.age`;
    const putDirectory = async (prefix: string, files: Parameters<typeof packFiles>[0]) =>
      put(`/${prefix}/directories/directory-${id()}-2026-12-21T000000Z.tar.gz.age`, gzipSync(await packFiles(files)));
    const outside = join(dir, 'outside');

    function recover(path: string, restored = join(emptyDir(), 'new')) {
      mkdirSync(restored, { recursive: true });
      const options = ['--from', `s3://${BUCKET}${path}`, '--address', 'cp1=192.0.2.21', '--yes'];
      return { restored, ...asAdmin(restored, 'recover', ...options) };
    }

    beforeAll(async () => {
      const foreign = ['../outside', 'pki/../../outside', outside, '.git/hooks/pre-commit', 'addons/../.git/config'];
      await putDirectory('lost', [
        ...ownFilesOf(home).map((path) => ({ path, content: readFileSync(join(home, path)) })),
        ...foreign.map((path) => ({ path, content: Buffer.from('x') })),
      ]);
      await putDirectory('odd', []);
      for (const cluster of [id(), OTHER_CLUSTER]) put(snapshotOf(cluster), 'data');
    });

    test('rejects a bucket without a prefix', () => {
      const { status, stderr } = recover('');
      expect(status).toBe(64);
      expect(stderr).toContain('s3://BUCKET/PREFIX');
    });

    test('reports a prefix without backups', () => {
      expect(recover('/none').stderr).toContain('has no copy of a cluster directory');
    });

    test('rejects an archive without a cluster file, and restores nothing', () => {
      const { status, stderr, restored } = recover('/odd');
      expect(status).toBe(76);
      expect(stderr).toContain('contains no cluster.yaml');
      expect(ownFilesOf(restored)).toEqual([]);
    });

    test('lists the choices for a prefix with two clusters, and restores nothing', () => {
      const { status, stderr, restored } = recover('/lost');
      expect(status).toBe(76);
      expect(stderr).toContain(`s3://${BUCKET}${snapshotOf(id())}`);
      expect(ownFilesOf(restored)).toEqual([]);
    });

    test('restores the directory of the chosen cluster, and writes nothing else from its archive', () => {
      // the first attempt, which lists the choices, leaves its log in the directory
      const { restored } = recover('/lost');
      const { stderr } = recover(snapshotOf(id()), restored);
      expect(stderr).toMatch(/restored the cluster directory.*cp1 cannot be reached/s);
      expect(readFileSync(join(restored, 'cluster.yaml'), 'utf8')).toContain('192.0.2.21');
      expect(readFileSync(join(restored, 'pki/etcd/ca.key'))).toEqual(readFileSync(join(home, 'pki/etcd/ca.key')));

      expect(existsSync(join(restored, '.git'))).toBe(false);
      expect(readdirSync(dirname(restored))).toEqual(['new']);
      expect(existsSync(outside)).toBe(false);
    });
  });

  describe.runIf(needTool('etcd') && needTool('sshd'))('with encrypted keys', () => {
    const given = sharedWorld(1);

    beforeAll(() => {
      const world = given();
      run(world.dir, ['pki', 'encrypt'], { env: bucket.env(), status: 0 });
      writeFileSync(join(world.dir, 'pki/identity.age'), 'encrypted with a passphrase');
      copyFileSync(join(dir, 'ca.crt'), join(world.dir, 'ca.crt'));
      world.clusterFile({ etcd: { backup: { s3: s3Settings('world') } } });
    });

    test('`apply` rejects a bucket without a stored key, and a node without age', () => {
      const { stderr } = run(given().dir, ['apply', '--yes'], { env: bucket.env(), status: 76 });
      expect(stderr).toMatch(/age not found.*bootstrap etcd login/s);
    });

    test('`apply` uploads the directory, from which `recover` restores it', () => {
      const world = given();
      const env = bucket.env();
      for (const name of ['age', 'curl']) symlinkSync(pathOf(name), join(world.node('cp1').root, 'usr/bin', name));
      storeKeyOfNodes(world.dir, env);
      run(world.dir, ['apply', '--yes'], { env, status: 0 });

      const restored = emptyDir();
      const { stderr } = run(restored, ['recover', '--from', `s3://${BUCKET}/world`, '--yes'], { env });
      expect(stderr).toContain('has no snapshot of this cluster');
      expect(ownFilesOf(restored)).toEqual(ownFilesOf(world.dir));
      expect(filesOf(restored)).toEqual(expect.arrayContaining(['pki/s3.login.age', 'pki/identity.age']));
    });
  });
});
