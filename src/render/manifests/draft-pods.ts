import type { Patch } from '../../config/cluster.ts';
import { argsWithProtections } from '../../config/merge/protected-flags.ts';
import { BootstrapError, type Diagnostic, warningAt } from '../../util/errors.ts';
import type { JsonMap } from '../../util/json.ts';
import { checkFlags } from '../check/flags.ts';
import { checkMounts } from '../check/mounts.ts';
import { blamePatches, checkEnvs, checkHidingVolumes, checkRequests, checkSources } from '../check/pod.ts';
import { checkProbePorts } from '../check/probes.ts';
import { type DraftPod, getsProtection, inSettings, type NodeInput } from '../context.ts';
import { BLOCK_OF, MANIFESTS, POD_COMPONENTS, type PodComponent } from '../layout.ts';
import { fillAndParse } from '../template/parse.ts';
import { VIEWS } from '../view/control-plane.ts';
import { podFlags } from './flag-use.ts';
import { overlayPod } from './overlay.ts';
import { applyPatches } from './patch.ts';
import { checkSchema, checkValues } from './pod-schema.ts';

/**
 * Builds each control-plane pod: fills its template, merges the user's settings into it (`overlay.ts`), applies `spec.patches`, and
 * checks the result.
 */

export interface Checked<T> {
  readonly value: T;
  readonly diagnostics: readonly Diagnostic[];
}

/** A pod whose errors can be traced back to the patch that causes them. */
export interface PatchedPod extends DraftPod {
  readonly unpatched: JsonMap;
  /** Runs a check on the pod, and reports each error at the patch that causes it. */
  readonly blaming: (check: (pod: DraftPod) => readonly Diagnostic[]) => readonly Diagnostic[];
}

/**
 * The control-plane pods of one node: filled, parsed, merged and checked.
 * @param signs whether the key of the cluster CA is available
 */
export function draftPods(input: NodeInput, signs: boolean): Checked<readonly PatchedPod[]> {
  const isLocal = input.cluster.etcd.kind === 'local';
  const components = POD_COMPONENTS.filter((component) => component !== 'etcd' || isLocal);
  const planned = components.map((component) => attempt(() => draftPod(input, component, signs)));
  const unusedPatches = isLocal ? [] : input.node.patches.filter((patch) => patch.target === 'etcd');

  return {
    value: planned.flatMap(({ value }) => value ?? []),
    diagnostics: [
      ...planned.flatMap(({ diagnostics }) => diagnostics),
      ...unusedPatches.map((patch) => warningAt(patch.at, 'has no effect, because etcd is external')),
    ],
  };
}

/** If a template of the user cannot be filled, this is reported, and the other checks continue. */
export function attempt<T>(plan: () => Checked<T>): Checked<T | undefined> {
  try {
    return plan();
  } catch (error) {
    if (error instanceof BootstrapError && error.code === 'cluster-file' && error.diagnostics.length)
      return { value: undefined, diagnostics: error.diagnostics };
    throw error;
  }
}

function draftPod(input: NodeInput, component: PodComponent, signs: boolean): Checked<PatchedPod> {
  const block = BLOCK_OF[component];
  const own = input.node[block];
  // safe defaults are added to some of the user's flags, except for those that would make a renewal restart the pod
  const mayAdd = getsProtection(input, `${MANIFESTS}/${component}.yaml`);
  const settings = { ...own, extraArgs: argsWithProtections(input.cluster, block, own, mayAdd) };
  const filled = fillAndParse(input, `manifests/${component}.yaml`, VIEWS[component]({ ...input, signs }));
  const overlaid = overlayPod(filled, component, settings);
  const { data, applied, diagnostics } = applyPatches(overlaid, component, input.node.patches);

  const podOf = (pod: JsonMap, patches: readonly Patch[]): DraftPod => ({
    component,
    data: pod,
    flags: podFlags(pod, component, settings.extraArgs, patches, overlaid),
  });
  const patched = podOf(data, applied);
  const blaming: PatchedPod['blaming'] = (check) =>
    blamePatches(check(patched), applied, (count) => {
      const patches = applied.slice(0, count);
      return check(podOf(applyPatches(overlaid, component, patches).data, patches));
    });
  const pod = { ...patched, unpatched: overlaid, blaming };

  const found = [...diagnostics, ...blaming((each) => checkSchema(input, each))];
  // other checks need a valid pod
  if (found.some((diagnostic) => diagnostic.severity === 'error')) return { value: pod, diagnostics: found };

  return {
    value: pod,
    diagnostics: [...found, ...blaming((each) => checkPod(input, each)), ...checkEnvs(input, component)],
  };
}

/** All checks of a pod that matches the schema. */
function checkPod(input: NodeInput, pod: DraftPod): readonly Diagnostic[] {
  const ofRequests = checkRequests(input, pod);
  // `checkRequests` has better advice, because it knows which requests are from the template
  const ofValues = checkValues(input, pod).filter(({ field }) => !ofRequests.length || !field?.includes('requests'));
  return inSettings(input, [
    ...checkFlags(input, pod.component, pod.flags, input.node[BLOCK_OF[pod.component]].extraArgs),
    ...checkMounts(input, pod),
    ...checkHidingVolumes(input, pod),
    ...checkSources(input, pod),
    ...checkProbePorts(input, pod),
    ...ofRequests,
    ...ofValues,
  ]);
}
