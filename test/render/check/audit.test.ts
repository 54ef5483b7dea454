import { describe, expect, test } from 'vitest';
import { CIS_CHECKS } from '../../../src/kubernetes/cis-checks.ts';
import { KNOWN_MINORS } from '../../../src/kubernetes/versions/version.ts';
import type { NodeFiles } from '../../../src/node-files/node-files.ts';
import type { Authority } from '../../../src/pki/pki.ts';
import { issueAuthority } from '../../../src/pki/x509/x509.ts';
import { type Audited, auditNodeFiles, remedyFor, type Verdict } from '../../../src/render/check/audit.ts';
import { withNames } from '../../../src/render/etcd/etcd-user.ts';
import { checkCluster, renderCluster } from '../../../src/render/render.ts';
import { describeDiagnostic } from '../../../src/util/errors.ts';
import { generateKey } from '../../support/keys.ts';
import { contextFor, fakePki } from '../../support/render-fixtures.ts';
import { clusterOf, file, THREE } from '../../support/spec.ts';

/** CAs whose certificates can be read. */
async function authority(commonName: string): Promise<Authority> {
  const key = await generateKey('ECDSA-P256');
  const issuing = { now: new Date(), validity: 864e5, serial: Buffer.alloc(16, 1) };
  const certificate = await issueAuthority({ name: 'etcd', path: '', subject: { commonName } }, key, issuing);
  return { certificate, key, bundle: certificate };
}
const [ofCluster, ofEtcd] = await Promise.all([authority('kubernetes'), authority('etcd-ca')]);

async function bundlesOf(spec: string, etcd = ofEtcd): Promise<readonly NodeFiles[]> {
  const cluster = clusterOf(file(spec));
  const pki = fakePki(cluster);
  const authorities = new Map([...pki.authorities, ['kubernetes', ofCluster], ['etcd', etcd]] as const);
  return renderCluster(cluster, { ...pki, authorities }, await contextFor(cluster)).fileSets;
}

async function audited(spec: string): Promise<readonly Audited[]> {
  const [first] = await bundlesOf(spec);
  return first ? auditNodeFiles(withNames(first), {}) : [];
}

const fileFor = (block: string, flag: string, content: string) =>
  `${block}: {extraArgs: {${flag}: /etc/kubernetes/own/it.yaml}, extraVolumes: [{name: own, hostPath: /etc/kubernetes/own, mountPath: /etc/kubernetes/own}]}
files: [{path: /etc/kubernetes/own/it.yaml, content: ${JSON.stringify(content)}}]`;
const schedulerFile = (line: string) =>
  fileFor(
    'scheduler',
    'config',
    `apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\nclientConnection: {kubeconfig: /etc/kubernetes/scheduler.conf}\n${line}\n`,
  );
const encryptionFile = (resource: string) =>
  fileFor(
    'apiServer',
    'encryption-provider-config',
    `apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration\nresources: [{resources: [${resource}], providers: [{secretbox: {keys: [{name: a, secret: ${Buffer.alloc(32).toString('base64')}}]}}, {identity: {}}]}]\n`,
  );
const authorizersFile = (type: string) =>
  fileFor(
    'apiServer',
    'authorization-mode: null, authorization-config',
    `apiVersion: apiserver.config.k8s.io/v1\nkind: AuthorizationConfiguration\nauthorizers: [{type: ${type}, name: ${type.toLowerCase()}}]\n`,
  );

const authenticationFile = (path: string) =>
  fileFor(
    'apiServer',
    'authentication-config',
    `apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\nanonymous: {enabled: true, conditions: [{path: /livez}, {path: /readyz}, {path: ${path}}]}\n`,
  );
const dropIn = (command: string) =>
  `files: [{path: /etc/systemd/system/kubelet.service.d/99-own.conf, content: ${JSON.stringify(`[Service]\nExecStart=\nExecStart=${command}\n`)}}]`;

const idsOf = (found: readonly Audited[], verdict: Verdict) =>
  found.flatMap((each) => (each.verdict === verdict ? [each.check.id] : []));

describe('the CIS benchmark audit', () => {
  test('passes 64 of 97 checks with the profile ha, and fails eleven known checks', async () => {
    const found = await audited(`profiles: [ha]\n${THREE}`);
    expect(found).toHaveLength(97);
    expect(idsOf(found, 'pass')).toHaveLength(64);
    expect(idsOf(found, 'fail')).toEqual([
      '1.1.12',
      '1.2.5',
      '1.2.15',
      '1.2.16',
      '1.2.17',
      '1.2.18',
      '1.2.19',
      '1.2.30',
      '1.3.2',
      '1.4.1',
      '4.1.1',
    ]);
  });

  test('fails no check with the profile hardened, and warns only about encryption and check 1.2.11', async () => {
    const found = await audited(`profiles: [ha, hardened]\n${THREE}`);
    expect(idsOf(found, 'pass')).toHaveLength(85);
    expect(idsOf(found, 'fail')).toEqual([]);
    expect(idsOf(found, 'warn')).toEqual(['1.2.11', '1.2.27', '1.2.28']);
  });

  test('has a remedy for every check that can fail', () => {
    const silent = CIS_CHECKS.filter((check) => check.op !== 'review' && !remedyFor(check));
    expect(silent).toEqual([]);
  });

  test.each([
    ['1.2.5', 'spec.kubelet.serverCertificates'],
    ['1.2.27', 'spec.encryption '],
    ['1.2.28', 'spec.encryption '],
  ])('recommends a setting for check %s that is safe for a running cluster: %s', (id, setting) => {
    const [check] = CIS_CHECKS.filter((each) => each.id === id);
    expect(check && remedyFor(check)).toContain(`set ${setting}`);
  });

  test.each([
    ['1.2.2', 'apiServer: {extraArgs: {token-auth-file: /etc/ssl/certs/tokens}}'],
    ['1.2.7', 'apiServer: {extraArgs: {authorization-mode: RBAC}}'],
    ['1.2.12', 'apiServer: {extraArgs: {disable-admission-plugins: "PodSecurity,ServiceAccount"}}'],
    ['1.2.17', 'apiServer: {extraArgs: {audit-log-maxage: 7}}'],
    ['1.2.21', 'apiServer: {extraArgs: {service-account-lookup: "f"}}'],
    ['1.3.3', 'controllerManager: {extraArgs: {use-service-account-credentials: false}}'],
    ['1.3.3', 'controllerManager: {extraArgs: {use-service-account-credentials: null}}'],
    ['1.2.16', 'apiServer: {extraArgs: {audit-log-path: "-"}}'],
    ['4.2.1', dropIn('/usr/bin/kubelet --config=/var/lib/kubelet/config.yaml "--anonymous-auth=true"')],
    ['2.2', 'etcd: {local: {extraArgs: {client-cert-auth: false}}}'],
    ['4.2.1', 'kubelet: {config: {authentication: {anonymous: {enabled: true}}}}'],
    ['4.2.1', 'kubelet: {extraArgs: {anonymous-auth: true}}'],
    ['4.2.6', 'kubelet: {config: {makeIPTablesUtilChains: false}}'],
    ['1.3.7', 'controllerManager: {extraArgs: {bind-address: null}}'],
    ['1.4.2', 'scheduler: {extraArgs: {bind-address: null}}'],
    ['1.4.1', schedulerFile('enableProfiling: true')],
    ['1.4.1', schedulerFile('parallelism: 16')],
    ['2.3', 'etcd: {local: {extraEnvs: [{name: ETCD_AUTO_TLS, value: "true"}]}}'],
    ['1.2.8', authorizersFile('Node')],
  ])('fails check %s with %s', async (id, more) => {
    expect(idsOf(await audited(`${THREE}\n${more}`), 'fail')).toContain(id);
  });

  test.each([
    ['1.2.27', encryptionFile('configmaps')],
    ['1.2.28', encryptionFile('configmaps')],
    ['2.1', 'etcd: {local: {extraEnvs: [{name: ETCD_CONFIG_FILE, value: /etc/etcd.yaml}]}}'],
    ['4.2.11', 'kubelet: {extraArgs: {feature-gates: RotateKubeletServerCertificate=false}}'],
    ['4.2.11', 'kubelet: {config: {featureGates: {RotateKubeletServerCertificate: false}}}'],
    ['4.2.13', 'kubelet: {config: {podPidsLimit: -1}}'],
    ['1.2.1', authenticationFile('/api/v1/secrets')],
    ['4.2.5', 'kubelet: {extraArgs: {streaming-connection-idle-timeout: 0s}}'],
    // what may open it, and is not read
    [
      '4.2.4',
      `kubelet: {extraArgs: {config-dir: /etc/kubernetes/kubelet}}
files: [{path: /etc/kubernetes/kubelet/a.conf, content: "{apiVersion: kubelet.config.k8s.io/v1beta1, kind: KubeletConfiguration}"}]`,
    ],
    ['4.2.4', dropIn('/usr/bin/kubelet --config=/var/lib/kubelet/config.yaml $MORE')],
    ['4.2.4', dropIn('/usr/local/bin/start-kubelet')],
    ['4.2.1', dropIn('/usr/bin/kubelet --config=/etc/other.yaml')],
  ])('warns about check %s with %s', async (id, more) => {
    expect(idsOf(await audited(`${THREE}\n${more}`), 'warn')).toContain(id);
  });

  test.each([
    ['1.2.1', authenticationFile('/healthz')],
    ['1.2.7', authorizersFile('Node')],
    ['1.2.27', encryptionFile('secrets')],
    ['1.2.28', encryptionFile('secrets')],
    ['1.4.1', schedulerFile('enableProfiling: false')],
    ['4.2.11', 'kubelet: {extraArgs: {feature-gates: NodeSwap=true}}'],
  ])('passes check %s with %s', async (id, more) => {
    expect(idsOf(await audited(`${THREE}\n${more}`), 'pass')).toContain(id);
  });

  test('checks the authorization of a standalone kubelet if a flag enables its server', async () => {
    const alone = 'nodes: [{name: w1, role: worker, addresses: [10.0.0.21]}]';
    const bad = 'kubelet: {extraArgs: {enable-server: true}, config: {authorization: {mode: AlwaysAllow}}}';
    expect(idsOf(await audited(`${alone}\n${bad}`), 'fail')).toContain('4.2.2');
  });

  test('checks the actual modes and owners of files', async () => {
    const [fileSet] = await bundlesOf(`profiles: [ha, hardened]\n${THREE}`);
    if (!fileSet) throw new Error('nothing was rendered');
    const spoilt = fileSet.files.map((each) =>
      each.path.endsWith('/scheduler.conf') ? { ...each, mode: 0o640, owner: 'kube:kube' } : each,
    );
    const found = auditNodeFiles({ ...fileSet, files: spoilt }, {}).filter(({ check }) =>
      /^1\.1\.1[56]$/.test(check.id),
    );
    expect(found.map(({ verdict, found: what }) => [verdict, what])).toEqual([
      ['fail', 'mode 0640: /etc/kubernetes/scheduler.conf'],
      ['fail', 'owner kube:kube: /etc/kubernetes/scheduler.conf'],
    ]);
  });

  test('recommends cipher suites for both ECDSA and RSA keys', () => {
    const advice = CIS_CHECKS.filter(({ op }) => op === 'subset').map((check) => remedyFor(check));
    expect(advice).toHaveLength(2);
    for (const text of advice) expect(text).toMatch(/_ECDSA_.* and .*_RSA_/);
  });

  test('warns if etcd trusts the cluster CA, whatever the files are called', async () => {
    for (const profile of ['ha', 'hardened']) {
      const verdicts = (etcd: Authority) =>
        bundlesOf(`profiles: [${profile}]\n${THREE}`, etcd).then(([fileSet]) =>
          auditNodeFiles(fileSet as NodeFiles, {}).find(({ check }) => check.id === '2.7'),
        );
      expect(await verdicts(ofEtcd)).toMatchObject({ verdict: 'pass' });
      const shared = await verdicts(ofCluster);
      expect(shared).toMatchObject({
        verdict: 'warn',
        found: expect.stringMatching(/ca-bundle\.crt contains the cluster CA$/),
      });
    }
  });

  test('checks the file with the client CA of the kubelet', async () => {
    const own = `kubelet: {config: {authentication: {x509: {clientCAFile: /etc/own/ca.crt}}}}
files: [{path: /etc/own/ca.crt, mode: "0666", content: ${JSON.stringify(ofCluster.certificate)}}]`;
    const found = await audited(`${THREE}\n${own}`);
    expect(found.find(({ check }) => check.id === '4.1.7')).toMatchObject({
      verdict: 'warn',
      found: 'mode 0666: /etc/own/ca.crt',
    });
  });

  test('marks a check for manual review if some of its files, such as the CNI state, were not checked', async () => {
    const [fileSet] = await bundlesOf(THREE);
    const [one] = fileSet?.files ?? [];
    if (!fileSet || !one) throw new Error('nothing was rendered');
    const network = { ...one, path: '/etc/cni/net.d/10-own.conflist', mode: 0o600, owner: 'root:root' };
    const found = auditNodeFiles({ ...fileSet, files: [...fileSet.files, network] }, {});
    expect(found.find(({ check }) => check.id === '1.1.9')).toMatchObject({
      verdict: 'review',
      found: 'mode 0600: /etc/cni/net.d/10-own.conflist; /var/lib/cni/networks/** was not checked',
    });
  });

  test('runs only the kubelet checks on a worker', async () => {
    const joined = await bundlesOf(
      `profiles: [hardened]\n${THREE}\n  - {name: w1, role: worker, addresses: [10.0.0.21]}`,
    );
    const found = auditNodeFiles(joined[3] as NodeFiles, {});
    expect(found.every(({ check }) => check.id.startsWith('4.'))).toBe(true);
    expect(idsOf(found, 'fail')).toEqual([]);
    const alone = await audited('nodes: [{name: w1, role: worker, addresses: [10.0.0.21]}]');
    // no client can connect to it
    expect(idsOf(alone, 'fail')).toEqual(['4.1.1']);
  });
});

describe('the profile hardened', () => {
  test.each(KNOWN_MINORS)(
    'causes no diagnostics in 1.%i, except about etcd or the Kubernetes version',
    async (minor) => {
      const cluster = clusterOf(file(`profiles: [ha, hardened]\nkubernetesVersion: v1.${minor}.0\n${THREE}`));
      const told = checkCluster(cluster, await contextFor(cluster)).map(describeDiagnostic);
      expect(told.filter((text) => !/etcd|kubernetesVersion/.test(text))).toEqual([]);
    },
  );
});
