import { execFileSync } from 'node:child_process';
import { cpSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { addRigSettings, ENDPOINT, edit, must, NAMES, NO_SHUTDOWN_DELAY, NODE_ADDRESSES } from '../support/cluster.ts';
import { staticPods } from '../support/kube.ts';
import { CLUSTER, HOME, ROOT } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';

const REPOSITORY = join(HOME, 'repository');

const git = (...args: readonly string[]) =>
  execFileSync('git', ['-c', 'user.name=test', '-c', 'user.email=test@example.com', ...args], { cwd: REPOSITORY });

/** The process IDs of the kubelets, and the containers of the static pods. */
async function readProcesses(): Promise<ReadonlyMap<string, string>> {
  const processes = new Map((await staticPods()).map(({ name, container }) => [name, container]));
  for (const node of NAMES) processes.set(`kubelet-${node}`, await inHost(node, 'pgrep -x kubelet'));
  return processes;
}

/** Reviews and applies an edit. @returns the output of the review, and what has restarted */
async function applyEdit(changes: Parameters<typeof edit>[0]) {
  git('add', '-A');
  git('commit', '-m', 'Record the cluster');
  edit(changes);
  const review = await bootstrap('plan', '--base', 'HEAD');
  expect(review.status, review.stderr).toBe(2);

  const before = await readProcesses();
  must(await bootstrap('apply', '--yes'));
  const restarted = [...(await readProcesses())].filter(([name, id]) => before.get(name) !== id).map(([name]) => name);
  return { review: review.stdout.replaceAll(/\s+/g, ' '), restarted };
}

describe('a cluster of docs/examples', { timeout: 20 * 60_000 }, () => {
  beforeAll(async () => {
    await rig('down');
    await rig('up', '3');
    for (const path of [REPOSITORY, CLUSTER]) rmSync(path, { recursive: true, force: true });
    cpSync(join(ROOT, 'docs/examples'), REPOSITORY, { recursive: true });
    symlinkSync(join(REPOSITORY, 'clusters/staging'), CLUSTER);
    git('init', '--quiet');

    addRigSettings();
    edit({
      ...NO_SHUTDOWN_DELAY,
      'spec.controlPlaneEndpoint': ENDPOINT,
      'spec.nodes': NAMES.map((name) => ({ name, addresses: [NODE_ADDRESSES[name]] })),
      'spec.networking.serviceSubnet': '10.32.0.0/16',
    });
    must(await bootstrap('init'));
    must(await bootstrap('apply', '--yes'));
  });
  afterAll(async () => {
    rmSync(CLUSTER, { force: true });
    await rig('down');
  });

  test('writes an audit log with the policy of its profile', async () => {
    const log = await inHost('cp1', 'cat /var/log/kubernetes/audit/audit.log');
    expect(log).toContain('"verb":"create"');
    expect(log).not.toContain('"resource":"leases"');
  });

  test('restarts only the API servers for a value in one of their flags, as `plan --base` says', async () => {
    const { review, restarted } = await applyEdit({ 'spec.values.audit.days': 14 });
    expect(review).toContain('restarts: kube-apiserver on each; nothing else stops');
    expect(restarted).toEqual(NAMES.map((node) => `kube-apiserver-${node}`));
    expect(await inHost('cp2', 'pgrep -a kube-apiserver')).toContain('--audit-log-maxage=14');
  });

  test('restarts nothing for a value in a plain file, as `plan --base` says', async () => {
    const { review, restarted } = await applyEdit({ 'spec.values.owner': 'Night Shift' });
    expect(review).toContain('nothing restarts');
    expect(restarted).toEqual([]);
    expect(await inHost('cp3', 'cat /etc/motd')).toBe('cp3 of staging, managed by Night Shift\n');
  });
});
