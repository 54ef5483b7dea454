import type { Cluster } from '../../config/cluster.ts';
import type { CertificateInventory } from '../../health/certificates/inventory.ts';
import { type LiveInput, readCertificatesOn } from '../../health/certificates/live.ts';
import { readNodes } from '../../health/node-state.ts';
import { nodeThroughApi, servedThroughApi } from '../../health/through-api.ts';
import { withConnections } from '../../operation/connections.ts';
import type { Workspace } from '../../operation/load-cluster.ts';
import { type ReaderInput, withReader } from '../../operation/reader.ts';
import type { Run } from '../../operation/run.ts';
import type { Pki } from '../../pki/pki.ts';
import type { RenderContext } from '../../render/context.ts';
import { kubeletListeners } from '../../render/listeners.ts';
import { renderCluster } from '../../render/render.ts';
import { sha256 } from '../../util/sha256.ts';

interface LiveLook extends Pick<CertificateInventory, 'plans' | 'placement'> {
  readonly space: Workspace;
  readonly cluster: Cluster;
  readonly context: RenderContext;
  /** May be incomplete. */
  readonly identities: Pki;
  readonly nodes: readonly string[];
}

/** Reads the certificates on nodes. Nodes that cannot be checked are part of the result. */
export async function lookAtCertificates(run: Run, look: LiveLook): Promise<Pick<LiveInput, 'nodes' | 'digests'>> {
  const { space, cluster, context, identities, nodes: names } = look;
  const { bundles } = renderCluster(cluster, identities, context);
  const digests = new Map(
    bundles.map(({ node, files }) => [
      node,
      new Map(files.filter(({ path }) => path.endsWith('.conf')).map(({ path, content }) => [path, sha256(content)])),
    ]),
  );
  const rendered = { bundles, identities };
  const input = { space, cluster, rendered, machines: new Set(names) };
  const nodes = await withConnections(run, input, ({ controlPlane, workers, nodeClients, unreachable }) =>
    readNodes(names, { reached: [...controlPlane, ...workers], unreachable, signal: run.signal }, (node) =>
      readCertificatesOn(node, nodeClients.get(node.name), pathsOn(node.name, look)),
    ),
  );
  return { nodes, digests };
}

/** Checks certificates through the API only: those that kube-apiservers serve at the address in a kubeconfig. */
export function certificatesThroughApi(
  run: Run,
  input: ReaderInput,
  names: readonly string[],
): Promise<Pick<LiveInput, 'nodes' | 'digests'>> {
  return withReader(run, input, async ({ place, view, bundles }) => {
    const controlPlane = input.loaded.cluster.controlPlaneNodes.map(({ name }) => name);
    const shown = await servedThroughApi(place, controlPlane, run.signal);
    const nodes = bundles
      .filter(({ node }) => names.includes(node))
      .map((bundle) => ({
        ...nodeThroughApi(view, bundle),
        served: shown.flatMap(({ node, certificate }) =>
          node === bundle.node ? [{ server: 'kube-apiserver' as const, port: place.port, certificate }] : [],
        ),
      }));
    return { nodes, digests: new Map() };
  });
}

function pathsOn(name: string, { plans, placement }: LiveLook): Parameters<typeof readCertificatesOn>[2] {
  const places = [...(placement.get(name)?.values() ?? [])].flat();
  const plan = plans.find(({ input }) => input.node.name === name);
  const pathsOf = (some: typeof places) => [...new Set(some.map(({ path }) => path))];
  const listeners = plan?.kubelet ? kubeletListeners(plan.input, plan.kubelet.config, plan.kubelet.flags) : [];
  return {
    open: pathsOf(places.filter(({ sensitive }) => !sensitive)),
    secret: pathsOf(places.filter(({ path }) => path.endsWith('.conf'))),
    kubeletPort: listeners.find(({ field }) => field === 'port')?.port,
  };
}
