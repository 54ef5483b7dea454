import { shellQuoted } from '../../util/posix-quote.ts';
import type { ApiKind } from './api-kinds.ts';

/** Deleting an object of these kinds deletes data, or the objects of other users. */
export const PROTECTED_KINDS: readonly ApiKind[] = [
  { apiVersion: 'v1', kind: 'PersistentVolumeClaim', plural: 'persistentvolumeclaims', namespaced: true },
  { apiVersion: 'v1', kind: 'PersistentVolume', plural: 'persistentvolumes', namespaced: false },
  { apiVersion: 'v1', kind: 'Namespace', plural: 'namespaces', namespaced: false },
  {
    apiVersion: 'apiextensions.k8s.io/v1',
    kind: 'CustomResourceDefinition',
    plural: 'customresourcedefinitions',
    namespaced: false,
  },
];

type Kind = Pick<ApiKind, 'apiVersion' | 'kind'>;

export const isProtectedKind = ({ kind }: Pick<Kind, 'kind'>): boolean =>
  PROTECTED_KINDS.some((each) => each.kind === kind);

/** Such as `kubectl delete persistentvolumeclaim data --namespace shop`. */
export function deleteCommand(
  object: Kind & { readonly namespace: string | undefined; readonly name: string },
): string {
  const { apiVersion, kind, namespace, name } = object;
  // For a kind with a dotted API group, kubectl gets the group too, because two groups can have a kind of the same name.
  const isCustom = apiVersion.includes('.') && kind !== 'CustomResourceDefinition';
  const [group] = apiVersion.split('/');
  const resource = isCustom ? `${kind.toLowerCase()}.${group}` : kind.toLowerCase();

  const words = ['kubectl', 'delete', resource, name];
  if (namespace) words.push('--namespace', namespace);
  return words.map(shellQuoted).join(' ');
}
