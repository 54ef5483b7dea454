/**
 * Parses and validates the machines that the user passes to `init` and `nodes add`, before they become entries of the
 * cluster file.
 */

import type { Taint } from '../../config/cluster.ts';
import { FORMATS } from '../../config/schema/formats.ts';
import { isAddress } from '../../kubernetes/values/addresses.ts';
import { type Diagnostic, errorAt } from '../../util/errors.ts';

export const SSH_FIELDS = ['host', 'user', 'port', 'identityFile', 'jumpHost'] as const;

/** Fields of `spec.ssh`. The cluster file's schema checks their values. */
type NewSsh = { readonly [key in (typeof SSH_FIELDS)[number]]?: string | number | undefined };

/** A machine from the command line, an inventory or the prompts. */
export interface NewNode {
  readonly name: string;
  /** Default: a control-plane node. */
  readonly role?: 'worker' | undefined;
  readonly addresses: readonly string[];
  /** Where it was described, for messages: `--node cp1=10.0.0.11`. */
  readonly source: string;
  readonly ssh?: NewSsh;
  readonly labels?: Readonly<Record<string, string>>;
  /** In addition to the taint of control-plane nodes. */
  readonly taints?: readonly Taint[];
  /** A control-plane node that also runs ordinary pods. */
  readonly isSchedulable?: boolean;
  /** The machine that runs this command. */
  readonly isHere?: true;
  /** `apply` installs the kubelet. */
  readonly lacksKubelet?: boolean;
}

/** Parses `10.0.0.11`, `ubuntu@10.0.0.11` or `10.0.0.11,fd00::11`. */
export function readAddresses(text: string): Pick<NewNode, 'addresses' | 'ssh'> {
  const [, user, addresses = ''] = /^(?:(.*)@)?(.*)$/s.exec(text) ?? [];
  return { addresses: addresses.split(',').filter(Boolean), ...(user !== undefined && { ssh: { user } }) };
}

/**
 * Parses descriptions such as `cp1=ubuntu@10.0.0.11`.
 * @param option the option that these values belong to, such as `--node`; undefined for the arguments of `nodes add`
 * @returns errors only for the wrong form; see `nodeFaults` for the values
 */
export function readNodes(described: readonly string[], option?: string) {
  const example = option ? `${option} cp1=10.0.0.11` : 'cp4=10.0.0.14';
  const ipv6 = option ? 'fd00::11' : 'fd00::14';
  const form = `must have the form name=address; for example ${example}, for dual stack ${example},${ipv6}`;

  const nodes: NewNode[] = [];
  const diagnostics: Diagnostic[] = [];
  for (const text of described) {
    const source = option ? `${option} ${text}` : text;
    const [, name, addresses] = /^([^=\s]+)=([^=\s]+)$/.exec(text) ?? [];
    if (name === undefined || addresses === undefined) diagnostics.push(optionProblem(source, form));
    else nodes.push({ name, source, ...readAddresses(addresses) });
  }
  return { nodes, diagnostics };
}

export const optionProblem = (text: string, message: string, hint?: string): Diagnostic =>
  errorAt({ path: '', origin: { kind: 'option', text } }, message, hint);

/** Invalid and repeated names, addresses and users. */
export function nodeFaults(nodes: readonly NewNode[]): readonly Diagnostic[] {
  const names = new Set<string>();
  const owners = new Map<string, string>();
  const diagnostics: Diagnostic[] = [];
  for (const node of nodes) {
    const problems = [nodeNameProblem(node.name, names), ...addressProblems(node, owners)];
    for (const problem of problems) if (problem !== undefined) diagnostics.push(optionProblem(node.source, problem));

    names.add(node.name);
    for (const address of node.addresses) if (!owners.has(address)) owners.set(address, node.name);
  }
  return diagnostics;
}

export function nodeNameProblem(name: string, taken: ReadonlySet<string>): string | undefined {
  if (isAddress(name)) return `"${name}" is an IP address, not a node name`;

  const formatProblem = FORMATS['node-name']?.(name);
  if (formatProblem !== undefined) return formatProblem;
  return taken.has(name) ? `a node "${name}" exists already` : undefined;
}

const HOST_NAME = /^[a-z][\w.-]*$/i;

/** @param owners names of other nodes by their addresses */
export function addressProblems(
  { addresses, ssh }: Pick<NewNode, 'addresses' | 'ssh'>,
  owners: ReadonlyMap<string, string>,
): readonly string[] {
  const problems = addresses.map((address) => {
    const formatProblem = FORMATS['ip']?.(address);
    if (formatProblem !== undefined && HOST_NAME.test(address))
      return `${formatProblem}; use the address that \`getent hosts ${address}\` prints. For SSH, the node's ssh.host can have a name`;
    if (formatProblem !== undefined) return formatProblem;

    const owner = owners.get(address);
    return owner && `"${address}" is already the address of ${owner}`;
  });

  if (addresses.length > 2) problems.push('has more than two addresses');
  if (!addresses.length) problems.push('has no address');
  if (ssh?.user !== undefined) problems.push(FORMATS['ssh-user']?.(String(ssh.user)));
  return problems.filter((message) => message !== undefined);
}
