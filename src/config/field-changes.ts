import { entryOf } from '../util/json.ts';
import { FIELD_ENTRIES, type FIELDS, type Field, type FieldChange } from './fields.ts';
import type { Segment } from './tree.ts';

/** Looks up in the table of `fields.ts` what a change of a field restarts, and whether it is rejected. */

type Fields = typeof FIELDS;

/** The fields that declare the effect of a change. */
export const FIELD_CHANGES = Object.fromEntries(
  FIELD_ENTRIES.filter((entry): entry is [string, Field & FieldChange] => entry[1].restarts !== undefined),
);

/** Fields with changes that are rejected. */
export type RejectedField = {
  [Field in keyof Fields]: Fields[Field] extends { refused: object } ? Field : never;
}[keyof Fields];

/** Flags and settings that have the same effect as a field of the cluster file. */
const EQUIVALENT_FIELDS: Readonly<Record<string, keyof Fields>> = {
  'spec.apiServer.extraArgs.etcd-servers': 'spec.etcd.external.endpoints',
  'spec.apiServer.extraArgs.secure-port': 'spec.apiServer.bindPort',
  'spec.kubelet.extraArgs.register-with-taints': 'spec.kubelet.config.registerWithTaints',
  'spec.kubelet.extraArgs.cpu-manager-policy': 'spec.kubelet.config.cpuManagerPolicy',
  'spec.kubelet.extraArgs.memory-manager-policy': 'spec.kubelet.config.memoryManagerPolicy',
  'spec.kubelet.extraArgs.cgroup-root': 'spec.kubelet.config.cgroupRoot',
  'spec.kubelet.extraArgs.cgroup-driver': 'spec.kubelet.config.cgroupDriver',
  'spec.kubelet.extraArgs.cgroups-per-qos': 'spec.kubelet.config.cgroupsPerQOS',
  'spec.kubelet.extraArgs.enable-controller-attach-detach': 'spec.kubelet.config.enableControllerAttachDetach',
  'spec.etcd.local.extraArgs.data-dir': 'spec.etcd.local.dataDir',
  'spec.kubelet.config.containerRuntimeEndpoint': 'spec.kubelet.criSocket',
};

/**
 * The effect of changing a field or a part of it; undefined for a group whose fields each have their own entry.
 */
export function fieldChange(
  segments: readonly Segment[],
): { readonly field: string; readonly change: FieldChange } | undefined {
  const fullPath = fieldOf(segments);
  const pathAndParents = segments.map((_, i) => fieldOf(segments.slice(0, segments.length - i)));

  // The most specific entry wins. An entry that ends in `[]` is about adding and removing items, so it does not apply to the
  // fields of an item. A field of a node falls back to the same field of the spec, and a flag to its equivalent field.
  const field = [`${fullPath}[]`, ...pathAndParents]
    .filter((path) => !path.endsWith('[]') || path.length >= fullPath.length)
    .flatMap((path) => [path, path.replace(/^spec\.nodes\[\]\./, 'spec.')])
    .map((path) => entryOf(EQUIVALENT_FIELDS, path) ?? path)
    .find((path) => Object.hasOwn(FIELD_CHANGES, path));

  if (field === undefined) return undefined;
  const change = FIELD_CHANGES[field];
  return change && { field, change };
}

/** The settings that all components have, such as flags. Certificates do not depend on them. */
const PROGRAM_SETTING = /\.(?:extraArgs|extraEnvs|extraVolumes|resources|config)\b/;

/**
 * What an error in a field means for a renewal of certificates; see `Field.certificates`.
 * @param path of the error, such as `spec.nodes[0].labels.zone`
 */
export function effectOnCertificates(path: string): Field['certificates'] {
  const field = path.replaceAll(/\[\d+\]/g, '[]');
  const isIn = (parent: string) => [field, field.replace('.nodes[].', '.')].some((each) => isAtOrBelow(each, parent));
  const declared = FIELD_ENTRIES.find(([parent, { certificates }]) => certificates && isIn(parent));
  return declared?.[1].certificates ?? (PROGRAM_SETTING.test(field) ? 'none' : undefined);
}

const isAtOrBelow = (field: string, parent: string): boolean =>
  field.startsWith(parent) && /^(?:$|[.[])/.test(field.slice(parent.length));

/** Replaces list indexes: `spec.nodes[].name`. */
export function fieldOf(segments: readonly Segment[]): string {
  return segments
    .map((segment) => (typeof segment === 'number' ? '[]' : `.${segment}`))
    .join('')
    .slice(1);
}

/** `migration` and `refused` both reject every direct change. A `migration` is an alternative in several steps. */
export type ChangeClass = 'nothing' | 'restart' | 'migration' | 'refused';

export function changeClass({ restarts, refused }: FieldChange): ChangeClass {
  if (refused && refused.when === undefined) return refused.instead.length > 1 ? 'migration' : 'refused';
  return restarts.length ? 'restart' : 'nothing';
}

/** What to do instead, one line each; several steps are numbered. */
export function insteadLines(steps: readonly string[]): readonly string[] {
  return steps.length > 1 ? steps.map((step, i) => `${i + 1}. ${step}`) : steps;
}
