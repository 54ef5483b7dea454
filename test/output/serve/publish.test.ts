import { readdirSync, readFileSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { convertServedFiles, planServed, publishServed } from '../../../src/output/serve/published.ts';
import { loadSnapshot } from '../../../src/output/serve/snapshot.ts';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { SecretText } from '../../../src/util/secret.ts';
import { emptyDir, filesOf } from '../../support/cli.ts';
import { loopbackPair, podOf, tokenOf, wantedFor } from '../../support/serve-fixtures.ts';

const tls = await loopbackPair();
const at = () => join(emptyDir(), 'serve');

describe('the published files', () => {
  test('are complete, only accessible for their owner, and contain no token', async () => {
    const dir = at();
    await publishServed(dir, wantedFor(['cp1', 'node01'], tls, { others: ['node02'] }));
    expect(filesOf(dir)).toEqual([
      'index.json',
      'nodes/cp1.json',
      'nodes/node01.json',
      'tls/server.crt',
      'tls/server.key',
    ]);
    for (const file of filesOf(dir)) expect(statSync(join(dir, file)).mode & 0o777).toBe(0o600);
    expect(statSync(dir).mode & 0o777).toBe(0o700);
    for (const file of filesOf(dir)) expect(readFileSync(join(dir, file), 'utf8')).not.toContain(tokenOf('cp1'));
    const { nodes } = loadSnapshot(dir);
    expect([...nodes].map(([node, { list }]) => [node, list !== undefined])).toEqual([
      ['cp1', true],
      ['node01', true],
      ['node02', false],
    ]);
  });

  test('are only written if they change', async () => {
    const dir = at();
    expect(await publishServed(dir, wantedFor(['cp1'], tls))).toBe(true);
    const before = filesOf(dir).map((file) => statSync(join(dir, file)).ino);
    expect(await publishServed(dir, wantedFor(['cp1'], tls))).toBe(false);
    expect(filesOf(dir).map((file) => statSync(join(dir, file)).ino)).toEqual(before);
  });

  test('contain an encrypted key if the keys of the cluster directory are encrypted, and the server can read it', async () => {
    const dir = at();
    const wanted = { ...wantedFor(['cp1'], tls), recipients: [(await newIdentity()).recipient] };
    await publishServed(dir, wanted);
    expect(filesOf(dir).filter((file) => file.includes('key'))).toEqual(['tls/server.key.age']);
    expect(readFileSync(join(dir, 'tls/server.key.age'), 'utf8')).toMatch(/^-----BEGIN AGE ENCRYPTED FILE-----/);
    expect(await publishServed(dir, wanted)).toBe(false);
    expect(loadSnapshot(dir).tls.key.toString()).toBe(tls.key.reveal());
    await convertServedFiles(dir, undefined);
    expect(readFileSync(join(dir, 'tls/server.key'), 'utf8')).toBe(tls.key.reveal());
    expect(filesOf(dir)).not.toContain('tls/server.key.age');
  });

  test('are planned with the pods that start, restart and stop', async () => {
    const dir = at();
    const pods = (...list: ReturnType<typeof podOf>[]) => ({ served: [{ node: 'cp1', pods: list }] });
    const [a, b, c] = [podOf('a', 1), podOf('b', 1), podOf('c', 1)];
    expect(planServed(dir, pods(a))).toEqual([
      { node: 'cp1', kind: 'create', pods: [{ name: 'default/a', kind: 'start' }] },
    ]);
    await publishServed(dir, { ...wantedFor(['cp1'], tls), ...pods(a, b) });
    expect(planServed(dir, pods(a, b))).toEqual([]);
    expect(planServed(dir, pods(podOf('a', 2), c))).toEqual([
      {
        node: 'cp1',
        kind: 'change',
        pods: [
          { name: 'default/a', kind: 'restart' },
          { name: 'default/b', kind: 'stop' },
          { name: 'default/c', kind: 'start' },
        ],
      },
    ]);
    expect(planServed(dir, undefined)).toMatchObject([{ node: 'cp1', kind: 'remove' }]);
  });

  test('change only for the chosen nodes', async () => {
    const dir = at();
    await publishServed(dir, wantedFor(['cp1', 'cp2'], tls));
    const next = wantedFor(['cp1', 'cp2'], tls, { generation: 2 });
    expect(planServed(dir, next, new Set(['cp2'])).map(({ node }) => node)).toEqual(['cp2']);
    await publishServed(dir, next, new Set(['cp2']));
    const generation = (node: string) =>
      /"generation":"(\d)"/.exec(readFileSync(join(dir, `nodes/${node}.json`), 'utf8'))?.[1];
    expect([generation('cp1'), generation('cp2')]).toEqual(['1', '2']);
  });

  test('the list of a node without pods is deleted, and all files are deleted if nothing is served', async () => {
    const dir = at();
    await publishServed(dir, wantedFor(['cp1', 'cp2'], tls));
    await publishServed(dir, wantedFor(['cp1'], tls, { others: ['cp2'] }));
    expect(readdirSync(join(dir, 'nodes'))).toEqual(['cp1.json']);
    await publishServed(dir, undefined);
    expect(filesOf(dir)).toEqual([]);
  });

  test('are rejected if a kubelet could not read them', async () => {
    const big = podOf('big', 1);
    const wanted = { ...wantedFor(['cp1'], tls), served: [{ node: 'cp1', pods: [{ ...big, x: 'x'.repeat(11e6) }] }] };
    await expect(publishServed(at(), wanted)).rejects.toThrow(
      /cp1: its pods with `via: http` have 110\d+ bytes, but the kubelet only accepts/,
    );
  });
});

describe('a snapshot of the published files', () => {
  const published = async () => {
    const dir = at();
    await publishServed(dir, wantedFor(['cp1'], tls));
    return dir;
  };
  const spoil = async (file: string, change: (text: string) => string) => {
    const dir = await published();
    writeFileSync(join(dir, file), change(readFileSync(join(dir, file), 'utf8')));
    return dir;
  };

  test.each([
    ['nodes/cp1.json', (text: string) => text.slice(0, -2), 'nodes/cp1.json does not match index.json'],
    ['nodes/cp1.json', () => '', 'nodes/cp1.json does not match index.json'],
    ['index.json', (text: string) => text.slice(0, 100), /^index\.json .*JSON/],
    ['index.json', () => '', /^index\.json .*JSON/],
    ['index.json', () => '{"version": 2}', 'index.json has version 2, but only version 1 is supported'],
    ['tls/server.key', () => 'PRIVATE', 'tls/server.key does not match index.json'],
  ])('is invalid while %s is incomplete', async (file, change, why) => {
    const dir = await spoil(file, change);
    expect(() => loadSnapshot(dir)).toThrow(why);
  });

  test('is invalid if a list would stop pods, even if its digest matches', async () => {
    for (const body of ['{"kind":"PodList","items":[]}', '', '{}', '{"kind":"PodList","items":[{"kind":"Pod"}]}']) {
      const dir = await published();
      writeFileSync(join(dir, 'nodes/cp1.json'), body);
      const { createHash } = await import('node:crypto');
      const index = JSON.parse(readFileSync(join(dir, 'index.json'), 'utf8'));
      index.nodes.cp1.list.sha256 = createHash('sha256').update(body).digest('hex');
      writeFileSync(join(dir, 'index.json'), JSON.stringify(index));
      expect(() => loadSnapshot(dir)).toThrow(/^nodes\/cp1\.json /);
    }
  });

  test('is invalid if the key belongs to a different certificate, and errors contain no secrets', async () => {
    const dir = at();
    await publishServed(dir, { ...wantedFor(['cp1'], tls), tls: { ...tls, key: (await loopbackPair()).key } });
    expect(() => loadSnapshot(dir)).toThrow('tls/server.key does not belong to tls/server.crt');
  });

  test('is reused if nothing has changed', async () => {
    const dir = await published();
    const first = loadSnapshot(dir);
    expect(loadSnapshot(dir, first)).toBe(first);
  });

  test('never shows a token', () => {
    expect(JSON.stringify(new SecretText('abc'))).not.toContain('abc');
  });
});
