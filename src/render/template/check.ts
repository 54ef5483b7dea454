import type { Cluster } from '../../config/cluster.ts';
import { asList, at, entriesOf, type Tree } from '../../config/tree.ts';
import type { Authority } from '../../pki/pki.ts';
import { BootstrapError, type Diagnostic, diagnosticsOf, uniqueDiagnostics, warningAt } from '../../util/errors.ts';
import { groupByKey, nearest } from '../../util/text.ts';
import { POLICY_TEMPLATES, policyPath } from '../api-server/policies.ts';
import { clusterObjects, fillObjectTemplates } from '../cluster/cluster-objects.ts';
import type { RenderContext } from '../context.ts';
import { draftNode } from '../draft-node.ts';
import { hasApi } from '../view/common.ts';
import { builtinTemplates } from './builtin.ts';
import { checkImages } from './images.ts';
import { checkOmissions, type Filling } from './omissions.ts';
import { checkOrigin } from './origin.ts';
import { isForNodes, valuesBelow } from './scope.ts';
import { type Template, type TemplateName, templateOf, templatePlace } from './template.ts';

/**
 * Checks the templates of the user against the cluster. Warns about omitted lines, and about templates and values without effect.
 * @returns also the errors in templates of API objects, which rendering the nodes does not find
 */
export function checkUserTemplates(cluster: Cluster, context: RenderContext): readonly Diagnostic[] {
  const userTemplates = [...context.templates.values()].filter(({ builtin }) => !builtin);
  if (!userTemplates.length) return context.onlyCertificates ? [] : unusedValues(cluster, context, []);

  const { fillings, filled, errors, warnings, isComplete } = fillAll(userTemplates, cluster, context);
  const builtin = { templates: builtinTemplates() };
  const outdated = userTemplates.flatMap((template) => [
    ...checkOmissions(template, templateOf(builtin, template.name), fillings.get(template.name) ?? []),
    ...(filled.has(template.name) ? checkOrigin(template) : []),
  ]);
  const found = [...outdated, ...warnings];

  // after an error, other templates may not have been reached
  if (!isComplete || context.onlyCertificates) return [...found, ...errors];

  const used = userTemplates.filter(({ name }) => filled.has(name));
  const idle = userTemplates.filter((template) => !used.includes(template) && !template.isOptional);
  return [...found, ...idle.map(notRendered), ...unusedValues(cluster, context, used)];
}

/** A placeholder for the CA: only the names of the objects and their errors matter here, not the certificate. */
const ANY_CA = { authorities: new Map([['kubernetes', { bundle: '' } as Authority] as const]) };

/**
 * Renders the cluster without keys, and records how these templates are filled.
 * @returns `fillings`: by template, the arguments of each call for the control-plane nodes, the first worker, and the API objects that
 * depend on settings; `filled`: the last arguments of each template that was filled at all; `errors`: the errors of the API objects
 */
export function fillAll(watched: readonly Template[], cluster: Cluster, context: RenderContext) {
  const recorded: (readonly [TemplateName, Filling])[] = [];
  const warnings: (readonly Diagnostic[])[] = [];
  const templates = new Map(context.templates);
  for (const template of watched) {
    const fill: Template['fill'] = (view, scope) => {
      recorded.push([template.name, { view, scope }]);
      const text = template.fill(view, scope);
      const result = template.lastResult();
      if (result) warnings.push(result.warnings, checkImages(result, cluster, view));
      return text;
    };
    templates.set(template.name, { ...template, fill });
  }
  const recording = { ...context, templates };

  const errorsOf = (fillObjects: () => unknown): readonly Diagnostic[] => {
    try {
      if (hasApi(cluster)) fillObjects();
      return [];
    } catch (error) {
      if (error instanceof BootstrapError) return diagnosticsOf(error);
      throw error;
    }
  };
  const draft = (nodes: Cluster['workers']) =>
    nodes.flatMap((node) => draftNode({ ...recording, cluster, node }, true).diagnostics);

  const ofNodes = draft([...cluster.controlPlaneNodes, ...cluster.workers.slice(0, 1)]);
  // this call only records the fillings; `clusterObjects` below finds the same errors
  errorsOf(() => fillObjectTemplates(cluster, recording));
  const fillings = groupByKey(recorded);
  const errors = errorsOf(() => clusterObjects(cluster, ANY_CA, recording));

  // other workers are drafted only to record their templates and warnings: they can differ in unit, container runtime and values
  const mayBeOnOtherWorkers = watched.some(({ name }) => /^(?:kubelet|containerd)\//.test(name) && !fillings.has(name));
  draft(mayBeOnOtherWorkers ? cluster.workers.slice(1) : workersWithOwnValues(cluster));

  const isComplete = ![...ofNodes, ...errors].some(({ severity }) => severity === 'error');
  return { fillings, filled: new Map(recorded), errors, warnings: uniqueDiagnostics(warnings.flat()), isComplete };
}

/** One worker for each group or node that overrides `spec.values`. */
function workersWithOwnValues({ workers }: Cluster): Cluster['workers'] {
  const byLastOverride = new Map(workers.map((node) => [node.values.at(-1), node]));
  return [...byLastOverride.values()].filter(({ values }) => values.length);
}

function notRendered({ file, name }: Template): Diagnostic {
  const flag = Object.entries(POLICY_TEMPLATES).find(([, each]) => each === name)?.[0];
  const hint = flag
    ? `set spec.apiServer.extraArgs.${flag} to ${policyPath(name)}, as the profile "hardened" does`
    : 'enable the component that it belongs to, or remove the file';
  return warningAt(templatePlace(file, 1, 1), 'is not used, because this cluster does not render it', hint);
}

/** The number of warnings is limited, because each searches all names for a similar one. */
const MOST_UNUSED = 20;

/**
 * Warns about values that no template refers to.
 * @param rendered the templates that this cluster renders
 */
function unusedValues({ spec }: Cluster, context: RenderContext, rendered: readonly Template[]): readonly Diagnostic[] {
  const { sourceNames = [], hasIdleSources } = context;
  const namesIn = (templates: readonly Template[]) =>
    indexNames([...sourceNames, ...templates.flatMap(({ names = [] }) => names)]);
  const withReplaced = (template: Template | undefined): readonly Template[] =>
    template ? [template, ...withReplaced(template.replaces)] : [];
  // a profile's default is not a mistake if this cluster replaces the profile's template, or does not render it
  const inAny = namesIn([...context.templates.values()].flatMap(withReplaced));
  const inRendered = namesIn(rendered);
  const onNodes = namesIn(rendered.filter(({ name }) => isForNodes(name)));

  // descends into a map only if templates use some of its keys; otherwise the entire map is reported once
  const findUnused = (tree: Tree | undefined, parent: string, inScope: typeof inAny): ReturnType<typeof valuesBelow> =>
    valuesBelow(tree, parent).flatMap(([name, value]) => {
      // a value from a profile counts as used if any template refers to it, even one that this cluster does not render
      const isDefault = value.origin.kind === 'profile';
      const { used, parents } = isDefault ? inAny : inScope;
      if (used.has(name) || used.has('values') || (isDefault && hasIdleSources)) return [];
      return parents.has(name) ? findUnused(value, name, inScope) : [[name, value] as const];
    });

  const groupsAndNodes = [
    ...entriesOf(at(spec, ['nodeGroups'])).map(([, group]) => group),
    ...asList(at(spec, ['nodes'])),
  ];
  const unused = [
    ...findUnused(at(spec, ['values']), 'values', inRendered),
    ...groupsAndNodes.flatMap((owner) => findUnused(at(owner, ['values']), 'values', onNodes)),
  ];

  const warnings = unused.slice(0, MOST_UNUSED).map(([name, { path, origin }]) => {
    if (inRendered.used.has(name))
      return warningAt({ path, origin }, 'is only used by templates that belong to no node', `set spec.${name}`);
    const hint = similarValue(name, inRendered.used) ?? `remove it, or use it in a template as ${name}`;
    return warningAt({ path, origin }, 'is not used by any template of this cluster', hint);
  });
  const more = unused.length - warnings.length;
  return more ? [...warnings, warningAt(undefined, `more values are not used by any template: ${more}`)] : warnings;
}

/** Compares only the last keys of values in the same map: with the common beginning, any two short names would be similar. */
function similarValue(name: string, used: ReadonlySet<string>): string | undefined {
  const parent = name.slice(0, name.lastIndexOf('.') + 1);
  const siblings = [...used].flatMap((each) =>
    each.startsWith(parent) ? each.slice(parent.length).split(/[.[]/, 1) : [],
  );
  const key = nearest(name.slice(parent.length), siblings);
  return key && `did you mean "${parent}${key}"?`;
}

/** The names of values, and those of the maps that contain them. */
function indexNames(names: readonly string[]) {
  const used = new Set(names.filter((name) => /^values(?:\.|$)/.test(name)));
  const parents = new Set(
    [...used].flatMap((name) => [...name.matchAll(/[.[]/g)].map(({ index }) => name.slice(0, index))),
  );
  return { used, parents };
}
