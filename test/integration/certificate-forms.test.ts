import { execFile, execFileSync } from 'node:child_process';
import { appendFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer, get } from 'node:https';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { afterAll, describe, expect, test } from 'vitest';
import { openHttp } from '../../src/clients/https-client.ts';
import { findMismatches } from '../../src/pki/checks/fit.ts';
import type { LeafEntry } from '../../src/pki/inventory.ts';
import { checkGivenAuthority } from '../../src/pki/trust/given-authority.ts';
import { readCertificates } from '../../src/pki/x509/certificate.ts';
import { serverIn } from '../../src/render/credentials/kubeconfig.ts';
import { type CertificateForm, companyPki, IS_CA, P256 } from '../support/company-ca.ts';
import { listening } from '../support/probe-servers.ts';
import { realApi } from '../support/real-api.ts';
import { needTool } from '../support/tools.ts';
import { eventually } from '../world/world.ts';

// @module-tag slow: 45 s
const RSA = { keyOptions: ['-algorithm', 'RSA'] };
const EXPLICIT_CURVE = { keyOptions: [...P256, '-pkeyopt', 'ec_param_enc:explicit'] };
const NAMES = 'subjectAltName=DNS:localhost,IP:127.0.0.1';
const caWith = (...lines: string[]) => ({ extensions: [IS_CA, ...lines] });
const leafWith = (...lines: string[]) => ({ extensions: [NAMES, ...lines] });
const pss = (salt: string) => ({ options: ['-sigopt', 'rsa_padding_mode:pss', '-sigopt', `rsa_pss_saltlen:${salt}`] });
const subjects = (critical: string) =>
  caWith(`nameConstraints=${critical}permitted;dirName:company`, '[company]', 'O=Example');

/** Each form is a CA and one certificate for a server and a client. With a root, the CA is an intermediate one, and both are trusted. */
const FORMS: Record<string, { root?: CertificateForm; ca?: CertificateForm; leaf?: CertificateForm; isAlone?: true }> =
  {
    'a root CA': {},
    'a root of X.509 version 1': { ca: { extensions: [] } },
    'a root that is signed with SHA-1': { ca: { options: ['-sha1'] } },
    'an intermediate CA with its root': { root: {} },
    'an intermediate CA alone': { root: {}, isAlone: true },
    'an intermediate CA that is signed with SHA-1': { root: {}, ca: { options: ['-sha1'] } },
    'an intermediate CA of an expired root': { root: { days: 0 } },
    'an intermediate CA of a root for other names': {
      root: caWith('nameConstraints=critical,permitted;DNS:example.com'),
    },
    'a CA with a path length of 0': { ca: { extensions: [`${IS_CA},pathlen:0`] } },
    'a CA on P-521': { ca: { keyOptions: ['-algorithm', 'EC', '-pkeyopt', 'ec_paramgen_curve:P-521'] } },
    'a CA only for servers': { ca: caWith('extendedKeyUsage=serverAuth') },
    'a CA only for clients': { ca: caWith('extendedKeyUsage=clientAuth') },
    'a CA for any usage': { ca: caWith('extendedKeyUsage=anyExtendedKeyUsage') },
    'a CA that may not sign certificates': { ca: caWith('keyUsage=digitalSignature') },
    'a CA without the basic constraint': { ca: { extensions: ['keyUsage=keyCertSign'] } },
    'a CA with a negative serial number': { ca: { options: ['-set_serial', '-5'] } },
    'a CA with the serial number 0': { ca: { options: ['-set_serial', '0'] } },
    'a CA with explicit curve parameters': { ca: EXPLICIT_CURVE },
    'a CA with an unknown critical extension': { ca: caWith('1.3.6.1.4.1.311.21.1=critical,ASN1:INTEGER:0') },
    'a CA with a critical key identifier': { ca: caWith('subjectKeyIdentifier=critical,hash') },
    'a CA with critical policies': {
      ca: caWith('certificatePolicies=critical,1.2.3.4', 'inhibitAnyPolicy=critical,0'),
    },
    'an expired CA': { ca: { days: 0 } },
    'a CA for these names': { ca: caWith('nameConstraints=critical,permitted;DNS:localhost') },
    'a CA for other names': { ca: caWith('nameConstraints=permitted;DNS:example.com') },
    'a CA that excludes the address': { ca: caWith('nameConstraints=critical,excluded;IP:127.0.0.0/255.0.0.0') },
    'a CA with constraints for subjects': { ca: subjects('') },
    'a CA with critical constraints for subjects': { ca: subjects('critical,') },
    'a signature with SHA-1': { leaf: { options: ['-sha1'] } },
    'a signature with SHA-224': { leaf: { options: ['-sha224'] } },
    'a signature with SHA-512': { leaf: { options: ['-sha512'] } },
    'a signature with RSA-PSS': { ca: RSA, leaf: pss('digest') },
    'a signature with RSA-PSS and a long salt': { ca: RSA, leaf: pss('max') },
    'a negative serial number': { leaf: { options: ['-set_serial', '-5'] } },
    'an expired certificate': { leaf: { days: 0 } },
    'a subject with a country and a unit': { leaf: { subject: '/C=DE/O=team/OU=IT/CN=ann' } },
    'a subject in reverse order': { leaf: { subject: '/CN=ann/O=team' } },
    'a subject with another group too': { leaf: { subject: '/O=Example/O=team/CN=ann' } },
    'a subject with another group instead': { leaf: { subject: '/O=Example/CN=ann' } },
    'a subject with a second common name': { leaf: { subject: '/O=team/CN=ann/CN=Users' } },
    'more usages': {
      leaf: leafWith('keyUsage=digitalSignature,keyAgreement', 'extendedKeyUsage=serverAuth,clientAuth,codeSigning'),
    },
    'any usage': { leaf: leafWith('extendedKeyUsage=anyExtendedKeyUsage') },
    'only the usage serverAuth': { leaf: leafWith('extendedKeyUsage=serverAuth') },
    'only the usage clientAuth': { leaf: leafWith('extendedKeyUsage=clientAuth') },
    'an unknown critical extension': { leaf: leafWith('1.2.3.4=critical,ASN1:NULL') },
    'a wrong authority key identifier': { leaf: leafWith('authorityKeyIdentifier=DER:3003800101') },
    'a missing address': { leaf: { extensions: ['subjectAltName=DNS:localhost'] } },
    'an added name that the CA excludes': {
      ca: caWith('nameConstraints=excluded;DNS:example.com'),
      leaf: { extensions: [`${NAMES},DNS:example.com`] },
    },
  };

const ENTRY: LeafEntry = {
  use: { kind: 'admin' },
  path: 'ann',
  authority: 'kubernetes',
  subject: { commonName: 'ann', organization: 'team' },
  usages: ['serverAuth', 'clientAuth'],
  dnsNames: ['localhost'],
  addresses: ['127.0.0.1'],
};

/** Lets Node.js present weak certificates. */
const ANY_STRENGTH = { ciphers: 'DEFAULT:@SECLEVEL=0' };

function isAcceptedByBootstrap(chain: string): boolean {
  const [leaf, certificate] = readCertificates(chain);
  if (!leaf || !certificate) throw new Error('OpenSSL made no certificates');
  const demands = { algorithm: 'ECDSA-P256', certValidity: 1, now: new Date() } as const;
  const inventory = {
    ...demands,
    authorities: [],
    leaves: [ENTRY],
    tokens: [],
    serviceAccountAlgorithm: demands.algorithm,
    caValidity: 1,
  };
  if (checkGivenAuthority({ name: 'kubernetes', file: 'ca.crt', certificate }, inventory, demands.now).length)
    return false;
  return !findMismatches(leaf, ENTRY, certificate, demands).some(({ harmful }) => harmful);
}

describe.runIf(needTool('openssl') && needTool('etcd') && needTool('kube-apiserver'))(
  'bootstrap agrees with kube-apiserver and kubectl',
  { timeout: 120_000 },
  () => {
    const api = realApi();
    const dir = mkdtempSync(join(tmpdir(), 'bootstrap-forms-'));
    afterAll(() => rmSync(dir, { recursive: true, force: true }));
    const pki = companyPki(dir);

    /** From the same release as the API server: Debian's kubectl has the rules of a much older Go. */
    function runKubectl(...args: string[]): Promise<string> {
      const kubectl = join(
        dirname(execFileSync('sh', ['-c', 'command -v kube-apiserver'], { encoding: 'utf8' })),
        'kubectl',
      );
      return new Promise((resolve, reject) =>
        execFile(kubectl, args, { env: { HOME: dir } }, (error, stdout) =>
          error?.code === 'ENOENT' ? reject(error) : resolve(stdout),
        ),
      );
    }

    /** The status of a request that only the user ann may send, and of one for the group team. */
    function requestAs(name: string) {
      const port = serverIn(readFileSync(join(api.dir, 'admin.conf'), 'utf8'))?.port;
      const client = {
        ...ANY_STRENGTH,
        cert: pki.read(`${name}.crt`),
        key: pki.read(`${name}.key`),
        rejectUnauthorized: false,
        agent: false,
      };
      const statusOf = (namespace: string) =>
        new Promise((resolve) =>
          get(`https://127.0.0.1:${port}/api/v1/namespaces/${namespace}/pods`, client, (answer) =>
            resolve(answer.resume().statusCode),
          ).on('error', resolve),
        );
      return Promise.all(['default', 'kube-public'].map(statusOf));
    }
    const isAuthenticated = async (name: string) => (await requestAs(name)).every((status) => status === 200);

    /** Makes the API server trust these CAs. Another CA in the same write shows when it has loaded them. */
    async function trust(cas: string, id: string) {
      pki.issue(`marker-ca${id}`);
      pki.issue('marker', { by: `marker-ca${id}`, subject: '/O=team/CN=ann', ...leafWith() });
      for (const [namespace, kind, name] of [
        ['default', 'User', 'ann'],
        ['kube-public', 'Group', 'team'],
      ])
        await api.send('POST', `/apis/rbac.authorization.k8s.io/v1/namespaces/${namespace}/rolebindings`, {
          metadata: { name },
          roleRef: { kind: 'ClusterRole', name: 'cluster-admin' },
          subjects: [{ kind, name }],
        });
      appendFileSync(join(api.dir, 'pki/ca.crt'), cas + pki.read(`marker-ca${id}.crt`));
      await eventually('the API server has loaded the CA', () => isAuthenticated('marker'));
    }

    const verdicts = new Set<boolean>();

    test.each(Object.keys(FORMS).map((name, i) => [name, String(i)]))('on %s', async (name, id) => {
      const { root, ca, leaf, isAlone } = FORMS[name] ?? {};
      if (root) pki.issue(`root${id}`, root);
      pki.issue(`ca${id}`, { ...(root && { by: `root${id}` }), ...ca });
      pki.issue('leaf', { by: `ca${id}`, subject: '/O=team/CN=ann', ...leafWith(), ...leaf });
      const file = pki.concat('trusted.crt', `ca${id}.crt`, ...(root && !isAlone ? [`root${id}.crt`] : []));
      const trusted = pki.read('trusted.crt');
      let requests = 0;
      const tls = { ...ANY_STRENGTH, cert: pki.read('leaf.crt'), key: pki.read('leaf.key') };
      const reach = await listening(createServer(tls, (_, answer) => answer.end(`request ${++requests}`)));
      const server = `--server=https://127.0.0.1:${'port' in reach && reach.port}`;
      const kubectlConnects =
        (await runKubectl(server, `--certificate-authority=${file}`, '--token=none', 'get', '--raw', '/')) !== '';

      if (kubectlConnects) {
        const http = openHttp({ what: 'the server', reach, tls: { server: { ca: trusted, identity: '127.0.0.1' } } });
        expect(await http.request({ method: 'GET', path: '/', milliseconds: 30_000, fresh: true })).toMatchObject({
          text: 'request 2',
        });
        await trust(trusted, id);
      }
      const works = kubectlConnects && (await isAuthenticated('leaf'));
      verdicts.add(works);
      expect(isAcceptedByBootstrap(pki.read('leaf.crt', `ca${id}.crt`))).toBe(works);
    });

    test('and they accept some forms and reject others', () => expect(verdicts.size).toBe(2));
  },
);
