/** Reads the name and the digest of a static pod from its manifest. */

import { MANIFEST_DIGEST } from '../../render/manifests/stamp.ts';
import { nameOnNode, podNameOf } from '../../render/static-pods/static-pod.ts';
import { below, type Json, type JsonMap, listAt, textAt } from '../../util/json.ts';

/** The pod that a manifest declares: `etcd`, `default/static-web`. */
export function podNameIn(manifest: JsonMap): string | undefined {
  const name = textAt(manifest, 'metadata', 'name');
  // the kubelet fills in `default` (pkg/kubelet/config/common.go)
  return name ? podNameOf(textAt(manifest, 'metadata', 'namespace') || 'default', name) : undefined;
}

/** The reverse of `nameOnNode`; undefined if the name does not end with that of the node. */
export function withoutNodeSuffix(name: string, node: string): string | undefined {
  const suffix = nameOnNode('', node);
  return name.endsWith(suffix) ? name.slice(0, -suffix.length) : undefined;
}

export interface ManifestPod {
  /** Its name, such as `etcd` or `default/static-web`; undefined if the manifest declares no pod. */
  readonly pod: string | undefined;
  /** See {@link digestIn}. */
  readonly digest: string | undefined;
  /** Names of its containers, without init containers that terminate. */
  readonly containers: readonly string[];
}

export function manifestPod(manifest: JsonMap | undefined): ManifestPod {
  return {
    pod: manifest && podNameIn(manifest),
    digest: digestIn(below(manifest, 'metadata', 'annotations')),
    containers: [
      // an init container with restartPolicy Always is a sidecar, and keeps running (KEP-753)
      ...listAt(manifest, 'spec', 'initContainers').filter((each) => textAt(each, 'restartPolicy') === 'Always'),
      ...listAt(manifest, 'spec', 'containers'),
    ].flatMap((each) => textAt(each, 'name') || []),
  };
}

/**
 * The digest of a manifest, which identifies its pod. It includes the digest of files that the pod reads at startup
 * (render/manifests/stamp.ts). Undefined if the manifest was not rendered by bootstrap.
 * @param annotations of the manifest, the mirror pod in the API, or the sandbox in the container runtime
 */
export function digestIn(annotations: Json | undefined): string | undefined {
  return textAt(annotations, MANIFEST_DIGEST) || undefined;
}
