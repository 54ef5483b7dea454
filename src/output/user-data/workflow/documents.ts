import { allNodes } from '../../../config/cluster.ts';
import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import { desiredPools } from '../../../directory/pools.ts';
import { readJournal } from '../../../pki/rotation/overlay.ts';
import { openPlainStore } from '../../../pki/store.ts';
import type { CreatedToken } from '../../../rollout/token.ts';
import { poolLabels } from '../../../rules/pools.ts';
import { BootstrapError, type Diagnostic, warning } from '../../../util/errors.ts';
import { TooLarge, userDataOf } from '../fit.ts';
import { PROVIDERS } from '../providers.ts';
import { readInstallScripts } from '../scripts.ts';
import { bucketOf, type RenderedNode, type UserData, type UserDataInput } from '../user-data.ts';
import { withLabels, withToken } from '../worker-group.ts';
import type { UserDataRequest } from './request.ts';
import { findOversizedReplacement } from './room.ts';

/** The step of `user-data` that builds a document for each chosen node, and checks its size. */

interface Documents {
  readonly made: readonly UserData[];
  readonly warnings: readonly Diagnostic[];
}

interface Situation {
  /** The bootstrap token of the pool, if this run is for one. */
  readonly token: CreatedToken | undefined;
  /** Whether machines may have been created from the cluster directory before this run. */
  readonly hasMachines: boolean;
}

/**
 * The user-data of the chosen nodes.
 * @throws BootstrapError if it is too large for the provider; for a new cluster, also if that of a replacement would be
 */
export async function documentsOf(
  source: RenderedCluster,
  request: UserDataRequest,
  { token, hasMachines }: Situation,
): Promise<Documents> {
  const { workspace, config, rendered } = source;
  const { cluster, context } = config;
  const scripts = readInstallScripts(workspace.packageDir);
  const input = { cluster, scripts, settings: { ...request.settings, generations: rendered.trust.generations } };

  const chosen = allNodes(cluster).flatMap((node) => {
    const fileSet = request.nodes.has(node.name) && rendered.fileSets.find((each) => each.node === node.name);
    return fileSet ? { node, fileSet } : [];
  });
  const controlPlane = chosen.filter(({ node }) => node.role === 'control-plane');
  const first = await controlPlaneDocuments(source, request, input, controlPlane, hasMachines);

  const made = [...first.made];
  for (const { node, fileSet } of chosen) {
    if (node.role === 'control-plane') continue;
    // only the workers of a pool have a token. They also get labels that record their settings
    const pool = token && (await desiredPools({ workspace, config }, rendered.identities, [node.name])).get(node.name);
    const labelled = pool ? withLabels(fileSet, poolLabels(pool), context) : fileSet;
    const worker = { node, fileSet: token ? withToken(labelled, token.token) : fileSet };
    made.push(...(await userDataOf(input, [worker])));
  }
  rejectUnusableText(made, request);
  return { made, warnings: first.warnings };
}

/** The user-data of a replacement machine is larger by far less than this, so documents with this much headroom need no check. */
const AMPLE_BYTES = 4096;

async function controlPlaneDocuments(
  source: RenderedCluster,
  { settings, dryRun }: UserDataRequest,
  input: UserDataInput,
  nodes: readonly RenderedNode[],
  hasMachines: boolean,
): Promise<Documents> {
  const { workspace, config, rendered } = source;
  const isRotating = readJournal(openPlainStore(workspace.dir)) !== undefined;
  let made: readonly UserData[];
  try {
    made = await userDataOf(input, nodes);
  } catch (error) {
    if (!(error instanceof TooLarge && dryRun && isRotating)) throw error;
    // during a CA rotation, the nodes trust two sets of keys, which makes user-data larger. Terraform runs this dry run for each
    // plan, so an error would also block the plan that replaces the workers of a pool for the rotation
    const message = `no control-plane machine can be created while the nodes trust two sets of keys: ${error.message}`;
    return { made: error.smallest, warnings: [warning(message, error.hint)] };
  }

  // the rest checks that a machine could later replace one of these nodes (room.ts). That needs at least three etcd members,
  // and is not checked while a rotation or a replacement is in progress
  const { limit = Number.POSITIVE_INFINITY } = PROVIDERS[settings.provider];
  const { etcd, controlPlaneNodes } = config.cluster;
  const hasReplacements = etcd.kind === 'local' && controlPlaneNodes.length >= 3;
  if (!hasReplacements || isRotating || rendered.identities.replacement) return { made, warnings: [] };

  const tight = made.filter(({ document }) => document.counted > limit - AMPLE_BYTES).map(({ node }) => node);
  const oversized = await findOversizedReplacement(source, tight, settings, true);
  if (!oversized) return { made, warnings: [] };

  const message = `the user-data fits, but that of a replacement machine would not: ${oversized.message}`;
  if (hasMachines) return { made, warnings: [warning(message, oversized.hint)] };
  throw new BootstrapError(oversized.code, message, { hint: oversized.hint ?? '' });
}

/** Rejects `--readable` text that cannot boot a machine, if it would go to the default folder: users start machines from there. */
function rejectUnusableText(made: readonly UserData[], { settings, isNamed, output }: UserDataRequest): void {
  const text = made.find(({ isOnlyForReading }) => isOnlyForReading);
  if (!text || isNamed || output === 'stdout') return;

  const { title, limit } = PROVIDERS[settings.provider];
  const problem = bucketOf(settings)
    ? 'would contain the keys that belong in the bucket'
    : `needs ${text.document.counted} bytes, but the limit of ${title} is ${limit}`;
  throw new BootstrapError('usage', `--readable: ${text.node} ${problem}`, {
    hint: 'to read what the machines install, add --out review; to start them, remove --readable',
  });
}
