import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { ensureCluster, must, NAMES, toggleLogLevel } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubeJson } from '../support/kube.ts';

const schedulers = async (): Promise<readonly (readonly string[])[]> => {
  const { items } = await kubeJson('get', 'pods', '-n', 'kube-system', '-l', 'component=kube-scheduler');
  return items.map((pod: { spec: { containers: { command: string[] }[] } }) => pod.spec.containers[0]?.command);
};

describe('a rollback', { timeout: 15 * 60_000 }, () => {
  beforeAll(ensureCluster);

  test('returns every control-plane node to the previous revision, and `apply` installs the new one again', async () => {
    const flag = toggleLogLevel('scheduler');
    must(await bootstrap('apply', '--yes'));
    const { seconds } = must(await bootstrap('rollback', '--yes'));
    figure('rollback', '`rollback` of three control-plane nodes', seconds, 's');
    for (const command of await schedulers()) expect(command).not.toContain(flag);
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 2 });
    must(await bootstrap('apply', '--yes'));
    const commands = await schedulers();
    for (const command of commands) expect(command).toContain(flag);
    expect(commands).toHaveLength(NAMES.length);
  });
});
