import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import type { TokenResults } from '../programs/bearer.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { removeClientPod, requestAsClientPod, startClientPod, waitForLease } from '../support/client-pod.ts';
import { ensureCluster, must, NAMES, NODE_ADDRESSES, type NodeName } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { CLUSTER, HOME } from '../support/places.ts';
import { asAdmin, commandsFor } from '../support/remedy.ts';
import { expectNoClientErrors, journal, killInPhase } from '../support/rotation.ts';
import { startProgram, withTestClients } from '../support/test-clients.ts';

const SCENARIO = 'rotate-sa-key';
const COMMAND = ['certs', 'rotate-sa-key', '--apply', '--yes'];
const DIR = join(HOME, 'kept', 'tokens');

/** Whether a TokenReview of an API server accepts a token. */
async function reviewed(node: NodeName, token: string): Promise<boolean> {
  const file = join(DIR, 'review.json');
  const review = { apiVersion: 'authentication.k8s.io/v1', kind: 'TokenReview', spec: { token } };
  writeFileSync(file, JSON.stringify(review), { mode: 0o600 });
  const path = '/apis/authentication.k8s.io/v1/tokenreviews';
  const said = await kubectl('--server', `https://${NODE_ADDRESSES[node]}:6443`, 'create', '--raw', path, '-f', file);
  return JSON.parse(said).status.authenticated === true;
}

const reviews = (token: string) => Promise.all(NAMES.map((node) => reviewed(node, token)));

describe('the key that signs service-account tokens is rotated', { timeout: 60 * 60_000 }, () => {
  let token = '';
  const tokenFile = join(DIR, 'before');

  beforeAll(async () => {
    await ensureCluster();
    await startClientPod();
    mkdirSync(DIR, { recursive: true, mode: 0o700 });
    token = (await kubectl('create', 'token', 'default', '--duration=4h')).trim();
    writeFileSync(tokenFile, token, { mode: 0o600 });
  });
  afterAll(removeClientPod);

  test('old tokens work until the old key is removed, new ones always, and no client fails', async () => {
    const controlPlane = Object.entries(NODE_ADDRESSES).map(([name, address]) => `${name}=${address}`);
    const bearer = await startProgram<TokenResults>('bearer', join(CLUSTER, 'admin.conf'), tokenFile, ...controlPlane);
    try {
      const seen = await withTestClients(async () => {
        expect(await reviews(token)).toEqual([true, true, true]);
        await killInPhase('sign', 'placing', 8000, COMMAND);
        const paused = must(await bootstrap(...COMMAND));
        figure(SCENARIO, 'after a kill while `sign` was under way: until it paused', paused.seconds, 's');
        expect(paused.stdout).toMatch(/must remain valid until \d{4}-\d\d-\d\d \d\d:\d\d UTC/);
        expect(journal()?.records.at(-1)).toMatchObject({ phase: 'sign', proven: expect.any(String) });
        expect(await reviews(token)).toEqual([true, true, true]);

        const refused = await bootstrap(...COMMAND, '--tokens-last', '0s');
        expect(refused.status, refused.stderr).toBe(76);
        // a pod blocks the phase until it has terminated, so kubectl must wait for that
        for (const app of ['kube-dns', 'kube-proxy'])
          await kubectl('delete', 'pods', '-n', 'kube-system', '-l', `k8s-app=${app}`, '--now');
        const [restart = ''] = commandsFor('Deployment default/inside', refused.stderr);
        await asAdmin(restart);
        await kubectl('rollout', 'status', 'deployment/inside', '--timeout=180s');
        const dropping = Date.now();
        const last = must(await bootstrap(...COMMAND, '--tokens-last', '0s'));
        figure(SCENARIO, '`distrust` of three control-plane nodes', last.seconds, 's');
        return dropping;
      });
      const borne = await bearer.found();
      expectNoClientErrors(SCENARIO, seen);
      figure(
        SCENARIO,
        'new tokens: signed, accepted (by three API servers), rejected',
        `${borne.minted}, ${borne.accepted}, ${borne.freshRefused.length}`,
      );
      expect(borne.freshRefused).toEqual([]);
      for (const [node, states] of Object.entries(borne.old)) {
        const [first] = states.filter(({ state }) => state === 'refused');
        expect(first?.at, JSON.stringify({ node, states })).toBeGreaterThan(seen.did);
        expect(states.at(-1)?.state).toBe('refused');
        figure(
          SCENARIO,
          `from the start of \`distrust\` until ${node} rejects the old token`,
          ((first?.at ?? 0) - seen.did) / 1000,
          's',
        );
      }
    } finally {
      bearer.stop();
    }
  });

  test('every API server returns 401 for the old token and accepts a new one', async () => {
    expect(await reviews(token)).toEqual([false, false, false]);
    const fresh = (await kubectl('create', 'token', 'default')).trim();
    expect(await reviews(fresh)).toEqual([true, true, true]);
  });

  test('a pod that uses the API continues', async () => {
    await waitForLease();
    expect((await requestAsClientPod()).stdout).toBe('200');
  });

  test('the cluster is healthy, and `plan` finds no changes', async () => {
    expect(journal()).toBeUndefined();
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
    expect(await bootstrap('status', '-q')).toMatchObject({ status: 0 });
  });
});
