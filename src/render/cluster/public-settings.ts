import type { Cluster } from '../../config/cluster.ts';
import { isHidden, isSecret, secretsInText } from '../../config/secrecy/secrecy.ts';
import { isList, isMap, type Json, type JsonMap, mapOf, textAt } from '../../util/json.ts';
import { quotesSecretValue } from '../secret-values.ts';

/**
 * The settings of a component for a ConfigMap, which workers, bootstrap tokens and read-only users can read: without the variables that
 * diffs hide, and without secret flags and fields. A list that loses all its entries is left out too.
 */
export function withoutSecretSettings(cluster: Cluster, settings: JsonMap): JsonMap {
  const isSecretText = (name: string, value: string) =>
    isSecret({ kind: 'setting', name, value }) || secretsInText(value).length > 0 || quotesSecretValue(cluster, value);

  const isSecretEntry = (list: string, entry: Json) => {
    const [name, value] = [textAt(entry, 'name'), textAt(entry, 'value')];
    const isVariable = list === 'extraEnvs' && value !== '';
    return (isVariable && isHidden({ kind: 'variable', name, value })) || isSecretText(name, value);
  };

  const publicPart = (name: string, data: Json): Json | undefined => {
    if (name === 'staticPodURLHeader') return undefined;
    if (typeof data === 'string') return isSecretText(name, data) ? undefined : data;
    if (isMap(data)) return publicFields(data);
    if (!isList(data) || !data.length) return data;

    const kept = data.filter((item) => !isSecretEntry(name, item));
    return kept.length ? kept : undefined;
  };

  const publicFields = (map: JsonMap): JsonMap =>
    mapOf(
      Object.entries(map).flatMap(([name, data]) => {
        const kept = publicPart(name, data);
        return kept === undefined ? [] : [[name, kept] as const];
      }),
    );
  return publicFields(settings);
}
