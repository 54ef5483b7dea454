import { spawn } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { appendFileSync, mkdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { CLONE, copyExample, guide, SECRET } from '../../support/terraform-example.ts';
import { shelveContainerd } from '../support/bare-hosts.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { ENDPOINT, must, NAMES, NODE_ADDRESSES } from '../support/cluster.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { needNetworkImages } from '../support/network-images.ts';
import { CLUSTER, HOME, LOGS, PROGRAM, RIG, RIG_SCRIPTS, VERSION } from '../support/places.ts';
import { RIG_SETTINGS } from '../support/quick-start.ts';
import { admin, ended, inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';
import { checkCommandsWithoutSsh } from '../support/without-ssh.ts';

const DIR = join(HOME, 'terraform');
const RIG_COMMAND = join(RIG_SCRIPTS, 'rig');

/** Creates hosts without containerd, a kubelet and a pod network. */
const MACHINE = `set -e
export RIG=${RIG} RIG_NO_CNI=1
cat >${DIR}/seed-$2
exec >>${LOGS}/machines.log 2>&1
${RIG_COMMAND} fresh $2
[ $1 = create ] || exit 0
${RIG_COMMAND} guise $2 cloud-image stock-containerd docker-apt no-containerd
mkdir -p ${RIG}/hosts/$2/upper/srv && cp -r ${DIR}/debian ${RIG}/hosts/$2/upper/srv/
${RIG_COMMAND} seed $2 ${DIR}/seed-$2
${RIG_COMMAND} start $2`;

let enter = '';

/** Runs commands in the repository. They must succeed, and print no secret. */
async function run(commands: string): Promise<string> {
  const ran = await ended(spawn('sh', ['-ec', `exec 2>&1 </dev/null\n${enter}\n${commands}`]));
  appendFileSync(join(LOGS, 'terraform.log'), `$ ${commands}\n${ran.stdout}`);
  expect.soft(ran.stdout).not.toMatch(SECRET);
  return must(ran).stdout;
}

const joined = (name: string) =>
  until(`${name} is Ready`, async () => / Ready /.test(await kubectl('get', 'node', name)) || undefined, 300);

async function poolToken(): Promise<string | undefined> {
  const selector = '--field-selector=type=bootstrap.kubernetes.io/token';
  const [secret] = (await kubeJson('-n', 'kube-system', 'get', 'secrets', selector)).items;
  return secret && `${atob(secret.data['token-id'])}.${atob(secret.data['token-secret'])}`;
}

async function isAccepted(token: string): Promise<boolean> {
  const curl = ['curl', '-sk', '-o', '/dev/null', '-w', '%{http_code}', '--oauth2-bearer', token];
  return (await admin(...curl, `https://${ENDPOINT}/api`)) !== '401';
}

const fingerprint = (pem: string | Buffer) => new X509Certificate(pem).fingerprint256;
const served = async (place: string) =>
  fingerprint(await admin('sh', '-c', `openssl s_client -connect ${place} 2>/dev/null | openssl x509`));

describe('the Terraform example, with encrypted keys and without an SSH key', { timeout: 20 * 60_000 }, () => {
  beforeAll(async () => {
    needNetworkImages(['flannel', 'flannel-cni-plugin']);
    await rig('down');
    await rig('up', '0');
    await rig('lb', ...NAMES);

    for (const path of [DIR, CLUSTER]) rmSync(path, { recursive: true, force: true });
    mkdirSync(LOGS, { recursive: true });
    shelveContainerd(join(DIR, 'debian'), 'trixie-containerd');
    enter = copyExample(DIR, { machine: MACHINE, bootstrap: `exec ${RIG_COMMAND} admin ${PROGRAM.join(' ')} "$@"` });
    symlinkSync(join(DIR, 'repository/cluster'), CLUSTER);
    vi.stubEnv('BOOTSTRAP_AGE_IDENTITY', join(DIR, 'age.txt'));
  });
  afterAll(async () => {
    vi.unstubAllEnvs();
    rmSync(CLUSTER, { force: true });
    await rig('down');
  });

  test('creates a cluster with two workers, whose Service responds', async () => {
    await run(
      guide('Create the cluster')
        .replaceAll('10.0.0.', '10.99.0.')
        .replace('--install-packages', `$& --kubernetes-version ${VERSION} ${RIG_SETTINGS}`),
    );
    for (const name of [...NAMES, 'w1', 'w2']) await joined(name);

    await kubectl('create', 'deployment', 'web', '--image', 'nginx', '--port', '80');
    await kubectl('expose', 'deployment', 'web');
    const { spec } = await kubeJson('get', 'service', 'web');
    for (const name of ['cp1', 'w1', 'w2']) {
      const page = await until(`the Service responds to ${name}`, () => inHost(name, `curl -sfm5 ${spec.clusterIP}`));
      expect(page).toContain('Welcome');
    }
  });

  test('plans no changes, also in the clone of a colleague', async () => {
    for (const prepare of ['', CLONE]) {
      const plan = await run(`${prepare}\nterraform plan -detailed-exitcode`);
      expect(plan).toContain('No changes');
      expect(plan).not.toContain('Warning');
    }
  });

  test('rejects a new endpoint and a new node, although the first settings are replaced', async () => {
    const edit = `sed -i 's/^\\( *controlPlaneEndpoint:\\).*/\\1 ${NODE_ADDRESSES.cp1}:6443/; s/cp3/cp4/' cluster/cluster.yaml`;
    const plan = await run(
      `${CLONE}\nrm -r cluster/nodes\n${edit}\n! terraform plan -replace terraform_data.first_settings`,
    );
    expect(plan).toContain('spec.controlPlaneEndpoint:');
    expect(plan).toContain('spec.nodes:');
  });

  test('is maintained through the API', () => checkCommandsWithoutSsh(bootstrap, 'w1'));

  test('serves renewed certificates after its machines were replaced, and keeps its data', async () => {
    const [renew = '', , check = ''] = guide('Renew the certificates').split('\n');
    const before = await served(`${NODE_ADDRESSES.cp1}:6443`);

    await run(renew);
    for (const name of NAMES)
      await run(guide('Replace a lost machine').replaceAll('cp2', name).replace('--user-data', '$& --yes'));
    await run(check);

    expect(await served(`${NODE_ADDRESSES.cp1}:6443`)).not.toBe(before);
    for (const [name, address] of Object.entries(NODE_ADDRESSES)) {
      const issued = (file: string) => fingerprint(readFileSync(join(CLUSTER, 'pki/nodes', name, file)));
      expect(await served(`${address}:6443`), name).toBe(issued('apiserver.crt'));
      expect(await served(`${address}:2379`), name).toBe(issued('etcd/server.crt'));
    }
    expect(JSON.parse(must(await bootstrap('certs', 'check', '-o', 'json')).stdout).undelivered).toEqual([]);
    expect(await kubectl('get', 'deployments', '-o', 'name')).toContain('web');
  });

  test('adds a worker after the token has expired', async () => {
    const old = await poolToken();
    // no command shortens the life of a token
    const expired = JSON.stringify({ stringData: { expiration: new Date().toISOString().replace(/\.\d+/, '') } });
    await kubectl('-n', 'kube-system', 'patch', 'secret', `bootstrap-token-${old?.slice(0, 6)}`, '--patch', expired);
    await until('Kubernetes deletes the expired token', async () => (await poolToken()) === undefined || undefined);

    await run(guide('Add workers'));
    await joined('w3');
    expect(await poolToken()).not.toBe(old);
  });

  test('revokes the token, and no machine has had an SSH login', async () => {
    const token = (await poolToken()) ?? '';
    expect(await isAccepted(token)).toBe(true);

    await run(guide('Revoke the token').replace('ID', token.slice(0, 6)));
    await until('the API rejects the token', async () => !(await isAccepted(token)) || undefined, 30);

    for (const name of [...NAMES, 'w1', 'w2', 'w3'])
      expect(await inHost(name, 'journalctl -q -u ssh | grep Accepted || :')).toBe('');
  });

  test('replaces an outdated worker with its program', async () => {
    await run(`echo 'workers = ["w3"]' >workers.auto.tfvars
sed -i 's/^spec:$/&\\n  nodeGroups: {pool: {labels: {tier: new}}}/' cluster/cluster.yaml
terraform apply`);
    await kubectl('delete', 'node', 'w1', 'w2');

    // `bootstrap` runs in the namespaces of the administrator, but the rig creates hosts outside of them
    const outside = `printf '#!/bin/sh\\nexec nsenter -t %s -m -n %s "$@"\\n' ${process.pid} "$PWD/replace-worker.sh" >../outside.sh`;
    const replace = guide('Keep the workers current').replace('./replace-worker.sh', `${DIR}/outside.sh --yes`);
    await run(`${outside}\nchmod +x ../outside.sh\n${replace}`);
    expect(await kubectl('get', 'nodes', '-l', 'tier=new', '-o', 'name')).toContain('w3');
  });
});
