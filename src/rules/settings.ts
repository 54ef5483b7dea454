import type { NodeFiles } from '../node-files/node-files.ts';
import { RECORD_PATHS } from '../render/credentials/trust-paths.ts';
import { manifestPath } from '../render/draft-node.ts';
import { CONTAINERD_DIR } from '../render/layout.ts';
import { findKeyFile, parseOwnKeys } from './own-keys.ts';
import { RUNNING_PATHS, type Running, runningBy } from './running.ts';

/** Reads the settings of a node from its files only, for the rules in `without-apply.ts`. */

/** Returns the content of a node's file; undefined if it has no such file. */
type FileReader = (path: string) => Buffer | undefined;

/** What the rules compare if they have only files: rendered ones, or those that a node has reported. */
export interface NodeSettings extends Running {
  readonly contents: ReadonlyMap<string, Buffer>;
}

/** 30-user.toml and 31-user.toml, which contain `containerd.config` of the cluster and of the node group. */
const OWN_CONTAINERD_FILES = [0, 1].map((i) => `${CONTAINERD_DIR}/3${i}-user.toml`);

export const readerOf =
  ({ files }: Pick<NodeFiles, 'files'>): FileReader =>
  (path) =>
    files.find((file) => file.path === path)?.content;

/** The files that {@link readSettings} reads. */
export function comparedPaths(read: FileReader): readonly string[] {
  const paths = [...new Set([...RUNNING_PATHS, ...RECORD_PATHS, ...OWN_CONTAINERD_FILES])];
  const apiServer = manifestPath('kube-apiserver');
  const manifest = read(apiServer);
  // most manifests need not be parsed
  if (!manifest?.includes('encryption-provider-config')) return paths;

  const keyFile = findKeyFile(runningBy(new Map([[apiServer, manifest]])));
  return keyFile ? [...paths, keyFile] : paths;
}

/** The settings in the files of a node. For a new machine, `contents` is empty. */
export function readSettings(read: FileReader): NodeSettings {
  const contents = new Map<string, Buffer>();
  for (const path of comparedPaths(read)) {
    const content = read(path);
    if (content?.length) contents.set(path, content);
  }

  const running = runningBy(contents, read);
  const keys = contents.get(findKeyFile(running) ?? '');
  return { ...running, contents, ownKeys: keys && parseOwnKeys(keys) };
}
