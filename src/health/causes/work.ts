/**
 * Rows of the table of causes (`table.ts`) about components that respond, but do not do their work. Each row turns the evidence of a
 * check into a message and a hint; `cause.ts` explains the fields.
 */

import { onNode, suggest } from '../../util/advice.ts';
import { count, listed, timeInWords } from '../../util/text.ts';
import { cause, type Part, type ProblemPlace } from './cause.ts';
import { type PodError, podHint } from './network.ts';

/** kube-proxy, flannel, kube-router, Cilium or CoreDNS. */
interface OfWorkload {
  readonly workload: 'kube-proxy' | 'flannel' | 'kube-router' | 'Cilium' | 'CoreDNS';
  /** `daemonset kube-proxy`. */
  readonly object: string;
  readonly namespace: string;
}

const WORKLOAD_CODES = {
  'kube-proxy': 'service-network',
  flannel: 'pod-network',
  'kube-router': 'pod-network',
  Cilium: 'pod-network',
  CoreDNS: 'cluster-dns',
} as const;

/** The parts that fail with a workload. The first one is the part that the workload provides. */
const BROKEN_BY: Readonly<Record<OfWorkload['workload'], readonly Part[]>> = {
  'kube-proxy': ['services', 'dns'],
  flannel: ['pod-network', 'services', 'dns', 'workloads'],
  'kube-router': ['policies'],
  Cilium: ['pod-network', 'services', 'dns', 'workloads'],
  CoreDNS: ['dns'],
};

/** The part that a workload provides itself. The other parts only depend on it. */
const providedBy = (workload: OfWorkload['workload']): readonly Part[] => BROKEN_BY[workload].slice(0, 1);

const workloadCode = ({ workload }: OfWorkload) => WORKLOAD_CODES[workload];

const workOf = ({ component }: Pick<ProblemPlace, 'component'>): Part =>
  component === 'kube-scheduler' ? 'scheduling' : 'controllers';

/** Without the scheduler or the controllers, no new pod starts. */
const stopsWork = (_: unknown, place: Pick<ProblemPlace, 'component'>): readonly Part[] => [workOf(place), 'workloads'];

const logOf = ({ component }: ProblemPlace, node: string): string =>
  `\`crictl logs $(crictl ps -aq --name ${component} | head -1)\` ${onNode(node)}`;

const errorSuffix = (error: string): string => error && `: "${error}"`;

/** API servers reconcile the default roles and bindings when they start (pkg/registry/rbac/rest, EnsureRBACPolicy). */
const RESTORE_DEFAULTS =
  'an API server restores the default roles and bindings when it starts: run `crictl stop $(crictl ps -q --name kube-apiserver)` on one control-plane node';

/** Causes that keep components from doing their work, although their processes respond. */
export const WORK_CAUSES = {
  'api-not-served': cause<{ readonly versions: readonly string[] }>({
    code: 'work',
    message: ({ versions }) => `the API server does not serve ${listed(versions)}, which the control plane needs`,
    hint: () => 'enable it in the flag runtime-config of kube-apiserver',
    breaks: ['rights', 'scheduling', 'controllers', 'workloads'],
    mayBeCausedBySettings: true,
    isCertain: true,
  }),
  'binding-missing': cause<{ readonly name: string; readonly subject: string; readonly exists: boolean }>({
    code: 'work',
    message: ({ name, exists }) =>
      `the default ClusterRoleBinding ${name} ${exists ? 'has no subjects' : 'does not exist'}`,
    hint: ({ name, subject, exists }, { kubectl }) =>
      subject && !exists
        ? `\`${kubectl} create clusterrolebinding ${name} --clusterrole=${name} ${subject}\` creates it`
        : RESTORE_DEFAULTS,
    breaks: ['rights'],
    identity: ({ name }) => name,
  }),
  'rights-missing': cause<{ readonly user: string; readonly action: string; readonly role: string }>({
    code: 'work',
    message: ({ user, action }) => `the user ${user} may not ${action}`,
    hint: ({ role }) => `that needs the ClusterRole ${role}, its binding and the authorizer RBAC; ${RESTORE_DEFAULTS}`,
    // a finding without a component is about kube-proxy
    breaks: (evidence, place) => (place.component ? stopsWork(evidence, place) : ['services']),
    follows: (_, { component }) => (component ? ['rights'] : ['rights', 'services']),
    identity: ({ user }) => user,
    mayBeCausedBySettings: true,
    isCertain: true,
  }),
  'cannot-lead': cause<{ readonly why: string; readonly isFromLog?: boolean }>({
    code: 'work',
    message: ({ why }) => `it cannot become the leader: ${why}`,
    hint: () => 'correct its leader-elect flags, or give it the namespace and the rights that its Lease needs',
    breaks: (_, place) => [workOf(place)],
    follows: ['rights', 'kube-apiserver', 'writes'],
    mayBeCausedBySettings: true,
    isCertain: ({ isFromLog }) => !isFromLog,
  }),
  'work-disabled': cause<{ readonly what: string; readonly setting: string }>({
    code: 'work',
    message: ({ what, setting }) => `${setting} disables ${what}`,
    hint: ({ what, setting }) => `enable ${what} in ${setting}`,
    breaks: stopsWork,
    mayBeCausedBySettings: true,
    isCertain: true,
  }),
  'leader-missing': cause<{
    readonly namespace: string;
    readonly name: string;
    /** Undefined if the Lease does not exist. */
    readonly holder: string | undefined;
    /** The machine of its holder cannot be read, so an election may be in progress. */
    readonly isHolderUnreachable?: boolean;
    /** Set if the Lease is valid for much longer than the processes request, so that no standby can take it over. */
    readonly heldForMs: number | undefined;
    /** It expires within two minutes. */
    readonly isExpiring: boolean;
    /** A node whose process responds; undefined if none does. */
    readonly standby: string | undefined;
    readonly error: string;
  }>({
    code: 'work',
    message: ({ namespace, name, holder, heldForMs, error }) => {
      const lease = `its Lease ${namespace}/${name}`;
      if (holder === undefined) return `it has no leader: ${lease} does not exist${errorSuffix(error)}`;
      const until = heldForMs === undefined ? '' : `, and stays valid for ${timeInWords(heldForMs)}`;
      return `it has no leader: ${lease} is not renewed${holder && ` by its holder ${holder}`}${until}${errorSuffix(error)}`;
    },
    hint: ({ namespace, name, heldForMs, standby }, place) =>
      heldForMs === undefined
        ? `${logOf(place, standby ?? 'a control-plane node')} shows why it does not acquire the Lease`
        : `\`${place.kubectl} --namespace ${namespace} delete lease ${name}\` lets a standby take over`,
    breaks: stopsWork,
    follows: ({ standby, heldForMs, isHolderUnreachable, error }, place) => {
      if (heldForMs !== undefined) return [];

      const parts: Part[] = [workOf(place), 'quorum', 'writes'];
      const isProcessDown = standby === undefined || (isHolderUnreachable && !error);
      if (isProcessDown)
        parts.push(place.component === 'kube-scheduler' ? 'kube-scheduler' : 'kube-controller-manager');
      return parts;
    },
    isTransient: ({ isExpiring }) => isExpiring,
    mayBeCausedBySettings: true,
  }),
  'controller-behind': cause<{ readonly objects: readonly string[]; readonly controller: string }>({
    code: 'work',
    message: ({ objects, controller }) => `its ${controller} controller has not processed ${listed(objects)}`,
    hint: (_, place) => `check its flags; ${logOf(place, 'the node of its leader')} shows its errors`,
    breaks: ['workloads'],
    follows: ['controllers', 'rights', 'quorum', 'writes'],
    identity: ({ controller }) => controller,
  }),
  'pods-unscheduled': cause<{ readonly pods: readonly string[] }>({
    code: 'work',
    message: ({ pods }) => `it makes no decision about ${count(pods.length, 'waiting pod')}: ${listed(pods, 2)}`,
    hint: (_, place) => `${logOf(place, 'the node of its leader')} shows its errors`,
    breaks: ['workloads'],
    follows: ['scheduling', 'rights', 'quorum', 'writes'],
  }),
  'kubelet-silent': cause<{ readonly ageMs: number; readonly error: string }>({
    code: 'node',
    message: ({ ageMs, error }) =>
      `its kubelet has not renewed its Lease for ${timeInWords(ageMs)}${errorSuffix(error)}`,
    hint: (_, { node }) => `\`journalctl -u kubelet\` ${onNode(node)} shows why it cannot write to the API`,
    breaks: ['workloads'],
    follows: ['runtime', 'kubelet', 'node', 'etcd', 'kube-apiserver', 'writes', 'endpoint', 'rights'],
    mayBeCausedBySettings: true,
  }),
  'pods-rejected': cause<OfWorkload & { readonly why: string }>({
    code: workloadCode,
    message: ({ workload, why }) => `new pods of ${workload} cannot be created: ${why}`,
    hint: ({ namespace, object, why }, { kubectl }) =>
      why.includes('violates PodSecurity')
        ? `\`${kubectl} label --overwrite namespace ${namespace} pod-security.kubernetes.io/enforce=privileged\` allows them`
        : `correct what it reports; \`${kubectl} --namespace ${namespace} describe ${object}\` shows more`,
    breaks: ({ workload }) => BROKEN_BY[workload],
    follows: ({ workload, why }) => [
      'writes',
      'rights',
      ...(why.includes('serviceaccount') ? providedBy(workload) : []),
    ],
    identity: ({ workload }) => workload,
  }),
  'pods-excluded': cause<OfWorkload & { readonly nodes: readonly string[]; readonly field: string }>({
    code: workloadCode,
    message: ({ workload, nodes, field }) =>
      `${workload} has no pod on ${listed(nodes, 5)}, because the ${field} of its DaemonSet was changed`,
    hint: ({ namespace, object, field }, { kubectl }) =>
      `restore the ${field} with \`${kubectl} --namespace ${namespace} edit ${object}\`, or delete the DaemonSet and run ${suggest('bootstrap apply')}`,
    breaks: ({ workload }) => BROKEN_BY[workload],
  }),
  'rollout-stalled': cause<OfWorkload & { readonly blocking: readonly string[]; readonly pods: readonly string[] }>({
    code: workloadCode,
    message: ({ workload, blocking, pods }) =>
      `the rollout of ${workload} waits for ${listed(blocking, 5)}, which ${blocking.length > 1 ? 'are' : 'is'} not ready, so it has not reached ${count(pods.length, 'running node')}`,
    hint: ({ namespace, pods }, { kubectl }) =>
      `start that machine, or delete its Node if it is gone. Or replace the old pods one at a time, beginning with \`${kubectl} --namespace ${namespace} delete pod ${pods[0]}\``,
    identity: () => 'rollout',
  }),
  'test-failed': cause<{ readonly failures: readonly string[] }>({
    code: 'smoke-test',
    message: ({ failures }) => `the last test after a change has failed: ${failures.slice(0, 3).join('; ')}`,
    hint: () => `correct cluster.yaml, or fix the cause elsewhere; then ${suggest('bootstrap apply')} repeats the test`,
  }),
  'pod-fails': cause<OfWorkload & PodError & { readonly pod: string }>({
    code: workloadCode,
    message: ({ workload, why }) =>
      workload === 'kube-router' ? `NetworkPolicies may not apply. kube-router: ${why}` : `${workload}: ${why}`,
    hint: (evidence, place) => podHint(evidence, place, evidence.namespace, evidence.pod),
    breaks: ({ workload }) => BROKEN_BY[workload],
    follows: ({ workload }) => [
      'runtime',
      'kubelet',
      'node',
      'writes',
      'endpoint',
      'scheduling',
      ...providedBy(workload),
    ],
    mayBeCausedBySettings: true,
  }),
};
