import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { explainFlag, explainKubeletField } from '../../src/render/explain.ts';
import { clusterKubeconfigs } from '../../src/render/render.ts';
import {
  clusterOf,
  contextFor,
  diagnosticsOf,
  fakePki,
  type Output,
  render,
  specOf,
  textOf,
} from '../support/render-fixtures.ts';
import { container, manifest } from '../support/static-pod-fixtures.ts';

const CONFIG = '/var/lib/kubelet/config.yaml';
const DROP_IN = '/etc/systemd/system/kubelet.service.d/20-bootstrap.conf';

const WORKER = { name: 'w1', addresses: ['10.0.0.21'], role: 'worker' };
const MASTER = { name: 'cp1', addresses: ['10.0.0.11'] };
const WEB = manifest({}, { name: 'static-web' });

/** A worker before a control-plane node: what counts is the role, not the place. */
const joined = (node: object = {}, more: object = {}) =>
  specOf(1, { nodes: [{ ...WORKER, ...node }, MASTER], staticPods: [{ manifest: WEB, nodes: ['w1'] }], ...more });
/** Nothing but workers. */
const alone = (node: object = {}, more: object = {}) => ({
  kubernetesVersion: 'v1.36.2',
  nodes: [{ ...WORKER, ...node }],
  staticPods: [{ manifest: WEB }],
  ...more,
});

const listing = ({ fileSets }: Output, node: number) => ({
  node: fileSets[node]?.node,
  directories: fileSets[node]?.directories.map(({ path, mode }) => `${mode.toString(8)} ${path}`),
  files: fileSets[node]?.files.map(({ path, mode, effect }) => `${mode.toString(8)} ${effect.kind} ${path}`),
});

describe('a worker of a cluster with control-plane nodes', () => {
  it('is listed after the control-plane nodes, and gets only its kubelet files, certificates and pods', async () => {
    const output = await render(joined({}, { kubelet: { installUnit: true } }));
    expect(output.fileSets.map(({ node }) => node)).toEqual(['cp1', 'w1']);
    expect(listing(output, 1)).toEqual({
      node: 'w1',
      directories: ['700 /etc/kubernetes/manifests', '755 /etc/kubernetes/pki', '755 /etc/kubernetes/pki/kubelet'],
      files: [
        '600 kubelet /etc/kubernetes/kubelet.conf',
        '600 manifest /etc/kubernetes/manifests/default_static-web.yaml',
        '644 kubelet /etc/kubernetes/pki/ca-bundle.crt',
        '644 none /etc/kubernetes/pki/kubelet/client.crt',
        '600 none /etc/kubernetes/pki/kubelet/client.key',
        '644 kubelet-unit /etc/systemd/system/kubelet.service',
        '644 kubelet-unit /etc/systemd/system/kubelet.service.d/20-bootstrap.conf',
        '600 kubelet /var/lib/kubelet/config.yaml',
      ],
    });
  });

  it('does not change the files of the control-plane nodes', async () => {
    const output = await render(joined());
    const without = await render(specOf(1));
    expect(output.fileSets[0]).toEqual(without.fileSets[0]);
  });

  it('uses the API endpoint, with its own certificate', async () => {
    const kubeconfig = async (more: object) =>
      parse(textOf(await render(joined({}, more)), '/etc/kubernetes/kubelet.conf', 1)) as object;
    expect(await kubeconfig({})).toMatchObject({
      clusters: [
        {
          cluster: {
            server: 'https://10.0.0.11:6443',
            'certificate-authority': '/etc/kubernetes/pki/ca-bundle.crt',
          },
        },
      ],
      users: [
        {
          name: 'system:node:w1',
          user: {
            'client-certificate': '/etc/kubernetes/pki/kubelet/client.crt',
            'client-key': '/etc/kubernetes/pki/kubelet/client.key',
          },
        },
      ],
    });
    expect(await kubeconfig({ controlPlaneEndpoint: 'lb.example.com:7443' })).toMatchObject({
      clusters: [{ cluster: { server: 'https://lb.example.com:7443' } }],
    });
  });

  it('has the kubelet settings of a control-plane node, except syncFrequency, and registers with its taints', async () => {
    const output = await render(
      joined({
        taints: [
          { key: 'dedicated', value: 'edge', effect: 'NoExecute' },
          { key: 'x', effect: 'NoSchedule' },
        ],
      }),
    );
    const text = textOf(output, CONFIG, 1);
    expect(text).toContain(`kind: KubeletConfiguration
registerWithTaints:
- effect: NoExecute
  key: dedicated
  value: edge
- effect: NoSchedule
  key: x
`);
    // mirror pods are a control-plane node's hurry
    const controlPlane = textOf(output, CONFIG, 0).replace('syncFrequency: "10s"\n', '');
    expect(text.replace(/registerWithTaints:\n(?:[- ] .*\n)+/, '')).toBe(controlPlane);
    expect(textOf(await render(joined()), CONFIG, 1)).not.toContain('registerWithTaints');
    const dropIn = textOf(output, DROP_IN, 0).replace('10.0.0.11', '10.0.0.21').replace('=cp1', '=w1');
    expect(textOf(output, DROP_IN, 1)).toBe(dropIn);
  });

  it('gets kubelet settings, flags, patches and labels like a control-plane node, and ignores control-plane patches', async () => {
    const spec = joined(
      { labels: { 'example.com/rack': 'r1' }, kubelet: { config: { maxPods: 40 }, extraArgs: { v: 4 } } },
      {
        kubelet: { config: { maxPods: 50, podPidsLimit: 100 } },
        patches: [
          { target: 'kubeletconfiguration', type: 'merge', patch: { serializeImagePulls: false } },
          { target: 'kube-scheduler', type: 'merge', patch: { metadata: { labels: { a: 'b' } } } },
        ],
      },
    );
    const output = await render(spec);
    expect(parse(textOf(output, CONFIG, 1))).toMatchObject({
      maxPods: 40,
      podPidsLimit: 100,
      serializeImagePulls: false,
    });
    expect(textOf(output, DROP_IN, 1)).toContain('--node-labels=example.com/rack=r1 \\\n');
    expect(textOf(output, DROP_IN, 1)).toContain('--v=4\n');
    expect(await diagnosticsOf(spec)).toEqual([]);
  });

  it('gets diagnostics for patches of components that it does not run, but not for labels that `apply` sets', async () => {
    const spec = joined(
      { labels: { 'node-role.kubernetes.io/worker': '', a: 'b' } },
      { patches: [{ target: 'etcd', type: 'merge', patch: {}, nodes: ['w1'] }] },
    );
    expect(await diagnosticsOf(spec)).toEqual([
      expect.stringMatching(/spec\.patches\[0\]\.patch: has no effect on w1, which does not run etcd$/),
    ]);
  });

  it('never gets a CA key, the service account key or admin credentials', async () => {
    const worker = (await render(joined())).fileSets.find(({ node }) => node === 'w1');
    expect(worker?.files.map(({ path }) => path)).toContain('/etc/kubernetes/pki/kubelet/client.key');
    for (const { path, content } of worker?.files ?? []) {
      expect(path).not.toMatch(/ca\.key|sa\.|admin\.conf|controller-manager|scheduler|etcd/);
      for (const key of ['key of ca', 'key of sa', 'key of admin', 'key of front-proxy-ca', 'key of etcd-ca'])
        expect(content.toString()).not.toContain(Buffer.from(key).toString('base64').replace(/=*$/, ''));
    }
  });

  it('gets only the user-supplied files that list it in `nodes`', async () => {
    const content = 'x';
    const output = await render(
      joined(
        {},
        {
          files: [
            { path: '/etc/a', content },
            { path: '/etc/b', content, nodes: ['w1'] },
          ],
        },
      ),
    );
    const own = (node: number) =>
      output.fileSets[node]?.files.map(({ path }) => path).filter((path) => /^\/etc\/.$/.test(path));
    expect([own(0), own(1)]).toEqual([['/etc/a'], ['/etc/b']]);
  });
});

describe('a worker of a cluster without control-plane nodes', () => {
  it('has a standalone kubelet without a kubeconfig, certificate or server', async () => {
    const output = await render(alone());
    expect(output.warnings).toEqual([]);
    expect(listing(output, 0)).toEqual({
      node: 'w1',
      directories: ['700 /etc/kubernetes/manifests'],
      files: [
        '600 manifest /etc/kubernetes/manifests/default_static-web.yaml',
        '644 kubelet-unit /etc/systemd/system/kubelet.service.d/20-bootstrap.conf',
        '600 kubelet /var/lib/kubelet/config.yaml',
      ],
    });
    expect(textOf(output, CONFIG)).toBe(`apiVersion: kubelet.config.k8s.io/v1beta1
authentication:
  anonymous:
    enabled: false
  webhook:
    enabled: false
authorization:
  mode: AlwaysAllow
cgroupDriver: systemd
containerRuntimeEndpoint: unix:///var/run/containerd/containerd.sock
enableServer: false
healthzBindAddress: "127.0.0.1"
healthzPort: 10248
kind: KubeletConfiguration
resolvConf: /run/kubelet-resolv.conf
staticPodPath: /etc/kubernetes/manifests
`);
    expect(textOf(output, DROP_IN)).toContain(`
ExecStart=/usr/bin/kubelet \\
    --config=/var/lib/kubelet/config.yaml \\
    --hostname-override=w1 \\
    --node-ip=10.0.0.21
`);
  });

  it('needs no CA and has no kubeconfigs', async () => {
    const cluster = clusterOf(alone());
    const pki = { ...fakePki(cluster), authorities: new Map(), nodes: new Map() };
    const { renderCluster } = await import('../../src/render/render.ts');
    const context = await contextFor(cluster);
    expect(renderCluster(cluster, pki, context).fileSets).toEqual((await render(alone())).fileSets);
    expect(clusterKubeconfigs(cluster, pki, context)).toEqual([]);
  });

  it('lets a pod use the kubelet port unless the kubelet server is enabled', async () => {
    const ports = (...all: readonly number[]) =>
      manifest({ containers: [container({ ports: all.map((port) => ({ containerPort: port, hostPort: port })) })] });
    const said = (more: object) =>
      diagnosticsOf(alone({}, { staticPods: [{ manifest: ports(10250, 10256) }], ...more }));
    expect(await said({})).toEqual([]);
    expect(await said({ kubelet: { config: { enableServer: true } } })).toEqual([
      expect.stringContaining('port 10250 is already used by kubelet (port)'),
      expect.stringContaining('AlwaysAllow: every client of the kubelet can run commands'),
    ]);
    expect(await said({ kubelet: { extraArgs: { 'enable-server': true } } })).toHaveLength(3);
    // it always serves its health endpoint, on loopback
    expect(await diagnosticsOf(alone({}, { staticPods: [{ manifest: ports(10248) }] }))).toEqual([
      expect.stringContaining('port 10248 is already used by kubelet (healthzPort)'),
    ]);
  });

  it('cannot have a kubelet that authorizes requests through the API', async () => {
    const config = { authentication: { webhook: { enabled: true } }, authorization: { mode: null } };
    expect(await diagnosticsOf(alone({}, { kubelet: { config } }))).toEqual([
      expect.stringMatching(
        /^error .*authentication\.webhook\.enabled: the kubelet does not start: this setting needs an API/,
      ),
      expect.stringMatching(/^error .*authorization\.mode: the kubelet does not start/),
    ]);
    expect(await diagnosticsOf(joined({}, { kubelet: { config } }))).toEqual([]);
  });

  it('cannot have a kubelet kubeconfig, and gets warnings for taints and labels that have no effect', async () => {
    expect(
      await diagnosticsOf(alone({}, { kubelet: { extraArgs: { kubeconfig: '/etc/kubernetes/kubelet.conf' } } })),
    ).toEqual([
      expect.stringMatching(
        /^error .*--kubeconfig: all nodes have "role: worker", so the kubelet runs without an API server/,
      ),
    ]);
    const spec = alone({ taints: [{ key: 'a', effect: 'NoSchedule' }], labels: { 'kubernetes.io/x': 'y' } });
    expect(await diagnosticsOf(spec)).toEqual([
      expect.stringMatching(/^warning .*taints: have no effect: without control-plane nodes there is no scheduler/),
      expect.stringMatching(/^warning .*labels\["kubernetes\.io\/x"\]: is not set on w1: .*; remove it$/),
    ]);
  });
});

describe('pods of a worker', () => {
  const told = async (pod: object, spec: typeof joined | typeof alone) =>
    (await diagnosticsOf(spec({}, { staticPods: [{ manifest: pod, nodes: ['w1'] }] }))).map((line) =>
      line.replace(/cluster\.yaml:\d+:\d+: spec\.staticPods\[0\]\.manifest\./, ''),
    );

  it('get at most a warning for settings that affect only the mirror pod', async () => {
    const pod = manifest(
      { priorityClassName: 'mine', readinessGates: [{ conditionType: 'x' }] },
      { name: 'web', namespace: 'monitoring' },
    );
    expect((await told(pod, joined)).map((line) => line.replace(/:.*/, ''))).toEqual([
      'warning metadata.namespace',
      'warning spec.priorityClassName',
      'warning spec.readinessGates',
    ]);
    expect(await told(pod, alone)).toEqual([]);
    expect(await told(manifest({ priority: 7 }), joined)).toEqual([expect.stringMatching(/^warning spec\.priority:/)]);
  });

  it.each([
    [
      { restartPolicy: 'Never' },
      'error spec.restartPolicy: apply waits until the pod is running, so its containers must not exit',
    ],
    [
      { activeDeadlineSeconds: 5 },
      'error spec.activeDeadlineSeconds: apply waits until the pod is running, but the kubelet would stop it',
    ],
  ])('must not terminate: %j', async (spec, what) => {
    for (const cluster of [joined, alone])
      expect(await told(manifest(spec), cluster)).toEqual([expect.stringContaining(what)]);
  });

  it('cannot use a RuntimeClass, because a new cluster has none and a standalone kubelet ignores it', async () => {
    const pod = manifest({ runtimeClassName: 'kata' });
    expect(await told(pod, joined)).toEqual([expect.stringContaining('a new cluster has no RuntimeClass')]);
    expect(await told(pod, alone)).toEqual([
      'error spec.runtimeClassName: without an API server the kubelet ignores it; remove it',
    ]);
  });

  it('may use the names and ports of control-plane components, but not the kubelet port', async () => {
    const ports = [{ containerPort: 6443, hostPort: 6443 }];
    const pod = manifest({ containers: [container({ ports })] }, { name: 'kube-apiserver', namespace: 'kube-system' });
    expect(await told(pod, joined)).toEqual([]);
    const kubelets = manifest({ containers: [container({ ports: [{ containerPort: 1, hostPort: 10250 }] })] });
    expect(await told(kubelets, joined)).toEqual([expect.stringContaining('is already used by kubelet (port)')]);
  });
});

describe('explain', () => {
  it.each([
    ['with control-plane nodes', joined()],
    ['without control-plane nodes', alone()],
  ])('reports the flags and kubelet fields of a worker in a cluster %s', async (_, spec) => {
    const cluster = clusterOf(spec);
    const [node] = cluster.workers;
    if (!node) throw new Error('no node');
    const context = await contextFor(cluster);
    const isJoined = cluster.controlPlaneNodes.length > 0;
    expect(explainFlag(cluster, node, 'kubelet', 'kubeconfig', context)).toMatchObject(
      isJoined
        ? { values: ['/etc/kubernetes/kubelet.conf'], origin: { kind: 'template' } }
        : { values: [], origin: { kind: 'unset' } },
    );
    expect(explainFlag(cluster, node, 'kubelet', 'node-ip', context)).toMatchObject({ values: ['10.0.0.21'] });
    expect(explainFlag(cluster, node, 'etcd', 'data-dir', context)).toMatchObject({
      values: [],
      origin: { kind: 'unset' },
    });
    expect(explainKubeletField(cluster, node, context, ['authorization', 'mode'])).toEqual({
      value: isJoined ? 'Webhook' : 'AlwaysAllow',
      origin: { kind: 'template' },
    });
  });
});
