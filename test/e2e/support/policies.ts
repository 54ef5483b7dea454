import { expect } from 'vitest';
import { kubectl, kubeJson } from './kube.ts';
import { createObjects } from './probe.ts';
import { inHost } from './rig.ts';
import { until } from './until.ts';

/** Checks NetworkPolicies with real connections between a pod that they select, the subject, and its peers on two nodes. */

const NAMESPACES = ['inside', 'outside'];
const PORTS = [8080, 8081];
const OURS = ['--all-namespaces', '--selector=policy-test'];

interface TestPod {
  readonly name: string;
  readonly namespace: string;
  readonly role: 'subject' | 'friend' | 'stranger';
  readonly node: string;
  readonly addresses: readonly string[];
}

export async function readTestPods(): Promise<readonly TestPod[]> {
  const pods: TestPod[] = [];
  for (const { metadata, spec, status } of (await kubeJson('get', 'pods', ...OURS)).items) {
    const { name, namespace, labels } = metadata;
    const addresses = status.podIPs.map(({ ip }: { ip: string }) => ip);
    pods.push({ name, namespace, role: labels['policy-test'], node: spec.nodeName, addresses });
  }
  return pods;
}

const RESTRICTED = {
  allowPrivilegeEscalation: false,
  capabilities: { drop: ['ALL'] },
  runAsNonRoot: true,
  runAsUser: 1000,
  seccompProfile: { type: 'RuntimeDefault' },
};

function podObject(name: string, namespace: string, role: TestPod['role'], nodeName: string) {
  const command = ['sh', '-c', `httpd -p 8081; exec httpd -f -p 8080 -r ${name}`];
  // strangers listen at this port too, but do not name it
  const ports = role === 'stranger' ? [] : [{ name: 'web', containerPort: 8080 }];
  const containers = [{ name: 'web', image: 'busybox:1.37.0', command, ports, securityContext: RESTRICTED }];
  const spec = { nodeName, terminationGracePeriodSeconds: 1, automountServiceAccountToken: false, containers };
  return { apiVersion: 'v1', kind: 'Pod', metadata: { name, namespace, labels: { 'policy-test': role } }, spec };
}

export async function startSubject(name: string, node: string): Promise<void> {
  await createObjects(podObject(name, 'inside', 'subject', node));
  await kubectl('wait', 'pods', ...OURS, '--for=condition=Ready', '--timeout=240s');
}

const deleteTestPods = () => kubectl('delete', 'namespace', ...NAMESPACES, '--ignore-not-found', '--timeout=180s');

export async function createTestPods(subjectNode: string, otherNode: string): Promise<void> {
  await deleteTestPods();
  await createObjects(...NAMESPACES.map((name) => ({ apiVersion: 'v1', kind: 'Namespace', metadata: { name } })));
  for (const name of NAMESPACES)
    await until(`${name} has its service account`, () => kubectl('get', 'serviceaccount/default', '-n', name));

  const peers = [...new Set([subjectNode, otherNode])].flatMap((node) => [
    podObject(`friend-${node}`, 'inside', 'friend', node),
    podObject(`stranger-${node}`, 'inside', 'stranger', node),
    podObject(`guest-${node}`, 'outside', 'friend', node),
  ]);
  await createObjects(...peers);
  await startSubject('subject', subjectNode);
}

/** Runs Python on a node. `enter(NAME)` moves it into the network of a test pod. */
export const python = (node: string, program: string) =>
  inHost(
    node,
    `python3 - <<'END'
import functools, os, socket, struct, subprocess, time
@functools.cache
def network(name):
    pid = int(subprocess.check_output(['pgrep', '-of', '^httpd .* ' + name + '$']))
    return os.open(f'/proc/{pid}/ns/net', os.O_RDONLY)
def enter(name): os.setns(network(name))
${program}
END`,
  );

const DIRECTIONS = ['Ingress', 'Egress'] as const;
type Direction = (typeof DIRECTIONS)[number];
type Allows = (peer: TestPod, port: number, direction: Direction) => boolean;

/** Connects in parallel, because the kernel reports only a few rejected connections a second. */
const CONNECT = `
clients = {}
for label, source, address, port in rows:
    enter(source)
    client = clients[label] = socket.socket(socket.AF_INET6 if ':' in address else socket.AF_INET)
    client.setblocking(False)
    client.connect_ex((address, port))
time.sleep(0.5)
for label, client in clients.items():
    try:
        client.getpeername()
        print(label)
    except OSError: pass`;

async function listWrongConnections(allows: Allows, subjectName: string): Promise<readonly string[]> {
  const pods = await readTestPods();
  const subject = pods.find(({ name }) => name === subjectName);
  const peers = pods.filter(({ role }) => role !== 'subject');
  if (!subject || !peers.length) throw new Error('test pods are missing');

  const between = (from: TestPod, to: TestPod, port: number, isAllowed: boolean) =>
    to.addresses.map((address) => {
      const label = `${from.name} to ${to.name} at ${address} port ${port}`;
      return { label, node: from.node, isAllowed, row: [label, from.name, address, port] };
    });
  const connections = peers.flatMap((peer) =>
    PORTS.flatMap((port) => [
      ...between(peer, subject, port, allows(peer, port, 'Ingress')),
      ...between(subject, peer, port, allows(peer, port, 'Egress')),
    ]),
  );

  const outputs = [...new Set(pods.map(({ node }) => node))].map((node) => {
    const rows = connections.filter((each) => each.node === node).map(({ row }) => row);
    return python(node, `rows = ${JSON.stringify(rows)}${CONNECT}`);
  });
  const open = (await Promise.all(outputs)).join('').split('\n');
  return connections
    .filter(({ label, isAllowed }) => open.includes(label) !== isAllowed)
    .map(({ label, isAllowed }) => `${label} is ${isAllowed ? 'blocked' : 'open'}`);
}

/** Tries each port and address in both directions between the subject and each peer, until exactly the allowed connections work. */
export async function expectTraffic(allows: Allows, subject = 'subject'): Promise<void> {
  await expect.poll(() => listWrongConnections(allows, subject), { timeout: 120_000, interval: 500 }).toEqual([]);
}

const policy = (namespace: string, name: string, spec: object) => ({
  apiVersion: 'networking.k8s.io/v1',
  kind: 'NetworkPolicy',
  metadata: { namespace, name, labels: { 'policy-test': '' } },
  spec,
});

export const denyAll = (namespace = 'inside') =>
  policy(namespace, 'deny', { podSelector: {}, policyTypes: DIRECTIONS });

/** Replaces the policies of the previous call. */
export async function setPolicies(...policies: readonly object[]): Promise<void> {
  await kubectl('delete', 'networkpolicies', ...OURS);
  await createObjects(...policies);
}

interface Rule {
  readonly peers?: readonly object[];
  readonly ports?: readonly object[];
  readonly allows: Allows;
}

export const BY_POD: Rule = {
  peers: [{ podSelector: { matchLabels: { 'policy-test': 'friend' } } }],
  allows: ({ namespace, role }) => namespace === 'inside' && role === 'friend',
};

const BY_NAMESPACE: Rule = {
  peers: [{ namespaceSelector: { matchLabels: { 'kubernetes.io/metadata.name': 'outside' } } }],
  allows: ({ namespace }) => namespace === 'outside',
};

const BY_PORT: Rule = { ports: [{ port: 8081 }], allows: (_, port) => port === 8081 };

export const BY_PORT_NAME: Rule = {
  ports: [{ port: 'web' }],
  allows: ({ role }, port, direction) => port === 8080 && (direction === 'Ingress' || role !== 'stranger'),
};

function byAddressBlock(pods: readonly TestPod[]): Rule {
  const strangers = pods.filter(({ role }) => role === 'stranger').flatMap(({ addresses }) => addresses);
  const ipv4 = strangers.filter((address) => !address.includes(':'));
  const ipv6 = strangers.filter((address) => address.includes(':'));
  return {
    peers: [
      { ipBlock: { cidr: '0.0.0.0/0', except: ipv4.map((address) => `${address}/32`) } },
      { ipBlock: { cidr: '::/0', except: ipv6.map((address) => `${address}/128`) } },
    ],
    allows: ({ role }) => role !== 'stranger',
  };
}

export function allow({ peers, ports }: Rule, policyTypes: readonly Direction[] = DIRECTIONS) {
  return policy('inside', 'allow', {
    podSelector: { matchLabels: { 'policy-test': 'subject' } },
    policyTypes,
    ...(policyTypes.includes('Ingress') && { ingress: [{ from: peers, ports }] }),
    ...(policyTypes.includes('Egress') && { egress: [{ to: peers, ports }] }),
  });
}

/** Default deny, and rules by pod, namespace, port number, port name and address block, each in one direction at a time. */
export async function expectEveryRule(): Promise<void> {
  await setPolicies(denyAll());
  await expectTraffic(() => false);

  // with Cilium, an ipBlock selects no pods, and port names are not tested
  const hasCilium = await kubectl('get', 'daemonset/cilium', '-n', 'kube-system', '--ignore-not-found');
  const moreRules = hasCilium ? [] : [BY_PORT_NAME, byAddressBlock(await readTestPods())];
  for (const rule of [BY_POD, BY_NAMESPACE, BY_PORT, ...moreRules])
    for (const limited of DIRECTIONS) {
      await setPolicies(allow(rule, [limited]));
      await expectTraffic((peer, port, direction) => direction !== limited || rule.allows(peer, port, direction));
    }
}

/** Runs `expectEveryRule` with new pods on these hosts, and deletes them. */
export async function expectPoliciesEnforced(subjectNode: string, otherNode: string): Promise<void> {
  await createTestPods(subjectNode, otherNode);
  await expectEveryRule();
  await deleteTestPods();
}
