import { parse } from 'smol-toml';
import { CONTAINERD_DIR } from '../render/layout.ts';
import { type Json, textAt } from '../util/json.ts';

/** The settings that tell containerd where its containers are, with their defaults. */
const DIRECTORIES = [
  { key: 'root', path: ['root'], standard: '/var/lib/containerd' },
  { key: 'state', path: ['state'], standard: '/run/containerd' },
  { key: 'root_path', path: ['plugins', 'io.containerd.snapshotter.v1.overlayfs', 'root_path'], standard: '' },
] as const;

/** containerd's directories according to the files of a node: `own` is the user's setting, if any, and `standard` the default. */
export function containerdDirectories(contents: Iterable<readonly [path: string, content: Buffer]>) {
  const settings = [...contents]
    .filter(([path]) => path.startsWith(`${CONTAINERD_DIR}/`) && path.endsWith('-user.toml'))
    .map(([, content]) => parse(content.toString(), { integersAsBigInt: true }));
  return DIRECTORIES.map(({ key, path, standard }) => {
    const own = settings.map((each) => textAt(each as Json, ...path)).findLast(Boolean);
    return { key, standard, own };
  });
}

/** Describes how the directory setting `key` would change. Empty if both paths are the same directory. */
export function describeMove(key: string, before = '', after = ''): readonly string[] {
  const from = normalizePath(before);
  const to = normalizePath(after);
  if (from === to) return [];
  return [`${key} would change from ${from || 'its default'} to ${to || 'its default'}`];
}

/** /var/run is a link to /run. */
const normalizePath = (path: string): string => path.replace(/^\/var\/run\//, '/run/').replace(/\/+$/, '');
