import { openFirewalldArguments } from '../../../render/machine/firewall.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { count, listed, textsByName } from '../../../util/text.ts';
import type { TaskInput } from '../input.ts';
import type { Task } from '../task.ts';

/** The task that opens the cluster's ports in firewalld. `firewall-sources.ts` limits who may connect to them. */

/** The machines whose firewalld lacks rules for this cluster (spec.packages.openFirewalld). */
export async function findMissingFirewallRules({ machines, config: { cluster } }: TaskInput) {
  const compare = async ({ name, node, firewalld }: (typeof machines)[number]) => {
    if (!firewalld) return [];

    const rules = openFirewalldArguments(cluster, node);
    const missing = await firewalld.missing(rules);

    const open = async () => {
      await firewalld.open(rules);
      // firewall-cmd reports success if it has added any of several ports
      const left = await firewalld.missing(rules);
      if (!left.length) return;
      const hint = '`journalctl -u firewalld` there shows why';
      throw new BootstrapError('failed', `firewalld does not ${describeRules(left)}`, { node: name, hint });
    };

    return missing.length ? [{ name, missing, open }] : [];
  };

  return (await mapConcurrent(machines, compare, MACHINES_AT_ONCE)).flat();
}

/** Adds the missing rules on all nodes, before any node needs them. None is removed: the user's own services may use it. */
export const addFirewalldRules: Task = async (input) => {
  const closed = await input.read.closedFirewalls();
  if (!closed.length) return undefined;

  return {
    step: 'opening firewalld',
    part: {
      label: 'firewall',
      rows: textsByName(closed.map(({ name, missing }) => [describeRules(missing), name])),
      summary: [`firewalld on ${count(closed.length, 'node')}`],
      done: `firewalld opened on ${listed(closed.map(({ name }) => name))}`,
      data: { firewalld: closed.map(({ name, missing }) => ({ node: name, rules: missing })) },
    },
    run: () => mapConcurrent(closed, ({ open }) => open(), MACHINES_AT_ONCE),
  };
};

/** `open 8472/udp, trust 10.244.0.0/16`. */
const describeRules = (rules: readonly string[]): string =>
  rules.map((rule) => rule.replace('source=', 'trust ').replace(/^\w+=/, 'open ')).join(', ');
