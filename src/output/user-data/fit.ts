import type { Cluster } from '../../config/cluster.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { isTextFile } from './formats/payload.ts';
import { PROVIDERS } from './providers.ts';
import type { Layout } from './scripts.ts';
import {
  bucketOf,
  buildUserData,
  checkSettings,
  type RenderedNode,
  type UserData,
  type UserDataInput,
  type UserDataSettings,
  upkeepChoices,
} from './user-data.ts';

/**
 * Cloud providers limit the size of user-data. This file chooses a form that fits, or tells the user how to make it smaller.
 * user-data.ts builds each candidate. The candidates differ in:
 * - the layout: `readable` has each file of the node as text, and `packed` has them all in one compressed payload.
 * - the upkeep: the timers for etcd snapshots and for extending certificates, which can be delivered later (upkeep.ts).
 */

/** User-data exceeds the provider's limit. The size depends on the content of the cluster file, so this is an error in it. */
export class TooLarge extends BootstrapError {
  /** The smallest form of the user-data of all nodes. */
  readonly smallest: readonly UserData[];

  constructor(message: string, hint: string, smallest: readonly UserData[]) {
    super('cluster-file', message, { hint });
    this.smallest = smallest;
  }
}

/**
 * Generates user-data within the provider's limit. All nodes get the same layout.
 * @throws TooLarge if a node exceeds the limit, with the most effective solution; BootstrapError if the user's own part conflicts with it
 */
export async function userDataOf(input: UserDataInput, nodes: readonly RenderedNode[]): Promise<readonly UserData[]> {
  const { layout, format, provider } = input.settings;
  for (const node of nodes) checkSettings(input, node);
  if (layout === 'readable') return readableForms(input, nodes);

  // the readable layout is used only if it suits every node. Otherwise, all nodes get the packed one
  const prefersPacked = format !== 'cloud-config' || layout === 'packed' || provider === 'none';
  const readable: UserData[] = [];
  for (const node of prefersPacked ? [] : nodes) {
    const made = await withFittingUpkeep(input, node, 'readable');
    readable.push(made);
    if (!isWithinLimit(input, made) || !(await matchesPackedForm(input, node, made))) break;
    if (readable.length === nodes.length) return readable;
  }
  return packedForms(input, nodes);
}

/** The error of `userDataOf` if these nodes cannot fit. */
export async function findOversized(
  input: UserDataInput,
  nodes: readonly RenderedNode[],
): Promise<TooLarge | undefined> {
  const packed = await Promise.all(nodes.map((node) => bestPackedForm(input, node)));
  return packed.every((each) => isWithinLimit(input, each)) ? undefined : tooLarge(input, nodes, packed);
}

async function packedForms(input: UserDataInput, nodes: readonly RenderedNode[]): Promise<readonly UserData[]> {
  const packed = await Promise.all(nodes.map((node) => bestPackedForm(input, node)));
  if (!packed.every((each) => isWithinLimit(input, each))) throw await tooLarge(input, nodes, packed);
  return packed;
}

/** Text that installs the same files as the packed form. If the provider would not take it, it is `isOnlyForReading`. */
async function readableForms(input: UserDataInput, nodes: readonly RenderedNode[]): Promise<readonly UserData[]> {
  const { settings } = input;
  const { provider } = settings;
  const packed = PROVIDERS[provider].limit === undefined ? [] : await packedForms(input, nodes);
  const build = (changed: Partial<UserDataSettings>) =>
    Promise.all(
      nodes.map((node, i) => {
        const { upkeep = upkeepChoices(input, node)[0], isSmallest = false } = packed[i] ?? {};
        return buildUserData({ ...input, isSmallest, settings: { ...settings, ...changed } }, node, upkeep, 'readable');
      }),
    );

  // with a bucket, the real user-data only downloads the files. To show them, the text for reading has them inline
  const hasBucket = bucketOf(settings) !== undefined;
  const usable = hasBucket ? undefined : await build({});
  if (usable?.every((each) => isWithinLimit(input, each))) return usable;

  const texts = await build({ compress: 'none', ...(hasBucket && { secrets: { kind: 'inline' } }) });
  return texts.map((each) => ({ ...each, isOnlyForReading: true }));
}

/**
 * Whether readable user-data has the same encoding and upkeep as the packed form. A different encoding would change the name of
 * the file, which the user's scripts rely on.
 */
async function matchesPackedForm(input: UserDataInput, node: RenderedNode, { document, upkeep }: UserData) {
  const isAlwaysCompressed = PROVIDERS[input.settings.provider].auto === 'smaller';
  if (isAlwaysCompressed && upkeep === upkeepChoices(input, node)[0]) return true;

  const packed = await bestPackedForm(input, node);
  return document.form === packed.document.form && upkeep === packed.upkeep;
}

/** Renewed certificates and another address change the compressed size by less than this. */
const SPARE_BYTES = 64;

/** The provider's limit. User-data that will be generated again later (`isFuture`) must leave some bytes to spare. */
function limitOf({ settings, isFuture }: UserDataInput): number {
  return (PROVIDERS[settings.provider].limit ?? Number.POSITIVE_INFINITY) - (isFuture ? SPARE_BYTES : 0);
}

const isWithinLimit = (input: UserDataInput, { document }: UserData): boolean => document.counted <= limitOf(input);

/** The first packed form that fits, or else the smallest. */
async function bestPackedForm(input: UserDataInput, node: RenderedNode): Promise<UserData> {
  const usual = await withFittingUpkeep(input, node, 'packed');
  if (isWithinLimit(input, usual)) return usual;

  // only as a last resort, because user-data that fits must keep its bytes: Terraform would show a change
  const smallest = await buildUserData({ ...input, isSmallest: true }, node, usual.upkeep, 'packed');
  if (!canHavePlainText(input.settings, node)) return smallest;

  // also try the files as plain text. That result is larger if the provider takes no compressed user-data
  const other = await buildUserData({ ...input, isSmallest: true, hasPlainText: true }, node, usual.upkeep, 'packed');
  return other.document.counted < smallest.document.counted ? other : smallest;
}

const canHavePlainText = ({ format, secrets }: UserDataSettings, { fileSet }: RenderedNode): boolean =>
  format === 'cloud-config' && secrets.kind !== 'fetch' && fileSet.files.every(isTextFile);

/** Builds user-data with the preferred upkeep. If that is too large, tries the other choice, and returns the smaller result. */
async function withFittingUpkeep(input: UserDataInput, node: RenderedNode, layout: Layout): Promise<UserData> {
  const [preferred, other] = upkeepChoices(input, node);
  const first = await buildUserData(input, node, preferred, layout);
  if (!other || isWithinLimit(input, first)) return first;

  const second = await buildUserData(input, node, other, layout);
  return second.document.counted < first.document.counted ? second : first;
}

async function tooLarge(input: UserDataInput, nodes: readonly RenderedNode[], packed: readonly UserData[]) {
  const { settings } = input;
  const oversized = packed.find((each) => !isWithinLimit(input, each));
  const counted = oversized?.document.counted ?? 0;
  const { title, limit = 0, limitNote, counts } = PROVIDERS[settings.provider];
  const size = `${counted} bytes of user-data${counts === 'base64' ? ' in base64' : ''}`;
  const maximum = limitNote ? `${limit} (${limitNote})` : limit;
  const excess = counted > limit ? `${counted - limit} more than` : `less than ${SPARE_BYTES} below`;
  const message = `${oversized?.node}: ${size}, ${excess} the limit of ${title}: ${maximum}`;
  return new TooLarge(message, await adviceToFit(input, nodes), packed);
}

const EXAMPLE_URL = 'https://files.example.com/';

async function adviceToFit(input: UserDataInput, nodes: readonly RenderedNode[]): Promise<string> {
  const { cluster, settings } = input;
  const { secrets, isGroup, format, distribution, command } = settings;
  const fitsWith = async (changed: Partial<UserDataSettings>) => {
    const other = { ...input, settings: { ...settings, ...changed } };
    const made = await Promise.all(nodes.map((node) => bestPackedForm(other, node)));
    return made.every((each) => isWithinLimit(input, each));
  };

  const remedies: string[] = [];
  if (!distribution && cluster.packages && (await fitsWith({ distribution: 'debian' })))
    remedies.push('it fits with `distribution: debian` or `ubuntu` in spec.userData, or as --distribution');

  // the URL is padded, because a real one may contain a signature
  const fetch = { secrets: { kind: 'fetch', url: EXAMPLE_URL + 'a/'.repeat(50) } } as const;
  if (secrets.kind !== 'fetch' && !isGroup && format !== 'tar' && (await fitsWith(fetch))) {
    const once = command ? `, or run\n  ${suggest(`${command} --secrets fetch --url ${EXAMPLE_URL}`)}` : '';
    const fits = remedies.length ? 'It also fits' : 'it fits';
    remedies.push(
      `${fits} if the machines download their files, encrypted: set spec.userData.s3 to a bucket. To upload them to a web server yourself, set spec.userData.url to its address${once}`,
    );
  }
  return remedies.length
    ? remedies.join('. ')
    : `most effective: ${remediesForSize(cluster, settings).slice(0, 2).join(', or ')}`;
}

/** The most effective ones come first. */
function remediesForSize({ pki }: Cluster, settings: UserDataSettings): readonly string[] {
  const { limit = 0, gzip } = PROVIDERS[settings.provider];
  const { own, secrets, compress } = settings;
  const isOwnTooLarge = own.some(({ content }) => content.length > limit);

  const remedies: string[] = [];
  if (isOwnTooLarge) remedies.push('a smaller --merge');
  if (compress === 'none' && gzip !== 'no') remedies.push('leave out --compress none');
  if (secrets.kind !== 'fetch' && pki.algorithm.startsWith('RSA')) remedies.push('spec.pki.algorithm: ECDSA-P256');
  if (own.length && !isOwnTooLarge) remedies.push('a smaller --merge');
  remedies.push('a provider with a higher limit');
  return remedies;
}
