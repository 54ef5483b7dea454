import type { ExtraArg, Patch } from '../../config/cluster.ts';
import { containerOf } from '../../kubernetes/api/manifest.ts';
import { type Flag, flagsIn, flagText, wordsOf } from '../../kubernetes/flags/command-line.ts';
import type { Located } from '../../util/errors.ts';
import type { Json, JsonMap } from '../../util/json.ts';

/** Merges the user's `extraArgs` into a command, and tracks whether the template, the user or a patch has set each flag. */

/** A flag of a process, and who has set it. */
export interface FlagUse extends Flag {
  readonly by: 'template' | 'user' | 'patch';
  /** Where the user set it; undefined for flags of the template. */
  readonly at: Located | undefined;
}

/**
 * All flags of a component's container, in order. A flag that the unpatched pod lacks is attributed to the last applied patch.
 */
export function podFlags(
  pod: JsonMap,
  component: string,
  args: readonly ExtraArg[],
  applied: readonly Patch[],
  unpatched: JsonMap,
): readonly FlagUse[] {
  const flags = flagUses(wordsOf(containerOf(pod, component)), args);
  const patch = applied.at(-1);
  const beforePatches = new Set(patch ? flagsIn(wordsOf(containerOf(unpatched, component))).map(flagText) : []);

  return flags.map((flag) => {
    // in the programs of Kubernetes, underscores are the same as dashes (component-base/cli/flag, WordSepNormalizeFunc)
    const name = component === 'etcd' ? flag.name : flag.name.replaceAll('_', '-');
    if (patch && !beforePatches.has(flagText(flag))) return { ...flag, name, by: 'patch', at: patch.at };
    return { ...flag, name };
  });
}

/** The flags of a command before patches. */
export function flagUses(words: readonly Json[], args: readonly ExtraArg[]): readonly FlagUse[] {
  const placesOfUserFlags = new Map(args.flatMap((arg) => asArguments([arg]).map((text) => [text, arg.at] as const)));
  return flagsIn(words).map((flag) => {
    const at = placesOfUserFlags.get(flagText(flag));
    return { ...flag, by: at ? 'user' : 'template', at };
  });
}

/** The user's flags as arguments in their order; flags with several values are repeated. */
function asArguments(args: readonly ExtraArg[]): readonly string[] {
  return args.flatMap(({ name, values }) => (values ?? []).map((value) => flagText({ name, value })));
}

/**
 * Merges the user's flags into a command, like kubeadm since 1.36 (kubernetes/kubernetes#135400): each replaces all defaults of its
 * name. The defaults come first, then the user's flags, both in their order.
 */
export function overlayCommand<T extends Json>(
  command: readonly T[],
  args: readonly ExtraArg[],
): readonly (T | string)[] {
  const overridden = new Set(args.map((arg) => arg.name));
  const defaults = command.filter((word) => !flagsIn([word]).some(({ name }) => overridden.has(name)));
  return [...defaults, ...asArguments(args)];
}

/** The effective value of a user's flag, which is the last one; null = removed, undefined = not set. */
export function argValue(args: readonly ExtraArg[], name: string): string | null | undefined {
  const arg = args.find((a) => a.name === name);
  if (!arg) return undefined;
  return arg.values?.at(-1) ?? null;
}

/** The port in a flag; `fallback` if the flag is not set or invalid (which the catalogue reports), `whenRemoved` if it is removed. */
export function portArg(args: readonly ExtraArg[], name: string, fallback: number, whenRemoved = fallback): number {
  const value = argValue(args, name);
  if (value === undefined) return fallback;
  if (value === null) return whenRemoved;
  const port = /^\d{1,5}$/.test(value) ? Number(value) : 0;
  return port >= 1 && port <= 65535 ? port : fallback;
}
