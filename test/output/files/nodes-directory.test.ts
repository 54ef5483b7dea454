import {
  existsSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  statSync,
  truncateSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, describe, expect, it } from 'vitest';
import { makeNodeFiles, type NodeFiles } from '../../../src/node-files/node-files.ts';
import { planDirectory, writeDirectory } from '../../../src/output/files/nodes-directory.ts';

const KEY = '/etc/kubernetes/pki/ca.key';

function nodeFiles(node: string, content: string): NodeFiles {
  const file = { path: KEY, content: Buffer.from(content), mode: 0o600, owner: 'root:root', sensitive: true } as const;
  return makeNodeFiles(node, [], [{ ...file, effect: { kind: 'none' } }]);
}

describe('the directory with the files of all nodes', () => {
  let root: string;
  beforeEach(() => {
    root = join(mkdtempSync(join(tmpdir(), 'directory-')), 'nodes');
  });
  afterEach(() => rmSync(join(root, '..'), { recursive: true }));

  async function write(...fileSets: readonly NodeFiles[]) {
    const plan = planDirectory(root, fileSets, new Set(fileSets.map(({ node }) => node)));
    expect(plan.foreign).toEqual([]);
    await writeDirectory(root, fileSets, plan);
    return plan;
  }

  it('is repaired after a power failure that has left empty files, including the index', async () => {
    await write(nodeFiles('cp1', 'a'), nodeFiles('cp2', 'a'));
    for (const file of ['.rendered.json', `cp1${KEY}`, `cp2${KEY}`]) truncateSync(join(root, file));
    await write(nodeFiles('cp1', 'a'), nodeFiles('cp2', 'b'));
    expect(readFileSync(join(root, `cp2${KEY}`), 'utf8')).toBe('b');
  });

  it('can be copied to the root directory of a machine without making that accessible only for root', async () => {
    await write(nodeFiles('cp1', 'a'));
    const modes = [root, join(root, 'cp1')].map((dir) => (statSync(dir).mode & 0o777).toString(8));
    expect(modes).toEqual(['700', '755']);
  });

  it('keeps nothing of a removed node, not even temporary files of an interrupted run', async () => {
    await write(nodeFiles('cp1', 'a'), nodeFiles('cp2', 'a'));
    writeFileSync(join(root, 'cp2/etc/kubernetes/pki/.ca.key.tmp-0123456789ab'), 'a');
    await write(nodeFiles('cp1', 'a'));
    expect(existsSync(join(root, 'cp2'))).toBe(false);
  });

  it('banned files are deleted, even if they are unmanaged', async () => {
    await write(nodeFiles('cp1', 'a'));
    writeFileSync(join(root, `cp1${KEY}`), 'a key of before');
    const bare = makeNodeFiles('cp1', [], []);
    const plan = (banned?: ReadonlySet<string>) => planDirectory(root, [bare], new Set(['cp1']), banned);
    expect(plan().strays).toEqual([`cp1${KEY}`]);
    await writeDirectory(root, [bare], plan(new Set([KEY])));
    expect(existsSync(join(root, `cp1${KEY}`))).toBe(false);
  });

  it('never overwrites a file of the user', () => {
    mkdirSync(join(root, 'cp1/etc/kubernetes/pki'), { recursive: true });
    writeFileSync(join(root, `cp1${KEY}`), 'mine');
    expect(planDirectory(root, [nodeFiles('cp1', 'a')], new Set(['cp1'])).foreign).toEqual([`cp1${KEY}`]);
  });

  it('does not treat unreadable files as missing, and reports the system error', async () => {
    mkdirSync(join(root, `cp1${KEY}`), { recursive: true });
    expect(() => planDirectory(root, [nodeFiles('cp1', 'a')], new Set(['cp1']))).toThrow(/ca\.key: cannot be read: /);
    rmSync(root, { recursive: true });
    mkdirSync(join(root, 'cp1'), { recursive: true });
    writeFileSync(join(root, 'cp1/etc'), '');
    await expect(write(nodeFiles('cp1', 'a'))).rejects.toThrow(/cp1\/etc: cannot be written: file already exists/);
  });
});
