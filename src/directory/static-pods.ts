import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { manifestPod } from '../health/pods/manifest.ts';
import { declaredPods, type ObservedPods } from '../health/pods/observe.ts';
import type { DesiredPods } from '../health/pods/state.ts';
import type { NodeFiles } from '../node-files/node-files.ts';
import { INDEX, listFile, parseIndex } from '../output/serve/layout.ts';
import { isMap, type Json, listAt } from '../util/json.ts';
import type { RenderedCluster } from './cluster-directory.ts';

/** The user's static pods as the cluster directory has them: the desired ones, and those that it publishes for `bootstrap serve`. */

/** The user's pods on all nodes, and all manifests that each node should have. */
export function desiredStaticPods({ config, rendered }: Pick<RenderedCluster, 'config' | 'rendered'>): DesiredPods {
  return {
    declared: declaredPods(config.cluster, rendered.fileSets, rendered.served),
    manifests: new Map(rendered.fileSets.map((fileSet) => [fileSet.node, podsByPath(fileSet)])),
  };
}

function podsByPath({ files }: NodeFiles): ReadonlyMap<string, string> {
  const pods = new Map<string, string>();
  for (const { path, effect } of files) {
    if (effect.kind === 'manifest') pods.set(path, effect.pod);
  }
  return pods;
}

/** The pods that `bootstrap serve` publishes from the cluster directory; undefined if there are none. */
export function readPublished(dir: string): ObservedPods['published'] {
  const root = join(dir, 'serve');
  if (!existsSync(join(root, INDEX))) return undefined;

  try {
    const { nodes } = parseIndex(readFileSync(join(root, INDEX), 'utf8'));
    const withList = Object.entries(nodes).filter(([, { list }]) => list);
    return new Map(withList.map(([node]) => [node, podsIn(readFileSync(join(root, listFile(node)), 'utf8'))]));
  } catch {
    return undefined;
  }
}

/** Digests by pod, from a PodList. */
function podsIn(text: string): ReadonlyMap<string, string> {
  const items = listAt(JSON.parse(text) as Json, 'items').filter(isMap);
  const digests = new Map<string, string>();
  for (const manifest of items) {
    const { pod, digest = '' } = manifestPod(manifest);
    if (pod !== undefined) digests.set(pod, digest);
  }
  return digests;
}
