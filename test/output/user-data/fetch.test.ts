import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import type { ServerOptions } from 'node:https';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, afterEach, beforeAll, expect, test } from 'vitest';
import type { NodeFiles } from '../../../src/node-files/node-files.ts';
import { INSTALL } from '../../../src/output/user-data/first-boot.ts';
import { sealedName, sealPayload, urlFor } from '../../../src/output/user-data/seal.ts';
import { needTool } from '../../support/tools.ts';
import { filesOf, realBundles, SINGLE } from '../../support/user-data-machine.ts';
import { FEW, type FetchBox, fetchBox, makeCertificates, sealedOf, type Tried } from './fetch-box.ts';
import {
  type Answer,
  cut,
  cutSilently,
  type FetchServer,
  fetchServer,
  hanging,
  inTurn,
  redirected,
  refused,
  whole,
} from './fetch-server.ts';

// @module-tag slow: 20 s

const dir = mkdtempSync(join(tmpdir(), 'bootstrap-fetch-'));
const hasTools = needTool('curl') && needTool('openssl');
const tools = test.runIf(hasTools);
const sealed = sealedOf(FEW);
const SIGNATURE = 'c2lnbmF0dXJl';
const well = whole(sealed.content);
let certificates: ReturnType<typeof makeCertificates>;
let trusting: NodeJS.ProcessEnv;
const stops: (() => void | Promise<void>)[] = [];

beforeAll(() => {
  if (!hasTools) return;
  certificates = makeCertificates(dir);
  trusting = { CURL_CA_BUNDLE: certificates.caFile };
});
afterEach(async () => {
  for (const stop of stops.splice(0)) await stop();
});
afterAll(() => rmSync(dir, { recursive: true }));

async function server(answer: Answer, tls?: ServerOptions, host?: string): Promise<FetchServer> {
  const started = await fetchServer(answer, tls, host);
  stops.push(() => started.stop());
  return started;
}

/** A machine that downloads this file from this server. */
function box(origin: string, fileSet = FEW, fetched = sealed): FetchBox {
  const url = urlFor(`${origin}/boot/{file}?X-Amz-Signature=${SIGNATURE}`, 'cp1', sealedName('cp1', fetched));
  const made = fetchBox(fileSet, url, fetched);
  stops.push(() => made.remove());
  return made;
}

function expectInPlace(made: FetchBox, { status, stderr }: Tried, fileSet = FEW): void {
  expect(stderr).toMatch(/^bootstrap: all files are installed, the kubelet is starting$/m);
  expect(status).toBe(0);
  expect(made.tree()).toMatchObject(filesOf(fileSet));
  expect(made.has('/etc/bootstrap')).toBe(false);
  expect(made.systemctl().at(-1)).toBe('restart --no-block kubelet.service');
  expectDiscreet(stderr);
}

function expectDiscreet(text: string): void {
  expect(text).not.toContain(SIGNATURE);
  expect(text).not.toContain(sealed.key.reveal());
}

/** The machine reports this error and has not changed. */
async function expectUntouched(made: FetchBox, expectedError: RegExp, env: NodeJS.ProcessEnv = {}): Promise<void> {
  const before = made.untouchable();
  const { status, stdout, stderr } = await made.run(env);
  expect(stderr).toMatch(expectedError);
  expect(stderr).toMatch(/; nothing was changed\n$/);
  expect({ status, stdout }).toEqual({ status: 1, stdout: '' });
  expectDiscreet(stderr);
  expect(made.systemctl()).toEqual([]);
  expect(made.untouchable()).toEqual(before);
  // the download is encrypted and only accessible for root
  expect(made.tree('/etc')['/etc/bootstrap']).toBe('dir 700');
  for (const [path, entry] of Object.entries(made.tree('/etc/bootstrap')))
    expect(entry, path).toMatch(path.endsWith('/install.sh') ? /^file 700 / : /^file 600 /);
  expect(made.has('/etc/bootstrap/payload')).toBe(false);
  // the next boot tries again
  const link = made.tree('/var/lib/cloud/scripts/per-boot')['/var/lib/cloud/scripts/per-boot/bootstrap'];
  expect(link).toBe(`link ${made.at('/etc/bootstrap/install.sh')}`);
}

/** The bundle that `bootstrap` renders for a control-plane node. */
async function real(): Promise<NodeFiles> {
  const [fileSet] = await realBundles(SINGLE);
  if (!fileSet) throw new Error('no bundle');
  return fileSet;
}

const SHELLS = [['dash'], ['bash', '--posix'], ['busybox', 'sh']] as const;

for (const shell of SHELLS) {
  test.runIf(hasTools && needTool(shell[0]))(
    `with ${shell.join(' ')}, a machine downloads its files with their exact content and modes`,
    async () => {
      const fileSet = await real();
      const fetched = sealedOf(fileSet);
      const source = await server(whole(fetched.content), certificates.current);
      const made = box(source.origin, fileSet, fetched);
      expectInPlace(made, await made.run(trusting, shell), fileSet);
      expect(source.requests).toEqual([`/boot/${sealedName('cp1', fetched)}?X-Amz-Signature=${SIGNATURE}`]);
      expect(made.has('/var/lib/cloud/scripts/per-boot/bootstrap')).toBe(false);
    },
  );
}

tools('http is supported too, also with IPv6 only', async () => {
  const source = await server(well, undefined, '::1');
  const made = box(source.origin);
  expectInPlace(made, await made.run());
});

tools('redirects are followed', async () => {
  const source = await server(well, certificates.current);
  const first = await server(redirected(`${source.origin}/elsewhere`));
  const made = box(first.origin);
  expectInPlace(made, await made.run(trusting));
});

tools('the proxy in the environment is used', async () => {
  const proxy = await server(well);
  const made = box('http://files.invalid');
  expectInPlace(made, await made.run({ http_proxy: proxy.origin }));
  expect(proxy.requests[0]).toMatch(/^http:\/\/files\.invalid\/boot\//);
});

tools('the machine retries until the network works, the file is uploaded and the download is complete', async () => {
  const source = await server(
    inTurn(refused(403), refused(404), cut(sealed.content), cutSilently(sealed.content), refused(200), well),
  );
  const made = box(source.origin);
  const tried = await made.run({ BOOTSTRAP_FETCH_FOR: '30' });
  expectInPlace(made, tried);
  expect(source.requests.length).toBe(6);
  const what = `bootstrap: cannot download the payload from 127.0.0.1:${source.port}: `;
  expect(tried.stderr.split('\n').map((line) => line.replace(/; retrying for \d+ s$/, '…'))).toEqual([
    // once for 403 and 404, and once for a wrong file
    `${what}curl: (22) The requested URL returned error: 403; check that it is uploaded, and that the URL has not expired…`,
    expect.stringMatching(/curl: \(18\) transfer closed with \d+ bytes remaining to read…$/),
    expect.stringMatching(/the file has the SHA-256 [0-9a-f]{64}, not [0-9a-f]{64}…$/),
    'bootstrap: all files are installed, the kubelet is starting',
    '',
  ]);
});

test.runIf(hasTools).each<readonly [string, Answer, RegExp]>([
  ['403', refused(403), /error: 403; check that it is uploaded, and that the URL has not expired/],
  ['404', refused(404), /error: 404; check that it is uploaded, and that the URL has not expired/],
  ['500', refused(500), /error: 500;/],
  ['an empty file', whole(Buffer.alloc(0)), /the file has the SHA-256 e3b0c442/],
  ['a page of a portal', refused(200), /the file has the SHA-256 [0-9a-f]{64}, not [0-9a-f]{64};/],
  ['a file that was changed', whole(Buffer.from(sealed.content).reverse()), /the file has the SHA-256/],
  ['a download that is always cut off', cut(sealed.content), /transfer closed with \d+ bytes remaining/],
  ['a download that is cut off in silence', cutSilently(sealed.content), /the file has the SHA-256/],
  ['a server that never answers', hanging(), /timed out|too slow/],
  ['a server that stops in the middle', hanging(sealed.content), /timed out|too slow/],
  ['a redirect in a circle', redirected('/boot/'), /Maximum \(50\) redirects followed/],
  ['a redirect to a file of the machine', redirected('file:///etc/bootstrap/key'), /Protocol "file"/],
])(
  'a failed download (%s) does not change the machine, which starts correctly after the cause is fixed',
  async (_, answer, expectedError) => {
    const source = await server(answer);
    const made = box(source.origin);
    await expectUntouched(made, expectedError);
    source.now(well);
    expectInPlace(made, await made.run());
  },
);

tools('a server that hangs causes a timeout', async () => {
  const source = await server(hanging());
  const made = box(source.origin);
  const { status, stderr, seconds } = await made.run({ BOOTSTRAP_FETCH_FOR: '3' });
  expect(status).toBe(1);
  expect(stderr).toMatch(/Operation too slow/);
  expect(seconds).toBeLessThan(6);
  expect(source.requests.length).toBeGreaterThan(1);
});

tools('so does a server that accepts the connection without starting TLS', async () => {
  const silent = createServer((socket) => stops.push(() => socket.destroy() && undefined));
  silent.listen(0, '127.0.0.1');
  await once(silent, 'listening');
  stops.push(() => silent.close() && undefined);
  const { port } = silent.address() as AddressInfo;
  await expectUntouched(box(`https://127.0.0.1:${port}`), /curl: \(28\) .*time/);
});

tools('a name that cannot be resolved is reported', async () => {
  const made = box('http://files.invalid');
  await expectUntouched(made, /payload from files\.invalid: curl: \(6\) Could not resolve host: files\.invalid;/);
  const proxy = await server(well);
  expectInPlace(made, await made.run({ http_proxy: proxy.origin }));
});

tools('a refused connection is reported', async () => {
  const source = await server(well);
  await source.stop();
  await expectUntouched(box(source.origin), /payload from 127\.0\.0\.1:\d+: curl: \(7\) Failed to connect/);
});

tools('a certificate of an unknown CA is reported, with the current time', async () => {
  const source = await server(well, certificates.current);
  const made = box(source.origin);
  const today = new Date().toISOString().slice(0, 11);
  const clock = `check that this machine trusts the CA, and its clock \\(${today}[0-9:]{8}Z\\);`;
  await expectUntouched(made, new RegExp(`curl: \\(60\\) SSL .*; ${clock}`));
  expectInPlace(made, await made.run(trusting));
});

tools('so is one that is not valid yet', async () => {
  const source = await server(well, certificates.later);
  await expectUntouched(
    box(source.origin),
    /not yet valid; check that this machine trusts the CA, and its clock/,
    trusting,
  );
});

tools('a wrong key does not change the machine', async () => {
  const source = await server(well);
  const made = box(source.origin);
  made.write('/etc/bootstrap/key', `${sealPayload(Buffer.from('another')).key.reveal()}\n`, 0o600);
  await expectUntouched(made, /cannot be decrypted with the key in this user-data: /);
  made.write('/etc/bootstrap/key', `${sealed.key.reveal()}\n`, 0o600);
  expectInPlace(made, await made.run());
});

tools('neither does one that openssl accepts, like 1 of 256 wrong keys', async () => {
  const noise = sealPayload(randomBytes(4000));
  const source = await server(whole(noise.content));
  await expectUntouched(box(source.origin, FEW, noise), /cannot be decrypted with the key in this user-data: gzip: /);
});

for (const missing of ['curl', 'openssl'])
  tools(`a machine without ${missing} reports that first`, async () => {
    const source = await server(well);
    const made = box(source.origin);
    made.record();
    rmSync(join(made.beside, 'bin', missing));
    // and it is not in the other directories of install.sh
    made.write(INSTALL, made.read(INSTALL).replace(/:\}\/usr\/sbin:[^\s"]+"/, '}"'), 0o700);
    await expectUntouched(
      made,
      new RegExp(`^bootstrap: ${missing} not found: install it in the image; nothing was changed\n$`),
      { PATH: join(made.beside, 'bin') },
    );
    expect(source.requests).toEqual([]);
  });
