import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { edit, ensureCluster, must } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { staticPods } from '../support/kube.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'crashing flag';

/** The cluster file does not install the CA, and `bootstrap` does not know whether the host has it. */
const FLAGS = {
  'spec.apiServer.extraArgs.oidc-issuer-url': 'https://x.example',
  'spec.apiServer.extraArgs.oidc-client-id': 'x',
  'spec.apiServer.extraArgs.oidc-ca-file': '/etc/ssl/certs/missing.pem',
};
const NO_FLAGS = Object.fromEntries(Object.keys(FLAGS).map((path) => [path, undefined]));

describe('a flag that makes the API server crash', { timeout: 15 * 60_000 }, () => {
  beforeAll(ensureCluster);
  afterAll(() => edit(NO_FLAGS));

  test('is rolled back on the first control-plane node with the reason, and the others do not change', async () => {
    const before = await staticPods();
    edit(FLAGS);
    const began = performance.now();
    let recognised = 0;
    const running = startBootstrap('apply', '--yes');
    await running.line(/file installed/);
    const placed = performance.now();
    await running.line(/rolling back/).then(() => {
      recognised = performance.now();
    });
    const { status, stderr } = await running.ended;
    figure(SCENARIO, 'from the new manifest until the crash is detected', (recognised - placed) / 1000, 's');
    figure(
      SCENARIO,
      'from then until the control-plane node is healthy again',
      (performance.now() - recognised) / 1000,
      's',
    );
    figure(SCENARIO, '`apply`, total', (performance.now() - began) / 1000, 's');
    expect(status, stderr).toBe(1);
    expect(stderr).toContain('/etc/ssl/certs/missing.pem: no such file or directory');
    const first = /One at a time: (\S+),/.exec(stderr)?.[1];
    expect(stderr).toContain(`not changed: ${/One at a time: \S+, (.*)/.exec(stderr)?.[1]}`);
    const isOther = ({ node }: { readonly node: string }) => node !== first;
    expect((await staticPods()).filter(isOther)).toEqual(before.filter(isOther));
  });

  test('leaves a healthy cluster after it is removed from the cluster file', async () => {
    edit(NO_FLAGS);
    // the kubelet reports this at one of its next syncs
    await until('all pods are Ready', async () => (await staticPods()).every(({ ready }) => ready) || undefined, 90);
    const again = must(await bootstrap('apply', '--yes'));
    expect(again.stdout).toContain('nothing to do');
    expect(await bootstrap('status')).toMatchObject({ status: 0 });
  });
});
