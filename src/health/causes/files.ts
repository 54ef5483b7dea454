import { count, groupByKey, listed } from '../../util/text.ts';
import { cause, type Part, WHOLE_NODE } from './cause.ts';

const CORRECT_FILE = 'correct the cluster file, then `bootstrap plan` and `bootstrap apply`';

/** Causes in the cluster directory, and in the files and revisions of a node. */
export const FILE_CAUSES = {
  'nothing-applied': cause<{ readonly nodes: readonly string[]; readonly areWorkers: boolean }>({
    code: 'nothing-applied',
    what: ({ nodes }) => `nothing has been applied to ${listed(nodes, 5)} yet`,
    repair: ({ areWorkers }) =>
      `\`bootstrap apply\` ${areWorkers ? 'installs what the cluster file specifies' : 'creates the control plane'}`,
    action: 'plan',
    follows: ['files'],
  }),
  outdated: cause<{ readonly lines: readonly string[]; readonly hint: string }>({
    code: 'outdated',
    what: ({ lines }) => `${lines.join('; ')}. The reported state of the API and etcd may be wrong`,
    repair: ({ hint }) => hint,
  }),
  'restore-interrupted': cause<{ readonly time: string; readonly isAwaited: boolean }>({
    code: 'unfinished',
    what: ({ time, isAwaited }) =>
      isAwaited
        ? `a new etcd cluster was created here, but the snapshot has not been restored (since ${time})`
        : `an etcd restore was interrupted here (${time})`,
    repair: () => '`bootstrap recover` resumes it',
    breaks: [...WHOLE_NODE, 'files'],
  }),
  'restore-cancelled': cause<{ readonly time: string; readonly copy: string }>({
    code: 'unfinished',
    what: ({ time, copy }) => `an etcd restore ended before it replaced any data (${time}), and has left ${copy}`,
    repair: () => '`bootstrap recover` deletes that copy; the cluster keeps its data',
  }),
  'never-applied': cause<{ readonly running: readonly string[] }>({
    code: 'never-applied',
    what: ({ running }) =>
      running.length
        ? `${listed(running, 4)} run there, but \`bootstrap apply\` did not install them: it has no revision`
        : 'nothing has been applied to it yet',
    repair: () => '`bootstrap plan` shows what `bootstrap apply` would change',
    action: 'plan',
    breaks: WHOLE_NODE,
  }),
  'first-revision-failed': cause<{ readonly revision: number; readonly why: string }>({
    code: 'never-applied',
    what: ({ revision, why }) => `its first revision, ${revision}, was rolled back: ${why}`,
    repair: () => CORRECT_FILE,
    action: 'plan',
    breaks: WHOLE_NODE,
  }),
  unfinished: cause<{ readonly revision: number; readonly state: string }>({
    code: 'unfinished',
    what: ({ revision, state }) =>
      state === 'placed'
        ? `revision ${revision} was installed, but never confirmed`
        : `the installation of revision ${revision} was interrupted (${state})`,
    repair: (_, { node }) =>
      `\`bootstrap apply --node ${node}\` completes it, \`bootstrap rollback --node ${node}\` undoes it`,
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
    what: ({ revision, files }) => {
      const detailsByPath = groupByKey(files.map(({ path, detail }) => [path, detail]));
      const all = [...detailsByPath].map(([path, details]) => `${path} (${details.join(', ')})`);
      return `${count(all.length, 'file')} changed since revision ${revision ?? '?'}: ${listed(all)}`;
    },
    repair: (_, { apply }) => `${apply} restores the files; ${apply.replace('apply', 'plan')} shows the changes first`,
    action: 'plan',
    breaks: ({ readers }) => readers,
    follows: ['files'],
  }),
  stray: cause<{ readonly path: string; readonly copyOf: Part | undefined }>({
    code: 'stray',
    what: ({ path, copyOf }) =>
      `${copyOf ? 'the kubelet may use this copy instead of the manifest' : 'unmanaged file in the manifests directory'}: ${path}`,
    repair: (_, { node }) => `move it away on ${node}: the kubelet runs all files there, except hidden ones`,
    breaks: ({ copyOf }) => (copyOf ? [copyOf] : []),
  }),
  reverted: cause<{ readonly revision: number; readonly at: string; readonly why: string }>({
    code: 'reverted',
    what: ({ revision, at, why }) => `it automatically rolled back revision ${revision} at ${at}: ${why}`,
    repair: () => CORRECT_FILE,
    action: 'plan',
  }),
  'not-applied': cause({
    code: 'not-applied',
    what: () => 'the cluster file has changes that are not applied',
    repair: () => '`bootstrap plan` shows them, `bootstrap apply` applies them',
    action: 'plan',
    follows: ['files'],
  }),
  'pods-differ': cause({
    code: 'not-applied',
    // the API does not show whether the cluster file or the node was changed
    what: () => 'the running pods differ from the cluster file',
    repair: () => '`bootstrap plan` with the same --kubeconfig shows the difference',
  }),
  'removed-trust': cause<{ readonly revisions: readonly number[] }>({
    code: 'given-up',
    what: ({ revisions }) =>
      `keeps ${count(revisions.length, 'revision')} (${listed(revisions.map(String), 5)}) with a removed CA or key`,
    repair: ({ revisions }, { node }) =>
      `\`bootstrap apply --node ${node}\` deletes ${revisions.length === 1 ? 'it' : 'them'}`,
    action: 'plan',
  }),
};
