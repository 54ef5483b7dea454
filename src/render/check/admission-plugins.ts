import { asStrings, asText, at } from '../../config/tree.ts';
import { lastFlag } from '../../kubernetes/flags/command-line.ts';
import { type Diagnostic, warningAt } from '../../util/errors.ts';
import type { NodeInput, PlannedPod } from '../context.ts';
import { placeOfFlag } from './place.ts';

const FLAG = 'enable-admission-plugins';

const itemsIn = (values: readonly string[]) =>
  values.flatMap((value) => value.split(',').map((item) => item.trim())).filter(Boolean);

/** Warns if --enable-admission-plugins turns plugins off by accident: its value replaces the lists of the default and of profiles. */
export function checkAdmissionPlugins(input: NodeInput, { component, flags }: PlannedPod): readonly Diagnostic[] {
  if (component !== 'kube-apiserver') return [];

  const listedIn = (flag: string) => itemsIn(flags.filter(({ name }) => name === flag).map(({ value = '' }) => value));
  const enabled = listedIn(FLAG);
  const mentioned = [...enabled, ...listedIn('disable-admission-plugins'), ...listedIn('admission-control')];

  const dropped = [...expectedPlugins(input)].filter(([plugin]) => !mentioned.includes(plugin));
  if (!dropped.length) return [];

  const names = dropped.map(([plugin]) => plugin);
  const withReasons = dropped.map(([plugin, why]) => `${plugin} (${why})`);
  const message = `--${FLAG} turns off ${withReasons.join(', ')}`;
  const hint = `set it to ${[...names, ...enabled].join()}. To turn a plugin off on purpose, list it in disable-admission-plugins`;
  return [warningAt(placeOfFlag(input, component, lastFlag(flags, FLAG), FLAG), message, hint)];
}

/** The plugins that the default and the profiles enable, each with the reason for the message. */
function expectedPlugins({ cluster }: NodeInput): ReadonlyMap<string, string> {
  const expected = new Map([['NodeRestriction', 'it keeps a kubelet from changing other nodes']]);
  for (const { name, spec } of cluster.layers) {
    const value = at(spec, ['apiServer', 'extraArgs', FLAG]);
    for (const plugin of itemsIn([asText(value) ?? '', ...asStrings(value)]))
      if (!expected.has(plugin)) expected.set(plugin, `of profile "${name}"`);
  }
  return expected;
}
