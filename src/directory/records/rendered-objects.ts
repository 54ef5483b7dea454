import { readManifest } from '../../kubernetes/api/manifest.ts';
import type { Pki } from '../../pki/pki.ts';
import { clusterObjects } from '../../render/cluster/cluster-objects.ts';
import { objectName } from '../../render/cluster/object.ts';
import { withSecretDigests } from '../../render/secret-values.ts';
import { hasApi } from '../../render/view/common.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { isMap, type Json, type JsonMap, mapOf, withEntries } from '../../util/json.ts';
import { sha256 } from '../../util/sha256.ts';
import { emitYaml } from '../../util/yaml-emit.ts';
import type { CheckedCluster } from '../load/load-cluster.ts';

/** `nodes/` records the API objects of each run as text, so that the next run can show how they change without connecting to the API. */

/** An API object that is rendered differently than in the last run. */
export interface ObjectChange {
  readonly kind: 'create' | 'change' | 'remove';
  /** `ConfigMap kube-system/coredns` */
  readonly name: string;
  readonly before: string | undefined;
  readonly after: string | undefined;
}

/**
 * The API objects of the templates as text, by their names; only a hash for a Secret. Undefined if a template has an error, which
 * loading the cluster has reported.
 */
export function objectTexts(
  { cluster, context }: Pick<CheckedCluster, 'cluster' | 'context'>,
  pki: Pki,
): ReadonlyMap<string, string> | undefined {
  try {
    const objects = hasApi(cluster) ? clusterObjects(cluster, pki, context).objects : [];
    return new Map(
      objects.map((object) => {
        const text = emitYaml(object.kind === 'ConfigMap' ? expanded(object.data) : object.data);
        if (object.kind === 'Secret') return [objectName(object), `(secret: ${sha256(text).slice(0, 8)})\n`];
        return [objectName(object), withSecretDigests(cluster, text)];
      }),
    );
  } catch (error) {
    return ignoreBootstrapError(error);
  }
}

/**
 * Splits the files in a ConfigMap into lines, or parses them if they are manifests, so that a diff can show single
 * lines and hide secrets.
 */
function expanded(configMap: JsonMap): JsonMap {
  const { data } = configMap;
  if (!isMap(data)) return configMap;

  const expand = (text: Json): Json => {
    if (typeof text !== 'string' || !text.includes('\n')) return text;
    const document = /^kind: /m.test(text) ? readManifest(text) : undefined;
    return document ?? text.split('\n');
  };
  return withEntries(configMap, { data: mapOf(Object.entries(data).map(([key, text]) => [key, expand(text)])) });
}

/** The differences between two results of {@link objectTexts}. */
export function objectChanges(
  old: ReadonlyMap<string, string>,
  current: ReadonlyMap<string, string>,
): readonly ObjectChange[] {
  const changes: ObjectChange[] = [];
  for (const name of new Set([...current.keys(), ...old.keys()])) {
    const before = old.get(name);
    const after = current.get(name);
    if (before !== after) changes.push({ kind: kindOfChange(before, after), name, before, after });
  }
  return changes;
}

function kindOfChange(before: string | undefined, after: string | undefined): ObjectChange['kind'] {
  if (before === undefined) return 'create';
  return after === undefined ? 'remove' : 'change';
}
