import { EXIT_STATUS } from '../../../util/errors.ts';
import { type ListedNode, listNodes } from '../../../workflows/nodes/list-nodes.ts';
import type { CommonOptions } from '../../command-parts.ts';
import { table } from '../../output/format.ts';
import { withRun } from '../../run.ts';
import { openCluster } from '../../workspace.ts';

/** `nodes list`: compares the nodes in the cluster file, the API and etcd. */
export async function list(options: CommonOptions): Promise<number> {
  const opened = await openCluster(options, 'keep');
  const { io, space } = opened;
  const {
    nodes,
    silent: apiError,
    isUnreachable,
  } = await withRun(io, { command: 'bootstrap nodes list' }, (run) =>
    listNodes(run, { ...opened, fallsBackToApi: true }),
  );
  if (apiError !== undefined) io.warn(`cannot connect to the API: ${apiError}`);

  const file = space.show(space.clusterFile);
  const data = nodes.map(({ name, node, api, etcd }) => ({
    name,
    role: node?.role,
    addresses: node?.addresses ?? (api ? [api.address] : []),
    version: api?.version,
    state: api?.state,
    etcd,
    declared: node !== undefined,
  }));
  const rows = nodes.map((each) => row(each, file, apiError === undefined));
  io.result(data, () => table(['NAME', 'ROLE', 'ADDRESS', 'ETCD', 'VERSION', 'STATE'], rows));
  return isUnreachable ? EXIT_STATUS.unreachable : 0;
}

function row({ name, node, api, etcd }: ListedNode, file: string, isApiAvailable: boolean): readonly string[] {
  const state = api?.state ?? (isApiAvailable ? 'not in the API' : 'unknown');
  return [
    name,
    node?.role ?? '-',
    node?.addresses.join(',') ?? (api?.address || '-'),
    etcd ?? '-',
    api?.version || '-',
    node ? state : `${state}, not in ${file}`,
  ];
}
