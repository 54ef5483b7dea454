import type { Json } from '../../util/json.ts';
import { FIELD_ENTRIES } from '../fields.ts';
import { isWorker } from '../node-entries.ts';
import {
  asList,
  asText,
  at,
  childPath,
  fromJson,
  type MapTree,
  mergeTrees,
  type Segment,
  setAt,
  type Tree,
} from '../tree.ts';

/** Adds the defaults that `fields.ts` declares to the merged cluster file. */

export const CONTROL_PLANE_TAINT = [{ key: 'node-role.kubernetes.io/control-plane', effect: 'NoSchedule' as const }];

/** Fills in every default; its origin is the rule that it follows. */
export function withDefaults(spec: MapTree): MapTree {
  const isExternal = at(spec, ['etcd', 'external']) !== undefined;

  let out: Tree = spec;
  for (const [field, { default: [value, reason = ''] = [] }] of FIELD_ENTRIES) {
    if (value === undefined || (isExternal && field.startsWith('spec.etcd.'))) continue;
    out = setDefault(out, field.split('.').slice(1), typeof value === 'function' ? value(out) : value, reason);
  }
  for (const [i, node] of asList(at(out, ['nodes'])).entries()) {
    if (node.kind === 'map' && !isWorker(node))
      out = setDefault(out, ['nodes', i, 'taints'], CONTROL_PLANE_TAINT, 'like kubeadm');
  }
  return out.kind === 'map' ? out : spec;
}

/** The file's `metadata`, with the default cluster name if it has none. */
export function withName(metadata: Tree | undefined): Tree {
  if (asText(at(metadata, ['name'])) !== undefined) return metadata as Tree;
  const name = fromJson('kubernetes', 'metadata.name', { kind: 'default', rule: "kubeadm's default" });
  return setAt(metadata?.kind === 'map' ? metadata : undefined, ['name'], name, 'metadata');
}

/** Sets a default unless the field has a value. A list that the user wrote as `{append: […]}` is appended to the default. */
function setDefault(spec: Tree, path: readonly Segment[], value: Json | undefined, rule: string): Tree {
  const own = at(spec, path);
  const appends = own?.kind === 'list' && own.form === 'append';
  if (value === undefined || (own && !appends)) return spec;

  // a scalar in place of a block is the user's mistake; keep it, so that it is not silently replaced
  const parent = at(spec, path.slice(0, -1));
  if (parent?.kind === 'scalar') return spec;

  const tree = fromJson(value, path.reduce(childPath, 'spec'), { kind: 'default', rule });
  return setAt(spec, path, mergeTrees(tree, own) ?? tree, 'spec');
}
