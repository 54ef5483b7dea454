import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { bootstrap } from './bootstrap.ts';
import { edit, must, NAMES, NO_SHUTDOWN_DELAY, newHosts } from './cluster.ts';
import { kubectl, kubeJson } from './kube.ts';
import { needNetworkImages } from './network-images.ts';
import { HOME } from './places.ts';
import { inHost } from './rig.ts';
import { until } from './until.ts';

/** Creates a new cluster of three control-plane nodes with flannel. */
export async function flannelCluster(program = bootstrap): Promise<void> {
  needNetworkImages(['flannel', 'flannel-cni-plugin']);
  process.env['RIG_NO_CNI'] = '1';
  await newHosts().finally(() => delete process.env['RIG_NO_CNI']);
  edit({
    ...NO_SHUTDOWN_DELAY,
    'spec.networking': { plugin: 'flannel', podSubnet: '10.245.0.0/16', serviceSubnet: '10.32.0.0/16' },
  });
  must(await program('apply', '--yes'));
}

export async function createObjects(...items: readonly object[]): Promise<void> {
  const file = join(HOME, 'objects.json');
  writeFileSync(file, JSON.stringify({ apiVersion: 'v1', kind: 'List', items }));
  await kubectl('create', '-f', file, '--validate=false', '--request-timeout=60s');
}

const PAGE_BYTES = 100_000;

function probeObjects(name: string, replicas: number): readonly object[] {
  const labels = { probe: name };
  const metadata = { name, labels };
  const spread = { maxSkew: 1, topologyKey: 'kubernetes.io/hostname', whenUnsatisfiable: 'DoNotSchedule' };
  const pod = {
    tolerations: [{ key: 'node-role.kubernetes.io/control-plane' }],
    topologySpreadConstraints: [{ ...spread, labelSelector: { matchLabels: labels } }],
    terminationGracePeriodSeconds: 1,
    containers: [
      {
        name: 'web',
        image: 'nginx',
        imagePullPolicy: 'IfNotPresent',
        volumeMounts: [{ name: 'page', mountPath: '/usr/share/nginx/html' }],
      },
    ],
    volumes: [{ name: 'page', configMap: { name } }],
  };
  const template = { metadata: { labels }, spec: pod };
  return [
    { apiVersion: 'v1', kind: 'ConfigMap', metadata, data: { page: 'x'.repeat(PAGE_BYTES) } },
    { apiVersion: 'v1', kind: 'Service', metadata, spec: { selector: labels, ports: [{ port: 80 }] } },
    {
      apiVersion: 'apps/v1',
      kind: 'Deployment',
      metadata,
      spec: { replicas, selector: { matchLabels: labels }, template },
    },
  ];
}

/** Resolves the name of a Service at the address that the kubelet gives to pods, and fetches its page often enough to reach all pods. */
const FETCH = `
import re, socket, sys, urllib.request
name, address, size = sys.argv[1:]
server = re.search(r'clusterDNS:\\s*- "?([\\d.]+)', open('/var/lib/kubelet/config.yaml').read())[1]
labels = b''.join(bytes([len(label)]) + label.encode() for label in (name + '.default.svc.cluster.local').split('.'))
dns = socket.create_connection((server, 53), 2)
query = bytes([0, 1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0]) + labels + bytes([0, 0, 1, 0, 1])
dns.sendall(bytes([0, len(query)]) + query)
assert dns.recv(512).endswith(socket.inet_aton(address)), 'the name is not resolved'
for _ in range(15):
    assert len(urllib.request.urlopen('http://' + address + '/page', timeout=2).read()) == int(size)
`;

let probes = 0;

/**
 * Whether the cluster works, without any code of the product: rolls out a Deployment with a pod on each node, and fetches a large page
 * through its Service from each node.
 * @param inspect runs before the objects of the probe are deleted
 * @returns '' if it works, otherwise the error
 */
export async function probeCluster(inspect = async () => {}, nodes: readonly string[] = NAMES): Promise<string> {
  const name = `probe-${Date.now().toString(36)}-${probes++}`;
  try {
    await createObjects(...probeObjects(name, nodes.length));
    await kubectl('rollout', 'status', `deployment/${name}`, '--timeout=45s');
    const { clusterIP } = (await kubeJson('get', 'service', name)).spec;
    const command = `python3 - ${name} ${clusterIP} ${PAGE_BYTES} <<'END'${FETCH}END`;
    await until('each node fetches the page', () => Promise.all(nodes.map((node) => inHost(node, command))), 10);
    return '';
  } catch (error) {
    const { message } = ((error as Error).cause ?? error) as Error;
    return message.trim().split('\n').at(-1) ?? 'failed';
  } finally {
    await inspect();
    const options = ['-l', `probe=${name}`, '--wait=false', '--request-timeout=10s'];
    await kubectl('delete', 'deployment,service,configmap', ...options).catch(() => undefined);
  }
}
