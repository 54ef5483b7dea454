import { seededRandom } from '../../support/random.ts';

/** The commands, and about how many remote calls each makes on three nodes. */
const CALLS = { apply: 500, rollback: 330, upgrade: 950, rotation: 1200, members: 1200, restore: 200 } as const;
export type Command = keyof typeof CALLS;

const FAULTS = ['killed', 'killed', 'power failure', 'lost connection', 'outdated directory'] as const;

export interface Step {
  readonly command: Command;
  /** Selects the flag, the CA or the node that the command changes. */
  readonly variant: number;
  readonly fault: (typeof FAULTS)[number] | undefined;
  /** The fault happens after this many remote calls. */
  readonly call: number;
  /** Which of the three control-plane nodes it happens to. */
  readonly node: number;
}

/** The same seed gives the same steps. */
export function sequenceOf(seed: number, length: number): readonly Step[] {
  const random = seededRandom(seed);
  const below = (limit: number) => Math.floor(random() * limit);
  const commands = Object.keys(CALLS) as Command[];
  return Array.from({ length }, () => {
    const command = commands[below(commands.length)] ?? 'apply';
    return {
      command,
      variant: below(3),
      fault: FAULTS[below(FAULTS.length)],
      call: 1 + below(CALLS[command]),
      node: below(3),
    };
  });
}

export function stepText({ command, variant, fault, call, node }: Step): string {
  const when = fault === 'outdated directory' ? '' : ` after call ${call}`;
  const where = fault === 'power failure' || fault === 'lost connection' ? ` of node ${node + 1}` : '';
  return `${command} (variant ${variant})${fault ? `: ${fault}${where}${when}` : ''}`;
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
    await attempt(shortest.map((each) => (each === step ? { ...each, fault: undefined } : each)));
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
