import { existsSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { expect, test } from 'vitest';
import type { ApiClient } from '../../../src/clients/api-client.ts';
import { readYaml } from '../../../src/config/read/read-yaml.ts';
import { at } from '../../../src/config/tree.ts';
import { packFiles } from '../../../src/util/tar.ts';
import type { TaskContext } from '../../../src/workflows/apply/context.ts';
import {
  restoreFilesFromSecret,
  storeDirectoryInSecret,
} from '../../../src/workflows/apply/finish/stored-directory.ts';
import type { TaskInput } from '../../../src/workflows/apply/input.ts';
import { emptyDir } from '../../support/cli.ts';
import { file } from '../../support/spec.ts';

const spaceIn = (dir: string) => ({ dir, clusterFile: join(dir, 'cluster.yaml'), show: (path: string) => path });

const write = (dir: string, files: Readonly<Record<string, string>>) => {
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(dir, name)), { recursive: true });
    writeFileSync(join(dir, name), text);
  }
};

/** The API with only this Secret. */
function apiWith(stored: { data?: unknown } = {}) {
  const api = {
    get: async () => stored,
    apply: async (_path: string, { data }: { readonly data: unknown }) => {
      stored.data = data;
    },
  };
  return api as unknown as ApiClient;
}

test('the files of the user are stored and restored, but no keys of bootstrap and nothing outside of the directory', async () => {
  const [dir, outside, target] = [emptyDir(), emptyDir(), emptyDir()];
  const text = file(`files:
- {path: /etc/motd, source: files/motd}
- {path: /etc/key, source: pki/ca.key}
nodes: [{name: cp1, addresses: [192.0.2.1]}]`);
  write(outside, { 'secret.yaml': 'secret' });
  write(dir, {
    'cluster.yaml': text,
    'files/motd': 'hello',
    'files/other': 'not used',
    'pki/ca.key': 'key',
    'addons/web/pod.yaml': 'pod',
    'profiles/house.yaml': 'house',
  });
  symlinkSync(join(outside, 'secret.yaml'), join(dir, 'profiles/link.yaml'));
  symlinkSync(outside, join(dir, 'templates'));
  const api = apiWith();
  const connections = { nodeClients: new Map([['cp1', { api: async () => api }]]), workers: [] };
  const [tree] = readYaml({ file: 'cluster.yaml', text }).documents;
  const cluster = { layers: [], controlPlaneNodes: [{ name: 'cp1' }], spec: tree && at(tree, ['spec']) };
  const found = { workspace: spaceIn(dir), config: { cluster }, connections };
  const task = await storeDirectoryInSecret(found as unknown as TaskInput);
  await task?.run?.({} as TaskContext);

  write(target, { 'profiles/house.yaml': 'newer' });
  await expect(restoreFilesFromSecret(api, spaceIn(target), { dryRun: true })).rejects.toThrow(
    'must be restored first',
  );
  expect((await restoreFilesFromSecret(api, spaceIn(target), { dryRun: false })).text).toBe(text);
  const read = (name: string) =>
    existsSync(join(target, name)) ? readFileSync(join(target, name), 'utf8') : undefined;
  expect(['files/motd', 'addons/web/pod.yaml', 'profiles/house.yaml'].map(read)).toEqual(['hello', 'pod', 'newer']);
  expect(['pki/ca.key', 'files/other', 'profiles/link.yaml', 'templates', 'cluster.yaml'].map(read)).toEqual(
    Array.from({ length: 5 }, () => undefined),
  );
});

test('a manipulated Secret cannot write other files', async () => {
  const parent = emptyDir();
  const dir = join(parent, 'cluster');
  const names = ['../evil', '/evil', 'profiles/../../evil', '.git/config', 'pki/ca.crt', 'profiles/good.yaml'];
  const files = names.map((path) => ({ path, content: Buffer.from('x') }));
  const data = { 'directory.tar.gz': gzipSync(await packFiles(files)).toString('base64') };
  expect(await restoreFilesFromSecret(apiWith({ data }), spaceIn(dir), { dryRun: false })).toEqual({
    text: undefined,
    written: [join(dir, 'profiles/good.yaml')],
  });
  const found = ['evil', 'cluster/.git/config', 'cluster/pki/ca.crt', 'cluster/profiles/good.yaml'];
  expect(found.map((name) => existsSync(join(parent, name)))).toEqual([false, false, false, true]);
});
