import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { expect, onTestFinished, test } from 'vitest';
import { formatData, joinPatches, PROGRAMS, parseData } from '../../src/build/minor-data/tables.ts';
import { needTool } from '../support/tools.ts';

const ROOT = fileURLToPath(new URL('../..', import.meta.url));
const DATA = join(ROOT, 'src/kubernetes/data');
const read = (directory: string, name: string) => readFileSync(join(directory, name), 'utf8');

/** A copy of the data, an empty directory for programs, and the script. */
function workplace() {
  const directory = mkdtempSync(join(tmpdir(), 'bootstrap-minor-data-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  const [data, bin] = [join(directory, 'data'), join(directory, 'bin')];
  cpSync(DATA, data, { recursive: true });
  mkdirSync(bin);
  const run = (...args: readonly string[]) =>
    spawnSync(process.execPath, ['src/build/minor-data/main.ts', '--data', data, ...args], {
      cwd: ROOT,
      encoding: 'utf8',
    });
  return { data, bin, run };
}

test.runIf(needTool('kube-apiserver') && needTool('etcd') && needTool('unshare') && needTool('ip'))(
  'the programs of a minor version reproduce its deleted file, and the script lists what other tables lack',
  { tags: ['slow'], timeout: 300_000 },
  () => {
    const { data, run } = workplace();
    // conda-forge's package has all programs
    const bin = dirname(execFileSync('sh', ['-c', 'command -v kube-apiserver'], { encoding: 'utf8' }));
    const [, version = '', minor] =
      /v((1\.\d+)\.\d+)/.exec(execFileSync(join(bin, 'kube-apiserver'), ['--version'], { encoding: 'utf8' })) ?? [];
    rmSync(join(data, `${minor}.json`));
    const forget = (name: string, entry: RegExp) =>
      writeFileSync(join(data, name), read(data, name).replace(entry, ''));
    forget('pod-fields.json', /"hostPID": "\w+",/);
    forget('documents.json', /"omitManagedFields": "boolean",/);
    forget('instead.json', /"max-pods": "maxPods",/);

    const { status, stdout, stderr } = run(bin);

    expect({ status, stderr }).toEqual({ status: 0, stderr: '' });
    expect(read(data, `${minor}.json`)).toBe(read(DATA, `${minor}.json`).replace(/(?<="version": ")[\d.]+/, version));
    expect(stdout).toMatch(/To check by hand:\n {2}kube-apiserver: int64 instead of int is copied from/);
    expect(stdout).toMatch(/^data\/pod-fields.json.*\n {2}PodSpec: add hostPID \(boolean\)\n\n/m);
    expect(stdout).toMatch(
      /^data\/documents.json.*\n {2}Policy audit.k8s.io\/v1: add omitManagedFields \(boolean\)\n\n/m,
    );
    expect(stdout).toMatch(/^data\/instead.json.*\n {2}kubelet --max-pods \(int32\)\n\n/m);
    expect(stdout).toMatch(/^versions.json.*\n {2}coredns:v\S+\n {2}pause:\S+\n {2}etcd:\S+\n/m);
  },
);

test('a directory without the programs is reported with their names', () => {
  const { bin, run } = workplace();
  writeFileSync(join(bin, 'kube-apiserver'), '');
  expect(run(bin)).toMatchObject({
    status: 1,
    stderr: expect.stringContaining(`${bin} has no kube-controller-manager, kube-scheduler, kubelet`),
  });
});

test.runIf(needTool('unshare') && needTool('ip'))(
  'programs of different versions are rejected',
  { tags: ['slow'] },
  () => {
    const { bin, run } = workplace();
    for (const program of PROGRAMS) {
      const script = `#!/bin/sh\necho Kubernetes v1.${program === 'kubelet' ? 33 : 34}.1\n`;
      writeFileSync(join(bin, program), script, { mode: 0o755 });
    }
    expect(run(bin)).toMatchObject({
      status: 1,
      stderr: expect.stringMatching(/different versions: .*kubelet 1.33.1/),
    });
  },
);

const patch = (version: string, featureGates: object) => parseData(JSON.stringify({ version, featureGates }));

test('the file of a minor version keeps the names of all patches, with the states of the newest', () => {
  const older = patch('1.34.3', { Changed: 'beta on', Dropped: 'alpha off' });
  const newer = patch('1.34.10', { Added: 'beta on', Changed: 'beta off' });
  const joined = { version: '1.34.10', featureGates: { Added: 'beta on', Changed: 'beta off', Dropped: 'alpha off' } };
  expect(JSON.parse(formatData(joinPatches(older, newer)))).toEqual(joined);
  expect(JSON.parse(formatData(joinPatches(newer, older)))).toEqual(joined);
});

test('programs of the same patch replace the file', () => {
  const measured = patch('1.34.3', { Right: 'beta on' });
  expect(joinPatches(patch('1.34.3', { Wrong: 'beta on' }), measured)).toEqual(measured);
});
