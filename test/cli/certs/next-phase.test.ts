import { spawnSync } from 'node:child_process';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { CERTIFICATE } from '../../../src/output/serve/layout.ts';
import { finishRotation } from '../../../src/pki/rotation/finish.ts';
import type { Journal } from '../../../src/pki/rotation/journal.ts';
import { readJournal } from '../../../src/pki/rotation/overlay.ts';
import { openPlainStore } from '../../../src/pki/store.ts';
import { isIssuedBy, readCertificate, readCertificates } from '../../../src/pki/x509/certificate.ts';
import { POD_SERVER_BUNDLE } from '../../../src/render/layout.ts';
import { thisProcess } from '../../../src/util/lock.ts';
import type { DeliveryStep } from '../../../src/workflows/rotation/manual/steps.ts';
import { offlineCluster } from '../../support/offline-cluster.ts';
import { contents } from '../../support/pki-tools.ts';

const ALL = ['certs', 'rotate-ca', 'all'];
const NEXT = ['--next-phase', '--yes'];

async function deliveredCluster(spec = {}) {
  const cluster = await offlineCluster(spec);
  cluster.run(0, 'init');
  const rendered = () => {
    const files = Object.entries(contents(join(cluster.dir, 'nodes')));
    // the record of the rendering and the delivery scripts are not installed
    return Object.fromEntries(files.filter(([path]) => !path.startsWith('.')));
  };
  const machines: Record<string, string> = rendered();
  /** Enters a phase, and follows its steps on a copy of the nodes' files. */
  const advance = (...command: string[]) => {
    const result = cluster.json(...command, ...NEXT);
    const files = rendered();
    const targets = (result.steps as DeliveryStep[]).flatMap((step) => step.targets);
    for (const [path, text] of Object.entries(files))
      if (targets.includes(path.split('/')[0] ?? '')) machines[path] = text;
    expect(machines).toEqual(files);
    return result;
  };
  return { ...cluster, advance, machines };
}

const summaryOf = ({ steps }: { steps: DeliveryStep[] }) =>
  steps.filter(({ action }) => action !== 'manual').map(({ action, targets }) => `${action} ${targets}`.trim());

test('each run enters one phase, and only the run after the last phase deletes the old keys', async () => {
  const { advance, read, dir, machines } = await deliveredCluster();
  const oldKey = read('pki/ca.key');
  const trust = advance(...ALL);
  expect(summaryOf(trust).join(', ')).toBe('deliver cp1, deliver w1, run, wait, restart');
  expect(JSON.stringify(trust.steps)).toMatch(/cluster-info.*need both CAs.*kubectl config set-cluster/);
  const issue = advance(...ALL);
  expect(summaryOf(issue).join(', ')).toBe('deliver cp1, deliver w1, wait, run');
  expect(issue.unverified).toEqual([expect.stringContaining('no API server responds')]);
  machines['cp1/etc/kubernetes/pki/front-proxy-client.crt'] = 'left out';
  expect(advance(...ALL).rotation.phase).toBe('distrust');
  expect(advance(...ALL, '--pause-before', 'issue').rotation.phase).toBe('distrust');
  expect(read('pki/ca.key')).toBe(oldKey);
  expect(advance(...ALL).outcome).toBe('done');
  expect(Object.values(contents(dir))).not.toContain(oldKey);
  expect(machines['w1/etc/kubernetes/pki/ca-bundle.crt']).toBe(read('pki/ca.crt'));
});

test('a rollback returns through the phases', {
  tags: ['slow'],
}, async () => {
  const { advance, read, run, machines, dir } = await deliveredCluster({ profiles: ['hardened'] });
  const before = { ...machines };
  advance(...ALL);
  advance(...ALL);
  expect(summaryOf(advance(...ALL, '--rollback'))).toContain('deliver w1');
  expect(run(76, ...ALL, ...NEXT)).toContain('--rollback --next-phase');
  advance(...ALL, '--rollback');
  expect(advance(...ALL, '--rollback').outcome).toBe('taken-back');
  for (const path of Object.keys(before).filter((each) => /manifests|ca(-bundle)?\.(crt|key)/.test(each)))
    expect(read(`nodes/${path}`)).toBe(before[path]);
  expect(existsSync(join(dir, 'pki/rotation'))).toBe(false);
});

test('the old service-account key stays trusted for --tokens-last', { tags: ['slow'] }, async () => {
  const { advance, read } = await deliveredCluster();
  const old = read('pki/sa.pub');
  const outcomes = [1, 2, 3].map(() => advance('certs', 'rotate-sa-key').outcome);
  expect(outcomes).toEqual(['deliver', 'deliver', 'paused']);
  expect(read('nodes/cp1/etc/kubernetes/pki/sa.pub')).toContain(old);
  advance('certs', 'rotate-sa-key', '--tokens-last', '0s');
  expect(read('nodes/cp1/etc/kubernetes/pki/sa.pub')).not.toContain(old);
});

test('a phase is not left without a confirmation, its printed steps, or with other changes', {
  tags: ['slow'],
}, async () => {
  const { json, run, read, dir } = await deliveredCluster();
  const { steps } = json(...ALL, '--next-phase');
  expect(run(64, ...ALL, '--next-phase')).toContain('confirm that the phase "trust" was delivered');
  expect(run(76, ...ALL, ...NEXT, '--set', 'spec.scheduler.extraArgs.v=4')).toContain('kube-scheduler.yaml');
  expect(json(...ALL, ...NEXT, '--pause-before', 'issue').steps).toEqual(steps);
  expect(json('certs', 'rotate-ca', '--status').steps).toEqual(steps);
  // as if the first run had been killed before its output
  writeFileSync(join(dir, 'pki/rotation.json'), read('pki/rotation.json').replace(/,\s*"printed": ".*"/, ''));
  expect(json(...ALL, ...NEXT).steps).toEqual(steps);
  run(64, ...ALL, ...NEXT, '--apply');
});

test('kubelets trust the certificate in serve/ before and after the delivery of each phase', {
  tags: ['slow'],
}, async () => {
  const manifest = {
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name: 'web' },
    spec: { containers: [{ name: 'web', image: 'nginx' }] },
  };
  const { advance, run, read, machines } = await deliveredCluster({
    serve: { endpoint: 'pods.example.com:8443' },
    staticPods: [{ manifest, via: 'http', nodes: ['w1'] }],
  });
  run(0, 'render', '--publish');
  const trusted = () => readCertificates(machines[`w1${POD_SERVER_BUNDLE}`] ?? '');
  for (const phase of ['trust', 'issue', 'distrust']) {
    const before = trusted();
    advance(...ALL);
    const served = readCertificate(read(`serve/${CERTIFICATE}`));
    for (const cas of [before, trusted()])
      expect(
        cas.some((ca) => isIssuedBy(served, ca)),
        phase,
      ).toBe(true);
  }
});

test('a phase is not left while an API that responded earlier is down, except with --force', async () => {
  const { json, run, read, dir } = await deliveredCluster();
  json(...ALL, ...NEXT);
  const journal = JSON.stringify({ ...JSON.parse(read('pki/rotation.json')), hasSeenApi: true });
  writeFileSync(join(dir, 'pki/rotation.json'), journal);
  expect(run(76, ...ALL, ...NEXT)).toContain('add --force');
  expect(read('pki/rotation.json')).toBe(journal);
  expect(json(...ALL, ...NEXT, '--force').rotation.phase).toBe('issue');
});

test('an invalid edit is rejected before a rotation begins', async () => {
  const { run, dir } = await deliveredCluster();
  const before = contents(join(dir, 'pki'));
  expect(run(65, ...ALL, ...NEXT, '--set', 'spec.kubelet.config.maxPods=-1')).toContain('maxPods');
  expect(contents(join(dir, 'pki'))).toEqual(before);
});

test('a run that was killed after it printed its steps prints them again', async () => {
  const { advance, dir } = await deliveredCluster();
  advance(...ALL);
  const holder = {
    ...thisProcess(),
    pid: spawnSync('true').pid,
    command: 'bootstrap certs rotate-ca',
    since: new Date(),
  };
  writeFileSync(join(dir, '.bootstrap.lock'), JSON.stringify(holder));
  expect(advance(...ALL).rotation.phase).toBe('trust');
  expect(advance(...ALL).rotation.phase).toBe('issue');
});

test('the end is reported only after the old keys were deleted', { tags: ['slow'] }, async () => {
  const { advance, read, dir } = await deliveredCluster();
  const oldKey = read('pki/ca.key');
  for (const _ of ['trust', 'issue', 'distrust']) advance(...ALL);
  const hasOldKey: boolean[] = [];
  const report = async () => void hasOldKey.push(Object.values(contents(join(dir, 'pki'))).includes(oldKey));
  const store = openPlainStore(dir);
  await finishRotation(store, readJournal(store) as Journal, { report });
  expect(hasOldKey).toEqual([false]);
});
