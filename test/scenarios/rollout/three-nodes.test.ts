import { spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, existsSync, readdirSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { BOOTSTRAP, emptyDir, filesOf, snapshot } from '../../support/cli.ts';
import { keyLines, openSecrets, secretsIn, secretsInProcesses } from '../../support/secrets.ts';
import { needTool } from '../../support/tools.ts';
import { alive, begin, marks, parsed, readyPods, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { at, listAt, mapAt, textAt } from '../../world/json.ts';
import { eventually, type World } from '../../world/world.ts';

// @module-tag slow: 150 s
const NODES = ['cp1', 'cp2', 'cp3'];
const PODS = ['etcd', 'kube-apiserver', 'kube-controller-manager', 'kube-scheduler'];
const STATE = '/var/lib/bootstrap';
const LOCK = `${STATE}/lock`;

const modeOf = (path: string): string => (statSync(path).mode & 0o7777).toString(8);

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'three control-plane nodes',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(3);
    const kept = <T>(inspect: (world: World, node: string) => T) => NODES.map((node) => inspect(given(), node));

    test('the complete plan of a new cluster is shown, and nothing changes', () => {
      const world = given();
      const before = kept(marks);
      const text = run(world.dir, ['apply', '--dry-run'], { status: 2 }).stdout;
      expect(text).toContain('cp1, cp2, cp3  first revision\n  + 41 files on each\n');
      expect(text).toContain('order    in parallel: cp1, cp2, cp3 (new cluster)\n');
      expect(text).toMatch(/\n\n3 nodes change \(123 files\); starts: kubelet, etcd, [^;]*; nothing\s+stops\n$/);
      expect(text.split('\n').filter((line) => line.length > 80)).toEqual([]);
      expect(kept(marks)).toEqual(before);
      expect(run(world.dir, ['status'], { status: 2 }).stdout).toMatch(
        /nothing has been applied to cp1, cp2 and cp3 yet; `bootstrap apply`\s+creates the control plane/,
      );
    });

    test('cannot be created one at a time', () => {
      const world = given();
      const one = run(world.dir, ['apply', '--yes', '--node', 'cp1'], { status: 64 });
      expect(one.stderr).toContain('no control-plane node of this cluster is running: all 3 must be started together');
      for (const node of NODES) {
        expect(existsSync(join(world.node(node).root, 'etc/kubernetes'))).toBe(false);
        expect(existsSync(join(world.node(node).root, LOCK))).toBe(false);
      }
    });

    test('start with one command, which prints no secrets and locks out a second command', async () => {
      const world = given();
      const lines = keyLines(world.dir);
      expect(lines.length).toBeGreaterThan(15);
      const roots = NODES.map((node) => world.node(node).root);
      const elsewhere = emptyDir();
      cpSync(world.dir, elsewhere, { recursive: true });

      const seen = new Set<string>();
      const inspect = () => {
        for (const found of [
          ...secretsInProcesses(lines),
          ...[...roots, world.dir].flatMap((dir) => openSecrets(dir, lines)),
        ])
          seen.add(found);
      };
      const first = begin(world.dir, ['apply', '--yes']);
      while (first.isRunning() && !roots.every((root) => existsSync(join(root, LOCK)))) {
        inspect();
        await delay(10);
      }
      first.signal('SIGSTOP');
      try {
        // its lock counts for a minute without being renewed: both at once
        const [here, there] = await Promise.all(
          [world.dir, elsewhere].map((dir) => begin(dir, ['apply', '--yes']).ended),
        );
        expect([here?.status, there?.status]).toEqual([75, 75]);
        expect(here?.stderr).toMatch(/error: .*`?bootstrap apply`?/);
        expect(here?.stderr).toContain(String(first.pid));
        expect(there?.stderr).toMatch(
          new RegExp(
            `error: cp1: another command is changing this node: bootstrap apply by \\S+@\\S+ \\(process ${first.pid}\\), since \\d{4}-\\d\\d-\\d\\dT\\S+Z\\n`,
          ),
        );
      } finally {
        first.signal('SIGCONT');
      }
      while (first.isRunning()) {
        inspect();
        await delay(100);
      }
      const ended = await first.ended;
      expect(ended.status, ended.stderr).toBe(0);
      inspect();
      expect([...seen]).toEqual([]);
      const logs = NODES.flatMap((node) => [
        world.node(node).sshd.log(),
        world.node(node).kubeletLog(),
        ...filesOf(join(world.node(node).root, 'var/log')).map((path) =>
          readFileSync(join(world.node(node).root, 'var/log', path), 'utf8'),
        ),
      ]);
      expect(secretsIn([ended.stdout, ended.stderr, ...logs].join('\n'), lines)).toEqual([]);
      expect(ended.stdout).toMatch(/^The control plane of kubernetes is running: .*36 API objects applied\n/);
      expect(ended.stderr).not.toMatch(/^(ConfigMap|Node) \S+ (created|changed)$/m);
      expect(ended.stdout).toContain('bootstrap nodes add w1=ADDRESS --role worker');
      for (const node of NODES) expect(ended.stderr).toMatch(new RegExp(`^${node} +✓ revision 1 is healthy`, 'm'));
    });

    test('have exactly the rendered files, twelve pods, and the API objects of the cluster', async () => {
      const world = given();
      for (const node of NODES) {
        const { root } = world.node(node);
        const rendered = join(world.dir, 'nodes', node);
        const onNode = snapshot(root);
        for (const [path, state] of Object.entries(snapshot(rendered)))
          expect(onNode[path], `${node} ${path}`).toBe(state);
        expect(
          Object.keys(onNode)
            .filter((path) => path.startsWith('etc/kubernetes/'))
            .sort(),
        ).toEqual(filesOf(rendered).filter((path) => path.startsWith('etc/kubernetes/')));
        for (const path of Object.keys(onNode).filter((each) => /\.key$|admin\.conf$/.test(each)))
          expect(modeOf(join(root, path)), path).toBe('600');
        expect(modeOf(join(root, 'var/lib/bootstrap'))).toBe('700');
        expect(existsSync(join(root, LOCK))).toBe(false);
        expect(existsSync(join(root, 'var/lib/bootstrap/transaction'))).toBe(false);
        for (const pod of PODS) expect(world.node(node).pods()[pod], pod).toMatchObject({ running: true, starts: 1 });
        expect(alive(world, node).systemctl.join('\n')).toMatch(/enable kubelet\.service\n(re)?start kubelet/);
      }
      expect(await readyPods(world)).toEqual(PODS.flatMap((pod) => NODES.map((node) => `${pod}-${node}`)).sort());
      const api = world.api();
      for (const path of [
        '/api/v1/namespaces/kube-system/configmaps/kubeadm-config',
        '/api/v1/namespaces/kube-system/configmaps/kubelet-config',
        '/api/v1/namespaces/kube-public/configmaps/cluster-info',
        '/apis/apps/v1/namespaces/kube-system/deployments/coredns',
        '/apis/apps/v1/namespaces/kube-system/daemonsets/kube-proxy',
        '/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/kubeadm:cluster-admins',
        '/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/kubeadm:apiserver-kubelet-client',
      ])
        expect((await api.request(path)).status, path).toBe(200);
      // who holds admin.conf may do everything from now on
      expect((await world.api('cp2', 'admin.conf').request('/api/v1/nodes')).status).toBe(200);
      for (const node of NODES) {
        const { body } = await api.request(`/api/v1/nodes/${node}`);
        expect(mapAt(body, 'metadata', 'labels')).toHaveProperty(['node-role.kubernetes.io/control-plane']);
        expect(listAt(body, 'spec', 'taints').map((taint) => textAt(taint, 'key'))).toContain(
          'node-role.kubernetes.io/control-plane',
        );
      }
    });

    test('a second apply changes nothing', () => {
      const world = given();
      const before = kept((_, node) => [marks(world, node), alive(world, node).pods]);
      // nobody needs to be asked about nothing
      const second = run(world.dir, ['apply'], { status: 0 });
      expect(second).toMatchObject({
        stdout: 'nothing to do: 3 control-plane nodes match the cluster file\n',
        stderr: '',
      });
      expect(kept((_, node) => [marks(world, node), alive(world, node).pods])).toEqual(before);
      const status = run(world.dir, ['status'], { status: 0 }).stdout;
      expect(status).toMatch(/\nNo problems found\.\n$/);
      expect(status).toMatch(/^etcd {2}3 of 3 members healthy, 2 needed: one may fail; database \d/m);
      expect(status.match(/ok \(leader\)/g)).toHaveLength(1);
    });

    test('can write etcd snapshots to a file or to stdout, and each one is verified by restoring it', () => {
      const world = given();
      const snapshots = join(world.dir, 'snapshots');
      const saved = parsed(run(world.dir, ['etcd', 'snapshot', '-o', 'json'], { status: 0 }));
      expect(saved).toMatchObject({ cluster: 'kubernetes', proven: true, why: null });
      const [file, keys] = [textAt(saved, 'file'), Number(at(saved, 'keys'))];
      expect(keys).toBeGreaterThan(40);
      expect(modeOf(file)).toBe('600');
      const sha256 = (content: Buffer) => createHash('sha256').update(content).digest('hex');
      expect(sha256(readFileSync(file))).toBe(textAt(saved, 'sha256'));
      const { file: _, ...note } = saved as Record<string, unknown>;
      expect(JSON.parse(readFileSync(file.replace(/db$/, 'json'), 'utf8'))).toEqual(note);
      for (const node of NODES)
        expect(filesOf(join(world.node(node).root, STATE)).filter((path) => path.startsWith('snapshots'))).toEqual([]);

      rmSync(snapshots, { recursive: true });
      const { status, stdout, stderr } = spawnSync(process.execPath, [BOOTSTRAP, 'etcd', 'snapshot', '--out', '-'], {
        cwd: world.dir,
        maxBuffer: 2 ** 28,
      });
      expect(status, stderr.toString()).toBe(0);
      const [left = '', ...others] = readdirSync(snapshots).filter((name) => !name.startsWith('.'));
      expect(others).toEqual([]);
      expect(JSON.parse(readFileSync(join(snapshots, left), 'utf8'))).toMatchObject({ sha256: sha256(stdout) });
    });

    test('are defragmented with the etcd leader last', () => {
      const world = given();
      const members = () =>
        listAt({ all: parsed(run(world.dir, ['etcd', 'members', '-o', 'json'], { status: 0 })) }, 'all');
      const leader = members().find((member) => at(member, 'leader'));
      const planned = run(world.dir, ['etcd', 'defrag', '--dry-run'], { status: 0 });
      expect(planned.stdout).toMatch(/^(cp\d: would release about .*\n){3}$/);
      const { stdout, stderr } = run(world.dir, ['etcd', 'defrag', '--yes'], { status: 0 });
      expect(stdout).toMatch(new RegExp(`^cp\\d, cp\\d, ${textAt(leader, 'name')}: .* released\n$`));
      expect(stderr).toMatch(new RegExp(`^${textAt(leader, 'name')} +etcd leadership transferred to cp\\d$`, 'm'));
      expect(members().map((member) => at(member, 'healthy'))).toEqual([true, true, true]);
      expect(run(world.dir, ['etcd', 'alarms'], { status: 0 }).stdout).toBe('no member has raised an alarm\n');
    });

    test('change one at a time, the etcd leader last, and only in the affected pod', async () => {
      const world = given();
      world.clusterFile({ apiServer: { extraArgs: { 'audit-log-maxage': 30 } } });
      const before = kept(alive);

      const changed: string[] = [];
      let fewest = 3;
      const pid = (node: string) => alive(world, node).pods['kube-apiserver'] ?? 0;
      const applying = begin(world.dir, ['apply', '--yes']);
      while (applying.isRunning()) {
        const now = NODES.map(pid);
        fewest = Math.min(fewest, now.filter((each) => each > 0).length);
        for (const [i, node] of NODES.entries())
          if (now[i] !== before[i]?.pods['kube-apiserver'] && !changed.includes(node)) changed.push(node);
        await delay(50);
      }
      const ended = await applying.ended;
      expect(ended.status, ended.stderr).toBe(0);
      expect(ended.stderr).toMatch(/^order {4}one at a time: cp\d, cp\d, cp\d \(etcd leader last\)$/m);
      expect(ended.stderr).toContain('kube-apiserver restarts: --audit-log-maxage=30 is new');
      expect(ended.stderr).toContain('3 members, 2 needed, 3 healthy, none restarts');
      const order = /^One at a time: (.*)$/m.exec(ended.stderr)?.[1]?.split(', ') ?? [];
      expect([...order].sort()).toEqual(NODES);
      expect(ended.stdout).toBe('cp1, cp2 and cp3 are at revision 2; 1 API object applied\n');
      expect(changed).toEqual(order);
      expect(fewest).toBeGreaterThanOrEqual(2);
      for (const [i, node] of NODES.entries()) {
        const { 'kube-apiserver': old, ...others } = before[i]?.pods ?? {};
        const { 'kube-apiserver': now, ...same } = alive(world, node).pods;
        expect(same).toEqual(others);
        expect(now).not.toBe(old);
        expect(world.node(node).manifests()['kube-apiserver.yaml']).toContain('--audit-log-maxage=30');
        expect(world.node(node).pods()['kube-apiserver']).toMatchObject({ running: true, starts: 2 });
      }
    });

    test('change separately with --node, and the others are shown as pending', () => {
      const world = given();
      world.clusterFile({ apiServer: { extraArgs: { 'audit-log-maxage': 30 } }, scheduler: { extraArgs: { v: 3 } } });
      const before = kept(alive);
      const applied = run(world.dir, ['apply', '--yes', '--node', 'cp2', '-o', 'json'], { status: 0 });
      expect(listAt(parsed(applied), 'nodes')).toEqual([{ node: 'cp2', revision: 3, changed: true }]);
      expect([alive(world, 'cp1'), alive(world, 'cp3')].map(({ pods }) => pods)).toEqual([
        before[0]?.pods,
        before[2]?.pods,
      ]);
      expect(alive(world, 'cp2').pods['kube-scheduler']).not.toBe(before[1]?.pods['kube-scheduler']);
      const status = run(world.dir, ['status'], { status: 2 }).stdout;
      expect(status).toContain('cp1 and cp3: the cluster file has changes that are not applied');
    });

    test('get the name of a new endpoint before clients are switched to it', () => {
      const world = given();
      const before = readFileSync(join(world.dir, 'cluster.yaml'));
      world.clusterFile({ controlPlaneEndpoint: `127.0.0.2:${world.endpointPort}` });
      const { stderr } = run(world.dir, ['plan', '--node', 'cp2'], { status: 76 });
      expect(stderr).toContain(
        'clients would connect to 127.0.0.2, but the certificate of cp1, cp3 is not valid for that name',
      );
      expect(stderr).toContain('leave --node out');
      writeFileSync(join(world.dir, 'cluster.yaml'), before);
    });

    test('roll back to their own previous revisions', () => {
      const world = given();
      const before = kept(alive);
      const back = run(world.dir, ['rollback', '--yes', '--node', 'cp2'], { status: 0 });
      expect(back.stdout).toBe('cp2 rolled back to revision 2\n');
      expect(back.stderr).toContain('kube-scheduler restarts: --v=3 is removed');
      expect(back.stderr).toMatch(/cluster\.yaml is unchanged: `bootstrap plan` shows/);
      const after = kept(alive);
      expect([after[0]?.pods, after[2]?.pods]).toEqual([before[0]?.pods, before[2]?.pods]);
      expect(world.node('cp2').manifests()['kube-scheduler.yaml']).not.toContain('--v=3');
      expect(world.node('cp2').pods()['kube-scheduler']?.running).toBe(true);
    });

    test('can all be restored from a snapshot, even if the command is interrupted and run again', async () => {
      const world = given();
      const api = world.api();
      const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps';
      const make = async (name: string) => {
        // the one before has ended while the last command ran
        api.reconnect();
        const body = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name, namespace: 'default' }, data: {} };
        expect((await api.request(CONFIG_MAPS, { method: 'POST', body })).status).toBe(201);
      };
      const statusOf = async (name: string) => (await api.request(`${CONFIG_MAPS}/${name}`)).status;
      await make('before');
      run(world.dir, ['etcd', 'snapshot', '--out', 'saved.db'], { status: 0 });
      await make('after');

      const keeps = (node: string) =>
        readdirSync(join(world.node(node).root, 'var/lib/etcd')).find((name) => /^member\./.test(name));
      const first = begin(world.dir, ['etcd', 'restore', 'saved.db', '--yes']);
      while (first.isRunning() && !NODES.some(keeps)) await delay(5);
      first.signal('SIGKILL');
      expect((await first.ended).status, first.said()).toBe(null);
      const { stdout, stderr } = run(world.dir, ['etcd', 'restore', 'saved.db', '--yes'], { status: 0 });
      expect(stderr).toMatch(/^resuming the restore of \S+$/m);
      for (const node of NODES) expect(stdout).toContain(`\n  ${node}  /var/lib/etcd/${keeps(node)}`);
      api.reconnect();
      expect([await statusOf('before'), await statusOf('after')]).toEqual([200, 404]);
      const output = run(world.dir, ['status'], { status: 2 }).stdout;
      expect(output).toContain('3 of 3 members healthy');
      // they have been taken back to what the cluster file does not say any more
      expect(output).toMatch(/\n3 problems\nwarning +cp1, cp2 and cp3: .* not applied\n/);
    });

    test('have no quorum if the etcd manifest is deleted on two of them, and the command that status suggests restores it', async () => {
      const world = given();
      world.clusterFile({ apiServer: { extraArgs: { 'audit-log-maxage': 30 } } });
      const lost = ['cp1', 'cp3'];
      for (const name of lost) {
        const { root } = world.node(name);
        renameSync(join(root, 'etc/kubernetes/manifests/etcd.yaml'), join(root, 'etcd.yaml'));
      }
      await eventually('both have ended', () => !lost.some((name) => world.node(name).pods()['etcd']?.running));
      const output = run(world.dir, ['status'], { status: 2 }).stdout.replaceAll(/\s+/g, ' ');
      expect(output).toMatch(/error cp1.*etcd\.yaml \(is missing\).* - etcd: quorum lost/);
      expect(output).toContain('what to do: `bootstrap apply` restores the files');
      run(world.dir, ['apply', '--yes'], { status: 0 });
      expect(run(world.dir, ['status'], { status: 0 }).stdout).toMatch(/\nNo problems found\.\n$/);
    });

    test('are reported if one of them is unreachable, and nothing is changed until all selected nodes are reachable', async () => {
      const world = given();
      await world.node('cp3').kill();
      const status = parsed(run(world.dir, ['status', '-o', 'json'], { status: 2 }));
      const nodes = listAt(status, 'nodes');
      expect(nodes.map((node) => at(node, 'reachable'))).toEqual([true, true, false]);
      expect(textAt(nodes[2], 'unreachable')).toMatch(
        /^cannot connect to \S+: connect to host 127\.0\.0\.1 port \d+: Connection refused$/,
      );
      expect(at(status, 'etcd', 'healthyVoters')).toBe(2);
      expect(at(status, 'etcd', 'mayFail')).toBe(0);
      const [worst] = listAt(status, 'problems');
      expect([textAt(worst, 'node'), textAt(worst, 'code')]).toEqual(['cp3', 'unreachable']);
      expect(textAt(worst, 'hint')).toMatch(/^check that sshd is running/);
      const before = ['cp1', 'cp2'].map((node) => alive(world, node).pods);
      const refused = run(world.dir, ['apply', '--yes'], { status: 69 });
      expect(refused.stderr).toContain('error: cp3: cannot connect to');
      expect(['cp1', 'cp2'].map((node) => alive(world, node).pods)).toEqual(before);
    });
  },
);
