import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, describe, expect, test, vi } from 'vitest';
import { parse } from 'yaml';
import { newIdentity } from '../../../src/pki/age/age.ts';
import type { DeliveryStep } from '../../../src/workflows/rotation/manual/steps.ts';
import { companyPki } from '../../support/company-ca.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { addCertificateUsers, expectCertificateUsersWork } from '../support/certificate-users.ts';
import { edit, must, NAMES, newHosts, sshToRig, waitUntilHealthy } from '../support/cluster.ts';
import { kubectl } from '../support/kube.ts';
import { apiServerStatus, etcdEndpointStatus, keepCredentials, oldKubectl } from '../support/old-credentials.ts';
import { CLUSTER, HOME, RIG_SCRIPTS, ROOT } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { expectNoClientErrors, journal } from '../support/rotation.ts';
import { asUser } from '../support/shell.ts';
import { withTestClients } from '../support/test-clients.ts';
import { until } from '../support/until.ts';
import { newHost } from '../support/worker.ts';

const NODES = [...NAMES, 'w1'];
const ROTATE_CAS = ['certs', 'rotate-ca', 'all', '--settle', '15s'];
const ROTATE_KEY = ['certs', 'rotate-sa-key', '--tokens-last', '0s'];

/** The script reaches the hosts through their consoles. */
const DELIVER = `${ROOT}node_modules/.bin/zx ${ROOT}templates/delivery/deliver.mjs --via '${RIG_SCRIPTS}/rig exec {}'`;

async function install(nodes: readonly string[]) {
  await asUser(CLUSTER, `${DELIVER} files ${nodes.join(' ')}`);
  must(await bootstrap('apply', '--objects', '--yes'));
  await kubectl('rollout', 'status', 'deployment/coredns', '-n', 'kube-system', '--timeout=5m');
}

/** Continues after each manual step, as the script advises. */
async function follow(steps: readonly DeliveryStep[]) {
  const file = join(HOME, 'phase.json');
  writeFileSync(file, JSON.stringify({ directory: 'nodes', steps }));
  let option: string | undefined = '';
  while (option !== undefined)
    option = /--from \d+$/m.exec(await asUser(CLUSTER, `${DELIVER} steps ${file} ${option} || [ $? = 2 ]`))?.[0];
}

const tryNext = (command: readonly string[]) => bootstrap(...command, '--next-phase', '--yes', '-o', 'json');

/** Repeats the command, as its hint says, while restarted processes are not ready yet. */
const next = (command: readonly string[]): Promise<{ outcome: string; steps: DeliveryStep[]; unverified: string[] }> =>
  until('the next phase begins', async () => JSON.parse(must(await tryNext(command)).stdout), 120);

async function expectRejection(command: readonly string[], reason: RegExp) {
  const before = journal();
  const isRejected = async () => {
    const { status, stdout, stderr } = await tryNext(command);
    return status === 0 || reason.test(`${stdout}${stderr}`.replace(/\s+/g, ' ')) ? status : undefined;
  };
  expect(await until(`the rejection ${reason}`, isRejected, 120)).toBe(76);
  expect(journal()).toEqual(before);
}

const restartsScheduler = ({ nodes, text }: DeliveryStep) => nodes.includes('cp3') && text.includes('second-scheduler');
const isApproval = ({ text }: DeliveryStep) => text.includes('approved');
const isForWorker = ({ nodes, targets }: DeliveryStep) => [...nodes, ...targets].includes('w1');

describe('a cluster whose files the user delivers', { timeout: 40 * 60_000 }, () => {
  test('is installed with the zx script', async () => {
    await newHosts();
    await newHost('w1');
    const { nodes } = parse(readFileSync(join(CLUSTER, 'cluster.yaml'), 'utf8')).spec;
    edit({
      'spec.ssh': undefined,
      'spec.nodes': [...nodes, { name: 'w1', role: 'worker', addresses: ['10.99.0.101'] }],
    });
    addCertificateUsers();
    must(await bootstrap('render'));
    await install(NODES);
    await until('all kubelets have serving certificates', async () => {
      must(await bootstrap('apply', '--objects', '--yes'));
      return Promise.all(NODES.map((node) => kubectl('get', '--raw', `/api/v1/nodes/${node}/proxy/healthz`)));
    });
    expect((await bootstrap('plan')).status, 'bootstrap cannot log in').toBe(69);
  });

  test('rotates all CAs with the printed steps while a client writes, and notices skipped steps', async () => {
    const old = await keepCredentials('without-ssh');
    // like a kubelet that has run long enough to renew its certificate
    await inHost(
      'w1',
      'cd /var/lib/kubelet/pki && cat /etc/kubernetes/pki/kubelet/client.* >own.pem && ln -s own.pem kubelet-client-current.pem',
    );
    const seen = await withTestClients(async () => {
      const trust = await next(ROTATE_CAS);
      await expectRejection(ROTATE_CAS, /etcd of cp1: does not trust both CAs/);
      await follow(trust.steps.filter((step) => !isForWorker(step)));
      await expectRejection(ROTATE_CAS, /Node w1: its kubelet does not trust both CAs/);
      await follow(trust.steps.filter(isForWorker));

      const issue = await next(ROTATE_CAS);
      expect(issue.unverified.join()).not.toContain('respond');
      await expectRejection(ROTATE_CAS, /still has the certificate of the previous phase/);
      await follow(issue.steps.filter((step) => !restartsScheduler(step) && !isForWorker(step) && !isApproval(step)));
      await expectRejection(
        ROTATE_CAS,
        /Node w1: the serving certificate .* old CA.* static pod second-scheduler on cp3: has not restarted/,
      );
      await follow(issue.steps.filter((step) => isForWorker(step) || restartsScheduler(step) || isApproval(step)));

      const distrust = await next(ROTATE_CAS);
      await expectRejection(ROTATE_CAS, /apiserver of cp1: still trusts the removed CA kubernetes/);
      await follow(distrust.steps);
      expect(readFileSync(join(CLUSTER, 'pki/ca.key'), 'utf8')).toBe(old.authorities.get('ca.key'));
      expect((await next(ROTATE_CAS)).outcome).toBe('done');
    });
    expect(readFileSync(join(CLUSTER, 'pki/ca.key'), 'utf8')).not.toBe(old.authorities.get('ca.key'));
    for (const node of NAMES) {
      expect(await apiServerStatus(node, old)).toBe('401');
      expect((await etcdEndpointStatus(node, old)).status).not.toBe(0);
    }
    const trusted = `--certificate-authority=${CLUSTER}/pki/ca.crt`;
    expect((await oldKubectl(old, trusted, 'get', '--raw', '/api/v1/secrets')).stderr).toContain('must be logged in');
    await kubectl('wait', 'nodes', '--all', '--for=condition=Ready');
    await expectCertificateUsersWork(NODES);
    expectNoClientErrors('rotate-ca without SSH', seen);
  });

  test('begins to rotate the service-account key, and --apply takes over in the middle of a phase', async () => {
    const token = (await kubectl('create', 'token', 'default')).trim();
    const trust = await next(ROTATE_KEY);
    await expectRejection(ROTATE_KEY, /does not have the sa.pub of this phase/);
    await follow(trust.steps);
    await next(ROTATE_KEY);
    await asUser(CLUSTER, `${DELIVER} files cp1`);
    edit({ 'spec.ssh': sshToRig() });
    must(await bootstrap(...ROTATE_KEY, '--apply', '--yes', '--restart-workloads'));
    expect(existsSync(join(CLUSTER, 'pki/rotation.json'))).toBe(false);
    const request = `curl -sk -o /dev/null -w '%{http_code}' -H 'Authorization: Bearer ${token}' https://10.99.0.10:6443/api`;
    expect(await asUser(CLUSTER, request)).toBe('401');
    must(await bootstrap('apply', '--yes'));
    await waitUntilHealthy();
  });
});

describe('a hardened cluster with encrypted keys whose files the user delivers', { timeout: 40 * 60_000 }, () => {
  afterAll(() => void vi.unstubAllEnvs());

  test('is installed and rotates all CAs with the zx script, and then rejects the old admin', async () => {
    await newHosts();
    edit({ 'spec.ssh': undefined, 'spec.leastPrivilege': true });
    must(await bootstrap('render'));
    const old = await keepCredentials('encrypted');
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', (await newIdentity()).secret.reveal());
    must(await bootstrap('pki', 'encrypt'));
    edit({ 'spec.pki.encryption': 'age' });
    must(await bootstrap('render'));
    await install(NAMES);
    await asUser(CLUSTER, 'rm -rf ../older; cp -a . ../older; cd ../older; bootstrap render');

    for (const _ of ['trust', 'issue', 'distrust']) {
      expect(await apiServerStatus('cp1', old)).toBe('200');
      await follow((await next(ROTATE_CAS)).steps);
      expect(await asUser(join(CLUSTER, '../older'), `! ${DELIVER} files cp1 2>&1`)).toMatch(
        /out of date|does not know/,
      );
    }
    expect((await next(ROTATE_CAS)).outcome).toBe('done');

    for (const node of NAMES) expect(await apiServerStatus(node, old)).toBe('401');
    const trusted = `--certificate-authority=${CLUSTER}/pki/ca.crt`;
    expect((await oldKubectl(old, trusted, 'get', '--raw', '/api/v1/secrets')).stderr).toContain('must be logged in');
    await kubectl('wait', 'nodes', '--all', '--for=condition=Ready');
    expect(await asUser(CLUSTER, "grep -rlE 'PRIVATE KEY|client-key-data: ' . || true")).toBe('');
  });
});

describe("a single node with a company's CA whose files the user delivers", { timeout: 40 * 60_000 }, () => {
  const company = companyPki(join(HOME, 'delivered-company'));
  const statusOfSibling = () =>
    asUser(
      CLUSTER,
      `curl -sk -o /dev/null -w '%{http_code}' --cert ${company.path('sibling.pem')} https://10.99.0.11:6443/api`,
    );

  test('rolls a rotation back, first with the printed steps and then with --apply', async () => {
    company.issue('root');
    for (const name of ['ca', 'sibling']) company.issue(name, { by: 'root' });
    company.issue('client', { by: 'sibling', extensions: ['extendedKeyUsage=clientAuth'] });
    company.concat('sibling.pem', 'client.crt', 'sibling.crt', 'client.key');
    company.concat('ca-bundle.crt', 'ca.crt', 'root.crt');
    await newHosts();
    await rig('kill', 'cp2', 'cp3');
    for (const name of ['pki', 'nodes', 'admin.conf', 'super-admin.conf', '.bootstrap-version'])
      rmSync(join(CLUSTER, name), { recursive: true });
    edit({ 'spec.profiles': ['single'], 'spec.nodes': [{ name: 'cp1', addresses: ['10.99.0.11'] }] });
    must(await bootstrap('init', '--pki', company.path('')));
    await install(['cp1']);
    for (const command of [ROTATE_CAS, ROTATE_CAS, [...ROTATE_CAS, '--rollback']])
      await follow((await next(command)).steps);
    await next([...ROTATE_CAS, '--rollback']);
    must(await bootstrap(...ROTATE_CAS, '--rollback', '--apply', '--yes'));
    expect(await inHost('cp1', 'cat /etc/kubernetes/pki/ca-bundle.crt')).toBe(company.read('ca-bundle.crt'));
    await waitUntilHealthy();
  });

  test('stops trusting the root with the commands that certs check prints', async () => {
    expect(await statusOfSibling()).toBe('200');
    const advice = (await bootstrap('certs', 'check')).stderr.replace(/\s+/g, ' ');
    for (const [, command = ''] of advice.matchAll(/`(.*?)`/g))
      await asUser(CLUSTER, `export KUBECONFIG=admin.conf; ${command.replace(/ apply$/, '$& --yes')}`);
    expect(await statusOfSibling()).toBe('401');
    await waitUntilHealthy();
  });
});
