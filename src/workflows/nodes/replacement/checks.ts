/**
 * The errors with which `nodes replace --user-data` (see prepare.ts) rejects a control-plane node that cannot be
 * replaced safely.
 */

import type { Cluster } from '../../../config/cluster.ts';
import { finishReplacementHint } from '../../../health/causes/machines.ts';
import { type Blocked, MIN_NODES_TO_REPLACE } from '../../../rollout/control-plane/replacement.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import type { ObservedReplacement } from '../../apply/control-plane/observe-replacement.ts';

export const LOST_QUORUM_HINT = `If etcd has lost its quorum, start the other machines. If they are lost too, ${suggest('bootstrap recover')} restores the cluster; it needs SSH`;

/** @throws BootstrapError `usage` for a node without an etcd member; `refused` if the other nodes can never be a quorum */
export function rejectUnsuitableNode({ controlPlaneNodes, etcd }: Cluster, node: string): void {
  if (etcd.kind !== 'local' || !controlPlaneNodes.some(({ name }) => name === node))
    throw new BootstrapError('usage', `${node} has no etcd member, so --user-data has nothing to prepare`, {
      hint: `use --no-apply instead. Then drain and delete the old machine, run \`kubectl delete node ${node.toLowerCase()}\`, create the new machine from ${suggest(`bootstrap user-data --node ${node}`)}, and run ${suggest('bootstrap apply --objects')}`,
    });
  if (controlPlaneNodes.length >= MIN_NODES_TO_REPLACE) return;

  const message = `etcd has no quorum without ${node}: --user-data needs at least ${MIN_NODES_TO_REPLACE} control-plane nodes`;
  throw new BootstrapError('refused', message, {
    hint: `run ${suggest('bootstrap etcd snapshot')} if the cluster still works. Then create the new machine with SSH access and without the user-data, and run ${suggest('bootstrap recover')}`,
  });
}

export function blockedError(
  { code, reasons }: Blocked,
  { own, recorded, reports }: ObservedReplacement,
): BootstrapError {
  const hints: Readonly<Record<Blocked['code'], string>> = {
    'no-quorum': `check that the API servers can connect to the kubelets, and that ${suggest('bootstrap apply --objects')} has run. ${LOST_QUORUM_HINT}`,
    'other-replacement': finishReplacementHint(recorded?.node ?? ''),
    'members-differ': `restore the other nodes in the cluster file, or replace them first. To add or remove nodes, run ${suggest('bootstrap apply')}, which needs SSH`,
    unsafe: `repair or replace the unhealthy node first, then run the same command again. If several machines are lost, ${suggest('bootstrap apply')} replaces them; it needs SSH`,
  };

  const lines = [`${own.node} cannot be replaced now: ${reasons.join('; ')}`];
  if (code === 'no-quorum')
    lines.push(...reports.filter(({ problem }) => problem).map(({ node, problem }) => `  ${node}: ${problem}`));
  return new BootstrapError('refused', lines.join('\n'), { hint: hints[code] });
}
