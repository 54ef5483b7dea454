import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { kubectl, kubeJson } from './kube.ts';
import { HOME, VERSION } from './places.ts';
import { inHost, type Ran, tryRig } from './rig.ts';
import { until } from './until.ts';

const NAME = 'inside';

/**
 * A workload that uses the API like any controller, with the token and the CA of its pod. It renews a Lease every two seconds, and exits
 * if it cannot renew it for ten seconds. It is a kube-controller-manager almost without controllers, because the rig has no other
 * suitable image. It connects to the control-plane endpoint, because the rig has no kube-proxy.
 */
const DEPLOYMENT = {
  apiVersion: 'apps/v1',
  kind: 'Deployment',
  metadata: { name: NAME, namespace: 'default' },
  spec: {
    selector: { matchLabels: { app: NAME } },
    template: {
      metadata: { labels: { app: NAME } },
      spec: {
        serviceAccountName: NAME,
        tolerations: [{ key: 'node-role.kubernetes.io/control-plane', operator: 'Exists' }],
        terminationGracePeriodSeconds: 2,
        containers: [
          {
            name: NAME,
            image: `registry.k8s.io/kube-controller-manager:${VERSION}`,
            imagePullPolicy: 'IfNotPresent',
            command: [
              'kube-controller-manager',
              '--controllers=ttl-after-finished-controller',
              '--leader-elect-resource-namespace=default',
              `--leader-elect-resource-name=${NAME}`,
              '--authentication-skip-lookup=true',
            ],
            env: [
              { name: 'KUBERNETES_SERVICE_HOST', value: '10.99.0.10' },
              { name: 'KUBERNETES_SERVICE_PORT', value: '6443' },
            ],
          },
        ],
      },
    },
  },
};

/** Starts the workload, optionally on a given node, and waits until it renews its Lease. */
export async function startClientPod(node?: string): Promise<void> {
  const file = join(HOME, 'inside.json');
  const deployment = structuredClone(DEPLOYMENT);
  if (node) Object.assign(deployment.spec.template.spec, { nodeSelector: { 'kubernetes.io/hostname': node } });
  writeFileSync(file, JSON.stringify(deployment));
  await kubectl('create', 'serviceaccount', NAME);
  await kubectl(
    ...['create', 'clusterrolebinding', NAME, '--clusterrole=cluster-admin', `--serviceaccount=default:${NAME}`],
  );
  await kubectl('apply', '-f', file);
  await kubectl('rollout', 'status', `deployment/${NAME}`, '--timeout=180s');
  await waitForLease();
}

export async function removeClientPod(): Promise<void> {
  for (const what of [`deployment/${NAME}`, `clusterrolebinding/${NAME}`, `serviceaccount/${NAME}`, `lease/${NAME}`])
    await kubectl('delete', what, '--ignore-not-found', '--wait=false').catch(() => undefined);
}

/** Waits until the pod has renewed its Lease twice. A new pod first waits until the Lease of the old one expires. */
export async function waitForLease(): Promise<void> {
  const renewed = async (): Promise<string> => (await kubeJson('get', 'lease', NAME)).spec.renewTime;
  const before = await until(`${NAME} has its Lease`, renewed);
  const next = await until(`${NAME} renews its Lease`, async () => {
    const now = await renewed();
    return now === before ? undefined : now;
  });
  await until(`${NAME} renews its Lease again`, async () => ((await renewed()) === next ? undefined : true), 30);
}

/** Returns the running pod with its node and number of restarts. */
export async function clientPod(): Promise<{
  readonly uid: string;
  readonly node: string;
  readonly restarts: number;
}> {
  const { items } = await kubeJson('get', 'pods', '-n', 'default', '-l', `app=${NAME}`);
  const [pod] = items.filter(
    ({ metadata, status }: { metadata: { deletionTimestamp?: string }; status: { phase: string } }) =>
      !metadata.deletionTimestamp && status.phase === 'Running',
  );
  if (!pod) throw new Error(`${NAME} has no running pod`);
  const { metadata, spec, status } = pod;
  return { uid: metadata.uid, node: spec.nodeName, restarts: status.containerStatuses[0].restartCount };
}

/** Sends a request to the API with the token and the CA from the files in the pod. */
export async function requestAsClientPod(): Promise<Ran> {
  const { uid, node } = await clientPod();
  const dir = `/var/lib/kubelet/pods/${uid}/volumes/kubernetes.io~projected`;
  const files = (await inHost(node, `ls -d ${dir}/kube-api-access-*`)).trim();
  const header = `"Authorization: Bearer $(cat ${files}/token)"`;
  const url = 'https://10.99.0.10:6443/api/v1/namespaces/default';
  return tryRig(
    ...[
      'exec',
      node,
      'sh',
      '-c',
      `curl -sS --max-time 10 -w '%{http_code}' --cacert ${files}/ca.crt -H ${header} -o /dev/null ${url}`,
    ],
  );
}
