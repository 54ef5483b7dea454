import { existsSync, mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrap, emptyDir } from '../support/cli.ts';
import { newFile, THREE } from '../support/spec.ts';

function withClusters(...names: readonly string[]): string {
  const parent = emptyDir();
  for (const name of names) {
    mkdirSync(join(parent, name));
    writeFileSync(join(parent, name, 'cluster.yaml'), newFile(THREE));
  }
  return parent;
}

test('{dir} is replaced by the unchanged name of a directory', () => {
  const parent = withClusters('a$$b', "c$'d");
  for (const name of readdirSync(parent)) bootstrap(parent, 'init', '--dir', name);
  const ran = bootstrap(parent, 'render', '--dir', '*', '--file', '{dir}/cluster.yaml');
  expect(ran).toMatchObject({ status: 0, stderr: '' });
});

test('a line break in the name of a directory is rejected for cron, and escaped for systemd', () => {
  const parent = withClusters('a\nb');
  const cron = bootstrap(parent, 'certs', 'schedule', '--cron', '--dir', 'a\nb');
  expect(cron).toMatchObject({ status: 64, stdout: '', stderr: expect.stringContaining('contains a line break') });
  expect(bootstrap(parent, 'certs', 'schedule', '--dir', 'a\nb').stdout).toContain('a\\x0ab');
});

test('init writes nothing if the cluster file would be too large to read', () => {
  const parent = emptyDir();
  const long = `spec.files=[{path: /etc/motd, content: ${'x'.repeat(1 << 20)}}]`;
  const ran = bootstrap(parent, 'init', '--dir', 'new', '--node', 'cp1=10.0.0.11', '--set', long);
  expect(ran).toMatchObject({ status: 65, stderr: expect.stringContaining('more than the limit of 1 MiB') });
  expect(existsSync(join(parent, 'new'))).toBe(false);
});
