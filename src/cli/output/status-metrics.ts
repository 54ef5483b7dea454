import { isAuthority } from '../../health/checks/status/certificates.ts';
import type { NodeStatus, Status } from '../../health/checks/status/status.ts';
import { exposition, mergedSamples, type Sample, wholeSeconds } from '../../util/exposition.ts';

/**
 * The status for `-o prometheus` (docs/reference/status.md). Unknown values are left out.
 * @param now milliseconds since the epoch
 */
export function metricsText(
  { cluster, nodes, etcd, certificates, problems, uploadedDirectory: copy }: Status,
  now: number,
): string {
  const clusterLabels: Sample['labels'] = { cluster: cluster.name };
  const ofCluster = (value: number | boolean) => [{ labels: clusterLabels, value: Number(value) }];
  const ofNode = (name: string, value: number | boolean, labels = {}): Sample => ({
    labels: { ...clusterLabels, node: name, ...labels },
    value: Number(value),
  });
  const byNode = (valueFor: (status: NodeStatus) => number | boolean | undefined) =>
    nodes.flatMap((each) => {
      const value = valueFor(each);
      return value === undefined ? [] : [ofNode(each.node, value)];
    });

  const problemSamples = problems.map(({ node = '', severity, code }) => ofNode(node, 1, { severity, code }));
  const components = nodes.flatMap(({ node, components }) =>
    components
      .filter(({ state }) => state !== 'unknown')
      .map(({ component, state }) => ofNode(node, state === 'ok', { component })),
  );
  const expiries = certificates.flatMap((each) =>
    each.nodes.map((node) =>
      ofNode(node, secondsOf(each.notAfter), { name: each.name, ca: String(isAuthority(each)) }),
    ),
  );

  const metrics: readonly (readonly [name: string, help: string, samples: readonly Sample[]])[] = [
    ['timestamp_seconds', 'When the status was checked, in seconds since 1970.', ofCluster(wholeSeconds(now))],
    ['ok', 'Whether no problems were found.', ofCluster(!problems.length)],
    ['problems', 'Number of problems by code and node.', mergedSamples(problemSamples, (a, b) => a + b)],
    ['directory_outdated', 'Whether the cluster directory is out of date.', ofCluster(problems.some(isOutdated))],
    ['upgrade_unfinished', 'Whether an upgrade must still be finished.', ofCluster(cluster.upgradedFrom !== undefined)],
    ['rotation_unfinished', 'Whether a rotation must still be finished.', ofCluster(cluster.rotation !== undefined)],
    ['etcd_voters', 'Voting etcd members.', etcd ? ofCluster(etcd.voters) : []],
    ['etcd_healthy_voters', 'Healthy voting etcd members.', etcd ? ofCluster(etcd.healthyVoters) : []],
    ['etcd_quorum', 'Number of voting members that etcd needs.', etcd ? ofCluster(etcd.needed) : []],
    ['node_up', 'Whether the machine could be reached.', byNode(isUp)],
    ['component_ok', 'Whether a component of a node is healthy.', components],
    ['drifted_files', 'Files on a node that differ from its revision.', byNode(driftedFiles)],
    [
      'backup_timestamp_seconds',
      'When the newest scheduled etcd snapshot of a node was taken, in seconds since 1970; 0 if there is none.',
      byNode(({ backup }) => backup && secondsOf(backup.at)),
    ],
    [
      'backup_uploaded_timestamp_seconds',
      'When the newest snapshot of a node in the bucket was taken, in seconds since 1970; 0 if there is none.',
      byNode(({ backup }) => backup?.upload && secondsOf(backup.upload.at)),
    ],
    [
      'directory_uploaded_timestamp_seconds',
      'When the cluster directory was last uploaded to the bucket, in seconds since 1970; 0 if never.',
      copy ? ofCluster(secondsOf(copy.at)) : [],
    ],
    [
      'directory_uploaded_ok',
      'Whether the bucket has a current and complete cluster directory.',
      copy ? ofCluster(copy.current) : [],
    ],
    [
      'certificate_not_after_seconds',
      'When a certificate on the nodes expires, in seconds since 1970.',
      // a CA file can contain several certificates with the same labels; the earliest expiry is reported
      mergedSamples(expiries, Math.min),
    ],
  ];

  return metrics
    .map(([name, help, samples]) => exposition('gauge', `bootstrap_status_${name}`, help, samples))
    .join('')
    .trimEnd();
}

/** An ISO time in seconds since 1970; 0 if there is none. */
const secondsOf = (time = ''): number => wholeSeconds(Date.parse(time) || 0);
/** Undefined, and so left out, if the node was checked only through the API. */
const isUp = ({ isThroughApi, unreachable }: NodeStatus) => (isThroughApi ? undefined : unreachable === undefined);
const driftedFiles = ({ unreachable, drift }: NodeStatus) => (unreachable === undefined ? drift.length : undefined);
const isOutdated = ({ code }: Status['problems'][number]): boolean => code === 'outdated';
