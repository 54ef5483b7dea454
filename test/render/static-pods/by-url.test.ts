import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import type { Cluster } from '../../../src/config/cluster.ts';
import { draftCluster } from '../../../src/render/draft-node.ts';
import { explainKubeletField } from '../../../src/render/explain.ts';
import { checkCluster, renderCluster } from '../../../src/render/render.ts';
import { builtinTemplates } from '../../../src/render/template/builtin.ts';
import { withUserTemplates } from '../../../src/render/template/user.ts';
import { describeDiagnostic } from '../../../src/util/errors.ts';
import {
  clusterOf,
  contextFor,
  diagnosticsOf,
  fakePem,
  fakePki,
  fileOf,
  type Output,
  render,
  specOf,
  textOf,
} from '../../support/render-fixtures.ts';
import { container, manifest } from '../../support/static-pod-fixtures.ts';

const CONFIG = '/var/lib/kubelet/config.yaml';
const DROP_IN = '/etc/systemd/system/kubelet.service.d/20-bootstrap.conf';
const TRUST = '/etc/kubernetes/static-pods-ca/ca-bundle.crt';

const tolerations = [{ operator: 'Exists', effect: 'NoExecute' }];
const pod = (name: string, spec: object = {}, metadata: object = {}) =>
  manifest({ tolerations, ...spec }, { name, ...metadata });
const byUrl = (manifest: object, more: object = {}) => ({ manifest, via: 'http', ...more });

const NODES = [
  { name: 'w1', addresses: ['10.0.0.21'], role: 'worker' },
  { name: 'cp1', addresses: ['10.0.0.11'] },
  { name: 'cp2', addresses: ['10.0.0.12'] },
  { name: 'cp3', addresses: ['10.0.0.13'] },
];
const SERVE = { endpoint: 'pods.example.com:8443' };

/** Three control-plane nodes and a worker, which comes last. */
const spec = (staticPods: readonly object[], more: object = {}) =>
  specOf(3, { nodes: NODES, serve: SERVE, staticPods, ...more });

const paths = ({ fileSets }: Output, node: number) => fileSets[node]?.files.map(({ path }) => path) ?? [];
const names = ({ served }: Output) =>
  served.map(({ node, pods }) => [node, ...pods.map((each) => (each['metadata'] as { name: string }).name)]);

describe('a node with a pod by URL', () => {
  it('polls its own URL with its own token, trusts the cluster CA, and has no manifest file for the pod', async () => {
    const output = await render(spec([byUrl(pod('web'), { nodes: ['w1', 'cp2'] })]));
    for (const [node, name] of [
      [1, 'cp2'],
      [3, 'w1'],
    ] as const) {
      expect(textOf(output, CONFIG, node)).toContain('httpCheckFrequency: "20s"\n');
      expect(textOf(output, CONFIG, node)).toContain(`staticPodURL: https://pods.example.com:8443/v1/nodes/${name}/pods
staticPodURLHeader:
  Authorization:
  - "Bearer token-of-${name}"
`);
      expect(fileOf(output, CONFIG, node)).toMatchObject({ mode: 0o600, sensitive: true, effect: { kind: 'kubelet' } });
      expect(fileOf(output, TRUST, node)).toMatchObject({
        content: Buffer.from(fakePem('CERTIFICATE', 'ca')),
        mode: 0o644,
        sensitive: false,
        effect: { kind: 'kubelet' },
      });
      expect(output.fileSets[node]?.directories).toContainEqual({
        path: '/etc/kubernetes/static-pods-ca',
        mode: 0o755,
        owner: 'root:root',
      });
      expect(textOf(output, DROP_IN, node)).toContain(`[Service]
Environment=SSL_CERT_DIR=/etc/ssl/certs:/etc/pki/tls/certs:/etc/kubernetes/static-pods-ca
`);
      expect(fileOf(output, DROP_IN, node).effect).toEqual({ kind: 'kubelet-unit' });
      expect(paths(output, node).filter((path) => path.includes('web'))).toEqual([]);
    }
  });

  it('is the only node whose files change', async () => {
    const output = await render(spec([byUrl(pod('web'), { nodes: ['cp2'] })]));
    const without = await render(spec([]));
    const withoutNodeName = await render(spec([], { serve: undefined }));
    for (const node of [0, 2, 3]) expect(output.fileSets[node]).toEqual(without.fileSets[node]);
    expect(without.fileSets).toEqual(withoutNodeName.fileSets);
    expect([output.served.length, without.served, withoutNodeName.served]).toEqual([1, [], []]);
  });

  it('polls the configured endpoint at the configured interval, also over IPv6', async () => {
    const serve = { endpoint: '[fd00::5]:9443', httpCheckFrequency: '90s' };
    const text = textOf(await render(spec([byUrl(pod('web'))], { serve })), CONFIG, 3);
    expect(text).toContain('httpCheckFrequency: "1m30s"\n');
    expect(text).toContain('staticPodURL: "https://[fd00::5]:9443/v1/nodes/w1/pods"\n');
  });

  it('works without control-plane nodes, and still gets the CA of the pod server', async () => {
    const output = await render({
      kubernetesVersion: 'v1.36.2',
      nodes: [NODES[0]],
      serve: SERVE,
      staticPods: [byUrl(manifest({}, { name: 'web' }))],
    });
    expect(paths(output, 0)).toEqual([TRUST, DROP_IN, CONFIG]);
    expect(names(output)).toEqual([['w1', 'web']]);
    expect(output.warnings).toEqual([]);
  });

  it('cannot be rendered without its token', async () => {
    const cluster = clusterOf(spec([byUrl(pod('web'))]));
    const context = await contextFor(cluster);
    expect(() => renderCluster(cluster, { ...fakePki(cluster), serve: undefined }, context)).toThrow(
      'the PKI has no token for the node "cp1"',
    );
  });

  it('never shows its token in plans or explanations', async () => {
    const cluster = clusterOf(spec([byUrl(pod('web'))]));
    const context = await contextFor(cluster);
    renderCluster(cluster, fakePki(cluster), context);
    expect(JSON.stringify(draftCluster(cluster, context, true).map(({ kubelet }) => kubelet))).not.toContain(
      'token-of',
    );
    const [node] = cluster.workers;
    expect(node && explainKubeletField(cluster, node, context, ['staticPodURLHeader', 'Authorization', 0])).toEqual({
      value: 'Bearer [secret]',
      origin: { kind: 'template' },
    });
  });

  it('restarts only its kubelet when the cluster CA changes', async () => {
    const cluster = clusterOf(spec([byUrl(pod('web'))]));
    const context = await contextFor(cluster);
    const before = renderCluster(cluster, fakePki(cluster), context);
    const after = renderCluster(cluster, fakePki(cluster, ' new'), context);
    expect(after.served).toEqual(before.served);
    const changed = after.fileSets[3]?.files.filter(
      ({ path, content }) => !before.fileSets[3]?.files.find((file) => file.path === path)?.content.equals(content),
    );
    expect(changed?.map(({ path, effect }) => `${effect.kind} ${path}`)).toContain(`kubelet ${TRUST}`);
    expect(changed?.filter(({ effect }) => effect.kind === 'manifest' || effect.kind === 'pods')).toEqual([]);
  });
});

describe('the served pod list', () => {
  it('contains the pods of its node, sorted by name, with the same digests as in manifest files', async () => {
    const pods = [pod('b'), pod('a', {}, { namespace: 'kube-system' }), pod('c')];
    const output = await render(spec([...pods.map((one) => byUrl(one)), byUrl(pod('d'), { nodes: ['cp3'] })]));
    expect(names(output)).toEqual([
      ['cp1', 'a', 'b', 'c'],
      ['cp2', 'a', 'b', 'c'],
      ['cp3', 'a', 'b', 'c', 'd'],
      ['w1', 'a', 'b', 'c'],
    ]);
    const file = await render(spec([{ manifest: pod('b') }]));
    expect(output.served[0]?.pods[1]).toEqual(parse(textOf(file, '/etc/kubernetes/manifests/default_b.yaml')));
    expect(output.served[0]?.pods[1]).toMatchObject({
      metadata: {
        annotations: {
          'bootstrap/inputs-digest': expect.stringMatching(/^[0-9a-f]{64}$/),
          'bootstrap/manifest-digest': expect.stringMatching(/^[0-9a-f]{64}$/),
        },
      },
    });
  });

  it('changes if a mounted file changes, and the file itself triggers no restart', async () => {
    const mounting = pod('web', {
      containers: [container({ volumeMounts: [{ name: 'v', mountPath: '/v', readOnly: true }] })],
      volumes: [{ name: 'v', hostPath: { path: '/etc/web' } }],
    });
    const of = (content: string, via = 'http') =>
      render(
        spec([{ manifest: mounting, via, nodes: ['w1'] }], { files: [{ path: '/etc/web/a', content, nodes: ['w1'] }] }),
      );
    const [one, same, two] = [await of('one'), await of('one'), await of('two')];
    expect(one.served).toEqual(same.served);
    expect(two.served).not.toEqual(one.served);
    expect(fileOf(two, '/etc/web/a', 3).effect).toEqual({ kind: 'none' });
    expect(fileOf(await of('one', 'file'), '/etc/web/a', 3).effect).toEqual({ kind: 'pods', pods: ['default/web'] });
  });
});

describe('a stopped pod', () => {
  it('is stored unchanged in /etc/kubernetes/stopped-pods, where it has no effect', async () => {
    const files = [{ path: '/etc/web/a', content: 'a', nodes: ['w1', 'cp1', 'cp2'] }];
    const mounting = pod('web', {
      containers: [container({ volumeMounts: [{ name: 'v', mountPath: '/v', readOnly: true }] })],
      volumes: [{ name: 'v', hostPath: { path: '/etc/web' } }],
    });
    const running = await render(spec([{ manifest: mounting }], { files }));
    const output = await render(spec([{ manifest: mounting, stopped: ['w1', 'cp1'] }], { files }));
    const path = '/etc/kubernetes/stopped-pods/default_web.yaml';
    expect(fileOf(output, path, 3)).toMatchObject({
      content: fileOf(running, '/etc/kubernetes/manifests/default_web.yaml', 3).content,
      mode: 0o600,
      owner: 'root:root',
      sensitive: false,
      effect: { kind: 'none' },
    });
    expect(output.fileSets[3]?.directories).toContainEqual({
      path: '/etc/kubernetes/stopped-pods',
      mode: 0o700,
      owner: 'root:root',
    });
    expect(paths(output, 3)).not.toContain('/etc/kubernetes/manifests/default_web.yaml');
    expect(fileOf(output, '/etc/web/a', 3).effect).toEqual({ kind: 'none' });
    expect(output.fileSets[1]).toEqual(running.fileSets[1]);
  });

  it('a stopped pod by URL is not served or stored, and stopping the last one removes the URL settings of the kubelet', async () => {
    const output = await render(spec([byUrl(pod('web'), { stopped: ['w1'] })]));
    const without = await render(spec([]));
    expect(output.fileSets[3]).toEqual(without.fileSets[3]);
    expect(names(output)).toEqual([
      ['cp1', 'web'],
      ['cp2', 'web'],
      ['cp3', 'web'],
    ]);
    const other = await render(spec([byUrl(pod('web'), { stopped: true }), byUrl(pod('other'), { nodes: ['w1'] })]));
    expect(names(other)).toEqual([['w1', 'other']]);
    expect(other.fileSets[0]).toEqual(without.fileSets[0]);
  });

  it('releases its host port, but its name stays reserved', async () => {
    const ports = [{ containerPort: 80, hostPort: 8080 }];
    const taking = (name: string) => pod(name, { containers: [container({ ports })] });
    expect(await diagnosticsOf(spec([{ manifest: taking('a'), stopped: true }, { manifest: taking('b') }]))).toEqual(
      [],
    );
    const twice = [{ manifest: pod('a'), stopped: true, nodes: ['w1'] }, byUrl(pod('a'), { nodes: ['w1'] })];
    expect(await diagnosticsOf(spec(twice))).toEqual([
      expect.stringMatching(
        /^error .*w1 has two pods with the name default\/a: .*; when both are started, with one from a file and one by URL/,
      ),
    ]);
  });

  it('is validated like a running pod', async () => {
    expect(await diagnosticsOf(spec([{ manifest: pod('Web'), stopped: true }]))).toEqual([
      expect.stringMatching(/^error .*"Web" is not a valid pod name/),
    ]);
  });

  it('user-supplied files cannot be in the directory for stopped pods', async () => {
    const files = [{ path: '/etc/kubernetes/stopped-pods/x', content: 'x' }];
    expect(await diagnosticsOf(spec([], { files }))).toEqual([
      expect.stringContaining('/etc/kubernetes/stopped-pods is reserved for stopped pods of spec.staticPods'),
    ]);
  });
});

describe('validation of pods by URL', () => {
  const short = (lines: readonly string[]) => lines.map((line) => line.replace(/cluster\.yaml:\d+:\d+: /, ''));

  it('rejects custom kubelet settings for a static pod URL, wherever they are set', async () => {
    const config = { staticPodURL: 'https://other/', staticPodURLHeader: { A: ['b'] }, httpCheckFrequency: '5s' };
    const one = [byUrl(pod('web'), { nodes: ['w1'] })];
    const hint = 'w1 gets pods by URL from spec.serve; remove it, or set "via: file" for the pods of this node';
    expect(short(await diagnosticsOf(spec(one, { kubelet: { config } })))).toEqual([
      `error spec.kubelet.config.staticPodURL: staticPodURL cannot be set, because ${hint}`,
      `error spec.kubelet.config.staticPodURLHeader: staticPodURLHeader cannot be set, because ${hint}`,
      'error spec.kubelet.config.httpCheckFrequency: httpCheckFrequency cannot be set, because w1 gets pods by URL from spec.serve; set spec.serve.httpCheckFrequency',
    ]);
    expect(await diagnosticsOf(spec([], { kubelet: { config } }))).toEqual([]);
    expect(short(await diagnosticsOf(spec(one, { kubelet: { config: { staticPodURL: null } } })))).toEqual([
      `error spec.kubelet.config.staticPodURL: staticPodURL cannot be set, because ${hint}`,
    ]);
    const patches = [{ target: 'kubeletconfiguration', type: 'merge', patch: { staticPodURL: 'https://other/' } }];
    expect(short(await diagnosticsOf(spec(one, { patches })))).toEqual([
      `error spec.patches[0].patch: staticPodURL cannot be set, because ${hint}`,
    ]);
    const said = await diagnosticsOf(spec(one, { kubelet: { extraArgs: { 'manifest-url': 'https://other/' } } }));
    expect(short(said)).toContain(
      `error spec.kubelet.extraArgs.manifest-url: --manifest-url cannot be set, because ${hint}`,
    );
  });

  it('rejects custom templates that lack the URL settings', async () => {
    const cluster: Cluster = clusterOf(spec([byUrl(pod('web'), { nodes: ['w1'] })]));
    const config =
      'apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\nstaticPodPath: /etc/kubernetes/manifests\n';
    const dropIn =
      '[Service]\nExecStart=\nExecStart=/usr/bin/kubelet \\\n    --config=/var/lib/kubelet/config.yaml \\\n    --kubeconfig=/etc/kubernetes/kubelet.conf\n';
    const templates = await withUserTemplates(builtinTemplates(), [
      { name: 'kubelet/config.yaml', file: 'config.hbs', text: config },
      { name: 'kubelet/20-bootstrap.conf', file: 'drop-in.hbs', text: dropIn },
    ]);
    const said = checkCluster(cluster, await contextFor(cluster, templates)).map(describeDiagnostic);
    expect(said).toEqual([
      expect.stringMatching(/^config\.hbs:1:1: .*URL/i),
      expect.stringMatching(/^config\.hbs:1:1: /),
      expect.stringMatching(/^config\.hbs:1:1: /),
      expect.stringMatching(/^drop-in\.hbs:1:1: does not set SSL_CERT_DIR with \/etc\/kubernetes\/static-pods-ca/),
    ]);
  });

  it('rejects a pod that has the same name as a pod from a file or a control-plane pod', async () => {
    expect(await diagnosticsOf(spec([{ manifest: pod('web') }, byUrl(pod('web'), { nodes: ['cp2'] })]))).toEqual([
      expect.stringMatching(
        /^error .*cp2 has two pods with the name default\/web: .*; with one from a file and one by URL/,
      ),
    ]);
    const scheduler = pod('kube-scheduler', {}, { namespace: 'kube-system' });
    expect(await diagnosticsOf(spec([byUrl(scheduler, { nodes: ['cp1'] })]))).toEqual([
      expect.stringMatching(
        /^error .*cp1 has two pods with the name kube-system\/kube-scheduler: this and the control plane's kube-scheduler; with one from a file and one by URL/,
      ),
    ]);
  });

  it('rejects ports that are in use on the node, a UID, and pods that terminate', async () => {
    const taking = (port: number) =>
      pod('web', { containers: [container({ ports: [{ containerPort: 80, hostPort: port }] })] });
    expect(await diagnosticsOf(spec([byUrl(taking(6443), { nodes: ['cp1'] })]))).toEqual([
      expect.stringContaining('port 6443 is already used by kube-apiserver'),
    ]);
    expect(await diagnosticsOf(spec([byUrl(taking(6443), { nodes: ['w1'] })]))).toEqual([]);
    expect(await diagnosticsOf(spec([byUrl(pod('web', {}, { uid: 'x' }))]))).toEqual([
      expect.stringMatching(/^error .*metadata\.uid: the kubelet does not notice changes/),
    ]);
    expect(await diagnosticsOf(spec([byUrl(pod('web', { restartPolicy: 'Never' }))]))).toEqual([
      expect.stringMatching(/^error .*restartPolicy/),
    ]);
  });

  it('accepts settings that affect only the mirror pod, and warns about a missing toleration', async () => {
    const other = pod('web', { readinessGates: [{ conditionType: 'x' }] }, { namespace: 'monitoring' });
    expect((await diagnosticsOf(spec([byUrl(other)]))).filter((line) => !line.startsWith('warning'))).toEqual([]);
    expect(await diagnosticsOf(spec([byUrl(manifest())]))).toEqual([
      expect.stringMatching(/^warning .*tolerations: the kubelet adds no toleration to pods from a URL/),
    ]);
  });
});
