import { spawnSync } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { build } from 'esbuild';
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from 'vitest';
import { newIdentity, open, readIdentities } from '../../src/pki/age/age.ts';
import { encryptKeys } from '../../src/pki/age/keys.ts';
import { makeRequests } from '../../src/pki/external/requests.ts';
import { pkiInventory } from '../../src/pki/inventory.ts';
import { listPki } from '../../src/pki/list.ts';
import { openPkiStore } from '../../src/pki/store.ts';
import { SecretText } from '../../src/util/secret.ts';
import { sign } from '../support/external-ca.ts';
import { generateKey } from '../support/keys.ts';
import { testCluster, threeMasters } from '../support/pki-clusters.ts';
import { contents, ensure, modes, temporaryDirectory } from '../support/pki-tools.ts';
import { seededRandom } from '../support/random.ts';
import { needTool } from '../support/tools.ts';

const random = seededRandom();

// @module-tag slow: 230 s
const KILLS = 16;
/** Each kill starts a process, and the machine can be busy. */
const TIMEOUT_MS = 240_000;
const inventory = pkiInventory(testCluster({ nodes: threeMasters, serve: 'pods.example.com' }));
const NEVER_LOST = /^pki\/(.*\/)?(ca|front-proxy-ca)\.(crt|key)$|^pki\/sa\.(key|pub)$|\.token$/;
const scratch = mkdtempSync(join(tmpdir(), 'bootstrap-kill-'));
const program = join(scratch, 'ensure.cjs');

beforeAll(async () => {
  const entry = fileURLToPath(new URL('ensure-child.ts', import.meta.url));
  await build({ entryPoints: [entry], outfile: program, bundle: true, platform: 'node', format: 'cjs' });
}, TIMEOUT_MS);
afterAll(() => rmSync(scratch, { recursive: true, force: true }));

/** Runs the program until before this disk operation; 0 runs it completely. Returns the number of operations. */
function run(killAt: number, dir: string, ...certSANs: readonly string[]): number {
  const env = { ...process.env, KILL_AT: `${killAt}` };
  const child = spawnSync(process.execPath, [program, dir, ...certSANs], { env, encoding: 'utf8' });
  expect([child.status, child.signal, child.stderr]).toEqual(killAt ? [null, 'SIGKILL', ''] : [0, null, '']);
  return Number(child.stdout);
}

/** Evenly distributed steps with a random offset. */
function someOf(steps: number, count: number): readonly number[] {
  return Array.from({ length: count }, (_, i) => 1 + Math.floor(((i + random()) * steps) / count));
}

/** Verifies that an interrupted run left no partial files or readable keys, and that the next run completes it. */
async function goesOn(dir: string, wanted = inventory): Promise<void> {
  const left = contents(dir);
  for (const [path, mode] of Object.entries(modes(dir))) {
    if (/\.(key|token)(\.tmp-|$)/.test(path)) expect(mode, path).toBe('600');
    if (/\.(crt|key|pub)$/.test(path))
      expect(left[path], path).toMatch(/^-----BEGIN .*-----\n[\s\S]*-----END .*-----\n$/);
  }
  await ensure(wanted, dir);
  const done = contents(dir);
  expect(Object.keys(done).filter((path) => path.includes('.tmp-'))).toEqual([]);
  for (const path of Object.keys(left).filter((path) => NEVER_LOST.test(path)))
    expect(done[path], path).toBe(left[path]);
  expect((await ensure(wanted, dir)).changes).toEqual([]);
}

test(
  'after an interruption at any time, the next run completes the PKI without losing a CA, service account key or token',
  async () => {
    const steps = run(0, join(scratch, 'whole'));
    expect(steps).toBeGreaterThan(3 * 78);
    for (const step of someOf(steps, KILLS)) {
      const dir = temporaryDirectory();
      run(step, dir);
      await goesOn(dir);
    }
  },
  TIMEOUT_MS,
);

test(
  'repeated interruptions in the same directory do not prevent completion',
  async () => {
    const dir = temporaryDirectory();
    for (const step of [1, 30, 95, 100, 60, 20, 70, 40, 80]) run(step, dir);
    await goesOn(dir);
  },
  TIMEOUT_MS,
);

test(
  'after an interrupted renewal, the CAs are unchanged and the next run completes it',
  async () => {
    const whole = temporaryDirectory();
    await ensure(inventory, whole);
    const wanted = pkiInventory(
      testCluster({ nodes: threeMasters, serve: 'pods.example.com', certSANs: ['new.example.com'] }),
    );
    const copy = () => {
      const dir = temporaryDirectory();
      cpSync(whole, dir, { recursive: true });
      return dir;
    };
    const steps = run(0, copy(), 'new.example.com');
    for (let step = 1; step <= steps; step++) {
      const dir = copy();
      run(step, dir, 'new.example.com');
      await goesOn(dir, wanted);
    }
  },
  TIMEOUT_MS,
);

test.each(['renew', 'renew-keeping-keys'])(
  'after interrupting %s, the next run creates complete pairs',
  async (what) => {
    const whole = temporaryDirectory();
    await ensure(inventory, whole);
    const copy = () => {
      const dir = temporaryDirectory();
      cpSync(whole, dir, { recursive: true });
      return dir;
    };
    const steps = run(0, copy(), what);
    expect(steps).toBeGreaterThan(what === 'renew' ? 3 * 70 : 3 * 35);
    for (const step of someOf(steps, KILLS / 2)) {
      const dir = copy();
      run(step, dir, what);
      // with existing keys, any mixture of old and new certificates is valid
      if (what !== 'renew') {
        const { certificates } = listPki(inventory, openPkiStore(dir), { now: new Date() });
        expect(certificates.filter(({ state }) => state !== 'ok')).toEqual([]);
      }
      await goesOn(dir);
    }
  },
  TIMEOUT_MS,
);

test.each([
  ['encrypt', 'encrypt'],
  ['rekey', 'rekey'],
  ['decrypt', 'encrypt'],
  ['decrypt', 'decrypt'],
])(
  'after interrupting `pki %s` at any time, all keys are readable, and `pki %s` completes it',
  async (what, next) => {
    const me = await newIdentity();
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', me.secret.reveal());
    onTestFinished(() => void vi.unstubAllEnvs());
    const whole = temporaryDirectory();
    await ensure(pkiInventory(testCluster()), whole);
    const keys = Object.entries(contents(whole)).filter(([path]) => path.endsWith('.key'));
    const startsEncrypted = what !== 'encrypt';
    if (startsEncrypted) run(0, whole, 'encrypt');
    const copy = () => {
      const dir = temporaryDirectory();
      cpSync(whole, dir, { recursive: true });
      return dir;
    };
    const steps = run(0, copy(), what);
    expect(steps).toBeGreaterThanOrEqual(3 * keys.length);
    for (const step of someOf(steps, KILLS / 2)) {
      const dir = copy();
      run(step, dir, what);
      const left = contents(dir);
      for (const [path, text] of keys)
        expect(left[path] ?? (await open(left[`${path}.age`] ?? '', [me])), `${path}, step ${step}`).toBe(text);
      // interrupted after everything was done
      if (next === 'decrypt' && !left['pki/recipients.txt']) continue;
      run(0, dir, next);
      const done = contents(dir);
      const ending = next === 'decrypt' ? '' : '.age';
      expect(Object.keys(done).filter((path) => /\.key(\.|$)/.test(path))).toEqual(
        keys.map(([path]) => path + ending).sort(),
      );
      for (const [path, text] of keys) expect(done[path] ?? (await open(done[`${path}.age`] ?? '', [me]))).toBe(text);
    }
  },
  TIMEOUT_MS,
);

test(
  'after interrupting the change of a passphrase, the old or the new one decrypts everything',
  async () => {
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', '');
    onTestFinished(() => void vi.unstubAllEnvs());
    const whole = temporaryDirectory();
    const root = join(whole, 'pki');
    await ensure(pkiInventory(testCluster()), whole);
    const by = (passphrase: string) => ({
      identity: undefined,
      recipients: [],
      cache: new Map(),
      show: (path: string) => path,
      askPassphrase: async () => new SecretText(passphrase),
      askNewPassphrase: async () => new SecretText(passphrase),
    });
    await encryptKeys(root, by('old'));
    const [key = ''] = Object.keys(contents(whole)).filter((path) => path.endsWith('ca.key.age'));
    const copy = () => {
      const dir = temporaryDirectory();
      cpSync(whole, dir, { recursive: true });
      return dir;
    };
    const steps = run(0, copy(), 'rekey');
    // after the identity was replaced, and after all keys were
    for (const step of [4, steps - 2]) {
      const dir = copy();
      run(step, dir, 'rekey');
      const file = readFileSync(join(dir, 'pki/identity.age'));
      const found = await Promise.any(
        ['old', 'new'].map((text) => readIdentities('', file, async () => new SecretText(text))),
      );
      for (const [path, text] of Object.entries(contents(dir)))
        if (path.endsWith('.key.age'))
          expect(await open(text, found), `${path}, step ${step}`).toContain('PRIVATE KEY');
      expect(contents(dir)[key]).toBeDefined();
    }
  },
  TIMEOUT_MS,
);

test.runIf(needTool('openssl'))(
  'after interrupting an import of signed certificates at any time, the same import completes it',
  async () => {
    const whole = temporaryDirectory();
    await ensure(inventory, whole);
    const safe = temporaryDirectory();
    for (const ending of ['crt', 'key'])
      cpSync(join(whole, `pki/etcd/ca.${ending}`), join(safe, `etcd/ca.${ending}`), { recursive: true });
    rmSync(join(whole, 'pki/etcd/ca.key'));
    const { requests } = await makeRequests(inventory, openPkiStore(whole), {
      now: new Date(),
      generateKey,
      renewBefore: 0,
      paths: new Set(['nodes/master-0/etcd/peer', 'nodes/master-1/etcd/server', 'nodes/master-2/etcd/peer']),
      named: true,
      newKeys: false,
    });
    const file = join(safe, 'signed.pem');
    writeFileSync(file, requests.map(({ request }) => sign(join(safe, 'etcd/ca'), request)).join(''));
    const copy = () => {
      const dir = temporaryDirectory();
      cpSync(whole, dir, { recursive: true });
      return dir;
    };
    const finished = copy();
    const steps = run(0, finished, 'import', file);
    expect(steps).toBeGreaterThan(3 * 6);
    for (let step = 1; step <= steps; step++) {
      const dir = copy();
      run(step, dir, 'import', file);
      run(0, dir, 'import', file);
      openPkiStore(dir).removeStaleTemps();
      expect(contents(dir), `step ${step}`).toEqual(contents(finished));
      expect((await ensure(inventory, dir)).changes).toEqual([]);
    }
  },
  TIMEOUT_MS,
);
