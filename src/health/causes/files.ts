/**
 * Rows of the table of causes (`table.ts`) about the cluster directory, and the files and revisions of nodes. Each row turns the
 * evidence of a check into a message and a hint; `cause.ts` explains the fields. A revision is one version of a node's files,
 * which the node stores for rollbacks.
 */

import { onNode, suggest } from '../../util/advice.ts';
import { count, groupByKey, listed } from '../../util/text.ts';
import { cause, type Part, WHOLE_NODE } from './cause.ts';

const CORRECT_FILE = `correct the cluster file, then ${suggest('bootstrap plan')} and ${suggest('bootstrap apply')}`;

/** Causes in the cluster directory, and in the files and revisions of a node. */
export const FILE_CAUSES = {
  'nothing-applied': cause<{ readonly nodes: readonly string[]; readonly areWorkers: boolean }>({
    code: 'nothing-applied',
    message: ({ nodes }) => `nothing has been applied to ${listed(nodes, 5)} yet`,
    hint: ({ areWorkers }) =>
      `${suggest('bootstrap apply')} ${areWorkers ? 'installs what the cluster file specifies' : 'creates the control plane'}`,
    action: 'plan',
    follows: ['files'],
  }),
  outdated: cause<{ readonly lines: readonly string[]; readonly hint: string }>({
    code: 'outdated',
    message: ({ lines }) => `${lines.join('; ')}. The reported state of the API and etcd may be wrong`,
    hint: ({ hint }) => hint,
  }),
  'restore-interrupted': cause<{ readonly time: string; readonly isAwaited: boolean }>({
    code: 'unfinished',
    message: ({ time, isAwaited }) =>
      isAwaited
        ? `a new etcd cluster was created here, but the snapshot has not been restored (since ${time})`
        : `an etcd restore was interrupted here (${time})`,
    hint: () => `${suggest('bootstrap recover')} resumes it`,
    breaks: [...WHOLE_NODE, 'files'],
  }),
  'restore-cancelled': cause<{ readonly time: string; readonly copy: string }>({
    code: 'unfinished',
    message: ({ time, copy }) => `an etcd restore ended before it replaced any data (${time}), and has left ${copy}`,
    hint: () => `${suggest('bootstrap recover')} deletes that copy; the cluster keeps its data`,
  }),
  'untrusted-ca': cause<{
    readonly names: readonly string[];
    /** A rotation has removed the CA. */
    readonly isRemoved: boolean;
    /**
     * Set if the node's etcd certificates are among them: `alone` if the other members have a quorum, otherwise `without-quorum`.
     */
    readonly oldMember: 'alone' | 'without-quorum' | undefined;
  }>({
    code: 'untrusted-ca',
    message: ({ names, isRemoved }) =>
      isRemoved
        ? `it has certificates of a CA that a rotation has removed, as if it was reverted to a snapshot, or has missed the rotation: ${listed(names)}`
        : `it has certificates of a CA that pki/ does not trust: ${listed(names)}`,
    hint: ({ oldMember }, { node, apply }) => {
      if (oldMember === 'alone')
        return `${suggest(`bootstrap nodes replace ${node}`)} installs the current files, and rebuilds its etcd member from the others`;
      return `${oldMember ? suggest('bootstrap apply') : apply} installs the current files`;
    },
    action: ({ oldMember }) => (oldMember === 'alone' ? undefined : 'plan'),
    breaks: ({ oldMember }) => [
      ...WHOLE_NODE.filter((part) => part !== 'runtime' && (oldMember || part !== 'etcd')),
      'files',
      'endpoint',
    ],
    // old files come with old etcd data, and a member that has failed with it must be rebuilt first
    follows: ['agreement'],
  }),
  'never-applied': cause<{ readonly running: readonly string[] }>({
    code: 'never-applied',
    message: ({ running }) =>
      running.length
        ? `${listed(running, 4)} run there, but ${suggest('bootstrap apply')} did not install them: it has no revision`
        : 'nothing has been applied to it yet',
    hint: () => `${suggest('bootstrap plan')} shows what ${suggest('bootstrap apply')} would change`,
    action: 'plan',
    breaks: WHOLE_NODE,
  }),
  'first-revision-failed': cause<{ readonly revision: number; readonly why: string }>({
    code: 'never-applied',
    message: ({ revision, why }) => `its first revision, ${revision}, was rolled back: ${why}`,
    hint: () => CORRECT_FILE,
    action: 'plan',
    breaks: WHOLE_NODE,
  }),
  unfinished: cause<{ readonly revision: number; readonly state: string }>({
    code: 'unfinished',
    message: ({ revision, state }) =>
      state === 'placed'
        ? `revision ${revision} was installed, but never confirmed`
        : `the installation of revision ${revision} was interrupted (${state})`,
    hint: (_, { node }) =>
      `${suggest(`bootstrap apply --node ${node}`)} completes it, ${suggest(`bootstrap rollback --node ${node}`)} undoes it`,
    action: 'plan',
    breaks: ({ state }) => (state === 'preparing' ? [] : WHOLE_NODE.filter((part) => part !== 'runtime')),
    follows: ['files'],
  }),
  drift: cause<{
    readonly revision: number | undefined;
    readonly files: readonly { readonly path: string; readonly detail: string }[];
    /** What reads these files. */
    readonly readers: readonly Part[];
  }>({
    code: 'drift',
    message: ({ revision, files }) => {
      const detailsByPath = groupByKey(files.map(({ path, detail }) => [path, detail]));
      const all = [...detailsByPath].map(([path, details]) => `${path} (${details.join(', ')})`);
      return `${count(all.length, 'file')} changed since revision ${revision ?? '?'}: ${listed(all)}`;
    },
    hint: (_, { apply }) => `${apply} restores the files; ${apply.replace('apply', 'plan')} shows the changes first`,
    action: 'plan',
    breaks: ({ readers }) => readers,
    follows: ['files'],
  }),
  stray: cause<{ readonly path: string; readonly copyOf: Part | undefined }>({
    code: 'stray',
    message: ({ path, copyOf }) =>
      `${copyOf ? 'the kubelet may use this copy instead of the manifest' : 'unmanaged file in the manifests directory'}: ${path}`,
    hint: (_, { node }) => `move it away ${onNode(node)}: the kubelet runs all files there, except hidden ones`,
    breaks: ({ copyOf }) => (copyOf ? [copyOf] : []),
  }),
  reverted: cause<{ readonly revision: number; readonly at: string; readonly why: string }>({
    code: 'reverted',
    message: ({ revision, at, why }) => `it automatically rolled back revision ${revision} at ${at}: ${why}`,
    hint: () => CORRECT_FILE,
    action: 'plan',
  }),
  'not-applied': cause({
    code: 'not-applied',
    message: () => 'the cluster file has changes that are not applied',
    hint: () => `${suggest('bootstrap plan')} shows them, ${suggest('bootstrap apply')} applies them`,
    action: 'plan',
    follows: ['files'],
  }),
  'upkeep-pending': cause({
    code: 'not-applied',
    message: () =>
      'its user-data has left the setup of snapshots, uploads or certificates for later, and that is incomplete',
    hint: () => `${suggest('bootstrap apply --objects')} completes it, or says what fails`,
  }),
  'pods-differ': cause({
    code: 'not-applied',
    // the API does not show whether the cluster file or the node was changed
    message: () => 'the running pods differ from the cluster file',
    hint: () => `${suggest('bootstrap plan')} with the same --kubeconfig shows the difference`,
  }),
  'removed-ca-in-api': cause<{
    readonly object: string;
    readonly fields: readonly string[];
    readonly isCertain: boolean;
  }>({
    code: 'untrusted-ca',
    message: ({ object, fields, isCertain }) =>
      `the ConfigMap ${object} trusts a CA that a rotation has ${isCertain ? '' : 'probably '}removed (${listed(fields)}), as after the restore of an older snapshot`,
    hint: ({ object, isCertain }, { kubectl }) =>
      isCertain
        ? `${suggest('bootstrap apply')} removes it; without SSH, ${suggest('bootstrap apply --objects')}`
        : `pki/ has no record of this CA. If you have added it, add it to the matching ca-bundle.crt in pki/. Otherwise run \`${kubectl} delete configmap ${object} -n kube-system\`: the API servers create it again`,
    action: ({ isCertain }) => (isCertain ? 'plan' : undefined),
    identity: ({ object, isCertain }) => `${object} ${isCertain}`,
  }),
  'removed-trust': cause<{ readonly revisions: readonly number[] }>({
    code: 'given-up',
    message: ({ revisions }) =>
      `keeps ${count(revisions.length, 'revision')} (${listed(revisions.map(String), 5)}) with a removed CA or key`,
    hint: ({ revisions }, { node }) =>
      `${suggest(`bootstrap apply --node ${node}`)} deletes ${revisions.length === 1 ? 'it' : 'them'}`,
    action: 'plan',
  }),
};
