import type { Run } from '../../../session/run.ts';
import { type EtcdUse, type OpenedEtcd, openEtcdSession } from '../../../workflows/etcd/open-etcd.ts';
import type { CommonOptions } from '../../command-parts.ts';
import { awaitNewMachines, type SshOptions } from '../../new-machines.ts';
import { withRun } from '../../run.ts';
import { type OpenedCluster, openCluster } from '../../workspace.ts';

/**
 * Connects to the etcd of the cluster, runs `work`, and disconnects.
 * @param command the name of the command without `bootstrap`, such as `etcd defrag`
 */
export async function onEtcd<T>(
  options: CommonOptions & SshOptions,
  command: string,
  use: EtcdUse,
  work: (run: Run, etcd: OpenedEtcd, opened: OpenedCluster) => Promise<T>,
): Promise<T> {
  const opened = await openCluster(options, 'keep');
  const nodes = opened.cluster.controlPlaneNodes.map(({ name }) => name);
  await awaitNewMachines(opened, options, nodes);

  return withRun(opened.io, { command: `bootstrap ${command}` }, async (run) => {
    await using etcd = await openEtcdSession(run, { ...opened, ...use });
    const carryOut = () => work(run, etcd, opened);
    // for a change, `record` also writes the command to the cluster's history
    return await (etcd.record ? etcd.record(carryOut) : carryOut());
  });
}
