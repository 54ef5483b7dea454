import { describe, expect, test } from 'vitest';
import { HAS_TOOLS, TIMEOUT_MS } from '../../support/rollout-faults.ts';
import { PROFILES_FILE, withoutDefaultProfile } from '../../support/scheduler-profile.ts';
import { begin, run, sharedWorld } from '../../world/commands.ts';
import { runEtcdctl } from '../../world/etcdctl.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 170 s

const APPLY = ['apply', '--yes', '--timeout', '15s'];

/** A value that cannot be decoded fails every list of events. */
const DAMAGED_EVENT = '/registry/events/default/damaged';

describe.runIf(HAS_TOOLS)('if a change fails its test', { timeout: TIMEOUT_MS }, () => {
  const given = sharedWorld(1);
  const node = () => given().node('cp1');
  const command = (status: number, ...args: readonly string[]) => run(given().dir, args, { status });
  const hasSetting = (maxPods: number) =>
    node().read('/var/lib/kubelet/config.yaml')?.includes(`maxPods: ${maxPods}`) === true;
  const beginChange = async (maxPods: number) => {
    given().clusterFile({ kubelet: { config: { maxPods } } });
    const applying = begin(given().dir, APPLY);
    await eventually('the change is installed', () => hasSetting(maxPods));
    return applying;
  };

  test('it is rolled back, and a failure that remains is recorded', async () => {
    command(0, 'apply', '--yes');
    const applying = await beginChange(123);
    node().breakNetwork('api');
    const { status, stderr } = await applying.ended;
    expect(status, stderr).toBe(1);
    expect(stderr).toMatch(/a smoke test starts a pod on cp1[\s\S]*the cause may lie elsewhere/);
    expect(hasSetting(123)).toBe(false);
    expect(command(2, 'status').stdout).toContain('the last test after a change has failed');
  });

  test('later runs fail, but certificates are renewed', () => {
    given().clusterFile({});
    expect(command(1, 'apply', '--yes', '--timeout', '1s').stderr).toContain('has failed since an earlier change');
    command(0, 'certs', 'renew', '--apply', '--yes');
  });

  test('a fix is applied, and ends the failure', async () => {
    const applying = await beginChange(124);
    node().breakNetwork();
    const { status, stderr } = await applying.ended;
    expect(status, stderr).toBe(0);
    expect(hasSetting(124)).toBe(true);
    command(0, 'status');
  });

  test('a run whose last test cannot read the API fails, until a later run finishes the test', async () => {
    const applying = await beginChange(125);
    runEtcdctl(given(), 'put', DAMAGED_EVENT, 'x');
    const { status, stderr } = await applying.ended;
    expect(status, stderr).toBe(1);
    expect(stderr).toContain('its test could not be finished');
    expect(hasSetting(125)).toBe(true);
    command(1, 'apply', '--yes', '--timeout', '1s');
    runEtcdctl(given(), 'del', DAMAGED_EVENT);
    command(0, ...APPLY);
  });

  test('a reboot whose last test has failed is tested again, although no machine needs a reboot', async () => {
    const failures = [{ key: 'cp1 api-service', text: 'no response', change: 'updates' }];
    const annotations = { 'bootstrap/smoke-test': JSON.stringify({ nodes: ['cp1'], failures }) };
    const api = given().api();
    await api.request('/api/v1/namespaces/kube-system/configmaps/bootstrap?fieldManager=bootstrap-smoke-test', {
      method: 'PATCH',
      type: 'application/apply-patch+yaml',
      body: { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'bootstrap', annotations } },
    });
    const reboot = ['nodes', 'reboot', '--all', '--if-needed', '--yes', '--timeout'];
    node().breakNetwork('api');
    expect(command(1, ...reboot, '1s').stderr).toContain('the cluster fails its test');
    node().breakNetwork();
    command(0, ...reboot, '15s');
    command(0, 'status');
  });

  const disableProfile = (flags = {}) => given().clusterFile(withoutDefaultProfile(flags));
  const isProfileDisabled = () => node().manifests()['kube-scheduler.yaml']?.includes(PROFILES_FILE) === true;

  test('it is rolled back although the kubelet was stopped before', async () => {
    await node().ssh('systemctl stop kubelet');
    disableProfile();
    expect(command(1, 'apply', '--yes').stderr).toContain('disables the profile default-scheduler: rolling back');
    expect(isProfileDisabled()).toBe(false);
  });

  test('it is rolled back although its first run was killed, and the cluster file has changed again', async () => {
    disableProfile({ v: 1 });
    const applying = begin(given().dir, APPLY);
    await eventually('the change is installed', () => /files? installed/.test(applying.said()));
    applying.signal('SIGKILL');
    await applying.ended;
    disableProfile({ v: 2 });
    expect(command(1, 'apply', '--yes').stderr).toContain('disables the profile default-scheduler: rolling back');
    expect(isProfileDisabled()).toBe(false);
  });

  test('a rollback is not reported to have helped while the API cannot be read', async () => {
    disableProfile({ v: 3 });
    const applying = begin(given().dir, ['apply', '--yes', '--timeout', '30s']);
    await eventually('the change is installed', isProfileDisabled);
    runEtcdctl(given(), 'put', DAMAGED_EVENT, 'x');
    expect((await applying.ended).stderr).toContain('the test after the rollback could not be finished');
    expect(isProfileDisabled()).toBe(false);
    runEtcdctl(given(), 'del', DAMAGED_EVENT);
    given().clusterFile({ kubelet: { config: { maxPods: 125 } } });
    expect(command(2, 'status').stdout).toContain('the last test after a change has failed');
    command(0, 'apply', '--yes');
    command(0, 'status');
  });
});
