import { oneOf } from '../../../../util/text.ts';
import type { NewNode } from '../../../../workflows/init/new-node.ts';

export type Machine = Omit<NewNode, 'source'>;

/** What the reader of one format found. */
export interface Inventory {
  readonly machines: readonly Machine[];
  readonly endpoint?: string | undefined;
  /** Everything else in the file. Only names, because values may be secret. */
  readonly unused: readonly { readonly names: readonly string[]; readonly why: string }[];
}

/** An error in the file; the caller adds its name. */
export class InventoryError extends Error {
  readonly hint: string | undefined;

  constructor(message: string, hint?: string) {
    super(message);
    this.hint = hint;
  }
}

/** The usual names of Ansible groups and Terraform outputs for each role. Those that begin with `kube` are Kubespray's. */
export const CONTROL_PLANE = /^(?:kube[_-]control[_-]plane|kube-master|control[_-]plane|masters)$/;
export const WORKERS = /^(?:kube[_-]node|workers)$/;

/** Less certain names, for files that have none of the above. */
export const LIKELY_CONTROL_PLANE =
  /^(?:(?:k8s|kube)[_-])?(?:control[ _-]?plane|master|controller|server|cp)s?(?:[_-]nodes?)?$/i;
export const LIKELY_WORKERS = /^(?:(?:k8s|kube)[_-])?(?:worker|node|agent)s?(?:[_-]nodes?)?$/i;

/** In k3s, servers are the control plane; in most other files, they are all machines. */
const SERVERS = /^servers?$/i;

/**
 * Throws if it is ambiguous which machines are the control-plane nodes. A wrong guess would give the CA key to workers.
 * @param candidates the machines of each group, output or role that matches `LIKELY_CONTROL_PLANE`
 * @param hint how to mark the control-plane nodes in this file format
 */
export function rejectGuess(
  candidates: readonly (readonly [name: string, machines: readonly string[]])[],
  workers: readonly string[],
  hint: string,
): void {
  const nonEmpty = candidates.filter(([, machines]) => machines.length);
  const distinctSets = new Set(nonEmpty.map(([, machines]) => [...new Set(machines)].sort().join()));
  if (distinctSets.size > 1) {
    const names = nonEmpty.map(([name]) => `"${name}"`);
    throw new InventoryError(`${oneOf(names)} could be the control-plane nodes`, hint);
  }

  const [name = '', machines = []] = nonEmpty[0] ?? [];
  const mayBeAllMachines = machines.length > 1 && nonEmpty.every(([each]) => SERVERS.test(each));
  const hasSeparateWorkers = workers.length > 0 && !workers.some((worker) => machines.includes(worker));
  // if there are no workers, 3, 5 or 7 servers are most likely a control plane: these are the usual sizes of etcd
  const hasEtcdSize = !workers.length && [3, 5, 7].includes(new Set(machines).size);
  if (mayBeAllMachines && !hasSeparateWorkers && !hasEtcdSize)
    throw new InventoryError(`"${name}" could be the control-plane nodes, or all machines`, hint);
}

/** Converts digits to a number. Any other text is returned unchanged, so that validation can quote it. */
export const portOf = (text: string | undefined) => (text !== undefined && /^\d+$/.test(text) ? Number(text) : text);

/** The value of `spec.ssh.jumpHost`. */
export function jumpHostOf(host: string | undefined, user?: string, port?: string): string | undefined {
  if (host === undefined) return undefined;

  const bracketed = host.includes(':') ? `[${host}]` : host;
  const place = port === undefined ? host : `${bracketed}:${port}`;
  return user === undefined ? place : `${user}@${place}`;
}
