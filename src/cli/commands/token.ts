import { randomBytes } from 'node:crypto';
import type { ApiClient } from '../../clients/api-client.ts';
import { CLUSTER_INFO_PATH } from '../../render/check/cluster-rules.ts';
import { hidesClusterInfo } from '../../render/check/rules.ts';
import { authorityOf } from '../../render/credentials/kubeconfig.ts';
import { draftCluster } from '../../render/draft-node.ts';
import { caHashes, createToken, deleteToken, joinCommand, listTokens, workerGroupOf } from '../../rollout/token.ts';
import { beginApiChange, type ConnectedCluster, openApiSession } from '../../session/session.ts';
import { parseTime } from '../../session/time-option.ts';
import { suggest } from '../../util/advice.ts';
import type { CommonOptions, OptionsOf } from '../command-parts.ts';
import type { TOKEN_CREATE_OPTIONS } from '../definitions/nodes.ts';
import type { Io } from '../io.ts';
import { table } from '../output/format.ts';
import { withRun } from '../run.ts';
import { requireCompleteOutput } from '../streams.ts';
import { openCluster } from '../workspace.ts';

type TokenCreateOptions = OptionsOf<typeof TOKEN_CREATE_OPTIONS>;

/** `token create`: creates a bootstrap token and prints the `kubeadm join` command. */
export function tokenCreate(options: TokenCreateOptions): Promise<number> {
  return withClusterApi(options, async (api, opened, io) => {
    const { cluster, rendered } = opened;
    const settings = {
      ttl: parseTime('--ttl', options.ttl ?? '24h') / 1000,
      ...(options.description !== undefined && { description: options.description }),
      now: new Date(),
      random: randomBytes,
    };

    const withHistoryEntry = await beginApiChange(api, opened);
    const created = await withHistoryEntry(() => createToken(api, settings));
    const hashes = caHashes(authorityOf(rendered.identities, 'kubernetes').bundle);
    const command = joinCommand(cluster, created.token, hashes);
    const { id, token, expires } = created;

    if (cluster.loadBalancer.type === 'local')
      io.note(
        `note: use ${suggest('bootstrap nodes add')} for workers of this cluster: a worker that joins with a token gets no local load balancer, so Services do not work on it`,
      );
    if (draftCluster(cluster, opened.config.context, true).some(hidesClusterInfo))
      io.warn(
        `\`kubeadm join\` will fail, because kube-apiserver rejects anonymous requests for cluster-info. Add {path: ${CLUSTER_INFO_PATH}} to anonymous.conditions in your AuthenticationConfiguration, and run ${suggest('bootstrap apply')}. ${suggest('bootstrap nodes add')} and ${suggest('bootstrap user-data --workers')} need no anonymous access`,
      );
    requireCompleteOutput();
    io.exactResult({ id, token, expires, caCertHashes: hashes, command }, () => command);
    if (cluster.common.kubelet.serverCertificates)
      io.note(
        `when the worker has joined, run ${suggest('bootstrap apply')} to approve the serving certificate of its kubelet`,
      );
    return 0;
  });
}

/** `token list`: lists the bootstrap tokens without their secrets. */
export function tokenList(options: CommonOptions): Promise<number> {
  return withClusterApi(options, async (api, _opened, io) => {
    const tokens = await listTokens(api);

    const data = tokens.map(({ expires, ...token }) => ({ ...token, expires }));
    const rows = tokens.map(({ id, expires = 'never', usages, groups, description }) => [
      id,
      expires,
      usages.join(',') || '-',
      groups.join(',') || '-',
      description || '-',
    ]);
    io.result(data, () => table(['ID', 'EXPIRES', 'USAGES', 'GROUPS', 'DESCRIPTION'], rows));
    return 0;
  });
}

/** `token delete ID`: deletes a bootstrap token; accepts the full token too. */
export function tokenDelete(options: CommonOptions, token = ''): Promise<number> {
  return withClusterApi(options, async (api, opened, io) => {
    const withHistoryEntry = await beginApiChange(api, opened);
    const found = (await listTokens(api)).find(({ id }) => token.startsWith(id));
    // the history gets only the ID of the token, its first six characters, and not the secret
    const id = await withHistoryEntry(() => deleteToken(api, token), { command: `token delete ${token.slice(0, 6)}` });

    const workerGroup = found && workerGroupOf(found);
    const warning = workerGroup && revokedText(workerGroup);
    io.result({ deleted: id, ...(workerGroup && { workerGroup, warning }) }, () => `deleted the bootstrap token ${id}`);
    if (warning) io.warn(warning);
    return 0;
  });
}

const revokedText = (group: string): string =>
  `no more workers can join with the user-data of ${group}; those that have joined keep their access. For a new token, run ${suggest(`bootstrap user-data --workers ${group}`)} with your usual options, and update your launch template`;

type Work = (api: ApiClient, opened: ConnectedCluster, io: Io) => Promise<number>;

/** Connects to the API of the cluster. */
async function withClusterApi(options: CommonOptions, work: Work): Promise<number> {
  const { io, ...directory } = await openCluster(options, 'keep');
  return withRun(io, { command: 'bootstrap token' }, async (run) => {
    await using session = await openApiSession(run, directory);
    const { api } = session;
    return await work(api, session, io);
  });
}
