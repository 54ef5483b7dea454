import type { JsonMap } from '../../util/json.ts';
import type { NodeSelectorTerm, Pod } from './objects.ts';

/** What selectors see of a Node. A label that a patch removes is null. */
export interface SelectedNode {
  readonly name: string;
  readonly labels: JsonMap;
}

type Requirement = NonNullable<NodeSelectorTerm['matchExpressions']>[number];

function isMet({ operator = '', values = [] }: Requirement, value: unknown): boolean {
  const isListed = values.some((each) => each === value);
  const results: Record<string, boolean> = {
    In: isListed,
    NotIn: !isListed,
    Exists: value !== undefined,
    DoesNotExist: value === undefined,
    Gt: Number(value) > Number(values[0]),
    Lt: Number(value) < Number(values[0]),
  };
  return results[operator] === true;
}

/** The only field that a term can select is the name. An empty term matches nothing. */
export const matchesTerm = (
  { matchExpressions = [], matchFields = [] }: NodeSelectorTerm,
  node: SelectedNode,
): boolean =>
  matchExpressions.length + matchFields.length > 0 &&
  matchExpressions.every((each) => isMet(each, node.labels[each.key ?? ''] ?? undefined)) &&
  matchFields.every((each) => isMet(each, node.name));

/** Whether a node meets the `nodeSelector` and the required node affinity of a pod. */
export function selectsNode({ spec }: Pod, node: SelectedNode): boolean {
  if (Object.entries(spec?.nodeSelector ?? {}).some(([key, value]) => node.labels[key] !== value)) return false;

  const terms = spec?.affinity?.nodeAffinity?.requiredDuringSchedulingIgnoredDuringExecution?.nodeSelectorTerms;
  return !terms || terms.some((term) => matchesTerm(term, node));
}
