import type { Run } from '../../../session/run.ts';
import { type EtcdUse, type OpenedEtcd, withEtcd } from '../../../workflows/etcd/open-etcd.ts';
import type { CommonOptions } from '../../command-parts.ts';
import { awaitNewMachines, type SshOptions } from '../../new-machines.ts';
import { withRun } from '../../run.ts';
import { type OpenedCluster, openCluster } from '../../workspace.ts';

/** Connects to the etcd of the cluster. */
export async function onEtcd<T>(
  options: CommonOptions & SshOptions,
  command: string,
  use: EtcdUse,
  work: (run: Run, etcd: OpenedEtcd, opened: OpenedCluster) => Promise<T>,
): Promise<T> {
  const opened = await openCluster(options, 'keep');
  const nodes = opened.cluster.controlPlaneNodes.map(({ name }) => name);
  await awaitNewMachines(opened, options, nodes);

  return withRun(opened.io, { command: `bootstrap ${command}` }, (run) =>
    withEtcd(run, { ...opened, ...use }, (etcd) => work(run, etcd, opened)),
  );
}
