import type { Cluster } from '../../config/cluster.ts';
import type { Authority } from '../../pki/pki.ts';
import { BootstrapError, type Diagnostic, diagnosticsOf, warningAt } from '../../util/errors.ts';
import { didYouMean, groupByKey } from '../../util/text.ts';
import { clusterObjects, fillObjectTemplates } from '../cluster/cluster-objects.ts';
import type { RenderContext } from '../context.ts';
import { draftNode } from '../draft-node.ts';
import { POLICY_TEMPLATES, policyPath } from '../policies.ts';
import { hasApi } from '../view/common.ts';
import { builtinTemplates } from './builtin.ts';
import { checkOmissions, type Filling } from './omissions.ts';
import { namedValues } from './scope.ts';
import { type Template, type TemplateName, templateOf, templatePlace } from './template.ts';

/**
 * Checks the templates of the user against the cluster. Warns about omitted lines, and about templates and values without effect.
 * @returns also the errors in templates of API objects, which rendering the nodes does not find
 */
export function checkUserTemplates(cluster: Cluster, context: RenderContext): readonly Diagnostic[] {
  const own = [...context.templates.values()].filter(({ builtin }) => !builtin);
  if (!own.length) return context.onlyCertificates ? [] : unusedValues(cluster, [], []);
  const { fillings, filled, errors, isComplete } = fillAll(own, cluster, context);
  const builtin = { templates: builtinTemplates() };
  const omissions = own.flatMap((template) =>
    checkOmissions(template, templateOf(builtin, template.name), fillings.get(template.name) ?? []),
  );
  // after an error, other templates may not have been reached
  if (!isComplete || context.onlyCertificates) return [...omissions, ...errors];
  const used = own.filter(({ name }) => filled.has(name));
  const idle = own.filter((template) => !used.includes(template) && !template.isOptional);
  return [...omissions, ...idle.map(notRendered), ...unusedValues(cluster, used, own)];
}

/** Only the names of the objects and errors matter here, not the certificate. */
const ANY_CA = { authorities: new Map([['kubernetes', { bundle: '' } as Authority] as const]) };

/**
 * Renders the cluster without keys, and records how these templates are filled.
 * @returns `fillings`: for the control-plane nodes, one worker, and the objects that depend on settings; `filled`: the last one of
 * each template that was filled at all; `errors`: of the API objects
 */
export function fillAll(watched: readonly Template[], cluster: Cluster, context: RenderContext) {
  const all: (readonly [TemplateName, Filling])[] = [];
  const templates = new Map(context.templates);
  for (const template of watched) {
    const fill: Template['fill'] = (view, scope) => {
      all.push([template.name, { view, scope }]);
      return template.fill(view, scope);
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
  errorsOf(() => fillObjectTemplates(cluster, recording));
  const fillings = groupByKey(all);
  const errors = errorsOf(() => clusterObjects(cluster, ANY_CA, recording));
  // workers can differ in their unit and container runtime
  if (watched.some(({ name }) => /^(?:kubelet|containerd)\//.test(name) && !fillings.has(name)))
    draft(cluster.workers.slice(1));
  const isComplete = ![...ofNodes, ...errors].some(({ severity }) => severity === 'error');
  return { fillings, filled: new Map(all), errors, isComplete };
}

function notRendered({ file, name }: Template): Diagnostic {
  const flag = Object.entries(POLICY_TEMPLATES).find(([, each]) => each === name)?.[0];
  const hint = flag
    ? `set spec.apiServer.extraArgs.${flag} to ${policyPath(name)}, as the profile "hardened" does`
    : 'enable the component that it belongs to, or remove the file';
  return warningAt(templatePlace(file, 1, 1), 'is not used, because this cluster does not render it', hint);
}

/**
 * Warns about values that no template refers to.
 * @param rendered the templates that this cluster renders
 * @param own all templates of the user
 */
function unusedValues(
  cluster: Cluster,
  rendered: readonly Template[],
  own: readonly Template[],
): readonly Diagnostic[] {
  const valuesIn = (templates: readonly Template[]) =>
    templates.flatMap(({ names = [] }) => names.filter((name) => name.startsWith('values.')));
  const withReplaced = (template: Template | undefined): readonly Template[] =>
    template ? [template, ...withReplaced(template.replaces)] : [];
  // a profile's default is not a mistake if this cluster replaces the profile's template, or does not render it
  const [inRendered, inAny] = [valuesIn(rendered), valuesIn(own.flatMap(withReplaced))];
  const isPart = (inner: string, outer: string) => inner.startsWith(`${outer}.`) || inner.startsWith(`${outer}[`);
  const unused = [...namedValues(cluster)].filter(([name, { origin }]) => {
    const names = origin.kind === 'profile' ? inAny : inRendered;
    return !names.some((each) => each === name || isPart(each, name) || isPart(name, each));
  });
  return unused
    .filter(([name]) => !unused.some(([outer]) => isPart(name, outer)))
    .map(([name, { path, origin }]) => {
      const hint = didYouMean(name, inRendered) ?? `remove it, or use it in a template as ${name}`;
      return warningAt({ path, origin }, 'is not used by any template of this cluster', hint);
    });
}
