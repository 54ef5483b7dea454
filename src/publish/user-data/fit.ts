import type { Cluster } from '../../config/cluster.ts';
import { BootstrapError } from '../../util/errors.ts';
import { fits } from './encode.ts';
import { isTextFile } from './payload.ts';
import { PROVIDERS } from './providers.ts';
import type { Layout } from './scripts.ts';
import {
  buildUserData,
  checkSettings,
  type RenderedNode,
  type UserData,
  type UserDataInput,
  type UserDataSettings,
  upkeepChoices,
} from './user-data.ts';

/**
 * Generates user-data within the provider's limit. All nodes get the same layout.
 * @throws BootstrapError if a node exceeds the limit, with the most effective solution, or if the user's own part
 *   conflicts with it
 */
export async function userDataOf(input: UserDataInput, nodes: readonly RenderedNode[]): Promise<readonly UserData[]> {
  const { layout, format, provider } = input.settings;
  for (const node of nodes) checkSettings(input, node);

  const prefersPacked = format !== 'cloud-config' || (layout ? layout === 'packed' : provider === 'none');
  const readable: UserData[] = [];
  for (const node of prefersPacked ? [] : nodes) {
    const made = await smallEnough(input, node, 'readable');
    readable.push(made);
    if (!isWithinLimit(input, made) || !(layout || (await isLikePacked(input, node, made)))) break;
    if (readable.length === nodes.length) return readable;
  }

  const packed = await Promise.all(nodes.map((node) => smallEnough(input, node, 'packed')));
  const oversized = packed.find((each) => !isWithinLimit(input, each));
  if (oversized) throw await tooLarge(input, nodes, oversized);
  const unreadable = readable.at(-1);
  if (layout && unreadable) throw tooLargeToRead(unreadable, input.settings);
  return packed;
}

/** Another encoding would change the name of the file, which the user's scripts rely on. */
async function isLikePacked(input: UserDataInput, node: RenderedNode, { document, upkeep }: UserData) {
  const isAlwaysCompressed = PROVIDERS[input.settings.provider].auto === 'smaller';
  if (isAlwaysCompressed && upkeep === upkeepChoices(input, node)[0]) return true;

  const packed = await smallEnough(input, node, 'packed');
  return document.form === packed.document.form && upkeep === packed.upkeep;
}

const isWithinLimit = ({ settings }: UserDataInput, { document }: UserData): boolean =>
  fits(document, PROVIDERS[settings.provider]);

/** The first form that fits, or else the smallest. */
async function smallEnough(input: UserDataInput, node: RenderedNode, layout: Layout): Promise<UserData> {
  const usual = await withFittingUpkeep(input, node, layout);
  if (layout === 'readable' || isWithinLimit(input, usual)) return usual;

  // only as a last resort, because user-data that fits must keep its bytes: Terraform would show a change
  const smallest = await buildUserData({ ...input, isSmallest: true }, node, usual.upkeep, layout);
  if (!canHavePlainText(input.settings, node)) return smallest;

  // larger if the provider takes no compressed user-data
  const other = await buildUserData({ ...input, isSmallest: true, hasPlainText: true }, node, usual.upkeep, layout);
  return other.document.counted < smallest.document.counted ? other : smallest;
}

const canHavePlainText = ({ format, secrets }: UserDataSettings, { fileSet }: RenderedNode): boolean =>
  format === 'cloud-config' && secrets.kind !== 'fetch' && fileSet.files.every(isTextFile);

async function withFittingUpkeep(input: UserDataInput, node: RenderedNode, layout: Layout): Promise<UserData> {
  const [preferred, other] = upkeepChoices(input, node);
  const first = await buildUserData(input, node, preferred, layout);
  if (!other || isWithinLimit(input, first)) return first;

  const second = await buildUserData(input, node, other, layout);
  return second.document.counted < first.document.counted ? second : first;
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
  const { counted } = oversized.document;
  const { title, limit = 0, limitNote, counts } = PROVIDERS[settings.provider];
  const size = `${counted} bytes of user-data${counts === 'base64' ? ' in base64' : ''}`;
  const maximum = limitNote ? `${limit} (${limitNote})` : limit;
  const message = `${oversized.node}: ${size}, ${counted - limit} more than the limit of ${title}: ${maximum}`;

  const options = `--secrets fetch --url ${EXAMPLE_URL}`;
  const advice = settings.command ? `run\n  \`${settings.command} ${options}\`` : `add \`${options}\` to this command`;
  const hint = (await fitsWithFetch(input, nodes))
    ? `it fits if the machines download their files, encrypted, from a web server or a bucket. With its address as the URL, ${advice}`
    : `most effective: ${waysToFit(cluster, settings).slice(0, 2).join(', or ')}`;
  return new BootstrapError('cluster-file', message, { hint });
}

const EXAMPLE_URL = 'https://files.example.com/';

async function fitsWithFetch(input: UserDataInput, nodes: readonly RenderedNode[]): Promise<boolean> {
  const { secrets, isGroup, format } = input.settings;
  if (secrets.kind === 'fetch' || isGroup || format === 'tar') return false;

  // with room for a signature
  const settings = { ...input.settings, secrets: { kind: 'fetch', url: EXAMPLE_URL + 'a/'.repeat(50) } } as const;
  const made = await Promise.all(nodes.map((node) => smallEnough({ ...input, settings }, node, 'packed')));
  return made.every((each) => isWithinLimit(input, each));
}

/** The most effective ones come first. */
function waysToFit({ pki }: Cluster, settings: UserDataSettings): readonly string[] {
  const { limit = 0, gzip } = PROVIDERS[settings.provider];
  const { own, secrets, compress } = settings;
  const isOwnTooLarge = own.some(({ content }) => content.length > limit);

  const ways: string[] = [];
  if (isOwnTooLarge) ways.push('a smaller --merge');
  if (compress === 'none' && gzip !== 'no') ways.push('leave out --compress none');
  if (secrets.kind !== 'fetch' && pki.algorithm.startsWith('RSA')) ways.push('spec.pki.algorithm: ECDSA-P256');
  if (own.length && !isOwnTooLarge) ways.push('a smaller --merge');
  ways.push('a provider with a higher limit');
  return ways;
}
