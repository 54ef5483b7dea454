import { existsSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { seededRandom } from '../../support/random.ts';
import { needTool } from '../../support/tools.ts';
import { begin, parsed, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { runEtcdctl } from '../../world/etcdctl.ts';
import { listAt, textAt } from '../../world/json.ts';
import { eventually } from '../../world/world.ts';

const random = seededRandom();

// @module-tag slow: 240 s
describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'control-plane nodes are added and removed with the cluster file',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(5);
    const fileWith = (...names: readonly string[]) => {
      const left = given().names.filter((name) => !names.includes(name));
      given().clusterFile({ nodes: Object.fromEntries(left.map((name) => [name, null])) });
    };
    const etcdctl = (...args: readonly string[]) => runEtcdctl(given(), ...args);
    const starts = (node: string) => given().node(node).pods()['etcd']?.starts;

    test('a cluster grows from one node to three despite an interruption, and the existing etcd member keeps running', async () => {
      fileWith('cp1');
      run(given().dir, ['apply', '--yes'], { status: 0 });
      const before = starts('cp1');
      fileWith('cp1', 'cp2', 'cp3');
      const { stdout } = run(given().dir, ['plan'], { status: 2 });
      expect(stdout).toContain('cp2 joins (it is not a member yet): 2 members, 2 needed, 2 up');
      const killed = begin(given().dir, ['apply', '--yes']);
      const [moment = /$/] = [/added to etcd/, /files installed/, /is a voting etcd member now/].toSorted(
        () => random() - 0.5,
      );
      await eventually(`it says ${moment}`, () => moment.test(killed.said()) || !killed.isRunning());
      await delay(random() * 2000);
      killed.signal('SIGKILL');
      await killed.ended;
      run(given().dir, ['apply', '--yes'], { status: 0 });
      expect(starts('cp1')).toBe(before);
      expect(run(given().dir, ['status'], { status: 0 }).stdout).toContain('No problems found');
      expect(run(given().dir, ['plan'], { status: 0 }).stdout).toContain('nothing to do');
    });

    test('a member that has lost its disk is replaced', async () => {
      await given().node('cp3').kill();
      rmSync(join(given().node('cp3').root, 'var/lib/etcd'), { recursive: true });
      await given().node('cp3').start();
      const problems = listAt(parsed(run(given().dir, ['status', '-o', 'json'], { status: 2 })), 'problems');
      const problem = problems.find((each) => textAt(each, 'what').includes('has no etcd data, but cp1 and cp2 do'));
      expect(textAt(problem, 'hint')).toMatch(/`findmnt` on cp3.* `bootstrap apply` to add it to etcd as a new member/);
      const { stderr } = run(given().dir, ['apply', '--yes'], { status: 0 });
      expect(stderr).toContain('cp3 leaves (its data is lost): 2 members, 2 needed, 2 up');
      expect(run(given().dir, ['status'], { status: 0 }).stdout).toContain('No problems found');
    });

    test('a member with a new peer URL is found by the others', () => {
      const peers = { cp1: 'cp1', cp2: 'cp5', cp3: 'cp3' };
      const urls = Object.entries(peers).map(([name, of]) => [name, `https://127.0.0.1:${given().ports(of).etcdPeer}`]);
      const [, [, url = ''] = []] = urls;
      const moved = { 'listen-peer-urls': url, 'initial-advertise-peer-urls': url };
      given().clusterFile({
        nodes: { cp2: { etcd: { local: { extraArgs: moved } } }, cp4: null, cp5: null },
        etcd: { local: { extraArgs: { 'initial-cluster': urls.map((entry) => entry.join('=')).join() } } },
      });
      run(given().dir, ['apply', '--yes'], { status: 0 });
      expect(run(given().dir, ['status'], { status: 0 }).stdout).toContain('No problems found');
      // as if a further change had been interrupted after it reached etcd, and was reverted in the cluster file
      const [id = ''] = /^\w+(?=, started, cp2,)/m.exec(etcdctl('member', 'list')) ?? [];
      etcdctl('member', 'update', id, '--peer-urls=https://127.0.0.1:1');
      expect(run(given().dir, ['plan'], { status: 2 }).stdout).toContain(
        'cp2 moves (etcd still lists its previous address',
      );
      run(given().dir, ['apply', '--yes'], { status: 0 });
      expect(run(given().dir, ['plan'], { status: 0 }).stdout).toContain('nothing to do');
    });

    test('a new machine replaces a healthy node, and the removed node cannot rejoin with its old data', async () => {
      fileWith('cp1', 'cp2', 'cp4');
      const ran = run(given().dir, ['apply', '--yes'], { status: 0 });
      expect(ran.stderr).toContain('cp4 joins (it is not a member yet): 4 members, 3 needed, 4 up');
      expect(ran.stderr).toContain('cp3 leaves (it is not in the cluster file): 3 members, 2 needed, 3 up');
      expect(run(given().dir, ['plan'], { status: 0 }).stdout).toContain('nothing to do');
      fileWith('cp1', 'cp2', 'cp3');
      const { stderr } = run(given().dir, ['apply', '--yes'], { status: 76 });
      expect(stderr).toContain('cp3 has etcd data, but is no longer a member');
      fileWith('cp1', 'cp2', 'cp4');
    });

    const loseDisks = (...names: readonly string[]) =>
      Promise.all(
        names.map(async (name) => {
          await given().node(name).kill();
          rmSync(join(given().node(name).root, 'var/lib/etcd'), { recursive: true });
          await given().node(name).start();
        }),
      );
    const written = () => given().api().request('/api/v1/namespaces/default/configmaps/before');

    test('a member whose disk was mounted late is started again, although another member has lost its data', async () => {
      const all = ['cp1', 'cp2', 'cp4'];
      const data = (name: string) => join(given().node(name).root, 'var/lib/etcd');
      await Promise.all(all.map((name) => given().node(name).kill()));
      for (const name of all) renameSync(data(name), `${data(name)}.away`);
      await Promise.all(all.map((name) => given().node(name).start()));
      for (const name of ['cp1', 'cp2']) renameSync(`${data(name)}.away`, data(name));
      expect(run(given().dir, ['apply', '--yes'], { status: 76 }).stderr).toContain('cp4 has no etcd data');
      const unconfirmed = run(given().dir, ['recover'], { status: 64 });
      expect(unconfirmed.stderr).toContain('The etcd manifest is missing on cp1 and cp2');
      for (const name of all)
        expect(existsSync(join(given().node(name).root, 'etc/kubernetes/manifests/etcd.yaml'))).toBe(false);
      expect(run(given().dir, ['recover', '--yes'], { status: 0 }).stderr).toContain('cp4 leaves (its data is lost)');
      expect(run(given().dir, ['status'], { status: 0 }).stdout).toContain('No problems found');
    });

    test('all three members are restored from the data of one member', async () => {
      const body = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'before' } };
      await given().api().request('/api/v1/namespaces/default/configmaps', { method: 'POST', body });
      await loseDisks('cp1', 'cp4');
      const { stderr } = run(given().dir, ['recover', '--yes'], { status: 0 });
      expect(stderr).toContain('cp1 and cp4 have no data, cp2 still has data');
      expect(stderr).not.toMatch(/^\d+ problems?$/m);
      expect((await written()).status).toBe(200);
      expect(run(given().dir, ['status'], { status: 0 }).stdout).toContain('No problems found');
    });

    test('a snapshot restores a cluster that has lost all its disks', async () => {
      run(given().dir, ['etcd', 'snapshot'], { status: 0 });
      await loseDisks('cp1', 'cp2', 'cp4');
      expect(run(given().dir, ['apply', '--yes'], { status: 76 }).stderr).toContain('bootstrap recover');
      // the question about the lost changes comes before the plan of the new cluster
      const unconfirmed = run(given().dir, ['recover'], { status: 64 }).stderr;
      expect(unconfirmed).toContain('Later changes are lost');
      expect(unconfirmed).not.toContain('in parallel');
      const killed = begin(given().dir, ['recover', '--yes']);
      await eventually('a node is done', () => /✓/.test(killed.said()) || !killed.isRunning());
      killed.signal('SIGKILL');
      await killed.ended;
      const { stderr } = run(given().dir, ['recover', '--yes'], { status: 0 });
      expect(stderr).toContain('An earlier run was interrupted while it restored etcd on cp1, cp2 and cp4');
      expect(stderr).not.toMatch(/^\d+ problems?$/m);
      expect((await written()).status).toBe(200);
      expect(run(given().dir, ['status'], { status: 0 }).stdout).toContain('No problems found');
    });
  },
);
