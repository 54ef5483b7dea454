import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { ensureCluster, must, NAMES, toggleLogLevel, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubeJson, staticPods } from '../support/kube.ts';
import { rig } from '../support/rig.ts';
import { startWatcher } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'dead control-plane node';
/** Exit statuses of `apply` if a node fails, is unreachable, or fails the preflight checks. */
const EXIT_STATUSES = [1, 69, 76];

/** Kills a control-plane node after the first node of the rollout has its new files, and returns the output of `apply`. */
async function killDuring(which: 'its own step' | "another's step") {
  const watch = await startWatcher();
  try {
    // by default, `apply` waits five minutes for the machine to come back
    const running = startBootstrap('apply', '--yes', '--timeout', '60s', '--confirm-timeout', '5m');
    const order = (await running.line(/One at a time: /)).replace(/.*: /, '').split(', ');
    const victim = (which === 'its own step' ? order[0] : order[1]) ?? '';
    await running.line(/files? installed/);
    await rig('kill', victim);
    const killed = performance.now();
    const ran = await running.ended;
    const seconds = (performance.now() - killed) / 1000;
    const node = which === 'its own step' ? 'the changing node' : 'the next node';
    figure(SCENARIO, `power failure of ${node} until \`apply\` ends`, seconds, 's');
    figure(SCENARIO, `killed during ${which}: exit status`, String(ran.status));
    return { ...ran, victim, seen: await watch.found() };
  } finally {
    watch.stop();
  }
}

describe('a control-plane node loses power during a rollout', { timeout: 20 * 60_000 }, () => {
  beforeAll(ensureCluster);

  for (const which of ["another's step", 'its own step'] as const)
    test(`\`apply\` reports a power failure during ${which}, and continues when the node is back`, async () => {
      const flag = toggleLogLevel('scheduler');
      const { status, stderr, victim, seen } = await killDuring(which);
      expect(EXIT_STATUSES, stderr).toContain(status);
      expect(stderr.slice(stderr.indexOf('error: '))).toContain(victim);
      expect(seen.fewestMembers, JSON.stringify(seen.changes)).toBe(2);
      expect(seen.leaderless).toBeLessThan(40);
      await rig('start', victim);
      const booted = performance.now();
      await until(`${victim} is Ready again`, async () => {
        const { status } = await kubeJson('get', 'node', victim);
        const ready = status.conditions.find(({ type }: { type: string }) => type === 'Ready');
        return ready?.status === 'True' ? ready : undefined;
      });
      figure(SCENARIO, `killed during ${which}: from boot to a Ready node`, (performance.now() - booted) / 1000, 's');
      must(await bootstrap('apply', '--yes'));
      const pods = await kubeJson('get', 'pods', '-n', 'kube-system', '-l', 'component=kube-scheduler');
      const commands = pods.items.map(
        (pod: { spec: { containers: { command: string[] }[] } }) => pod.spec.containers[0]?.command,
      );
      for (const command of commands) expect(command).toContain(flag);
      expect(commands).toHaveLength(NAMES.length);
      await waitUntilHealthy();
      expect(await staticPods()).toHaveLength(12);
    });
});
