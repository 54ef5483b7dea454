import { type ClusterObject, isBinding } from '../../render/cluster/object.ts';
import { type JsonMap, listAt, textAt } from '../../util/json.ts';
import type { ObjectChange } from '../plan/types.ts';

/**
 * Lists the users, groups and service accounts that a change of a RoleBinding or ClusterRoleBinding adds or removes,
 * for the plan.
 */

/** Such as `User ann`, `ServiceAccount monitoring/prometheus`. */
function subjectsOf(binding: JsonMap | undefined): readonly string[] {
  return listAt(binding, 'subjects').map((subject) => {
    const namespace = textAt(subject, 'namespace');
    const name = textAt(subject, 'name');
    const fullName = namespace ? `${namespace}/${name}` : name;
    return `${textAt(subject, 'kind')} ${fullName}`;
  });
}

/**
 * The subjects that get and lose the rights of a binding; empty for other kinds.
 * @param before undefined if the binding is created
 * @param after undefined if it is deleted
 */
export function subjectChanges(
  object: Pick<ClusterObject, 'kind'>,
  before: JsonMap | undefined,
  after: JsonMap | undefined,
): Pick<ObjectChange, 'added' | 'removed'> {
  if (!isBinding(object)) return {};

  const old = subjectsOf(before);
  const next = subjectsOf(after);
  const added = next.filter((name) => !old.includes(name));
  const removed = old.filter((name) => !next.includes(name));
  return { ...(added.length && { added }), ...(removed.length && { removed }) };
}
