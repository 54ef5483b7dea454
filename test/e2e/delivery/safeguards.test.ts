import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { LAST_RELEASE } from '../../compat/known-differences.ts';
import { bootstrap, earlierRelease } from '../support/bootstrap.ts';
import { ENDPOINT, edit, initAgainWith, must, NAMES, newHosts, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { apiServerStatus, keepCredentials } from '../support/old-credentials.ts';
import { HOME, RIG_SCRIPTS } from '../support/places.ts';
import { restarted, runningInstances } from '../support/processes.ts';
import { inHost } from '../support/rig.ts';
import { startWatcher, withoutRetries } from '../support/test-clients.ts';
import { until } from '../support/until.ts';
import { FOLLOW, nextPhase, onAll, PHASE, ROTATE, rotateByScript, script, succeeds, zx } from '../support/zx-script.ts';

const SCENARIO = 'the zx script beside apply';
const ALL = NAMES.join(' ');
async function apply(...options: readonly string[]) {
  const { status, stdout, stderr } = await bootstrap('apply', '--yes', ...options);
  return { status: status ?? 1, output: stdout + stderr };
}

/** Runs a delivery while clients write, and records its figures. */
async function measure(what: string, work: () => ReturnType<typeof script>) {
  const watcher = await startWatcher();
  const { did, summary } = await withoutRetries([ENDPOINT], async () => {
    const began = performance.now();
    return { ...(await work()), seconds: Math.round((performance.now() - began) / 1000) };
  });
  const { fewestMembers } = await watcher.found();
  figure(SCENARIO, what, `${did.seconds} s; ${summary}; at least ${fewestMembers} members`);
  expect(fewestMembers, did.output).toBeGreaterThanOrEqual(2);
  return did;
}

let value = 9000;
async function change(extraArgs: object = { 'snapshot-count': ++value }) {
  edit({ 'spec.etcd.local.extraArgs': extraArgs });
  must(await bootstrap('render'));
}

async function expectNothingToChange() {
  must(await bootstrap('apply', '--objects', '--yes'));
  await waitUntilHealthy();
  must(await bootstrap('plan'));
}

describe('the zx script, without sshd,', { timeout: 40 * 60_000 }, () => {
  const earlier = earlierRelease(LAST_RELEASE);
  const withEarlier = `mkdir -p ../old; ln -sf ${HOME}/${LAST_RELEASE}/dist/bootstrap.cjs ../old/bootstrap; PATH=$PWD/../old:$PATH`;

  test(`takes over the nodes of the script of ${LAST_RELEASE} without a restart`, async () => {
    await newHosts();
    // the default of that release, so that no image changes
    edit({ 'spec.etcd.local.imageTag': '3.6.16-0' });
    await initAgainWith(earlier);
    succeeds(await script(`${withEarlier}; ${zx()} files ${ALL} && bootstrap apply --objects --yes`));
    await until('all processes run', async () => (await onAll('pgrep -x kube-scheduler')) && true);

    const before = await runningInstances();
    must(await bootstrap('render'));
    succeeds(await script(`${zx()} files ${ALL}`));
    await expectNothingToChange();
    expect(restarted(before, await runningInstances())).toEqual([]);
  });

  test('changes a flag of etcd in a healthy cluster', async () => {
    for (const round of [1, 2]) {
      await change();
      succeeds(await measure(`D1 ${round}: script`, () => script(`${zx()} files ${ALL}`)));
      await expectNothingToChange();
      await change();
      succeeds(await measure(`D1 ${round}: apply`, apply));
    }
    must(await bootstrap('rollback', '--yes'));
    expect(await onAll(`pgrep -axc etcd; pgrep -ax etcd | grep -c count=${value - 1}`)).toEqual(
      Array(3).fill('1\n1\n'),
    );
  });

  test('stops no member while another one is down, and repairs that one first', async () => {
    const stop = async () => {
      await inHost('cp3', 'systemctl stop kubelet; kill -KILL $(pgrep -x etcd)');
      await change();
    };
    await stop();
    const refused = await measure('D2: script for cp1 and cp2', () => script(`${zx()} files cp1 cp2`));
    expect(refused).toMatchObject({ status: 1, output: expect.stringContaining('cp3 is not healthy') });
    succeeds(await measure('D2: script for all', () => script(`${zx()} files ${ALL}`)));
    await expectNothingToChange();
    await stop();
    succeeds(await measure('D2: apply', apply));
  });

  test('rolls back a node whose member cannot reach its peers', async () => {
    await change({ 'snapshot-count': value, 'peer-cert-allowed-hostname': 'nobody' });
    const failed = await measure('D3: script', () => script(`${zx()} --timeout 60s files ${ALL}`));
    expect(failed).toMatchObject({ status: 1, output: expect.stringContaining('was rolled back') });
    expect((await onAll('pgrep -ax etcd')).join()).not.toContain('nobody');
    await until('all Nodes are ready', () => kubectl('wait', 'nodes', '--all', '--for=condition=Ready'));
    expect((await measure('D3: apply', () => apply('--retry', '--timeout', '60s'))).status).toBe(1);
    await change();
    succeeds(await script(`${zx()} files ${ALL}`));
  });

  test('rolls back a member whose kubelet has restarted, and cannot reach its API server', async () => {
    await change({ 'snapshot-count': value, 'peer-cert-allowed-hostname': 'nobody' });
    const delivery = script(`${zx()} --timeout 60s files ${ALL}`);
    const restartKubelet = 'if pgrep -ax etcd | grep -q nobody; then systemctl restart kubelet; echo done; fi';
    await until('a member has the flag', async () => (await onAll(restartKubelet)).join('') || undefined, 120);

    expect(await delivery).toMatchObject({ status: 1, output: expect.stringContaining('was rolled back') });
    expect((await onAll('pgrep -ax etcd')).join()).not.toContain('nobody');
    await change();
    succeeds(await script(`${zx()} files ${ALL}`));
    await expectNothingToChange();
  });

  /** A command for --via that kills the script this many seconds after the nth start of a step. */
  function killing(step: string, nth: number, seconds: number): string {
    const via = join(HOME, 'killing');
    const text = `input=$(cat)
if printf '%s\\n' "$input" | tail -n 2 | grep -qx ${step}; then
  echo >>$0.calls
  [ "$(wc -l <$0.calls)" != ${nth} ] || { sleep ${seconds}; kill -KILL 0; } &
fi
printf '%s\\n' "$input" | ${RIG_SCRIPTS}/rig exec "$@"`;
    writeFileSync(via, `#!/bin/sh\n${text}\n`, { mode: 0o755 });
    writeFileSync(`${via}.calls`, '');
    return `setsid -w ${zx(`${via} {}`)}`;
  }

  test.for([
    ['stage', 1, 0.3],
    ['activate', 1, 3],
    ['await_health', 2, 1],
    ['commit', 2, 0],
    ['report', 10, 0],
  ] as const)('is finished after a kill during %s', async ([step, nth, seconds]) => {
    await change();
    const both = `${killing(step, nth, seconds)} files ${ALL} && exit 9; ${zx()} files ${ALL}`;
    succeeds(await measure(`killed during ${step}, and run again`, () => script(both)));
    await expectNothingToChange();
  });

  test('leaves a node that rolls itself back if it is killed', async () => {
    await change({ 'snapshot-count': value, 'peer-cert-allowed-hostname': 'nobody' });
    expect((await script(`${killing('await_health', 1, 2)} --timeout 10s files ${ALL}`)).status).not.toBe(0);
    const hasFlag = async () => (await onAll('cat /etc/kubernetes/manifests/etcd.yaml || :')).join().includes('nobody');
    expect(await hasFlag()).toBe(true);
    await until('the node rolls back', async () => !(await hasFlag()) || undefined, 420);
    await change({ 'snapshot-count': value });
    await expectNothingToChange();
  });

  test('restarts nothing for a renewal', async () => {
    const before = await runningInstances();
    must(await bootstrap('certs', 'renew'));
    succeeds(await measure('renewal: script', () => script(`${zx()} files ${ALL}`)));
    expect(restarted(before, await runningInstances())).toEqual([]);
    must(await bootstrap('certs', 'renew'));
    succeeds(await measure('renewal: apply', apply));
  });

  test('rotates all CAs', async () => {
    const old = await keepCredentials('by-script');
    succeeds(await measure('rotation: script', rotateByScript));
    for (const node of NAMES) expect(await apiServerStatus(node, old)).toBe('401');
    await expectNothingToChange();

    const overSsh = async () => ({
      status: 0,
      output: must(await bootstrap(...ROTATE, '--apply', '--restart-workloads', '--yes')).stdout,
    });
    await measure('rotation: apply', overSsh);
  });

  test(`finishes a phase that the script of ${LAST_RELEASE} has left half way`, async () => {
    await newHosts();
    // the default of that release, so that no image changes
    edit({ 'spec.etcd.local.imageTag': '3.6.16-0' });
    await initAgainWith(earlier);
    succeeds(await script(`${withEarlier}; ${zx()} files ${ALL} && bootstrap apply --objects --yes`));
    const { steps, ...phase } = JSON.parse(await nextPhase(earlier));
    // up to the point at which the API server of cp2 is stopped
    const last = steps.findIndex(
      ({ action, nodes }: { action: string; nodes: string[] }) => action === 'remove' && nodes[0] === 'cp2',
    );
    writeFileSync(PHASE, JSON.stringify({ ...phase, steps: steps.slice(0, last + 1) }));
    succeeds(await script(`${withEarlier}; ${FOLLOW}`));

    const before = await runningInstances();
    must(await bootstrap('render'));
    expect((await script(FOLLOW)).output).toContain('is outdated');
    writeFileSync(PHASE, must(await bootstrap(...ROTATE, '--status', '-o', 'json')).stdout);
    succeeds(await script(FOLLOW));
    expect(restarted(before, await runningInstances()).filter((name) => name.includes('cp1'))).toEqual([]);
    expect(JSON.parse(await nextPhase()).rotation.phase).toBe('issue');
  });
});
