import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { loadCluster } from '../../../src/config/load.ts';
import { checkCluster } from '../../../src/render/render.ts';
import { describeDiagnostic } from '../../../src/util/errors.ts';
import { clusterOf, contextFor, diagnosticsOf, type Output, render, specOf } from '../../support/render-fixtures.ts';
import { container, manifest } from '../../support/static-pod-fixtures.ts';

const FILE = '/etc/kubernetes/manifests/default_static-web.yaml';
const dir = mkdtempSync(join(tmpdir(), 'static-pods-'));
afterAll(() => rmSync(dir, { recursive: true }));

const WEB = `apiVersion: v1
kind: Pod
metadata:
  name: static-web
  labels: {role: myrole}
spec:
  containers:
    - name: web
      image: nginx:1.29
      ports: [{name: web, containerPort: 80, protocol: TCP}]
`;

const controlPlane = (staticPods: readonly object[], more: object = {}) => specOf(3, { staticPods, ...more });
const named = (name: string, more: object = {}) => manifest({}, { name, ...more });
const manifestsOf = ({ fileSets }: Output) =>
  fileSets.map(({ files }) => files.flatMap(({ effect }) => (effect.kind === 'manifest' ? [effect.pod] : [])));

/** The diagnostics for a pod that is the only one on cp1. */
const told = async (pod: object, more: object = {}) =>
  (await diagnosticsOf(controlPlane([{ manifest: pod, nodes: ['cp1'] }], more))).map((line) =>
    line.replace(/cluster\.yaml:\d+:\d+: spec\.staticPods\[0\]\.manifest\./, ''),
  );

/** The same of a cluster file and files beside it. */
async function toldOf(files: Readonly<Record<string, string>>, staticPods: string) {
  for (const [name, text] of Object.entries(files)) writeFileSync(join(dir, name), text);
  const head = 'apiVersion: bootstrap/v1alpha1\nkind: Cluster\nspec:\n  nodes: [{name: cp1, addresses: [10.0.0.11]}]\n';
  const text = `${head}  staticPods:\n${staticPods}\n`;
  const from = { file: join(dir, 'cluster.yaml'), shown: 'cluster.yaml', profileFolders: [], text };
  const { cluster } = loadCluster(from);
  const diagnostics = checkCluster(cluster, await contextFor(cluster));
  return {
    cluster,
    lines: diagnostics.map((diagnostic) => `${diagnostic.severity} ${describeDiagnostic(diagnostic)}`),
  };
}

describe('a user-defined static pod', () => {
  test('gets a manifest only on its own node, and does not change the control-plane manifests', async () => {
    const plain = await render(specOf(3));
    const output = await render(controlPlane([{ manifest: parse(WEB) as object, nodes: ['cp2'] }]));
    const [cp1, cp2, cp3] = manifestsOf(output);
    expect(cp2).toEqual(['default/static-web', ...(cp1 ?? [])]);
    expect(cp1).toEqual(cp3);
    const file = output.fileSets[1]?.files.find(({ path }) => path === FILE);
    expect(file).toMatchObject({ mode: 0o600, owner: 'root:root', sensitive: false });
    expect(parse(String(file?.content))).toMatchObject({
      metadata: {
        name: 'static-web',
        labels: { role: 'myrole' },
        annotations: {
          'bootstrap/inputs-digest': expect.stringMatching(/^[0-9a-f]{64}$/),
          'bootstrap/manifest-digest': expect.stringMatching(/^[0-9a-f]{64}$/),
        },
      },
      spec: { containers: [{ name: 'web', image: 'nginx:1.29', ports: [{ containerPort: 80 }] }] },
    });
    expect(output.fileSets.map(({ files }) => files.filter(({ path }) => path !== FILE))).toEqual(
      plain.fileSets.map(({ files }) => files),
    );
  });

  test('keeps its digest if only the order of its keys changes', async () => {
    const digestOf = async (text: string) => {
      const { fileSets } = await render(controlPlane([{ manifest: parse(text) as object }]));
      const content = String(fileSets[0]?.files.find(({ path }) => path === FILE)?.content);
      return /manifest-digest: "?([0-9a-f]{64})/.exec(content)?.[1];
    };
    const digest = await digestOf(WEB);
    expect(digest).toBeDefined();
    expect(await digestOf(WEB.replace(/name: web\n( +)image: (.*)/, 'image: $2\n$1name: web'))).toBe(digest);
    expect(await digestOf(WEB.replace('nginx:1.29', 'nginx:1.30'))).not.toBe(digest);
  });

  test('runs on all nodes if none are listed, and is identified without its namespace if that is kube-system', async () => {
    const output = await render(controlPlane([{ manifest: named('agent', { namespace: 'kube-system' }) }]));
    for (const pods of manifestsOf(output)) expect(pods).toContain('agent');
    expect(output.fileSets[2]?.files.map(({ path }) => path)).toContain(
      '/etc/kubernetes/manifests/kube-system_agent.yaml',
    );
  });

  test('may have the name of a control-plane component in a different namespace', async () => {
    const output = await render(controlPlane([{ manifest: named('etcd') }]));
    expect(manifestsOf(output)[0]).toEqual(expect.arrayContaining(['etcd', 'default/etcd']));
  });

  test('gets a new digest only for changes to the user-supplied files that it mounts', async () => {
    const mounting = (path: string) =>
      manifest(
        {
          containers: [container({ volumeMounts: [{ name: 'v', mountPath: '/v', readOnly: true }] })],
          volumes: [{ name: 'v', hostPath: { path } }],
        },
        { name: 'static-web' },
      );
    const text = async (hostPath: string, content: string) => {
      const files = [{ path: '/etc/web/index.html', content }];
      const output = await render(controlPlane([{ manifest: mounting(hostPath) }], { files }));
      const found = output.fileSets[0]?.files ?? [];
      const effect = found.find(({ path }) => path === '/etc/web/index.html')?.effect;
      return { effect, text: String(found.find(({ path }) => path === FILE)?.content) };
    };
    const mounted = await text('/etc/web/', 'one');
    expect(mounted.effect).toEqual({ kind: 'pods', pods: ['default/static-web'] });
    expect((await text('/etc/web/', 'two')).text).not.toBe(mounted.text);
    const other = await text('/etc/we', 'one');
    expect(other.effect).toEqual({ kind: 'none' });
    expect((await text('/etc/we', 'two')).text).toBe(other.text);
    expect(await told(mounting('/etc/kubernetes/pki/ca.crt'))).toEqual([
      'warning spec.volumes[0].hostPath.path: the container will not see a new /etc/kubernetes/pki/ca.crt, because only this file is mounted; mount its directory instead',
    ]);
  });
});

describe('static pod errors', () => {
  test('are reported at their position in a separate manifest file', async () => {
    const { lines } = await toldOf({ 'web.yaml': WEB.replace('image:', 'imige:') }, '    - {source: web.yaml}');
    expect(lines).toEqual([
      expect.stringMatching(/^error web\.yaml:8:7: spec\.containers\[0\]\.image: /),
      'error web.yaml:9:7: spec.containers[0].imige: unknown field; the kubelet would silently ignore it; did you mean "image"?',
    ]);
  });

  test('are reported at their position in the cluster file', async () => {
    const { lines } = await toldOf(
      {},
      `    - manifest:
        apiVersion: v1
        kind: Pod
        metadata: {name: Web}
        spec:
          containers: [{name: c, image: x, ports: [{containerPort: 70000}]}]`,
    );
    expect(lines).toEqual([
      expect.stringMatching(
        /^error cluster\.yaml:9:26: spec\.staticPods\[0\]\.manifest\.metadata\.name: "Web" is not a valid pod name/,
      ),
      expect.stringMatching(
        /^error cluster\.yaml:11:68: spec\.staticPods\[0\]\.manifest\.spec\.containers\[0\]\.ports/,
      ),
    ]);
  });

  test('duplicate pod names are reported, and so is a single name for a file with several pods', async () => {
    const two = `${WEB}---\n${WEB.replace('static-web', 'other')}`;
    const { cluster, lines } = await toldOf({ 'two.yaml': two }, '    - {source: two.yaml}');
    expect(lines).toEqual([]);
    expect(cluster.controlPlaneNodes[0]?.staticPods).toHaveLength(1);
    expect((await toldOf({ 'two.yaml': two }, '    - {source: two.yaml, name: one}')).lines).toEqual([
      'error cluster.yaml:6:32: spec.staticPods[0].name: 2 pods are in this file, so "name" would give all of them the same name; use an entry for each pod, or remove "name"',
    ]);
    expect((await toldOf({ 'web.yaml': WEB }, '    - {source: web.yaml}\n    - {source: web.yaml}')).lines).toEqual([
      expect.stringMatching(
        /^error web\.yaml:4:9: metadata\.name: cp1 has two pods with the name default\/static-web: this and/,
      ),
    ]);
    const again = '    - {source: web.yaml}\n    - {source: web.yaml, name: second}';
    expect((await toldOf({ 'web.yaml': WEB }, again)).lines).toEqual([]);
    expect((await toldOf({ 'web.yaml': WEB }, '    - {source: web.yaml, name: No}')).lines).toEqual([
      expect.stringMatching(/^error cluster\.yaml:6:32: spec\.staticPods\[0\]\.name: "No" is not a valid pod name/),
    ]);
  });

  test('names and ports that the control plane uses are reported', async () => {
    expect(await told(named('etcd', { namespace: 'kube-system' }))).toEqual([
      expect.stringMatching(
        /^error metadata\.name: cp1 has two pods with the name kube-system\/etcd: .* control plane's etcd/,
      ),
    ]);
    const port = manifest({ containers: [container({ ports: [{ containerPort: 80, hostPort: 7443 }] })] });
    expect(await told(port, { apiServer: { bindPort: 7443 } })).toEqual([
      expect.stringMatching(
        /hostPort: the pod default\/web .*: port 7443 is already used by kube-apiserver \(--secure-port\)/,
      ),
    ]);
    expect(await told(port)).toEqual([]);
  });

  test.each([
    [manifest({ restartPolicy: 'Never' }), 'spec.restartPolicy: apply waits until the pod is running'],
    [manifest({ activeDeadlineSeconds: 5 }), 'spec.activeDeadlineSeconds: apply waits until the pod is running'],
    [
      manifest({ readinessGates: [{ conditionType: 'x' }] }),
      'spec.readinessGates: no controller sets these conditions',
    ],
    [manifest({ priorityClassName: 'mine' }), 'spec.priorityClassName: a new cluster has no PriorityClass "mine"'],
    [manifest({ priority: 7 }), 'spec.priority: the API server rejects the mirror pod'],
    [manifest({ runtimeClassName: 'kata' }), 'spec.runtimeClassName: a new cluster has no RuntimeClass'],
    [
      named('web', { namespace: 'monitoring' }),
      'metadata.namespace: the API server rejects the mirror pod until the namespace "monitoring" exists',
    ],
  ])('a pod that apply would wait for forever is rejected (case %#)', async (pod, what) => {
    const found = await told(pod);
    expect(found).toEqual([expect.stringContaining(`error ${what}`)]);
  });
});

test('two control-plane nodes with the same pod share its source object', () => {
  const { controlPlaneNodes: nodes } = clusterOf(controlPlane([{ manifest: named('web') }]));
  expect(nodes[0]?.staticPods[0]?.source).toBe(nodes[1]?.staticPods[0]?.source);
});
