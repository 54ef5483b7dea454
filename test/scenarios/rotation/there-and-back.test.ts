import { X509Certificate } from 'node:crypto';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, onTestFinished, test } from 'vitest';
import { parse } from 'yaml';
import { startServing } from '../../output/serve/serving.ts';
import { emptyDir } from '../../support/cli.ts';
import { apply, done, HAS_TOOLS } from '../../support/rollout-faults.ts';
import { filesWith, now, rotate } from '../../support/rotation.ts';
import { running } from '../../support/running.ts';
import { podOf } from '../../support/serve-fixtures.ts';
import { apiClient } from '../../world/api-client.ts';
import { alive, run, sharedWorld } from '../../world/commands.ts';
import { textAt } from '../../world/json.ts';
import { freePorts } from '../../world/ports.ts';
import { eventually, type World } from '../../world/world.ts';

// @module-tag slow: 320 s
const TIMEOUT_MS = 900_000;
const ALL = ['rotate-ca', 'all'];
const KUBERNETES = ['rotate-ca', 'kubernetes'];
const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases';
/** So that apiservers have no use for a kubelet with a certificate of a CA that they do not trust. */
const CHECKED = { kubelet: { serverCertificates: true } };
const WORKERS = ['w1', 'w2'];
const SELF = '/apis/authentication.k8s.io/v1/selfsubjectreviews';

/** Who an apiserver takes the owner of this client certificate for; the status where for nobody. */
async function whoIs(world: World, node: string, as: ReturnType<World['identity']>): Promise<string | number> {
  const { status, body } = await world.api(node, as).request(SELF, {
    method: 'POST',
    body: { apiVersion: 'authentication.k8s.io/v1', kind: 'SelfSubjectReview' },
  });
  return status === 201 ? textAt(body, 'status', 'userInfo', 'username') : status;
}

/** Restarts a worker's kubelet; it must get through to the API again with what lies there. */
async function comesBack(world: World, name: string): Promise<void> {
  await world.node(name).ssh('systemctl restart kubelet');
  const since = Date.now();
  const isHeard = async () => {
    const { body } = await world.api().request(`${LEASES}/${name}`);
    return Date.parse(textAt(body, 'spec', 'renewTime')) > since;
  };
  await eventually(`${name} is heard of`, isHeard, 120);
}

/** Settings with which a node gets a static pod from `bootstrap serve` at this port. */
const byUrl = (node: string, port: number) => ({
  serve: { endpoint: `127.0.0.1:${port}` },
  staticPods: [{ manifest: podOf('web', 1), nodes: [node], via: 'http' }],
});

async function serveDuringTest(dir: string, port: number): Promise<void> {
  const server = await startServing(dir, port);
  onTestFinished(() => void server.process.kill('SIGKILL'));
}

/**
 * The status for a request with the URL and the trusted CAs on a node; the world's kubelets do not poll.
 * @param as a client certificate to use instead of the node's token
 */
async function poll(world: World, name: string, as?: ReturnType<World['identity']>): Promise<number> {
  const node = world.node(name);
  const { staticPodURL, staticPodURLHeader } = parse(node.read('/var/lib/kubelet/config.yaml') ?? '');
  const { hostname, port, pathname } = new URL(staticPodURL);
  const ca = node.read('/etc/kubernetes/static-pods-ca/ca-bundle.crt') ?? '';
  const headers = as ? {} : { authorization: staticPodURLHeader.Authorization[0] };
  const client = apiClient(hostname, Number(port), { cert: '', key: '', ...as, ca });
  return (await client.request(pathname, { headers })).status;
}

describe.runIf(HAS_TOOLS)('in a running cluster', { timeout: TIMEOUT_MS }, () => {
  // one control-plane node: what clients of three notice is seen in etcd-ca.test.ts, and on real hosts
  const shared = sharedWorld(1);
  /** A copy of the cluster directory from before the CA was replaced. */
  const outdated = mkdtempSync(join(tmpdir(), 'bootstrap-outdated-'));
  afterAll(() => rmSync(outdated, { recursive: true }));

  test('CAs are not replaced while other changes are pending, or during a different rotation', async () => {
    const world = shared();
    world.clusterFile(CHECKED);
    await done(apply(world));
    const changed = rotate(world, ['rotate-ca', 'etcd'], '--set', 'spec.apiServer.extraArgs.v=5');
    expect(await changed.ended).toMatchObject({ status: 76 });
    expect(changed.said()).toMatch(
      /a rotation can only start in a healthy cluster:\n {2}.*: differs from the cluster file/,
    );
    const other = running(world.dir, 'certs', 'rotate-sa-key');
    expect(await other.ended).toMatchObject({ status: 76 });
    expect(other.said()).toContain('a rotation of the CA etcd is in progress (phase "prepare")');
    expect(await done(rotate(world, ['rotate-ca', 'etcd'], '--rollback'))).toContain('was rolled back');
    expect(now(world)).toBeUndefined();
  });

  test('pods that must restart stop a rotation before its first change; later, it waits until their volumes have both CAs', async () => {
    const world = shared();
    const pods = '/api/v1/namespaces/default/pods';
    const addPod = (name: string, kind: string) =>
      world.api().request(pods, {
        method: 'POST',
        body: {
          ...{ apiVersion: 'v1', kind: 'Pod' },
          metadata: { name, ownerReferences: [{ kind, name, controller: true }] },
          spec: {
            volumes: [{ name: 'ca', configMap: { name: 'kube-root-ca.crt' } }],
            containers: [{ name: 'main', volumeMounts: [{ name: 'ca' }] }],
          },
          status: { containerStatuses: [{ name: 'main', state: { running: { startedAt: '2026-01-01T00:00:00Z' } } }] },
        },
      });
    const rejected = async (...more: readonly string[]) => {
      const command = rotate(world, KUBERNETES, ...more);
      expect((await command.ended).status, command.said()).toBe(76);
      expect(now(world)?.phase).toBe('prepare');
      return command.said().replace(/\s+/g, ' ');
    };
    await addPod('web', 'DaemonSet');
    await addPod('report', 'Job');
    expect(await rejected()).toContain('are trusted: DaemonSet default/web add --restart-workloads');
    await addPod('db', 'Cluster');
    expect(await rejected('--restart-workloads')).toMatch(
      /are trusted: Cluster default\/db: .* `--pause-before issue`/,
    );

    const volume = join(world.node('cp1').root, 'var/lib/kubelet/pods/1/volumes/kubernetes.io~configmap/ca');
    const ca = (path: string) => readFileSync(join(world.dir, 'pki', path), 'utf8');
    mkdirSync(volume, { recursive: true });
    writeFileSync(join(volume, 'ca.crt'), ca('ca.crt'));
    const command = rotate(world, KUBERNETES, '--pause-before', 'issue');
    await eventually('both CAs are trusted', () => /✓ trust/.test(command.said()), 120);
    await new Promise((resolve) => setTimeout(resolve, 2000));
    const updated = Date.now();
    writeFileSync(join(volume, 'ca.crt'), ca('ca.crt') + ca('rotation/new/ca.crt'));
    expect(await done(command)).toContain('paused before issue');
    expect(Date.parse(now(world)?.podsUpdated ?? '')).toBeGreaterThan(updated);

    for (const name of ['web', 'report', 'db']) await world.api().request(`${pods}/${name}`, { method: 'DELETE' });
    rmSync(volume, { recursive: true });
    expect(await done(rotate(world, KUBERNETES, '--rollback'))).toContain('was rolled back');
  });

  test('all CAs are replaced up to the last phase, and rolled back: everything is as before', async () => {
    const world = shared();
    const read = (path: string) => readFileSync(join(world.dir, 'pki', path), 'utf8');
    const before = ['ca.crt', 'ca.key', 'etcd/ca.crt', 'front-proxy-ca.crt'].map(read);
    const [port = 0] = await freePorts(1);
    world.clusterFile({ ...CHECKED, ...byUrl('cp1', port) });
    await done(apply(world));
    const rejected = async (...more: readonly string[]) => {
      const command = rotate(world, ALL, ...more);
      expect((await command.ended).status, command.said()).toBe(76);
      return command.said().replace(/\s+/g, ' ');
    };
    expect(await rejected()).toMatch(/"trust" was not started.* bootstrap serve at .* cp1 would get no .* start it/);
    const copy = emptyDir();
    const copyServed = () => cpSync(join(world.dir, 'serve'), copy, { recursive: true });
    copyServed();
    await serveDuringTest(copy, port);

    const there = await done(rotate(world, ALL, '--pause-before', 'distrust'));
    expect(there).toContain('paused before distrust, as requested');
    expect(there).toMatch(/✓ issue /);
    const fresh = readFileSync(join(world.dir, 'pki/rotation/new/ca.crt'), 'utf8');
    for (const name of world.names) {
      expect(readFileSync(join(world.node(name).root, 'etc/kubernetes/pki/ca.crt'), 'utf8')).toBe(fresh);
    }
    // at any moment everything else goes by the phase as well
    expect(await done(running(world.dir, 'plan'))).toMatch(/nothing (to do|would change)/);

    expect(await poll(world, 'cp1')).toBe(200);
    copyServed();
    expect(await rejected('--rollback')).toMatch(
      /"prepare" was not started.* being removed.* copy serve\/ there again/,
    );
    expect(await poll(world, 'cp1')).toBe(200);
    copyServed();
    const back = await done(rotate(world, ALL, '--rollback'));
    expect(await poll(world, 'cp1')).toBe(200);
    expect(back).toContain('was rolled back. Only the old one is trusted');
    expect(now(world)).toBeUndefined();
    expect(['ca.crt', 'ca.key', 'etcd/ca.crt', 'front-proxy-ca.crt'].map(read)).toEqual(before);
    expect(filesWith(world.dir, fresh)).toEqual([]);
    for (const name of world.names) expect(filesWith(join(world.node(name).root, 'etc'), fresh)).toEqual([]);
    expect(await done(apply(world))).toContain('nothing to do');
  });

  test('the service-account key is replaced: tokens of the old one are valid until it is removed', async () => {
    const world = shared();
    const mint = async () => {
      const { body } = await world.api().request('/api/v1/namespaces/kube-system/serviceaccounts/default/token', {
        method: 'POST',
        body: { apiVersion: 'authentication.k8s.io/v1', kind: 'TokenRequest', spec: { expirationSeconds: 3600 } },
      });
      return textAt(body, 'status', 'token');
    };
    const isGood = async (token: string) => {
      const answers = await Promise.all(
        world.names.map((name) =>
          world.api(name).request('/apis/authentication.k8s.io/v1/tokenreviews', {
            method: 'POST',
            body: { apiVersion: 'authentication.k8s.io/v1', kind: 'TokenReview', spec: { token } },
          }),
        ),
      );
      const output = answers.map(({ body }) => JSON.stringify(body).includes('"authenticated":true'));
      expect(new Set(output).size).toBe(1);
      return output[0];
    };
    const old = await mint();
    world.clusterFile({ ...CHECKED, pki: { serviceAccountAlgorithm: 'ECDSA-P256' } });
    await done(apply(world));
    const copy = emptyDir();
    cpSync(world.dir, copy, { recursive: true });
    const pods = '/api/v1/namespaces/default/pods';
    const metadata = {
      name: 'web',
      creationTimestamp: '2026-01-01T00:00:00Z',
      ownerReferences: [{ kind: 'DaemonSet', name: 'web', controller: true }],
    };
    const spec = { volumes: [{ name: 'token', projected: { sources: [{ serviceAccountToken: {} }] } }] };
    await world.api().request(pods, { method: 'POST', body: { apiVersion: 'v1', kind: 'Pod', metadata, spec } });
    const hurried = rotate(world, ['rotate-sa-key'], '--tokens-last', '0s');
    expect((await hurried.ended).status, hurried.said()).toBe(76);
    expect(hurried.said()).toMatch(/will stop before `distrust`.* DaemonSet default\/web\n[\s\S]*✓ trust/);
    await world.api().request(`${pods}/web`, { method: 'DELETE' });
    const paused = await done(rotate(world, ['rotate-sa-key']));
    expect(paused).toMatch(/Tokens of the old key must remain valid until \d{4}-\d\d-\d\d \d\d:\d\d UTC/);
    const fresh = await mint();
    const algorithmOf = (token: string) =>
      JSON.parse(Buffer.from(token.split('.')[0] ?? '', 'base64url').toString()).alg;
    expect([old, fresh].map(algorithmOf)).toEqual(['RS256', 'ES256']);
    expect([await isGood(old), await isGood(fresh)]).toEqual([true, true]);
    const ended = await done(rotate(world, ['rotate-sa-key'], '--tokens-last', '0s'));
    expect(ended).toContain('all API servers reject tokens of the old key');
    expect([await isGood(old), await isGood(fresh), await isGood(await mint())]).toEqual([false, true, true]);
    // an older copy also learns that from the API, if no node is queried
    for (const command of [
      ['apply', '--objects', '--yes'],
      ['token', 'create'],
    ])
      expect(run(copy, command, { status: 76 }).stderr).toContain('out of date: the API has newer records');
    run(copy, ['token', 'list'], { status: 0 });
  });

  test('CAs are replaced on workers too; the rotation stops before an unreachable worker would lose access, and no client keeps an old certificate', async () => {
    const world = shared();
    for (const name of WORKERS) await world.host(name);
    const [port = 0] = await freePorts(1);
    world.clusterFile({ ...CHECKED, ...byUrl('w1', port), pki: { caValidity: '48000h' } });
    await done(apply(world));
    await serveDuringTest(join(world.dir, 'serve'), port);
    const old = readFileSync(join(world.dir, 'pki/ca.crt'), 'utf8');
    const oldKey = readFileSync(join(world.dir, 'pki/ca.key'), 'utf8');
    const thief = world.identity();
    cpSync(world.dir, outdated, { recursive: true });
    await world.node('w2').kill();

    const refused = rotate(world, KUBERNETES);
    expect((await refused.ended).status, refused.said()).toBe(76);
    expect(refused.said()).toMatch(
      /"issue" was not started, because these would lose access:\s+Node w2: is unreachable over SSH/,
    );
    expect(refused.said()).toContain('w2 was not updated: ');
    expect(now(world)).toMatchObject({ phase: 'trust', workers: ['w1'] });
    expect(await poll(world, 'w1')).toBe(200);

    await world.node('w2').start();
    const output = await done(rotate(world, KUBERNETES));
    expect(output).toContain('is replaced. The old one is no longer trusted');
    for (const name of ['cp1', ...WORKERS]) {
      expect(filesWith(join(world.node(name).root, 'etc'), old)).toEqual([]);
      expect(filesWith(join(world.node(name).root, 'var/lib/bootstrap'), old)).toEqual([]);
    }
    for (const root of [world.node('cp1').root, world.dir]) expect(filesWith(root, oldKey)).toEqual([]);
    for (const name of WORKERS) await comesBack(world, name);
    expect(await whoIs(world, 'cp1', { ...thief, ca: world.identity().ca })).toBe(401);
    expect(await whoIs(world, 'cp1', world.identity())).toBe('kubernetes-super-admin');
    const published = await world.api().request('/api/v1/namespaces/default/configmaps/kube-root-ca.crt');
    expect(textAt(published.body, 'data', 'ca.crt')).toBe(readFileSync(join(world.dir, 'pki/ca.crt'), 'utf8'));
    const { validTo } = new X509Certificate(textAt(published.body, 'data', 'ca.crt'));
    expect(Math.round((Date.parse(validTo) - Date.now()) / 3_600_000)).toBe(48_000);
    expect([await poll(world, 'w1'), await poll(world, 'w1', thief)]).toEqual([200, 401]);
  });

  test('old CAs are not restored by an older copy of the cluster directory, or by a rollback', () => {
    const world = shared();
    const before = alive(world, 'cp1');
    for (const more of [[], ['--to', '1']])
      expect(run(world.dir, ['rollback', '--yes', ...more], { status: 76 }).stderr).toMatch(/has (kept )?no /);
    for (const command of [
      ['apply', '--yes'],
      ['rollback', '--yes'],
      ['certs', 'renew', '--apply', '--yes'],
      ['certs', 'rotate-ca', 'etcd', '--apply', '--yes'],
    ]) {
      const { stderr } = run(outdated, command, { status: 76 });
      expect(stderr).toMatch(/this cluster directory is out of date: cp1.* ha(s|ve) newer records/);
      expect(stderr).toMatch(/UTC by \S+@\S+: rotation of the CA kubernetes, phase distrust/);
    }
    const plan = run(outdated, ['plan'], { status: 2 });
    expect(plan.stdout).toMatch(
      /this cluster directory is out of date[\s\S]*This\s+directory\s+cannot\s+change\s+the\s+cluster/,
    );
    expect(run(outdated, ['status'], { status: 2 }).stdout).toMatch(/error\s+this cluster directory is out of date/);
    expect(alive(world, 'cp1')).toEqual(before);
    expect(run(world.dir, ['plan'], { status: 0 }).stdout).toContain('nothing to do');
  });
});
