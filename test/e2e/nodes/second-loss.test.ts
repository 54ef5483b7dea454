import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { ensureCluster, must, NAMES, reinstallHosts, waitUntilHealthy } from '../support/cluster.ts';
import { bootWith, OUT } from '../support/first-boot.ts';
import { ETCDCTL, kubectl } from '../support/kube.ts';
import { CLUSTER } from '../support/places.ts';
import { inHost } from '../support/rig.ts';
import { until } from '../support/until.ts';

const memberList = (host: string) => inHost(host, `${ETCDCTL} member list`);

test('a cluster that loses a voter during a replacement is recovered with its last write', {
  timeout: 20 * 60_000,
}, async () => {
  await ensureCluster();
  must(await bootstrap('nodes', 'replace', 'cp3', '--user-data', '--yes'));
  must(await bootstrap('user-data', '--node', 'cp3', '--provider', 'nocloud', '--out', OUT));
  await bootWith(['cp3']);
  await until('the learner runs', async () => /cp3.*true/.test(await memberList('cp1')) || undefined, 240);
  const written = await until('a write succeeds', () =>
    kubectl('create', 'configmap', `last-${Date.now()}`, '-o', 'name'),
  );
  await reinstallHosts('cp2');

  const advice = expect.stringContaining('`bootstrap recover`');
  const { problems } = JSON.parse((await bootstrap('status', '-o', 'json')).stdout);
  expect.soft(problems[0]).toMatchObject({ node: 'cp2', hint: advice });
  expect.soft(await bootstrap('apply', '--yes')).toMatchObject({ status: 76, stderr: advice });
  expect(must(await bootstrap('recover', '--yes')).stderr).toContain('The data of cp3 does not count');

  await waitUntilHealthy();
  await kubectl('get', written.trim());
  for (const name of NAMES) expect((await memberList(name)).match(/, false$/gm), name).toHaveLength(3);
  expect(existsSync(join(CLUSTER, 'pki/replacement.json'))).toBe(false);
});
