import { suggest } from '../../util/advice.ts';
import { exportToKubeadm, lostWithKubeadm } from '../../workflows/kubeadm/export-kubeadm.ts';
import { awaitNewMachines } from '../new-machines.ts';
import { appliedData } from '../output/apply-text.ts';
import { reportDiagnostics, wrap } from '../output/format.ts';
import { type RolloutOptions, rolloutRequest, withRollout } from '../rollout/rollout-request.ts';
import { keyProgress, openCluster } from '../workspace.ts';

/** `export kubeadm`: prepares a cluster for kubeadm. */
export async function exportKubeadm(options: RolloutOptions): Promise<number> {
  const opened = await openCluster(options);
  const { io, config, cluster } = opened;
  reportDiagnostics(config.warnings, io);

  const lost = lostWithKubeadm(cluster);
  io.note(['kubeadm does not manage:', ...lost.flatMap((text) => wrap(text, io.columns, '  '))].join('\n'));

  await awaitNewMachines(opened, options);
  const request = { ...rolloutRequest(opened, options), onKey: keyProgress(io) };
  const applied = await withRollout(opened, 'bootstrap export kubeadm', false, (run) => exportToKubeadm(run, request));

  io.result({ ...appliedData(applied), lost }, () => [
    `${cluster.name} is ready for kubeadm ${cluster.version.text}`,
    `${suggest('bootstrap apply')} reverts this, until \`kubeadm upgrade\` or \`kubeadm certs renew\` has changed the cluster`,
  ]);
  return 0;
}
