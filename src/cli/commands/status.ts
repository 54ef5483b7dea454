import type { RenderedDirectory } from '../../directory/cluster-directory.ts';
import { givenIdentity } from '../../directory/keys/unlock.ts';
import { loadChecked } from '../../directory/load/check-cluster.ts';
import { mayHaveMachines } from '../../directory/records/endpoints.ts';
import { selectNodes } from '../../directory/select-nodes.ts';
import { problemsData } from '../../health/causes/diagnose.ts';
import { poolData, reasonsOf, type UnlistedNode } from '../../health/checks/status/pools.ts';
import type { NodeStatus, Status } from '../../health/checks/status/status.ts';
import { statusOf } from '../../health/checks/status/status-of.ts';
import { endpointData } from '../../health/endpoints/report.ts';
import type { OpenRequest } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { EXIT_STATUS } from '../../util/errors.ts';
import { observeCluster, observeThroughApi } from '../../workflows/status/observe-cluster.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { STATUS_OPTIONS } from '../definitions/operate.ts';
import { type Data, pick } from '../io.ts';
import { reportDiagnostics } from '../output/format.ts';
import { metricsText } from '../output/status-metrics.ts';
import { isUnknown, statusText } from '../output/status-text.ts';
import { withRun } from '../run.ts';
import { unlock } from '../unlock.ts';
import { openCluster } from '../workspace.ts';

/** `status`: shows the state of the nodes and their problems. Returns 2 if there are any. */
export async function status(options: OptionsOf<typeof STATUS_OPTIONS>): Promise<number> {
  const { io, workspace, config, cluster } = await openCluster(options, 'keep');
  const { chosen, machines } = selectNodes(cluster, options.node);
  const { kubeconfig } = options;
  const onRendered = ({ warnings }: Pick<RenderedDirectory, 'warnings'>) =>
    reportDiagnostics([...config.warnings, ...warnings], io);
  // with a kubeconfig, the workflow does not call `onRendered`, so the warnings of the cluster file are reported here
  if (kubeconfig !== undefined) onRendered({ warnings: [] });

  // with a kubeconfig, the keys are optional, so they are decrypted only if an age identity is given; no passphrase is asked for
  const unlockKeys = givenIdentity() ? () => unlock(io, workspace) : undefined;
  const observed = await withRun(io, { command: 'bootstrap status' }, async (run) => {
    const observe = (request: Pick<OpenRequest, 'config' | 'onRendered'>) =>
      kubeconfig === undefined
        ? observeCluster(run, { ...request, workspace, chosen, machines })
        : observeThroughApi(run, { config: request.config, workspace, chosen, kubeconfig, unlockKeys });
    const first = await observe({ config, onRendered });
    if (!first.upgradedFrom || cluster.upgradedFrom || cluster.isUpgradeFinished) return first;

    // The nodes are in an unfinished upgrade, in which they emulate the previous Kubernetes version, but the cluster file does
    // not record that. `apply` would keep the emulation, so observe again, and compare the nodes with files that have it too.
    const set = [...(options.set ?? []), `spec.upgrade.from=${first.upgradedFrom}`];
    const emulating = await loadChecked(workspace, { ...options, set }, undefined, 'keep').catch(() => undefined);
    return emulating ? observe({ config: emulating }) : first;
  });

  io.progress('');
  const now = Date.now();
  const found = statusOf(observed, observed.fileSets, now);
  io.result(statusData(found), () =>
    options.output === 'prometheus' ? metricsText(found, now) : statusText(found, io),
  );
  if (isUnknown(found) && !mayHaveMachines(workspace))
    io.note(
      `Nothing was applied from this directory yet. ${suggest('bootstrap apply')} installs the cluster over SSH.`,
    );
  return found.problems.length ? EXIT_STATUS.difference : 0;
}

/** The status for `-o json` and `-o yaml`. Keys are stable (docs/reference/status.md); unknown values are null. */
export function statusData(status: Status): Data {
  const { cluster, applied, nodes, etcd, endpoints, endpointProbes, certificates, podNetwork, unchecked, problems } =
    status;
  const areAllUnreachable = nodes.length > 0 && nodes.every(({ unreachable }) => unreachable !== undefined);

  return {
    cluster,
    ok: problems.length === 0,
    applied: areAllUnreachable ? null : applied,
    nodes: nodes.map(nodeData),
    pools: status.unlisted?.pools.map(poolData),
    unlistedNodes: status.unlisted?.nodes.map(unlistedData),
    etcd: etcd && {
      members: etcd.members.map((member) => ({
        ...pick(member, 'name', 'id', 'healthy', 'learner', 'leader', 'lag'),
        databaseBytes: member.dbSize,
        databaseBytesInUse: member.dbSizeInUse,
        alarms: member.alarms,
      })),
      ...pick(etcd, 'voters', 'healthyVoters', 'needed'),
      mayFail: etcd.spare === undefined ? null : Math.max(0, etcd.spare),
      leader: etcd.leader,
      error: etcd.silent,
    },
    endpoints: endpointData(endpoints),
    reach: endpointProbes.map(({ from, tries, failed }) => ({
      from,
      tries,
      failed: failed.length,
      why: failed[0]?.seen,
    })),
    ...(status.externalEtcd && { externalEtcd: status.externalEtcd }),
    certificates: certificates.map((each) =>
      pick(each, 'name', 'path', 'nodes', 'notAfter', 'daysLeft', 'state', 'servedBy'),
    ),
    podNetwork: podNetwork.map(({ node, dns, api, pods }) => ({
      node,
      clusterDNS: passed(dns),
      apiService: passed(api),
      pods: Object.fromEntries([...pods].map(([name, error]) => [name, !error])),
    })),
    schedulable: status.schedulable,
    ...(status.uploadedDirectory && { uploadedDirectory: { ...status.uploadedDirectory } }),
    notSeen: unchecked,
    notes: status.notes.map((each) => ({ ...each })),
    problems: problemsData(problems),
  };
}

function unlistedData(node: UnlistedNode): Data {
  const { name, pool, isReady, state } = node;
  return { name, pool, ready: isReady, poolState: state.kind, reasons: reasonsOf(node) };
}

function nodeData(status: NodeStatus): Data {
  const { node, role, isThroughApi, unreachable, components, revision, drift, clock, disk, backup, lock } = status;
  const { unfinished, reverted } = revision;
  return {
    name: node,
    role,
    reachable: isThroughApi ? null : unreachable === undefined,
    unreachable,
    components: Object.fromEntries(
      components.map((each) => [each.component, pick(each, 'state', 'detail', 'restarts')]),
    ),
    kubeletVersion: status.kubeletVersion,
    revision: {
      ...pick(revision, 'current', 'at', 'by', 'wanted'),
      unfinished: unfinished && { revision: unfinished.to, state: unfinished.state },
      reverted: reverted && pick(reverted, 'revision', 'at', 'why'),
    },
    drift: drift.map((each) => pick(each, 'path', 'detail')),
    strays: status.strays,
    clock: clock && { skewMilliseconds: clock.milliseconds, uncertaintyMilliseconds: clock.uncertainty },
    disk: disk && { freeBytes: disk.freeBytes, writable: disk.writable },
    backup: backup && {
      ...pick(backup, 'at', 'bytes', 'late', 'problem'),
      ...(backup.upload && { upload: { ...backup.upload } }),
    },
    needsReboot: status.needsReboot,
    lock: lock && pick(lock, 'who', 'since', 'secondsLeft'),
  };
}

/** @param error '' if the check has passed; undefined if it has not run */
const passed = (error: string | undefined): boolean | undefined => (error === undefined ? undefined : !error);
