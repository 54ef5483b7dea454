import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { needTool } from '../../support/tools.ts';
import { begin, parsed, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { at, listAt, textAt } from '../../world/json.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 35 s
const START = 'systemctl daemon-reload && systemctl enable kubelet && systemctl start kubelet';

/** Port 1 is nobody's: whoever asks for a connection over ssh gets none. */
const NO_SSH = { nodes: Object.fromEntries(['cp1', 'cp2', 'cp3'].map((name) => [name, { ssh: { port: 1 } }])) };

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'apply --objects without SSH',
  {
    timeout: TIMEOUT_MS,
  },
  () => {
    const given = sharedWorld(3);
    const start = (...names: readonly string[]) => Promise.all(names.map((name) => given().node(name).ssh(START)));

    test('reports the error of each address after the timeout', () => {
      const world = given();
      world.clusterFile(NO_SSH);
      const { stderr, stdout } = run(world.dir, ['apply', '--objects', '--yes', '--timeout', '1s'], { status: 69 });
      expect(stdout).toBe('');
      const [first, ...rest] = stderr.slice(stderr.indexOf('error: ')).split('\n');
      expect(first).toBe('error: no apiserver of kubernetes is ready within 1 s');
      const places = [
        `localhost:${world.endpointPort}: connection refused (closed immediately)`,
        ...world.names.map((name) => `127.0.0.1:${world.ports(name).apiServer} (${name}): connection refused`),
      ];
      expect(rest.slice(0, 4)).toEqual(places.map((line) => `  ${line}`));
      expect(rest[4]).toMatch(/^ {2}this machine must be able to connect to one/);
      expect(stderr).toMatch(/^waiting for the API \(1 s left\): localhost:\d+: connection refused/m);
      // it does not wait if it only reads, or if it would need a prompt that no user can answer
      expect(run(world.dir, ['apply', '--objects', '--dry-run'], { status: 69 }).stderr).toMatch(
        /is ready\n {2}localhost/,
      );
      expect(run(world.dir, ['apply', '--objects'], { status: 64 }).stderr).toContain('this must be confirmed');
      for (const [more, what] of [
        [['plan.json'], 'a plan file'],
        [['--node', 'cp1'], '--node'],
        [['--confirm-timeout', '20m'], '--confirm-timeout'],
      ] as const) {
        const refused = run(world.dir, ['apply', '--objects', ...more], { status: 64 });
        expect(refused.stderr).toContain(`error: --objects and ${what} cannot be used together\n`);
      }
    });

    test('stops immediately if it is interrupted while waiting', async () => {
      const { dir } = given();
      const waiting = begin(dir, ['apply', '--objects', '--yes']);
      await eventually('it waits', () => waiting.said().includes('waiting for the API'));
      expect(run(dir, ['apply', '--objects', '--yes'], { status: 75 }).stderr).toContain('`bootstrap apply --objects`');
      waiting.signal('SIGINT');
      const { status, stderr } = await waiting.ended;
      expect(status).toBe(130);
      expect(stderr).toContain('stopping\n');
    });

    test('waits for the API and applies all objects; applied objects are kept after an interruption', async () => {
      const world = given();
      world.copyToNodes();
      const waiting = begin(world.dir, ['apply', '--objects', '--yes']);
      await eventually('it waits', () => waiting.said().includes('waiting for the API'));
      await start('cp1', 'cp2');
      const controlPlane = async () =>
        listAt((await world.api().request('/api/v1/nodes')).body, 'items').filter(
          (node) => at(node, 'metadata', 'labels', 'node-role.kubernetes.io/control-plane') === '',
        );
      await eventually(
        'two control-plane nodes are marked',
        async () => (await controlPlane().catch(() => [])).length === 2,
      );
      expect((await controlPlane()).map((node) => textAt(node, 'spec', 'taints', 0, 'key'))).toEqual([
        'node-role.kubernetes.io/control-plane',
        'node-role.kubernetes.io/control-plane',
      ]);
      waiting.signal('SIGINT');
      const { status, stdout, stderr } = await waiting.ended;
      expect(status, stderr).toBe(130);
      expect(stdout).toBe('');
      expect(stderr).toMatch(/^\d+ API objects to apply/m);
      expect(stderr).not.toMatch(/^objects$|ClusterRoleBinding|Node cp/m);
      expect(stderr).toMatch(/^waiting for (cp[12], )*cp3 to register$/m);
      expect(stderr).toContain('stopping\ninterrupted\n  applied objects are kept');
      const secrets = await world.api(undefined, 'admin.conf').request('/api/v1/namespaces/kube-system/secrets');
      expect(secrets.status).toBe(200);
    });

    test('fails if a control-plane node does not register in time, after applying all other objects', () => {
      const args = ['apply', '--objects', '--yes', '--timeout', '2s'];
      const { stdout, stderr } = run(given().dir, args, { status: 1 });
      expect(stdout).toBe('no API objects were changed\n');
      expect(stderr).toMatch(
        /\nerror: the node cp3 has not registered within 2 s\n {2}`journalctl -u kubelet` on the node shows the reason/,
      );
    });

    test('labels a control-plane node that registers later, and then has nothing to do', async () => {
      const world = given();
      const dry = run(world.dir, ['apply', '--objects', '--dry-run'], { status: 2 });
      expect(dry.stdout).toBe(
        'nodes    cp3: not registered yet; labels and taints are set afterwards\n\n1 control-plane node to wait for\n',
      );
      expect(parsed(run(world.dir, ['apply', '--objects', '--dry-run', '-o', 'json'], { status: 2 }))).toEqual({
        cluster: 'kubernetes',
        changes: true,
        objects: [],
        unregistered: ['cp3'],
      });
      const waiting = begin(world.dir, ['apply', '--objects', '--yes', '-o', 'json']);
      await eventually('it waits', () => waiting.said().includes('waiting for cp3 to register'));
      await start('cp3');
      const ran = await waiting.ended;
      expect(ran.status, ran.stderr).toBe(0);
      expect(parsed(ran)).toEqual({ cluster: 'kubernetes', objects: ['Node cp3'], unregistered: [] });

      const again = run(world.dir, ['apply', '--objects'], { status: 0 });
      expect(again.stdout).toBe('nothing to do: the API objects match the cluster file\n');
      expect(again.stderr).toBe('');
      const nothing = parsed(run(world.dir, ['apply', '--objects', '--dry-run', '-o', 'json'], { status: 0 }));
      expect(at(nothing, 'changes')).toBe(false);
      world.clusterFile({ ...NO_SSH, dns: { imageTag: 'v9.9.9' } });
      const changed = parsed(run(world.dir, ['apply', '--objects', '--dry-run', '-o', 'json'], { status: 2 }));
      expect(listAt(changed, 'objects').map((each) => textAt(each, 'object'))).toEqual([
        'ConfigMap kube-system/kubeadm-config',
        'Deployment kube-system/coredns',
      ]);
    });

    test('issues no certificate and writes nothing in the cluster directory', () => {
      const world = given();
      world.clusterFile({ ...NO_SSH, apiServer: { certSANs: ['127.0.0.1', 'other.example.com'] } });
      const { stderr } = run(world.dir, ['apply', '--objects', '--yes'], { status: 0 });
      expect(stderr).toMatch(/^3 certificates or keys have to be renewed first: run `boot/m);
      expect(run(world.dir, ['render', '--dry-run'], { status: 0 }).stdout).toContain('apiserver');
    });

    test('`user-data --workers` creates one file for any number of workers, and extends their token', () => {
      const { dir } = given();
      const create = (...more: readonly string[]) => {
        const args = [
          'user-data',
          '--workers',
          'pool1',
          '--set',
          'spec.kubelet.extraArgs.node-labels=pool=gpu',
          ...more,
        ];
        const ran = run(dir, [...args, '-o', 'json'], { status: 0 });
        expect(ran.stderr).toMatch(/bootstrap token \w{6}, with which machines can join/);
        return { token: at(parsed(ran), 'token'), text: readFileSync(join(dir, 'user-data/pool1.yaml'), 'utf8') };
      };
      const first = create();
      const next = create('--ttl', '30d');
      expect(next.text).toBe(first.text);
      expect(textAt(next.token, 'id')).toBe(textAt(first.token, 'id'));
      expect(textAt(next.token, 'expires') > textAt(first.token, 'expires')).toBe(true);
      expect(existsSync(join(dir, 'nodes/pool1')) || existsSync(join(dir, 'pki/nodes/pool1'))).toBe(false);

      const { hostname, write_files } = parse(first.text);
      expect(hostname).toBeUndefined();
      const payload = gunzipSync(Buffer.from(write_files.at(-1).content, 'base64')).toString();
      expect([...payload.matchAll(/^f\t.*\t(\S+)$/gm)].map(([, path]) => path)).toEqual([
        '/etc/kubernetes/pki/ca.crt',
        '/etc/kubernetes/bootstrap-kubelet.conf',
        '/etc/systemd/system/kubelet.service.d/20-bootstrap.conf',
        '/var/lib/kubelet/config.yaml',
      ]);
      expect(payload).toContain('--node-labels=pool=gpu');
      expect(payload).toContain('--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf');
      expect(payload).toMatch(new RegExp(`token: "?${textAt(first.token, 'id')}\\.`));
      expect(payload).not.toMatch(/--hostname-override|--node-ip|192\.0\.2\.1/);
    });

    test.each([
      [['--workers', 'cp1'], 'cp1: is the name of a node in the cluster file'],
      [['--workers', 'Pool_1'], 'is not a valid name for a group'],
      [['--workers', 'pool1', '--secrets', 'none'], '--workers cannot be used with --secrets none'],
      [['--workers', 'pool1', '--provider', 'nocloud'], 'nocloud needs a file for each machine'],
      [['--ttl', '1h'], '--ttl only works with --workers'],
    ])('`user-data %s` is rejected', (args, why) => {
      expect(run(given().dir, ['user-data', ...args], { status: 64 }).stderr).toContain(why);
    });
  },
);
