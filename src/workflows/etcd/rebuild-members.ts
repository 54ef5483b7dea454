import { disarmWhere } from '../../clients/etcd-client.ts';
import { type Damage, type DamagedMembers, haveQuorumWithout } from '../../health/etcd-damage.ts';
import type { NodeClient } from '../../health/node-client.ts';
import type { ClusterDirectory } from '../../operation/cluster-directory.ts';
import type { Connections } from '../../operation/connections.ts';
import { NO_LOCKS, withChange } from '../../operation/open-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { outsiders } from '../../rollout/control-plane/members.ts';
import { survey } from '../../rollout/survey.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { damagedMembers } from './data-state.ts';
import { timeInName } from './snapshot.ts';

export interface RebuildRequest extends ClusterDirectory {
  /** Default: all control-plane nodes. */
  readonly only?: string;
  /** Nodes that must be reachable. */
  readonly needed: ReadonlySet<string>;
  readonly dryRun?: boolean | undefined;
  /** Shows the damage, and asks the user. @throws if the answer is no */
  readonly confirmDiscard: (damaged: DamagedMembers) => Promise<void>;
}

const REMOVED: Damage = { kind: 'removed', evidence: 'the quorum does not list it' };

/**
 * Stops damaged etcd members and moves their data aside, so that `apply` adds new members on the same machines. The caller must hold the
 * lock of the cluster directory.
 * @returns by node: where its data was moved
 * @throws BootstrapError `refused` if the other members have no quorum
 */
export function discardDamaged(run: Run, request: RebuildRequest): Promise<ReadonlyMap<string, string>> {
  const { space, loaded, only, needed, dryRun } = request;
  const nodes = loaded.cluster.controlPlaneNodes.map(({ name }) => name);
  return withChange(
    run,
    { space, loaded, needed, ...(dryRun && { locks: NO_LOCKS }) },
    async ({ connections }, { record }) => {
      const { controlPlane, observer } = connections;
      const look = async () => {
        const found = await survey({ controlPlane, nodes, hasOwnEtcd: true }, observer);
        const removed = outsiders(controlPlane, found).map((name) => [name, REMOVED] as const);
        const damaged = new Map([...(await damagedMembers(connections, found)), ...removed]);
        if (only === undefined ? damaged.size : damaged.has(only))
          rejectIfNeeded(damaged, found.view.etcd.members, only);
        return new Map([...damaged].filter(([name]) => name === (only ?? name)));
      };
      const planned = await run.step('checking the etcd data', look);
      if (planned.size) await request.confirmDiscard(planned);
      if (!planned.size || dryRun) return new Map();
      // the prompt may have waited for hours
      const damaged = new Map([...(await look())].filter(([name]) => planned.has(name)));
      return record(async () => {
        const { members } = (await observer.cluster()).etcd;
        for (const name of damaged.keys()) await observer.moveLeader(name);
        const kept = await discardMembers(run, connections, damaged);
        // the others accept writes again before the new members have joined
        const ids = members.flatMap(({ id, name, alarms }) => (alarms.length && damaged.has(name) ? id : []));
        if (ids.length)
          await observer.changeMembers((etcd) => disarmWhere(etcd, ({ memberId }) => ids.includes(memberId)));
        return kept;
      });
    },
  );
}

function rejectIfNeeded(
  damaged: DamagedMembers,
  members: Parameters<typeof haveQuorumWithout>[1],
  only: string | undefined,
) {
  const names = listed([...damaged.keys()]);
  if (!haveQuorumWithout(damaged, members))
    throw new BootstrapError(
      'refused',
      `the etcd data of ${names} is damaged, and the other members have no quorum; nothing was changed`,
      {
        hint:
          only === undefined
            ? '`bootstrap status` shows why the other members do not work'
            : '`bootstrap recover` uses the best undamaged member, or else a snapshot',
      },
    );
  // etcd accepts no new member while another one is down
  if (only !== undefined && damaged.size > 1)
    throw new BootstrapError('refused', `the etcd data of ${names} is damaged; nothing was changed`, {
      hint: '`bootstrap recover` rebuilds all of them',
    });
}

/** Stops these members and moves their data aside, without any check. @returns by node: where its data was moved */
export function discardMembers(
  run: Run,
  { controlPlane, nodeClients }: Pick<Connections, 'controlPlane' | 'nodeClients'>,
  damaged: DamagedMembers,
): Promise<ReadonlyMap<string, string>> {
  const time = timeInName(Date.now());
  const discard = async ({ name, node, agent }: (typeof controlPlane)[number]) => {
    const damage = damaged.get(name);
    const place = damage && (await agent.discardMember(node.etcd.dataDir, time, damage.kind));
    if (place === undefined) return [];
    await awaitStop(run, nodeClients.get(name));
    run.note(`its etcd data was moved to ${place}`, name);
    return [[name, place] as const];
  };
  return run.step(
    'moving the damaged data aside',
    async () => new Map((await Promise.all(controlPlane.map(discard))).flat()),
  );
}

const STOP_SECONDS = scaled(60);

/** The node waits only for pods whose cgroups it finds. While the member responds, it would be taken for one that works. */
async function awaitStop({ signal }: Run, client: NodeClient | undefined): Promise<void> {
  if (!client) return;
  const look = async () => checkResult((await client.etcd('answers')).status ? ['etcd still runs'] : []);
  const [pending] = await waitFor(look, { seconds: STOP_SECONDS, pauseMs: 200, signal });
  const hint = 'check that the kubelet is running there, then run the same command again';
  if (pending) throw new BootstrapError('failed', pending, { node: client.node, hint });
}
