import { bootstrap } from './bootstrap.ts';
import { NAMES } from './cluster.ts';
import { kubectl, kubeJson } from './kube.ts';
import { createObjects } from './probe.ts';
import { inHost } from './rig.ts';

/** One thing that is broken on purpose. */
export interface Breakage {
  readonly title: string;
  /** Matches a problem that names it. */
  readonly named: RegExp;
  /** @returns what undoes it */
  readonly cause: () => Promise<() => Promise<unknown>>;
}

const system = (...args: readonly string[]) => kubectl('--namespace', 'kube-system', ...args);
const deleteProxies = () => system('delete', 'pod', '-l', 'k8s-app=kube-proxy', '--grace-period=1');
const restartFlannel = (node: string) =>
  kubectl('delete', 'pod', '-n', 'kube-flannel', `--field-selector=spec.nodeName=${node}`, '--grace-period=1');
const apply = () => bootstrap('apply', '--yes');

const steps =
  (cause: () => Promise<unknown>, undo: () => Promise<unknown>): Breakage['cause'] =>
  () =>
    cause().then(() => undo);

const onHost = (node: string, cause: string, undo: string) =>
  steps(
    () => inHost(node, cause),
    () => inHost(node, undo),
  );

const binding = (name: string): Breakage => ({
  title: `the binding ${name} is deleted`,
  named: new RegExp(name),
  cause: async () => {
    const { metadata, ...rest } = await kubeJson('get', 'clusterrolebinding', name);
    await kubectl('delete', 'clusterrolebinding', name);
    return () => createObjects({ ...rest, metadata: { name, labels: metadata.labels } });
  },
});

const CONTROLLERS = ['deployment', 'replicaset', 'endpointslice', 'daemon-set', 'job'];

const bindings = (): readonly Breakage[] =>
  [
    'kube-scheduler',
    'kube-controller-manager',
    'volume-scheduler',
    ...CONTROLLERS.map((each) => `controller:${each}-controller`),
  ].map((name) => binding(`system:${name}`));

/** Deletes one of our objects; pods that have loaded it would not notice. */
const deleted = (kind: string, name: string, then = async (): Promise<unknown> => undefined): Breakage => ({
  title: `the ${kind} ${name} is deleted`,
  named: new RegExp(`${kind} \\S*${name}`),
  cause: steps(() => system('delete', kind, name).then(then), apply),
});

const patchProxy = (value: string | null) =>
  system(
    'patch',
    'daemonset',
    'kube-proxy',
    '-p',
    JSON.stringify({ spec: { template: { spec: { nodeSelector: { absent: value } } } } }),
  );

const enforce = (label: string) => kubectl('label', 'namespace', 'kube-system', `pod-security.kubernetes.io/${label}`);

const objects = (): readonly Breakage[] => [
  deleted('DaemonSet', 'kube-proxy'),
  deleted('Service', 'kube-dns'),
  deleted('ConfigMap', 'kube-proxy', deleteProxies),
  deleted('ServiceAccount', 'kube-proxy', deleteProxies),
  deleted('ClusterRoleBinding', 'kubeadm:node-proxier', deleteProxies),
  {
    title: 'kube-system enforces the level restricted, and the pods of kube-proxy are deleted',
    named: /kube-proxy.*PodSecurity/,
    cause: steps(
      () => enforce('enforce=restricted').then(deleteProxies),
      // ends the back-off of the DaemonSet controller
      () => enforce('enforce-').then(() => system('rollout', 'restart', 'daemonset', 'kube-proxy')),
    ),
  },
  {
    title: 'kube-proxy gets a node selector that matches no node',
    named: /kube-proxy.*nodeSelector/,
    cause: steps(
      () => patchProxy('true'),
      () => patchProxy(null),
    ),
  },
];

const leases = (): readonly Breakage[] =>
  ['kube-scheduler', 'kube-controller-manager'].flatMap((name) => {
    const spec = { holderIdentity: 'ghost_1', leaseDurationSeconds: 86_400 };
    const remove = () => system('delete', 'lease', name);
    const named = new RegExp(`Lease kube-system/${name}`);
    const hold = () => system('patch', 'lease', name, '--type=merge', '-p', JSON.stringify({ spec }));
    return [
      { title: `the Lease of ${name} names a holder that does not exist`, named, cause: steps(hold, remove) },
      { title: `the Lease of ${name} is deleted`, named, cause: steps(remove, async () => {}) },
    ];
  });

const kubeletFiles = (node: string): readonly Breakage[] =>
  [
    ['/var/lib/kubelet/cpu_manager_state', 'truncate -s 20'],
    ['/var/lib/kubelet/memory_manager_state', 'truncate -s 20'],
    ['/var/lib/kubelet/config.yaml', 'truncate -s 0'],
    ['/etc/kubernetes/kubelet.conf', 'truncate -s 100'],
  ].map(([path = '', damage]) => ({
    title: `${path} of ${node} is damaged`,
    named: new RegExp(path.replace(/.*\//, '')),
    cause: onHost(
      node,
      `systemctl stop kubelet; cp -p ${path} /root/saved; ${damage} ${path}; systemctl start kubelet`,
      `cp -p /root/saved ${path}; systemctl restart kubelet`,
    ),
  }));

const rangeOf = async (node: string): Promise<string> => (await kubeJson('get', 'node', node)).spec.podCIDR;

const routes = (node: string): readonly Breakage[] => [
  {
    title: `${node} loses its route to another node`,
    named: /no route to/,
    cause: steps(
      async () => inHost(node, `ip route del ${await rangeOf(NAMES.find((each) => each !== node) ?? '')}`),
      () => restartFlannel(node),
    ),
  },
  {
    title: `${node} loses its default route`,
    named: /no route to Services/,
    cause: async () => {
      const route = (await inHost(node, 'ip route show default')).trim();
      return onHost(node, 'ip route del default', `ip route add ${route}`)();
    },
  },
  {
    title: `${node} loses the route to its own pods`,
    named: /no route to its own pods/,
    cause: async () => {
      const route = `${await rangeOf(node)} dev cni0`;
      return onHost(node, `ip route del ${route}`, `ip route add ${route}`)();
    },
  },
];

const LARGE_VXLAN = 'INPUT -p udp --dport 8472 -m length --length 1400:65535 -j DROP';

const devices = (node: string): readonly Breakage[] => [
  {
    title: `flannel.1 of ${node} goes down and up`,
    named: /flannel\.1/,
    cause: steps(() => inHost(node, 'ip link set flannel.1 down; ip link set flannel.1 up'), apply),
  },
  {
    title: `flannel.1 of ${node} is down`,
    named: /flannel\.1 is down/,
    cause: steps(() => inHost(node, 'ip link set flannel.1 down'), apply),
  },
  {
    title: `cni0 of ${node} is down`,
    named: /cni0/,
    cause: onHost(node, 'ip link set cni0 down', 'ip link set cni0 up'),
  },
  {
    title: `${node} drops large VXLAN packets`,
    named: /large ones are lost/,
    cause: onHost(node, `iptables -I ${LARGE_VXLAN}`, `iptables -D ${LARGE_VXLAN}`),
  },
];

const KINDS = [bindings, objects, leases, kubeletFiles, routes, devices];

/** The kinds take turns. Each draws its cases without repetition, as long as it has any. */
export function drawBreakages(count: number, random: () => number): readonly Breakage[] {
  const pick = <T>(all: readonly T[]): T => all[Math.floor(random() * all.length)] as T;
  const drawn = KINDS.map(() => new Set<number>());
  return Array.from({ length: count }, (_, i) => {
    const all = KINDS[i % KINDS.length]?.(pick(NAMES)) ?? [];
    const used = drawn[i % KINDS.length] ?? new Set();
    if (used.size === all.length) used.clear();
    const index = pick([...all.keys()].filter((each) => !used.has(each)));
    used.add(index);
    return all[index] as Breakage;
  });
}
