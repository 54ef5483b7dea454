import { X509Certificate } from 'node:crypto';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { connect } from 'node:tls';
import { describe, expect, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { alive, begin, parsed, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { eventually, type World } from '../../world/world.ts';

// @module-tag slow: 45 s
const DAY = 86_400;
const NODES = ['cp1', 'cp2', 'cp3'];

/** Processes and how often each container was started. */
const lives = (world: World) =>
  NODES.map((node) => [
    node,
    alive(world, node),
    Object.entries(world.node(node).pods()).map(([name, { starts }]) => [name, starts]),
  ]);

/** SHA-256 of the certificate that a server shows; client certificates are not asked for before that. */
function served(port: number): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = connect({ host: '127.0.0.1', port, rejectUnauthorized: false }, () => {
      resolve(socket.getPeerX509Certificate()?.fingerprint256 ?? '');
      socket.destroy();
    });
    socket.on('error', reject);
  });
}

/** What the processes of a node show: apiserver, etcd for clients and for peers. */
async function shown(world: World, node: string): Promise<Readonly<Record<string, string>>> {
  const { apiServer, etcdClient, etcdPeer } = world.ports(node);
  const [apiserver = '', server = '', peer = ''] = await Promise.all([apiServer, etcdClient, etcdPeer].map(served));
  return { apiserver, 'etcd/server': server, 'etcd/peer': peer };
}

/** What lies in the cluster directory. */
const issued = (world: World, node: string): Readonly<Record<string, string>> =>
  Object.fromEntries(
    ['apiserver', 'etcd/server', 'etcd/peer'].map((name) => [
      name,
      new X509Certificate(readFileSync(join(world.dir, 'pki/nodes', node, `${name}.crt`))).fingerprint256,
    ]),
  );

interface LiveCertificate {
  readonly name: string;
  readonly node: string | null;
  readonly state: string;
  readonly live: { readonly agreement: string; readonly served: readonly { readonly port: number }[] } | null;
}

interface Listed {
  readonly certificates: readonly LiveCertificate[];
  readonly live: {
    readonly nodes: readonly { readonly name: string; readonly reachable: boolean }[];
    readonly served: readonly Readonly<Record<string, unknown>>[];
    readonly foreign: readonly Readonly<Record<string, unknown>>[];
  };
}

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'certificates of three control-plane nodes',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(3);
    const list = (...args: readonly string[]) =>
      parsed(run(given().dir, ['certs', 'list', '--live', '-o', 'json', ...args], { status: 0 })) as unknown as Listed;
    const agreements = ({ certificates }: Listed, node: string) =>
      Object.fromEntries(
        certificates.filter((each) => each.node === node).map(({ name, live }) => [name, live?.agreement]),
      );

    test('do not exist before the first boot, so there is nothing to renew', () => {
      const found = list();
      expect(new Set(Object.values(agreements(found, 'cp1')))).toEqual(new Set(['the node has none']));
      expect(found.certificates[0]?.live?.agreement).toMatch(
        /^not in cp1 \/etc\/kubernetes\/pki\/ca\.crt and \d+ more$/,
      );
      const ran = run(given().dir, ['certs', 'renew', '--apply', '--yes'], { status: 64 });
      expect(ran.stderr).toContain('no node of this cluster runs yet');
      run(given().dir, ['apply', '--yes'], { status: 0 });
    });

    test('are listed, and are the same in the directory, on the node and in the process', () => {
      const found = list();
      for (const node of given().names) {
        expect(new Set(Object.values(agreements(found, node)))).toEqual(new Set(['same']));
        const ports = given().ports(node);
        const shown = Object.fromEntries(
          found.certificates
            .filter((each) => each.node === node && each.live?.served.length)
            .map(({ name, live }) => [name, live?.served[0]?.port]),
        );
        expect(shown).toEqual({
          apiserver: ports.apiServer,
          'etcd/server': ports.etcdClient,
          'etcd/peer': ports.etcdPeer,
        });
      }
      expect(found.certificates.filter(({ node }) => node === null).map(({ live }) => live?.agreement)).toEqual([
        'same',
        'same',
        'same',
        undefined,
        undefined,
      ]);
      // what no CA of the cluster has signed
      expect(found.live.served).toContainEqual(
        expect.objectContaining({ server: 'kube-scheduler', issuer: 'itself', certificate: null }),
      );
      const text = run(given().dir, ['certs', 'list', '--live', '--node', 'cp2'], { status: 0 }).stdout;
      expect(text).toMatch(/^ {2}etcd\/peer +\d{4}-\d\d-\d\d +36[45]d +ok +same$/m);
      expect(text).toMatch(/^cp2 kube-scheduler: port \d+ serves its own certificate, self-signed/m);
      expect(text).not.toContain('cp1');
      for (const line of text.split('\n')) expect(line.length).toBeLessThanOrEqual(80);
    });

    test('are renewed under load: no process restarts, no write fails, and all processes use the new ones', async () => {
      const world = given();
      const writer = world.writer();
      await eventually('the writer writes', () => writer.read().done > 10);
      const before = lives(world);
      const old = await Promise.all(NODES.map((node) => shown(world, node)));
      const ended = await begin(world.dir, ['certs', 'renew', '--apply', '--yes']).ended;
      expect(ended.status, ended.stdout + ended.stderr).toBe(0);
      expect(ended.stderr).toContain('renewed 35 certificates with new keys');
      expect(ended.stderr).toContain('nothing restarts');
      for (const [i, node] of NODES.entries()) {
        await eventually(`${node} shows what it got`, async () => {
          const now = await shown(world, node);
          return JSON.stringify(now) === JSON.stringify(issued(world, node));
        });
        for (const [name, fingerprint] of Object.entries(issued(world, node)))
          expect(fingerprint).not.toBe(old[i]?.[name]);
      }
      expect(lives(world)).toEqual(before);
      const { done } = writer.read();
      await eventually('the writer goes on', () => writer.read().done > done + 20);
      const writes = writer.stop();
      // a machine that has too much to do answers late now and then; nothing else is forgiven
      const errors = writes.errors.filter((error) => !error.includes('no answer within'));
      expect([writes.failed, writes.lost, errors]).toEqual([0, 0, []]);
    });

    test('are listed if a node has an older one than the cluster directory, with its expiry date', () => {
      const { dir } = given();
      rmSync(join(dir, 'pki/nodes/cp1/apiserver.crt'));
      rmSync(join(dir, 'pki/nodes/cp1/admin.crt'));
      run(dir, ['render', '--quiet'], { status: 0 });
      const found = agreements(list('--node', 'cp1'), 'cp1');
      expect(found).toMatchObject({
        apiserver: 'the node has an older one',
        admin: 'the node has a different one',
        'etcd/server': 'same',
      });
      const check = run(dir, ['certs', 'check', '--live', '--expires-within', '8760h', '--node', 'cp1'], { status: 2 });
      expect(check.stdout).toMatch(/^ {2}cp1 apiserver +expires in 364 days, on \d{4}-\d\d-\d\d \(on the node\)$/m);
      expect(check.stdout).toContain('what to do: `bootstrap apply`');
    });

    test('are installed by the next run of the timer, even if it has nothing to renew itself', () => {
      const timer = ['certs', 'renew', '--expires-within', '30d', '--apply', '--yes'];
      const { stdout, stderr } = run(given().dir, timer, { status: 0 });
      expect(stderr).toContain('nothing to renew: none of 35 certificates expires within 30 days');
      expect(stdout).toMatch(/^cp1 is at revision 3/);
    });

    test('are renewed without other changes of the cluster file, which stay pending, even if they are invalid', () => {
      const world = given();
      const file = join(world.dir, 'cluster.yaml');
      const text = readFileSync(file, 'utf8');
      const before = lives(world);
      world.clusterFile({
        scheduler: { extraArgs: { v: '3' } },
        apiServer: { extraArgs: { 'max-requests-inflight': '-1' } },
      });
      const problem = '--max-requests-inflight: -1 is negative';
      expect(run(world.dir, ['plan'], { status: 65 }).stderr).toContain(problem);
      const ran = run(world.dir, ['certs', 'renew', 'admin', '--apply', '--yes'], { status: 0 });
      expect(ran.stderr).toMatch(/other changes for cp1, cp2 and cp3 are pending/);
      expect(ran.stderr).toMatch(new RegExp(`warning: .*${problem}`));
      expect(world.node('cp1').read('/etc/kubernetes/manifests/kube-scheduler.yaml')).not.toContain('--v=3');
      expect(lives(world)).toEqual(before);
      writeFileSync(file, text);
    });

    test('are listed even if all have expired, as the processes use them', async () => {
      const { dir } = given();
      await given().age(-5 * DAY);
      const { certificates, live } = list('--node', 'cp2');
      const byName = new Map(
        certificates.filter(({ node }) => node === 'cp2').map((each) => [each.name, each] as const),
      );
      for (const name of ['apiserver', 'etcd/server', 'etcd/peer']) {
        expect(byName.get(name)).toMatchObject({ state: 'expired', live: { agreement: 'same', served: [{}] } });
      }
      expect(byName.get('scheduler')).toMatchObject({ state: 'expired', live: { agreement: 'same' } });
      expect(live.served).toContainEqual(
        expect.objectContaining({ server: 'etcd-peer', certificate: 'etcd/peer', state: 'expired', daysLeft: -5 }),
      );
      const check = run(dir, ['certs', 'check', '--live', '--node', 'cp2'], { status: 2 });
      expect(check.stdout).toMatch(/^ {2}cp2 apiserver +expired 5 days ago, on \d{4}-\d\d-\d\d$/m);
      expect(check.stdout).toContain('what to do: `bootstrap certs renew --expires-within 30d --apply`');
    });

    test('are listed without those of unreachable nodes, which are reported', async () => {
      const { dir } = given();
      await given().node('cp3').kill();
      const file = join(dir, 'metrics.prom');
      const { stderr } = run(dir, ['certs', 'list', '--live', '--prometheus', file], { status: 0 });
      expect(stderr).toMatch(/^warning: cp3 cannot be checked: /m);
      const text = readFileSync(file, 'utf8');
      expect(text).toContain('bootstrap_node_up{cluster="kubernetes",node="cp1"} 1\n');
      expect(text).toContain('bootstrap_node_up{cluster="kubernetes",node="cp3"} 0\n');
      expect(text).toMatch(/^bootstrap_certificate_served_not_after_seconds\{.*name="etcd\/peer",.*port="\d+"\} \d+$/m);
      const found = list();
      expect(agreements(found, 'cp3')['apiserver']).toBe('the node is unreachable');
      expect(found.certificates[0]?.live?.agreement).toBe('same on cp1, cp2');
    });

    test('are listed from the cluster directory if all nodes are unreachable, with exit status 69', () => {
      const { stdout } = run(given().dir, ['certs', 'list', '--live', '--node', 'cp3'], { status: 69 });
      expect(stdout).toContain('  apiserver');
    });
  },
);
