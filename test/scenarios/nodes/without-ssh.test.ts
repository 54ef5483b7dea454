import { execFileSync } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { generateIdentity } from 'age-encryption';
import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { begin, parsed, readyPods, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { runEtcdctl } from '../../world/etcdctl.ts';
import { at, listAt, textAt } from '../../world/json.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 40 s
const NAMES = ['cp1', 'cp2', 'cp3'];
const NO_SSH = { nodes: Object.fromEntries(NAMES.map((name) => [name, { ssh: { port: 1 } }])) };
const STATUS = 'status --kubeconfig admin.conf';

describe.runIf(needTool('etcd') && needTool('etcdctl') && needTool('sshd') && needTool('openssl'))(
  'with only the API',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(3);
    const bootstrap = (command: string, status = 0, dir = given().dir) =>
      run(dir, [...command.split(' '), '--trust-cluster-file'], { status });
    const json = (command: string, status = 0, dir = given().dir) =>
      parsed(bootstrap(`${command} -o json`, status, dir));
    const read = (path: string) => given().api('cp1').request(path);
    const isCordoned = async (node: string) =>
      at((await read(`/api/v1/nodes/${node}`)).body, 'spec', 'unschedulable') === true;
    const leader = () => /^(\S+) +\S+ +leader /m.exec(bootstrap('etcd members').stdout)?.[1] ?? '';

    function copyDirectory(): string {
      const copy = mkdtempSync(join(given().dir, '../copy-'));
      cpSync(given().dir, copy, { recursive: true });
      return copy;
    }

    test('the nodes and their etcd members are listed', async () => {
      const world = given();
      world.clusterFile(NO_SSH);
      bootstrap('user-data --format tar');
      for (const name of NAMES) {
        execFileSync('tar', ['-xpf', join(world.dir, `user-data/${name}.tar.gz`), '-C', world.node(name).root]);
        await world.node(name).ssh('systemctl daemon-reload && systemctl enable kubelet && systemctl start kubelet');
      }
      bootstrap('apply --objects --yes');
      await eventually('all pods are ready', async () => (await readyPods(world)).length === 12);

      expect(json('nodes list')).toMatchObject(NAMES.map((name) => ({ name, state: 'Ready', etcd: 'voter' })));
      const ids = listAt(json('etcd members')).map((member) => textAt(member, 'id'));
      expect(ids.sort()).toEqual(runEtcdctl(world, 'member', 'list').match(/^\w+/gm)?.sort());
      expect(json('etcd alarms --disarm')).toEqual([]);
    });

    test('the token of a pool stays revoked, and the advice creates a different one', async () => {
      const generate = () =>
        /\b[a-z0-9]{6}\.[a-z0-9]{16}\b/.exec(bootstrap('user-data --workers pool1 --readable --out -').stdout)?.[0];
      const old = generate();
      const id = textAt(json('token list'), 0, 'id');
      expect(old).toContain(`${id}.`);

      const deleted = bootstrap(`token delete ${old} -q -o json`);
      expect(deleted.stderr).toContain('`bootstrap user-data --workers pool1');
      expect(parsed(deleted)).toMatchObject({ deleted: id, workerGroup: 'pool1' });
      bootstrap('apply --objects --yes');
      expect((await read(`/api/v1/namespaces/kube-system/secrets/bootstrap-token-${id}`)).status).toBe(404);
      expect(bootstrap('history').stdout).toContain(`token delete ${id} `);
      expect(generate()).not.toBe(old);
    });

    test('a drained control-plane node is cordoned, and no longer leads etcd', async () => {
      const node = leader();
      bootstrap(`nodes drain ${node}`);
      expect(await isCordoned(node)).toBe(true);
      expect(leader()).not.toBe(node);
      bootstrap(`nodes uncordon ${node}`);
      expect(await isCordoned(node)).toBe(false);
    });

    test('a directory with other generations changes nothing', () => {
      const copy = copyDirectory();
      const file = join(copy, 'pki/generations');
      writeFileSync(
        file,
        readFileSync(file, 'utf8').replace(/\b[0-9a-f]{12,}\b/, (id) => '0'.repeat(id.length)),
      );
      for (const command of ['token create', 'nodes drain cp1', 'nodes uncordon cp1', 'etcd alarms --disarm'])
        bootstrap(command, 76, copy);
    });

    test('a different cluster at the same addresses is not used', () => {
      const copy = mkdtempSync(join(given().dir, '../other-'));
      const isGenerated = (path: string) =>
        /^(pki|nodes|user-data|.*admin\.conf|\.bootstrap-version|\.gitignore)$/.test(basename(path));
      cpSync(given().dir, copy, { recursive: true, filter: (path) => !isGenerated(path) });
      bootstrap('init', 0, copy);
      expect(bootstrap('token list', 69, copy).stderr).toMatch(/its certificate.*SSH fails too/s);
      bootstrap('certs check --live', 69, copy);
    });

    test('`certs check --live` reports served certificates that expire before those in the directory', () => {
      expect(json('certs check --live')).toMatchObject({ ok: true });
      const copy = copyDirectory();
      const longer = '--set spec.pki.certValidity=20000h';
      bootstrap(`certs renew ${longer}`, 0, copy);

      const found = listAt(json(`certs check --live --expires-within 400d ${longer}`, 2, copy), 'certificates');
      const expected = NAMES.flatMap((node) =>
        ['apiserver', 'etcd/server', 'etcd/peer'].map((name) => `${node} ${name}`),
      );
      expect(found.map((each) => `${at(each, 'node')} ${at(each, 'name')}`).sort()).toEqual(expected.sort());
    });

    test('`status` says that a member may fail only if it has the keys to query etcd', async () => {
      expect(json(STATUS)).toMatchObject({ etcd: { mayFail: 1, leader: expect.any(String) } });
      bootstrap('kubeconfig ann --out ann.conf');
      expect(bootstrap('status --kubeconfig ann.conf').stdout).not.toMatch(/may\s+fail/);

      const copy = copyDirectory();
      const env = { BOOTSTRAP_AGE_IDENTITY: await generateIdentity(), BOOTSTRAP_TRUST_CLUSTER_FILE: '1' };
      run(copy, ['pki', 'encrypt'], { status: 0, env });
      const status = `status --kubeconfig ${join(given().dir, 'admin.conf')}`;
      expect(run(copy, status.split(' '), { status: 0, env }).stdout).toContain('one may fail');
      expect(run(copy, STATUS.split(' '), { status: 0, env }).stdout).toContain('one may fail');
      // a new process, which has not decrypted the keys before
      const withoutIdentity = await begin(copy, `${status} -o json --trust-cluster-file`.split(' ')).ended;
      expect(parsed(withoutIdentity)).toMatchObject({
        etcd: { mayFail: null },
        notSeen: expect.arrayContaining([expect.stringContaining('BOOTSTRAP_AGE_IDENTITY')]),
      });
    });

    test('a lost machine is noticed while its pods are still ready, and no other one is drained', async () => {
      const lost = leader() === 'cp3' ? 'cp2' : 'cp3';
      await given().node(lost).kill();
      expect(await readyPods(given())).toHaveLength(12);
      expect(json(STATUS, 2)).toMatchObject({
        etcd: { healthyVoters: 2, mayFail: 0 },
        problems: expect.arrayContaining([expect.objectContaining({ node: lost, component: 'etcd' })]),
      });
      expect(bootstrap('certs check --live').stderr).toContain(`${lost} cannot be checked`);

      const copy = copyDirectory();
      const drain = begin(given().dir, ['nodes', 'drain', 'cp1']);
      await eventually('it waits for the member', () => drain.said().includes(`etcd member ${lost} is not healthy`));
      expect(bootstrap(`nodes drain ${lost}`, 75, copy).stderr).toMatch(/API objects .* are locked.*nodes drain/);
      drain.signal('SIGINT');
      await drain.ended;
      expect(await isCordoned('cp1')).toBe(false);
    });
  },
);
