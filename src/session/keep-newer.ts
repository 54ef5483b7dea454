/**
 * Keeps a command from replacing certificates on the nodes with older ones from its cluster directory. `newer-certificates.ts`
 * finds them. A "leaf" is a certificate of a node, and an "authority" is a CA. A leaf has a `pair` (certificate and key) if the
 * node can keep it.
 */

import type { RenderDirectoryOptions, RenderedDirectory } from '../directory/cluster-directory.ts';
import type { Workspace } from '../directory/workspace.ts';
import type { Renewal } from '../pki/checks/assess.ts';
import { renderCluster } from '../render/render.ts';
import { suggest } from '../util/advice.ts';
import { BootstrapError } from '../util/errors.ts';
import { count, listed } from '../util/text.ts';
import { withDesiredFiles } from './connections.ts';
import {
  findNewerAuthorities,
  findNewerLeaves,
  type InstalledCertificates,
  type NewerAuthority,
  type NewerLeaf,
  withKept,
} from './newer-certificates.ts';
import type { Run } from './run.ts';
import type { ConnectedCluster, OpenRequest } from './session.ts';

type KeepRequest = Pick<OpenRequest, 'rendering' | 'onRendered' | 'chosen' | 'hasSavedPlan' | 'frozen'>;

/**
 * The same cluster, whose desired files keep the certificates that are newer on the nodes than in the cluster directory. Their keys stay
 * in memory. If a node cannot keep its newer certificate, it gets a new one rather than the older one.
 * @throws BootstrapError `refused` if that is needed for a saved plan
 */
export async function keepNewerCertificates(
  run: Pick<Run, 'warn'>,
  opened: ConnectedCluster,
  installed: InstalledCertificates,
  request: KeepRequest,
): Promise<ConnectedCluster> {
  const { workspace, config, connections } = opened;
  const { rendering = { dryRun: true }, chosen } = request;
  const issued = new Set<string>();

  // puts the newer certificates into one result of rendering; `known` has the options with which that was rendered
  const keepIn = async (first: RenderedDirectory, known: RenderDirectoryOptions): Promise<RenderedDirectory> => {
    for (const certificate of issuedIn(first)) issued.add(certificate);
    const authorities = findNewerAuthorities(first.identities, installed);
    // With `--frozen`, the command takes newer leaves from the nodes itself. Only one case is left to handle here: the directory
    // lacks the renewal of a CA, so its certificates end early, and the nodes keep those that last longer.
    if (request.frozen && !authorities.length) return first;

    const search = { ...rendering, installed, issued, authorities };
    const found = await findNewerLeaves(opened, first.identities, search);
    const leaves = request.frozen ? found.filter(({ lastsLonger, pair }) => lastsLonger && pair) : found;
    if (!leaves.length && !authorities.length) return first;

    // a certificate that the node has extended itself does not mean that the directory is behind, so it gets no warning
    const renewed = leaves.filter(({ isExtended }) => !isExtended);
    warnOnce(run, workspace, renewed, authorities);
    const toIssue = leaves.filter(({ node, pair, canBeIssued }) => !pair && canBeIssued && (chosen?.has(node) ?? true));
    const rendered = toIssue.length ? await reissue(first, toIssue, known) : first;

    const identities = withKept(rendered.identities, leaves, authorities);
    const { fileSets } = renderCluster(config.cluster, identities, config.context);
    return { ...rendered, identities, fileSets };
  };

  const reissue = async (first: RenderedDirectory, leaves: readonly NewerLeaf[], known: RenderDirectoryOptions) => {
    if (request.hasSavedPlan) throw savedPlanError(leaves);

    // a dry run has not stored the certificates that it issued for `first`, so it must issue them again
    const repeated = rendering.dryRun ? first.pki.map(({ path }) => path.replace(/^pki\/|\.crt$/g, '')) : [];
    const paths = new Set([...repeated, ...leaves.map(({ entry }) => entry.path)]);
    const renewal: Renewal = { paths, named: false, within: undefined, keepKeys: rendering.renewal?.keepKeys ?? false };

    const rendered = await opened.renderWith({ ...known, renewal });
    for (const certificate of issuedIn(rendered)) issued.add(certificate);
    request.onRendered?.({ ...rendered, warnings: [] });
    return rendering.dryRun ? rendered : { ...rendered, pki: [...first.pki, ...rendered.pki] };
  };

  const renderWith: ConnectedCluster['renderWith'] = async (known) => keepIn(await opened.renderWith(known), known);
  const rendered = await keepIn(opened.rendered, {});
  if (rendered === opened.rendered) return { ...opened, renderWith };
  return { ...opened, rendered, renderWith, connections: withDesiredFiles(connections, rendered.fileSets) };
}

/** The certificates of nodes that a run has issued, as PEM. */
function issuedIn({ pki, identities }: RenderedDirectory): readonly string[] {
  const paths = new Set(pki.map(({ path }) => path));
  return [...identities.nodes].flatMap(([node, pairs]) =>
    [...pairs].flatMap(([leaf, { certificate }]) => (paths.has(`pki/nodes/${node}/${leaf}.crt`) ? certificate : [])),
  );
}

/** Rotations and recoveries open the cluster several times. */
const warned = new WeakSet<Workspace>();

function warnOnce(
  { warn }: Pick<Run, 'warn'>,
  workspace: Workspace,
  leaves: readonly NewerLeaf[],
  authorities: readonly NewerAuthority[],
): void {
  if (warned.has(workspace)) return;
  warned.add(workspace);

  if (leaves.some(({ lastsLonger, pair }) => lastsLonger && pair))
    warn(
      'certificates in pki/ that end with an outdated CA certificate are not installed, even if you have just renewed them',
      'update that CA certificate, and renew them again',
    );

  const copy = 'copy pki/ from the directory that has renewed them';
  if (leaves.length) {
    const adviceIfLost = leaves.every(({ canBeIssued }) => canBeIssued)
      ? `${suggest('bootstrap certs renew --apply')} issues new ones`
      : `${suggest('bootstrap certs csr')} creates signing requests for new ones`;
    warn(
      `this cluster directory is behind: ${leavesText(leaves)}`,
      `${copy}. If it is lost, or was a job with ${suggest('bootstrap apply --frozen')}, ${adviceIfLost}`,
    );
  }

  for (const { node, name } of authorities)
    warn(
      `this cluster directory is behind: ${node} has a renewed certificate of the ${name} CA or its issuer, which is kept`,
      'copy pki/ from the directory that has renewed it. If it is lost, replace the older certificate in pki/ by that of the node',
    );
}

function leavesText(leaves: readonly NewerLeaf[]): string {
  const nodes = [...new Set(leaves.map(({ node }) => node))];
  const found = `${listed(nodes, 5)} ${nodes.length === 1 ? 'has' : 'have'} ${count(leaves.length, 'newer certificate')}`;
  const replaced = leaves.filter(({ pair }) => !pair).map(({ node, leaf }) => `${leaf} of ${node}`);
  if (!replaced.length) return `${found}, which ${leaves.length === 1 ? 'is' : 'are'} kept`;
  return `${found}. Only those that match the cluster file and are not due for renewal are kept, so not ${listed(replaced, 5)}`;
}

function savedPlanError(leaves: readonly NewerLeaf[]): BootstrapError {
  const paths = leaves.map(({ entry }) => `pki/${entry.path}.crt`);
  const message = `a saved plan cannot replace certificates of the nodes by older ones: ${listed(paths, 5)}`;
  const hint = `copy cluster.yaml and pki/ from the newer directory, or run ${suggest('bootstrap certs renew')}; then plan again`;
  return new BootstrapError('refused', message, { hint });
}
