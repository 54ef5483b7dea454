import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { BOOTSTRAP } from '../support/cli.ts';
import { canRunWithoutNetwork, nodeWithoutNetwork, projectWith } from '../support/library.ts';
import { blocksOf } from '../support/manual.ts';

const HEAD = `import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { BootstrapError, createCluster, enterNextPhase } from 'bootstrap-kubernetes';

const spec = { kubernetesVersion: 'v1.37.4', nodes: [{ name: 'cp1', addresses: ['192.0.2.11'] }] };
const cluster = await createCluster('a', { apiVersion: 'bootstrap/v1beta1', kind: 'Cluster', spec });
const isError = (code, text) => (error) => error instanceof BootstrapError && error.code === code && error.message.includes(text);
`;

/** The script must exit by itself, and the library must print nothing. */
function runSilently(script: string): string {
  const dir = projectWith(HEAD + script);
  const { status, stdout, stderr } = nodeWithoutNetwork(dir, 'script.mjs');
  expect({ status, stdout, stderr }).toEqual({ status: 0, stdout: '', stderr: '' });
  return dir;
}

describe.runIf(canRunWithoutNetwork())('a script with the built library', { timeout: 120_000 }, () => {
  test('works as in the guide', () => {
    const [example = ''] = blocksOf('docs/guides/library.md', 'js');
    const dir = projectWith(example);

    const { status, stdout, stderr } = nodeWithoutNetwork(dir, 'node_modules/zx/build/cli.js', 'script.mjs');
    expect(status, stderr).toBe(0);
    expect(stdout).toMatch(/^cp3 has \d+ files\n\s*\d+ cp1\.user-data$/m);
    expect(stdout).toContain('renewed 0 certificates');
    expect(stdout).toContain('cp1: etcd restarts: /etc/kubernetes/pki/etcd/ca-bundle.crt gains');
    expect(stdout).toContain('Run a delivery script for cp1, cp2 and cp3');
  });

  test('gets the steps and reasons that the command prints', () => {
    const dir = runSilently(
      `writeFileSync('result.json', JSON.stringify(await enterNextPhase(cluster, ['etcd', 'kubernetes'])));`,
    );
    const { steps, manifests, files } = JSON.parse(readFileSync(join(dir, 'result.json'), 'utf8'));

    const { stdout } = nodeWithoutNetwork(dir, BOOTSTRAP, 'certs', 'rotate-ca', '--status', '--dir', 'a', '-o', 'json');
    expect(manifests).toHaveLength(4);
    expect(JSON.parse(stdout)).toMatchObject({ steps, manifests, files });
  });

  test('rotates and rolls back, but only with confirmations, and with the guards of the commands', () => {
    runSilently(`
      process.on('newListener', (name) => assert.doesNotMatch(String(name), /^SIG|uncaught/));
      const next = async (subject, options) => {
        const { outcome, phase } = await enterNextPhase(cluster, subject, options);
        return outcome + ' ' + phase;
      };

      assert.equal(await next('all', { dryRun: true }), 'dry-run trust');
      assert.equal(await next('all'), 'deliver trust');
      await assert.rejects(next('all'), isError('usage', 'confirm that the phase "trust" was delivered'));
      await assert.rejects(next('service-account', { yes: true }), isError('refused', 'in progress'));
      for (const expected of ['deliver issue', 'deliver distrust', 'finished distrust'])
        assert.equal(await next('all', { yes: true }), expected);

      assert.equal(await next('service-account'), 'deliver trust');
      assert.match(await next('service-account', { rollback: true }), /^deliver/);
      assert.match(await next('service-account', { rollback: true, yes: true }), /^finished/);

      assert.equal(await next('encryption'), 'deliver trust');
      await assert.rejects(next('encryption', { yes: true, force: true }), isError('refused', 'no API server responds'));
      assert.equal(process.exitCode, undefined);
    `);
  });
});
