import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeEach, describe, expect, test } from 'vitest';
import { readmeCluster } from '../support/bare-hosts.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, waitUntilHealthy } from '../support/cluster.ts';
import { type Incident, playIncident } from '../support/incidents.ts';
import { ETCDCTL, kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER, HOME, KEEP } from '../support/places.ts';
import { inHost, rig } from '../support/rig.ts';
import { until } from '../support/until.ts';
import { WEB } from '../support/web.ts';

const QUOTA = 48 * 1024 ** 2;
/** Their etcd has its own file system, which does not survive a power failure. */
const WITH_DISK = ['cp2', 'cp3'];

const on = (node: string, command: string) => () => inHost(node, command);
const onEach = (nodes: readonly string[], command: string) => Promise.all(nodes.map((node) => inHost(node, command)));

async function create(object: object | string): Promise<void> {
  const file = join(HOME, 'object.yaml');
  writeFileSync(file, typeof object === 'string' ? object : JSON.stringify(object));
  await kubectl('apply', '-f', file);
}

/** Writes one key again and again, so that only old revisions take the space. */
const writeMebibytes = (n: number) =>
  inHost(
    'cp1',
    `for i in $(seq ${n}); do head -c 1000000 /dev/zero | ${ETCDCTL} --command-timeout=2s put filler >/dev/null 2>&1 || break; done`,
  );

const zeroDatabase = 'dd if=/dev/zero of=/var/lib/etcd/member/snap/db bs=4k count=2 conv=notrunc status=none';

async function damage(...nodes: readonly string[]): Promise<void> {
  await onEach(nodes, 'kill -STOP $(pidof etcd)');
  await onEach(nodes, `${zeroDatabase} && kill -KILL $(pidof etcd)`);
}

const restartsOf = async (node: string, name: string) =>
  Number(JSON.parse(await inHost(node, `crictl ps -a --latest --name ${name} -o json`)).containers[0].metadata.attempt);

/** Waits until the kubelet's back-off for a container is at least 80 s. */
async function awaitLongBackOff(node: string, name: string): Promise<void> {
  const before = await restartsOf(node, name);
  await until(`${name} has crashed four times`, async () => (await restartsOf(node, name)) >= before + 4 || undefined);
}

/** The Service of the Deployment responds on every node, from each of its pods. */
async function webResponds(): Promise<void> {
  await kubectl('rollout', 'status', 'deployment/web', '--timeout=90s');
  const { spec } = await kubeJson('get', 'service', 'web');
  for (const node of NAMES)
    await inHost(node, `for i in $(seq 10); do curl -sf -m5 http://${spec.clusterIP}/health || exit; done`);
}

const webhook = (clientConfig: object) => ({
  apiVersion: 'admissionregistration.k8s.io/v1',
  kind: 'ValidatingWebhookConfiguration',
  metadata: { name: 'policy' },
  webhooks: [
    {
      name: 'all.policy.example.com',
      admissionReviewVersions: ['v1'],
      sideEffects: 'None',
      clientConfig,
      rules: [{ apiGroups: ['*'], apiVersions: ['*'], operations: ['*'], resources: ['*'] }],
    },
  ],
});

const INCIDENTS: readonly Incident[] = [
  {
    title: 'a machine is off',
    cause: () => rig('kill', 'cp1'),
    found: 'unreachable cp1',
    applyExits: 69,
    manually: [/is running/, () => rig('start', 'cp1')],
  },
  { title: 'the kubelet is stopped', cause: on('cp2', 'systemctl stop kubelet'), found: 'kubelet-stopped cp2' },
  { title: 'containerd is stopped', cause: on('cp2', 'systemctl stop containerd'), found: 'runtime-stopped cp2' },
  {
    title: 'the database reaches its quota',
    cause: async () => {
      await until('there is a warning', async () => {
        await writeMebibytes(4);
        return /% of its quota/.test((await bootstrap('status')).stdout) || undefined;
      });
      await writeMebibytes(30);
    },
    found: 'quota-exceeded',
    commands: 2,
    verify: () => kubectl('create', 'configmap', 'after-the-alarm', '--dry-run=server'),
  },
  {
    title: 'a member is removed with etcdctl',
    cause: on('cp1', `${ETCDCTL} member remove $(${ETCDCTL} member list | grep cp3 | cut -d , -f 1)`),
    found: 'etcd-removed cp3',
    applyExits: 76,
  },
  { title: 'one database is damaged', cause: () => damage('cp2'), found: 'etcd-damaged cp2', applyExits: 0 },
  {
    title: 'all databases are damaged',
    cause: async () => {
      must(await bootstrap('etcd', 'snapshot'));
      await damage(...NAMES);
    },
    found: 'etcd-damaged cp1',
    effects: ['etcd-silent'],
    applyExits: 1,
    verify: webResponds,
  },
  {
    title: 'a Node is deleted',
    cause: () => kubectl('delete', 'node', 'cp3'),
    found: 'node-missing cp3',
    verify: async () => {
      expect(await kubectl('get', 'nodes', '-l', 'node-role.kubernetes.io/control-plane', '-o', 'name')).toContain(
        'cp3',
      );
      await webResponds();
    },
  },
  {
    title: 'the certificates of a node are deleted',
    cause: on('cp2', 'rm -r /etc/kubernetes/pki'),
    found: 'drift cp2',
    effects: ['stale-mount'],
  },
  {
    title: 'the file systems of two members are full',
    cause: async () => {
      await onEach(WITH_DISK, 'pidof etcd >/run/etcd.pid && ! cat /dev/zero >/var/lib/etcd/filler');
      expect((await bootstrap('status')).stdout).toMatch(/file system of etcd .* is full/);
      // each member exits only when it has used up its own free pages
      await until('both members have exited', async () => {
        await writeMebibytes(4);
        const running = await onEach(WITH_DISK, '[ ! -d /proc/$(cat /run/etcd.pid) ] || echo running');
        return running.join().includes('running') ? undefined : true;
      });
    },
    found: 'disk-full cp2',
    effects: ['no-quorum'],
    applyExits: 1,
    manually: [/^free space on cp2/, () => onEach(WITH_DISK, 'rm -r /var/lib/etcd/filler')],
    verify: async () => must(await bootstrap('etcd', 'defrag')),
  },
  {
    title: 'the peer port is blocked on one node',
    cause: on('cp3', 'iptables -I INPUT -p tcp --dport 2380 -j DROP && iptables -I OUTPUT -p tcp --dport 2380 -j DROP'),
    found: 'port-blocked cp3',
    effects: ['member-isolated'],
    applyExits: 0,
    manually: [
      /^allow TCP port 2380/,
      on('cp3', 'for c in INPUT OUTPUT; do iptables -D $c -p tcp --dport 2380 -j DROP; done'),
    ],
  },
  { title: 'etcd is frozen on one node', cause: on('cp2', 'kill -STOP $(pidof etcd)'), found: 'frozen cp2' },
  {
    title: 'the Service of a webhook for all resources is deleted',
    cause: () => create(webhook({ service: { namespace: 'policy', name: 'policy' } })),
    found: 'webhook-fails',
    effects: ['no-virtual-ip'],
    applyExits: 1,
  },
  {
    title: 'the binding of admin.conf is deleted',
    cause: () => kubectl('delete', 'clusterrolebinding', 'kubeadm:cluster-admins'),
    found: 'objects-missing',
    effects: ['admin-denied'],
    verify: () => kubectl('get', 'nodes'),
  },
  {
    title: 'the Deployment of CoreDNS is deleted',
    cause: () => kubectl('delete', 'deployment', 'coredns', '--namespace', 'kube-system'),
    found: 'objects-missing',
    effects: ['coredns-absent'],
  },
];

const MANIFESTS = '/etc/kubernetes/manifests';

/** From public reports about kubeadm clusters; each comment names the issue. */
const REPORTED: readonly Incident[] = [
  {
    // containerd/containerd#4581
    title: 'the CRI plugin of containerd is disabled',
    cause: on(
      'cp2',
      `sed -i -e '1i disabled_plugins = ["io.containerd.grpc.v1.cri"]' -e '/^disabled_plugins/d' /etc/containerd/config.toml; systemctl restart containerd kubelet`,
    ),
    found: 'requirement cp2',
    effects: ['runtime-fails'],
  },
  {
    // kubernetes/kubernetes#75726
    title: 'another program has the port of kube-scheduler',
    cause: async () => {
      await inHost(
        'cp2',
        'systemctl stop kubelet; kill -KILL $(pidof kube-scheduler); systemd-run -u other python3 -m http.server 10259 -b 127.0.0.1',
      );
      await inHost('cp2', 'until ss -Hltnp | grep -q python3; do sleep 0.2; done; systemctl start kubelet');
      await awaitLongBackOff('cp2', 'kube-scheduler');
    },
    found: 'port-in-use cp2',
    applyExits: 0,
    manually: [/^stop that program on cp2/, on('cp2', 'systemctl stop other')],
  },
  // kubernetes/kubernetes#54918
  {
    title: '/etc/cni/net.d is emptied',
    cause: on('cp2', 'rm /etc/cni/net.d/*'),
    found: 'flannel-incomplete cp2',
    effects: ['no-pod-network'],
  },
  {
    // kubernetes/website#28312
    title: 'the client certificate of a kubelet is damaged',
    cause: on(
      'cp2',
      'cd /var/lib/kubelet/pki; rm -f kubelet-client-current.pem; : >kubelet-client-current.pem; systemctl restart kubelet',
    ),
    found: 'kubelet-identity cp2',
  },
  {
    // kubernetes/kubeadm#2763
    title: 'a copy of a manifest is next to it',
    cause: on('cp2', `cp ${MANIFESTS}/kube-scheduler.yaml ${MANIFESTS}/kube-scheduler.yaml.bak`),
    found: 'stray cp2',
    manually: [/^move it away on cp2/, on('cp2', `mv ${MANIFESTS}/*.bak /root`)],
  },
  {
    // kubernetes/kubernetes#73779
    title: 'the configuration of a kubelet is missing',
    cause: on('cp2', 'rm /var/lib/kubelet/config.yaml; systemctl restart kubelet'),
    found: 'drift cp2',
    effects: ['crashes'],
  },
  // kubernetes/kubernetes#45022
  {
    title: 'IP forwarding is disabled',
    cause: on('cp2', 'sysctl -w net.ipv4.ip_forward=0'),
    found: 'forwarding-off cp2',
    verify: webResponds,
  },
  {
    // kubernetes/kubeadm#106
    title: 'a manifest is edited, with a wrong flag',
    cause: on(
      'cp2',
      `cd ${MANIFESTS}; sed s/--leader-elect=/--leader-elekt=/ kube-controller-manager.yaml >.new; mv .new kube-controller-manager.yaml`,
    ),
    found: 'drift cp2',
    effects: ['crashes'],
  },
  {
    // coredns/deployment#215
    title: 'the Corefile is edited, with a wrong directive',
    cause: async () => {
      await kubectl(
        'patch',
        'configmap',
        'coredns',
        '--namespace',
        'kube-system',
        '-p',
        '{"data": {"Corefile": ".:53 {\\n errorz\\n}"}}',
      );
      await kubectl('delete', 'pod', '--namespace', 'kube-system', '-l', 'k8s-app=kube-dns', '--grace-period=1');
    },
    found: 'objects-edited',
    effects: ['coredns-fails'],
    commands: 2,
  },
  {
    // kubernetes/kubeadm#3299
    title: 'a machine gets a different address',
    cause: on('cp3', 'ip address del 10.99.0.13/24 dev eth0; ip address add 10.99.0.33/24 dev eth0'),
    found: 'unreachable cp3',
    manually: [
      /its address/,
      on('cp3', 'ip address flush dev eth0; ip address add 10.99.0.13/24 dev eth0; ip route add default via 10.99.0.1'),
    ],
    verify: webResponds,
  },
];

/** The last one, because it changes the cluster: as with the profile `hardened`, etcd must not run as root. */
const WRONG_OWNER: Incident = {
  title: 'the etcd data has the wrong owner',
  cause: async () => {
    edit({ 'spec.leastPrivilege': true });
    must(await bootstrap('apply', '--yes'));
    await inHost('cp3', 'chown -R 4242:4242 /var/lib/etcd && kill -KILL $(pidof etcd)');
    await awaitLongBackOff('cp3', 'etcd');
  },
  found: 'drift cp3',
};

describe("the README's cluster", { timeout: 10 * 60_000 }, () => {
  const file = join(CLUSTER, 'cluster.yaml');
  let isHealthy = KEEP && existsSync(file) && readFileSync(file, 'utf8').includes(String(QUOTA));
  // an incident that was not repaired would fail all later ones
  beforeEach(async () => {
    if (isHealthy) return;
    const changes = { 'spec.etcd.local.extraArgs': { 'quota-backend-bytes': QUOTA } };
    await readmeCluster(changes, () =>
      onEach(WITH_DISK, 'mkdir -p /var/lib/etcd && mount -t tmpfs -o size=1500m,mode=700 etcd /var/lib/etcd'),
    );
    await create(WEB);
    await webResponds();
    await waitUntilHealthy();
  });
  // the next scenario needs new hosts
  afterAll(() => (KEEP ? undefined : rig('down')));

  test.each([...INCIDENTS, ...REPORTED, WRONG_OWNER].map((each) => [each.title, each] as const))(
    'is repaired by the first advice of `status` if %s',
    async (_, incident) => {
      isHealthy = false;
      await playIncident(incident);
      isHealthy = true;
    },
  );
});
