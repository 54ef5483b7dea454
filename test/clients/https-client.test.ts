import { mkdtempSync, rmSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { openHttp, servedLeaf } from '../../src/clients/https-client.ts';
import type { ProbeError } from '../../src/clients/probe-error.ts';
import type { Reach } from '../../src/machines/transport.ts';
import { SecretPem } from '../../src/util/secret.ts';
import { type TestAuthority, testAuthority } from '../support/probe-pki.ts';
import { httpsServer, tcpServer } from '../support/probe-servers.ts';

let authority: TestAuthority;
let foreign: TestAuthority;
let leaf: Awaited<ReturnType<TestAuthority['issue']>>;
let client: typeof leaf;

beforeAll(async () => {
  [authority, foreign] = await Promise.all([testAuthority(), testAuthority()]);
  [leaf, client] = await Promise.all([authority.issue(), authority.issue({ dnsNames: [], addresses: [] })]);
});

function socketPath(): string {
  const dir = mkdtempSync(join(tmpdir(), 'probe-'));
  onTestFinished(() => rmSync(dir, { recursive: true }));
  return join(dir, 's');
}

interface Ask {
  readonly identity?: string;
  readonly ca?: string;
  readonly milliseconds?: number;
  readonly signal?: AbortSignal;
  readonly method?: string;
}

function open(reach: Reach, { identity = '10.0.0.11', ca = authority.ca }: Ask = {}) {
  const http = openHttp({ what: 'the apiserver of cp1', reach, tls: { server: { ca, identity }, client } });
  onTestFinished(() => http.close());
  return http;
}

function ask(reach: Reach, options: Ask = {}) {
  const { milliseconds = 5000, signal, method = 'GET' } = options;
  const more = signal && { signal };
  return open(reach, options).request({ method, path: '/readyz', milliseconds, ...more });
}

async function failure(work: Promise<unknown>): Promise<ProbeError> {
  const error = await work.then(
    () => undefined,
    (reason: ProbeError) => reason,
  );
  expect(error?.name).toBe('BootstrapError');
  return error as ProbeError;
}

describe('a response', () => {
  test('is returned with any status, by IP address or name, through a port or socket', async () => {
    const path = socketPath();
    const by: string[] = [];
    const listener = (request: IncomingMessage, answer: import('node:http').ServerResponse) => {
      by.push(`${request.headers.host} ${(request.socket as import('node:tls').TLSSocket).servername}`);
      answer.writeHead(503).end('{"a":1}');
    };
    const tcp = await httpsServer({ leaf, clientCa: authority.ca }, listener);
    const unix = await httpsServer({ leaf, clientCa: authority.ca, path }, listener);
    expect(await ask(tcp)).toEqual({ status: 503, text: '{"a":1}' });
    expect(await ask(unix, { identity: 'kubernetes' })).toEqual({ status: 503, text: '{"a":1}' });
    // RFC 6066: an address is never sent as server name
    expect(by).toEqual(['10.0.0.11 false', 'kubernetes kubernetes']);
  });

  test('uses an existing connection, unless a new one is requested', async () => {
    const ports = new Set<number | undefined>();
    const reach = await httpsServer({ leaf }, (request, answer) => {
      ports.add(request.socket.remotePort);
      answer.end('ok');
    });
    const http = open(reach);
    const request = { method: 'GET', path: '/', milliseconds: 5000 };
    const warnings: string[] = [];
    const onWarning = ({ name }: Error) => warnings.push(name);
    process.on('warning', onWarning);
    for (let i = 0; i < 30; i++) await http.request(request);
    process.off('warning', onWarning);
    expect(ports.size).toBe(1);
    expect(warnings).toEqual([]);
    await http.request({ ...request, fresh: true });
    expect(ports.size).toBe(2);
  });

  test('is returned even if a restarted server has closed the connection, but a POST is not repeated', async () => {
    let count = 0;
    const reach = await httpsServer({ leaf }, (request, answer) => {
      count++;
      // the second request on each connection finds it closed
      if (request.socket.listenerCount('used')) return void request.socket.destroy();
      request.socket.on('used', () => undefined);
      answer.end('ok');
    });
    const http = open(reach);
    const request = { method: 'GET', path: '/', milliseconds: 5000 };
    await http.request(request);
    expect((await http.request(request)).text).toBe('ok');
    expect(count).toBe(3);
    await http.request(request);
    expect(await failure(http.request({ ...request, method: 'POST' }))).toMatchObject({ problem: 'broken' });
  });

  test('is rejected if it is too long', async () => {
    const reach = await httpsServer({ leaf }, (_, answer) => {
      const timer = setInterval(() => answer.write('x'.repeat(1 << 20)), 1);
      answer.on('close', () => clearInterval(timer));
    });
    const error = await failure(ask(reach));
    expect(error).toMatchObject({ problem: 'answer', seen: 'its response is longer than 8388608 bytes' });
  });
});

describe('a request', () => {
  test('fails if the server does not listen', async () => {
    expect(await failure(ask({ host: '127.0.0.1', port: 1 }))).toMatchObject({
      problem: 'refused',
      code: 'unreachable',
      message: 'the apiserver of cp1: connection refused',
    });
  });

  test('fails if the server closes the connection immediately, as ssh does when it forwards to a closed port', async () => {
    const tcp = await tcpServer((socket) => socket.destroy());
    const unix = await tcpServer((socket) => socket.end(), socketPath());
    for (const reach of [tcp, unix]) {
      expect(await failure(ask(reach))).toMatchObject({ problem: 'hung-up' });
      expect(await failure(servedLeaf('x', { reach }))).toMatchObject({ problem: 'hung-up' });
    }
    const plain = openHttp({ what: 'the kubelet', reach: unix, tls: undefined });
    expect(await failure(plain.request({ method: 'GET', path: '/', milliseconds: 1000 }))).toMatchObject({
      problem: expect.stringMatching(/hung-up|broken/),
    });
  });

  test('fails if the forwarded socket was deleted', async () => {
    const error = await failure(ask({ path: socketPath() }));
    expect(error).toMatchObject({ problem: 'unreachable', seen: 'the connection to the node was lost' });
  });

  test('fails if the server hangs before the handshake, before the response, or during the response', async () => {
    const mute = await tcpServer(() => undefined);
    const slow = await httpsServer({ leaf }, () => undefined);
    const stuck = await httpsServer({ leaf }, (_, answer) => void answer.write('{'));
    for (const reach of [mute, slow, stuck]) {
      const error = await failure(ask(reach, { milliseconds: 300 }));
      expect(error).toMatchObject({ problem: 'timeout', seen: 'no answer within 0.3 s' });
    }
    expect(await failure(servedLeaf('x', { reach: mute, seconds: 0.2 }))).toMatchObject({ problem: 'timeout' });
  });

  test('fails with the reason of the abort signal if it is interrupted', async () => {
    const slow = await httpsServer({ leaf }, () => undefined);
    const controller = new AbortController();
    setTimeout(() => controller.abort(new Error('enough')), 50);
    await expect(ask(slow, { signal: controller.signal })).rejects.toThrow('enough');
    await expect(ask(slow, { signal: controller.signal })).rejects.toThrow('enough');
    await expect(servedLeaf('x', { reach: slow, signal: controller.signal })).rejects.toThrow('enough');
  });

  test('fails if the server closes the connection during the response', async () => {
    const reset = await httpsServer({ leaf }, (request) => request.socket.destroy());
    const half = await httpsServer({ leaf }, (request, answer) => {
      answer.writeHead(200, { 'content-length': '100' });
      answer.write('half', () => request.socket.destroy());
    });
    expect(await failure(ask(reset))).toMatchObject({ problem: 'broken', seen: 'the connection was interrupted' });
    expect(await failure(ask(half))).toMatchObject({ problem: 'broken' });
  });

  test('fails if the server uses a different protocol', async () => {
    const plain = await tcpServer((socket) => socket.end('HTTP/1.0 400 Bad Request\r\n\r\nClient sent HTTP'));
    expect(await failure(ask(plain))).toMatchObject({
      problem: 'tls',
      seen: expect.stringMatching(/^it does not support TLS/),
    });
    const banner = await tcpServer((socket) => socket.write('SSH-2.0-OpenSSH_9.2\r\n'));
    const http = openHttp({ what: 'the kubelet', reach: banner, tls: undefined });
    expect(await failure(http.request({ method: 'GET', path: '/', milliseconds: 1000 }))).toMatchObject({
      problem: 'answer',
    });
  });
});

describe('a server certificate', () => {
  let heard = 0;
  const served = async (options: Parameters<TestAuthority['issue']>[0], from = authority) =>
    httpsServer({ leaf: await from.issue(options) }, (_, answer) => {
      heard++;
      answer.end('ok');
    });

  // nothing of the request, which may hold a token, goes to a server that is not the right one
  afterEach(() => expect(heard).toBe(0));

  test.each([
    [
      'expired',
      { made: -20, validity: 10 },
      { problem: 'expired', seen: 'its certificate has expired (CERT_HAS_EXPIRED)' },
    ],
    ['not valid yet', { made: 5 }, { problem: 'tls', seen: expect.stringMatching(/not valid yet/) }],
    [
      'for another address',
      { addresses: ['10.0.0.12'] },
      { problem: 'wrong-name', seen: 'its certificate is not for 10.0.0.11 but for kubernetes, 10.0.0.12' },
    ],
  ])('is rejected if it is %s', async (_, options, expected) => {
    expect(await failure(ask(await served(options)))).toMatchObject({ code: 'failed', ...expected });
  });

  test('is rejected if it is from a different CA with the same name, even on a loopback connection', async () => {
    const error = await failure(ask(await served({ addresses: ['10.0.0.11', '127.0.0.1'] }, foreign)));
    expect(error).toMatchObject({ problem: 'tls', seen: expect.stringMatching(/unknown CA|another CA/) });
  });

  test('is rejected if it is only valid for loopback, because the requested name is checked', async () => {
    const error = await failure(ask(await served({ addresses: ['127.0.0.1'], dnsNames: ['localhost'] })));
    expect(error).toMatchObject({ problem: 'wrong-name' });
  });
});

describe('the client certificate', () => {
  test.each(['TLSv1.2', undefined] as const)(
    'is rejected if it is from a different CA, and the error reports this (%s)',
    async (maxVersion) => {
      const reach = await httpsServer({ leaf, clientCa: foreign.ca, ...(maxVersion && { maxVersion }) }, (_, answer) =>
        answer.end('ok'),
      );
      const error = await failure(ask(reach));
      // Node's server, unlike Go's, just closes the connection after a TLS 1.3 handshake
      expect(['tls', 'broken']).toContain(error.problem);
    },
  );

  test('is never printed if it is invalid', () => {
    const text = `-----BEGIN EC PRIVATE KEY-----\n${'c2VjcmV0'.repeat(8)}\n-----END EC PRIVATE KEY-----\n`;
    const use = () =>
      openHttp({
        what: 'etcd of cp1',
        reach: { host: '127.0.0.1', port: 1 },
        tls: {
          server: { ca: authority.ca, identity: 'x' },
          client: { certificate: client.certificate, key: new SecretPem(text) },
        },
      });
    let error: unknown;
    try {
      use();
    } catch (caught) {
      error = caught;
    }
    expect(error).toMatchObject({
      problem: 'tls',
      message: expect.stringMatching(/^etcd of cp1: our client certificate/),
    });
    expect(JSON.stringify(error) + String((error as Error).stack) + String((error as Error).cause)).not.toContain(
      'c2Vj',
    );
  });
});

describe('the certificate of a server', () => {
  test('is returned without being verified, even if it has expired', async () => {
    const old = await foreign.issue({ made: -20, validity: 10, addresses: ['10.0.0.9', 'fd00::1'] });
    const reach = await httpsServer({ leaf: old }, (_, answer) => answer.end());
    const { X509Certificate } = await import('node:crypto');
    const expected = new X509Certificate(old.certificate);
    expect(await servedLeaf('x', { reach })).toEqual({
      serial: expected.serialNumber.toLowerCase(),
      fingerprint: expected.fingerprint256.replaceAll(':', '').toLowerCase(),
      subject: 'CN=kube-apiserver',
      issuer: 'CN=kubernetes',
      sans: ['DNS:kubernetes', 'IP:10.0.0.9', 'IP:fd00::1'],
      algorithm: 'ECDSA-P256',
      notBefore: Date.parse(expected.validFrom),
      notAfter: Date.parse(expected.validTo),
    });
  });

  test('is returned even if the server requests a client certificate', async () => {
    for (const maxVersion of ['TLSv1.2', undefined] as const) {
      const reach = await httpsServer(
        { leaf, clientCa: authority.ca, ...(maxVersion && { maxVersion }) },
        () => undefined,
      );
      expect((await servedLeaf('x', { reach, client })).subject).toBe('CN=kube-apiserver');
    }
  });
});
