import { readManifest } from '../../kubernetes/api/manifest.ts';
import type { NodeFile, NodeFiles } from '../../node-files/node-files.ts';
import { isList, type Json, type JsonMap, sameJson } from '../../util/json.ts';
import { emitYaml } from '../../util/yaml-emit.ts';
import { manifestPath } from '../draft-node.ts';
import { changeContainer } from '../manifests/overlay.ts';
import { restampPod, unstampedPod } from '../manifests/stamp.ts';

/** Adjusts the `--initial-cluster…` flags in a node's rendered etcd manifest to the state of its member. */

/**
 * Flags that tell an etcd member how to create or join a cluster. A member with data ignores them, so each node keeps the values
 * from the time when its member was added.
 */
export const ONLY_AT_FIRST: ReadonlySet<string> = new Set([
  'initial-cluster',
  'initial-cluster-state',
  'force-new-cluster',
]);

const ETCD_MANIFEST = manifestPath('etcd');

/** Keeps the node's current etcd manifest if it only differs in flags that its member ignores. */
export function keepingFirstFlags(fileSet: NodeFiles, currentManifest: Buffer | undefined): NodeFiles {
  const currentPod = currentManifest && readManifest(currentManifest);
  if (!currentPod) return fileSet;

  const withoutFirstFlags = (pod: JsonMap) => unstampedPod(replaceFirstStartFlags(pod, new Map()));
  return changeEtcdManifest(fileSet, (file, pod) => {
    const isEquivalent = sameJson(withoutFirstFlags(pod), withoutFirstFlags(currentPod));
    return isEquivalent ? currentManifest : file.content;
  });
}

/**
 * The file set for a node whose member joins a running cluster.
 * @param members `cp1=https://10.0.0.11:2380` for each
 */
export function joining(fileSet: NodeFiles, members: readonly string[]): NodeFiles {
  const flags = new Map([
    ['initial-cluster', members.join(',')],
    ['initial-cluster-state', 'existing'],
  ]);
  return changeEtcdManifest(fileSet, (_, pod) => Buffer.from(emitYaml(restampPod(replaceFirstStartFlags(pod, flags)))));
}

function changeEtcdManifest(fileSet: NodeFiles, content: (file: NodeFile, pod: JsonMap) => Buffer): NodeFiles {
  const files = fileSet.files.map((file) => {
    const pod = file.path === ETCD_MANIFEST ? readManifest(file.content) : undefined;
    return pod ? { ...file, content: content(file, pod) } : file;
  });
  return { ...fileSet, files };
}

/** Replaces the flags of etcd that are only used at the first start. */
function replaceFirstStartFlags(pod: JsonMap, flags: ReadonlyMap<string, string>): JsonMap {
  const isFirstStartFlag = (word: Json) =>
    typeof word === 'string' && ONLY_AT_FIRST.has(/^--?([^=]+)=/.exec(word)?.[1] ?? '');
  const added = [...flags].map(([name, value]) => `--${name}=${value}`);
  return changeContainer(pod, 'etcd', ({ command }) =>
    isList(command) ? { command: [...command.filter((word) => !isFirstStartFlag(word)), ...added] } : {},
  );
}
