import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test, vi } from 'vitest';
import { annotateRecord } from '../../src/health/state/bootstrap-config-map.ts';
import { plainText, suggest } from '../../src/util/advice.ts';
import { bootstrapHere, emptyDir, filesOf, HA_OPTIONS } from '../support/cli.ts';

const KUBEADM = `apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 192.0.2.11}
nodeRegistration: {name: cp1, ignorePreflightErrors: [Swap]}
`;

test.for([HA_OPTIONS, ['--from-kubeadm', 'kubeadm.yaml']])(
  'init writes commands as plain text: %s',
  async (options) => {
    const dir = emptyDir();
    writeFileSync(join(dir, 'kubeadm.yaml'), KUBEADM);
    expect((await bootstrapHere(dir, 'init', ...options)).status).toBe(0);

    const read = (path: string) => readFileSync(join(dir, path), 'utf8');
    expect(read('cluster.yaml')).toContain('`bootstrap ');
    expect(filesOf(dir).filter((path) => read(path) !== plainText(read(path)))).toEqual([]);
  },
);

test('records in the API get commands as plain text', async () => {
  const request = vi.fn(async () => ({ status: 200, body: Buffer.from('{}') }));
  await annotateRecord({ request } as never, 'smoke-test', suggest('bootstrap status'));
  expect(JSON.stringify(request.mock.calls)).toContain('"`bootstrap status`"');
});

test('the commands in the description of a field select the cluster, and a secret flag is named without its value', async () => {
  const dir = emptyDir();
  await bootstrapHere(dir, 'init', '--dir', 'prod', ...HA_OPTIONS);

  const { stdout } = await bootstrapHere(dir, 'explain', 'spec.pki.encryption', '--dir', 'prod');
  const commands = stdout.match(/`bootstrap [^`]*`/g) ?? [];
  expect(commands.length).toBeGreaterThan(1);
  expect(commands.filter((command) => !command.endsWith(' --dir prod`'))).toEqual([]);

  const token = 'spec.etcd.local.extraArgs.initial-cluster-token=abcdef';
  const preview = await bootstrapHere(dir, 'render', '--dir', 'prod', '--dry-run', '--set', token);
  expect(preview.stdout).toContain('etcd restarts: --initial-cluster-token changes');
});

test('a rollback that names other CAs than the rotation gets the command for its rollback, not for resuming it', async () => {
  const dir = emptyDir();
  await bootstrapHere(dir, 'init', ...HA_OPTIONS);
  await bootstrapHere(dir, 'certs', 'rotate-ca', 'etcd');

  const { status, stderr } = await bootstrapHere(dir, 'certs', 'rotate-ca', 'all', '--rollback', '--dry-run');
  expect(status).toBe(76);
  expect(stderr).toContain('bootstrap certs rotate-ca etcd --rollback --apply`');
});
