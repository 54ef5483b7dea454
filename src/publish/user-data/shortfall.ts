import type { NodeFile } from '../../node-files/node-files.ts';
import { oneOf } from '../../util/text.ts';
import { fits } from './encode.ts';
import { ADDITIONS, type Addition } from './parts.ts';
import { PROVIDERS } from './providers.ts';
import {
  buildUserData,
  type RenderedNode,
  type UserData,
  type UserDataInput,
  type UserDataSettings,
} from './user-data.ts';

/** How far an addition is from fitting, together with all more important ones. */
interface Shortfall {
  /** As the provider counts them. */
  readonly bytes: number;
  /** What makes it fit. Each way was tried. */
  readonly ways: readonly string[];
}

export type Shortfalls = ReadonlyMap<Addition, Shortfall>;

/** One for each package manager. */
const DISTRIBUTIONS = ['debian', 'rhel'] as const;

/** Stands for the user's URL, with room for a signature. */
const FETCH = { kind: 'fetch', url: `https://files.example.com/${'a/'.repeat(50)}` } as const;

/** Other settings or files, with which user-data can be smaller. */
interface Alternative {
  readonly settings?: Partial<UserDataSettings>;
  readonly nodes?: readonly RenderedNode[];
}

const OWN_MANIFEST = /\/(?:etcd|kube-(?:apiserver|controller-manager|scheduler|vip)|haproxy|keepalived)\.yaml$/;

function withoutUsersFiles({ node, fileSet }: RenderedNode): RenderedNode {
  const isUsers = ({ path, effect }: NodeFile) =>
    node.files.some((file) => file.path === path) || (effect.kind === 'manifest' && !OWN_MANIFEST.test(path));
  return { node, fileSet: { ...fileSet, files: fileSet.files.filter((file) => !isUsers(file)) } };
}

function alternativesTo({ secrets, isGroup, distribution, own }: UserDataSettings, nodes: readonly RenderedNode[]) {
  const alternatives = new Map<string, Alternative>();
  if (secrets.kind === 'inline' && !isGroup) alternatives.set('fetch', { settings: { secrets: FETCH } });
  if (!distribution) for (const name of DISTRIBUTIONS) alternatives.set(name, { settings: { distribution: name } });
  if (own.length) alternatives.set('merge', { settings: { own: [] } });
  if (nodes.some(({ node }) => node.files.length || node.staticPods.length))
    alternatives.set('files', { nodes: nodes.map(withoutUsersFiles) });
  return alternatives;
}

/** Whether the nodes fit without any addition if they download their files. */
export const fitsWithFetch = (input: UserDataInput, nodes: readonly RenderedNode[]): Promise<boolean> =>
  fitsWith({ settings: { secrets: FETCH } }, input, nodes, []);

/**
 * Finds out why these additions were left out, and what helps.
 * @param nodes all nodes that get the same additions
 */
export async function measureShortfalls(
  input: UserDataInput,
  nodes: readonly RenderedNode[],
  leftOut: readonly Addition[],
): Promise<Shortfalls> {
  const { limit = 0 } = PROVIDERS[input.settings.provider];
  const alternatives = alternativesTo(input.settings, nodes);
  const shortfalls = new Map<Addition, Shortfall>();

  for (const addition of ADDITIONS.filter((each) => leftOut.includes(each))) {
    const additions = ADDITIONS.slice(0, ADDITIONS.indexOf(addition) + 1);
    const made = await Promise.all(nodes.map((node) => buildUserData(input, node, additions, 'packed')));
    const bytes = Math.max(...made.map(({ document }) => document.counted)) - limit;

    // an alternative that fails is not tried for the next additions, which need even more room
    for (const [name, alternative] of alternatives)
      if (!(await fitsWith(alternative, input, nodes, additions))) alternatives.delete(name);
    shortfalls.set(addition, { bytes, ways: describeWays(alternatives) });
  }
  return shortfalls;
}

async function fitsWith(
  alternative: Alternative,
  input: UserDataInput,
  nodes: readonly RenderedNode[],
  additions: readonly Addition[],
): Promise<boolean> {
  const settings = { ...input.settings, ...alternative.settings };
  for (const node of alternative.nodes ?? nodes) {
    const { document } = await buildUserData({ ...input, settings }, node, additions, 'packed');
    if (!fits(document, PROVIDERS[settings.provider])) return false;
  }
  return true;
}

function describeWays(working: ReadonlyMap<string, Alternative>): readonly string[] {
  const distributions = DISTRIBUTIONS.filter((name) => working.has(name));
  const ways: string[] = [];
  if (distributions.length) ways.push(`use --distribution ${oneOf(distributions)}`);
  if (working.has('fetch')) ways.push('use --secrets fetch with --url');
  if (working.has('merge')) ways.push('shorten the file of --merge');
  if (working.has('files')) ways.push('remove static pods or files');
  return ways.length ? ways : ['use a provider with a higher limit'];
}

/** What it takes to add all of these parts to all of this user-data: `bytes` is a phrase, `ways` a sentence without a period. */
export function shortfallOf(made: readonly UserData[], parts: readonly Addition[]) {
  const all = made.flatMap(({ shortfalls }) => parts.flatMap((part) => shortfalls?.get(part) ?? []));
  const [largest] = all.toSorted((a, b) => b.bytes - a.bytes);
  return { bytes: `${largest?.bytes} more bytes`, ways: largest?.ways.join(', or ') ?? '' };
}
