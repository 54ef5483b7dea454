/** The simulated machines, each a map of files. Part of the model test: see README.md. */

import { createHash } from 'node:crypto';
import type { NodeAgent } from '../../src/machines/agent.ts';
import type { NodeFacts } from '../../src/machines/node-facts.ts';
import type { NodeFiles } from '../../src/node-files/node-files.ts';
import { readIndexLine, revisionIndex } from '../../src/node-files/revision-index.ts';
import { generationsText } from '../../src/pki/records/generation.ts';

export const PKI = '/etc/kubernetes/pki';
export const STATE = '/var/lib/bootstrap';

export const EXTENDED = `${STATE}/extended`;

/** The files of a machine by their absolute paths. */
export type Machine = Map<string, string>;

export interface Cluster {
  /** Control-plane nodes first. */
  readonly machines: ReadonlyMap<string, Machine>;
  /** Undefined if the API is not reachable for the users. */
  readonly api: Api | undefined;
  /** The milliseconds by which clocks are ahead, by the name of the node or `WORKSTATIONS`. */
  readonly skews: Map<string, number>;
}

/** The data of the ConfigMaps `bootstrap` and `extension-apiserver-authentication`. */
export interface Api {
  generations: string;
  authentication: Readonly<Record<string, string>>;
}

/** Their clock is the one of this process. */
export const WORKSTATIONS = 'the workstations';

export const timeOn = ({ skews }: Cluster, node: string): number =>
  Date.now() - (skews.get(WORKSTATIONS) ?? 0) + (skews.get(node) ?? 0);

const sha256 = (text: string): string => createHash('sha256').update(text).digest('hex');

/** Whether the node has made its file from the one with this checksum, by extending its certificate. */
const isExtensionOf = (machine: Machine, path: string, earlier: string): boolean =>
  machine.get(EXTENDED)?.includes(`${earlier}\t${sha256(machine.get(path) ?? '')}\t`) === true;

function findFile(machine: Machine, path: string, checksum: string): string {
  const inRevision = machine.get(`${STATE}/revisions/1/files${path}`) ?? '';
  return sha256(inRevision) === checksum ? inRevision : (machine.get(path) ?? '');
}

/** Installs a file set as `node.sh` does, but keeps only the current revision. */
export function installRevision(machine: Machine, fileSet: NodeFiles): void {
  for (const { path, content, sha256: known } of fileSet.files) {
    // a file without content is one that the node keeps
    const text = known !== undefined && !content.length ? findFile(machine, path, known) : content.toString();
    if (!isExtensionOf(machine, path, sha256(text))) machine.set(path, text);
    machine.set(`${STATE}/revisions/1/files${path}`, text);
  }
  machine.set(`${STATE}/revisions/1/index`, revisionIndex(fileSet));
  machine.set(`${STATE}/current`, '1\n');
}

/** Gives a new machine the files of its user-data. It gets a revision only if its predecessor has one to take the list from. */
export function reinstall(machine: Machine, files: ReadonlyMap<string, string>): void {
  const index = machine.get(`${STATE}/revisions/1/index`);
  machine.clear();
  for (const [path, text] of files) machine.set(path, text);
  if (index === undefined) return;

  for (const [path, text] of files) machine.set(`${STATE}/revisions/1/files${path}`, text);
  const withNewDigest = (_: string, rest: string, path: string) => `f\t${sha256(files.get(path) ?? '')}${rest}${path}`;
  machine.set(`${STATE}/revisions/1/index`, index.replace(/^f\t\w+(\t.*\t)(\/.*)$/gm, withNewDigest));
  machine.set(`${STATE}/current`, '1\n');
}

/** The verbs of `node.sh` that a command uses before its tasks begin. */
export function agentOf(node: string, machine: Machine, clock: number): Partial<NodeAgent> {
  return {
    node,
    lock: async () => {},
    keepLock: async () => {},
    unlock: async () => {},
    facts: async () => factsOf(node, machine, clock),
    kubeletIdentity: async () => '',
    claim: async (generations) => void machine.set(`${STATE}/generations`, generationsText(generations)),
    read: async (paths) =>
      new Map(paths.filter((path) => machine.has(path)).map((path) => [path, Buffer.from(machine.get(path) ?? '')])),
  };
}

export function factsOf(hostname: string, machine: Machine, clock: number): NodeFacts {
  const lines = machine.get(`${STATE}/revisions/1/index`)?.split('\n') ?? [];
  const index = lines.flatMap((line) => readIndexLine(line) ?? []);
  const files = [...machine]
    .filter(([path]) => !path.startsWith(STATE))
    .map(([path, text]) => {
      const {
        mode = 0o600,
        owner = 'root:root',
        sha256: recorded = '',
      } = index.find((entry) => entry.path === path) ?? {};
      const checksum = recorded && isExtensionOf(machine, path, recorded) ? recorded : sha256(text);
      return [path, { type: 'file', sha256: checksum, mode, owner }] as const;
    });

  return {
    hostname,
    clock,
    bootId: '1',
    needsReboot: false,
    kubelet: { active: 'active', enabled: 'enabled' },
    disk: { freeBytes: 2 ** 40, writable: true },
    etcdData: [],
    files: new Map(files),
    manifests: [],
    revisions: index.length ? [{ number: 1, digest: '', at: '', by: '' }] : [],
    current: index.length ? 1 : undefined,
    index,
    transaction: undefined,
    lock: undefined,
    backup: undefined,
    restore: undefined,
    reverted: undefined,
  };
}
