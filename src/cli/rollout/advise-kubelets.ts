import { releaseOf } from '../../kubernetes/versions/version.ts';
import { suggest, suggestLine } from '../../util/advice.ts';
import { count, listed } from '../../util/text.ts';
import { listNodes } from '../../workflows/nodes/list-nodes.ts';
import { withRun } from '../run.ts';
import type { OpenedCluster } from '../workspace.ts';

/** If spec.packages is not set, shows how to upgrade kubelets that are older than the control plane. */
export async function adviseKubelets({ io, workspace, config, cluster }: OpenedCluster): Promise<void> {
  const { packages, upgradedFrom, version } = cluster;
  // with `spec.packages`, bootstrap upgrades the kubelets itself; the advice also waits until the upgrade is finished
  if (packages || upgradedFrom) return;

  const { nodes, silent } = await withRun(io, { command: 'bootstrap upgrade' }, (run) =>
    listNodes(run, { workspace, config }),
  );
  // `silent` is the reason why the API did not respond
  if (silent !== undefined)
    io.warn(
      `the versions of the kubelets are unknown: ${silent}; run ${suggest('bootstrap nodes list')} when the API is available`,
    );

  // workers of pools are left out, because the result of the command already explains how to replace them
  const behind = nodes.filter(({ api, unlisted }) => {
    const kubelet = releaseOf(api?.version ?? '');
    return !unlisted?.pool && kubelet && kubelet.minor < version.minor;
  });
  if (!behind.length) return;
  const names = listed(behind.map(({ name }) => name));
  io.note(
    `${count(behind.length, 'kubelet')} with an older minor version: ${names}. They keep working. Upgrade them yourself, one node at a time (or set spec.packages):
  ${suggestLine(`bootstrap nodes drain NODE${io.clusterFlags}`)}
  on NODE: apt-get install --allow-change-held-packages 'kubelet=${version.text.slice(1)}-*' && systemctl restart kubelet
  ${suggestLine(`bootstrap nodes uncordon NODE${io.clusterFlags}`)}`,
  );
}
