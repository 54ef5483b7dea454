import { execFileSync, spawnSync } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { afterAll, describe, expect, test } from 'vitest';
import type { Written } from '../programs/writer.ts';
import { startBootstrapIn, bootstrap as withSsh } from '../support/bootstrap.ts';
import { edit, must, NAMES, NODE_ADDRESSES, newHosts, sshToRig } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { allReady, bootWith, OUT } from '../support/first-boot.ts';
import { ETCDCTL, kubectl } from '../support/kube.ts';
import { CLUSTER, KUBE_BIN, RIG } from '../support/places.ts';
import { admin, inHost, rig, tryRig } from '../support/rig.ts';
import { startProgram } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'replace without SSH';
const NEW_ADDRESS = '10.99.0.33';

/** A network namespace whose only route leads to the load balancer. */
const OUTSIDE = `${basename(RIG)}-outside`;
const removeOutside = () => void spawnSync('ip', ['netns', 'delete', OUTSIDE]);

function createOutside(): void {
  removeOutside();
  const inside = `${basename(RIG)}-net`;
  for (const command of [
    `netns add ${OUTSIDE}`,
    `-n ${inside} link add outside type veth peer name eth0 netns ${OUTSIDE}`,
    `-n ${inside} link set outside master br0 up`,
    `-n ${OUTSIDE} address add 10.99.0.2/32 dev eth0`,
    `-n ${OUTSIDE} link set eth0 up`,
    `-n ${OUTSIDE} route add 10.99.0.10 dev eth0`,
  ])
    execFileSync('ip', command.split(' '));
}

const start = (...args: readonly string[]) => startBootstrapIn(OUTSIDE, args);
const bootstrap = (...args: readonly string[]) => start(...args).ended;
const replace = (...args: readonly string[]) => start('nodes', 'replace', ...args, '--user-data', '--yes');
const finish = async () => must(await bootstrap('apply', '--objects', '--yes', '--timeout', '5m'));

/** The arguments of the different commands that a text advises. */
function adviceIn(text: string): readonly (readonly string[])[] {
  const commands = [...text.replace(/\s+/g, ' ').matchAll(/`bootstrap (.*?)`/g)].map(([, command = '']) => command);
  return [...new Set(commands)].map((command) => command.split(' '));
}

async function createMachine(name: string): Promise<void> {
  must(await bootstrap('user-data', '--node', name, '--provider', 'nocloud', '--out', OUT));
  await bootWith([name]);
}

/** `cp1`, or `learner`, for each member according to etcdctl on this host. */
async function members(host: string): Promise<readonly string[]> {
  const list = JSON.parse(await inHost(host, `${ETCDCTL} member list -w json`));
  return list.members
    .map(({ name, isLearner }: { name?: string; isLearner?: true }) => (isLearner ? 'learner' : name))
    .sort();
}

/**
 * One client writes through the endpoint. Another one creates objects through a node that is not replaced, which only a lost quorum
 * would stop.
 */
async function whileWriting(what: string, staying: string, work: () => Promise<unknown>): Promise<void> {
  const writer = await startProgram<Written>('writer', join(CLUSTER, 'admin.conf'));
  const curl = ['curl', '-skf', '-m5', '--cert', `${CLUSTER}/pki/admin.crt`, '--key', `${CLUSTER}/pki/admin.key`];
  const url = `https://${staying}:6443/api/v1/namespaces/default/configmaps`;
  const acknowledged: string[] = [];
  let [isOver, last, longestGap] = [false, Date.now(), 0];
  const create = async () => {
    for (; !isOver; await delay(500)) {
      const name = `written-${Date.now()}`;
      const { status } = await tryRig('admin', ...curl, '--json', JSON.stringify({ metadata: { name } }), url);
      longestGap = Math.max(longestGap, Date.now() - last);
      if (status !== 0) continue;
      acknowledged.push(`configmap/${name}`);
      last = Date.now();
    }
  };
  const creating = create();
  try {
    await work();
    const written = await writer.found();
    figure(
      SCENARIO,
      `${what}: writes sent, retried once, failed`,
      `${written.writes}, ${written.retried}, ${written.failed}`,
    );
    expect(written.kept).toBe(written.acknowledged);
  } finally {
    writer.stop();
    isOver = true;
    await creating;
  }
  figure(SCENARIO, `${what}: longest gap between writes through another node`, longestGap, 'ms');
  expect(longestGap).toBeLessThan(15_000);
  expect((await kubectl('get', 'configmaps', '-o', 'name')).split('\n')).toEqual(expect.arrayContaining(acknowledged));
  expect(await members('cp2')).toEqual(NAMES);
  expect(existsSync(join(CLUSTER, 'pki/replacement.json'))).toBe(false);
}

const issued = (name: string, file: string) =>
  new X509Certificate(readFileSync(join(CLUSTER, 'pki/nodes', name, file))).fingerprint256;

const served = async (place: string) =>
  new X509Certificate(await admin('sh', '-c', `openssl s_client -connect ${place} 2>/dev/null | openssl x509`))
    .fingerprint256;

describe('a cluster from user-data, of which only the endpoint is reachable', { timeout: 15 * 60_000 }, () => {
  afterAll(removeOutside);

  test('has a status and snapshots', async () => {
    await newHosts();
    createOutside();
    edit({ 'spec.ssh': undefined });
    must(await bootstrap('user-data', '--provider', 'nocloud', '--out', OUT));
    await bootWith(NAMES);
    await finish();
    await allReady();
    const { stdout } = await bootstrap('status');
    expect(stdout).toMatch(/^1 problem$/m);
    expect(adviceIn(stdout)).toEqual([['status', '--kubeconfig', 'admin.conf']]);
    const snapshot = JSON.parse(must(await bootstrap('etcd', 'snapshot', '-o', 'json')).stdout);
    expect(snapshot.keys).toBeGreaterThan(100);
    await admin(
      join(KUBE_BIN, 'etcdutl'),
      'snapshot',
      'restore',
      snapshot.file,
      '--data-dir',
      join(CLUSTER, 'restored'),
    );
  });

  test('is repaired by the printed advice after cp2 was created again from its old user-data', () =>
    whileWriting('cp2 was lost', NODE_ADDRESSES.cp1, async () => {
      await bootWith(['cp2']);
      await until('the API notices it', async () => /NotReady/.test(await kubectl('get', 'node', 'cp2')) || undefined);
      const { stdout } = await bootstrap('status', '--kubeconfig', 'admin.conf');
      const [repair = []] = adviceIn(stdout.slice(stdout.indexOf('what to do')));
      expect(repair).toEqual(['nodes', 'replace', 'cp2', '--user-data']);
      expect.soft(adviceIn((await finish()).stderr)).toEqual([repair]);
      const [generate = [], apply = []] = adviceIn(must(await bootstrap(...repair, '--yes')).stdout);
      must(await bootstrap(...generate, '--provider', 'nocloud', '--out', OUT));
      await bootWith(['cp2']);
      must(await bootstrap(...apply, '--yes'));
    }));

  test('after `certs renew`, replaces cp1 although both commands are killed, and rejects a second replacement until then', () =>
    whileWriting('cp1', NODE_ADDRESSES.cp2, async () => {
      must(await bootstrap('certs', 'renew'));
      expect(await served(`${NODE_ADDRESSES.cp1}:6443`)).not.toBe(issued('cp1', 'apiserver.crt'));
      const killed = replace('cp1');
      await killed.line(/^cp1 .*removed/);
      killed.kill();
      await killed.ended;
      expect(await members('cp2')).not.toContain('cp1');
      const rejected = { status: 76, stderr: expect.stringContaining('the replacement of cp1 is not finished') };
      expect.soft(await replace('cp3').ended).toMatchObject(rejected);
      must(await replace('cp1').ended);
      await createMachine('cp1');
      expect.soft(await replace('cp3').ended).toMatchObject(rejected);
      expect(await members('cp2')).toEqual(['cp2', 'cp3', 'learner']);
      const finishing = start('apply', '--objects', '--yes');
      await finishing.line(/is a voting etcd member now/);
      finishing.kill();
      await finishing.ended;
      await finish();
    }));

  test('replaces cp2 although its old machine returns at the same address', () =>
    whileWriting('cp2', NODE_ADDRESSES.cp1, async () => {
      must(await replace('cp2').ended);
      await rig('kill', 'cp2');
      await startOldMachine('cp2');
      expect(await bootstrap('apply', '--objects', '--yes', '--timeout', '15s')).toMatchObject({
        status: 1,
        stderr: expect.stringContaining('is not ready after'),
      });
      expect(await members('cp1')).toEqual(['cp1', 'cp3', 'learner']);
      expect(await kubectl('get', 'nodes')).not.toContain('cp2');
      await createMachine('cp2');
      await finish();
    }));

  test('replaces cp3 at a new address, and then serves only new certificates', async () => {
    await whileWriting('cp3', NODE_ADDRESSES.cp1, async () => {
      must(await replace('cp3', '--address', NEW_ADDRESS).ended);
      must(await bootstrap('user-data', '--node', 'cp3', '--provider', 'nocloud', '--out', OUT));
      await rig('fresh', 'cp3');
      await rig('move', 'cp3', NEW_ADDRESS);
      await rig('seed', 'cp3', join(OUT, 'cp3/user-data'), join(OUT, 'cp3/meta-data'));
      await rig('start', 'cp3');
      await finish();
    });
    await rig('lb', ...NAMES);
    for (const [name, address] of Object.entries({ ...NODE_ADDRESSES, cp3: NEW_ADDRESS })) {
      expect(await served(`${address}:6443`), name).toBe(issued(name, 'apiserver.crt'));
      expect(await served(`${address}:2379`), name).toBe(issued(name, 'etcd/server.crt'));
    }
    await until(
      '`status` reports no problems',
      async () => must(await bootstrap('status', '--kubeconfig', 'admin.conf')),
      120,
    );
    edit({ 'spec.ssh': sshToRig() });
    must(await withSsh('plan'));
  });

  test('starts no empty voting member on a second machine from the user-data of a replacement', async () => {
    await bootWith(['cp2']);
    await until(
      'the first boot stops',
      () => inHost('cp2', 'grep "no learner for this" /var/log/cloud-init-output.log'),
      60,
    );
    await inHost('cp2', '! test -e /etc/kubernetes/manifests/etcd.yaml');
  });
});

/** Starts a machine with the data of a removed member, and waits until its etcd has run. */
async function startOldMachine(name: string): Promise<void> {
  await rig('start', name);
  const logs = `find /var/log/pods/kube-system_etcd-*/ -name '*.log' -newermt @${Math.floor(Date.now() / 1000)} -size +0`;
  await until('the old member starts', async () => (await inHost(name, logs)) || undefined);
}
