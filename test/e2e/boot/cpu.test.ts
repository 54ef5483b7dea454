import { mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { availableParallelism } from 'node:os';
import { basename, join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { LAST_RELEASE } from '../../compat/known-differences.ts';
import { bootstrap, earlierRelease } from '../support/bootstrap.ts';
import { edit, initAgainWith, must, NAMES, newHosts } from '../support/cluster.ts';
import { busySeconds, figure } from '../support/figures.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { RIG } from '../support/places.ts';
import { probeCluster } from '../support/probe.ts';
import { until } from '../support/until.ts';

/** Unlike the times of child processes, a cgroup includes the shared SSH connections, which detach themselves. */
const CGROUPS = '/sys/fs/cgroup/unified';
const OF_RIG = join(CGROUPS, basename(RIG));
const ADMIN = join(OF_RIG, 'admin');
const LOGINS = NAMES.flatMap((name) => [`${OF_RIG}/${name}/user.slice`, `${OF_RIG}/${name}/system.slice/ssh.service`]);

const secondsOf = (cgroup: string) =>
  Number(/usage_usec (\d+)/.exec(readFileSync(join(cgroup, 'cpu.stat'), 'utf8'))?.[1]) / 1e6;

const readCpuSeconds = () => ({
  admin: secondsOf(ADMIN),
  nodes: LOGINS.reduce((sum, cgroup) => sum + secondsOf(cgroup), 0),
  machine: busySeconds() * availableParallelism(),
});

/** The processes that `action` starts inherit the cgroup. */
async function inAdminCgroup(action: () => Promise<void>): Promise<void> {
  const [, previous = '/'] = /^0::(.*)/m.exec(readFileSync('/proc/self/cgroup', 'utf8')) ?? [];
  const enter = (cgroup: string) => writeFileSync(join(cgroup, 'cgroup.procs'), String(process.pid));

  mkdirSync(ADMIN, { recursive: true });
  enter(ADMIN);
  try {
    await action();
  } finally {
    enter(join(CGROUPS, previous));
    await until('SSH has exited', async () => readFileSync(join(ADMIN, 'cgroup.procs'), 'utf8') === '' || undefined);
    rmdirSync(ADMIN);
  }
}

describe('the first `apply` with kube-vip and flannel', { timeout: 20 * 60_000, tags: ['speed'] }, () => {
  beforeAll(() => {
    needNetworkImages();
    vi.stubEnv('RIG_NO_CNI', '1');
  });
  afterAll(() => {
    vi.unstubAllEnvs();
  });

  test.for([LAST_RELEASE, 'this version'])('of %s creates a cluster that runs pods', async (name) => {
    const program = name === LAST_RELEASE ? earlierRelease(name) : bootstrap;
    await newHosts('--endpoint', '10.99.0.20', '--load-balancer', 'kube-vip');
    edit({ 'spec.networking.plugin': 'flannel', 'spec.networking.podSubnet': '10.245.0.0/16' });
    await initAgainWith(program);

    await inAdminCgroup(async () => {
      const before = readCpuSeconds();
      const { seconds } = must(await program('apply', '--yes', '--timings'));
      const after = readCpuSeconds();

      figure(name, 'the first `apply`', seconds, 's');
      figure(name, 'CPU time of `bootstrap` and ssh', after.admin - before.admin, 's');
      figure(name, 'CPU time of sshd and the scripts on the nodes', after.nodes - before.nodes, 's');
      figure(name, 'CPU time of the machine', after.machine - before.machine, 's');
    });
    expect(await probeCluster()).toBe('');
  });
});
