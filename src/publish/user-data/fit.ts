import { deflateSync } from 'node:zlib';
import type { Cluster } from '../../config/cluster.ts';
import { BootstrapError } from '../../util/errors.ts';
import { fits } from './encode.ts';
import { compressFully } from './gzip.ts';
import { DOWNLOAD_HINT } from './merge.ts';
import { ADDITIONS, type Addition, REQUIRES } from './parts.ts';
import { PROVIDERS } from './providers.ts';
import type { Layout } from './scripts.ts';
import { fitsWithFetch, measureShortfalls } from './shortfall.ts';
import {
  buildUserData,
  checkSettings,
  type RenderedNode,
  type UserData,
  type UserDataInput,
  type UserDataSettings,
} from './user-data.ts';

/**
 * Generates user-data within the provider's limit. All nodes get the same layout and the same additions (optional parts, see parts.ts).
 * @param peers nodes that must get the same additions in another run; no user-data is returned for them
 * @throws BootstrapError if a node exceeds the limit, with the most effective solution, or if the user's own part conflicts with it
 */
export async function userDataOf(
  input: UserDataInput,
  nodes: readonly RenderedNode[],
  peers: readonly RenderedNode[] = [],
): Promise<readonly UserData[]> {
  checkOwnSize(input.settings);
  for (const node of nodes) checkSettings(input, node);

  const packed = await fitAdditions(input, nodes, peers);
  const made = await chooseLayout(input, packed);
  const withoutPeers = made.slice(0, nodes.length);

  const oversized = withoutPeers.find((each) => !allFit(input, [each]));
  if (oversized?.layout === 'readable') throw tooLargeToRead(oversized, input.settings);
  if (oversized) throw await tooLarge(input, nodes, oversized);

  const leftOut = withoutPeers.flatMap((each) => each.leftOut);
  const shortfalls = await measureShortfalls(input, packed.nodes, leftOut);
  return withoutPeers.map((each) => ({ ...each, shortfalls }));
}

/** No real script shrinks more than this. */
const MAX_COMPRESSION = 32;

/** Rejects files of `--merge` that alone exceed the limit, before the slow compression of the user-data. */
function checkOwnSize({ own, provider }: UserDataSettings): void {
  const { title, limit } = PROVIDERS[provider];
  if (!own.length || limit === undefined) return;

  const content = own.map((file) => file.content).join('');
  const bytes = Buffer.byteLength(content);
  // `compressFully` saves a few percent more
  const mayFit = bytes <= MAX_COMPRESSION * limit && deflateSync(content).length * 0.9 <= limit;
  if (mayFit) return;
  const what = own.length > 1 ? 'the files have' : 'the file has';
  throw new BootstrapError('cluster-file', `--merge: ${what} ${bytes} bytes, but ${title} allows ${limit}`, {
    hint: DOWNLOAD_HINT,
  });
}

/** One way to generate the user-data of some nodes. */
interface Variant {
  readonly nodes: readonly RenderedNode[];
  readonly additions: readonly Addition[];
  readonly made: readonly UserData[];
}

async function variantOf(
  input: UserDataInput,
  nodes: readonly RenderedNode[],
  additions: readonly Addition[],
  layout: Layout,
): Promise<Variant> {
  return {
    nodes,
    additions,
    made: await Promise.all(nodes.map((node) => buildUserData(input, node, additions, layout))),
  };
}

const allFit = ({ settings }: UserDataInput, made: readonly UserData[]): boolean =>
  made.every(({ document }) => fits(document, PROVIDERS[settings.provider]));

/** Takes each addition, in the order of their importance, if all nodes have space for it. */
async function fitAdditions(
  input: UserDataInput,
  nodes: readonly RenderedNode[],
  peers: readonly RenderedNode[],
): Promise<Variant> {
  const complete = await variantOf(input, [...nodes, ...peers], ADDITIONS, 'packed');
  if (allFit(input, complete.made)) return complete;

  const considered = [...nodes];
  for (const peer of peers) {
    // a peer that is too large even without additions is ignored, so that it does not cost the other nodes theirs
    if (allFit(input, [await buildUserData(input, peer, [], 'packed')])) considered.push(peer);
  }

  let best = await variantOf(input, considered, [], 'packed');
  if (!allFit(input, best.made)) return best;

  for (const addition of ADDITIONS) {
    const required = REQUIRES[addition];
    if (required && !best.additions.includes(required)) continue;
    const next = await variantOf(input, considered, [...best.additions, addition], 'packed');
    if (allFit(input, next.made)) best = next;
  }
  return best;
}

/**
 * Uses the layout that the user has chosen. By default, the readable one is used if it fits with the same additions and the same encoding
 * as the packed one. Another encoding would change the name of the file, which the user's scripts rely on.
 */
async function chooseLayout(input: UserDataInput, packed: Variant): Promise<readonly UserData[]> {
  const { layout, format, provider } = input.settings;
  if (layout === 'packed' || format !== 'cloud-config' || !allFit(input, packed.made)) return packed.made;
  if (layout === undefined && provider === 'none') return forUnknownProvider(input, packed);

  const { made } = await variantOf(input, packed.nodes, packed.additions, layout ?? 'readable');
  if (layout) return made;

  const keepsNames = made.every(({ document }, i) => document.form === packed.made[i]?.document.form);
  return keepsNames && allFit(input, made) ? made : packed.made;
}

/** Terraform's `base64gzip` needs about this many bytes more than `compressFully` for a mix of text and base64. */
const GZIP_LOSS = 1300;
/** Compressed scripts can still help if the user-data exceeds the limit by fewer bytes than this. */
const MAX_EXCESS = 200;

/**
 * Without a provider, the user may still gzip the user-data for AWS, for example in Terraform. The layout `compressed` is chosen only if
 * the result would be close to the limit of AWS; otherwise the scripts remain readable text.
 */
async function forUnknownProvider(input: UserDataInput, packed: Variant): Promise<readonly UserData[]> {
  const { limit = 0 } = PROVIDERS.aws;
  const isNearLimit = ({ document }: UserData) => {
    // skips the slow compression if the document is clearly small enough, or clearly too large
    if (document.counted < limit || document.counted > 4 * limit) return false;
    const spareBytes = limit - compressFully(document.content).length;
    return spareBytes > -MAX_EXCESS && spareBytes < GZIP_LOSS;
  };

  if (input.settings.compress !== 'auto' || !packed.made.some(isNearLimit)) return packed.made;
  const compressed = await variantOf(input, packed.nodes, packed.additions, 'compressed');
  return compressed.made;
}

function tooLargeToRead({ node, document }: UserData, { provider }: UserDataSettings): BootstrapError {
  const { title, limit } = PROVIDERS[provider];
  return new BootstrapError(
    'usage',
    `--readable: ${node} needs ${document.counted} bytes, but the limit of ${title} is ${limit}`,
    {
      hint: 'remove --readable; to review the files, remove --provider instead, and add --out review',
    },
  );
}

/** The size depends on the content of the cluster file, so this is an error in it. */
async function tooLarge(input: UserDataInput, nodes: readonly RenderedNode[], oversized: UserData) {
  const { cluster, settings } = input;
  const {
    node,
    document: { counted },
  } = oversized;
  const { title, limit = 0, limitNote, counts } = PROVIDERS[settings.provider];
  const size = `${counted} bytes of user-data${counts === 'base64' ? ' in base64' : ''}`;
  const maximum = limitNote ? `${limit} (${limitNote})` : limit;
  const message = `${node}: ${size}, ${counted - limit} more than the limit of ${title}: ${maximum}`;

  const best = waysToFit(cluster, settings, await fitsWithFetch(input, nodes)).slice(0, 2);
  return new BootstrapError('cluster-file', message, { hint: `most effective: ${best.join(', or ')}` });
}

/** The most effective ones come first. */
function waysToFit({ pki }: Cluster, settings: UserDataSettings, helpsFetch: boolean): readonly string[] {
  const { limit = 0, gzip } = PROVIDERS[settings.provider];
  const { own, secrets, format, compress, isGroup } = settings;
  const isOwnTooLarge = own.some(({ content }) => content.length > limit);

  const ways: string[] = [];
  if (isOwnTooLarge) ways.push('a smaller --merge');
  if (compress === 'none' && gzip !== 'no') ways.push('leave out --compress none');
  if (secrets.kind !== 'fetch') {
    if (pki.algorithm.startsWith('RSA')) ways.push('spec.pki.algorithm: ECDSA-P256');
    if (helpsFetch && !isGroup && format !== 'tar')
      ways.push('--secrets fetch --url URL: the machine downloads its files');
  }
  if (own.length && !isOwnTooLarge) ways.push('a smaller --merge');
  ways.push('a provider with a higher limit');
  return ways;
}
