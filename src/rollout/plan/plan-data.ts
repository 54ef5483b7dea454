import type { ClusterNode } from '../../config/cluster.ts';
import { problemsData } from '../../health/causes/diagnose.ts';
import { octal } from '../../health/checks/drift.ts';
import { poolData } from '../../health/checks/status/pools.ts';
import { endpointData } from '../../health/endpoints/report.ts';
import { outdatedDirectoryLines } from '../../health/state/generations.ts';
import { daysLeft } from '../../pki/checks/life.ts';
import { hostIn } from '../../pki/x509/facts.ts';
import type { Json } from '../../util/json.ts';
import { isoTime } from '../../util/text.ts';
import { nodeChanges, planChanges } from './has-changes.ts';
import type { CertificatesChange, FileChange, FileState, NodePlan, ObjectChange, Plan } from './types.ts';

/**
 * Converts a `Plan` into the JSON of `-o json` and of plan files. Scripts rely on its keys, some of which differ from
 * the field names.
 */

type Data = { readonly [key: string]: Json };

/** A plan as data, for scripts and the plan file. Its keys are stable. It contains no secrets. */
export function planData(plan: Plan) {
  const { cluster, mode, quorum, leader, unhealthy, expired, nodes, workers, endpoints, objects } = plan;
  return {
    // scripts expect these keys even if no task has added them with its part of the plan
    ...{ forgets: {}, departs: [], packages: [], served: [], repairs: [] },
    ...Object.fromEntries(plan.parts.flatMap(({ data }) => Object.entries(data))),
    cluster,
    mode,
    changes: planChanges(plan),
    outdated: plan.outdated
      ? { kind: plan.outdated.kind, seenBy: plan.outdated.who, lines: outdatedDirectoryLines(plan.outdated) }
      : null,
    quorum: { ...quorum },
    members: plan.members.map((each) => ({ ...each })),
    leader: leader ?? null,
    unwell: Object.fromEntries(unhealthy),
    expired: Object.fromEntries(
      [...expired].map(([node, { certificates, kubelet }]) => [
        node,
        {
          certificates: certificates.map(({ path, notAfter }) => ({ path, notAfter: isoTime(notAfter) })),
          kubelet: kubelet ?? null,
        },
      ]),
    ),
    nodes: [
      ...nodes.map((each) => nodeData(each, 'control-plane')),
      ...workers.map((each) => nodeData(each, 'worker')),
    ],
    endpoints: endpointData(endpoints),
    objects: objects?.map(objectData) ?? null,
    unknown: plan.unknown,
    notSeen: plan.unchecked ?? [],
    warnings: plan.warnings,
    ...(plan.needsApply && { needsApply: plan.needsApply }),
    ...(plan.notes?.length && { notes: plan.notes }),
    ...poolsData(plan.pools),
    problems: problemsData(plan.problems),
    leaves: plan.emulationEnd?.from ?? null,
  };
}

/** The key `pools` for `-o json`; left out if there are none. */
export const poolsData = (pools: Plan['pools'] = []): Data => (pools.length ? { pools: pools.map(poolData) } : {});

/** A change of an API object, for `-o json`. */
export const objectData = ({ kind, object, fields, added, removed }: ObjectChange) => ({
  kind,
  object,
  fields,
  ...(added && { added }),
  ...(removed && { removed }),
});

function nodeData(plan: NodePlan, role: ClusterNode['role']) {
  const { node, digest, observed, currentRevision, changes, drift, strays, clashes, kubelet, kubeletWhy } = plan;
  return {
    node,
    role,
    digest,
    observed,
    revision: currentRevision ?? null,
    recorded: plan.recorded,
    changes: nodeChanges(plan),
    unfinished: plan.unfinished ? { ...plan.unfinished } : null,
    files: changes.map(changeData),
    drift: drift.map((each) => ({ ...each })),
    strays,
    clashes: clashes.map((each) => ({ ...each })),
    kubelet: { action: kubelet, why: kubeletWhy, ...(plan.kubeletCommand && { command: plan.kubeletCommand }) },
    pods: plan.pods.map((pod) => ({ ...pod })),
  };
}

function changeData(change: FileChange) {
  const { kind, path, effect, sensitive, diff, certificates } = change;

  return {
    kind,
    path,
    effect: effect.kind,
    sensitive,
    before: stateData(change.before, change),
    after: stateData(change.after, change),
    diff: diff ?? null,
    certificates: certificates ? certificatesData(certificates) : null,
  };
}

/** Digits of a secret's SHA-256 that are shown: enough to distinguish two secrets, too few to find a short one by brute force. */
const FINGERPRINT_DIGITS = 12;

export const fingerprint = (sha256: string): string => sha256.slice(0, FINGERPRINT_DIGITS);

/** Secret containerd files get no fingerprint, because it would help to guess their passwords. */
export const hasFingerprint = ({ sensitive, effect }: FileChange): boolean => !sensitive || effect.kind !== 'runtime';

function stateData(state: FileState | undefined, change: FileChange) {
  if (!state) return null;

  const { mode, owner } = state;
  const sha256 = hasFingerprint(change) ? state.sha256 : '';
  return { sha256: change.sensitive ? fingerprint(sha256) : sha256, mode: octal(mode), owner };
}

function certificatesData({ before, after, at }: CertificatesChange): Data {
  const data = ({ subject, sans, issuer, notAfter, fingerprint }: CertificatesChange['after'][number]): Data => ({
    subject,
    sans: sans.map(hostIn),
    issuer,
    notAfter: isoTime(notAfter),
    daysLeft: daysLeft(notAfter, at),
    fingerprint,
  });
  return { before: before.map(data), after: after.map(data) };
}
