import { basename } from 'node:path/posix';
import { parsePath } from '../../config/merge/set-option.ts';
import { at, fromJson, locate } from '../../config/tree.ts';
import { type Diagnostic, errorAt } from '../../util/errors.ts';
import { below, entryOf, listAt } from '../../util/json.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import { BLOCK_OF, type PodComponent } from '../layout.ts';
import { checkPod } from '../static-pods/check-pod.ts';
import { readPodTrees } from '../static-pods/read-pods.ts';
import { asKubernetesReads } from '../static-pods/static-pod.ts';
import { validatePod } from '../static-pods/validate-pod.ts';
import { placeOfField } from '../template/fill.ts';
import { templateOf } from '../template/template.ts';
import { flagSources } from '../view/control-plane.ts';
import type { FieldDiagnostic } from './patch.ts';

/**
 * Checks that a control-plane pod is still valid after the user's templates, settings and patches, with the checks for the user's own
 * static pods.
 */

/**
 * Checks that a control-plane pod is a valid static pod, and still has the name, namespace, host network and program of its
 * component.
 */
export function checkSchema(input: NodeInput, { component, data }: DraftPod): readonly FieldDiagnostic[] {
  const problem = (path: string, message: string, hint?: string) => ({
    ...errorAt(placeOfPodField(input, component, path), `${component}: ${path}${message}`, hint),
    field: parsePath(path),
  });
  if (data['kind'] !== 'Pod') return [problem('kind', ' must be "Pod"')];

  const schemaProblems = isCustomized(input, component) ? podProblems(input, data) : [];
  const problems = schemaProblems.map(({ at: place, message, hint }) =>
    problem(place?.path ?? '', `: ${message}`, hint),
  );

  const containers = listAt(data, 'spec', 'containers');
  const found = containers.findIndex((container) => below(container, 'name') === component);
  // if no container has the component's name, the errors below are reported for the first container
  const index = Math.max(found, 0);

  const mustStay = (path: string, value: unknown, expected: string | boolean, why = '') => {
    if (value !== expected) problems.push(problem(path, ` must stay ${JSON.stringify(expected)}${why}`));
  };
  mustStay('metadata.name', below(data, 'metadata', 'name'), component);
  mustStay('metadata.namespace', below(data, 'metadata', 'namespace'), 'kube-system');
  mustStay(
    'spec.hostNetwork',
    below(data, 'spec', 'hostNetwork'),
    true,
    ': the components of a control-plane node use the host network to connect to each other',
  );
  mustStay(`spec.containers[${index}].name`, below(containers[index], 'name'), component);

  const program = below(containers[index], 'command', 0);
  if (typeof program !== 'string' || basename(program) !== component) {
    const message = ` must be ${component}, the program to which the flags after it belong`;
    problems.push(problem(`spec.containers[${index}].command[0]`, message));
  }
  return problems;
}

/** Checks the values of a pod like the kubelet. The pod must match the schema. */
export function checkValues(input: NodeInput, { component, data }: DraftPod): readonly FieldDiagnostic[] {
  if (!isCustomized(input, component)) return [];

  const tree = asKubernetesReads(fromJson(data, '', { kind: 'default', rule: 'rendered' }));
  return validatePod(tree, input.cluster.version.minor).map((diagnostic) => {
    const path = diagnostic.at?.path ?? '';
    const message = `${component}: ${path}: ${diagnostic.message}`;
    return { ...diagnostic, at: placeOfPodField(input, component, path), message, field: parsePath(path) };
  });
}

/**
 * Whether the user has changed the pod in a way that can make it invalid. Other pods are not checked, because the built-in
 * templates give valid pods (test/render/manifests/pod-schema.test.ts).
 */
function isCustomized({ node, templates }: NodeInput, component: PodComponent): boolean {
  const { resources, extraEnvs } = node[BLOCK_OF[component]];
  return (
    !templates.get(flagSources(component).template)?.builtin ||
    node.patches.length > 0 ||
    resources !== undefined ||
    extraEnvs.some((env) => env.valueFrom !== undefined)
  );
}

/** The errors of a manifest as a static pod, at their paths. */
export function podProblems(
  { cluster, node }: Pick<NodeInput, 'cluster' | 'node'>,
  data: DraftPod['data'],
): readonly Diagnostic[] {
  const { pods, diagnostics } = readPodTrees([fromJson(data, '', { kind: 'default', rule: 'rendered' })]);
  const where = { via: 'file', node: node.name, minor: cluster.version.minor, byMirror: true } as const;
  return [...diagnostics, ...pods.flatMap((pod) => checkPod(pod, where))].filter(
    ({ severity }) => severity === 'error',
  );
}

const SETTING_BY_POD_FIELD: Readonly<Record<string, string>> = {
  env: 'extraEnvs',
  resources: 'resources',
  volumeMounts: 'extraVolumes',
  volumes: 'extraVolumes',
};

/**
 * Where to report a problem of this pod field: at the cluster file's setting for it, if that is set; otherwise in the template.
 */
function placeOfPodField({ node, templates }: NodeInput, component: PodComponent, path: string) {
  const setting = path
    .split(/[.[]/)
    .map((step) => entryOf(SETTING_BY_POD_FIELD, step))
    .find(Boolean);

  const place = setting === undefined ? undefined : [BLOCK_OF[component], setting];
  if (place && at(node.blocks, place)) return locate(node.blocks, place);
  return placeOfField(templateOf({ templates }, flagSources(component).template), parsePath(path));
}
