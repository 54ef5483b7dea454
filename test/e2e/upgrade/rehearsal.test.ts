import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { chartArchive } from '../../support/charts.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, NO_SHUTDOWN_DELAY, newHosts } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { CLUSTER, OLDER, OLDER_BIN, VERSION } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';

const rehearse = () => bootstrap('upgrade', '--to', VERSION, '--rehearse');

/** Nothing listens there. */
const WEBHOOK = `apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: policy}
webhooks:
  - name: policy.example.com
    clientConfig: {url: "https://10.99.0.1:1"}
    rules: [{apiGroups: [batch], apiVersions: [v1], resources: [jobs], operations: [CREATE]}]
    admissionReviewVersions: [v1]
    sideEffects: None
`;

/** Kubernetes 1.34 has removed this version of the kind. */
const REMOVED = `apiVersion: admissionregistration.k8s.io/v1beta1
kind: ValidatingAdmissionPolicy
metadata: {name: old}
spec:
  matchConstraints: {resourceRules: [{apiGroups: [batch], apiVersions: [v1], resources: [jobs], operations: [CREATE]}]}
  validations: [{expression: "true"}]
`;

describe('a rehearsal of an upgrade', { timeout: 20 * 60_000 }, () => {
  const storeChart = async (about: string) =>
    writeFileSync(
      join(CLUSTER, 'app.tgz'),
      await chartArchive('app', '1.0.0', {
        'Chart.yaml': `apiVersion: v2\nname: app\nversion: 1.0.0\n${about}`,
        'templates/map.yaml': 'apiVersion: v1\nkind: ConfigMap\nmetadata: {name: app}\n',
      }),
    );

  beforeAll(async () => {
    await newHosts();
    for (const node of NAMES) await rig('push', node, join(OLDER_BIN, 'kubelet'), '/usr/bin/kubelet');
    mkdirSync(join(CLUSTER, 'addons'));
    writeFileSync(join(CLUSTER, 'addons/webhook.yaml'), WEBHOOK);
    await storeChart('');
    edit({
      ...NO_SHUTDOWN_DELAY,
      'spec.kubernetesVersion': OLDER,
      'spec.encryption': { provider: 'secretbox' },
      'spec.apiServer.extraArgs': { 'runtime-config': 'admissionregistration.k8s.io/v1beta1=true' },
      'spec.charts': [{ name: 'app', chart: 'app.tgz', version: '1.0.0', namespace: 'default' }],
    });
    must(await bootstrap('apply', '--yes'));
    await kubectl('create', 'secret', 'generic', 'db', '--from-literal=a=b');
  });

  test('passes, says what it has not tested, and changes nothing', async () => {
    const before = readFileSync(join(CLUSTER, 'cluster.yaml'), 'utf8');
    const { stdout, seconds } = must(await rehearse());
    figure(`upgrade from ${OLDER} to ${VERSION}`, '`--rehearse`', seconds, 's');
    expect(stdout).toMatch(
      /✓ \d{3} stored objects can be listed\n✓ 3 Secrets.*\n✓ .*1 addon and 1 chart.*admission webhooks: policy/s,
    );
    expect(readFileSync(join(CLUSTER, 'cluster.yaml'), 'utf8')).toBe(before);
    for (const node of NAMES) expect(await inHost(node, 'ls /var/lib/bootstrap/snapshots || true')).toBe('');
    must(await bootstrap('plan'));
  });

  test('names an addon and a chart that the new version rejects', async () => {
    writeFileSync(join(CLUSTER, 'addons/old.yaml'), REMOVED);
    await storeChart('kubeVersion: "<1.34.0-0"\n');
    must(await bootstrap('apply', '--yes'));
    const { status, stdout } = await rehearse();
    expect([status, stdout]).toEqual([
      2,
      expect.stringMatching(/✗.*ValidatingAdmissionPolicy old: .*v1beta1\n.*kubeVersion/s),
    ]);
  });

  test('shows the error of a kube-apiserver that does not start', async () => {
    // only the node knows that it is missing
    edit({ 'spec.apiServer.extraArgs.audit-policy-file': '/etc/ssl/certs/missing.yaml' });
    const { status, stdout } = await rehearse();
    expect([status, stdout]).toEqual([2, expect.stringMatching(/✗ .*\n.*kube-apiserver has exited: .*missing\.yaml/s)]);
  });
});
