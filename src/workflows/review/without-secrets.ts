/** Keeps secrets out of the output of `plan --base` (see review.ts), which is often posted on a pull request. */

import type { ValuesEditor } from '../../directory/load/edit-values.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { FileChange, NodePlan } from '../../rollout/plan/types.ts';
import { BootstrapError } from '../../util/errors.ts';
import { type Review, type ReviewRequest, reviewCluster } from './review.ts';
import type { Revision } from './revision.ts';
import { messageHider, newSecretValues } from './secret-values.ts';

/**
 * A review that can be published. A cluster with secret values is reviewed twice:
 * 1. With its real values. This decides what changes, restarts, or is rejected.
 * 2. With placeholders. All diffs and all reasons for restarts come from this run, whose templates never insert a secret.
 *
 * Any other text is shown unchanged if the second run has it too. Otherwise it may quote a secret, and is searched for its parts.
 * @throws BootstrapError like {@link reviewCluster}
 */
export async function reviewWithoutSecrets(revision: Revision, workspace: Workspace, request: ReviewRequest) {
  const run = (base: ValuesEditor, head: ValuesEditor, purpose: 'install' | 'keep') => {
    const openWorkspace: ReviewRequest['openWorkspace'] = (paths) => ({
      ...request.openWorkspace(paths),
      valuesEditor: base,
      decryptsSources: undefined,
    });
    const review = reviewCluster(
      revision,
      { ...workspace, valuesEditor: head, decryptsSources: undefined },
      { ...request, openWorkspace, purpose },
    );
    return review.catch(asResult);
  };

  const secrets = newSecretValues();
  const real = await run(secrets.finder, secrets.finder, 'install');
  if (!secrets.texts().length) {
    if (real instanceof BootstrapError) throw real;
    return real;
  }

  // `keep` accepts a placeholder that is not a valid value of its flag
  const withPlaceholders = await run(secrets.replacer('base'), secrets.replacer('head'), 'keep');
  const secretFreeTexts = textsIn(
    withPlaceholders instanceof BootstrapError ? detailsOf(withPlaceholders) : withPlaceholders,
  );
  const hideParts = messageHider(secrets.texts());
  const hide = (text: string) => (secretFreeTexts.has(text) ? secrets.labelPlaceholders(text) : hideParts(text));

  if (!(real instanceof BootstrapError)) return mapTexts(withContentsOf(withPlaceholders, real), hide);
  const { message, hint, diagnostics } = mapTexts(detailsOf(real), hide);
  throw new BootstrapError(real.code, message, { diagnostics, ...(hint && { hint }) });
}

function asResult(error: unknown): BootstrapError {
  if (error instanceof BootstrapError) return error;
  throw error;
}

const detailsOf = ({ message, hint, diagnostics }: BootstrapError) => ({ message, hint, diagnostics });

const NO_CONTENTS = 'the changed lines: a secret value is used in a setting that does not accept a placeholder';

/**
 * Takes the diffs and the reasons for restarts from the review with placeholders, and everything else from the real one. A
 * diff that the review with placeholders lacks is not shown.
 */
function withContentsOf(withPlaceholders: Review | BootstrapError, real: Review): Review {
  if (real.state !== 'compared') return real;

  const shown =
    !(withPlaceholders instanceof BootstrapError) && withPlaceholders.state === 'compared'
      ? withPlaceholders.plan
      : undefined;
  const nodes = new Map([...(shown?.nodes ?? []), ...(shown?.workers ?? [])].map((plan) => [plan.node, plan]));
  const diffs = new Map(shown?.objects.map(({ object, diff }) => [object, diff]));
  const replaceIn = (plan: NodePlan) => withNodeContentsOf(nodes.get(plan.node), plan);

  const plan = {
    ...real.plan,
    nodes: real.plan.nodes.map(replaceIn),
    workers: real.plan.workers.map(replaceIn),
    objects: real.plan.objects.map((change) => ({ ...change, diff: change.diff && diffs.get(change.object) })),
  };
  return { ...real, plan, unchecked: shown ? real.unchecked : [...real.unchecked, NO_CONTENTS] };
}

function withNodeContentsOf(withPlaceholders: NodePlan | undefined, real: NodePlan): NodePlan {
  const replaceIn = (change: FileChange): FileChange => {
    const shown = change.sensitive ? undefined : withPlaceholders?.changes.find(({ path }) => path === change.path);
    return { ...change, sensitive: shown?.sensitive ?? true, diff: shown?.diff, certificates: shown?.certificates };
  };
  const reasonsFor = (name: string) =>
    withPlaceholders?.pods.find(({ pod }) => pod === name)?.why ?? ['its manifest changes'];

  return {
    ...real,
    changes: real.changes.map(replaceIn),
    pods: real.pods.map((pod) => ({ ...pod, why: pod.why.length ? reasonsFor(pod.pod) : [] })),
  };
}

/** Single lower-case words, such as `restart`, are left unchanged: they are codes on which the output depends. */
const CODE = /^[a-z-]*$/;

/** Changes the texts in lists and plain objects. It skips the loaded cluster, which is not printed. */
function mapTexts<T>(data: T, change: (text: string) => string): T {
  if (typeof data === 'string') return (CODE.test(data) ? data : change(data)) as T;
  if (Array.isArray(data)) return data.map((item) => mapTexts(item, change)) as T;
  if (!data || Object.getPrototypeOf(data) !== Object.prototype) return data;

  const fields = Object.entries(data).map(([key, value]) => [key, key === 'cluster' ? value : mapTexts(value, change)]);
  return Object.fromEntries(fields) as T;
}

function textsIn(data: unknown): ReadonlySet<string> {
  const texts = new Set<string>();
  mapTexts(data, (text) => {
    texts.add(text);
    return text;
  });
  return texts;
}
