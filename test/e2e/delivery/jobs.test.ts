import { execFileSync } from 'node:child_process';
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { stringify } from 'yaml';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, newHosts } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER, HOME, KUBE_BIN, RIG, ROOT } from '../support/places.ts';
import { admin, inHost, rig, startRig } from '../support/rig.ts';
import { addRigProfile, asUser } from '../support/shell.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'a cluster from a Kubernetes Job';
const DIR = join(HOME, 'jobs');
const REPOSITORY = join(DIR, 'clusters.git');
const CLONE = join(DIR, 'clone');
const EU = join(CLONE, 'clusters/eu');
const IMAGE = 'registry.example.com/bootstrap-kubernetes';

const run = (command: string, cwd = DIR) =>
  execFileSync('sh', ['-ec', command], { cwd, encoding: 'utf8', stdio: ['ignore', 'pipe', 'pipe'] });

/** With the age identity, and with kubectl connected to the management cluster. */
const inClone = (commands: string) =>
  asUser(CLONE, `export BOOTSTRAP_AGE_IDENTITY=${DIR}/age.txt KUBECONFIG=${CLUSTER}/admin.conf\n${commands}`);

/** Puts the image from `npm run release` into the registry of the rig. */
function publishImage(): void {
  const release = join(ROOT, 'release');
  const [archive] = existsSync(release) ? readdirSync(release).filter((name) => name.endsWith('.oci.tar')) : [];
  if (archive === undefined)
    throw new Error('release/ contains no image: run `npm run release`, which needs mmdebstrap and micromamba');
  const layout = join(RIG, 'images/bootstrap');
  rmSync(layout, { recursive: true, force: true });
  mkdirSync(layout);
  execFileSync('tar', ['-xf', join(release, archive), '-C', layout]);
  const index = JSON.parse(readFileSync(join(layout, 'index.json'), 'utf8'));
  index.manifests[0].annotations['io.containerd.image.name'] = `${IMAGE}:0.10.0`;
  writeFileSync(join(layout, 'index.json'), JSON.stringify(index));
}

/** A git repository with the directory of the cluster `eu` on cp2, with encrypted keys. */
async function makeRepository(): Promise<void> {
  run(
    `git init -q --bare -b main ${REPOSITORY}; git clone -q ${REPOSITORY} ${CLONE} 2>/dev/null; age-keygen -o age.txt 2>/dev/null`,
  );
  mkdirSync(EU, { recursive: true });
  addRigProfile(join(CLONE, 'clusters'));
  await inClone(`bootstrap pki encrypt --dir clusters/eu
    bootstrap init --dir clusters/eu --name eu --profile single --profile rig --node cp2=10.99.0.12`);
  commit('The cluster eu');
}

function commit(message: string): string {
  run(
    `git add clusters; git -c user.name=a -c user.email=a@example.com commit -qm '${message}'; git push -q origin HEAD:main`,
    CLONE,
  );
  return run('git rev-parse HEAD', CLONE).trim();
}

describe('a management cluster', { timeout: 30 * 60_000 }, () => {
  let server: ReturnType<typeof startRig>;

  beforeAll(async () => {
    rmSync(DIR, { recursive: true, force: true });
    mkdirSync(DIR, { recursive: true });
    publishImage();
    await newHosts();
    await rig('fresh', 'cp2');
    await rig('start', 'cp2');
    const one = { name: 'cp1', addresses: ['10.99.0.11'], taints: [] };
    edit({ 'spec.profiles': ['single'], 'spec.nodes': [one], 'spec.controlPlaneEndpoint': undefined });
    must(await bootstrap('apply', '--yes'));
    await makeRepository();
    server = startRig([
      'admin',
      'git',
      'daemon',
      '--export-all',
      `--base-path=${DIR}`,
      '--listen=10.99.0.1',
      '--reuseaddr',
    ]);
    const secret = {
      apiVersion: 'v1',
      kind: 'Secret',
      metadata: { name: 'bootstrap' },
      stringData: {
        repository: 'git://10.99.0.1/clusters.git',
        id_ed25519: readFileSync(join(RIG, 'id_ed25519'), 'utf8'),
        known_hosts: readFileSync(join(RIG, 'run/known_hosts'), 'utf8'),
        'age.txt': readFileSync(join(DIR, 'age.txt'), 'utf8'),
      },
    };
    writeFileSync(join(DIR, 'secret.yaml'), stringify(secret), { mode: 0o600 });
    await kubectl('apply', '-f', join(DIR, 'secret.yaml'));
    cpSync(join(ROOT, 'docs/deploy/jobs'), join(DIR, 'jobs'), { recursive: true });
    await inHost('cp1', 'mkdir -m 777 /srv/snapshots');
    const spec = {
      capacity: { storage: '10Gi' },
      accessModes: ['ReadWriteOnce'],
      hostPath: { path: '/srv/snapshots' },
    };
    writeFileSync(
      join(DIR, 'volume.yaml'),
      stringify({ apiVersion: 'v1', kind: 'PersistentVolume', metadata: { name: 'one' }, spec }),
    );
    await kubectl('apply', '-f', join(DIR, 'volume.yaml'));
  });
  afterAll(() => void server?.kill());

  async function applyRevision(revision: string): Promise<void> {
    const manifest = await admin(join(KUBE_BIN, 'kubectl'), 'kustomize', join(DIR, 'jobs'));
    writeFileSync(join(DIR, 'job.yaml'), manifest.replaceAll('revision: main', `revision: ${revision}`));
    await kubectl('delete', 'job', 'apply', '--cascade=foreground', '--ignore-not-found');
    await kubectl('apply', '-f', join(DIR, 'job.yaml'));
  }
  async function complete(): Promise<void> {
    await kubectl('wait', 'job/apply', '--for=jsonpath={.status.conditions[0].type}', '--timeout=15m');
    const { status } = await kubeJson('get', 'job', 'apply');
    expect(status.conditions[0].type, await log()).toMatch(/^(SuccessCriteriaMet|Complete)$/);
  }
  const log = () => kubectl('logs', '-l', 'job-name=apply', '-c', 'apply', '--tail=-1').catch(() => '');

  test('creates another cluster by a Job from a git commit', async () => {
    const began = Date.now();
    await applyRevision('main');
    await complete();
    figure(SCENARIO, 'from the Job until its cluster runs', (Date.now() - began) / 1000, 's');
    expect(await inHost('cp2', 'cat /etc/kubernetes/manifests/kube-scheduler.yaml')).not.toContain('--v=4');
  });

  test('applies another commit, although the Pod is killed half way', async () => {
    const file = join(EU, 'cluster.yaml');
    writeFileSync(file, readFileSync(file, 'utf8').replace(/^spec:$/m, 'spec:\n  scheduler: {extraArgs: {v: 4}}'));
    const began = Date.now();
    await applyRevision(commit('More log lines'));
    await until('the node changes', async () => /copied to the node/.test(await log()) || undefined);
    await kubectl('delete', 'pod', '-l', 'job-name=apply', '--grace-period=0', '--force');
    await complete();
    figure(SCENARIO, 'a changed flag, with a killed Pod', (Date.now() - began) / 1000, 's');
    expect(await inHost('cp2', 'cat /etc/kubernetes/manifests/kube-scheduler.yaml')).toContain('--v=4');
    const { status } = await kubeJson('get', 'job', 'apply');
    expect(status.failed).toBeGreaterThanOrEqual(1);
    expect(await kubectl('get', 'events', '--field-selector', 'involvedObject.name=apply')).toContain('Completed');
    const history = await inClone('bootstrap history --dir clusters/eu');
    expect(history).toContain(run('git rev-parse --short=7 HEAD', CLONE).trim());
  });

  test('runs the Job of the weekly renewal', async () => {
    await kubectl('create', 'job', 'weekly', '--from=cronjob/renew');
    await kubectl('wait', 'job/weekly', '--for=condition=complete', '--timeout=3m');
    const { items } = await kubeJson('get', 'pods', '-l', 'job-name=weekly');
    expect(items[0].status.containerStatuses[0].state.terminated.message).toContain('nothing to do');
  });

  test('gets the Secret for Argo CD with the commands in the docs', async () => {
    const docs = readFileSync(join(ROOT, 'docs/guides/deploy.md'), 'utf8');
    const [, commands = ''] = /## Argo CD.*?```sh\n(.*?)```/s.exec(docs) ?? [];
    await kubectl('create', 'namespace', 'argocd');
    await inClone(commands);
    const { data } = await kubeJson('get', 'secret', '-n', 'argocd', 'cluster-eu');
    const { caData, certData, keyData } = JSON.parse(atob(data.config)).tlsClientConfig;
    for (const [name, content] of Object.entries({ caData, certData, keyData }))
      writeFileSync(join(DIR, name), atob(content), { mode: 0o600 });
    const identity = `--certificate-authority ${DIR}/caData --client-certificate ${DIR}/certData --client-key ${DIR}/keyData`;
    const created = inClone(
      `KUBECONFIG=/dev/null kubectl --server ${atob(data.server)} ${identity} create namespace shop`,
    );
    expect(await created).toContain('namespace/shop created');
  });
});
