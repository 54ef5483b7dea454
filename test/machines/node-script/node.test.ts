// @module-tag slow: 80 s

import { createHash } from 'node:crypto';
import {
  existsSync,
  lstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  symlinkSync,
  utimesSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, afterEach, beforeAll, describe, expect, test } from 'vitest';
import { nodeFilesDigest } from '../../../src/node-files/node-files.ts';
import { generationsText } from '../../../src/pki/records/generation.ts';
import { showUnit } from '../../recorded/recorded.ts';
import {
  apply,
  type Box,
  copyBox,
  facts,
  file,
  installedTree,
  MANIFESTS,
  makeBox,
  manifest,
  NODE_SCRIPT,
  nodeFiles,
  program,
  put,
  sample,
  thrown,
  tree,
} from '../../support/node-box.ts';
import { spy } from './shims.ts';

const IDENTITY = '/var/lib/kubelet/pki/kubelet-client-current.pem';
const KEPT = '/var/lib/kubelet/pki/kubelet-client-bootstrap.pem';
const WHO = 'bootstrap apply by ann@desk (process 1)';

const boxes: Box[] = [];
afterEach(() => {
  for (const box of boxes.splice(0)) box.remove();
});

const onNodeWith = (shell: string) => () => {
  /** For tests of the order of operations, which does not depend on the shell. */
  const testOnce = shell === 'dash' ? test : () => undefined;

  const newBox = (): Box => {
    const box = makeBox({ shell });
    boxes.push(box);
    return box;
  };

  const origin = makeBox({ shell });
  afterAll(() => origin.remove());
  beforeAll(() => apply(origin.agent(), sample('one')));

  /** A node with the committed revision `sample('one')`. */
  const withOne = async () => {
    const box = newBox();
    await copyBox(origin, box);
    return { box, agent: box.agent() };
  };

  test('etcd data is found in the directories of current and old manifests', async () => {
    const { box, agent } = await withOne();
    const asked = { paths: [], etcdDataDir: '/srv/new', manifestsDir: MANIFESTS };
    expect((await agent.facts(asked)).etcdData).toEqual([]);
    const volume = (path: string) => `  volumes: [{hostPath: {path: ${path}, type: DirectoryOrCreate}, name: data}]\n`;
    box.write(`${MANIFESTS}/etcd.yaml`, '    - --data-dir=/srv/now\n');
    box.write(`/var/lib/bootstrap/revisions/1/files${MANIFESTS}/etcd.yaml`, volume('"/srv/once upon"'));
    for (const dir of ['/srv/now', '/srv/once', '/srv/new', '/var/lib/etcd', '/srv/nobody']) {
      box.write(`${dir}/member/wal/0.wal`, 'x');
    }
    expect([...(await agent.facts(asked)).etcdData].sort()).toEqual([
      '/srv/new',
      '/srv/now',
      '/srv/once',
      '/var/lib/etcd',
    ]);
  });

  testOnce(
    'a node records the generations of its cluster, and rejects a history without the last recorded one',
    async () => {
      const { agent } = await withOne();
      const generation = (id: string) => ({ id: id.repeat(32), since: '2030-01-01', by: 'ann@desk', what: 'a change' });
      const [one, two, other] = [generation('1'), generation('2'), generation('3')];
      const noted = async () =>
        (await agent.read(['/var/lib/bootstrap/generations'])).get('/var/lib/bootstrap/generations');
      await agent.lock(WHO);
      await agent.claim([one]);
      await agent.claim([one, two]);
      expect((await noted())?.toString()).toBe(generationsText([one, two]));
      for (const stale of [[one], [one, other], [other]]) {
        expect((await thrown(agent.claim(stale))).code).toBe('refused');
      }
      expect((await noted())?.toString()).toBe(generationsText([one, two]));
    },
  );

  testOnce('a node deletes revisions permanently, but never the current one', async () => {
    const { box, agent } = await withOne();
    await apply(agent, sample('two'));
    expect(existsSync(box.at('/var/lib/bootstrap/revisions/1'))).toBe(true);
    await agent.lock(WHO);
    expect(await thrown(agent.forget([2]))).toMatchObject({ code: 'refused' });
    await agent.forget([1, 7]);
    expect((await facts(agent)).revisions.map(({ number }) => number)).toEqual([2]);
    expect(existsSync(box.at('/var/lib/bootstrap/revisions/1'))).toBe(false);
  });

  test('reading the state of a new machine writes nothing to it', async () => {
    const box = newBox();
    box.write('/var/lib/etcd/member/wal/0.wal', 'x');
    box.write(`${MANIFESTS}/stray.yaml.bak`, 'pod');
    box.write(`${MANIFESTS}/.hidden`, 'no pod');
    box.write('/etc/hosts', 'localhost\n', 0o640);
    symlinkSync('/nowhere', box.at('/etc/broken'));
    mkdirSync(box.at('/etc/kubernetes/admin.conf'));
    const before = tree(box);
    const seen = await box.agent().facts({
      paths: ['/etc/hosts', '/etc/broken', '/etc/kubernetes/admin.conf', '/etc/missing', '/etc/hosts/below-a-file'],
      etcdDataDir: '/var/lib/etcd',
      manifestsDir: MANIFESTS,
    });
    expect(seen).toMatchObject({
      kubelet: { active: 'active', enabled: 'enabled' },
      disk: { writable: true },
      etcdData: ['/var/lib/etcd'],
      manifests: ['stray.yaml.bak'],
      revisions: [],
      current: undefined,
      index: [],
      transaction: undefined,
      lock: undefined,
      reverted: undefined,
    });
    expect(seen.disk.freeBytes).toBeGreaterThan(0);
    expect(Math.abs(seen.clock - Date.now())).toBeLessThan(60_000);
    expect([...seen.files]).toEqual([
      [
        '/etc/hosts',
        {
          type: 'file',
          sha256: createHash('sha256').update('localhost\n').digest('hex'),
          mode: 0o640,
          owner: 'root:root',
        },
      ],
      ['/etc/kubernetes/admin.conf', expect.objectContaining({ type: 'other', sha256: '' })],
      ['/etc/broken', expect.objectContaining({ type: 'other', sha256: '' })],
    ]);
    expect(tree(box)).toEqual(before);
    expect(box.has('/var/lib/bootstrap')).toBe(false);
  });

  test('all files in a directory are reported at any depth if its path ends with /**', async () => {
    const box = newBox();
    for (const path of ['/opt/a', '/opt/b c/.d/e.key', '/optional']) box.write(path, 'x');
    const { files } = await box.agent().facts({
      paths: ['/opt/**', '/missing/**'],
      etcdDataDir: '/var/lib/etcd',
      manifestsDir: MANIFESTS,
    });
    expect([...files.keys()].sort()).toEqual(['/opt', '/opt/a', '/opt/b c', '/opt/b c/.d', '/opt/b c/.d/e.key']);
  });

  test('a first revision is installed with modes, directories and owners, and the kubelet is started', async () => {
    const box = newBox();
    const agent = box.agent();
    const one = sample('one');
    await agent.lock(WHO);
    const number = await agent.stage(one, nodeFilesDigest(one), 'ann@desk');
    const { placed, removed } = await agent.activate(number, { kubelet: 'start', confirmSeconds: 60 });
    expect(number).toBe(1);
    expect([...placed].sort()).toEqual(one.files.map(({ path }) => path));
    expect(placed.at(-1)).toContain(MANIFESTS);
    expect(removed).toEqual([]);
    expect(tree(box)).toEqual(installedTree(one));
    expect(box.mode(MANIFESTS)).toBe(0o700);
    expect(box.mode('/etc/kubernetes/pki')).toBe(0o755);
    expect(box.mode('/opt/extra/a b')).toBe(0o755);
    expect(box.systemctl()).toEqual([
      '--no-reload enable bootstrap-recover.service',
      'daemon-reload',
      'restart bootstrap-confirm.timer',
      '--no-reload enable kubelet.service',
      'daemon-reload',
      'restart kubelet.service',
    ]);
    const seen = await facts(agent);
    expect(seen.transaction).toEqual({ state: 'placed', to: 1, from: 0, digest: nodeFilesDigest(one) });
    expect(seen.current).toBeUndefined();
    await agent.commit(number);
    await agent.unlock();
    expect(box.systemctl()).toEqual(['stop bootstrap-confirm.timer']);
    const after = await facts(agent);
    expect(after).toMatchObject({
      current: 1,
      transaction: undefined,
      lock: undefined,
      revisions: [{ number: 1, digest: nodeFilesDigest(one), by: 'ann@desk' }],
    });
    expect(after.index.map(({ path }) => path).sort()).toEqual(one.files.map(({ path }) => path));
    // files of the current revision are always included
    expect([...after.files.keys()].sort()).toEqual(one.files.map(({ path }) => path));
    expect(box.mode('/var/lib/bootstrap')).toBe(0o700);
    expect(box.mode('/var/lib/bootstrap/revisions/1/files/etc/kubernetes/pki/ca.key')).toBe(0o600);
  });

  describe('a changed manifest', () => {
    const ETCD = `${MANIFESTS}/etcd.yaml`;
    const pod = (word: string) =>
      `apiVersion: v1\nkind: Pod\nmetadata:\n  name: etcd\n  namespace: kube-system\nspec:\n  nodeName: ${word}\n`;
    const of = (word: string) => nodeFiles([manifest('etcd', pod(word))]);

    /** A node with a running pod, and others with similar names. */
    const running = async () => {
      const box = newBox();
      const agent = box.agent();
      await apply(agent, of('one'));
      const cgroup = (uid: string) =>
        `/sys/fs/cgroup/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod${uid}.slice`;
      const uids = ['etcd-cp1', 'etcd-two-cp1', 'etcd-7d9f8-x'].map((name, i) => {
        const uid = i === 2 ? '3656519b-d078-4cf2-9a34-2a6bb0aa42bc' : createHash('md5').update(name).digest('hex');
        mkdirSync(box.at(`/var/log/pods/kube-system_${name}_${uid}/etcd`), { recursive: true });
        mkdirSync(box.at(cgroup(uid.replaceAll('-', '_'))), { recursive: true });
        return uid;
      });
      await agent.lock(WHO);
      return { box, agent, end: () => rmSync(box.at(cgroup(uids[0] ?? '')), { recursive: true }) };
    };

    test('is installed only after the kubelet has terminated the old pod', async () => {
      const { box, agent, end } = await running();
      const placed = put(agent, of('two'));
      while (box.has(ETCD)) await delay(10);
      await delay(500);
      expect(box.has(ETCD)).toBe(false);
      end();
      await placed;
      expect(box.read(ETCD)).toBe(pod('two'));
      // and rolled back
      await agent.rollBack('no');
      expect(box.read(ETCD)).toBe(pod('one'));
    });

    test('is installed after a timeout, and immediately if no kubelet is running', async () => {
      const { box, agent } = await running();
      const timeOfPut = async () => {
        const begun = performance.now();
        await put(agent, of('two'));
        expect(box.read(ETCD)).toBe(pod('two'));
        return performance.now() - begun;
      };
      const waiting = await timeOfPut();
      await agent.rollBack('no');
      program(join(box.dir, 'bin/systemctl'), showUnit('stopped'));
      expect(await timeOfPut()).toBeLessThan(waiting);
    });
  });

  testOnce('reading the state of a node starts few processes, even with many files', async () => {
    const { box } = await withOne();
    await facts(box.agent(spy(box)), sample('one'));
    const calls = readFileSync(`${box.dir}/calls`, 'utf8');
    expect(calls.match(/^\w+ /gm)?.length).toBeLessThan(10);
  });

  testOnce('activating the same revision again changes no file', async () => {
    const { box, agent } = await withOne();
    const inodes = () => sample('one').files.map(({ path }) => lstatSync(box.at(path)).ino);
    const before = inodes();
    await agent.lock(WHO);
    const number = await agent.stage(sample('one'), nodeFilesDigest(sample('one')), 'ann@desk');
    expect(await agent.activate(number, { kubelet: 'none', confirmSeconds: 0 })).toEqual({ placed: [], removed: [] });
    await agent.commit(number);
    expect(inodes()).toEqual(before);
    expect(box.systemctl()).toEqual([]);
  });

  test('a restart of the kubelet clears the count of its earlier crashes', async () => {
    const { box, agent } = await withOne();
    const counter = join(box.dir, 'restarts');
    writeFileSync(counter, 'NRestarts=7\n');
    const cases = `show) cat ${counter} ;; reset-failed) echo NRestarts=0 >${counter} ;;`;
    writeFileSync(join(box.dir, 'bin/systemctl'), `#!/bin/sh\ncase $1 in ${cases} esac`);
    await agent.lock(WHO);
    await agent.endRestore();
    expect(readFileSync(counter, 'utf8')).toBe('NRestarts=0\n');
  });

  test('a different revision changes files that differ and removes missing ones', async () => {
    const { box, agent } = await withOne();
    await agent.lock(WHO);
    const two = sample('two');
    const number = await agent.stage(two, nodeFilesDigest(two), 'ann@desk');
    const { removed } = await agent.activate(number, { kubelet: 'restart', confirmSeconds: 0 });
    expect(removed).toEqual([`${MANIFESTS}/only-one.yaml`]);
    await agent.commit(number);
    expect(tree(box)).toEqual(installedTree(two));
    expect(box.systemctl()).toEqual(['restart kubelet.service']);
    expect((await facts(agent)).current).toBe(2);
  });

  testOnce('one process renames certificate and key directly after each other, also during a rollback', async () => {
    const { box, agent } = await withOne();
    await agent.lock(WHO);
    const renamed = async (act: (spied: ReturnType<Box['agent']>) => Promise<unknown>) => {
      await act(box.agent(spy(box), { token: 'this-run', isDead: () => true }));
      const moves = readFileSync(`${box.dir}/calls`, 'utf8').match(/^mv .*\.crt .*$/gm) ?? [];
      return moves.map((line) => line.split(' ').map((word) => word.split('/').slice(-1)[0] ?? ''));
    };
    const pairs = [
      ['mv', '-f', '--', 'ca.crt', 'ca.key', ''],
      ['mv', '-f', '--', 'client.crt', 'client.key', ''],
    ];
    await agent.unlock();
    const spied = box.agent({}, { token: 'this-run', isDead: () => true });
    await spied.lock(WHO);
    const number = await spied.stage(sample('two'), nodeFilesDigest(sample('two')), 'ann@desk');
    expect(await renamed((one) => one.activate(number, { kubelet: 'none', confirmSeconds: 0 }))).toEqual(pairs);
    expect(tree(box)).toEqual(installedTree(sample('two')));
    expect(await renamed((one) => one.rollBack('no'))).toEqual(pairs);
    expect(tree(box)).toEqual(installedTree(sample('one')));
  });

  testOnce(
    'a file that an earlier version left to the kubelet is kept and becomes a link in the next revision',
    async () => {
      const box = newBox();
      const agent = box.agent();
      const own = { [IDENTITY]: "600 the kubelet's own\n" };
      // as an earlier version installed it: created if missing, and never changed again
      const old = nodeFiles([...sample('one').files, file(IDENTITY, 'delivered\n', { mode: 0o600 })]);
      await agent.lock(WHO);
      const number = await agent.stage(old, nodeFilesDigest(old), 'ann@desk');
      const index = box.state(`revisions/${number}/index`);
      const lines = readFileSync(index, 'utf8');
      writeFileSync(index, lines.replace(`none\t${IDENTITY}`, `seed\t${IDENTITY}`));
      await agent.activate(number, { kubelet: 'none', confirmSeconds: 0 });
      await agent.commit(number);
      expect(box.read(IDENTITY)).toBe('delivered\n');
      rmSync(box.at(IDENTITY));
      rmSync(box.at(KEPT));
      box.write(IDENTITY, "the kubelet's own\n", 0o600);
      expect((await facts(agent)).index.map(({ path }) => path)).not.toContain(IDENTITY);

      const two = sample('two');
      const { placed, removed } = await (async () =>
        agent.activate(await agent.stage(two, nodeFilesDigest(two), 'ann@desk'), {
          kubelet: 'none',
          confirmSeconds: 0,
        }))();
      expect([...placed, ...removed]).not.toContain(IDENTITY);
      const linked = { [KEPT]: own[IDENTITY], [IDENTITY]: `-> ${KEPT.slice(KEPT.lastIndexOf('/') + 1)}` };
      expect(tree(box)).toEqual({ ...installedTree(two), ...linked });
      // the rollback does not undo the link
      await agent.rollBack('no');
      expect(tree(box)).toEqual({ ...installedTree(sample('one')), ...linked });
      // it is also not removed with the revision of the earlier version, or changed if that is activated again
      await apply(agent, two);
      expect(tree(box)).toEqual({ ...installedTree(two), ...linked });
      await agent.lock(WHO);
      await agent.activate(number, { kubelet: 'none', confirmSeconds: 0 });
      await agent.commit(number);
      expect(tree(box)).toEqual({ ...installedTree(sample('one')), ...linked });
    },
  );

  testOnce("the kubelet's own certificates are returned without the key, and can be deleted", async () => {
    const { box, agent } = await withOne();
    expect(await agent.kubeletIdentity()).toBe('');
    const block = (type: string, text: string) => `-----BEGIN ${type}-----\n${text}\n-----END ${type}-----\n`;
    const dated = '/var/lib/kubelet/pki/kubelet-client-2026-11-23-18-00-00.pem';
    const chain = block('CERTIFICATE', 'leaf\nof two lines') + block('CERTIFICATE', 'another');
    box.write(dated, `words\n${chain}${block('EC PRIVATE KEY', 'SECRET')}-----BEGIN CERTIFICATE-----\nSECRET`, 0o600);
    symlinkSync(dated.slice(dated.lastIndexOf('/') + 1), box.at(IDENTITY));
    expect(await agent.kubeletIdentity()).toBe(chain);

    expect((await thrown(agent.renewKubelet())).code).toBe('locked');
    await agent.lock(WHO);
    expect((await thrown(agent.renewKubelet())).message).toBe(
      'cp1: /etc/kubernetes/kubelet.conf is missing: the kubelet would have no certificate; apply first',
    );
    box.write('/etc/kubernetes/kubelet.conf', `client-certificate: ${IDENTITY}\n`, 0o600);
    expect((await thrown(agent.renewKubelet())).message).toContain(`names ${IDENTITY} itself; apply first`);
    expect(box.has(IDENTITY)).toBe(true);
    expect(box.systemctl()).toEqual([]);

    box.write('/etc/kubernetes/kubelet.conf', 'client-certificate: /etc/kubernetes/pki/kubelet/client.crt\n', 0o600);
    await agent.renewKubelet();
    expect(box.has(IDENTITY)).toBe(false);
    expect(box.has(dated)).toBe(true);
    expect(box.systemctl()).toEqual(['restart kubelet.service']);
    expect(await agent.kubeletIdentity()).toBe('');
    // a regular file is also deleted; without one, the kubelet is still restarted, because the first run may have been killed
    box.write(IDENTITY, chain, 0o600);
    await agent.renewKubelet();
    expect(box.has(IDENTITY)).toBe(false);
    await agent.renewKubelet();
    expect(box.systemctl()).toEqual(['restart kubelet.service', 'restart kubelet.service']);
  });

  testOnce('manually changed modes, content and links are repaired, and nothing else is changed', async () => {
    const { box, agent } = await withOne();
    const one = sample('one');
    const key = '/etc/kubernetes/pki/ca.key';
    const certificate = '/etc/kubernetes/pki/ca.crt';
    box.write(key, `key one\n`, 0o644);
    box.write('/etc/kubernetes/elsewhere', 'certificate one\n');
    rmSync(box.at(certificate));
    symlinkSync('../elsewhere', box.at(certificate));
    box.write('/etc/kubernetes/admin.conf', 'by hand\n', 0o600);
    const seen = await facts(agent);
    expect(seen.files.get(key)?.mode).toBe(0o644);
    expect(seen.files.get(certificate)?.type).toBe('file');
    await agent.lock(WHO);
    const number = await agent.stage(one, nodeFilesDigest(one), 'ann@desk');
    const { placed } = await agent.activate(number, { kubelet: 'none', confirmSeconds: 0 });
    await agent.commit(number);
    expect(placed).toEqual([certificate, key, '/etc/kubernetes/admin.conf']);
    const { '/etc/kubernetes/elsewhere': elsewhere, ...rest } = tree(box);
    expect(elsewhere).toBe('644 certificate one\n');
    expect(rest).toEqual(installedTree(one));
  });

  testOnce('a manifests directory that is a link is kept', async () => {
    const box = newBox();
    mkdirSync(box.at('/srv/manifests'), { recursive: true });
    mkdirSync(box.at('/etc/kubernetes'), { recursive: true });
    symlinkSync('../../srv/manifests', box.at(MANIFESTS));
    await apply(box.agent(), sample('one'));
    await apply(box.agent(), sample('two'));
    expect(lstatSync(box.at(MANIFESTS)).isSymbolicLink()).toBe(true);
    expect(readdirSync(box.at('/srv/manifests'))).toEqual(['etcd.yaml', 'kube-apiserver.yaml', 'only-two.yaml']);
    expect(box.mode('/srv/manifests')).toBe(0o700);
  });

  test('paths can contain spaces, quotes, stars and backslashes', async () => {
    const box = newBox();
    const agent = box.agent();
    const paths = ['/opt/a *', "/opt/it's", '/opt/back\\slash', '/opt/$(touch x)', '/opt/-rf', '/opt/ü', '/opt/.x '];
    const odd = (word: string) => nodeFiles(paths.map((path) => file(path, `${path} ${word}\n`)));
    await apply(agent, odd('one'));
    const two = odd('two');
    await apply(agent, two);
    expect(tree(box)).toEqual(installedTree(two));
    const { files } = await facts(agent);
    expect([...files.keys()].sort()).toEqual([...paths].sort());
    expect([...(await agent.read(paths))].map(([path, content]) => [path, String(content)]).sort()).toEqual(
      paths.map((path) => [path, `${path} two\n`]).sort(),
    );
  });

  test("other users' archives in the manifests directory are not downloaded", async () => {
    const box = newBox();
    const [small, large] = [`${MANIFESTS}/a b.yaml`, `${MANIFESTS}/images.tar`];
    mkdirSync(box.at(MANIFESTS), { recursive: true });
    writeFileSync(box.at(small), 'x'.repeat(1024 * 1024));
    writeFileSync(box.at(large), 'x'.repeat(1024 * 1024 + 1));
    const agent = box.agent();
    expect([...(await agent.read([small, large])).keys()]).toEqual([small]);
    expect((await agent.read([large])).size).toBe(0);
  });

  test('files that prevent the installation are reported, and nothing is changed', async () => {
    const box = newBox();
    mkdirSync(box.at('/etc/kubernetes/admin.conf'), { recursive: true });
    const agent = box.agent();
    await agent.lock(WHO);
    const error = await thrown(put(agent, sample('one')));
    expect(error.code).toBe('refused');
    expect(error.message).toBe(
      'cp1: /etc/kubernetes/admin.conf: is a directory on this node, where a file belongs; nothing was changed',
    );
    rmSync(box.at('/etc/kubernetes'), { recursive: true });
    box.write('/opt', 'a file');
    expect((await thrown(put(agent, sample('one')))).message).toContain('/opt: is not a directory on this node');
    expect(tree(box)).toEqual({ '/opt': '644 a file' });
    expect(readdirSync(box.state('')).sort()).toEqual(['lock', 'revisions']);
  });

  testOnce('a revision is rolled back completely', async () => {
    const { box, agent } = await withOne();
    symlinkSync('kubernetes/admin.conf', box.at('/etc/link.conf'));
    const before = tree(box);
    const modes = box.mode('/etc/kubernetes/pki');
    await agent.lock(WHO);
    const two = nodeFiles(
      [...sample('two').files, file('/etc/link.conf', 'no link\n')],
      [
        { path: MANIFESTS, mode: 0o700, owner: 'root:root' },
        { path: '/etc/kubernetes/pki', mode: 0o711, owner: 'root:root' },
      ],
    );
    const number = await put(agent, two, 'reload', 60);
    expect(box.mode('/etc/kubernetes/pki')).toBe(0o711);
    expect(lstatSync(box.at('/etc/link.conf')).isFile()).toBe(true);
    box.systemctl();
    await agent.rollBack('the apiserver did not come up');
    expect(tree(box)).toEqual(before);
    expect(box.mode('/etc/kubernetes/pki')).toBe(modes);
    expect(box.systemctl()).toEqual(['daemon-reload', 'restart kubelet.service', 'stop bootstrap-confirm.timer']);
    const seen = await facts(agent);
    expect(seen).toMatchObject({ current: 1, transaction: undefined });
    expect(seen.reverted).toMatchObject({ revision: 2, why: 'the apiserver did not come up', code: 'not-ready' });
    expect(seen.revisions.map(({ number, takenBack }) => [number, takenBack])).toEqual([
      [1, undefined],
      [2, true],
    ]);
    await agent.rollBack('again'); // nothing is left to roll back
    const error = await thrown(agent.commit(number));
    expect(error.code).toBe('refused');
    expect(error.message).toContain('revision 2 was rolled back at 20');
    expect(error.message).toContain('the apiserver did not come up');
    // the same revision can be activated again
    expect(await apply(agent, two)).toBe(2);
    expect((await facts(agent)).reverted).toBeUndefined();
  });

  test('the record of a rollback starts with the line of earlier releases, and is also read without a code', async () => {
    const { box, agent } = await withOne();
    await agent.lock(WHO);
    await put(agent, sample('two'), 'none');
    await agent.rollBack('a different revision is desired', 'not-desired');
    const record = '/var/lib/bootstrap/reverted';
    expect(box.read(record)).toMatch(/^2\t\S+\ta different revision is desired\nnot-desired\n$/);
    for (const rest of ['', 'code-of-a-later-release\n']) {
      box.write(record, `2\t2026-12-01T00:00:00Z\tthe node stopped\n${rest}`);
      expect((await facts(agent)).reverted).toEqual({
        revision: 2,
        at: '2026-12-01T00:00:00Z',
        why: 'the node stopped',
        code: 'node-stopped',
      });
    }
  });

  test("rolling back the first revision removes everything except bootstrap's own directories", async () => {
    const box = newBox();
    const agent = box.agent();
    await agent.lock(WHO);
    await put(agent, sample('one'), 'start');
    box.systemctl();
    await agent.rollBack('no');
    expect(tree(box)).toEqual({});
    expect(box.has('/opt')).toBe(false);
    expect(box.has(MANIFESTS)).toBe(true);
    expect(box.systemctl()).toEqual(['daemon-reload']);
  });

  testOnce('the node rolls back automatically if the revision is not committed in time, and not earlier', async () => {
    const { box, agent } = await withOne();
    const before = tree(box);
    await agent.lock(WHO);
    const number = await put(agent, sample('two'), 'restart', 60);
    expect(box.read('/etc/systemd/system/bootstrap-confirm.timer')).toContain('OnActiveSec=60\nAccuracySec=1s\n');
    expect(box.systemctl()).toContain('restart bootstrap-confirm.timer');
    expect((await box.own('expire')).status).toBe(0);
    expect(tree(box)).toEqual(installedTree(sample('two')));
    const deadline = '/var/lib/bootstrap/transaction/deadline';
    box.write(deadline, box.read(deadline).replace(/\d+$/m, '0'));
    expect((await box.own('expire')).status).toBe(0);
    expect(tree(box)).toEqual(before);
    expect(box.systemctl()).toEqual(['restart kubelet.service', 'stop bootstrap-confirm.timer']);
    expect((await facts(agent)).reverted).toMatchObject({
      why: 'it was not confirmed within 60 seconds',
      code: 'not-confirmed',
    });
    expect((await thrown(agent.commit(number))).message).toContain('it was not confirmed within 60 seconds');
  });

  testOnce('a committed revision is kept, even if the timer runs late', async () => {
    const { box, agent } = await withOne();
    await apply(agent, sample('two'), 'none', 1);
    await delay(1100);
    expect((await box.own('expire')).status).toBe(0);
    expect((await box.own('recover')).status).toBe(0);
    expect(tree(box)).toEqual(installedTree(sample('two')));
  });

  testOnce('if commit and timer run at the same time, exactly one takes effect', async () => {
    for (let i = 0; i < 3; i++) {
      const { box, agent } = await withOne();
      const before = tree(box);
      await agent.lock(WHO);
      const number = await put(agent, sample('two'), 'none', 1);
      await delay(1100);
      const [committed] = await Promise.allSettled([agent.commit(number), box.own('expire')]);
      const won = committed.status === 'fulfilled';
      const seen = await facts(agent);
      expect(seen.transaction).toBeUndefined();
      expect(seen.current).toBe(won ? 2 : 1);
      expect(tree(box)).toEqual(won ? installedTree(sample('two')) : before);
    }
  });

  testOnce(
    'a reboot after an interruption discards a prepared revision, and waits for the commit of an activated one',
    async () => {
      const { box, agent } = await withOne();
      await agent.lock(WHO);
      await put(agent, sample('two'), 'reload', 60);
      box.systemctl();
      expect((await box.own('recover')).status).toBe(0);
      expect(box.systemctl()).toEqual(['start --no-block bootstrap-confirm.timer']);
      expect((await facts(agent)).transaction?.state).toBe('placed');
      expect((await box.own('expire')).status).toBe(0); // its timeout has restarted
      expect((await facts(agent)).transaction?.state).toBe('placed');
      await agent.commit(2);
      expect((await box.own('recover')).status).toBe(0);
      expect((await facts(agent)).current).toBe(2);
    },
  );

  testOnce(
    'a reboot without etcd data does not start etcd, in any state of an installation',
    { timeout: 180_000 },
    async () => {
      const [before, after] = ['1', '2'].map((word) =>
        nodeFiles([manifest('etcd', `- --data-dir=/var/lib/etcd\n- --v=${word}\n`), manifest('kube-apiserver', word)]),
      );
      if (!before || !after) throw new Error('no bundles');
      for (const [state, confirmSeconds] of [
        ['none', 0],
        ['placing', 1],
        ['placed', 1],
        ['placed', 0],
      ] as const) {
        const box = newBox();
        const agent = box.agent();
        await apply(agent, before);
        await agent.lock(WHO);
        if (state !== 'none') await put(agent, after, 'none', confirmSeconds);
        if (state === 'placing')
          renameSync(box.state('transaction/state-placed'), box.state('transaction/state-placing'));
        expect(await box.own('recover')).toMatchObject({
          status: 0,
          stderr: 'etcd is not started: its data is missing',
        });
        // it also does not start after an automatic rollback
        await delay(confirmSeconds * 1100);
        expect((await box.own('expire')).status).toBe(0);
        expect(readdirSync(box.at(MANIFESTS)), `${state} ${confirmSeconds}`).toEqual(['kube-apiserver.yaml']);
        expect(box.read(`${MANIFESTS}/kube-apiserver.yaml`)).toBe('1');
        expect((await facts(agent)).transaction).toBeUndefined();
      }
    },
  );

  testOnce('a reboot with the etcd disk mounted again starts etcd again', async () => {
    const box = newBox();
    const etcd = manifest('etcd', '- --data-dir=/var/lib/etcd\n');
    await apply(box.agent(), nodeFiles([etcd]));
    expect((await box.own('recover')).stderr).toBe('etcd is not started: its data is missing');
    expect((await box.own('recover')).stderr).toBe('etcd is not started: its data is missing');
    expect(readdirSync(box.at(MANIFESTS))).toEqual([]);
    mkdirSync(box.at('/var/lib/etcd/member/wal'), { recursive: true });
    expect(await box.own('recover')).toMatchObject({ status: 0, stderr: '' });
    expect(box.read(`${MANIFESTS}/etcd.yaml`)).toBe(etcd.content.toString());
    // if it is deleted after this, that is intentional
    rmSync(box.at(`${MANIFESTS}/etcd.yaml`));
    await box.own('recover');
    expect(readdirSync(box.at(MANIFESTS))).toEqual([]);
  });

  testOnce('a reboot without etcd data does not change files that `apply` installs in the meantime', async () => {
    const box = newBox();
    const agent = box.agent();
    const [before, joining] = ['1', '2'].map((word) =>
      nodeFiles([manifest('etcd', `- --data-dir=/var/lib/etcd\n- --v=${word}\n`)]),
    );
    if (!before || !joining) throw new Error('no bundles');
    await apply(agent, before);
    await agent.lock(WHO);
    const revision = await agent.stage(joining, nodeFilesDigest(joining), WHO);
    const boot = box.own('recover');
    await delay(300);
    await agent.activate(revision, { kubelet: 'none', confirmSeconds: 0 });
    expect((await boot).status).toBe(0);
    expect(box.read(`${MANIFESTS}/etcd.yaml`)).toContain('--v=2');
    expect((await facts(agent)).transaction?.state).toBe('placed');
  });

  testOnce('a new revision is rejected while another one is activated but not committed', async () => {
    const { agent } = await withOne();
    await agent.lock(WHO);
    await put(agent, sample('two'));
    const error = await thrown(put(agent, sample('three')));
    expect(error.code).toBe('refused');
    expect(error.message).toContain('revision 2 on this node was neither confirmed nor rolled back yet');
    expect((await thrown(agent.commit(3))).message).toContain('revision 2 is installed on this node, not 3');
    await agent.rollBack('for another one');
    await put(agent, sample('three'));
    await agent.commit(3);
    await agent.commit(3); // repeated, like after a lost response
    expect((await thrown(agent.commit(1))).message).toContain('revision 1 is not installed');
    expect((await thrown(agent.activate(7, { kubelet: 'none', confirmSeconds: 0 }))).message).toContain(
      'this node has no revision 7',
    );
  });

  testOnce(
    'a kubelet that was not restarted is restarted at the next attempt, even if nothing else has changed',
    async () => {
      const { box, agent } = await withOne();
      await agent.lock(WHO);
      box.breakSystemctl();
      const error = await thrown(put(agent, sample('two'), 'restart'));
      expect(error.message).toContain(
        'cp1: revision 2 is installed, but the kubelet could not be restarted: System has not been booted with systemd',
      );
      expect((await thrown(agent.commit(2))).message).toContain('the kubelet was not restarted for revision 2');
      rmSync(`${box.dir}/systemctl-fails`);
      box.systemctl();
      await agent.activate(2, { kubelet: 'none', confirmSeconds: 0 });
      expect(box.systemctl()).toContain('restart kubelet.service');
      await agent.commit(2);
    },
  );

  testOnce('an earlier revision is restored from the files on the node', async () => {
    const { box, agent } = await withOne();
    await apply(agent, sample('two'));
    await agent.lock(WHO);
    const { removed } = await agent.activate(1, { kubelet: 'none', confirmSeconds: 0 });
    await agent.commit(1);
    expect(removed).toEqual([`${MANIFESTS}/only-two.yaml`]);
    expect(tree(box)).toEqual(installedTree(sample('one')));
    expect((await facts(agent)).current).toBe(1);
    box.write('/var/lib/bootstrap/revisions/2/files/etc/kubernetes/pki/ca.key', 'rotten\n', 0o600);
    expect((await thrown(agent.activate(2, { kubelet: 'none', confirmSeconds: 0 }))).message).toContain(
      'revision 2 on this node is incomplete: files/etc/kubernetes/pki/ca.key is missing, damaged or cannot be read',
    );
    expect(await apply(agent, sample('two'))).toBe(3);
  });

  testOnce('five revisions are kept, always including the current one', async () => {
    const { box, agent } = await withOne();
    const manifests = (n: number) => nodeFiles([manifest('etcd', `${n}\n`)]);
    for (let n = 2; n <= 7; n++) await apply(agent, manifests(n));
    expect((await facts(agent)).revisions.map(({ number }) => number)).toEqual([3, 4, 5, 6, 7]);
    await agent.lock(WHO);
    await agent.activate(3, { kubelet: 'none', confirmSeconds: 0 });
    await agent.commit(3);
    await apply(agent, manifests(8));
    expect((await facts(agent)).revisions.map(({ number }) => number)).toEqual([4, 5, 6, 7, 8]);
    expect(readdirSync(box.state('revisions'))).toEqual(['4', '5', '6', '7', '8']);
  });

  testOnce('revisions that were never committed cannot be rolled back to, and do not replace others', async () => {
    const { box, agent } = await withOne();
    const manifests = (n: number) => nodeFiles([manifest('etcd', `${n}\n`)]);
    const numbers = async () => (await facts(agent)).revisions.map(({ number }) => number);
    await agent.lock(WHO);
    for (let n = 2; n <= 7; n++) await agent.stage(manifests(n), nodeFilesDigest(manifests(n)), 'ann@desk');
    expect(await numbers()).toEqual([1, 2, 3, 4, 5, 6, 7]);
    await apply(agent, manifests(8));
    expect(await numbers()).toEqual([1, 8]);
    // committed by an earlier version, which does not set this marker
    box.write('/var/lib/bootstrap/revisions/8/unproven', '', 0o600);
    await apply(agent, manifests(9));
    expect(await numbers()).toEqual([1, 8, 9]);
  });

  testOnce('revisions that were kept despite failed health checks cannot be rolled back to', async () => {
    const { agent } = await withOne();
    await agent.lock(WHO);
    await put(agent, sample('two'), 'none', 0);
    await agent.commit(2, 'unproven');
    expect((await facts(agent)).current).toBe(2);
    await apply(agent, nodeFiles([manifest('etcd', '3')]));
    const { revisions } = await facts(agent);
    expect(revisions.map(({ number, takenBack = false }) => [number, takenBack])).toEqual([
      [1, false],
      [2, true],
      [3, false],
    ]);
  });

  testOnce('the manifests directory contains only complete files, each created by one rename', async () => {
    const { box, agent } = await withOne();
    const { watch } = await import('node:fs');
    const events: string[] = [];
    const watcher = watch(box.at(MANIFESTS), (type, name) => events.push(`${type} ${name}`));
    await apply(agent, sample('two'));
    await delay(100);
    watcher.close();
    const seen = events.filter((event) => !event.includes(' .'));
    expect(new Set(seen)).toEqual(
      new Set(['etcd', 'kube-apiserver', 'only-one', 'only-two'].map((name) => `rename ${name}.yaml`)),
    );
  });

  testOnce(
    'keys are never in arguments of a process or in a file that others can read',
    { timeout: 180_000 },
    async () => {
      const box = newBox();
      const env = spy(box);
      const agent = box.agent(env);
      await apply(agent, sample('one'), 'start', 60);
      await apply(agent, sample('two'), 'restart', 60);
      await agent.lock(WHO);
      await put(agent, sample('three'));
      await agent.rollBack('x');
      const calls = readFileSync(`${box.dir}/calls`, 'utf8');
      expect(calls).toContain('install');
      expect(calls).not.toContain('key one');
      expect(readFileSync(`${box.dir}/readable`, 'utf8')).toBe('');
    },
  );

  test('logs are from the newest container, including one restart before; missing logs are not an error', async () => {
    const box = newBox();
    const agent = box.agent();
    expect(await agent.logs('etcd', 5)).toBe('');
    expect(await agent.logs('kubelet', 5)).toBe('');
    const log = (path: string, text: string, age: number) => {
      box.write(`/var/log/pods/${path}`, text);
      const time = Date.now() / 1000 - age;
      utimesSync(box.at(`/var/log/pods/${path}`), time, time);
    };
    log('kube-system_etcd-cp1_old/etcd/0.log', '2026 stderr F old\n', 60);
    log('kube-system_etcd-cp1_new/etcd/3.log', '2026 stderr F panic: no\n', 20);
    log('kube-system_etcd-cp1_new/etcd/4.log', '2026 stdout F hello\n', 5);
    expect(await agent.logs('etcd', 10)).toBe('panic: no\nhello');
    expect(await agent.logs('etcd', 1)).toBe('hello');
  });

  test('pods outside of kube-system have names with their namespace, and are not confused with longer names', async () => {
    const box = newBox();
    const agent = box.agent();
    expect(await agent.pods()).toEqual([]);
    expect(await agent.logs('default/web', 5)).toBe('');
    box.write('/var/log/pods/kube-system_web-cp1_u1/c/0.log', '2026 stderr F control\n');
    box.write('/var/log/pods/default_web-cp1_u2/c/2.log', '2026 stderr F mine\n');
    box.write('/var/log/pods/default_web-2-cp1_u3/c/0.log', '2026 stderr F second\n');
    expect(await agent.pods()).toEqual([
      { pod: 'default/web-2-cp1', uid: 'u3', restarts: 0 },
      { pod: 'default/web-cp1', uid: 'u2', restarts: 2 },
      { pod: 'web-cp1', uid: 'u1', restarts: 0 },
    ]);
    expect(await agent.logs('default/web', 5)).toBe('mine');
    expect(await agent.logs('web', 5)).toBe('control');
  });

  test('a script that arrives slowly is separated from the payload after it', async () => {
    const box = newBox();
    const { spawn } = await import('node:child_process');
    const { scriptCommand: scriptRun } = await import('../../../src/machines/node-script.ts');
    const { argv, input } = scriptRun(NODE_SCRIPT.forVerb('read'), 'read', [], Buffer.from('/etc/hosts\n'));
    box.write('/etc/hosts', 'localhost\n');
    const child = spawn(shell, argv.slice(1), { env: { ...process.env, BOOTSTRAP_NODE_ROOT: box.root } });
    const out: Buffer[] = [];
    child.stdout.on('data', (data: Buffer) => out.push(data));
    for (let at = 0; at < input.length; at += 3001) {
      child.stdin.write(input.subarray(at, at + 3001));
      await delay(5);
    }
    child.stdin.end();
    expect(await new Promise((resolve) => child.on('close', resolve))).toBe(0);
    expect(Buffer.concat(out).toString('utf8')).toContain('localhost\n');
  });

  test('a truncated script does nothing and returns an error status', async () => {
    const box = newBox();
    const { scriptCommand: scriptRun } = await import('../../../src/machines/node-script.ts');
    const { argv, input } = scriptRun(NODE_SCRIPT.forVerb('lock'), 'lock', ['token', '60', 'ann']);
    const { status } = await box.transport().run(argv, { input: input.subarray(0, input.length - 12), seconds: 5 });
    expect(status).not.toBe(0);
    expect(existsSync(box.state('lock'))).toBe(false);
  });

  test('the received files must match their index', async () => {
    const box = newBox();
    const agent = box.agent();
    await agent.lock(WHO);
    const { packFiles } = await import('../../../src/util/tar.ts');
    const { scriptCommand: scriptRun } = await import('../../../src/machines/node-script.ts');
    const { token } = (await facts(agent)).lock ?? { token: '' };
    const index = `f\t${'0'.repeat(64)}\t600\troot:root\tnone\t/etc/a\nend\n`;
    const send = async (files: Readonly<Record<string, string>>, cut = 0) => {
      const tar = await packFiles(
        Object.entries(files).map(([path, content]) => ({ path, content: Buffer.from(content) })),
      );
      const { argv, input } = scriptRun(
        NODE_SCRIPT.forVerb('stage'),
        'stage',
        [token, 'd', 'ann'],
        tar.subarray(0, tar.length - cut),
      );
      return box.transport().run(argv, { input, seconds: 30 });
    };
    expect((await send({ index, 'files/etc/a': 'x' })).stderr).toContain('incomplete: files/etc/a is missing, damaged');
    expect((await send({ index })).stderr).toContain('incomplete: files/etc/a is missing');
    expect((await send({ index, 'files/etc/a': 'x', 'files/etc/b': 'y' })).stderr).toContain(
      'one that is not in the index: files/etc/b',
    );
    expect((await send({ index: index.replace('end\n', ''), 'files/etc/a': 'x' })).stderr).toContain(
      'its index is incomplete',
    );
    expect((await send({ index: index.replace('/etc/a', '/etc/../a') })).status).toBe(76);
    expect((await send({ index: index.replace('/etc/a', '/var/lib/bootstrap/lock') })).status).toBe(76);
    expect((await send({ index, 'files/etc/a': 'x'.repeat(20_000) }, 12_000)).stderr).toMatch(/tar: /);
    expect(readdirSync(box.state('revisions'))).toEqual([]);
    writeFileSync(box.state('revisions/.staging-old'), 'left behind');
    await put(agent, sample('one'));
    expect(readdirSync(box.state('revisions'))).toEqual(['1']);
  });
};

describe('on a node whose sh is dash', onNodeWith('dash'));
describe('on a node whose sh is bash', { tags: ['slow'] }, onNodeWith('bash'));
