import { execFileSync } from 'node:child_process';
import { mkdirSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, describe, expect, test } from 'vitest';
import type { NodeFiles } from '../../../src/node-files/node-files.ts';
import { countCall, countedCalls } from '../../support/call-counter.ts';
import { file, MANIFESTS, manifest, nodeFiles, program } from '../../support/node-box.ts';
import { seededOffset } from '../../support/random.ts';
import { bootFiles, filesOf, machineOf, type ScratchBoot, scratchBoot } from '../../support/user-data-machine.ts';

// @module-tag slow: 20 s
const PROGRAMS = [
  ...[
    'base64',
    'cat',
    'chmod',
    'cp',
    'cut',
    'date',
    'dd',
    'grep',
    'gzip',
    'ln',
    'mkdir',
    'mv',
    'rm',
    'sed',
    'sha256sum',
  ],
  ...['sync', 'tail', 'wc'],
];

const PEM = `-----BEGIN PRIVATE KEY-----\n${Buffer.alloc(90, 7).toString('base64').replace(/.{64}/, '$&\n')}\n-----END PRIVATE KEY-----\n`;
const SMALL = nodeFiles([
  file('/etc/kubernetes/pki/ca.crt', 'certificate\n'),
  { ...file('/etc/kubernetes/pki/ca.key', PEM, { mode: 0o600 }), sensitive: true },
  manifest('etcd', 'etcd\n'),
  manifest('kube-apiserver', 'apiserver\n'),
]);

const boots: ScratchBoot[] = [];
afterEach(() => {
  for (const boot of boots.splice(0)) boot.remove();
});

function machine(wanted: NodeFiles = SMALL): ScratchBoot {
  const boot = scratchBoot();
  boots.push(boot);
  mkdirSync(boot.at('/var/lib/cloud/scripts/per-boot'), { recursive: true });
  boot.deliver(bootFiles(machineOf(wanted)));
  return boot;
}

/** Simulated programs that behave like the real ones until the call number `at`, which does something else. */
function shims(boot: ScratchBoot, at: number, what: string) {
  const bin = join(boot.beside, `shims-${at}`);
  const count = join(bin, 'count');
  mkdirSync(bin);
  const paths = execFileSync('sh', ['-c', 'for p; do command -v "$p"; done', 'sh', ...PROGRAMS], { encoding: 'utf8' });
  const cases = paths
    .trim()
    .split('\n')
    .map((path) => `*/${path.replace(/.*\//, '')}) real=${path} ;;`);
  program(
    join(bin, 'shim'),
    `${countCall(count)}
case $0 in ${cases.join(' ')} esac
[ "$call" != ${at} ] || { ${what}; }
exec "$real" "$@"`,
  );
  for (const name of PROGRAMS) symlinkSync(join(bin, 'shim'), join(bin, name));
  return { env: { PATH: `${bin}:${process.env['PATH']}` }, calls: () => countedCalls(count).length };
}

/** At any time, manifests must be complete with all files they need, and recorded files must exist. */
function expectSound(boot: ScratchBoot, wanted: NodeFiles): void {
  const tree = boot.tree();
  const all = filesOf(wanted);
  const isPlaced = (path: string) => tree[path] === all[path];
  const runs = Object.keys(tree).filter(
    (path) => path.startsWith(`${MANIFESTS}/`) && !path.startsWith(`${MANIFESTS}/.`),
  );
  for (const path of runs) expect(tree[path]).toBe(all[path]);
  if (runs.length)
    expect(
      Object.keys(all)
        .filter((path) => !path.startsWith(MANIFESTS))
        .every(isPlaced),
    ).toBe(true);
  if (boot.has('/var/lib/bootstrap/current')) expect(Object.keys(all).every(isPlaced)).toBe(true);
  const commands = boot.systemctl();
  if (commands.includes('enable kubelet.service')) expect(boot.has('/var/lib/bootstrap/current')).toBe(true);
}

/** Simulates the next boot, at which cloud-init only runs the scripts in per-boot. */
function nextBoot(boot: ScratchBoot): void {
  const again = '/var/lib/cloud/scripts/per-boot/bootstrap';
  if (!boot.has('/etc/bootstrap/install.sh')) return;
  const ran = boot.has(again) ? boot.run({}, [boot.at(again)]) : boot.run();
  expect(ran.stderr).toMatch(/^(?:bootstrap: all files are installed, the kubelet is starting\n)?$/);
  expect(ran.status).toBe(0);
}

function expectWhole(boot: ScratchBoot, wanted: NodeFiles): void {
  const { '/etc/bootstrap': _, ...tree } = boot.tree();
  const isOwn = (path: string) => path.startsWith('/var/lib/bootstrap');
  const files = Object.entries(tree).filter(([path, what]) => what.startsWith('file ') && !isOwn(path));
  expect(Object.fromEntries(files)).toEqual(filesOf(wanted));
  expect(Object.keys(boot.tree('/var/lib/bootstrap')).filter((path) => !/\/files(\/|$)/.test(path))).toEqual([
    '/var/lib/bootstrap/current',
    '/var/lib/bootstrap/last-known-good',
    '/var/lib/bootstrap/revisions',
    '/var/lib/bootstrap/revisions/1',
    '/var/lib/bootstrap/revisions/1/index',
    '/var/lib/bootstrap/revisions/1/meta',
  ]);
  expect(Object.keys(boot.tree('/etc/bootstrap'))).toEqual([]);
  expect(Object.keys(boot.tree('/var/lib/cloud/scripts/per-boot'))).toEqual([]);
}

const callsOf = (boot: ScratchBoot): number => {
  const { env, calls } = shims(boot, 0, ':');
  expect(boot.run(env).status).toBe(0);
  return calls();
};

describe('an interrupted first boot', () => {
  test.each([
    { when: 'before', first: 1, failure: 'kill -KILL 0' },
    { when: 'after', first: 5, failure: '"$real" "$@"; kill -KILL 0' },
  ])(
    'completes at the next boot if the power fails $when any command',
    { timeout: 240_000 },
    async ({ first, failure }) => {
      const total = callsOf(machine());
      expect(total).toBeGreaterThan(60);
      for (let at = first + seededOffset(10); at <= total; at += 10) {
        const boot = machine();
        const { status } = await boot.start(shims(boot, at, failure).env).ended;
        expect(status, `at call ${at}`).toBe(137);
        expectSound(boot, SMALL);
        nextBoot(boot);
        expectWhole(boot, SMALL);
      }
    },
  );

  test('eventually succeeds after repeated power failures', { timeout: 120_000 }, async () => {
    const boot = machine();
    for (let at = 5; boot.has('/etc/bootstrap/settings'); at += 9) {
      await boot.start(shims(boot, at, 'kill -KILL 0').env).ended;
      expectSound(boot, SMALL);
    }
    nextBoot(boot);
    expectWhole(boot, SMALL);
  });

  test('reports a timeout, and continues at the next boot', { timeout: 120_000 }, async () => {
    const total = callsOf(machine());
    for (let at = 4 + seededOffset(14); at < total - 1; at += 14) {
      const boot = machine();
      // like systemd, which stops all of its processes
      const { status, stderr } = await boot.start(shims(boot, at, 'kill -TERM 0; sleep 1').env).ended;
      expect(stderr, `at call ${at}`).toMatch(
        /^(?:Terminated\n)*bootstrap: interrupted; the next boot retries, or run `sh \S+\/etc\/bootstrap\/install\.sh`\n$/,
      );
      expect(status).toBe(143);
      expect(boot.has('/var/lib/bootstrap/lock')).toBe(false);
      expectSound(boot, SMALL);
      nextBoot(boot);
      expectWhole(boot, SMALL);
    }
  });

  test('stops if a program fails, reports the failure, and continues at the next boot', {
    timeout: 240_000,
  }, async () => {
    const total = callsOf(machine());
    const ignored = new Set<string>();
    for (let at = 1 + seededOffset(8); at <= total; at += 8) {
      const boot = machine();
      const { env, calls } = shims(boot, at, 'echo "${0##*/}: cannot do that" >&2; exit 1');
      const { status, stderr } = boot.run(env);
      expect(calls(), `at call ${at}`).toBeGreaterThanOrEqual(at);
      // errors while the machine is prepared are only reported
      const ownLines = stderr.split('\n').filter((line) => line.startsWith('bootstrap: '));
      const ours = status === 0 ? ownLines.slice(-1) : ownLines;
      expect(ours, `at call ${at}: ${stderr}`).toHaveLength(1);
      if (status === 0) ignored.add(stderr.replace(/:.*/s, ''));
      else expect(ours[0]).toMatch(/; (?:nothing was changed|the next boot retries, or run `sh \S+`)$/);
      expectSound(boot, SMALL);
      nextBoot(boot);
      if (status !== 0) expectWhole(boot, SMALL);
    }
    // timestamps, and the lock, which expires
    expect(['bootstrap', 'cut', 'date']).toEqual(expect.arrayContaining([...ignored]));
  });

  test("continues even if the image's kubelet has already started the installed manifests and etcd has written data", async () => {
    const boot = machine();
    // killed between the last manifest and the record
    const total = callsOf(machine());
    const { status } = await boot.start(shims(boot, total - 12, 'kill -KILL 0').env).ended;
    expect(status).toBe(137);
    expect(boot.has(`${MANIFESTS}/etcd.yaml`)).toBe(true);
    expect(boot.has('/var/lib/bootstrap/current')).toBe(false);
    mkdirSync(boot.at('/var/lib/etcd/member'), { recursive: true });
    nextBoot(boot);
    expectWhole(boot, SMALL);
  });
});
