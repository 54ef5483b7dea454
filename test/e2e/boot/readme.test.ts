import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bareHosts } from '../support/bare-hosts.ts';
import { NAMES } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { HOME, LOGS, ROOT } from '../support/places.ts';
import { asInReadme, forRig, QUICK_START } from '../support/quick-start.ts';
import { recordingSvg, type Written } from '../support/recording.ts';
import { ended, inHost, rig, startRig } from '../support/rig.ts';
import { asUser, userPath } from '../support/shell.ts';
import { until } from '../support/until.ts';

const DIR = join(HOME, 'readme');
const KNOWN_HOSTS = join(DIR, 'known_hosts');
const ANSWERS = [
  ['Continue?', 'y'],
  ['Type its name', 'prod\r'],
] as const;
/** Of the picture. */
const SPEED = 10;

let exports = '';

/** Runs a command of the README in a terminal, and answers its question. @returns what the terminal shows */
async function typed(command: string): Promise<readonly Written[]> {
  if (command.startsWith('export ')) exports = `${command}; `;
  const line = `stty cols 100 rows 32; PATH=${userPath(KNOWN_HOSTS)}; unset NO_COLOR; export TERM=xterm; ${exports}${forRig(command)}`;
  const child = startRig(['admin', 'script', '-qefc', line, '/dev/null'], 'pipe', DIR);
  const written: Written[] = [{ after: 0.8, text: '\x1b[32m$\x1b[39m ' }];
  written.push(...[...`${command}\n`].map((text) => ({ after: 0.015, text })));
  const began = performance.now();
  let [last, isAnswered] = [began, false];
  const end = ended(child);
  child.stdout?.on('data', (text: string) => {
    written.push({ after: (performance.now() - last) / 1000 / SPEED, text: asInReadme(text) });
    last = performance.now();
    const [, answer] = ANSWERS.find(([question]) => text.includes(question)) ?? [];
    if (answer === undefined || isAnswered) return;
    isAnswered = true;
    written.push({ after: 2, text: '' });
    child.stdin?.write(answer);
  });
  const { status, stdout } = await end;
  writeFileSync(join(LOGS, 'readme.log'), `$ ${command}\n${stdout}`, { flag: 'a' });
  expect(status, `${command}\n${stdout.slice(-3000)}`).toBe(0);
  const name = /^bootstrap (?:apply|reset)/.exec(command)?.[0];
  if (name) figure('quick start', name, (performance.now() - began) / 1000, 's');
  return [...written, { after: 1, text: '' }];
}

async function expectService(): Promise<void> {
  const address = await asUser(DIR, `${exports}kubectl get service web -o jsonpath='{.spec.clusterIP}'`);
  for (const node of NAMES)
    await until(`the Service responds to ${node}`, async () =>
      (await inHost(node, `curl -s -m5 http://${address} || :`)).includes('Welcome to nginx') ? true : undefined,
    );
}

/** @returns what the terminal shows for the README's commands before the reset */
async function quickStart(): Promise<readonly Written[]> {
  const written: Written[] = [];
  const reset = QUICK_START.at(-1) ?? '';
  expect(reset).toMatch(/^bootstrap reset .*--all/);
  for (const command of QUICK_START.slice(0, -1)) written.push(...(await typed(command)));
  await expectService();
  for (const node of NAMES) expect(await inHost(node, 'apt-mark showhold'), node).toContain('containerd.io');
  const status = await typed('bootstrap status --dir prod');
  expect(status.map(({ text }) => text).join('')).toContain('No problems found.');
  await typed(reset);
  const left = `ls -d /etc/kubernetes /var/lib/etcd/member /var/lib/bootstrap /sys/class/net/cni0 2>/dev/null
    pgrep -l 'kube|etcd|nginx|flannel|coredns'; ip -o address | grep -F 10.99.0.20; :`;
  for (const node of NAMES) expect(await inHost(node, left), node).toBe('');
  return written;
}

describe("the README's commands, on machines without containerd and a kubelet", { timeout: 20 * 60_000 }, () => {
  beforeAll(async () => {
    rmSync(DIR, { recursive: true, force: true });
    for (const dir of [DIR, LOGS]) mkdirSync(dir, { recursive: true });
    needNetworkImages();
    await bareHosts();
    await rig('start', ...NAMES);
    for (const node of NAMES) expect(await inHost(node, 'command -v containerd || command -v kubelet || :')).toBe('');
  });
  // the next scenario needs new hosts
  afterAll(() => rig('down'));

  test('run a Deployment whose Service responds, and remove the cluster', async () => {
    const written = await quickStart();
    expect(readFileSync(KNOWN_HOSTS, 'utf8').trim().split('\n')).toHaveLength(NAMES.length);
    if (process.env['E2E_RECORD'])
      writeFileSync(join(ROOT, 'docs/first-cluster.svg'), await recordingSvg(written, 'The quick start in a terminal'));
  });

  test('work again after the cluster was removed', quickStart);
});
