import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrap, emptyDir, filesOf, HA_OPTIONS } from '../support/cli.ts';
import { blocksIn, blocksOf, ROOT, read } from '../support/manual.ts';
import { onOneLine, readmeSection, shellCommands } from '../support/readme.ts';
import { leftOut, needTool } from '../support/tools.ts';
import { run as runIn, TIMEOUT_MS } from '../world/commands.ts';
import { startWorld } from '../world/world.ts';

const commandsBelow = (heading: string) => shellCommands(readmeSection(heading)).map(onOneLine);

const [INSTALL = '', INIT = '', TESTS] = shellCommands(read('README.md')).map(onOneLine);
const [ZX = ''] = commandsBelow('Install the files with a zx script');
const FOR_CLOUD = commandsBelow('Generate cloud-init user-data');
const [RENEW = '', PREVIEW = ''] = commandsBelow('Regenerate manifests after a certificate rotation');
const ROTATE = PREVIEW.replace(' --dry-run', '');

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

/** @param PATH by default, it leads to the `bootstrap` of this checkout */
function runOffline(cwd: string, script: string, PATH = process.env['PATH']): string {
  const command = [...WITHOUT_NETWORK, 'bash', '-c', `exec 2>&1; ${script}`];
  return execFileSync('unshare', command, { cwd, encoding: 'utf8', env: { ...process.env, PATH } });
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
  // the next steps call the program as the README does
  expect(output).not.toContain('bootstrap.cjs');
}

/** Runs a line, and returns which of these three files it has written. */
function listChanges(clone: string, line: string, PATH?: string): readonly string[] {
  const paths = [USER_DATA, CERTIFICATE, MANIFEST];
  const readAll = () =>
    paths.map((path) => join(clone, 'demo', path)).map((path) => existsSync(path) && readFileSync(path, 'hex'));
  const before = readAll();
  // the reasons for the manifests of a rotation come on top
  expectOneScreen(runOffline(clone, line, PATH).replace(/^ {2}\S+ restarts: .*\n(?: {4}.*\n)*/gm, ''));
  const after = readAll();
  return paths.filter((_, i) => after[i] !== before[i]);
}

/** The paths in the README's table exist, and its excerpts are in the files that it names. */
function expectShownFiles(clone: string): void {
  const paths = readmeSection('From a profile to static pods').match(/(?<=^\| `)[^`]+/gm) ?? [];
  expect(paths).toContain('nodes/cp1/etc/kubernetes/manifests/');
  expect(paths.filter((path) => !existsSync(join(clone, 'demo', path)))).toEqual([]);

  const excerpts = [...read('README.md').matchAll(/`(demo\/\S+)`:\n\n```text\n(.*?)^```/gms)];
  expect(excerpts).toHaveLength(blocksOf('README.md', 'text').length);
  for (const [, path = '', excerpt = ''] of excerpts)
    for (const lines of excerpt.split(/^ *\.\.\.\n/m)) expect(readFileSync(join(clone, path), 'utf8')).toContain(lines);
}

function expectDemo(clone: string, PATH?: string): void {
  const changedBy = (line: string) => listChanges(clone, line, PATH);
  expect(changedBy(INIT)).toEqual([CERTIFICATE, MANIFEST]);
  expect(FOR_CLOUD.flatMap(changedBy)).toEqual([USER_DATA]);
  expectShownFiles(clone);
  expect(readFileSync(join(clone, 'demo/user-data/cp3.yaml'), 'utf8')).toContain('--advertise-address=192.0.2.13');
  const readCas = () => readFileSync(join(clone, 'demo/nodes/cp3/etc/kubernetes/pki/ca-bundle.crt'), 'utf8');
  const oldCa = readCas();
  const isRotating = () => existsSync(join(clone, 'demo/pki/rotation.json'));
  expect([RENEW, PREVIEW].map(changedBy)).toEqual([[CERTIFICATE], []]);
  expect(isRotating()).toBe(false);

  // without a terminal, --yes answers the question of the later runs
  const runs = [ROTATE, ...Array(3).fill(`${ROTATE} --yes`)];
  expect(runs.map(changedBy)).toEqual([[MANIFEST], [CERTIFICATE], [MANIFEST], []]);
  expect(readCas()).not.toContain(oldCa);
  expect(isRotating()).toBe(false);
}

test.runIf(canRunOffline())(
  'the commands without machines write the listed files, user-data and new certificates',
  { timeout: TIMEOUT_MS },
  () => expectDemo(emptyDir()),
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
    const prefix = emptyDir();
    runShell(clone, `${INSTALL} --prefix '${prefix}'`);
    expect(existsSync(join(prefix, 'bin/bootstrap'))).toBe(true);
    expectDemo(clone, `${join(prefix, 'bin')}:${process.env['PATH']}`);
    expect(runShell(clone, 'git ls-files --modified --others --exclude-standard')).toBe('');
  },
);

test('no command has a comment, which an interactive zsh would pass as arguments', () => {
  expect(blocksOf('README.md', 'sh').join('')).not.toMatch(/(?:^|\s)#/);
});

test('the command for the tests is what CI runs with only Node.js and git', () => {
  const inCi = read('.ci/run').match(/(?<=\bPATH=\$bare )npm \w+/gm);
  expect(TESTS).toBe(inCi?.join(' && '));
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
    runOffline(clone, INIT);
    const zx = ZX.replace(/^npx zx@\S+/, join(ROOT, 'node_modules/.bin/zx')).replace(
      "'ssh root@{}'",
      "'echo {} >>asked; false'",
    );
    runOffline(clone, `${zx} || true`);
    expect(new Set(readFileSync(join(clone, 'asked'), 'utf8').match(/.+/g))).toEqual(new Set(['cp1', 'cp2', 'cp3']));
  },
);

test.runIf(canRunOffline())('the steps of a rotation run the same version of zx', () => {
  const printed = runOffline(emptyDir(), `${INIT} && ${ROTATE} -o json`);
  expect(new Set(printed.match(/npx \S+/g))).toEqual(new Set(ZX.match(/^npx zx@[\d.]+/)));
});

test('the commands for static pods add a file to one node, and a URL to all', () => {
  const dir = emptyDir();
  const run = (line = '', ...more: readonly string[]) =>
    expect(bootstrap(dir, ...line.split(' ').slice(1), ...more)).toMatchObject({ status: 0 });
  const section = readmeSection('Your own static pods');
  const [asFile, byUrl, serve] = shellCommands(section).filter((line) => line.startsWith('bootstrap '));
  const [writeManifest = 'false'] = /^cat >.*?^END$/ms.exec(section) ?? [];
  const { endpoint } = parse(blocksIn(section, 'yaml').join('')).spec.serve;
  runShell(dir, writeManifest);
  run(`bootstrap init --dir prod --set spec.serve.endpoint=${endpoint}`, ...HA_OPTIONS);
  run(asFile, '--no-apply');
  run(byUrl, '--no-apply');
  run('bootstrap render --dir prod --publish');
  run(serve, '--unit');
  expect(filesOf(join(dir, 'prod/nodes')).filter((path) => /manifests.*web/.test(path))).toEqual([
    expect.stringMatching(/^cp1.*static-web/),
  ]);
  const kubelet = readFileSync(join(dir, 'prod/nodes/cp3/var/lib/kubelet/config.yaml'), 'utf8');
  expect(kubelet).toMatch(/^staticPodURL: "?https:\/\/10\.0\.0\.5:8443/m);
});

test.runIf(canRunOffline())('the profile example runs as printed, and adds its flag', { timeout: TIMEOUT_MS }, () => {
  const clone = emptyDir();
  runOffline(clone, INIT);
  const section = readmeSection('Your own profile');
  const [[example], [diff = '']] = [blocksIn(section, 'sh'), blocksIn(section, 'diff')];
  const output = runOffline(clone, `set -eo pipefail\n${example}`);
  expect(diff).toMatch(/^\+ /m);
  expect(output).toContain(diff);
  expect(output).not.toContain('warning');
});
