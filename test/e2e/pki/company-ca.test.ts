import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { companyPki } from '../../support/company-ca.ts';
import { put } from '../../support/external-ca.ts';
import { bootstrap } from '../support/bootstrap.ts';
import {
  ENDPOINT,
  edit,
  must,
  NO_SHUTDOWN_DELAY,
  NODE_ADDRESSES,
  newHosts,
  waitUntilHealthy,
} from '../support/cluster.ts';
import { kubeJson } from '../support/kube.ts';
import { CLUSTER, HOME } from '../support/places.ts';
import { admin } from '../support/rig.ts';

const company = companyPki(join(HOME, 'company'));

/** The status of a request for all Secrets at each API server. The client sends its chain. */
function statusOf(client: string, issuer: string) {
  const chain = company.concat('client.pem', `${client}.crt`, `${issuer}.crt`, `${client}.key`);
  const curl = ['curl', '-sk', '-o', '/dev/null', '-w', '%{http_code}', '--cert', chain];
  return Promise.all(
    Object.values(NODE_ADDRESSES).map((address) => admin(...curl, `https://${address}:6443/api/v1/secrets`)),
  );
}

async function expectPythonVerifiesAsPod() {
  put(company.path('pod.crt'), (await kubeJson('get', 'configmap', 'kube-root-ca.crt')).data['ca.crt']);
  const code = `import ssl, urllib.request as r; print(r.urlopen("https://${ENDPOINT}/livez", context=ssl.create_default_context(cafile="${company.path('pod.crt')}")).status)`;
  expect(await admin('env', 'no_proxy=*', 'python3', '-c', code)).toBe('200\n');
}

describe("a cluster with a company's intermediate CA", { timeout: 40 * 60_000 }, () => {
  beforeAll(async () => {
    company.issue('root', { days: 3000 });
    for (const name of ['first', 'next', 'sibling']) company.issue(name, { by: 'root' });
    company.issue('stranger', {
      by: 'sibling',
      subject: '/O=system:masters/CN=stranger',
      extensions: ['extendedKeyUsage=clientAuth'],
    });
    company.concat('given/ca.crt', 'first.crt', 'root.crt');
    company.concat('given/ca.key', 'first.key');
    // like a cluster of release 0.3.0, it trusts the root
    company.concat('given/ca-bundle.crt', 'first.crt', 'root.crt');
    await newHosts('--endpoint', ENDPOINT, '--pki', company.path('given'));
    edit(NO_SHUTDOWN_DELAY);
    must(await bootstrap('apply', '--yes'));
    for (const file of ['admin.crt', 'admin.key'])
      put(company.path(file), readFileSync(join(CLUSTER, 'pki', file), 'utf8'));
  });

  test('moves to the next CA of the same root, and then rejects the old CA and its sibling', async () => {
    expect(await statusOf('admin', 'first')).toEqual(['200', '200', '200']);
    expect(await statusOf('stranger', 'sibling')).toEqual(['200', '200', '200']);
    expect((await bootstrap('certs', 'check')).stderr).toContain('CN=root');
    const next = [
      '--new-ca',
      `kubernetes=${company.path('next.crt')}`,
      '--new-ca-key',
      `kubernetes=${company.path('next.key')}`,
    ];
    const options = ['--apply', '--yes', '--restart-workloads', '--settle', '15s'];
    const { stderr } = must(await bootstrap('certs', 'rotate-ca', 'kubernetes', ...next, ...options));
    expect(stderr).toContain('all servers reject client certificates of the old CA');
    expect(await statusOf('admin', 'first')).toEqual(['401', '401', '401']);
    expect(await statusOf('stranger', 'sibling')).toEqual(['401', '401', '401']);
    await expectPythonVerifiesAsPod();
    expect(await bootstrap('certs', 'check', '--live')).toMatchObject({ status: 0, stderr: '' });
    must(await bootstrap('plan'));
  });

  test('gets a longer certificate for the same key', async () => {
    must(
      await bootstrap(
        'certs',
        'import',
        company.issue('longer', { by: 'root', key: 'next', subject: '/CN=next', days: 1800 }),
      ),
    );
    must(await bootstrap('apply', '--yes'));
    await waitUntilHealthy();
    await expectPythonVerifiesAsPod();
    expect(company.read('pod.crt')).toBe(company.read('longer.crt', 'root.crt'));
  });
});
