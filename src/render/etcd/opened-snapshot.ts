import type { Flag } from '../../kubernetes/flags/command-line.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { posixQuoted } from '../../util/posix-quote.ts';
import { type Mount, onHost } from '../check/mounts.ts';

/**
 * `etcd open` lets the user browse an etcd snapshot. It starts a separate etcd and API server on a node, in their own directory
 * and in an empty network namespace (templates/node/parts/open.sh). This file derives their start scripts from the node's
 * manifests.
 */

interface ProcessSettings {
  readonly flags: readonly Flag[];
  readonly env: ReadonlyMap<string, string>;
  readonly mounts: readonly Mount[];
}

/** Flags that would use the data, logs, members or certificates of the running cluster. */
export const ETCD_REPLACED =
  /^(?:name|force-new-cluster|(?:data|wal)-dir|(?:initial|listen|advertise|log)-.*|.*-file|.*cert-auth)$/;

/** Flags that would use the etcd, certificates, address or audit log of the running cluster, or reach its nodes by an egress selector. */
export const API_SERVER_REPLACED =
  /^(?:etcd-(?:servers.*|.*file)|tls-(?:.*-file|sni-.*)|client-ca-file|bind-address|secure-port|audit-(?:log|webhook)-.*|egress-.*)$/;

/**
 * Returns a script that starts the program in `$1` with the flags of its manifest, and copies of the files that they refer to.
 * @param own flags to set instead
 * @param replaced flags to leave out
 * @returns contents by file name
 */
export function startFiles(
  name: string,
  { flags, env, mounts }: ProcessSettings,
  { files }: NodeFiles,
  own: Readonly<Record<string, string>>,
  replaced: readonly RegExp[],
): ReadonlyMap<string, Buffer | string> {
  const isKept = (flag: string) => !Object.hasOwn(own, flag) && !replaced.some((pattern) => pattern.test(flag));

  const copies = new Map<string, Buffer>();
  /** If the value is the path of a known file, copies the file and returns the path of the copy. */
  const relocate = (value: string): string => {
    const path = value.startsWith('/') ? onHost(mounts, value) : value;
    // a file with `sha256` exists only on the node, so its path there is used
    const file = files.find((each) => each.path === path && !each.sha256);
    if (!file) return path;

    copies.set(`files${path}`, file.content);
    return `files${path}`;
  };

  const keptFlags = flags.filter((flag) => isKept(flag.name));
  const words = [
    ...keptFlags.map(({ name, value }) => (value === undefined ? `--${name}` : `--${name}=${relocate(value)}`)),
    ...Object.entries(own).map(([flag, value]) => `--${flag}=${value}`),
  ];

  // etcd also reads its flags from the environment
  const variables = [...env].filter(([key]) => /^\w+$/.test(key) && isKept(flagOfVariable(key)));
  const lines = variables.map(([key, value]) => `export ${key}=${posixQuoted(value)}\n`);

  const script = `${lines.join('')}exec "$1" ${words.map(posixQuoted).join(' ')}\n`;
  return new Map<string, Buffer | string>([...copies, [`${name}.sh`, script]]);
}

/** `ETCD_DATA_DIR` → `data-dir`. */
const flagOfVariable = (key: string): string =>
  key
    .replace(/^ETCD_/, '')
    .replaceAll('_', '-')
    .toLowerCase();
