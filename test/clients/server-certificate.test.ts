import { createServer } from 'node:tls';
import { describe, expect, test } from 'vitest';
import { openHttp } from '../../src/clients/https-client.ts';
import { emptyDir } from '../support/cli.ts';
import { type CertificateForm, companyPki } from '../support/company-ca.ts';
import { listening } from '../support/probe-servers.ts';
import { needTool } from '../support/tools.ts';

const NAME = 'subjectAltName=DNS:api';
/** OpenSSL rejects it, so that our own rules decide. */
const ANY_USAGE = 'extendedKeyUsage=anyExtendedKeyUsage';

/** What a server with this certificate receives from a client that trusts only an intermediate CA. */
async function receivedBy(form: CertificateForm, maxVersion: 'TLSv1.2' | 'TLSv1.3'): Promise<string> {
  const pki = companyPki(emptyDir());
  pki.issue('root');
  pki.issue('ca', { by: 'root' });
  pki.issue('namesake', { by: 'root', subject: '/CN=ca' });
  pki.issue('leaf', { by: 'ca', extensions: [NAME, ANY_USAGE], ...form });
  let received = '';
  const tls = { cert: pki.read('leaf.crt', `${form.by ?? 'ca'}.crt`), key: pki.read('leaf.key'), maxVersion };
  const server = createServer(tls, (socket) => {
    socket.on('error', () => undefined);
    socket.on('data', (data) => {
      received += data;
      socket.end('HTTP/1.1 204 No Content\r\n\r\n');
    });
  });
  const closed = new Promise((resolve) => server.on('connection', (socket) => socket.on('close', resolve)));
  const http = openHttp({
    what: 'it',
    reach: await listening(server),
    tls: { server: { ca: pki.read('ca.crt'), identity: 'api' } },
  });
  await http.request({ method: 'GET', path: '/secret', milliseconds: 30_000, fresh: true }).catch(() => undefined);
  await closed;
  return received;
}

describe.runIf(needTool('openssl')).each(['TLSv1.2', 'TLSv1.3'] as const)('with %s, a request', (version) => {
  test.each([[[NAME]], [[NAME, ANY_USAGE]]])('reaches a server of the intermediate CA with %j', async (extensions) => {
    expect(await receivedBy({ extensions }, version)).toContain('GET /secret');
  });

  test.each<[string, CertificateForm]>([
    ['of a sibling CA with the same name', { by: 'namesake' }],
    ['of the root', { by: 'root' }],
    ['that has expired', { days: 0 }],
    ['for another name', { extensions: ['subjectAltName=DNS:other', ANY_USAGE] }],
    ['for clients', { extensions: [NAME, 'extendedKeyUsage=clientAuth'] }],
  ])('is not sent to a server with a certificate %s', async (_, form) => {
    expect(await receivedBy(form, version)).toBe('');
  });
});
