import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';
import { HAS_TOOLS, TIMEOUT_MS } from '../../support/rollout-faults.ts';
import { begin, run, sharedWorld } from '../../world/commands.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 150 s

const PODS = '/api/v1/namespaces/default/pods';
const APPLY = ['apply', '--yes', '--timeout', '15s'];

describe.runIf(HAS_TOOLS)('with pods on two workers', { timeout: TIMEOUT_MS }, () => {
  const given = sharedWorld(1);
  const command = (status: number, ...args: readonly string[]) => run(given().dir, args, { status });
  const setMaxPods = (maxPods: number, spec = {}) => given().clusterFile({ ...spec, kubelet: { config: { maxPods } } });
  const listNodesWith = (maxPods: number) =>
    ['cp1', 'w1', 'w2'].filter((name) =>
      given().node(name).read('/var/lib/kubelet/config.yaml')?.includes(`maxPods: ${maxPods}\n`),
    );
  const startPod = async (name: string, nodeName: string) => {
    const status = { phase: 'Running', conditions: [{ type: 'Ready', status: 'True' }] };
    const body = {
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: { name },
      spec: { nodeName, containers: [{ name }] },
      status,
    };
    await given().api().request(PODS, { method: 'POST', body });
  };

  test('settings that leave no room for them are rejected', async () => {
    for (const name of ['w1', 'w2']) await given().host(name);
    setMaxPods(100);
    command(0, 'apply', '--yes');
    for (const name of ['a', 'b']) await startPod(name, 'w1');
    setMaxPods(1);
    expect(command(2, 'plan').stdout).not.toContain('nothing else stops');
    expect(command(76, ...APPLY).stderr).toMatch(/w1: default\/b would no longer fit.*--force/s);
    expect(listNodesWith(1)).toEqual([]);
  });

  test('a node whose kubelet rejects one is rolled back, and the rollout stops', async () => {
    setMaxPods(101);
    const applying = begin(given().dir, APPLY);
    await eventually('w1 has the change', () => listNodesWith(101).includes('w1'), 120);
    const body = { status: { phase: 'Failed', reason: 'NodeAffinity', conditions: [] } };
    await given().api().request(`${PODS}/a`, { method: 'PATCH', type: 'application/merge-patch+json', body });
    await given().api().request(`${PODS}/b`, { method: 'DELETE' });
    const { status, stderr } = await applying.ended;
    expect(status, stderr).toBe(1);
    expect(stderr).toContain('the restart has stopped running pods: default/a (NodeAffinity');
    expect(listNodesWith(101)).toEqual(['cp1']);
    setMaxPods(101, { scheduler: { extraArgs: { v: 1 } } });
    expect(command(76, ...APPLY).stderr).toContain('w1 has rolled back the same change');
  });

  test('only the worker that fails the last test is rolled back', async () => {
    const applying = begin(given().dir, [...APPLY, '--retry', '--node', 'w1', '--node', 'w2']);
    await eventually('w2 has the change', () => listNodesWith(101).includes('w2'), 120);
    given().node('w2').breakNetwork('api');
    await eventually('w2 is rolled back', () => !listNodesWith(101).includes('w2'), 120);
    given().node('w2').breakNetwork();
    const { status, stderr } = await applying.ended;
    expect(status, stderr).toBe(1);
    expect(stderr).toMatch(/w2: the Service of the API.*this works again/s);
    expect(listNodesWith(101)).toEqual(['cp1', 'w1']);
  });

  test('a correction elsewhere needs no --retry, unless a later run was rolled back without a trace in the API', () => {
    const tryChange = () => command(76, ...APPLY, '--node', 'w2', '--gate', 'false').stderr;
    expect(tryChange()).toContain('w2 has rolled back the same change');
    // an addon was not part of the change
    const addons = `${given().dir}/addons`;
    mkdirSync(addons);
    writeFileSync(`${addons}/shop.yaml`, 'apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n');
    expect(tryChange()).toContain('w2 has rolled back the same change');
    rmSync(addons, { recursive: true });
    setMaxPods(101);
    expect(tryChange()).toContain('false exited with status 1');
    const record = `${given().node('w2').root}/var/lib/bootstrap/reverted`;
    writeFileSync(record, readFileSync(record, 'utf8').replace(/\t\d{4}-/, '\t2999-'));
    expect(tryChange()).toContain('w2 has rolled back the same change');
  });

  test('`rollback` shows the older change that it would undo too', () => {
    const { stdout, stderr } = command(2, 'rollback', '--dry-run');
    expect(stdout + stderr).toMatch(/older change on cp1.*rollback\s+--node\s+w1`/s);
    expect(stdout).toContain('maxPods: 101');
  });

  test('a withdrawn change is forgotten', () => {
    expect(command(2, 'status').stdout).toContain('automatically rolled back');
    setMaxPods(102);
    expect(command(2, 'status').stdout).toContain('automatically rolled back');
    setMaxPods(100);
    command(0, ...APPLY, '--node', 'w2');
    setMaxPods(101);
    expect(command(2, 'status').stdout).not.toContain('rolled back');
  });

  test('an automatic rollback names the pods for which the old settings have no room', async () => {
    setMaxPods(2);
    command(0, ...APPLY, '--node', 'w1', '--node', 'w2', '--skip-work-checks');
    setMaxPods(103);
    for (const name of ['c', 'd', 'e']) await startPod(name, 'w2');
    const applying = begin(given().dir, [...APPLY, '--node', 'w1', '--node', 'w2']);
    await eventually('w2 has the change', () => listNodesWith(103).includes('w2'), 120);
    given().node('w2').breakNetwork('api');
    await eventually('w2 is rolled back', () => !listNodesWith(103).includes('w2'), 120);
    given().node('w2').breakNetwork();
    const { stdout, stderr } = await applying.ended;
    expect(stdout + stderr).toMatch(/w2: .*default\/e would no longer fit/);
  });

  test('an edit on the node that they depend on is reverted only with --force', () => {
    setMaxPods(2);
    const config = `${given().node('w2').root}/var/lib/kubelet/config.yaml`;
    writeFileSync(config, readFileSync(config, 'utf8').replace('maxPods: 2\n', 'maxPods: 50\n'));
    expect(command(76, ...APPLY, '--node', 'w2').stderr).toContain('default/e would no longer fit');
    expect(listNodesWith(50)).toEqual(['w2']);
    command(0, ...APPLY, '--node', 'w2', '--force');
    expect(listNodesWith(2)).toEqual(['w2']);
  });
});
