// @module-tag slow: 65 s
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { connect, createServer } from 'node:net';
import { dirname, join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { describe, expect, onTestFinished, test } from 'vitest';
import { packFiles } from '../../src/util/tar.ts';
import { hasBucketTools, pathOf, sharedBucket } from '../support/bucket.ts';
import { BOOTSTRAP, bootstrapWith, clusterDir, emptyDir, filesOf } from '../support/cli.ts';
import { facts, makeBox } from '../support/node-box.ts';
import { BUCKET, WRITER } from '../support/s3-server.ts';
import { needTool } from '../support/tools.ts';
import { run } from '../world/commands.ts';
import { startWorld } from '../world/world.ts';

const SETTINGS = '/etc/kubernetes/backup';
const FOLDER = '/var/backups/etcd';

describe.runIf(hasBucketTools())('with SeaweedFS', { timeout: 120_000 }, () => {
  const bucket = sharedBucket();
  const { dir, identity, s3 } = bucket;
  const put = (path: string, content: Buffer | string) => {
    writeFileSync(join(dir, 'object'), execFileSync('age', ['-r', bucket.recipient], { input: content }));
    expect(s3(path, '-T', join(dir, 'object')).status).toBe(0);
  };
  const decrypted = (path: string) =>
    execFileSync('age', ['-d', '-i', identity], { input: s3(path).stdout, maxBuffer: 1 << 28 });
  const asAdmin = (cwd: string, ...args: readonly string[]) => bootstrapWith(bucket.env(), cwd, ...args);

  /** A rendered cluster whose only node cannot be reached. */
  function cluster(prefix: string) {
    const backup = {
      s3: { endpoint: bucket.endpoint, bucket: BUCKET, prefix, caFile: 'ca.crt' },
      recipients: [bucket.recipient],
    };
    const nodes = [{ name: 'cp1', addresses: ['192.0.2.11'], ssh: { host: '127.0.0.1', port: 1 } }];
    const home = clusterDir(
      JSON.stringify({ apiVersion: 'bootstrap/v1alpha1', kind: 'Cluster', spec: { nodes, etcd: { backup } } }),
    );
    writeFileSync(join(home, 'ca.crt'), readFileSync(join(dir, 'ca.crt')));
    execFileSync(process.execPath, [BOOTSTRAP, 'etcd', 'login', '--access-key-id', WRITER.id], {
      cwd: home,
      input: WRITER.secret,
    });
    expect(bootstrapWith({}, home, 'init')).toMatchObject({ status: 0 });
    return { home, id: readFileSync(join(home, 'pki/generations'), 'utf8').slice(0, 8) };
  }

  /** A node with the rendered settings. */
  function node(prefix: string) {
    const { home } = cluster(prefix);
    const box = makeBox();
    onTestFinished(() => box.remove());
    for (const name of ['age', 'curl']) symlinkSync(pathOf(name), join(box.dir, 'bin', name));
    const rendered = join(home, 'nodes/cp1', SETTINGS);
    for (const name of readdirSync(rendered))
      box.write(`${SETTINGS}/${name}`, readFileSync(join(rendered, name), 'utf8'));
    const snapshot = (day: number, bytes: number) => {
      const [name, content] = [`cp1-3f2a91bc-2026-12-${day}T000000Z.db`, randomBytes(bytes)];
      box.write(`${FOLDER}/${name}`, '');
      writeFileSync(box.at(`${FOLDER}/${name}`), content);
      return { content, object: `/${prefix}/snapshots/${name}.age` };
    };
    const upload = async () => {
      await box.own(['upload-backups', `${FOLDER}/cp1-3f2a91bc`]);
      expect(readdirSync(box.state('snapshots'))).toEqual([]);
      return (await facts(box.agent())).upload;
    };
    return { box, snapshot, upload };
  }

  test('a node uploads each snapshot once, encrypted, and a large one in parts', async () => {
    const { snapshot, upload } = node('parts');
    const [small, large] = [snapshot(20, 1000), snapshot(21, 70 << 20)];
    expect(await upload()).toEqual({ taken: expect.any(Number), problem: '' });
    for (const { object, content } of [small, large]) expect(decrypted(object).equals(content)).toBe(true);
    s3(small.object, '-X', 'DELETE');
    await upload();
    expect(s3(small.object).status).not.toBe(0);
  });

  test('a failed upload leaves no object, is reported without the key, and succeeds later', async () => {
    const { box, snapshot, upload } = node('failures');
    const { object, content } = snapshot(20, 66 << 20);
    const withFile = async (name: string, text: string) => {
      const before = box.read(`${SETTINGS}/${name}`);
      box.write(`${SETTINGS}/${name}`, text);
      const found = await upload();
      box.write(`${SETTINGS}/${name}`, before);
      expect([found?.taken, s3(object).status === 0, found?.problem.includes(WRITER.secret)]).toEqual([
        undefined,
        false,
        false,
      ]);
      return found?.problem;
    };
    expect(await withFile('login', `user = "${WRITER.id}:wrong"\n`)).toContain('HTTP 403 SignatureDoesNotMatch');
    expect(await withFile('recipients.txt', 'age1wrong\n')).toMatch(/age: error/);
    expect(await withFile('ca.crt', readFileSync(join(cluster('other').home, 'pki/ca.crt'), 'utf8'))).toContain(
      'SSL certificate',
    );
    // cuts the second part
    let bytes = 0;
    const line = createServer((socket) => {
      const far = connect(Number(new URL(bucket.endpoint).port), '127.0.0.1').on('error', () => undefined);
      socket
        .on('error', () => undefined)
        .pipe(far)
        .pipe(socket);
      socket.on('data', ({ length }) => {
        bytes += length;
        if (bytes > 65.5 * 2 ** 20) for (const each of [socket, far]) each.destroy();
      });
    });
    await once(line.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void line.close());
    const url = `https://127.0.0.1:${(line.address() as { port: number }).port}/${BUCKET}/failures\n`;
    expect(await withFile('url', url)).toMatch(/cannot be uploaded: curl/);
    expect(await upload()).toMatchObject({ problem: '' });
    expect(decrypted(object).equals(content)).toBe(true);
  });

  test('`etcd snapshots` lists more than 1,000 objects, and `etcd prune` deletes only old ones of this cluster', () => {
    const { home, id } = cluster('shared');
    const name = (cluster: string, day: string) => `/shared/snapshots/cp1-${cluster}-${day}T000000Z.db.age`;
    put(name(id, '[1000-2009]-01-01'), 'old');
    put(name('0000aaaa', '2001-01-01'), 'of another cluster');
    put(`/shared/directories/directory-${id}-[2001-2002]-01-01T000000Z.tar.gz.age`, 'old');
    const listed = () => JSON.parse(asAdmin(home, 'etcd', 'snapshots', '-o', 'json').stdout);
    expect(listed().snapshots).toHaveLength(1010);
    const withKeyOfNodes = bootstrapWith({}, home, 'etcd', 'snapshots');
    expect(withKeyOfNodes).toMatchObject({
      status: 69,
      stderr: expect.stringMatching(/HTTP 403.*\n.*AWS_ACCESS_KEY_ID/),
    });
    expect(asAdmin(home, 'etcd', 'prune', '--older-than', '30d').stderr).toContain('--yes');
    expect(asAdmin(home, 'etcd', 'prune', '--older-than', '30d', '--dry-run').stdout).toContain(
      'would delete 1010 backups',
    );
    expect(asAdmin(home, 'etcd', 'prune', '--older-than', '30d', '--yes').stdout).toContain('deleted 1010 backups');
    expect(listed().snapshots).toMatchObject([
      { time: '2009-01-01T00:00:00Z', source: `s3://${BUCKET}${name(id, '2009-01-01')}` },
    ]);
    for (const kept of [
      name('0000aaaa', '2001-01-01'),
      `/shared/directories/directory-${id}-2002-01-01T000000Z.tar.gz.age`,
    ])
      expect(s3(kept).status).toBe(0);
  });

  test('`recover` restores the directory of the chosen cluster, and writes nothing else from an archive', async () => {
    const { home, id } = cluster('lost');
    const own = filesOf(home).filter((path) => /^(?:pki\/|cluster\.yaml|ca\.crt)/.test(path));
    const foreign = [
      '../outside',
      '.git/hooks/pre-commit',
      'pki/../../outside',
      '/tmp/outside',
      'addons/../.git/config',
    ];
    const files = [
      ...own.map((path) => ({ path, content: readFileSync(join(home, path)) })),
      ...foreign.map((path) => ({ path, content: Buffer.from('x') })),
    ];
    put(`/lost/directories/directory-${id}-2026-12-21T000000Z.tar.gz.age`, gzipSync(await packFiles(files)));
    for (const each of [id, '0000aaaa']) put(`/lost/snapshots/cp1-${each}-2026-12-21T000000Z.db.age`, 'data');
    const empty = join(emptyDir(), 'new');
    mkdirSync(empty);
    const recover = (from: string) => asAdmin(empty, 'recover', '--from', from, '--address', 'cp1=192.0.2.21', '--yes');
    expect(recover('s3://backups')).toMatchObject({
      status: 64,
      stderr: expect.stringContaining('s3://BUCKET/PREFIX'),
    });
    expect(recover('s3://backups/none').stderr).toContain('has no copy of a cluster directory');
    put(`/odd/directories/directory-${id}-2026-12-21T000000Z.tar.gz.age`, gzipSync(await packFiles([])));
    expect(recover('s3://backups/odd')).toMatchObject({
      status: 76,
      stderr: expect.stringContaining('contains no cluster.yaml'),
    });
    const url = `s3://backups/lost/snapshots/cp1-${id}-2026-12-21T000000Z.db.age`;
    expect(recover('s3://backups/lost')).toMatchObject({ status: 76, stderr: expect.stringContaining(url) });
    expect(recover(url).stderr).toMatch(/restored the cluster directory.*cp1 cannot be reached/s);
    expect(readFileSync(join(empty, 'cluster.yaml'), 'utf8')).toContain('192.0.2.21');
    expect(readFileSync(join(empty, 'pki/etcd/ca.key'))).toEqual(readFileSync(join(home, 'pki/etcd/ca.key')));
    expect([existsSync(join(empty, '.git')), readdirSync(dirname(empty))]).toEqual([false, ['new']]);
  });

  test.runIf(needTool('etcd') && needTool('sshd'))(
    '`apply` uploads a directory with encrypted keys, from which `recover` restores it',
    async () => {
      const world = await startWorld({ nodes: 1 });
      const env = bucket.env();
      run(world.dir, ['init'], { status: 0 });
      run(world.dir, ['pki', 'encrypt'], { env, status: 0 });
      writeFileSync(join(world.dir, 'pki/identity.age'), 'encrypted with a passphrase');
      writeFileSync(join(world.dir, 'ca.crt'), readFileSync(join(dir, 'ca.crt')));
      world.clusterFile({
        etcd: { backup: { s3: { endpoint: bucket.endpoint, bucket: BUCKET, prefix: 'world', caFile: 'ca.crt' } } },
      });
      expect(run(world.dir, ['apply', '--yes'], { env, status: 76 }).stderr).toMatch(
        /bootstrap etcd login.*age not found/s,
      );
      for (const name of ['age', 'curl']) symlinkSync(pathOf(name), join(world.node('cp1').root, 'usr/bin', name));
      const login = [BOOTSTRAP, 'etcd', 'login', '--access-key-id', WRITER.id];
      execFileSync(process.execPath, login, {
        cwd: world.dir,
        input: WRITER.secret,
        env: { ...process.env, ...env },
      });
      run(world.dir, ['apply', '--yes'], { env, status: 0 });
      const empty = emptyDir();
      expect(run(empty, ['recover', '--from', 's3://backups/world', '--yes'], { env }).stderr).toContain(
        'has no snapshot of this cluster',
      );
      const kept = (from: string) => filesOf(from).filter((path) => /^(?:pki|cluster\.yaml|ca\.crt)/.test(path));
      expect(kept(empty)).toEqual(kept(world.dir));
      expect(filesOf(empty)).toEqual(expect.arrayContaining(['pki/s3.login.age', 'pki/identity.age']));
    },
  );
});
