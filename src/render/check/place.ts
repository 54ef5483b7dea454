import type { ClusterNode, Patch } from '../../config/cluster.ts';
import { childPath, locate, type Segment } from '../../config/tree.ts';
import type { FieldDiagnostic } from '../../kubernetes/kubelet/kubelet-config.ts';
import type { Diagnostic, Located } from '../../util/errors.ts';
import { below, entryOf, sameJson } from '../../util/json.ts';
import type { NodeInput } from '../context.ts';
import type { DraftKubelet } from '../draft-node.ts';
import { BLOCK_OF, type PodComponent } from '../layout.ts';
import type { FlagUse } from '../manifests/flag-use.ts';
import { placeInPatch } from '../manifests/patch.ts';
import { placeOfValue } from '../template/scope.ts';
import { templatePlace } from '../template/template.ts';
import { locateSources, locateUnset } from '../view/common.ts';
import { flagSources } from '../view/control-plane.ts';

/** Finds the place at which a problem of a rendered file is reported: the setting, patch or template line that causes it. */

/** The place of a setting that could fix a problem, although the user may not have set it. */
export interface SettingPlace extends Located {
  /** The volume or flag that has the problem. If a template causes it, `blameTemplates` reports the first line with this text. */
  readonly searchText?: string;
}

/**
 * Where a flag's value is set: by the user or a patch; otherwise the first field from which the template computes it; otherwise the
 * version, which determines the default. Defaults in a template of the user refer to that template.
 */
export function placeOfFlag(
  input: NodeInput,
  component: PodComponent | 'kubelet',
  use: FlagUse | undefined,
  flag = use?.name ?? '',
): SettingPlace {
  if (use?.at) return use.at;

  const removed = use ? undefined : removedAt(input, component, flag);
  if (removed) return removed;

  const { template: name, sources } = flagSources(component);
  const template = input.templates.get(name);
  const line = entryOf(template?.flags, flag);
  const valuePlace = line?.uses.map((each) => placeOfValue(input, each)).at(-1);
  if (valuePlace) return valuePlace;

  const isDecidedByTemplate = line !== undefined || use === undefined;
  if (template && !template.builtin && isDecidedByTemplate) return templatePlace(template.file, line?.line ?? 1, 1);

  const paths = (line?.uses ?? []).flatMap((viewField) => entryOf(sources, viewField) ?? []);
  const source = locateSources(input.cluster, input.node, paths)[0] ?? locateUnset(input.cluster, input.node, paths);
  if (source) return source;

  const version = locate(input.cluster.spec, ['kubernetesVersion']);
  // a template can set a flag in a form that `template.flags` does not list, such as an item of a list in brackets
  return use && !line ? { ...version, searchText: `--${flag}` } : version;
}

/** Where a missing default was removed: a user's flag without a value, or a patch. */
function removedAt({ node, templates }: NodeInput, component: PodComponent | 'kubelet', flag: string) {
  const arg = node[BLOCK_OF[component]].extraArgs.find(({ name, values }) => name === flag && !values?.length);
  if (arg) return arg.at;

  const hasDefault = entryOf(templates.get(flagSources(component).template)?.flags, flag);
  if (!hasDefault) return undefined;
  return node.patches.findLast(({ target }) => target === component)?.at;
}

/** The last patch that changed a field of the kubelet's configuration. */
export function patchOfField(
  { patches }: ClusterNode,
  { config, unpatched }: Pick<DraftKubelet, 'config' | 'unpatched'>,
  path: readonly Segment[],
): Patch | undefined {
  if (sameJson(below(config, ...path), below(unpatched, ...path))) return undefined;
  return patches.findLast(({ target }) => target === 'kubeletconfiguration');
}

/**
 * Reports a finding where the value of the field is set: a flag of the kubelet, a patch, or spec.kubelet.config. For a flag or a
 * patch, the place does not show which setting is meant, so the message begins with its name.
 */
export function placedAtField(
  input: NodeInput,
  kubelet: Pick<DraftKubelet, 'config' | 'unpatched' | 'flags'>,
  { path, ...finding }: FieldDiagnostic,
): Diagnostic {
  const { catalogue, node } = input;
  // the path of the field that a flag overrides; [''] matches no field
  const fieldOf = (name: string) => catalogue.find('kubelet', name)?.replacedBy?.split('.') ?? [''];
  const setsField = ({ name, value = '' }: FlagUse): boolean => {
    if (!fieldOf(name).every((step, i) => step === path[i])) return false;
    // this flag overrides only the gates that it names
    return name !== 'feature-gates' || value.includes(String(path[1] ?? ''));
  };

  const use = kubelet.flags.findLast(setsField);
  if (use) {
    const inner = path.slice(fieldOf(use.name).length).join('.');
    const flag = inner ? `--${use.name} (${inner})` : `--${use.name}`;
    const message = `${flag}: ${finding.message}`;
    return { ...finding, message, at: placeOfFlag(input, 'kubelet', use) };
  }

  const patch = patchOfField(node, kubelet, path);
  if (!patch) return { ...finding, at: locate(node.blocks, ['kubelet', 'config', ...path]) };
  return {
    ...finding,
    message: `${path.reduce<string>(childPath, '')}: ${finding.message}`,
    at: placeInPatch(patch, path),
  };
}

/** The path of a component's setting in the cluster file, for hints: `spec.apiServer.extraVolumes`. */
export function settingPath(component: PodComponent, field: string): string {
  const block = component === 'etcd' ? 'etcd.local' : BLOCK_OF[component];
  return `spec.${block}.${field}`;
}
