import { givenIdentity } from '../../../directory/keys/unlock.ts';
import { reasonsOf, type UnlistedNode } from '../../../health/checks/status/pools.ts';
import { reasonsText } from '../../../rules/pools.ts';
import { EXIT_STATUS } from '../../../util/errors.ts';
import { type ListedNode, listNodes, listNodesThroughApi } from '../../../workflows/nodes/list-nodes.ts';
import type { ReaderOptions } from '../../command-parts.ts';
import { table } from '../../output/format.ts';
import { poolLines } from '../../output/pool-text.ts';
import { withRun } from '../../run.ts';
import { unlock } from '../../unlock.ts';
import { openCluster } from '../../workspace.ts';

/** `nodes list`: compares the nodes in the cluster file, the API and etcd. */
export async function list(options: ReaderOptions): Promise<number> {
  const opened = await openCluster(options, 'keep');
  const { io, workspace, config } = opened;
  const { kubeconfig } = options;
  // with a kubeconfig, the keys are optional, so they are decrypted only if an age identity is given; no passphrase is asked for
  const unlockKeys = givenIdentity() ? () => unlock(io, workspace) : undefined;
  const found = await withRun(io, { command: 'bootstrap nodes list' }, (run) =>
    kubeconfig === undefined
      ? listNodes(run, { ...opened, fallsBackToApi: true })
      : listNodesThroughApi(run, { workspace, config, kubeconfig, unlockKeys }),
  );

  const { nodes, pools, silent: apiError, unchecked = [] } = found;
  if (apiError !== undefined) io.warn(`cannot connect to the API: ${apiError}`);

  const file = workspace.show(workspace.clusterFile);
  const data = nodes.map(({ name, node, api, etcd, unlisted }) => ({
    name,
    role: node?.role,
    addresses: node?.addresses ?? (api ? [api.address] : []),
    version: api?.version,
    state: api?.state,
    etcd,
    declared: node !== undefined,
    pool: unlisted?.pool,
    poolState: unlisted?.state.kind,
    reasons: unlisted ? reasonsOf(unlisted) : [],
  }));
  const rows = nodes.map((each) => row(each, file, apiError === undefined));
  io.result(data, () => [
    table(['NAME', 'ROLE', 'ADDRESS', 'ETCD', 'VERSION', 'STATE'], rows),
    ...(pools.length ? ['', ...poolLines(pools, io)] : []),
  ]);
  for (const text of unchecked) io.note(`not checked: ${text}`);
  return found.isUnreachable ? EXIT_STATUS.unreachable : 0;
}

/**
 * The cells for one node. `node` is its entry in the cluster file, and `api` its Node object. `unlisted` describes a Node that
 * the cluster file does not list, such as a worker of a pool.
 */
function row({ name, node, api, etcd, unlisted }: ListedNode, file: string, isApiUp: boolean): readonly string[] {
  const states = [api?.state ?? (isApiUp ? 'not in the API' : 'unknown')];
  if (!node) states.push(unlisted?.pool ? `pool ${unlisted.pool}` : `not in ${file}`);
  if (unlisted) states.push(settingsText(unlisted));

  return [
    name,
    node?.role ?? (unlisted?.pool ? 'worker' : '-'),
    node?.addresses.join(',') ?? (api?.address || '-'),
    etcd ?? '-',
    api?.version || '-',
    states.join(', '),
  ];
}

function settingsText({ state }: UnlistedNode): string {
  if (state.kind === 'outdated') return `outdated (${reasonsText(state.reasons)})`;
  return state.kind === 'current' ? 'current' : 'settings unknown';
}
