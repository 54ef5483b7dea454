import { createHash } from 'node:crypto';
import { sha256 } from '../util/sha256.ts';
import { compareTexts } from '../util/text.ts';

/** `NodeFiles` is the file set of one node: what src/render produces, and what every delivery method installs. */

/** What to do on a node after the content of a file has changed. */
export type FileEffect =
  /** Nothing: processes reload it automatically, or read it on each use. */
  | { readonly kind: 'none' }
  /**
   * It is a static-pod manifest: the kubelet replaces that pod by itself. `pod` is its name, with the namespace before it
   * outside of kube-system: `etcd`, `default/static-web`.
   */
  | { readonly kind: 'manifest'; readonly pod: string }
  /**
   * These pods read it only at start; their manifests carry its digest, so the kubelet restarts them. With `kubelet`,
   * the kubelet itself reads it only at start as well.
   */
  | { readonly kind: 'pods'; readonly pods: readonly string[]; readonly kubelet?: true }
  /** containerd is restarted and checked, before any pod changes. */
  | { readonly kind: 'runtime' }
  /** The kubelet reads it only at start. */
  | { readonly kind: 'kubelet' }
  /** A systemd unit or drop-in of the kubelet: daemon-reload, then restart it. */
  | { readonly kind: 'kubelet-unit' };

export interface NodeFile {
  readonly path: string;
  readonly content: Buffer;
  /** Hex; only for a secret that exists only on the node. `content` is then empty. */
  readonly sha256?: string;
  /** Permission bits, e.g. 0o600. */
  readonly mode: number;
  /** `user:group`; numeric if the user may not exist on the machine. */
  readonly owner: string;
  /** Whether it contains a private key, a token or similar: its content is never shown. */
  readonly sensitive: boolean;
  /** How often it contains a secret value; see `secret-files.ts`. */
  readonly secrets?: number | undefined;
  /** A generated file that has a secret flag, variable or URL. */
  readonly hasSecretSetting?: true;
  /** It comes from the user's `spec.files` or `spec.staticPods`. Only set for a file with secrets. */
  readonly isOfUser?: true;
  /**
   * The user has set no `mode`, so the file gets 0600 because of its secrets. If it is already installed with 0644, it keeps
   * that mode (`keepOpen` in secret-files.ts).
   */
  readonly hasAutomaticMode?: true;
  readonly effect: FileEffect;
}

export interface NodeDirectory {
  readonly path: string;
  readonly mode: number;
  readonly owner: string;
}

/** All files of a node. Paths are unique and sorted. */
export interface NodeFiles {
  readonly node: string;
  /** Directories with a required mode, sorted, parents first. Others are created with mode 0755. */
  readonly directories: readonly NodeDirectory[];
  readonly files: readonly NodeFile[];
}

const byPath = (a: { path: string }, b: { path: string }) => compareTexts(a.path, b.path);

export const manifestEffect = (pod: string): FileEffect => ({ kind: 'manifest', pod });

/** A file that was read from a node, where its mode and owner do not matter. */
export const foundFile = (path: string, content: Buffer, effect: FileEffect): NodeFile => ({
  path,
  content,
  mode: 0o600,
  owner: 'root:root',
  sensitive: false,
  effect,
});

/** Sorts and freezes the files. Their paths must be unique. */
export function makeNodeFiles(
  node: string,
  directories: readonly NodeDirectory[],
  files: readonly NodeFile[],
): NodeFiles {
  return Object.freeze({
    node,
    directories: Object.freeze([...directories].sort(byPath)),
    files: Object.freeze([...files].sort(byPath)),
  });
}

/** SHA-256 (hex) over path, mode, owner and content of all files. */
export function nodeFilesDigest(fileSet: NodeFiles): string {
  const hash = createHash('sha256');
  for (const file of fileSet.files) {
    hash.update(`${file.path}\0${file.mode.toString(8)}\0${file.owner}\0${file.content.length}\0`);
    hash.update(file.sha256 ?? file.content);
  }
  return hash.digest('hex');
}

export const stateOf = (file: NodeFile): Required<Pick<NodeFile, 'sha256' | 'mode' | 'owner'>> => ({
  sha256: file.sha256 ?? sha256(file.content),
  mode: file.mode,
  owner: file.owner,
});
