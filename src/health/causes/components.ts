/**
 * Rows of the table of causes (`table.ts`) about the kubelet and the static pods of the control plane. Each row turns the evidence of a
 * check into a message and a hint; `cause.ts` explains the fields.
 */

import { FIRST_TO_READ_OLD_LOG } from '../../kubernetes/versions/etcd-releases.ts';
import { onNode, suggest } from '../../util/advice.ts';
import { listed } from '../../util/text.ts';
import { slowHint } from '../../util/timeouts.ts';
import {
  cause,
  IN_BACK_OFF,
  logCommand,
  OWN_PODS,
  type Part,
  type ProblemCode,
  type ProblemPlace,
  readLog,
  rollbackOr,
  WHOLE_NODE,
} from './cause.ts';

interface Detail {
  /** What was observed, with the words of the component. */
  readonly detail: string;
}

const detail = (evidence: Detail): string => evidence.detail;

/** The parts that each component needs in order to run. Components that are not listed have `LEADER_NEEDS`. */
const NEEDS: Readonly<Record<string, readonly Part[]>> = {
  kubelet: ['runtime'],
  etcd: ['runtime', 'kubelet'],
  'kube-apiserver': ['runtime', 'kubelet', 'etcd', 'quorum'],
  haproxy: ['runtime', 'kubelet'],
  keepalived: ['runtime', 'kubelet'],
};

/** Components with a leader election use the API server of their own node, and exit if they cannot renew their Lease. */
const LEADER_NEEDS: readonly Part[] = ['runtime', 'kubelet', 'etcd', 'quorum', 'kube-apiserver', 'writes'];

/** The parts that fail with a component. For the kubelet, these include everything that it starts. */
function ownParts(_: unknown, { component }: Pick<ProblemPlace, 'component'>): readonly Part[] {
  if (component === 'kubelet') return WHOLE_NODE.filter((part) => part !== 'runtime');
  return OWN_PODS.filter((pod) => pod === component);
}

function ownAndNeededParts(evidence: unknown, place: Pick<ProblemPlace, 'component'>): readonly Part[] {
  const own: readonly Part[] = place.component === 'kubelet' ? ['kubelet'] : ownParts(evidence, place);
  const needs = NEEDS[place.component] ?? LEADER_NEEDS;
  return [...own, ...needs];
}

/**
 * Shared fields of the rows that describe only a symptom: its cause can be in the component itself, or in a part that it needs.
 */
const SYMPTOM = { code: 'component', message: detail, breaks: ownParts, follows: ownAndNeededParts } as const;

/** The panic of etcd 3.7.0 to 3.7.3 when they apply a log entry of 3.5, as they log it and as Go prints it. */
const OLD_LOG_PANIC = /execute job failed: unmarshal should never fail|unmarshal should never fail .*\[recovered/;

function crashHint({ detail }: Detail, place: ProblemPlace): string {
  const general = rollbackOr(place, `correct what it reports; ${logCommand(place)} shows its log`);
  if (place.component !== 'etcd' || !OLD_LOG_PANIC.test(detail)) return general;
  return `if this is etcd 3.7 before ${FIRST_TO_READ_OLD_LOG}, its data is intact, but it cannot read log entries of 3.5: remove spec.etcd.local.imageTag if it is set, and run ${place.apply}. Otherwise, ${general}`;
}

/** Recognizes the error of runc when the kubelet and the runtime use different cgroup drivers. */
const hasOtherCgroupDriver = ({ detail }: Detail): boolean => detail.includes('expected cgroupsPath');

/** A symptom that all control-plane nodes or all workers have. `code` and `message` are those of the first node. */
export interface Common {
  readonly symptom: keyof typeof COMMON_ADVICE;
  readonly nodes: readonly string[];
  readonly code: ProblemCode;
  readonly message: string;
}

const COMMON_ADVICE = {
  slow: (node: string, component: string) =>
    `restart nothing. Look for overload: too many requests, a CPU limit, slow disks or a slow network. ${logCommand({ node, component })} shows more; ${slowHint()}`,
  'slow runtime': (node: string) =>
    `look for what the nodes share, such as slow storage or a recent update; \`journalctl -u containerd -u crio\` ${onNode(node)} shows more`,
  silent: (node: string) =>
    `check the connection of the kubelets to the API: ${logCommand({ node, component: 'kubelet' })} shows more. After an outage of the API, they report within five minutes`,
};

/**
 * Causes in the kubelet, or in a static pod that is not the user's. Specific causes come before mere symptoms, because the order
 * of the rows decides which of two findings is the root cause.
 */
export const COMPONENT_CAUSES = {
  'kubelet-missing': cause<Detail>({
    code: 'component',
    message: detail,
    hint: (_, { node, apply }) => `install a kubelet and a container runtime ${onNode(node)}, then ${apply}`,
    breaks: ownParts,
  }),
  'kubelet-identity': cause({
    code: 'component',
    message: () =>
      'its client certificate, /var/lib/kubelet/pki/kubelet-client-current.pem, is damaged: the kubelet cannot start with it',
    hint: (_, { apply }) => `${apply} replaces it`,
    action: 'renew-kubelet',
    needs: { state: 'working', effect: ' with the installed certificate', needsNoFiles: true, otherwise: readLog },
    breaks: ownParts,
  }),
  'kubelet-stopped': cause<Detail & { readonly isDisabled?: boolean }>({
    code: 'component',
    message: ({ detail, isDisabled }) => `${detail}${isDisabled ? ' and disabled' : ''}`,
    hint: ({ isDisabled }, { node, apply }) =>
      isDisabled
        ? `unless that is intended, run \`systemctl enable --now kubelet\` ${onNode(node)}`
        : `${apply} starts it`,
    action: ({ isDisabled }) => (isDisabled ? undefined : 'plan'),
    isTurnedOff: ({ isDisabled }) => isDisabled === true,
    breaks: ownParts,
    follows: ['runtime', 'kubelet'],
  }),
  'manifests-missing': cause<{ readonly components: readonly Part[] }>({
    code: 'component',
    message: ({ components }) => `the manifests of ${listed(components, 4)} are missing`,
    hint: (_, { apply }) => `${apply} restores them`,
    action: 'plan',
    breaks: ({ components }) => components,
    follows: ({ components }) => components,
  }),
  'manifest-missing': cause<Detail>({
    code: 'component',
    message: detail,
    hint: (_, { apply }) => `${apply} restores it`,
    action: 'plan',
    breaks: ownParts,
    follows: ownParts,
  }),
  frozen: cause({
    code: 'component',
    message: () => 'it hangs: its process was stopped by a signal, or its container was paused',
    hint: (_, { apply }) => `${apply} restarts it`,
    action: 'restart-process',
    needs: {
      state: 'frozen',
      needsNoFiles: true,
      otherwise: ({ node }) => `find out what stops it ${onNode(node)}, or reboot that machine`,
    },
    breaks: ownParts,
  }),
  'stale-mount': cause<{ readonly path: string; readonly areFilesMissing: boolean }>({
    code: 'component',
    message: ({ path }) => `its container still mounts ${path}, which was deleted or replaced`,
    hint: (_, { apply }) => `${apply} restarts it`,
    action: 'restart-process',
    needs: { state: 'working', outlastsCause: true, isStuck: true, otherwise: ({ node }) => `reboot ${node}` },
    breaks: ownParts,
    follows: ({ areFilesMissing }, place) => (areFilesMissing ? ownParts(undefined, place) : []),
  }),
  'port-in-use': cause<{ readonly port: number; readonly process: string; readonly id: string }>({
    code: 'component',
    message: ({ port, process, id }) =>
      `it cannot start, because its port ${port} is in use${process && ` by ${process} (process ${id})`}`,
    hint: ({ port, id }, { node }) =>
      `stop that program ${onNode(node)}, or give it a different port: \`${id ? `systemctl status ${id}` : `ss -ltnp sport = :${port}`}\` there shows what it is`,
    breaks: ownParts,
    hasExited: true,
    leavesBackOff: true,
    mayBeCausedBySettings: true,
  }),
  image: cause<Detail>({
    code: 'component',
    message: detail,
    hint: (_, place) =>
      rollbackOr(
        place,
        `check that ${place.node} can connect to the registry (spec.imageRepository), and that the registry has the image`,
      ),
    breaks: ownParts,
    follows: ['runtime'],
    mayBeCausedBySettings: true,
  }),
  'not-started': cause<Detail>({
    ...SYMPTOM,
    hint: (evidence, place) => {
      if (hasOtherCgroupDriver(evidence))
        return `the kubelet reads the cgroup driver of the container runtime only when it starts: ${place.apply} restarts it`;
      return rollbackOr(
        place,
        `correct what the runtime reports; \`journalctl -u kubelet -u containerd -u crio\` ${onNode(place.node)} shows more`,
      );
    },
    action: (evidence) => (hasOtherCgroupDriver(evidence) ? 'restart-kubelet' : undefined),
    needs: {
      state: 'working',
      otherwise: ({ node }) => `give the kubelet and the container runtime of ${node} the same cgroup driver`,
    },
    breaks: (evidence, place) => ownParts(evidence, hasOtherCgroupDriver(evidence) ? { component: 'kubelet' } : place),
    mayBeCausedBySettings: true,
  }),
  'out-of-memory': cause<Detail>({
    code: 'component',
    message: detail,
    hint: (_, place) =>
      rollbackOr(
        place,
        `give ${place.node} more memory, or raise the limit in the \`resources\` of ${place.component}`,
      ),
    hasExited: true,
    breaks: ownParts,
    mayBeCausedBySettings: true,
  }),
  'common-cause': cause<Common>({
    code: ({ code }) => code,
    message: ({ nodes, message }) =>
      `all of ${listed(nodes)} have the same symptom, so they have a common cause: ${message}`,
    hint: ({ symptom, nodes: [node = ''] }, { component }) => COMMON_ADVICE[symptom](node, component),
  }),
  hangs: cause<Detail>({
    ...SYMPTOM,
    message: (evidence) => `it hangs: ${evidence.detail}`,
    hint: (_, { apply }) => `${apply} restarts it, unless it is only slow; ${slowHint()}`,
    action: (_, { component }) => (component === 'kubelet' ? 'restart-kubelet' : 'restart-process'),
    needs: { state: 'silent', needsNoFiles: true, otherwise: readLog },
    symptom: 'slow',
  }),
  'back-off': cause<Detail>({
    ...SYMPTOM,
    hint: (_, { apply }) =>
      `what made it exit is no longer found, but the kubelet waits up to five minutes: ${apply} restarts it now`,
    action: 'restart-kubelet',
    needs: { ...IN_BACK_OFF, otherwise: readLog },
    hasExited: true,
    mayBeCausedBySettings: true,
  }),
  crashes: cause<Detail>({ ...SYMPTOM, hint: crashHint, hasExited: 'retried', mayBeCausedBySettings: true }),
  slow: cause<Detail>({ ...SYMPTOM, hint: slowHint, symptom: 'slow' }),
  unhealthy: cause<Detail>({
    ...SYMPTOM,
    hint: (_, place) => rollbackOr(place, readLog(place)),
    mayBeCausedBySettings: true,
  }),
  'older-manifest': cause<Detail>({
    code: 'component',
    message: detail,
    hint: (_, { node }) =>
      `this can take up to a minute; \`journalctl -u kubelet\` ${onNode(node)} shows the reason if it takes longer`,
    follows: (_, place) => ['runtime', 'kubelet', 'node', 'writes', ...ownParts(_, place)],
    isTransient: true,
  }),
  starting: cause<Detail>({
    ...SYMPTOM,
    // The hint points to the kubelet's log, because the container may not have run yet.
    hint: (_, { node }) =>
      `run ${suggest('bootstrap status')} again in a minute; if it is still starting, \`journalctl -u kubelet\` ${onNode(node)} shows why`,
    // the kubelet reports its pods as mirror pods, which need the Node
    follows: (_, place) => [...ownAndNeededParts(_, place), 'kube-apiserver', 'node', 'writes'],
    isTransient: true,
    mayBeCausedBySettings: true,
  }),
  unchecked: cause<Detail>({
    code: 'component',
    message: detail,
    hint: (_, { node, component }) =>
      component === 'kubelet'
        ? `check that ${node} uses systemd`
        : `check that ${node} and its API server are running, then run this command again`,
    follows: (_, place) => [...ownAndNeededParts(_, place), 'kube-apiserver'],
  }),
  'kubelet-version': cause<{ readonly kubelet: string; readonly cluster: string; readonly isTooNew: boolean }>({
    code: 'kubelet-version',
    message: ({ kubelet, cluster, isTooNew }) =>
      `it is ${kubelet} and the cluster ${cluster}: ${isTooNew ? 'it must not be newer' : 'it may be at most three minor versions older'}`,
    hint: ({ cluster }, { node }) =>
      `install a kubelet of ${cluster} ${onNode(node)}, then \`systemctl restart kubelet\` there`,
  }),
};
