import type { ComponentSettings, ExtraEnv, ExtraVolume } from '../../config/cluster.ts';
import { containerOf } from '../../kubernetes/api/manifest.ts';
import { canonicalQuantity } from '../../kubernetes/values/quantity.ts';
import { below, isList, isMap, type Json, type JsonMap, listAt, mapOf, withEntries } from '../../util/json.ts';
import { overlayCommand } from './flag-use.ts';
import { mergePatch } from './patch.ts';

/** Merges the user's flags, environment, volumes and resources into the pod of the template. */
export function overlayPod(pod: JsonMap, component: string, settings: ComponentSettings): JsonMap {
  const { extraArgs, extraEnvs, extraVolumes, resources } = settings;
  return changeContainer(withVolumes(pod, extraVolumes), component, (container) => {
    const changed: Record<string, Json> = {};
    if (extraArgs.length) changed['command'] = overlayCommand(listAt(container, 'command'), extraArgs);
    if (extraEnvs.length) changed['env'] = overlayEnv(container['env'], extraEnvs);
    if (extraVolumes.length) changed['volumeMounts'] = overlayMounts(container['volumeMounts'], extraVolumes);
    if (resources !== undefined)
      changed['resources'] = canonicalResources(mergePatch(container['resources'], resources));
    return changed;
  });
}

/** A copy of the pod in which the component's container has the fields that `change` returns. */
export function changeContainer(
  pod: JsonMap,
  component: string,
  change: (container: JsonMap) => Readonly<Record<string, Json | undefined>>,
): JsonMap {
  const target = containerOf(pod, component);
  const spec = pod['spec'];
  if (!target || !isMap(spec)) return pod;

  const containers = listAt(spec, 'containers').map((container) =>
    container === target ? withEntries(target, change(target)) : container,
  );
  return withEntries(pod, { spec: withEntries(spec, { containers }) });
}

/** Quantities in Kubernetes' canonical form; invalid ones are left for the schema to reject. */
function canonicalResources(resources: Json): Json {
  if (!isMap(resources)) return resources;

  const changed: Record<string, Json> = {};
  for (const kind of ['limits', 'requests']) {
    const amounts = resources[kind];
    if (!isMap(amounts)) continue;
    changed[kind] = mapOf(Object.entries(amounts).map(([name, amount]) => [name, canonicalQuantity(amount) ?? amount]));
  }
  return withEntries(resources, changed);
}

/** A variable of the user replaces an existing one of the same name. */
function overlayEnv(env: Json | undefined, extra: readonly ExtraEnv[]): Json {
  const added = extra.map(({ name, value, valueFrom }) => ({
    name,
    // Kubernetes omits empty values too
    ...(value && { value }),
    ...(valueFrom !== undefined && { valueFrom }),
  }));
  return uniqueByName([...(isList(env) ? env : []), ...added]);
}

function overlayMounts(mounts: Json | undefined, volumes: readonly ExtraVolume[]): Json {
  const added = volumes.map(({ name, mountPath, readOnly }) => ({ mountPath, name, ...(readOnly && { readOnly }) }));
  return uniqueByName([...(isList(mounts) ? mounts : []), ...added]);
}

/** A volume replaces an existing one of the same name, as in kubeadm. */
function withVolumes(pod: JsonMap, volumes: readonly ExtraVolume[]): JsonMap {
  const spec = pod['spec'];
  if (!volumes.length || !isMap(spec)) return pod;
  const added = volumes.map(({ name, hostPath, pathType }) => ({ hostPath: { path: hostPath, type: pathType }, name }));
  return withEntries(pod, {
    spec: withEntries(spec, { volumes: uniqueByName([...listAt(spec, 'volumes'), ...added]) }),
  });
}

/** Sorts items by name. If several have the same name, only the last one is kept. */
function uniqueByName(items: readonly Json[]): readonly Json[] {
  const named = new Map(items.map((item) => [String(below(item, 'name') ?? ''), item]));
  return [...named].sort(([a], [b]) => (a < b ? -1 : 1)).map(([, item]) => item);
}
