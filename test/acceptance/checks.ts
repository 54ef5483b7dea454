import type { Machine } from './readme.ts';
import type { Session } from './session.ts';

/** A pod on each node that calls the README's Service. */
export const CLIENTS = {
  apiVersion: 'apps/v1',
  kind: 'DaemonSet',
  metadata: { name: 'client' },
  spec: {
    selector: { matchLabels: { app: 'client' } },
    template: {
      metadata: { labels: { app: 'client' } },
      spec: {
        terminationGracePeriodSeconds: 1,
        containers: [{ name: 'client', image: 'busybox:1.37.0', command: ['sleep', '1000000'] }],
      },
    },
  },
};

/** Prints the files and processes of a cluster, whichever installer created it. */
const TRACES = `ls -d /etc/kubernetes/manifests/* /etc/kubernetes/*.conf /var/lib/kubelet/config.yaml /var/lib/etcd/member \\
  /var/lib/bootstrap/current /var/lib/rancher/*/agent /var/lib/k0s /var/snap/microk8s 2>/dev/null
command -v pidof >/dev/null || { echo 'pidof is not installed' >&2; exit 1; }
for name in etcd kube-apiserver kube-proxy; do ! pidof $name >/dev/null || echo "a running $name"; done`;

export function expectSame(what: string, actual: string, expected: string): void {
  if (actual !== expected) throw new Error(`${what} is ${actual || 'missing'}, expected ${expected}`);
}

/** What the machines and the API show, regardless of what `bootstrap` has reported. */
export function checksOf({ asRoot, bootstrap, kubectl, eventually }: Session, machines: readonly Machine[]) {
  const onEach = async (check: (machine: Machine) => Promise<unknown>) => {
    for (const machine of machines) await check(machine);
  };

  /** Calls the Service by its name from the client pod of a node. @returns the page, or the error of wget */
  async function callService({ name }: Machine): Promise<string> {
    const running = `--field-selector=spec.nodeName=${name},status.phase=Running`;
    const [pod] = (await kubectl(['get', 'pods', '-l', 'app=client', running, '-o', 'name'])).split('\n');
    if (!pod) throw new Error(`${name} runs no pod of the DaemonSet client`);
    return kubectl(['exec', pod, '--', 'sh', '-c', 'wget -q -T 5 -O - http://web 2>&1; :']);
  }

  const serviceResponds = () =>
    eventually('the Service responds to a pod on each node', () =>
      onEach(async (machine) => {
        const page = await callService(machine);
        if (!page.includes('Welcome to nginx')) throw new Error(`${machine.name}: ${page.split('\n')[0]}`);
      }),
    );

  return {
    onEach,
    callService,
    serviceResponds,

    noCluster: (problem: string) =>
      onEach(async (machine) => {
        const found = await asRoot(machine, TRACES);
        if (found) throw new Error(`${machine.host} ${problem}: ${found.split('\n').slice(0, 3).join(', ')}`);
      }),

    /** The version of the running process, not of a file or an object. */
    runs: (program: string, version: string) =>
      onEach(async (machine) => {
        const printed = await asRoot(machine, `pid=$(pidof -s ${program}) || exit 0; /proc/$pid/exe --version`);
        expectSame(`${program} on ${machine.name}`, printed.replace('Kubernetes ', ''), version);
      }),

    async healthy(): Promise<void> {
      await eventually('all nodes are ready and schedulable', () =>
        onEach(async ({ name }) => {
          const [, status = ''] = (await kubectl(['get', 'node', name, '--no-headers'])).split(/\s+/);
          expectSame(name, status, 'Ready');
        }),
      );
      await serviceResponds();
      await eventually('`bootstrap status` finds no problems', async () => {
        const problems = await problemsOf(bootstrap);
        const lines = problems.map(({ node, component, what }) => [node, component, what].filter(Boolean).join(': '));
        if (lines.length) throw new Error(lines.join('; '));
      });
    },
  };
}

export async function problemsOf(
  bootstrap: Session['bootstrap'],
): Promise<readonly { code: string; what: string; node?: string; component?: string }[]> {
  return JSON.parse(await bootstrap(['status', '-o', 'json'], { quiet: true, status: [0, 2] })).problems;
}
