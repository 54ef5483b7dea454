import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, ensureCluster, must } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER } from '../support/places.ts';
import { inHost } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'static pods';
const POD = 'static-web-cp2';

/** The pod of the Kubernetes tutorial with the image of the rig, in the host's network, so that requests from the host reach it. */
const manifest = (label: string) => `apiVersion: v1
kind: Pod
metadata:
  name: static-web
  labels: {role: ${label}}
spec:
  hostNetwork: true
  containers:
    - name: web
      image: nginx
      imagePullPolicy: IfNotPresent
      ports: [{name: web, containerPort: 80, hostPort: 80}]
`;

const deliver = (label: string) => writeFileSync(join(CLUSTER, 'static-web.yaml'), manifest(label));
const served = () => inHost('cp2', 'curl -fsS http://127.0.0.1:80/ || true');
const pod = async () => (await kubeJson('get', 'pod', POD)) as KubePod;

interface KubePod {
  readonly metadata: { readonly uid: string; readonly labels: Readonly<Record<string, string>> };
  /** Empty in a new mirror pod. */
  readonly status: {
    readonly containerStatuses?: readonly { readonly containerID: string; readonly ready: boolean }[];
  };
}

describe('a static pod of the user', { timeout: 10 * 60_000 }, () => {
  beforeAll(ensureCluster);

  test('is installed on its control-plane node by `apply` and becomes ready', async () => {
    deliver('myrole');
    edit({ 'spec.staticPods': [{ source: 'static-web.yaml', nodes: ['cp2'] }] });
    const { seconds } = must(await bootstrap('apply', '--yes'));
    figure(SCENARIO, '`apply` of a new pod on one of three control-plane nodes', seconds, 's');
    expect(await served()).toContain('nginx');
    const { metadata, status } = await pod();
    expect(metadata.labels).toMatchObject({ role: 'myrole' });
    expect(status.containerStatuses).toMatchObject([{ ready: true }]);
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
  });

  test('continues when its mirror pod is deleted, and restarts when its process is killed', async () => {
    const container = async () => (await pod().catch(() => undefined))?.status.containerStatuses?.[0]?.containerID;
    const before = await container();
    await kubectl('delete', 'pod', POD, '--wait=false');
    const after = await until('its mirror pod exists again', container);
    expect(after).toBe(before);
    await inHost('cp2', 'crictl stop "$(crictl ps -q --name "^web$")"');
    await until('it responds again', async () => (await served()).includes('nginx') || undefined);
  });

  test('is the only pod that restarts when its manifest changes, and stops when it is removed', async () => {
    const { uid } = (await pod()).metadata;
    const others = async () => (await kubeJson('get', 'pods', '-n', 'kube-system', '-l', 'tier=control-plane')).items;
    const uids = async () => (await others()).map((each: KubePod) => each.metadata.uid).sort();
    const before = await uids();
    deliver('another');
    must(await bootstrap('apply', '--yes'));
    const { metadata } = await pod();
    expect(metadata.uid).not.toBe(uid);
    expect(metadata.labels).toMatchObject({ role: 'another' });
    edit({ 'spec.staticPods': [] });
    must(await bootstrap('apply', '--yes'));
    expect(await served()).toBe('');
    expect(await kubectl('get', 'pods', '--ignore-not-found', POD)).toBe('');
    expect(await uids()).toEqual(before);
  });
});
