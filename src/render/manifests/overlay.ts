import type { ComponentSettings, ExtraEnv, ExtraVolume } from '../../config/cluster.ts';
import { containerOf } from '../../kubernetes/api/manifest.ts';
import { canonicalQuantity } from '../../kubernetes/values/quantity.ts';
import { below, isList, isMap, type Json, type JsonMap, listAt, mapOf, withEntries } from '../../util/json.ts';
import { overlayCommand } from './flag-use.ts';
import { mergePatch } from './patch.ts';

/** Third step: merges the user's flags, environment, volumes and resources into the pod of the template. */
export function overlayPod(pod: JsonMap, component: string, settings: ComponentSettings): JsonMap {
  return changeContainer(withVolumes(pod, settings.extraVolumes), component, (container) => ({
    ...(settings.extraArgs.length && { command: overlayCommand(listAt(container, 'command'), settings.extraArgs) }),
    ...(settings.extraEnvs.length && { env: overlayEnv(container['env'], settings.extraEnvs) }),
    ...(settings.extraVolumes.length && {
      volumeMounts: overlayMounts(container['volumeMounts'], settings.extraVolumes),
    }),
    ...(settings.resources !== undefined && {
      resources: canonicalResources(mergePatch(container['resources'], settings.resources)),
    }),
  }));
}

/** A copy of the pod in which the component's container has the fields that `change` returns. */
export function changeContainer(
  pod: JsonMap,
  component: string,
  change: (container: JsonMap) => Readonly<Record<string, Json | undefined>>,
): JsonMap {
  const mine = containerOf(pod, component);
  const spec = pod['spec'];
  if (!mine || !isMap(spec)) return pod;

  const containers = listAt(spec, 'containers').map((container) =>
    container === mine ? withEntries(mine, change(mine)) : container,
  );
  return withEntries(pod, { spec: withEntries(spec, { containers }) });
}

/** Quantities in Kubernetes' canonical form; invalid ones are left for the schema to reject. */
function canonicalResources(resources: Json): Json {
  if (!isMap(resources)) return resources;

  const changed = ['limits', 'requests'].flatMap((kind) => {
    const amounts = resources[kind];
    if (!isMap(amounts)) return [];
    const written = Object.entries(amounts).map(
      ([name, amount]) => [name, canonicalQuantity(amount) ?? amount] as const,
    );
    return [[kind, mapOf(written)] as const];
  });
  return withEntries(resources, Object.fromEntries(changed));
}

/** By name; the last one of each name applies. */
function overlayEnv(env: Json | undefined, extra: readonly ExtraEnv[]): Json {
  const own = extra.map(({ name, value, valueFrom }) => ({
    name,
    // Kubernetes omits empty values too
    ...(value && { value }),
    ...(valueFrom !== undefined && { valueFrom }),
  }));
  return byName([...(isList(env) ? env : []), ...own]);
}

function overlayMounts(mounts: Json | undefined, volumes: readonly ExtraVolume[]): Json {
  const own = volumes.map(({ name, mountPath, readOnly }) => ({ mountPath, name, ...(readOnly && { readOnly }) }));
  return byName([...(isList(mounts) ? mounts : []), ...own]);
}

/** A volume replaces an existing one of the same name, as in kubeadm. */
function withVolumes(pod: JsonMap, volumes: readonly ExtraVolume[]): JsonMap {
  const spec = pod['spec'];
  if (!volumes.length || !isMap(spec)) return pod;
  const own = volumes.map(({ name, hostPath, pathType }) => ({ hostPath: { path: hostPath, type: pathType }, name }));
  return withEntries(pod, { spec: withEntries(spec, { volumes: byName([...listAt(spec, 'volumes'), ...own]) }) });
}

/** Sorted by name; the last one of each name applies. */
function byName(items: readonly Json[]): readonly Json[] {
  const named = new Map(items.map((item) => [String(below(item, 'name') ?? ''), item]));
  return [...named].sort(([a], [b]) => (a < b ? -1 : a > b ? 1 : 0)).map(([, item]) => item);
}
