import { execFileSync } from 'node:child_process';
import { appendFileSync, copyFileSync, existsSync, mkdirSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bareHosts } from '../support/bare-hosts.ts';
import { NAMES } from '../support/cluster.ts';
import { imageLayout, needNetworkImages } from '../support/network-images.ts';
import { HOME, KUBE_BIN, LOGS, OLDER, OLDER_BIN, PROGRAM, RIG, ROOT, VERSION } from '../support/places.ts';
import { RIG_SETTINGS } from '../support/quick-start.ts';
import { ended, inHost, rig, startRig } from '../support/rig.ts';

const DIR = join(HOME, 'acceptance');
const BOOTSTRAP = `exec ${PROGRAM.join(' ')} "$@"`;
const LOGINS = ['ubuntu@10.99.0.11', 'ubuntu@cp2', 'root@10.99.0.13'];
/** The hosts share the disk of this machine, which can have less than the default of 15% free. */
const EVICTION = 'spec.kubelet.config.evictionHard={nodefs.available: 1Gi, imagefs.available: 1Gi}';
/** kube-vip is optional on the rig. */
const [BALANCER, ENDPOINT] = imageLayout('kube-vip') ? ['kube-vip', ['--endpoint', '10.99.0.20']] : ['local', []];

/** New hosts, whose copies of pkgs.k8s.io also have the older kubelet. */
async function newMachines(): Promise<void> {
  needNetworkImages(['kube-router']);
  await bareHosts();
  for (const node of NAMES) {
    const shelf = join(RIG, 'hosts', node, 'upper/srv/pkgs/core:/stable:');
    const kubelet = `${OLDER.slice(1)}=${join(OLDER_BIN, 'kubelet')}`;
    execFileSync('sh', [join(ROOT, 'test/e2e/programs/packages.sh'), shelf, kubelet]);
    copyFileSync(join(shelf, 'kubernetes.asc'), join(shelf, OLDER.replace(/\.\d+$/, ''), 'deb/Release.key'));
  }
  await rig('start', ...NAMES);
  rmSync(DIR, { recursive: true, force: true });
  for (const dir of [join(DIR, 'bin'), LOGS]) mkdirSync(dir, { recursive: true });
  symlinkSync(join(KUBE_BIN, 'kubectl'), join(DIR, 'bin/kubectl'));
  writeFileSync(join(DIR, 'ssh_config'), `IdentityFile ${RIG}/id_ed25519\nUserKnownHostsFile ${DIR}/known_hosts\n`);
}

/** @param installed the shell script that is installed as `bootstrap` */
function acceptance(dir: string, args: readonly string[], installed = BOOTSTRAP) {
  writeFileSync(join(DIR, 'bin/bootstrap'), `#!/bin/sh\n${installed}\n`, { mode: 0o755 });
  const child = startRig([
    ...['admin', 'env', `PATH=${DIR}/bin:${process.env['PATH']}`, 'npm', 'run', '-s', 'acceptance', '--', ...LOGINS],
    ...['--yes', '--ssh-config', join(DIR, 'ssh_config'), '--dir', join(DIR, dir), ...args],
    ...['--', ...RIG_SETTINGS.split(' '), '--set', EVICTION],
  ]);
  for (const stream of [child.stdout, child.stderr])
    stream?.on('data', (text) => appendFileSync(join(LOGS, `acceptance-${dir}.log`), text));
  return ended(child);
}

afterAll(() => rig('down'));

describe('`npm run acceptance`', { timeout: 90 * 60_000 }, () => {
  beforeAll(newMachines);

  test(`passes with ${OLDER}, ${VERSION} and the load balancer ${BALANCER}`, async () => {
    const { status, stdout } = await acceptance('passes', ['--from', OLDER, '--to', VERSION, ...ENDPOINT]);
    console.log(stdout);
    expect(status, stdout).toBe(0);
    expect(stdout.match(/ {2}passed {2}/g)).toHaveLength(11);
    expect(stdout).toMatch(/^NetworkPolicy +passed/m);
  });
});

describe('`npm run acceptance` with a broken step', { timeout: 30 * 60_000 }, () => {
  const versions = ['--from', VERSION, '--to', VERSION];
  beforeAll(newMachines);

  test('fails if `apply` reports success without changing the flag, and keeps the logs', async () => {
    const { status, stdout } = await acceptance(
      'broken',
      versions,
      `[ "$1 $2" != 'apply --yes' ] || exit 0\n${BOOTSTRAP}`,
    );
    console.log(stdout);
    expect(stdout).toMatch(/\nFAILED: changed flag: --service-node-port-range of kube-apiserver on cp1 is missing/);
    expect(stdout).toMatch(/^reset +not run$/m);
    expect(status).toBe(1);
    for (const file of ['acceptance.log', 'prod/cluster.yaml'])
      expect(existsSync(join(DIR, 'broken', file))).toBe(true);
  });

  test('then rejects these machines, and leaves their cluster running', async () => {
    const before = await inHost('cp1', 'pidof etcd');
    const { status, stdout } = await acceptance('again', versions);
    expect(stdout).toMatch(
      /No machine was changed.\nFAILED: machines: 10.99.0.11 already has a cluster: \/etc\/kubernetes/,
    );
    expect(status).toBe(1);
    expect(await inHost('cp1', 'pidof etcd')).toBe(before);
  });
});
