import { renameSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { HAS_TOOLS, TIMEOUT_MS } from '../../support/rollout-faults.ts';
import { alive, parsed, run, sharedWorld } from '../../world/commands.ts';
import { awaitCrash, callEtcd, damage, mark, marksOn } from '../../world/damage.ts';
import { at, listAt, textAt } from '../../world/json.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 190 s

describe.runIf(HAS_TOOLS)('`apply`', { timeout: TIMEOUT_MS }, () => {
  const given = sharedWorld(3);
  const bootstrap = (status: number, ...args: readonly string[]) => run(given().dir, args, { status });
  const causes = () =>
    listAt(parsed(run(given().dir, ['status', '-o', 'json'])), 'problems')
      .filter((each) => at(each, 'causedBy') === null)
      .map((each) => `${textAt(each, 'cause')} ${textAt(each, 'node')}`);
  const expectCauses = (...expected: readonly string[]) => expect.poll(causes, { timeout: 60_000 }).toEqual(expected);
  const etcdOn = (node: string) => given().node(node).pods()['etcd'] ?? expect.unreachable();

  test('restores the quorum if two members are frozen, after a plan that shows it', async () => {
    bootstrap(0, 'apply', '--yes');
    await mark(given(), 'a');
    const other = alive(given(), 'cp3');
    for (const node of ['cp1', 'cp2']) process.kill(etcdOn(node).pid, 'SIGSTOP');
    expect(bootstrap(0, 'apply', '--yes').stderr).toContain('cp2: etcd restarts');
    await mark(given(), 'b');
    expect(alive(given(), 'cp3').pods['etcd']).toBe(other.pods['etcd']);
    await expectCauses();
  });

  test('makes a deleted Node register again, with its labels and its cordon', async () => {
    const node = (method = 'GET') => given().api().request('/api/v1/nodes/cp3', { method });
    bootstrap(0, 'nodes', 'drain', 'cp3', '--yes');
    await node('DELETE');
    await expectCauses('node-missing cp3');
    bootstrap(0, 'apply', '--yes');
    expect(at((await node()).body, 'metadata', 'labels')).toHaveProperty(['node-role.kubernetes.io/control-plane']);
    expect(at((await node()).body, 'spec', 'unschedulable')).toBe(true);
    bootstrap(0, 'nodes', 'uncordon', 'cp3');
    await expectCauses();
  });

  test('leaves a kubelet alone that was disabled', async () => {
    const node = given().node('cp3');
    await node.ssh('systemctl disable --now kubelet');
    expect(bootstrap(0, 'apply', '--yes').stderr).toContain('systemctl enable --now kubelet');
    expect(await node.ssh('systemctl is-enabled kubelet; systemctl is-active kubelet; true')).toBe(
      'disabled\ninactive\n',
    );
    await node.ssh('systemctl enable --now kubelet');
  });

  test('repeats a repair that has not helped only with --retry, and forgets that when the problem is gone', async () => {
    const node = given().node('cp3');
    const unit = join(node.root, 'usr/lib/systemd/system/containerd.service');
    const starts = () => node.systemctl().filter((call) => call === 'start containerd.service').length;
    writeFileSync(unit, '[Service]\nType=fails\n[Install]\nWantedBy=multi-user.target\n');
    await node.ssh('systemctl daemon-reload; systemctl enable containerd');
    writeFileSync(join(node.state, 'runtime-hangs'), '');
    expect(bootstrap(0, 'apply', '--yes').stdout).toContain('a restart of containerd on cp3 did not help');
    expect(bootstrap(2, 'status').stdout).toMatch(/what to do: a restart on cp3 at/);
    bootstrap(0, 'apply', '--yes');
    expect(starts()).toBe(1);
    bootstrap(0, 'apply', '--yes', '--retry');
    expect(starts()).toBe(2);
    for (const path of [unit, join(node.state, 'runtime-hangs')]) rmSync(path);
    await node.ssh('systemctl daemon-reload');
    bootstrap(0, 'apply', '--yes');
    expect(node.read('/var/lib/bootstrap/repairs')).toBeUndefined();
  });

  test('restores a deleted key, and the member that has crashed without it', async () => {
    const [node, { pid, starts }] = [given().node('cp3'), etcdOn('cp3')];
    renameSync(join(node.root, 'etc/kubernetes/pki/etcd/peer.key'), join(node.root, 'peer.key'));
    process.kill(pid, 'SIGKILL');
    await awaitCrash(node, starts);
    await expectCauses('drift cp3');
    bootstrap(0, 'apply', '--yes');
    expect(await marksOn(given(), 'cp3')).toEqual(['a', 'b']);
    await expectCauses();
  });

  test('leaves NOSPACE to `etcd defrag`, which also releases the history, and to `etcd alarms`', async () => {
    const etcd = (path: string, body = {}) => callEtcd(given(), path, body);
    for (let i = 0; i < 20; i++) await etcd('kv/put', { key: btoa('filler'), value: btoa('x'.repeat(500_000)) });
    // the second one belongs to no member, like that of a removed one
    for (const memberID of [textAt(await etcd('maintenance/status'), 'header', 'member_id'), '1234'])
      await etcd('maintenance/alarm', { action: 'ACTIVATE', alarm: 'NOSPACE', memberID });
    await expectCauses('quota-exceeded cp1', 'alarm-orphaned ');
    bootstrap(0, 'etcd', 'defrag');
    expect(Number(textAt(await etcd('maintenance/status'), 'dbSize'))).toBeLessThan(5_000_000);
    bootstrap(0, 'etcd', 'alarms', '--disarm');
    await mark(given(), 'c');
    await expectCauses();
  });

  test('warns of a failed member that it cannot repair, and exits with 0', async () => {
    await damage([given().node('cp2')]);
    await expectCauses('etcd-damaged cp2');
    for (const command of [['plan'], ['apply', '--yes']]) {
      const { stdout, stderr } = bootstrap(0, ...command);
      expect(stderr).toContain('warning: ');
      expect(`${stdout}${stderr}`).toMatch(/cp2 etcd: its database is damaged.*nodes replace cp2/s);
    }
  });

  test('exits with 1 without a quorum, and names the repair', async () => {
    await damage([given().node('cp3')]);
    await eventually('the quorum is lost', () => run(given().dir, ['status']).stdout.includes('quorum lost'));
    expect(bootstrap(1, 'apply', '--yes').stderr).toMatch(/etcd has no quorum.*`bootstrap recover`/s);
  });
});
