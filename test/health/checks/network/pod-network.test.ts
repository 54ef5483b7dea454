import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { type AddressInfo, createServer, type Server } from 'node:net';
import { afterEach, describe, expect, test, vi } from 'vitest';
import { createColors } from '../../../../src/cli/io.ts';
import { statusText } from '../../../../src/cli/output/status-text.ts';
import type { ApiAnswer, ApiClient } from '../../../../src/clients/api-client.ts';
import { ProbeError } from '../../../../src/clients/probe-error.ts';
import type { ClusterNode } from '../../../../src/config/cluster.ts';
import { diagnose } from '../../../../src/health/causes/diagnose.ts';
import { observePodNetwork, type PodNetwork } from '../../../../src/health/checks/network/findings.ts';
import { statusOf } from '../../../../src/health/checks/status/status-of.ts';
import type { ManagedNode } from '../../../../src/health/connect/managed-node.ts';
import { dnsQuery, readDnsResponse } from '../../../../src/kubernetes/dns-message.ts';
import { openTransport } from '../../../../src/machines/open-transport.ts';
import { type ProbeResult, type ProbeTarget, probeFrom } from '../../../../src/machines/probe.ts';
import type { JsonMap } from '../../../../src/util/json.ts';
import { clusterOf, specOf } from '../../../support/render-fixtures.ts';
import { BUNDLES, NOW, wellCluster } from '../../../support/status-fixtures.ts';
import { getting, listing } from '../../../support/typed-reads.ts';

const NODES = ['cp1', 'cp2', 'cp3'];
const FLANNEL = { networking: { plugin: 'flannel' } };
const { signal } = new AbortController();

/** A node in the API; its pods have addresses in 10.244.N.0/24. */
const nodeObject = (name: string, ready = 'True', message = ''): JsonMap => ({
  metadata: { name },
  spec: { podCIDR: `10.244.${name.slice(-1)}.0/24` },
  status: { conditions: [{ type: 'Ready', status: ready, message }] },
});

interface Container {
  readonly restarts?: number;
  readonly waiting?: { readonly reason: string; readonly message?: string };
}

const podObject = (app: string, node: string, container?: Container): JsonMap => ({
  metadata: { name: `${app}-${node}`, namespace: 'kube-system', uid: `${app}-${node}`, labels: { 'k8s-app': app } },
  spec: { nodeName: node },
  status: {
    phase: container?.waiting?.reason === 'ContainerCreating' ? 'Pending' : 'Running',
    podIP: `10.244.${node.slice(-1)}.7`,
    conditions: [{ type: 'Ready', status: container ? 'False' : 'True' }],
    containerStatuses: [
      {
        name: app,
        restartCount: container?.restarts ?? 0,
        state: container?.waiting ? { waiting: { ...container.waiting } } : { running: {} },
        ...(container?.restarts && { lastState: { terminated: { exitCode: 1 } } }),
      },
    ],
  },
});

/** The response of cluster DNS, as CoreDNS gives it. */
function dnsResponse(query: Buffer, address: readonly number[], code = 0): Buffer {
  const type = address.length === 4 ? 1 : 28;
  const header = [...query.subarray(0, 2), 0x81, 0x80 + code, 0, 1, 0, address.length ? 1 : 0, 0, 0, 0, 0];
  const record = address.length ? [0xc0, 12, 0, type, 0, 1, 0, 0, 0, 5, 0, address.length, ...address] : [];
  return Buffer.concat([Buffer.from(header), query.subarray(12), Buffer.from(record)]);
}

const working = ({ protocol, request = Buffer.alloc(0) }: ProbeTarget): ProbeResult => ({
  response: protocol === 'udp' ? dnsResponse(request, [10, 96, 0, 1]) : request,
});

interface Given {
  readonly spec?: object;
  readonly nodes?: readonly JsonMap[];
  readonly pods?: readonly JsonMap[];
  /** Other objects by path. */
  readonly lists?: Readonly<Record<string, readonly JsonMap[]>>;
  readonly log?: string;
  /** The response of the API server's proxy to pods. */
  readonly proxy?: () => ApiAnswer;
  readonly settleMs?: number;
  /** What the kubelets are configured with. */
  readonly kubelet?: string;
  /** The pod from which a node connects, by default its pod of CoreDNS; undefined if it has none. */
  readonly from?: (node: string) => string | undefined;
  /** The result for the node itself, if its pod gets no response; by default the same. */
  readonly fromNode?: (target: ProbeTarget) => ProbeResult;
  /** A result that is not the usual one; `undefined` for a node without bash. */
  readonly probe?: (node: string, target: ProbeTarget) => ProbeResult | undefined | null;
}

/** A cluster of three nodes with two pods of CoreDNS, whose checks pass unless told otherwise. */
async function observe(given: Given = {}) {
  const cluster = clusterOf(specOf(3, given.spec));
  const pods = given.pods ?? [podObject('kube-dns', 'cp1'), podObject('kube-dns', 'cp2')];
  const api: Pick<ApiClient, 'get' | 'list' | 'request'> = {
    list: listing((path, { query = {} } = {}) => {
      if (path === '/api/v1/nodes') return given.nodes ?? NODES.map((name) => nodeObject(name));
      if (path === '/api/v1/pods') return pods;
      const app = String(query['labelSelector']).replace('k8s-app=', '');
      if (path === '/api/v1/namespaces/kube-system/pods')
        return pods.filter((pod) => JSON.stringify(pod).includes(`"k8s-app":"${app}"`));
      return given.lists?.[path] ?? [];
    }),
    get: getting((path) => pods.find((pod) => path.endsWith(`/${(pod['metadata'] as JsonMap)['name']}`))),
    request: async (_, path) => {
      if (given.proxy && path.endsWith('/proxy/')) return given.proxy();
      return { status: 200, body: { items: given.lists?.[path] ?? [] }, text: given.log ?? '' };
    },
  };
  const asked: string[] = [];
  const content = Buffer.from(given.kubelet ?? 'clusterDNS:\n- 10.96.0.10\nclusterDomain: cluster.local\n');
  const nodes = NODES.map((name) => ({
    name,
    nodeName: name,
    fileSet: { files: [{ path: '/var/lib/kubelet/config.yaml', content }] },
    probe: async (targets: readonly ProbeTarget[], preferred: readonly string[]) => {
      const pod = given.from ? given.from(name) : preferred[0];
      const results = targets.map((target): ProbeResult | null => {
        asked.push(`${name} ${target.address} ${target.port}`);
        const found = given.probe?.(name, target);
        if (found === undefined) return working(target);
        return found && pod ? { ...found, pod, fromNode: given.fromNode?.(target) ?? found } : found;
      });
      return results.includes(null) ? undefined : (results as ProbeResult[]);
    },
  })) as unknown as readonly ManagedNode[];
  const { settleMs } = given;
  const request = { cluster, api, signal, testsThroughApi: true, ...(settleMs && { settleMs }) };
  const network = await observePodNetwork(request, given.proxy ? [] : nodes);
  return { ...network, problems: diagnose(network.findings), asked };
}

const shown = (podNetwork: PodNetwork): string =>
  statusText(statusOf(wellCluster({ podNetwork }), BUNDLES, NOW), { columns: 500, color: createColors(false) });

afterEach(() => vi.unstubAllEnvs());

const silent: ProbeResult = { error: 'no response' };
const noRoute: ProbeResult = { error: 'network is unreachable' };
const isToService = ({ address }: ProbeTarget): boolean => address.startsWith('10.96.');

const POLICIES = '/apis/networking.k8s.io/v1/namespaces/kube-system/networkpolicies';
const policy = (type: string, app = 'kube-dns'): JsonMap => ({
  spec: { policyTypes: [type], podSelector: { matchLabels: { 'k8s-app': app } } },
});

test('status reports "No problems found" only if pods can use the cluster', async () => {
  expect(shown(await observe())).toMatch(/\nNo problems found\.$/);
  const withoutDns = await observe({ probe: (_, { protocol }) => (protocol === 'udp' ? silent : undefined) });
  expect(shown(withoutDns)).not.toContain('No problems found');
  expect(shown(withoutDns)).toContain('cluster DNS does not work at 10.96.0.10: no response');
  const withoutBash = await observe({ probe: () => null });
  expect(withoutBash.problems).toEqual([]);
  expect(shown(withoutBash)).toMatch(
    /on cp1, cp2 and cp3: it has no bash\n(.*\n)*No problems found, but not everything was checked\.$/,
  );
});

describe('pods of CoreDNS that have just started and are ready', () => {
  const justStarted = (restartCount: number) =>
    ['cp1', 'cp2'].map((node) => {
      const pod = podObject('kube-dns', node);
      const state = { running: { startedAt: new Date().toISOString() } };
      return { ...pod, status: { ...(pod['status'] as JsonMap), containerStatuses: [{ restartCount, state }] } };
    });

  test('are no problem for `status`, as after a rolling update', async () => {
    expect(shown(await observe({ pods: justStarted(0) }))).toMatch(/\nNo problems found\.$/);
  });

  test('are an error if they have crashed before', async () => {
    expect(shown(await observe({ pods: justStarted(2) }))).toContain('CoreDNS: its container crashes (2 restarts)');
  });

  test('count as starting while `apply` waits for a new cluster', async () => {
    const { problems } = await observe({ pods: justStarted(0), settleMs: 60_000 });
    expect(problems).toMatchObject([{ code: 'cluster-dns', isTransient: true }]);
  });
});

describe('an error with the layer, the message of its component and the fix', () => {
  const only = async (given: Given) => {
    const { problems } = await observe(given);
    expect(problems.map(({ message }) => message)).toHaveLength(1);
    const [{ node = '', message, hint } = { message: '', hint: '' }] = problems;
    return `${node} ${message}\n${hint}`;
  };

  test('is reported if containerd does not find the CNI plugin', async () => {
    const creating = { waiting: { reason: 'ContainerCreating' } };
    const message =
      'Failed to create pod sandbox: rpc error: code = Unknown desc = failed to setup network for sandbox "1f": plugin type="flannel" failed (add): failed to find plugin "flannel" in path [/usr/lib/cni]';
    const text = await only({
      spec: FLANNEL,
      pods: [podObject('kube-dns', 'cp1', creating)],
      lists: {
        '/api/v1/events': [
          { message, involvedObject: { namespace: 'kube-system', name: 'kube-dns-cp1', uid: 'kube-dns-cp1' } },
          // of a pod that has started since
          { message, involvedObject: { namespace: 'kube-system', name: 'kube-dns-cp2', uid: 'before' } },
        ],
      },
      probe: (_, { protocol }) => (protocol === 'udp' ? { error: 'connection refused' } : undefined),
    });
    expect(text).toMatch(
      /^cp1 CNI plugin: .*failed to find plugin "flannel" in path \[\/usr\/lib\/cni\]\n.*\/opt\/cni\/bin.*`bin_dirs`/,
    );
  });

  test('is reported if CoreDNS forwards queries to itself', async () => {
    const crashing = { restarts: 5, waiting: { reason: 'CrashLoopBackOff' } };
    const text = await only({
      pods: [podObject('kube-dns', 'cp1', crashing)],
      log: '.:53\n[INFO] plugin/reload: Running configuration SHA512 = 1\n[FATAL] plugin/loop: Loop (127.0.0.1:39 -> :53) detected for zone ".", see https://coredns.io/x\n',
      probe: (_, { protocol }) => (protocol === 'udp' ? { error: 'connection refused' } : undefined),
    });
    expect(text).toMatch(/CoreDNS: .*\(5 restarts\): "plugin\/loop: Loop .* detected for zone "\."".*\n.*resolvConf/);
  });

  test('is reported if kube-proxy crashes on one node', async () => {
    const log = `E1221 15:08:08.109045       1 run.go:72] "command failed" err="iptables is not available on this host"\n`;
    const text = await only({
      pods: [
        podObject('kube-dns', 'cp1'),
        podObject('kube-proxy', 'cp3', { restarts: 2, waiting: { reason: 'CrashLoopBackOff' } }),
      ],
      log,
      probe: (node, { address }) => (node === 'cp3' && address.startsWith('10.96.') ? silent : undefined),
    });
    expect(text).toMatch(
      /^cp3 kube-proxy: .* 10\.96\.0\.1:443 \(no response\).*iptables is not available.*\n.*preflight/,
    );
  });

  test.each([
    ['open /proc/sys/net/netfilter/nf_conntrack_max: permission denied', 'conntrack.maxPerCore to 0'],
    ['write /sys/module/nf_conntrack/parameters/hashsize: operation not permitted', 'conntrack.maxPerCore to 0'],
    [
      'open /proc/sys/net/netfilter/nf_conntrack_tcp_timeout_established: read-only file system',
      'tcpEstablishedTimeout to 0s',
    ],
    ['open /proc/sys/net/netfilter/nf_conntrack_max: no such file or directory', 'kernel modules are missing'],
    ['iptables: Permission denied (you must be root)', 'logs --selector'],
  ])('is reported if kube-proxy exits with "%s" on a node that cannot check Services', async (error, fix) => {
    const text = await only({
      pods: [podObject('kube-dns', 'cp1'), podObject('kube-proxy', 'cp3', { restarts: 2 })],
      log: `E1221 15:08:08.109045       1 run.go:72] "command failed" err="${error}"\n`,
      probe: (node, target) => (node === 'cp3' && isToService(target) ? noRoute : undefined),
    });
    expect(text).toMatch(/^cp3 kube-proxy: /);
    expect(text).toContain(fix);
  });

  test('is reported if firewalld does not forward between the pods of one node', async () => {
    const other = podObject('kube-dns', 'cp2');
    const text = await only({
      spec: { networking: { plugin: 'flannel', podSubnet: '10.245.0.0/16' } },
      nodes: [nodeObject('cp1')],
      pods: [podObject('kube-dns', 'cp1'), { ...other, spec: { nodeName: 'cp1' } }],
      probe: (_, { port, address }) =>
        port === 53 && address !== '10.244.1.7' ? { error: 'no route to host' } : undefined,
      fromNode: working,
    });
    expect(text).toContain('packets between pods are lost: cp1 cannot connect to pods on cp1');
    expect(text).toContain(
      '`firewall-cmd --permanent --zone=trusted --add-source=10.245.0.0/16 && firewall-cmd --reload`',
    );
    expect(text).not.toContain('8472');
  });

  test('is reported if the VXLAN port is closed in a cluster with NetworkPolicies', async () => {
    const text = await only({
      spec: { networking: { plugin: 'flannel', vxlanPort: 8473 } },
      lists: { [POLICIES]: [policy('Ingress'), policy('Egress')] },
      probe: (_, { address }) => (address.startsWith('10.244.') ? silent : undefined),
    });
    expect(text).toMatch(/UDP port 8473.*--zone=trusted/);
  });

  test('is reported if a pod cannot connect to Services, despite unrelated NetworkPolicies', async () => {
    const text = await only({
      lists: { [POLICIES]: [policy('Egress', 'other'), policy('Ingress')] },
      probe: (node, target) => (node === 'cp1' && isToService(target) ? silent : undefined),
      fromNode: () => noRoute,
    });
    expect(text).toMatch(/^cp1 kube-proxy: /);
  });

  test('is reported if packets between nodes are lost', async () => {
    const text = await only({
      spec: FLANNEL,
      probe: (node, { address }) => (node === 'cp2' && address.startsWith('10.244.') ? silent : undefined),
    });
    expect(text).toMatch(
      /packets between nodes.*cp2 cannot connect to pods on cp1 and cp3 \(no response\)\n.*UDP port 8472/,
    );
  });

  test('is reported if there is no pod network because flannel does not start', async () => {
    const notReady = 'container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady';
    const { problems } = await observe({
      spec: FLANNEL,
      nodes: NODES.map((name) => nodeObject(name, 'False', notReady)),
      pods: [],
      lists: {
        '/api/v1/namespaces/kube-flannel/pods': NODES.map((node) =>
          podObject('flannel', node, { waiting: { reason: 'ErrImagePull', message: 'ghcr.io/x: not found' } }),
        ),
      },
      probe: (_, { protocol }) => (protocol === 'udp' ? silent : undefined),
    });
    expect(problems.map(({ node, message }) => `${node} ${message}`)).toEqual(
      NODES.map((node) => expect.stringMatching(`${node} it has no pod network.* flannel: ErrImagePull: `)),
    );
  });
});

describe('a worker of a pool', () => {
  function withWorker(address: string, pool = {}, labels: JsonMap = { 'bootstrap/pool': 'pool1' }): Given {
    const worker = nodeObject('w9');
    const status = { ...(worker['status'] as JsonMap), addresses: [{ type: 'InternalIP', address }] };
    const metadata = { name: 'w9', labels };
    return {
      spec: { ...FLANNEL, nodeGroups: { pool1: pool } },
      nodes: [...NODES.map((name) => nodeObject(name)), { ...worker, metadata, status }],
    };
  }
  const toWorker: Given['probe'] = (_, { address }) => (address.startsWith('10.244.9.') ? silent : undefined);
  const causesOf = async (given: Given) => {
    const { problems } = statusOf(wellCluster({ podNetwork: await observe(given) }), BUNDLES, NOW);
    return problems.filter(({ causedBy }) => !causedBy).map(({ cause }) => cause);
  };

  test('is named with the advice to set a range if its address is in a different network and its pods are cut off', async () => {
    const given = { ...withWorker('203.0.113.9'), probe: toWorker };
    expect(await causesOf(given)).toEqual(['address-outside']);
    expect(shown(await observe(given))).toMatch(
      /w9 \(203\.0\.113\.9\).*network 10\.0\.0\.0\/24.*pool1\.nodeSubnet to 10\.0\.0\.0\/24.*nodes replace --group pool1/s,
    );
  });

  test('is named in that command if it has no labels, because it is never outdated', async () => {
    const given = { ...withWorker('203.0.113.9', {}, {}), probe: toWorker };
    expect(shown(await observe(given))).toContain('nodes replace w9 --group NAME');
  });

  test.each<[string, Given, string[]]>([
    ['its pods can be reached', withWorker('203.0.113.9'), []],
    ['it is in the same network', { ...withWorker('10.0.0.99'), probe: toWorker }, ['packets-lost']],
    [
      'it is in its range',
      { ...withWorker('10.0.7.9', { nodeSubnet: '10.0.7.0/24' }), probe: toWorker },
      ['packets-lost'],
    ],
    [
      'no node reaches another one',
      { ...withWorker('203.0.113.9'), probe: (_, { address }) => (address.startsWith('10.244.') ? silent : undefined) },
      ['packets-lost'],
    ],
  ])('is not blamed for its address if %s', async (_, given, causes) => expect(await causesOf(given)).toEqual(causes));

  const fails = (status: number, message: string) => () => ({ status, body: { message }, text: '' });
  const hangs = () => {
    throw new ProbeError('the API', 'timeout', 'no response');
  };

  test.each<[string, Given, string[]]>([
    ['gets no response', { proxy: hangs }, ['address-outside']],
    ['has no route', { proxy: fails(503, 'dial tcp 10.244.9.7:1: connect: no route to host') }, ['address-outside']],
    ['is refused', { proxy: fails(503, 'dial tcp 10.244.9.7:1: connect: connection refused') }, []],
    ['must not be used', { proxy: fails(403, 'cannot get resource "pods/proxy"') }, []],
    ['can be blocked by a policy', { proxy: hangs, lists: { [POLICIES]: [policy('Ingress')] } }, []],
  ])('is tested through the API without SSH, which %s', async (_, given, causes) => {
    expect(await causesOf({ ...withWorker('203.0.113.9'), pods: [podObject('kube-dns', 'w9')], ...given })).toEqual(
      causes,
    );
  });
});

describe('a failed connection that healthy clusters can also have', () => {
  const app = podObject('app', 'cp3');
  const fromApp = (pod: JsonMap): Given => ({
    pods: [podObject('kube-dns', 'cp1'), pod],
    from: () => 'app-cp3',
    probe: (node) => (node === 'cp3' ? silent : undefined),
    fromNode: () => noRoute,
  });
  const toDns: Given['probe'] = (_, { port }) => (port === 53 ? silent : undefined);
  const cases: readonly (readonly [string, Given, string])[] = [
    [
      'a node without pods has no default route',
      { from: () => undefined, probe: (_, target) => (isToService(target) ? noRoute : undefined) },
      'no route',
    ],
    [
      'a node without pods gets no UDP response',
      { probe: (node, { protocol }) => (node === 'cp3' && protocol === 'udp' ? silent : undefined) },
      'cluster DNS on cp3',
    ],
    ['a policy protects CoreDNS', { lists: { [POLICIES]: [policy('Ingress')] }, probe: toDns }, 'NetworkPolicy'],
    [
      'the network plugin has policies',
      { lists: { '/apis/cilium.io/v2/ciliumnetworkpolicies': [{}] }, probe: toDns },
      'NetworkPolicy',
    ],
    [
      'a policy isolates the pod',
      { ...fromApp(app), lists: { [POLICIES]: [policy('Egress', 'app')] } },
      'NetworkPolicy',
    ],
    ['the pod is a virtual machine', fromApp({ ...app, spec: { runtimeClassName: 'kata' } }), 'special network'],
    ['the pod is starting', fromApp({ ...app, status: { phase: 'Pending' } }), 'starting'],
  ];

  test.each(cases)('is reported as not checked if %s', async (_, given, why) => {
    const { problems, unchecked } = await observe(given);
    expect(problems).toEqual([]);
    expect(unchecked.join()).toContain(why);
  });

  test('is an error for an ordinary pod, or if CoreDNS crashes', async () => {
    expect((await observe(fromApp(app))).problems).not.toEqual([]);
    const pods = [podObject('kube-dns', 'cp1', { restarts: 3 })];
    const { problems } = await observe({ pods, lists: { [POLICIES]: [policy('Ingress')] }, probe: toDns });
    expect(problems.map(({ message }) => message)).toEqual([expect.stringContaining('CoreDNS: its container crashes')]);
  });
});

describe('the pod network check', () => {
  test('reports no error if CoreDNS cannot connect to itself through its Service', async () => {
    const probe: Given['probe'] = (node, { protocol }) => (node === 'cp1' && protocol === 'udp' ? silent : undefined);
    expect(await observe({ probe, fromNode: working })).toMatchObject({ problems: [], unchecked: [] });
  });

  test('reports no error if a node is down or cordoned', async () => {
    const { problems, asked } = await observe({
      spec: FLANNEL,
      nodes: [nodeObject('cp1'), { ...nodeObject('cp2'), spec: { unschedulable: true } }, nodeObject('cp3', 'Unknown')],
    });
    expect(problems).toEqual([]);
    expect(asked).toContain('cp1 10.244.2.7 53');
    expect(asked.filter((line) => line.startsWith('cp1 10.244.3.'))).toEqual([]);
  });

  test('reports no error if another network plugin rejects connections to cluster DNS', async () => {
    const probe: Given['probe'] = (_, { address }) => (address.startsWith('10.244.') ? silent : undefined);
    expect((await observe({ probe })).problems).toHaveLength(1);
    const policies = '/apis/networking.k8s.io/v1/namespaces/kube-system/networkpolicies';
    const { problems, unchecked } = await observe({ probe, lists: { [policies]: [{}] } });
    expect(problems).toEqual([]);
    expect(unchecked.join()).toContain('NetworkPolicy');
  });

  test('reports no error if cluster DNS is external or not installed yet', async () => {
    const spec = { dns: { disabled: true } };
    const kubelet = 'clusterDNS:\n- 192.0.2.53\n';
    const unknown: Given['probe'] = (_, { protocol, request }) =>
      protocol === 'udp' && request ? { response: dnsResponse(request, [], 3) } : undefined;
    const external = await observe({ spec, kubelet, pods: [], probe: unknown });
    expect(external.problems).toEqual([]);
    expect(external.asked).toContain('cp1 192.0.2.53 53');
    const none = await observe({ spec, pods: [], probe: unknown });
    expect(none.problems).toEqual([]);
    expect(none.unchecked.join()).toContain('no Service has 10.96.0.10');
    // CoreDNS must know the name, wherever the kubelet sends its queries
    expect((await observe({ kubelet, probe: unknown })).problems[0]?.message).toContain(
      'to NXDOMAIN instead of 10.96.0.1',
    );
  });

  test('reports no error in an IPv6-only cluster', async () => {
    const address = Buffer.from('fd000010000000000000000000000001', 'hex');
    const { problems } = await observe({
      spec: {
        nodes: NODES.map((name, i) => ({ name, addresses: [`fd00:1::1${i}`] })),
        networking: { serviceSubnet: 'fd00:10::/108', podSubnet: 'fd00:20::/56' },
      },
      kubelet: 'clusterDNS:\n- fd00:10::a\n',
      probe: (_, { protocol, request }) =>
        protocol === 'udp' && request ? { response: dnsResponse(request, [...address]) } : undefined,
    });
    expect(problems).toEqual([]);
  });
});

test('a node itself connects, with bash, and sends each request in one packet', async () => {
  vi.stubEnv('BOOTSTRAP_NODE_ROOT', '/nowhere');
  const query = dnsQuery('kubernetes.default.svc.cluster.local', 4);
  const dns = createSocket('udp4').bind(0, '127.0.0.1');
  dns.on('message', (message, { port }) => dns.send(dnsResponse(message, [10, 96, 0, 1]), port, '127.0.0.1'));
  const [open, closed] = [createServer((socket) => socket.end()), createServer()].map((each) =>
    each.listen(0, '127.0.0.1'),
  ) as [Server, Server];
  await Promise.all([dns, open, closed].map((each) => once(each, 'listening')));
  const target = (server: Server): ProbeTarget => {
    return { protocol: 'tcp', address: '127.0.0.1', port: (server.address() as AddressInfo).port };
  };
  const targets: readonly ProbeTarget[] = [
    { protocol: 'udp', address: '127.0.0.1', port: dns.address().port, request: query },
    target(open),
    { ...target(closed), request: query },
  ];
  closed.close();
  await once(closed, 'close');
  const [node] = clusterOf(
    specOf(1, { nodes: [{ name: 'cp1', addresses: ['10.0.0.11'], transport: 'local' }] }),
  ).controlPlaneNodes;
  const transport = openTransport(node as ClusterNode, '/nowhere');
  const packageDir = new URL('../../../..', import.meta.url).pathname;
  const [resolved, ...others] = (await probeFrom(transport, targets, { packageDir, signal })) ?? [];
  dns.close();
  open.close();
  expect(resolved && 'response' in resolved && readDnsResponse(resolved.response)?.addresses).toEqual(['10.96.0.1']);
  expect(others).toEqual([{ response: Buffer.alloc(0) }, { error: 'connection refused' }]);
});
