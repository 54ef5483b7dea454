import { expect, onTestFinished, test } from 'vitest';
import { publishServed } from '../../../src/output/serve/published.ts';
import { type Pem, SecretText } from '../../../src/util/secret.ts';
import { pollAsKubelet } from '../../../src/workflows/rotation/pod-server.ts';
import { startServing } from '../../output/serve/serving.ts';
import { emptyDir } from '../../support/cli.ts';
import { loopbackPair, tokenOf, wantedFor } from '../../support/serve-fixtures.ts';

test('a request from a node shows whether `serve` has followed the rotation, and is not counted as a poll', async () => {
  const [dir, old, fresh] = [emptyDir(), await loopbackPair(), await loopbackPair()];
  await publishServed(dir, wantedFor(['w1'], old, { others: ['w2'] }));
  const server = await startServing(dir);
  onTestFinished(() => void server.process.kill('SIGKILL'));
  const endpoint = { host: '127.0.0.1', port: server.port };
  const both = `${old.certificate}${fresh.certificate}` as Pem;
  const poll = (node: string, issuer?: Pem, trusted = both) => {
    const [token, { signal }] = [new SecretText(tokenOf(node)), new AbortController()];
    return pollAsKubelet({ reach: endpoint, endpoint, node, token, trusted, issuer, signal });
  };

  expect(await poll('w1')).toBeUndefined();
  expect(await poll('w1', fresh.certificate)).toEqual({ code: 'removed-ca' });
  expect(await poll('w1', undefined, fresh.certificate)).toMatchObject({ code: 'unusable' });
  expect(await poll('w2')).toEqual({ code: 'unusable', seen: 'it responds with status 404' });
  expect(await poll('w3')).toEqual({ code: 'unusable', seen: 'it responds with status 401' });
  const metrics = await (await fetch(`http://127.0.0.1:${server.metricsPort}/metrics`)).text();
  expect(metrics).not.toContain('last_poll_seconds{');

  await publishServed(dir, wantedFor(['w1'], fresh));
  await expect.poll(() => poll('w1', fresh.certificate), { timeout: 20_000 }).toBeUndefined();
  await server.stop('SIGKILL');
  expect(await poll('w1')).toMatchObject({ code: 'no-response' });
}, 60_000);
