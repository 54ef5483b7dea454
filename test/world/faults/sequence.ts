import { seededRandom } from '../../support/random.ts';

/** In the log of `--verbose`, the remote calls that change a node or the members. Unlike checks, their number does not depend on the load. */
export const CHANGE =
  /node\.sh (?:stage|activate|commit|claim|forget|discard-member|manifests|\w+-restored?)\b|\/cluster\/member\/(?:add|promote|remove)/g;

/** The commands, and how many changes each makes on three nodes. */
const CHANGES = { apply: 9, rollback: 6, upgrade: 9, rotation: 36, members: 9, restore: 24 } as const;
export type Command = keyof typeof CHANGES;
const REBUILD_CHANGES = 7;

/** How files reach the nodes. */
const DELIVERY_METHODS = ['apply', 'zx', 'rsync', 'Ansible'] as const;
export type DeliveryMethod = (typeof DELIVERY_METHODS)[number];

export const FAULTS = [
  'killed',
  'power failure',
  'lost connection',
  'outdated directory',
  'stopped member',
  'damaged member',
] as const;

const LOSSES = [
  'changed byte',
  'outdated member',
  'damaged logs',
  'cancelled restore',
  'unfinished restore',
  'reinstalled machines',
  'new addresses',
] as const;

/** Something that happens to the etcd data. The repair is killed after `call` changes. */
export interface Loss extends Pick<Step, 'call' | 'node'> {
  readonly kind: (typeof LOSSES)[number];
}

export interface Step {
  /** Before the command. */
  readonly loss?: Loss | undefined;
  readonly command: Command;
  /** For `apply`: the script that gets the fault instead, and the method with which the change is then finished. */
  readonly methods?: readonly [Exclude<DeliveryMethod, 'apply'>, DeliveryMethod];
  /** Selects the flag, the CA or the node that the command changes. */
  readonly variant: number;
  readonly fault: (typeof FAULTS)[number] | undefined;
  /** The fault happens after this many changes; a stopped member before this node in the order of the rollout. */
  readonly call: number;
  /** Which of the three control-plane nodes it happens to. */
  readonly node: number;
}

/** The same seed gives the same steps. */
export function sequenceOf(seed: number, length: number): readonly Step[] {
  const random = seededRandom(seed);
  const below = (limit: number) => Math.floor(random() * limit);
  const commands = Object.keys(CHANGES) as Command[];
  const steps = Array.from({ length }, (): Step => {
    const command = commands[below(commands.length)] ?? 'apply';
    // a restore stops all members itself
    const faults = ['killed' as const, ...FAULTS].filter((each) => command !== 'restore' || each !== 'stopped member');
    const fault = faults[below(faults.length)];
    // after the last change, the command could end before the fault
    const changes = (fault === 'damaged member' ? REBUILD_CHANGES : CHANGES[command]) - 1;
    const places = fault !== 'stopped member' ? changes : command === 'members' ? 1 : 3;
    return { command, variant: below(3), fault, call: 1 + below(places), node: below(3) };
  });
  // one in three steps; each round of seeds has every kind, in another order
  const first = below(Math.min(3, length));
  return steps.map((step, i) => {
    const kind = LOSSES[(seed + Math.floor(seed / LOSSES.length) + Math.floor(i / 3)) % LOSSES.length];
    if (i % 3 !== first || !kind) return step;
    const changes = kind === 'changed byte' ? REBUILD_CHANGES : CHANGES.restore;
    return { ...step, loss: { kind, call: 1 + below(changes - 1), node: below(3) } };
  });
}

/** Like `sequenceOf`, with one more step for a delivery script, on a cluster that is installed with any method. */
export function mixedSequenceOf(seed: number, length: number) {
  const random = seededRandom(1000 + seed);
  const below = (limit: number) => Math.floor(random() * limit);
  const [, ...scripts] = DELIVERY_METHODS;
  const methods = [scripts[below(3)] ?? 'zx', DELIVERY_METHODS[below(4)] ?? 'zx'] as const;
  const fault = ['killed' as const, ...FAULTS][below(FAULTS.length + 1)];
  const call = 1 + below(fault === 'damaged member' ? REBUILD_CHANGES - 1 : CHANGES.apply - 1);
  const steps = [...sequenceOf(seed, length)];
  steps.splice(below(length + 1), 0, { command: 'apply', methods, variant: below(3), fault, call, node: below(3) });
  return { steps, installedBy: DELIVERY_METHODS[below(4)] ?? 'apply' };
}

export function stepText({ loss, command, methods, variant, fault, call, node }: Step): string {
  const when = fault === 'outdated directory' ? '' : ` at ${fault === 'stopped member' ? 'node' : 'change'} ${call}`;
  const where = fault === 'killed' || fault === 'outdated directory' ? '' : ` (node ${node + 1})`;
  const before = loss ? `${loss.kind} (node ${loss.node + 1}), repair killed at change ${loss.call}; ` : '';
  return `${before}${methods?.join(', then ') ?? command} (variant ${variant})${fault ? `: ${fault}${where}${when}` : ''}`;
}

/** Removes steps, then faults, as long as the sequence still fails. */
export async function shorten(
  steps: readonly Step[],
  fails: (steps: readonly Step[]) => Promise<boolean>,
): Promise<readonly Step[]> {
  let shortest = steps;
  const attempt = async (candidate: readonly Step[]) => {
    if (await fails(candidate)) shortest = candidate;
  };
  // the last step is the one that failed
  for (const step of steps.slice(0, -1)) await attempt(shortest.filter((each) => each !== step));
  for (const step of shortest.slice(0, -1))
    await attempt(shortest.map((each) => (each === step ? { ...each, fault: undefined, loss: undefined } : each)));
  return shortest;
}

/** `1-3,7` → 1, 2, 3, 7. */
export function seedsIn(text: string): readonly number[] {
  return text.split(',').flatMap((part) => {
    const [, from, to = from] = /^(\d+)(?:-(\d+))?$/.exec(part) ?? [];
    if (!(Number(from) <= Number(to)))
      throw new Error(`${JSON.stringify(part)} is not a seed or a range, such as 7 or 1-200`);
    return Array.from({ length: Number(to) - Number(from) + 1 }, (_, i) => Number(from) + i);
  });
}
