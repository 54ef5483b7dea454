import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { bootstrap } from './bootstrap.ts';
import { edit, must, NAMES, NO_SHUTDOWN_DELAY, NODE_ADDRESSES, newHosts } from './cluster.ts';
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

let files = 0;

export async function createObjects(...items: readonly object[]): Promise<void> {
  const file = join(HOME, `objects-${files++}.json`);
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
        image: 'busybox:1.37.0',
        command: ['sh', '-c', `echo ${name}; exec httpd -f -p 8080 -h /www -r ${name}`],
        volumeMounts: [{ name: 'page', mountPath: '/www' }],
      },
    ],
    volumes: [{ name: 'page', configMap: { name } }],
  };
  const template = { metadata: { labels }, spec: pod };
  return [
    { apiVersion: 'v1', kind: 'ConfigMap', metadata, data: { page: 'x'.repeat(PAGE_BYTES) } },
    {
      apiVersion: 'v1',
      kind: 'Service',
      metadata,
      spec: { selector: labels, ports: [{ port: 80, targetPort: 8080 }] },
    },
    {
      apiVersion: 'apps/v1',
      kind: 'Deployment',
      metadata,
      spec: { replicas, selector: { matchLabels: labels }, template },
    },
  ];
}

/**
 * Runs on a node, and enters the network of its pod, with the pod's resolv.conf and token. The node and the pod fetch the page often
 * enough to reach pods on other nodes.
 */
const CHECK_POD = `
import os, socket, ssl, subprocess, sys
from urllib.request import Request, urlopen
name, address, size = sys.argv[1:]
def run(*argv): return subprocess.check_output(argv, text=True).strip()
def fetch():
    for _ in range(15): assert len(urlopen('http://' + address + '/page', timeout=2).read()) == int(size)
try:
    step = 'the new pod'
    pod = '/proc/' + run('pgrep', '-of', '^httpd .* ' + name + '$')
    step = 'the Service, from the node'
    fetch()
    step = 'the Service, from the pod'
    os.setns(os.open(pod + '/ns/net', os.O_RDONLY))
    fetch()
    step = 'DNS'
    env = dict(each.split('=', 1) for each in open(pod + '/environ').read().split(chr(0)) if each)
    name.encode('idna')  # loads the codec, which the pod's file system lacks
    os.chroot(pod + '/root')
    run('timeout', '4', 'wget', '-qO/dev/null', 'http://' + name + '/page')
    step = 'the service account token'
    account = '/var/run/secrets/kubernetes.io/serviceaccount/'
    headers = {'Authorization': 'Bearer ' + open(account + 'token').read()}
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(account + 'ca.crt')
    urlopen(Request('https://' + env['KUBERNETES_SERVICE_HOST'] + '/api', headers=headers), timeout=4, context=context)
except Exception as error:
    sys.exit(f'{socket.gethostname()}: {step}: {error!r}')
`;

/** Reads the logs of all pods through each API server, because the endpoint may lead to only one of them. */
async function readLogs(name: string, nodes: readonly string[]): Promise<true> {
  for (const node of NAMES.filter((each) => nodes.includes(each))) {
    const server = `--server=https://${NODE_ADDRESSES[node]}:6443`;
    const logs = await kubectl('logs', '-l', `probe=${name}`, server, '--request-timeout=10s');
    if (logs !== `${name}\n`.repeat(nodes.length)) throw new Error(`${node}: unexpected logs: ${JSON.stringify(logs)}`);
  }
  return true;
}

let probes = 0;

/**
 * Whether the cluster works, without any code of the product. Through the endpoint, it rolls out a Deployment with a pod on each node.
 * Each pod must resolve the new Service, fetch a large page from it, and have a valid token and a readable log.
 * @param inspect runs before the objects of the probe are deleted
 * @returns '' if it works, otherwise the error
 */
export async function probeCluster(inspect = async () => {}, nodes: readonly string[] = NAMES): Promise<string> {
  const name = `probe-${Date.now().toString(36)}-${probes++}`;
  try {
    await createObjects(...probeObjects(name, nodes.length));
    await kubectl('rollout', 'status', `deployment/${name}`, '--timeout=90s');
    const { clusterIP } = (await kubeJson('get', 'service', name)).spec;
    const command = `python3 - ${name} ${clusterIP} ${PAGE_BYTES} <<'END'${CHECK_POD}END`;
    await until('the pod of each node works', () => Promise.all(nodes.map((node) => inHost(node, command))), 30);
    await until('the logs can be read', () => readLogs(name, nodes), 10);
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
