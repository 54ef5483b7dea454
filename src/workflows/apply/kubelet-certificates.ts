import type { ApiClient } from '../../clients/api-client.ts';
import { openHttp } from '../../clients/https-client.ts';
import { ProbeError } from '../../clients/probe-error.ts';
import { type Cluster, nodeNames } from '../../config/cluster.ts';
import type { HostPort } from '../../kubernetes/addresses.ts';
import { lastFlag } from '../../kubernetes/command-line.ts';
import { nameOf } from '../../kubernetes/manifest.ts';
import { type Node, nodeAddresses, PATHS } from '../../kubernetes/objects.ts';
import type { Reach } from '../../machines/transport.ts';
import { anyApi, type Connections, withDesiredFiles } from '../../operation/connections.ts';
import type { CheckedCluster } from '../../operation/load-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { pkiInventory } from '../../pki/inventory.ts';
import type { Pki } from '../../pki/pki.ts';
import { authorityOf } from '../../render/kubeconfig.ts';
import { PORTS } from '../../render/layout.ts';
import { renderCluster } from '../../render/render.ts';
import { runsApiServer } from '../../rollout/changes/releases.ts';
import { type Running, runningOn, runningWith } from '../../rollout/changes/running.ts';
import { approve, type KubeletRequest, kubeletRequests, requestName } from '../../rollout/objects/kubelet-requests.ts';
import { planChanges } from '../../rollout/plan/has-changes.ts';
import type { ObjectChange } from '../../rollout/plan/types.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { inOrderOf } from '../../util/order.ts';
import { scaled, withSlowHint } from '../../util/timeouts.ts';
import { type CheckResult, checkResult, waitFor } from '../../util/wait.ts';
import type { DesiredState } from './endpoints.ts';
import { prePullPodImages } from './images.ts';
import { updateControlPlane } from './node-tasks.ts';
import { always, type PlannedTask, type Task, type TaskContext, type TaskInput } from './task.ts';

/** By node: why a kube-apiserver that verifies kubelet certificates could not connect to its kubelet. */
export type MissingServingCertificates = ReadonlyMap<string, string>;

/**
 * A kube-apiserver that verifies kubelet certificates cannot provide `kubectl logs` and `exec` for nodes without a certificate
 * from the cluster CA. So verification is left out of the rendered files until all nodes have one. If one kube-apiserver already
 * verifies them, all do.
 */
export async function withoutEarlyChecks(
  { cluster, context }: Pick<CheckedCluster, 'cluster' | 'context'>,
  resolved: DesiredState,
  signal: AbortSignal,
): Promise<DesiredState> {
  const { connections, rendered } = resolved;
  const { controlPlane } = connections;
  if (!cluster.checksKubelets || !controlPlane.some(({ fileSet }) => checksKubelets(runningWith(fileSet))))
    return resolved;
  const running = await Promise.all(controlPlane.map(({ agent }) => runningOn(agent)));
  if (!running.some(runsApiServer) || running.some(checksKubelets)) return resolved;
  const uncertified = await findMissingServingCertificates(connections, trustedIn(rendered.identities), signal);
  if (!uncertified.size) return resolved;
  const { fileSets } = renderCluster({ ...cluster, checksKubelets: false }, rendered.identities, context);
  return {
    ...resolved,
    rendered: { ...rendered, fileSets },
    connections: withDesiredFiles(connections, fileSets),
    unverified: { uncertified, later: resolved },
  };
}

const checksKubelets = ({ processes }: Running): boolean =>
  lastFlag(processes.get('kube-apiserver')?.flags ?? [], 'kubelet-certificate-authority') !== undefined;

const trustedIn = (pki: Pki): string => authorityOf(pki, 'kubernetes').bundle;

/** Nodes without a valid serving certificate, whether or not kube-apiservers already verify them; empty if they should not. */
export async function missingCertificates(
  { checksKubelets }: Cluster,
  connections: Connections,
  pki: Pki,
  signal: AbortSignal,
): Promise<MissingServingCertificates> {
  return checksKubelets ? findMissingServingCertificates(connections, trustedIn(pki), signal) : new Map();
}

/** @param ca PEM of the CA that must have issued the certificates */
export async function findMissingServingCertificates(
  connections: Connections,
  ca: string,
  signal: AbortSignal,
): Promise<MissingServingCertificates> {
  const api = await anyApi(connections);
  if (!api) return new Map(connections.controlPlane.map(({ name }) => [name, 'no apiserver responds']));
  const nodes = inOrderOf(connections.names, await api.list(PATHS.nodes.all, { signal }), nameOf);
  const found = await mapConcurrent(nodes, async (node) => {
    const place = kubeletPlace(node);
    let why: string | undefined = 'it has no address';
    for (const way of connections.waysTo(nameOf(node), place)) {
      const rejection = await tlsProblem(way, ca, place, signal);
      why = rejection?.seen;
      if (!rejection?.isAway) break;
    }
    return [nameOf(node), why] as const;
  });
  return new Map(found.flatMap(([node, why]) => (why === undefined ? [] : [[node, why] as const])));
}

/** The address that kube-apiservers use (--kubelet-preferred-address-types). */
function kubeletPlace(node: Node): HostPort {
  const [host = ''] = nodeAddresses(node, 'InternalIP', 'ExternalIP', 'Hostname');
  return { host, port: node.status?.daemonEndpoints?.kubeletEndpoint?.Port || PORTS.kubelet };
}

async function tlsProblem(way: () => Promise<Reach>, ca: string, { host }: HostPort, signal: AbortSignal) {
  try {
    const http = openHttp({ what: 'the kubelet', reach: await way(), tls: { server: { ca, identity: host } } });
    // any response is enough: this request is not authenticated
    await http.request({ method: 'GET', path: '/healthz', milliseconds: 5000, signal, fresh: true });
    return undefined;
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    const seen = withSlowHint(error.timedOut, error instanceof ProbeError ? error.seen : error.message);
    return { seen, isAway: error.code === 'unreachable' };
  }
}

/** Lets the API servers verify the certificates of kubelets, once all nodes have one. */
export const verifyKubelets: Task = (input) => {
  const { unverified } = input;
  if (!unverified) return undefined;
  const what =
    'kube-apiserver will restart again to verify kubelet certificates, once all nodes have one from the cluster CA';
  return {
    warnings: [`${what}; nodes without one: ${[...unverified.uncertified.keys()].join(', ')}`],
    when: always,
    run: async ({ run, plan, results, runMore }) => {
      const due = new Set([...results.revisions.keys(), ...results.approved]);
      const wait = () => awaitCertified(run, input, due);
      // without a confirmed change, the next plan shows that kube-apiservers can start to verify them
      results.uncertified = planChanges(plan)
        ? await run.step('checking the certificates of kubelets', wait)
        : unverified.uncertified;
      warnOfUncertified(run, results.uncertified);
      if (!results.uncertified.size) await runMore(unverified.later, [prePullPodImages, updateControlPlane]);
    },
  };
};

/** What to do about a node without a valid serving certificate. */
export const SERVING_CERTIFICATE_HINT =
  '`bootstrap apply` installs it, or approves the request of the kubelet. On a worker that has joined with kubeadm, first set `serverTLSBootstrap: true` in /var/lib/kubelet/config.yaml and restart the kubelet';

/** Warns about nodes that prevent the verification of kubelet certificates. */
export function warnOfUncertified({ warn }: Pick<Run, 'warn'>, uncertified: MissingServingCertificates): void {
  const nodes = [...uncertified].map(([node, why]) => `${node}: ${why}`);
  if (!nodes.length) return;
  const what = 'kube-apiserver does not verify kubelet certificates yet, because not all nodes have one';
  warn(`${what}; ${nodes.join('; ')}`, SERVING_CERTIFICATE_HINT);
}

/** The serving certificates that kubelets have requested. Workers with `serverTLSBootstrap` do so regardless of the cluster file. */
export async function awaitedCertificates(
  api: ApiClient,
  cluster: Cluster,
  pki: Pki,
): Promise<readonly KubeletRequest[]> {
  return inOrderOf(
    nodeNames(cluster),
    await kubeletRequests(api, pkiInventory(cluster, pki.endpoints)),
    ({ node }) => node,
  );
}

/** Approves the serving certificates that kubelets request, without showing them in the plan. */
export function approveRenewals(input: TaskInput): PlannedTask | undefined {
  const { cluster } = input.loaded;
  if (!input.connections.controlPlane.length) return undefined;
  return {
    step: 'approving certificates of kubelets',
    when: ({ objects = [] }) => cluster.common.kubelet.serverCertificates || objects.some((each) => each.isApproval),
    run: (context) => approveCertificates(context, input),
  };
}

/** Like `approveRenewals`, and the plan shows the requests that exist already. */
export const approveKubelets: Task = async (input) => {
  const { api, loaded, rendered } = input;
  const requests = api ? await awaitedCertificates(api, loaded.cluster, rendered.identities) : [];
  const objects = requests
    .filter(({ problem }) => problem === undefined)
    .map(
      (each): ObjectChange => ({
        kind: 'change',
        object: requestName(each),
        ref: { kind: 'CertificateSigningRequest', name: nameOf(each.object) },
        fields: ['status.conditions'],
        isApproval: true,
      }),
    );
  return { ...approveRenewals(input), objects };
};

/** Approves valid certificate requests of kubelets and warns about the others. */
async function approveCertificates({ run, results }: TaskContext, { loaded, connections, rendered }: TaskInput) {
  const { onEvent, signal, warn } = run;
  const api = await anyApi(connections);
  if (!api) return;
  const requests = await awaitedCertificates(api, loaded.cluster, rendered.identities);
  const approved = requests.filter(({ problem }) => problem === undefined);
  for (const request of approved) {
    await approve(api, request, { signal });
    onEvent({ kind: 'object', object: requestName(request), what: 'approved' });
  }
  for (const { user, object, problem } of requests)
    if (problem !== undefined)
      warn(
        `CertificateSigningRequest ${nameOf(object)} of ${user} is not approved: ${problem}`,
        `\`kubectl describe csr ${nameOf(object)}\` shows it; \`kubectl certificate approve\` or \`deny\` decides`,
      );
  results.objects.push(...approved.map(requestName));
  results.approved.push(...approved.map(({ node }) => node));
}

/** Timeout in seconds for a kubelet to serve a new certificate. */
const SHOWN_SECONDS = scaled(30);

/** @param due nodes that have just received a certificate, or are about to. @returns nodes without one */
async function awaitCertified(
  { signal, waiting }: Run,
  { connections, rendered }: TaskInput,
  due: ReadonlySet<string>,
) {
  let left: MissingServingCertificates = new Map();
  const look = async (): Promise<CheckResult> => {
    left = await findMissingServingCertificates(connections, trustedIn(rendered.identities), signal);
    const pending = [...left].map(([node, why]) => `${node}: ${why}`);
    return [...left.keys()].every((node) => due.has(node)) ? checkResult(pending) : { kind: 'failed', pending };
  };
  await waitFor(look, { seconds: SHOWN_SECONDS, signal, onPending: ([first = '']) => waiting(first) });
  return left;
}
