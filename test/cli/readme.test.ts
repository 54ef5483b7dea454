import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, existsSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrap, emptyDir, filesOf, HA_OPTIONS } from '../support/cli.ts';
import { blocksOf, ROOT, read } from '../support/manual.ts';
import { leftOut, needTool } from '../support/tools.ts';
import { run as runIn, TIMEOUT_MS } from '../world/commands.ts';
import { startWorld } from '../world/world.ts';

const [[INIT = ''] = [], TESTS, [ZX = ''] = [], FOR_CLOUD = [], ROTATION = [], , PODS = []] = blocksOf(
  'README.md',
  'sh',
).map((block) =>
  block
    .trim()
    .replace(/\s*\\\n\s*/g, ' ')
    .split('\n'),
);

const CERTIFICATES = read('README.md').match(/(?<=`)bootstrap certs .*? --apply(?=`)/g) ?? [];

const runShell = (cwd: string, line: string) =>
  execFileSync('bash', ['-c', line], { cwd, encoding: 'utf8', stdio: 'pipe' });

/** A rotation looks for an API at the example addresses. */
const WITHOUT_NETWORK = process.getuid?.() === 0 ? ['--net'] : ['--net', '--map-current-user'];

function canRunOffline(): boolean {
  if (!needTool('bash') || !needTool('unshare')) return false;
  if (spawnSync('unshare', [...WITHOUT_NETWORK, 'true']).status === 0) return true;
  leftOut("allow network namespaces to test the README's first commands");
  return false;
}

const USER_DATA = 'user-data/cp3.yaml.gz';
const CERTIFICATE = 'nodes/cp3/etc/kubernetes/pki/apiserver.crt';
const MANIFEST = 'nodes/cp3/etc/kubernetes/manifests/kube-apiserver.yaml';

/** As in a clone, there is no program `bootstrap`. */
const PATH = process.env['PATH']?.replaceAll(/[^:]*support\/bin:/g, '');

function runOffline(clone: string, script: string): string {
  const command = [...WITHOUT_NETWORK, 'bash', '-c', `exec 2>&1; ${script}`];
  return execFileSync('unshare', command, { cwd: clone, encoding: 'utf8', env: { ...process.env, PATH } });
}

function expectOneScreen(output: string): void {
  const rows = output
    // its length depends on the place of the repository
    .replaceAll(/\/\S+\/docs\//g, 'docs/')
    .trimEnd()
    .split('\n')
    .map((line) => Math.ceil(line.length / 80) || 1);
  expect(
    rows.reduce((sum, each) => sum + each),
    output,
  ).toBeLessThanOrEqual(24);
  expect(output).not.toMatch(/(?:^|[ `])bootstrap (?:apply|certs|plan|render|user-data)/m);
}

/** Runs a line, and returns which of these three files it has written. */
function listChanges(clone: string, line: string): readonly string[] {
  const paths = [USER_DATA, CERTIFICATE, MANIFEST];
  const readAll = () =>
    paths.map((path) => join(clone, 'demo', path)).map((path) => existsSync(path) && readFileSync(path, 'hex'));
  const before = readAll();
  // the reasons for the manifests of a rotation come on top
  expectOneScreen(runOffline(clone, line).replace(/^ {2}\S+ restarts: .*\n(?: {4}.*\n)*/gm, ''));
  const after = readAll();
  return paths.filter((_, i) => after[i] !== before[i]);
}

function expectDemo(clone: string): void {
  expect(listChanges(clone, INIT.replace('npm ci && ', ''))).toEqual([CERTIFICATE, MANIFEST]);
  const [listing = '', excerpts = ''] = blocksOf('README.md', 'text');
  const shown = runShell(clone, `echo ${listing.replaceAll('\n', ' ')}`)
    .trim()
    .split(' ');
  expect(shown).toContain(`demo/${MANIFEST}`);
  expect(shown.filter((path) => !existsSync(join(clone, path)))).toEqual([]);
  let file = '';
  for (const [, name, line = ''] of excerpts.matchAll(/^(\S*) +(.+)/gm)) {
    if (name) file = shown.find((path) => path.includes('/cp1/') && path.endsWith(`/${name}`)) ?? name;
    expect(readFileSync(join(clone, file), 'utf8')).toContain(`${line}\n`);
  }
  expect(FOR_CLOUD.flatMap((line) => listChanges(clone, line))).toEqual([USER_DATA]);
  expect(readFileSync(join(clone, 'demo/user-data/cp3.yaml'), 'utf8')).toContain('--advertise-address=192.0.2.13');
  const readCas = () => readFileSync(join(clone, 'demo/nodes/cp3/etc/kubernetes/pki/ca-bundle.crt'), 'utf8');
  const oldCa = readCas();
  // without a terminal, --yes answers the question of the later runs
  const runs = [...ROTATION, ...Array(3).fill(`${ROTATION.at(-1)} --yes`)];
  expect(runs.map((line) => listChanges(clone, line))).toEqual([
    [CERTIFICATE],
    [MANIFEST],
    [CERTIFICATE],
    [MANIFEST],
    [],
  ]);
  expect(readCas()).not.toContain(oldCa);
  expect(existsSync(join(clone, 'demo/pki/rotation.json'))).toBe(false);
}

test.runIf(canRunOffline())(
  'the commands without machines write the listed files, user-data and new certificates',
  { timeout: TIMEOUT_MS },
  () => {
    const clone = emptyDir();
    symlinkSync(join(ROOT, 'dist'), join(clone, 'dist'));
    expectDemo(clone);
  },
);

test.runIf(canRunOffline())(
  'the commands without machines run as printed in a fresh clone, and leave it clean',
  { tags: ['slow'], timeout: 900_000 },
  () => {
    const clone = emptyDir();
    // unlike `git clone`, this includes changes that are not committed
    const files = runShell(ROOT, 'git ls-files -z --cached --others --exclude-standard').split('\0');
    for (const path of files.filter((each) => each && existsSync(join(ROOT, each))))
      cpSync(join(ROOT, path), join(clone, path));
    runShell(clone, 'git init --quiet && git add .');
    runShell(clone, INIT.replace(/ && .*/, ''));
    expectDemo(clone);
    expect(runShell(clone, 'git ls-files --modified --others --exclude-standard')).toBe('');
  },
);

test('no command has a comment, which an interactive zsh would pass as arguments', () => {
  expect(blocksOf('README.md', 'sh').join('')).not.toMatch(/(?:^|\s)#/);
});

test('the command for the tests is what CI runs with only Node.js and git', () => {
  const inCi = read('.ci/run').match(/(?<=\bPATH=\$bare )npm \w+/gm);
  expect(TESTS).toEqual([inCi?.join(' && ')]);
});

test.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'the commands for certificates renew them on the node, then rotate the CAs and regenerate the manifests',
  { tags: ['slow'], timeout: 2 * TIMEOUT_MS },
  async () => {
    const world = await startWorld({ nodes: 1 });
    const inWorld = (command = '') =>
      runIn(world.dir, [...command.replace(' --dir prod', '').split(' ').slice(1), '--yes'], { status: 0 });
    const [certificate, ca, manifest] = ['pki/apiserver.crt', 'pki/ca.crt', 'manifests/kube-apiserver.yaml'];
    const changedBy = (command = '') => {
      const onNode = (path: string) => world.node('cp1').read(`/etc/kubernetes/${path}`);
      const before = [certificate, ca, manifest].map((path) => [path, onNode(path)] as const);
      inWorld(command);
      expect(readFileSync(join(world.dir, 'nodes/cp1/etc/kubernetes', manifest), 'utf8')).toBe(onNode(manifest));
      return before.flatMap(([path, text]) => (onNode(path) === text ? [] : path));
    };
    runIn(world.dir, ['init', '--apply', '--yes'], { status: 0 });
    expect(changedBy(CERTIFICATES[0])).toEqual([certificate]);
    expect(changedBy(`${CERTIFICATES[1]} --settle 2s`)).toEqual([certificate, ca, manifest]);
  },
);

test.runIf(canRunOffline())(
  'the zx script accepts its command, and connects to the nodes',
  { timeout: TIMEOUT_MS },
  () => {
    const clone = emptyDir();
    symlinkSync(join(ROOT, 'dist'), join(clone, 'dist'));
    runOffline(clone, INIT.replace('npm ci && ', ''));
    const zx = ZX.replace(/^npx zx@\S+/, join(ROOT, 'node_modules/.bin/zx')).replace(
      "'ssh root@{}'",
      "'echo {} >>asked; false'",
    );
    symlinkSync(join(ROOT, 'dist/bootstrap.cjs'), join(clone, 'bootstrap'));
    runOffline(clone, `PATH=$PWD:$PATH ${zx} || true`);
    expect(new Set(readFileSync(join(clone, 'asked'), 'utf8').match(/.+/g))).toEqual(new Set(['cp1', 'cp2', 'cp3']));
  },
);

test.runIf(canRunOffline())('the steps of a rotation run the same version of zx', () => {
  const clone = emptyDir();
  symlinkSync(join(ROOT, 'dist'), join(clone, 'dist'));
  const rotate = 'node dist/bootstrap.cjs certs rotate-ca all --dir demo --next-phase -o json';
  const printed = runOffline(clone, `${INIT.replace('npm ci && ', '')} && ${rotate}`);
  expect(new Set(printed.match(/npx \S+/g))).toEqual(new Set(ZX.match(/^npx zx@[\d.]+/)));
});

test('the commands for static pods add a file to one node, and a URL to all', () => {
  const dir = emptyDir();
  const run = (line = '', ...more: readonly string[]) =>
    expect(bootstrap(dir, ...line.split(' ').slice(1), ...more)).toMatchObject({ status: 0 });
  for (const name of ['web', 'agent']) {
    const pod = `{apiVersion: v1, kind: Pod, metadata: {name: ${name}}, spec: {containers: [{name: a, image: nginx}]}}`;
    writeFileSync(join(dir, `${name}.yaml`), pod);
  }
  run('bootstrap init --dir prod --set spec.serve.endpoint=10.0.0.5:8443', ...HA_OPTIONS);
  run(PODS[0], '--no-apply');
  run(PODS[1], '--no-apply');
  run('bootstrap render --dir prod --publish');
  run(PODS[2], '--unit');
  expect(filesOf(join(dir, 'prod/nodes')).filter((path) => /manifests.*(?:web|agent)/.test(path))).toEqual([
    expect.stringMatching(/^cp1.*web/),
  ]);
  const kubelet = readFileSync(join(dir, 'prod/nodes/cp3/var/lib/kubelet/config.yaml'), 'utf8');
  expect(kubelet).toMatch(/^staticPodURL: "?https:\/\/10\.0\.0\.5:8443/m);
});

test.runIf(canRunOffline())('the profile example runs as printed, and adds its flag', { timeout: TIMEOUT_MS }, () => {
  const clone = emptyDir();
  symlinkSync(join(ROOT, 'dist'), join(clone, 'dist'));
  runOffline(clone, INIT.replace('npm ci && ', ''));
  const example = blocksOf('README.md', 'sh').find((block) => block.includes('kind: Profile'));
  const [, line] = /the new line `(.*?)`/.exec(read('README.md')) ?? [];
  const output = runOffline(clone, `set -eo pipefail\n${example}`);
  expect(output).toContain(`+    ${line}\n`);
  expect(output).not.toContain('warning');
});
