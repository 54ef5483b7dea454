import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, describe, expect, test } from 'vitest';
import { companyPki } from '../../support/company-ca.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { s3, serveBucket } from '../support/bucket.ts';
import { edit, must, NAMES, newHosts } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { allReady } from '../support/first-boot.ts';
import { kubectl } from '../support/kube.ts';
import { apiServerStatus, keepCredentials } from '../support/old-credentials.ts';
import { CLUSTER, HOME } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { asUser } from '../support/shell.ts';
import { storedInEtcd } from '../support/stored.ts';
import { until } from '../support/until.ts';
import { FOLLOW, onAll, PHASE } from '../support/zx-script.ts';

const OWN = `#cloud-config
write_files: [{path: /etc/motd, content: merged}]
`;
const POD = {
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name: 'web' },
  spec: { containers: [{ name: 'web', image: 'nginx:1.29' }] },
};

const uploads = async () => (await s3('?list-type=2&prefix=prod')).match(/cp\d(?=-\w+\.bundle)/g) ?? [];

async function createMachines(names: readonly string[]): Promise<void> {
  await rig('kill', ...names);
  await rig('fresh', ...names);
  for (const name of names) await rig('seed', name, join(CLUSTER, `user-data/${name}.mime.gz`));
  await rig('start', ...names);
  // the rig waits for sshd when it starts a host
  for (const name of names) await inHost(name, 'systemctl stop ssh.socket 2>/dev/null; systemctl stop ssh');
  must(await bootstrap('apply', '--objects', '--yes', '--timeout', '8m'));
  await allReady();
}

/** Delivers each phase with the zx script. The command is repeated, as its hint says, while restarted processes are not ready. */
async function rotate(...command: readonly string[]): Promise<void> {
  const next = async () => must(await bootstrap(...command, '--next-phase', '--yes', '-o', 'json')).stdout;
  for (let phases = 0; phases < 5; phases++) {
    const phase = await until('the next phase begins', next, 240);
    if (JSON.parse(phase).outcome === 'done') return;
    writeFileSync(PHASE, phase);
    await asUser(CLUSTER, FOLLOW);
  }
  throw new Error('the rotation does not end');
}

describe("a company's cluster from AWS's user-data with a bucket, without sshd,", { timeout: 30 * 60_000 }, () => {
  const company = companyPki(join(HOME, 'bucket-company'));
  let stopBucket = () => {};
  afterAll(() => stopBucket());

  test('boots without a manual upload', async () => {
    company.issue('root');
    company.issue('ca', { by: 'root' });
    company.concat('ca-bundle.crt', 'ca.crt', 'root.crt');
    await newHosts();
    const bucket = await serveBucket();
    stopBucket = bucket.stop;

    for (const name of ['pki', 'nodes', 'admin.conf', 'super-admin.conf'])
      rmSync(join(CLUSTER, name), { recursive: true });
    writeFileSync(join(CLUSTER, 'own.yaml'), OWN);
    edit({
      apiVersion: 'bootstrap/v1beta1',
      'spec.ssh': undefined,
      'spec.networking.networkPolicy': false,
      'spec.access.oidc': [{ issuer: 'https://10.99.0.1:9443', clientID: 'kubernetes' }],
      'spec.registries': { 'ghcr.io': { mirrors: ['http://10.99.0.1:5000'] } },
      'spec.staticPods': [{ manifest: POD, nodes: ['cp2'] }],
      'spec.userData': { provider: 'aws', merge: ['own.yaml'], s3: bucket.s3 },
    });
    must(await bootstrap('init', '--pki', company.path('')));

    must(await bootstrap('user-data'));
    figure('user-data with a bucket', 'for AWS', readFileSync(join(CLUSTER, 'user-data/cp1.mime.gz')).length, 'bytes');
    expect(await uploads()).toEqual(NAMES);
    await createMachines(NAMES);
    expect(await uploads()).toEqual([]);
    expect(await onAll('pgrep -x sshd || cat /etc/motd')).toEqual(NAMES.map(() => 'merged'));
    await kubectl('create', 'secret', 'generic', 'db', '--from-literal=password=first');
  });

  // before the replacement, because of the bug of etcd 3.6 in docs/guides/nodes.md
  test('rotates all CAs', async () => {
    const old = await keepCredentials('bucket');
    await rotate('certs', 'rotate-ca', 'all', '--settle', '15s');

    for (const node of NAMES) expect(await apiServerStatus(node, old)).toBe('401');
    await kubectl('wait', 'nodes', '--all', '--for=condition=Ready');
    expect(await kubectl('get', 'secret', 'db', '-o', 'jsonpath={.data.password}')).toBe(btoa('first'));
  });

  test("gets a replacement with no option but the node's name", async () => {
    must(await bootstrap('nodes', 'replace', 'cp2', '--user-data', '--yes'));
    must(await bootstrap('user-data', '--node', 'cp2'));
    expect(await uploads()).toEqual(['cp2']);

    await createMachines(['cp2']);
    expect(await inHost('cp2', 'pgrep -x sshd || cat /etc/motd')).toBe('merged');
    const members = JSON.parse(must(await bootstrap('etcd', 'members', '-o', 'json')).stdout);
    expect(members).toMatchObject(NAMES.map(() => ({ healthy: true })));
    expect(await uploads()).toEqual([]);
  });

  test('rotates the key for Secrets', async () => {
    const keyOfSecret = async () =>
      /k8s:enc:\w+:v1:([^:]+):/.exec(await storedInEtcd('/registry/secrets/default/db'))?.[1];
    const old = await keyOfSecret();
    // nodes/ still has the flags with which the replacement has joined
    expect((await bootstrap('encryption', 'rotate', '--next-phase')).stderr).toMatch(/run `.* render`/);
    must(await bootstrap('render'));
    await rotate('encryption', 'rotate');

    expect([undefined, old]).not.toContain(await keyOfSecret());
    expect((await onAll('cat /etc/kubernetes/pki/encryption/config.yaml')).join()).not.toContain(old);
    expect(await kubectl('get', 'secret', 'db', '-o', 'jsonpath={.data.password}')).toBe(btoa('first'));
    expect(await uploads()).toEqual([]);
  });
});
