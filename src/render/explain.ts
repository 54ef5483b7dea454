import type { Cluster, ClusterNode } from '../config/cluster.ts';
import { at, locate } from '../config/tree.ts';
import { lastFlag } from '../kubernetes/flags/command-line.ts';
import type { Located } from '../util/errors.ts';
import { below, entryOf, type Json, mapOf } from '../util/json.ts';
import { didYouMean } from '../util/text.ts';
import { patchOfField } from './check/place.ts';
import type { RenderContext } from './context.ts';
import { draftCluster, draftNode, type NodeDraft } from './draft-node.ts';
import { BLOCK_OF, type PodComponent } from './layout.ts';
import type { FlagUse } from './manifests/flag-use.ts';
import { placeOfValue } from './template/scope.ts';
import { locateSources } from './view/common.ts';
import { flagSources } from './view/control-plane.ts';

/** Finds out for `bootstrap explain` which template, setting or patch gives a flag or a kubelet field its value. */

/** A line of a template, and the fields of the cluster file on which it depends. */
interface TemplateLine {
  readonly file: string;
  readonly line: number;
  readonly from: readonly Located[];
}

export interface FlagExplanation {
  readonly component: PodComponent | 'kubelet';
  readonly flag: string;
  /** The values of the flag; empty = the flag is not set, so the component uses its default unless a field sets it. */
  readonly values: readonly string[];
  readonly origin:
    | ({ readonly kind: 'template' } & TemplateLine)
    | { readonly kind: 'user'; readonly at: Located }
    | { readonly kind: 'patch'; readonly at: Located }
    /** The default was removed by the user or a patch. */
    | { readonly kind: 'removed'; readonly at: Located }
    /** The flag is not set, but a field of KubeletConfiguration has the same effect. */
    | ({ readonly kind: 'field'; readonly field: string } & KubeletFieldExplanation)
    | { readonly kind: 'unset' }
    /** The component does not have this flag in this version. */
    | { readonly kind: 'unknown'; readonly hint: string | undefined };
  /** The line of the template that sets the flag, even if its condition is false for this cluster. */
  readonly template: TemplateLine | undefined;
}

/**
 * Explains the value of a component's flag on a node; also works for invalid flags.
 * @param signs whether the key of the cluster CA is available
 */
export function explainFlag(
  cluster: Cluster,
  node: ClusterNode,
  component: PodComponent | 'kubelet',
  flag: string,
  context: RenderContext,
  signs = true,
): FlagExplanation {
  const draft = draftCluster(cluster, context, signs).find((candidate) => candidate.input.node === node);
  const uses = usesOf(draft, component, flag);
  const template = templateLine(cluster, node, component, flag, context);
  const values = uses.map((use) => use.value ?? 'true');
  return { component, flag, values, origin: origin(lastFlag(uses, flag)), template };

  function origin(use: FlagUse | undefined): FlagExplanation['origin'] {
    if (use?.at) return { kind: use.by === 'patch' ? 'patch' : 'user', at: use.at };
    if (use && template) return { kind: 'template', ...template };

    const removed = template && removedAt();
    if (removed) return { kind: 'removed', at: removed };

    return originWithoutFlag();
  }

  function originWithoutFlag(): FlagExplanation['origin'] {
    const known = context.catalogue.find(component, flag);
    if (component === 'kubelet' && known?.replacedBy !== undefined) {
      const found = explainKubeletField(cluster, node, context, known.replacedBy.split('.'));
      if (found.value !== undefined) return { kind: 'field', field: known.replacedBy, ...found };
    }

    if (known || template) return { kind: 'unset' };
    const names = context.catalogue.flags(component).map((facts) => facts.name);
    return { kind: 'unknown', hint: didYouMean(flag, names) };
  }

  function removedAt(): Located | undefined {
    const arg = node[BLOCK_OF[component]].extraArgs.find((candidate) => candidate.name === flag);
    if (arg) return arg.at;

    const patch = node.patches.findLast(({ target }) => target === component);
    if (!patch) return undefined;

    // a patch has removed the flag only if the node has it without patches
    const unpatched = draftNode({ ...context, cluster, node: { ...node, patches: [] } }, signs);
    return usesOf(unpatched, component, flag).length ? patch.at : undefined;
  }
}

function usesOf(draft: NodeDraft | undefined, component: PodComponent | 'kubelet', flag: string): readonly FlagUse[] {
  const flags =
    component === 'kubelet' ? draft?.kubelet?.flags : draft?.pods.find((pod) => pod.component === component)?.flags;
  return (flags ?? []).filter((use) => use.name === flag);
}

function templateLine(
  cluster: Cluster,
  node: ClusterNode,
  component: PodComponent | 'kubelet',
  flag: string,
  { templates }: RenderContext,
): TemplateLine | undefined {
  const { template: name, sources } = flagSources(component);
  const template = templates.get(name);
  const found = entryOf(template?.flags, flag);
  if (!template || !found) return undefined;

  const fields = found.uses.flatMap((use) => entryOf(sources, use) ?? []);
  const values = found.uses.flatMap((use) => placeOfValue({ cluster, node }, use) ?? []);
  return { file: template.file, line: found.line, from: [...locateSources(cluster, node, fields), ...values] };
}

export interface KubeletFieldExplanation {
  /** The rendered value; undefined = not set, so the kubelet uses its default. */
  readonly value: Json | undefined;
  readonly origin:
    | { readonly kind: 'template' }
    | { readonly kind: 'user'; readonly at: Located }
    | { readonly kind: 'patch'; readonly at: Located }
    /** The default was removed by the user. */
    | { readonly kind: 'removed'; readonly at: Located }
    | { readonly kind: 'unset' }
    /** The field does not exist in this version. */
    | { readonly kind: 'unknown'; readonly message: string; readonly hint: string | undefined };
}

/**
 * Explains the value of a KubeletConfiguration field on a node.
 * @param path such as `['authentication', 'webhook', 'enabled']`
 */
export function explainKubeletField(
  cluster: Cluster,
  node: ClusterNode,
  context: RenderContext,
  path: readonly (string | number)[],
): KubeletFieldExplanation {
  const draft = draftCluster(cluster, context, true).find(({ input }) => input.node === node);
  const value = below(draft?.kubelet?.config, ...path);

  const patch = draft?.kubelet && patchOfField(node, draft.kubelet, path);
  if (patch) return { value, origin: { kind: 'patch', at: patch.at } };

  const full = ['kubelet', 'config', ...path];
  if (at(node.blocks, full)) {
    return { value, origin: { kind: value === undefined ? 'removed' : 'user', at: locate(node.blocks, full) } };
  }
  if (value !== undefined) return { value, origin: { kind: 'template' } };

  const [unknown] = context.catalogue.checkKubeletConfig(nest(path));
  if (!unknown) return { value, origin: { kind: 'unset' } };
  return { value, origin: { kind: 'unknown', message: unknown.message, hint: unknown.hint } };
}

/** A configuration with only this field; null is accepted for any type. */
function nest(path: readonly (string | number)[]): Json {
  return path.reduceRight<Json>((inner, step) => (typeof step === 'number' ? [inner] : mapOf([[step, inner]])), null);
}
