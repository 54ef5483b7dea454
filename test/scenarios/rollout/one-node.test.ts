import { chmodSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { alive, marks, parsed, run, servedNames, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { at, type JsonMap, listAt, textAt } from '../../world/json.ts';

// @module-tag slow: 80 s
const POLICY = '/etc/example/policy.txt';
const SCHEDULER = '/etc/kubernetes/manifests/kube-scheduler.yaml';

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'one control-plane node',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const file = (path: string) => join(given().node('cp1').root, path);
    const apply = (...args: readonly string[]) => run(given().dir, ['apply', '--yes', ...args], { status: 0 });
    const refused = (args: readonly string[], status: number) => run(given().dir, args, { status }).stderr;
    /** The cluster file from now on. */
    let spec: JsonMap = {};
    const say = (more: JsonMap) => {
      spec = { ...spec, ...more };
      given().clusterFile(spec);
    };

    /** The environment of a command that runs on the machine itself. */
    const onMachine = () => {
      const { root } = given().node('cp1');
      return {
        BOOTSTRAP_NODE_ROOT: root,
        WORLD_MACHINE: join(dirname(dirname(root)), 'machines', 'cp1'),
        PATH: `${new URL('../../world/bin', import.meta.url).pathname}:${process.env['PATH'] ?? ''}`,
      };
    };

    test('can be created from the machine itself and over ssh', () => {
      const world = given();
      const { root } = world.node('cp1');
      say({ nodes: { cp1: { transport: 'local', ssh: null } } });
      const env = onMachine();
      const asked = run(world.dir, ['apply', '--yes'], { env, status: 64 });
      expect(asked.stderr).toContain('cp1 is this machine (transport: local in the cluster file)');
      expect(existsSync(join(root, 'var/lib/bootstrap'))).toBe(false);
      const trusting = { ...env, BOOTSTRAP_TRUST_CLUSTER_FILE: '1' };
      const quiet = run(world.dir, ['apply', '--yes', '--quiet'], { env: trusting, status: 0 });
      expect(quiet.stdout).toBe('cp1 is at revision 1; 34 API objects applied\n');
      expect(quiet.stderr).not.toContain('+ 41 files');
      say({ nodes: {} });
      expect(apply().stdout).toBe('nothing to do: 1 control-plane node matches the cluster file\n');
    });

    test('restarts nothing when it gets a file that no process reads', () => {
      const world = given();
      const before = alive(world, 'cp1');
      say({ files: [{ path: POLICY, content: 'one\n', mode: '0640' }] });
      expect(refused(['apply'], 64)).toMatch(/error: this must be confirmed.*\n {2}.*--yes\n$/);
      const { stdout, stderr } = apply();
      expect(stderr).toContain(`cp1  revision 1 → new\n  + ${POLICY}\n  nothing restarts\n`);
      expect(stdout).toBe('cp1 is at revision 2\n');
      expect(world.node('cp1').read(POLICY)).toBe('one\n');
      expect(marks(world, 'cp1')[POLICY]).toMatch(/^100640 /);

      say({ files: [{ path: POLICY, content: 'two\n', mode: '0640' }] });
      expect(apply().stderr).toMatch(/~ \S+policy\.txt\n\s+@@ .*\n\s+-one\n\s+\+two\n/);
      expect(world.node('cp1').read(POLICY)).toBe('two\n');
      expect(alive(world, 'cp1')).toEqual(before);
    });

    test('applies exactly a saved plan, once, and only if nothing has changed since', () => {
      const world = given();
      say({ files: [] });
      const out = (name: string) => join(world.dir, name);
      expect(run(world.dir, ['plan', '--out', 'plan.json'], { status: 2 }).stdout).toContain(`  - ${POLICY}`);
      run(world.dir, ['plan', '-q', '--out', 'early.json'], { status: 2 });

      writeFileSync(file(POLICY), 'by hand\n');
      expect(refused(['apply', 'plan.json'], 76)).toMatch(
        /error: the plan in plan\.json is out of date:\n {2}cp1: its files or its revision have changed: \/etc\/example\/policy\.txt\n {2}.*bootstrap plan/,
      );
      expect(refused(['apply', 'plan.json', '--dry-run'], 76)).toContain('the plan in plan.json is out of date');
      writeFileSync(file(POLICY), 'two\n');
      expect(run(world.dir, ['apply', 'plan.json', '--dry-run'], { status: 2 }).stdout).toContain(`  - ${POLICY}`);
      say({ files: [{ path: POLICY, content: 'three\n' }] });
      expect(refused(['apply', 'plan.json'], 76)).toMatch(
        /cp1: the desired files have changed, with the cluster file: \/etc\/ex/,
      );
      say({ files: [], apiServer: { certSANs: ['127.0.0.1', 'other.example.com'] } });
      expect(refused(['apply', 'plan.json'], 76)).toMatch(/the plan is out of date: \S*apiserver\S* would be reissued/);
      say({ apiServer: { certSANs: ['127.0.0.1'] } });

      // who hands in a plan has decided
      expect(run(world.dir, ['apply', 'plan.json'], { status: 0 }).stdout).toBe('cp1 is at revision 4\n');
      expect(world.node('cp1').read(POLICY)).toBeUndefined();
      expect(refused(['apply', 'early.json'], 76)).toContain('cp1: its files or its revision have changed');

      expect(refused(['apply', 'none.json'], 64)).toContain('none.json: file not found');
      const savedPlan = readFileSync(out('early.json'), 'utf8');
      for (const [broken, why] of [
        [savedPlan.slice(0, 300), 'is not JSON'],
        ['{"kind":"Pod"}', 'is not a plan of bootstrap'],
        [savedPlan.replace(/"nodes": \[/, '"nodes": 1, "x": ['), 'is damaged at /nodes'],
      ] as const) {
        writeFileSync(out('broken.json'), broken);
        expect(refused(['apply', 'broken.json'], 64)).toContain(why);
      }
    });

    test('serves a certificate with a new name without a restart', async () => {
      const world = given();
      const before = alive(world, 'cp1');
      say({ apiServer: { certSANs: ['127.0.0.1', 'api.example.com'] } });
      expect(refused(['plan', '--out', 'keys.json'], 76)).toMatch(
        /1 certificate or key must be issued first, so this plan/,
      );
      const plan = run(world.dir, ['plan'], { status: 2 });
      expect(plan.stdout).toContain('~ /etc/kubernetes/pki/apiserver.crt  names +api.example.com\n');
      expect(plan.stdout).toContain('nothing restarts: 2 files reloaded by their readers');
      expect(await servedNames(world)).not.toContain('api.example.com');
      apply();
      expect(await servedNames(world)).toContain('api.example.com');
      expect(alive(world, 'cp1')).toEqual(before);
    });

    test('restarts the kubelet for files that the kubelet reads, and no pod', () => {
      const world = given();
      const before = alive(world, 'cp1');
      say({ kubelet: { config: { maxPods: 99 } } });
      const json = parsed(run(world.dir, ['plan', '-o', 'json'], { status: 2 }));
      const [node] = listAt(json, 'nodes');
      expect(at(node, 'kubelet', 'action')).toBe('restart');
      expect(at(node, 'pods')).toEqual([]);
      expect(listAt(node, 'files').map((each) => textAt(each, 'path'))).toEqual(['/var/lib/kubelet/config.yaml']);
      expect(textAt(node, 'files', 0, 'diff')).toContain('+maxPods: 99');
      apply();
      const after = alive(world, 'cp1');
      expect(after.pods).toEqual(before.pods);
      expect(after.systemctl.slice(before.systemctl.length)).toEqual(['restart kubelet.service']);
    });

    test('restarts only the pod whose flag has changed', () => {
      const world = given();
      const { pods: before, systemctl } = alive(world, 'cp1');
      say({ scheduler: { extraArgs: { v: 3 } } });
      const applied = apply();
      expect(applied.stderr).toMatch(/\n\s+\+ {4}- --v=3\n/);
      expect(applied.stderr).toContain('\n  kube-scheduler restarts: --v=3 is new\n');
      expect(applied.stderr).toMatch(/^cp1 {2}✓ revision 7 is healthy/m);
      const { 'kube-scheduler': old, ...others } = before;
      const after = alive(world, 'cp1');
      expect(after.pods).toEqual({ ...others, 'kube-scheduler': after.pods['kube-scheduler'] });
      expect(after.pods['kube-scheduler']).not.toBe(old);
      expect(after.systemctl).toEqual(systemctl);
    });

    test('is restored after manual changes, and unmanaged files are kept', () => {
      const world = given();
      const stray = '/etc/kubernetes/manifests/notes.txt';
      const before = alive(world, 'cp1').pods;
      chmodSync(file('/etc/kubernetes/pki/sa.key'), 0o644);
      rmSync(file('/etc/kubernetes/pki/front-proxy-ca.crt'));
      writeFileSync(file('/etc/kubernetes/pki/etcd/ca.crt'), 'not a certificate\n');
      writeFileSync(file(stray), 'to do: everything\n');

      const plan = run(world.dir, ['plan'], { status: 2 }).stdout;
      const flat = plan.replace(/\n {4}(?=\S)/g, ' ');
      expect(flat).toContain(
        '! changed since revision 7: /etc/kubernetes/pki/sa.key mode 0644 instead of 0600; apply restores it\n',
      );
      expect(flat).toContain('/etc/kubernetes/pki/front-proxy-ca.crt is missing; apply restores it\n');
      expect(flat).toContain('/etc/kubernetes/pki/etcd/ca.crt has different content; apply restores it\n');
      expect(flat).toContain(`! the kubelet runs ${stray}, which was not installed by bootstrap\n`);
      const status = parsed(run(world.dir, ['status', '-o', 'json'], { status: 2 }));
      expect(listAt(status, 'nodes', 0, 'drift')).toHaveLength(3);
      expect(at(status, 'nodes', 0, 'strays')).toEqual([stray]);
      expect(new Set(listAt(status, 'problems').map((each) => textAt(each, 'code')))).toEqual(
        new Set(['drift', 'stray']),
      );

      apply();
      expect(marks(world, 'cp1')['/etc/kubernetes/pki/sa.key']).toMatch(/^100600 /);
      expect(world.node('cp1').read('/etc/kubernetes/pki/etcd/ca.crt')).toBe(
        readFileSync(join(world.dir, 'nodes/cp1/etc/kubernetes/pki/etcd/ca.crt'), 'utf8'),
      );
      expect(alive(world, 'cp1').pods).toEqual(before);
      expect(world.node('cp1').read(stray)).toBe('to do: everything\n');
      // it is reported as long as it exists
      const again = apply();
      expect(again.stdout).toBe('nothing to do: 1 control-plane node matches the cluster file\n');
      expect(again.stderr).toBe(`warning: cp1: the kubelet runs ${stray}, which was not installed by bootstrap\n`);
      rmSync(file(stray));
    });

    test('keeps five revisions and can roll back to each of them, with health checks, but to no other', () => {
      const world = given();
      const revisions = () =>
        /revisions on cp1: (.*)/.exec(refused(['rollback', '--yes', '--to', '99'], 76))?.[1]?.split(', ');
      expect(revisions()).toEqual(['4', '5', '6', '7', '8 (current)']);
      const before = alive(world, 'cp1').pods;
      // the one before differs in nothing: it was 8 that put back what somebody had changed
      const dry = run(world.dir, ['rollback', '--dry-run'], { status: 2 });
      expect(dry.stdout).toContain('kube-scheduler restarts: --v=3 is removed');
      expect(alive(world, 'cp1').pods).toEqual(before);
      expect(refused(['rollback'], 64)).toContain('--yes');

      const back = run(world.dir, ['rollback', '--yes'], { status: 0 });
      expect(back.stdout).toBe('cp1 rolled back to revision 6\n');
      expect(world.node('cp1').read(SCHEDULER)).not.toContain('--v=3');
      // and to any that is kept
      expect(run(world.dir, ['rollback', '--yes', '--to', '5'], { status: 0 }).stdout).toBe(
        'cp1 rolled back to revision 5\n',
      );
      expect(world.node('cp1').read('/var/lib/kubelet/config.yaml')).not.toContain('maxPods');
      expect(refused(['rollback', '--to', 'last'], 64)).toContain('--to last: is not a revision number');
      expect(refused(['rollback', '--yes', '--node', 'cp9'], 64)).toMatch(/cp9/);

      apply('-q');
      expect(world.node('cp1').read(SCHEDULER)).toContain('--v=3');
      expect(run(world.dir, ['status'], { status: 0 }).stdout).toMatch(/\nNo problems found\.\n$/);
    });

    test('renews only its certificates with a timer on the machine itself, even if templates have changed', () => {
      const world = given();
      const template = join(world.dir, 'templates/manifests/kube-scheduler.yaml.hbs');
      mkdirSync(dirname(template), { recursive: true });
      const builtin = readFileSync(
        new URL('../../../templates/manifests/kube-scheduler.yaml.hbs', import.meta.url),
        'utf8',
      );
      writeFileSync(template, builtin.replace('--leader-elect=true', '--leader-elect=true\n    - --profiling=false'));
      say({ nodes: { cp1: { transport: 'local', ssh: null } } });
      const before = { pods: alive(world, 'cp1').pods, scheduler: world.node('cp1').read(SCHEDULER) };
      const certificate = () => world.node('cp1').read('/etc/kubernetes/pki/apiserver.crt');
      const old = certificate();
      const renewal = run(world.dir, ['certs', 'renew', '--apply', '--yes'], { env: onMachine(), status: 0 });
      expect(renewal.stderr).toContain('other changes for cp1 are pending');
      expect(certificate()).not.toBe(old);
      expect({ pods: alive(world, 'cp1').pods, scheduler: world.node('cp1').read(SCHEDULER) }).toEqual(before);
      say({ nodes: {} });
      expect(apply().stderr).toContain('kube-scheduler restarts: --profiling=false is new');
      rmSync(dirname(dirname(template)), { recursive: true });
      apply();
    });

    test('has no pending changes after a renewal', () => {
      const { dir } = given();
      run(dir, ['certs', 'renew', '--apply', '--yes'], { status: 0 });
      expect(run(dir, ['status'], { status: 0 }).stdout).toContain('No problems found');
    });

    test('creates and deletes tokens for joining workers', async () => {
      const world = given();
      const created = run(world.dir, ['token', 'create', '--ttl', '2h', '--description', 'for w1'], { status: 0 });
      const command =
        /^kubeadm join (\S+) --token (([a-z0-9]{6})\.([a-z0-9]{16})) --discovery-token-ca-cert-hash (sha256:[0-9a-f]{64})\n$/;
      const [, endpoint, token = '', id = '', secret = '', hash] = command.exec(created.stdout) ?? [];
      expect(endpoint).toBe(`localhost:${world.endpointPort}`);
      expect(hash).toBeDefined();
      const path = `/api/v1/namespaces/kube-system/secrets/bootstrap-token-${id}`;
      const { body } = await world.api('cp1').request(path);
      const data = (key: string) => Buffer.from(textAt(body, 'data', key), 'base64').toString();
      expect(textAt(body, 'type')).toBe('bootstrap.kubernetes.io/token');
      expect([data('token-id'), data('token-secret'), data('description')]).toEqual([id, secret, 'for w1']);
      const hours = (Date.parse(data('expiration')) - Date.now()) / 3_600_000;
      expect(hours).toBeGreaterThan(1.9);
      expect(hours).toBeLessThanOrEqual(2);

      const list = run(world.dir, ['token', 'list'], { status: 0 }).stdout;
      expect(list).toContain(id);
      expect(list).toContain('for w1');
      const output = [list, world.node('cp1').sshd.log(), world.node('cp1').kubeletLog(), created.stderr].join('\n');
      expect(output).not.toContain(secret);
      expect(run(world.dir, ['token', 'delete', token], { status: 0 }).stdout).toBe(
        `deleted the bootstrap token ${id}\n`,
      );
      expect((await world.api('cp1').request(path)).status).toBe(404);
      expect(refused(['token', 'delete', id], 1)).toContain(id);
    });
  },
);
