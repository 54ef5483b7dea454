import { createHash } from 'node:crypto';
import { type FSWatcher, readdirSync, readFileSync, statSync, watch } from 'node:fs';
import { join } from 'node:path';
import { parseAllDocuments } from 'yaml';
import { canonical, isMap, type JsonMap, listAt, textAt } from '../json.ts';

/** A pod from a manifest file. */
export interface StaticPod {
  /** With the node name as suffix, like the mirror pod. */
  readonly name: string;
  readonly namespace: string;
  /** Changes with the data of the pod, its node and its file, but not with comments, white space or the order of keys. */
  readonly uid: string;
  readonly file: string;
  readonly manifest: JsonMap;
}

/**
 * The kubelet's file source (pkg/kubelet/config/{file,file_linux,common}.go):
 * - every file whose name does not start with a dot is a pod, with any extension; subdirectories are ignored;
 * - a changed file is read immediately (by inotify); if it is invalid, nothing changes until the next full listing removes its pod;
 * - if two files contain the same pod, the newest one is used, and after a full listing the last one in sort order;
 * - without the directory there are no pods.
 */
export function manifestSource(
  dir: string,
  shown: string,
  node: string,
  relistMs: number,
  log: (line: string) => void,
) {
  const seen = new Map<string, string>();
  /** Cache: file name → its content and the pod in it. */
  const decoded = new Map<string, { readonly text: string; readonly pod: StaticPod }>();
  let pods = new Map<string, StaticPod>();
  let lastList = 0;
  const folder = followedFolder(dir);

  const read = (name: string): StaticPod | undefined => {
    try {
      const text = readFileSync(join(dir, name), 'utf8');
      const known = decoded.get(name);
      if (known?.text === text) return known.pod;
      const pod = decodePod(text, node, join(shown, name));
      decoded.set(name, { text, pod });
      return pod;
    } catch (error) {
      log(`Could not process manifest file path="${join(shown, name)}" err="${String(error)}"`);
      return undefined;
    }
  };

  /** The desired pods, by name. */
  function poll(): ReadonlyMap<string, StaticPod> {
    const relist = Date.now() - lastList >= relistMs;
    if (!folder.hasChanged() && !relist) return pods;
    const present = stamps(dir);
    for (const name of seen.keys()) {
      if (present.has(name)) continue;
      seen.delete(name);
      for (const pod of [...pods.values()]) if (pod.file === join(shown, name)) pods.delete(pod.name);
    }
    if (relist) {
      lastList = Date.now();
      pods = new Map();
    }
    for (const [name, stamp] of present) {
      if (!relist && seen.get(name) === stamp) continue;
      seen.set(name, stamp);
      const pod = read(name);
      if (!pod) continue;
      // a pod with a different name from the previous content of the file
      for (const other of [...pods.values()]) if (other.file === pod.file) pods.delete(other.name);
      pods.set(pod.name, pod);
    }
    return pods;
  }
  return { poll, stop: folder.stop };
}

/** Whether anything in a directory may have changed since the last call; always true for a missing or new directory. */
function followedFolder(dir: string) {
  let watcher: FSWatcher | undefined;
  let inode = 0;
  let isNew = true;
  return {
    hasChanged(): boolean {
      const { ino = 0 } = statSync(dir, { throwIfNoEntry: false }) ?? {};
      if (ino !== inode) {
        watcher?.close();
        watcher = ino
          ? watch(dir, { persistent: false }, () => {
              isNew = true;
            })
          : undefined;
        inode = ino;
        isNew = true;
      }
      const was = isNew;
      isNew = false;
      return was;
    },
    stop: () => watcher?.close(),
  };
}

/** File name → a value that changes when the file is written. */
function stamps(dir: string): ReadonlyMap<string, string> {
  const found = new Map<string, string>();
  try {
    for (const name of readdirSync(dir).sort()) {
      if (name.startsWith('.')) continue;
      const stat = statSync(join(dir, name), { bigint: true, throwIfNoEntry: false });
      if (stat?.isFile()) found.set(name, `${stat.ino} ${stat.mtimeNs} ${stat.size}`);
    }
  } catch {
    // no directory, no pods
  }
  return found;
}

/** Only the first of several documents is used (pkg/kubelet/config/common.go: tryDecodeSinglePod). */
function decodePod(text: string, node: string, file: string): StaticPod {
  const documents = parseAllDocuments(text);
  const [document] = Array.isArray(documents) ? documents : [];
  if (!document || document.errors.length) throw new Error(document?.errors[0]?.message ?? 'no document');
  const manifest: unknown = document.toJS();
  if (!isMap(manifest) || manifest['kind'] !== 'Pod' || manifest['apiVersion'] !== 'v1') throw new Error('no v1 Pod');
  const name = textAt(manifest, 'metadata', 'name');
  if (!/^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$/.test(name)) throw new Error(`metadata.name: "${name}"`);
  if (!listAt(manifest, 'spec', 'containers').length) throw new Error('spec.containers: Required value');
  const hash = createHash('sha256')
    .update(`${canonical(manifest)}host:${node}file:${file}`)
    .digest('hex');
  return {
    name: `${name}-${node.toLowerCase()}`,
    namespace: textAt(manifest, 'metadata', 'namespace') || 'default',
    // the length of the kubelet's FNV-128a hash
    uid: hash.slice(0, 32),
    file,
    manifest,
  };
}
