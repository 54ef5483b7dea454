import { planServeFolder } from '../../../directory/write/served-pods.ts';
import { OWN_PODS } from '../../../health/causes/cause.ts';
import { judgeByApi } from '../../../health/pods/dry-run.ts';
import { podNameIn } from '../../../health/pods/manifest.ts';
import { readManifest } from '../../../kubernetes/api/manifest.ts';
import { startingPods } from '../../../rollout/plan/has-changes.ts';
import { nothingChanged } from '../../../util/changed.ts';
import { BootstrapError } from '../../../util/errors.ts';
import type { JsonMap } from '../../../util/json.ts';
import type { TaskInput } from '../input.ts';
import type { Task } from '../task.ts';

/** Rejects new or changed static pods that the API server finds invalid. It knows more rules than those of rendering. */
export const rejectInvalidPods: Task = async (input) => {
  const { config, read, force, signal } = input;
  const { cluster, context } = config;
  // commands that keep the settings, such as a recovery, must not fail because of them
  const keepsPods = context.keepsSettings || context.keepsPods || context.onlyCertificates;
  if (keepsPods || !cluster.controlPlaneNodes.length) return undefined;

  const manifests = [...changedFiles(input), ...changedByUrl(input)];
  const api = manifests.length ? await read.anyApi() : undefined;
  const problems = api ? await judgeByApi(api, manifests, cluster.version.minor, signal) : [];
  if (!problems.length) return undefined;

  return {
    warnings: problems.map((problem) => `the API server finds an invalid static pod: ${problem}`),
    check: () => {
      if (force) return;
      const lines = [`the kubelet would reject a static pod, so ${nothingChanged()}:`, ...problems];
      throw new BootstrapError('cluster-file', lines.join('\n  '), { hint: 'correct its manifest or patch' });
    },
  };
};

/** The manifests of the user's pods and of patched pods that start or restart. */
function changedFiles({ changing, config }: TaskInput): readonly JsonMap[] {
  return changing.flatMap(({ node: { name, fileSet }, plan }) => {
    const patches = config.cluster.controlPlaneNodes.find((node) => node.name === name)?.patches ?? [];
    const isFromUser = (pod: string) =>
      !OWN_PODS.some((own) => own === pod) || patches.some(({ target }) => target === pod);
    const pods = startingPods(plan).filter(isFromUser);

    return fileSet.files
      .filter(({ effect }) => effect.kind === 'manifest' && pods.includes(effect.pod))
      .map(({ content }) => readManifest(content) ?? {});
  });
}

/** The changed manifests of the pods that kubelets download from `bootstrap serve`. */
function changedByUrl(input: TaskInput): readonly JsonMap[] {
  const { served } = input.rendered;
  if (!served.length) return [];

  return planServeFolder(input, input.chosen).changes.flatMap(({ node, pods }) => {
    const list = served.find((each) => each.node === node)?.pods ?? [];
    return list.filter((manifest) => pods.some(({ name }) => name === podNameIn(manifest)));
  });
}
