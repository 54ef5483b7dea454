import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type AddressInfo, createServer, type Server } from 'node:net';
import { join } from 'node:path';
import { createServer as createTlsServer } from 'node:tls';
import { expect, onTestFinished, test } from 'vitest';
import { statusOf } from '../../../../src/health/checks/status/status-of.ts';
import type { Health } from '../../../../src/health/components/component-health.ts';
import { observeExternalEtcd } from '../../../../src/health/etcd/external.ts';
import { certificatesSeen } from '../../../../src/health/state/node-state.ts';
import { readCertificate } from '../../../../src/pki/x509/certificate.ts';
import { externalEtcdFiles } from '../../../../src/render/credentials/external-etcd.ts';
import { bootstrapHere, emptyDir } from '../../../support/cli.ts';
import { companyPki } from '../../../support/company-ca.ts';
import { openssl } from '../../../support/pki-tools.ts';
import { printed } from '../../../support/printed.ts';
import { clusterOf, specOf } from '../../../support/render-fixtures.ts';
import {
  BUNDLES,
  DAY,
  healthWith,
  NAMES,
  NOW,
  nodeOf,
  REFUSED,
  wellCluster,
} from '../../../support/status-fixtures.ts';
import { needTool } from '../../../support/tools.ts';

const URLS = [1, 2, 3].map((n) => `https://10.1.0.${n}:2379`);
const EXTERNAL = {
  endpoints: URLS,
  caFile: '/etc/etcd/ca.pem',
  certFile: '/etc/etcd/client.pem',
  keyFile: '/etc/etcd/key.pem',
};
const READY: Health = { ok: true, failing: [], seen: 'ok' };
const NO_ETCD: Health = { ok: false, failing: ['etcd'], seen: 'not ready: etcd' };

function selfSigned(days: number) {
  const keyFile = join(emptyDir(), 'key.pem');
  const options = `req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days ${days} -subj /CN=etcd`;
  const cert = openssl([...options.split(' '), '-keyout', keyFile]);
  return { cert, key: readFileSync(keyFile, 'utf8') };
}

test.each([
  ['works', 0, [READY, READY, READY], []],
  ['has one frozen member', 1, [READY, READY, READY], ['warning cluster']],
  ['is frozen', 3, [NO_ETCD, NO_ETCD, NO_ETCD], ['error cluster']],
  ['has made the API servers crash', 2, [REFUSED, REFUSED, REFUSED], ['error cluster']],
  ['responds without a quorum', 0, [NO_ETCD, REFUSED, NO_ETCD], ['error cluster']],
  ['fails for one API server', 0, [READY, NO_ETCD, READY], ['error cp2']],
])('status names the endpoints of an external etcd that %s, and no other cause', (_, frozen, apis, expected) => {
  const endpoints = URLS.map((url, i) => ({ url, served: new Map(), isSilent: i < frozen }));
  const nodes = apis.map((api, i) => nodeOf(`cp${i + 1}`, { health: healthWith({ 'kube-apiserver': api }) }));

  const status = statusOf(wellCluster({ nodes, etcd: { kind: 'external', files: [], endpoints } }), BUNDLES, NOW);

  const causes = status.problems.filter(({ causedBy }) => !causedBy);
  expect(status.externalEtcd?.endpoints).toEqual(URLS);
  expect(causes.map(({ severity, node = 'cluster' }) => `${severity} ${node}`)).toEqual(expected);
  for (const { message } of causes) expect(message).toContain(URLS[0]);
  for (const { hint } of status.problems) expect(hint).toMatch(/^repair etcd on its own machines/);
});

test.runIf(needTool('openssl')).each([
  [undefined, 'replace /etc/etcd/client.pem on the control-plane nodes', undefined],
  [5, 'replace the source of /etc/etcd/client.pem in spec.files', undefined],
  [900, '`bootstrap apply` installs it', 'plan'],
])('status advises on an expired client certificate if the one in spec.files lasts %s days', (days, advice, action) => {
  const files = days ? [{ path: EXTERNAL.certFile, content: selfSigned(days).cert }] : [];
  const cluster = clusterOf(specOf(3, { etcd: { external: EXTERNAL }, files }));
  const contents = new Map([
    [EXTERNAL.certFile, Buffer.from(selfSigned(10).cert)],
    // an unused CA has expired too
    [EXTERNAL.caFile, Buffer.from(selfSigned(1).cert + selfSigned(900).cert)],
  ]);
  const nodes = NAMES.map((name) => nodeOf(name, { contents, certificates: certificatesSeen(contents) }));
  const etcd = { kind: 'external', files: externalEtcdFiles(cluster), endpoints: [] } as const;

  const { problems } = statusOf(wellCluster({ nodes, etcd }), BUNDLES, Date.now() + 20 * DAY);

  expect(printed(problems.filter(({ code }) => code.startsWith('certificate')))).toMatchObject([
    { message: expect.stringContaining('external-etcd/client expired'), hint: expect.stringContaining(advice), action },
  ]);
});

test.runIf(needTool('openssl'))(
  '`certs check` reports the certificates of an external etcd in spec.files, and names the others',
  async () => {
    const dir = emptyDir();
    const { cert, key } = selfSigned(20);
    const external = JSON.stringify({ ...EXTERNAL, keyFile: EXTERNAL.certFile });
    const files = JSON.stringify([{ path: EXTERNAL.certFile, content: key + cert, sensitive: true }]);
    const settings = ['--set', `spec.etcd.external=${external}`, '--set', `spec.files=${files}`];
    expect(await bootstrapHere(dir, 'init', '--node', 'cp1=10.0.0.11', ...settings)).toMatchObject({ status: 0 });
    expect(await bootstrapHere(dir, 'certs', 'check')).toMatchObject({
      status: 0,
      stdout: expect.stringMatching(/none is due for renewal.*\sfirst one expires in 19 days/s),
    });

    const ran = await bootstrapHere(dir, 'certs', 'check', '--expires-within', '90d', '-o', 'json');

    expect(ran.status).toBe(2);
    expect(JSON.parse(ran.stdout)).toMatchObject({
      certificates: [{ name: 'external-etcd/client', state: 'ending', advice: expect.stringContaining('spec.files') }],
      notSeen: expect.arrayContaining([expect.stringContaining(EXTERNAL.caFile)]),
    });
  },
);

test.runIf(needTool('openssl'))('a member that only accepts connections is silent', { tags: ['slow'] }, async () => {
  const listen = async (server: Server) => {
    await once(server.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => void server.close());
    return `https://127.0.0.1:${(server.address() as AddressInfo).port}`;
  };
  const endpoints = [
    await listen(createTlsServer(selfSigned(10))),
    await listen(createServer((socket) => socket.resume())),
  ];
  const cluster = clusterOf(specOf(1, { etcd: { external: { ...EXTERNAL, endpoints } } }));

  const seen = await observeExternalEtcd(cluster, [
    { node: 'cp1', reach: async ({ address, port }) => ({ host: address, port }) },
  ]);

  expect(seen.endpoints.map(({ served, isSilent }) => [served.get('cp1')?.x509.subject, isSilent])).toEqual([
    ['CN=etcd', false],
    [undefined, true],
  ]);
});

test.runIf(needTool('openssl')).each([
  ['expired', 'old', ['certificate-expired']],
  ['valid', 'new', []],
])('status judges the CA file by the CA of the members, which is %s', (_, used, codes) => {
  const company = companyPki(emptyDir());
  for (const [name, days] of Object.entries({ old: 10, new: 900, unused: 21 })) company.issue(name, { days });
  company.issue('member', { by: used, extensions: [] });
  const cluster = clusterOf(specOf(3, { etcd: { external: EXTERNAL } }));
  const contents = new Map([[EXTERNAL.caFile, Buffer.from(company.read('old.crt', 'new.crt', 'unused.crt'))]]);
  const nodes = NAMES.map((name) => nodeOf(name, { contents, certificates: certificatesSeen(contents) }));
  const served = new Map([['cp1', readCertificate(company.read('member.crt'))]]);
  const endpoints = URLS.map((url) => ({ url, served, isSilent: false }));
  const etcd = { kind: 'external', files: externalEtcdFiles(cluster), endpoints } as const;

  const { problems } = statusOf(wellCluster({ nodes, etcd }), BUNDLES, Date.now() + 20 * DAY);

  const ofCa = problems.filter(({ message }) => message.includes('external-etcd/ca'));
  expect(ofCa.map(({ code }) => code)).toEqual(codes);
  for (const { hint } of ofCa) expect(hint).toContain('restart them one at a time');
});
