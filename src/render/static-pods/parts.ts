import { asBoolean, asList, asNumber, asText, at, locate, type Segment, type Tree } from '../../config/tree.ts';
import { type Diagnostic, errorAt, type Located } from '../../util/errors.ts';
import { quote } from '../../util/text.ts';

/** Accessors for a pod manifest in the form of a `Tree`, which the checks in this folder share. */

const CONTAINER_LISTS = ['initContainers', 'containers', 'ephemeralContainers'] as const;

export function containersOf(pod: Tree) {
  return CONTAINER_LISTS.flatMap((list) =>
    asList(at(pod, ['spec', list])).map((tree) => ({
      tree,
      list,
      name: textIn(tree, 'name'),
      /** Runs as long as the pod: a normal container, or an init container with `restartPolicy: Always`. */
      stays: list !== 'initContainers' || textIn(tree, 'restartPolicy') === 'Always',
    })),
  );
}

export function volumesOf(pod: Tree): readonly Tree[] {
  return asList(at(pod, ['spec', 'volumes']));
}

/** The string at a path, or '' if it is missing: Kubernetes treats both the same. */
export function textIn(tree: Tree | undefined, ...path: readonly Segment[]): string {
  return asText(at(tree, path)) ?? '';
}

export function numberIn(tree: Tree | undefined, ...path: readonly Segment[]): number | undefined {
  return asNumber(at(tree, path));
}

export function isTrueIn(tree: Tree | undefined, ...path: readonly Segment[]): boolean {
  return asBoolean(at(tree, path));
}

/** Whether a value other than an empty map, list or string is set. */
export function isSetIn(tree: Tree | undefined, ...path: readonly Segment[]): boolean {
  const found = at(tree, path);
  if (found?.kind === 'map') return found.entries.size > 0;
  if (found?.kind === 'list') return found.items.length > 0;
  return found !== undefined && found.value !== null && found.value !== '';
}

/** The keys of a map; empty for other values. */
export function keysIn(tree: Tree | undefined, ...path: readonly Segment[]): readonly string[] {
  const found = at(tree, path);
  return found?.kind === 'map' ? [...found.entries.keys()] : [];
}

/** The place of a field's key in its file; that of its value if the key's place is unknown. */
export function locateKey(tree: Tree, ...path: readonly Segment[]): Located {
  const found = locate(tree, path);
  const parent = at(tree, path.slice(0, -1));
  const origin = parent?.kind === 'map' ? parent.keys?.get(String(path.at(-1))) : undefined;
  return { path: found.path, origin: origin ?? found.origin };
}

/** An error for each item of a list that has the same value in `field` as an earlier item. */
export function duplicates(
  items: readonly Tree[],
  field: string,
  message: (value: string) => string,
): readonly Diagnostic[] {
  const values = items.map((item) => textIn(item, field));
  return items.flatMap((item, i) => {
    const value = values[i];
    return value && values.indexOf(value) < i ? [errorAt(locate(item, [field]), message(quote(value)))] : [];
  });
}

/**
 * The host ports that the pod uses, as counted by the kubelet when it admits a pod (pkg/scheduler/util/utils.go, GetHostPorts). With
 * hostNetwork, all container ports are host ports (pkg/apis/core/v1/defaults.go, defaultHostNetworkPorts).
 */
export function hostPortsOf(pod: Tree) {
  const onHost = isTrueIn(pod, 'spec', 'hostNetwork');
  const containers = containersOf(pod).filter(({ stays, list }) => stays && list !== 'ephemeralContainers');
  const ports = containers.flatMap(({ tree }) => asList(at(tree, ['ports'])));

  return ports.flatMap((item) => {
    const field = numberIn(item, 'hostPort') ? 'hostPort' : 'containerPort';
    const port = numberIn(item, field);
    if (!port || (field === 'containerPort' && !onHost)) return [];

    const protocol = textIn(item, 'protocol');
    return {
      port,
      protocol: protocol === 'UDP' || protocol === 'SCTP' ? protocol : 'TCP',
      /** '' = all addresses. */
      hostIP: textIn(item, 'hostIP'),
      at: locate(item, [field]),
    } as const;
  });
}

export function hostPathsOf(pod: Tree) {
  const mounts = containersOf(pod).flatMap(({ tree }) => asList(at(tree, ['volumeMounts'])));
  return volumesOf(pod).flatMap((volume) => {
    const path = textIn(volume, 'hostPath', 'path');
    if (!path) return [];

    const name = textIn(volume, 'name');
    return [
      {
        path,
        /** '' = any type. */
        type: textIn(volume, 'hostPath', 'type'),
        /** No container can write to it. */
        isReadOnly: mounts.every((mount) => textIn(mount, 'name') !== name || isTrueIn(mount, 'readOnly')),
        at: locate(volume, ['hostPath', 'path']),
      },
    ];
  });
}
