import { expect } from 'vitest';
import { bootstrap } from './bootstrap.ts';
import { must } from './cluster.ts';
import { figure } from './figures.ts';
import { CLUSTER } from './places.ts';
import { asUser } from './shell.ts';
import { until } from './until.ts';

export interface Incident {
  readonly title: string;
  readonly cause: () => Promise<unknown>;
  /** What `status` must report first: a cause, optionally with its node. */
  readonly found: string;
  /** Consequences that must be listed below it before it is repaired. */
  readonly effects?: readonly string[];
  /** The exit status of `apply`, if that cannot repair it. */
  readonly applyExits?: number;
  /** What the advice says in words, and the step that it means. */
  readonly manually?: readonly [advice: RegExp, step: () => Promise<unknown>];
  /** How many of the commands in the advice are run; default: one, or none after a manual step. */
  readonly commands?: number;
  /** The effect in the cluster. */
  readonly verify?: () => Promise<unknown>;
}

const ASKS = /^bootstrap (?:apply|nodes|recover|preflight)/;

interface Problem {
  readonly cause: string;
  readonly node: string | null;
  readonly hint: string;
  readonly causedBy: number | null;
}

const problems = async (): Promise<readonly Problem[]> =>
  JSON.parse((await bootstrap('status', '-o', 'json')).stdout).problems;

const label = ({ cause, node }: Problem): string => [cause, node].filter(Boolean).join(' ');

/** Causes an incident, does what `status` advises first, and waits until it finds no problems. */
export async function playIncident({
  title,
  cause,
  found,
  effects = [],
  applyExits,
  manually,
  commands,
  verify,
}: Incident): Promise<void> {
  await cause();
  const [first, ...others] = await until(`\`status\` reports ${[found, ...effects].join(', ')}`, async () => {
    const all = await problems();
    const hasEffects = effects.every((effect) => all.some((each) => each.causedBy !== null && each.cause === effect));
    return all[0] && [label(all[0]), all[0].cause].includes(found) && hasEffects ? all : undefined;
  });
  // for the logs
  await bootstrap('status');
  // leaders exit when they lose their Lease, and start again
  const isOther = ({ causedBy, cause }: Problem) => causedBy === null && ![first?.cause, 'starting'].includes(cause);
  expect.soft(others.filter(isOther)).toEqual([]);
  const planned = await bootstrap('plan');
  // `!` marks a file that the plan cannot repair
  const isReported = planned.status !== 0 || planned.stderr.includes('warning: ') || /^ {2}! /m.test(planned.stdout);
  expect(isReported, planned.stdout).toBe(true);
  if (applyExits !== undefined) {
    const applied = await bootstrap('apply', '--yes');
    expect(applied.status, applied.stderr).toBe(applyExits);
    expect(applied.stderr).toMatch(applyExits ? /error: / : /warning: /);
    // the connection and the node's own refusals have their own advice
    if (applyExits < 2) expect(applied.stderr).toContain(first?.hint.slice(0, 30));
  }
  const began = performance.now();
  const hint = first?.hint ?? '';
  if (manually) expect(hint).toMatch(manually[0]);
  await manually?.[1]();
  const advised = [...hint.matchAll(/`((?:bootstrap|kubectl) [^`]+)`/g)].map(([, command = '']) => command);
  const afterwards = /Afterwards, `bootstrap apply`/.test(hint) ? ['bootstrap apply'] : [];
  for (const command of [...advised.slice(0, commands ?? (manually ? 0 : 1)), ...afterwards])
    if (command.startsWith('kubectl ')) await asUser(CLUSTER, command);
    else must(await bootstrap(...command.split(' ').slice(1), ...(ASKS.test(command) ? ['--yes'] : [])));
  await until('`status` finds no problems', async () => ((await problems()).length ? undefined : true), 150);
  const seconds = (performance.now() - began) / 1000;
  figure('incidents', title, seconds, 's');
  await verify?.();
  expect(seconds).toBeLessThan(120);
}
