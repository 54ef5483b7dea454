import { extname, join } from 'node:path';
import { isEncrypted, RECIPIENTS } from '../../pki/store.ts';
import { git, ignoringRules, trackedFiles } from '../../util/git.ts';
import { isFilterInstalled, secretFilters } from '../../util/git-secrets.ts';

/**
 * Finds out what the user has chosen to commit of `pki/` and `nodes/`. By default, bootstrap ignores both folders with the lines
 * `/pki/` and `/nodes/` in .gitignore ("our rules"). A user can commit them anyway: with an "exception", which is a line such as
 * `!/pki/`, or with a "filter", such as git-crypt, which .gitattributes sets to encrypt files when git stages them.
 * A checkout, stash or pull can replace .gitignore, so a missing rule counts as the user's choice only if git cannot have removed
 * it.
 */

export const FOLDERS = ['pki', 'nodes'] as const;
export type Folder = (typeof FOLDERS)[number];

type Choice =
  /** The default for unencrypted keys. */
  | 'nothing'
  /** The keys are encrypted with age, or are so in git. Unencrypted ones are temporary. */
  | 'encrypted'
  | 'without keys'
  /** Git must stage new keys too, or clones would lack them. */
  | 'with keys';

interface FolderChoice {
  readonly commits: Choice;
  /** This clone has a filter, such as git-crypt, for every file of the folder. */
  readonly isFiltered?: boolean;
  /** A `!` line in .gitignore includes the folder. */
  readonly hasException?: boolean;
  /** .gitattributes has a filter for the keys, which this clone may lack. */
  readonly hasFilter?: boolean;
  /** This clone has that filter. */
  readonly filterWorks?: boolean;
  /** The endings of the secrets that this filter leaves out, and that git does not have yet. */
  readonly unfiltered?: readonly string[];
}

export type Choices = Readonly<Record<Folder, FolderChoice>>;

/** The first line of our rules in every release. */
export const MADE_BY_INIT = '# made by bootstrap init';

/** Example paths, which need not exist, for asking git which filter applies: a key first, and then other places for secrets. */
const SAMPLES = {
  pki: ['pki/sa.key', 'pki/etcd/ca.key', 'pki/nodes/a/b.key', 'pki/nodes/a/b.token', 'pki/s3.login'],
  nodes: ['nodes/a/etc/kubernetes/pki/sa.key', 'nodes/a/etc/kubernetes/admin.conf', 'nodes/a/etc/b'],
} as const;

/**
 * The `!` lines that include a folder. For `pki/`, the line must cover all files: one for only the certificates says nothing
 * about keys.
 */
const EXCEPTIONS = { pki: /^!(\/|\*\*\/)?pki(\/\**|\/\*\*\/\*)? *$/, nodes: /^!(\/|\*\*\/)?nodes(\/| *$)/ } as const;

/** @param lines of the cluster directory's .gitignore */
export async function readChoices(dir: string, lines: readonly string[]): Promise<Choices> {
  if (isEncrypted(join(dir, 'pki'))) return { pki: { commits: 'encrypted' }, nodes: { commits: 'encrypted' } };

  const [filters, inPki, inNodes] = await Promise.all([
    secretFilters(dir, [...SAMPLES.pki, ...SAMPLES.nodes]),
    trackedFiles(join(dir, 'pki')),
    trackedFiles(join(dir, 'nodes')),
  ]);
  const facts = { dir, lines, filters, isDecrypted: inPki.includes(join(dir, 'pki', RECIPIENTS)) };
  const [pki, nodes] = await Promise.all([readChoice('pki', inPki, facts), readChoice('nodes', inNodes, facts)]);

  // copies of keys that git has in plain text need no protection
  const sharesPlainKeys = pki.commits === 'with keys' && !filters.has(SAMPLES.pki[0]);
  return { pki, nodes: sharesPlainKeys && nodes.commits === 'without keys' ? { commits: 'with keys' } : nodes };
}

interface Facts {
  readonly dir: string;
  readonly lines: readonly string[];
  readonly filters: ReadonlyMap<string, string>;
  /** Git still has the keys that `pki decrypt` has removed. */
  readonly isDecrypted: boolean;
}

/** @param tracked the files of the folder that git has */
async function readChoice(folder: Folder, tracked: readonly string[], facts: Facts): Promise<FolderChoice> {
  const { dir, lines, filters } = facts;
  const filter = filters.get(SAMPLES[folder][0]);
  const uncovered = SAMPLES[folder].filter((path) => filters.get(path) !== filter);
  const filterWorks = filter !== undefined && (await isFilterInstalled(dir, filter));
  const exception = lines.findLastIndex((line) => EXCEPTIONS[folder].test(line));
  const hasException = exception > lines.lastIndexOf(`/${folder}/`);
  const tracksKey = tracked.some((file) => /\/[cs]a\.key$/.test(file));

  // A filter alone is not a choice to commit the keys while our rule still ignores the folder and git has no key: another branch
  // may have the rule without the filter.
  const isIgnored = lines.includes(`/${folder}/`) && !hasException;
  if (filterWorks && !uncovered.length && (tracksKey || !isIgnored)) return { commits: 'with keys', isFiltered: true };
  if (facts.isDecrypted) return { commits: 'encrypted' };

  const isChosen = tracksKey || (await isIncluded(folder, facts, { hasException, isTracked: tracked.length > 0 }));
  const withoutKeys = isChosen ? 'without keys' : 'nothing';
  if (folder === 'nodes') return { commits: tracksKey ? 'with keys' : withoutKeys };

  const endings = uncovered.map((path) => extname(path));
  const unfiltered = endings.filter((ending) => !tracked.some((file) => file.endsWith(ending)));
  const details = { hasException, hasFilter: filter !== undefined, filterWorks, unfiltered };

  const overridesOurRule = hasException && lines.slice(0, exception).includes('pki/**/*.key');
  const withKeys = isChosen && (tracksKey || filterWorks || (await wantsPlainKeys(dir, tracked, overridesOurRule)));
  return { commits: withKeys ? 'with keys' : withoutKeys, ...details };
}

/**
 * Whether a team that commits `pki/` without a filter wants its unencrypted keys in git too. It does not if git already has the
 * CA certificate without a key, or if a .gitignore ignores the keys and no later exception overrides that rule.
 */
async function wantsPlainKeys(dir: string, tracked: readonly string[], overridesOurRule: boolean): Promise<boolean> {
  return !tracked.includes(join(dir, 'pki/ca.crt')) && (overridesOurRule || !(await ignoresKeys(dir)));
}

/** Whether the user has overridden or removed our rule for a folder. */
async function isIncluded(
  folder: Folder,
  { dir, lines }: Facts,
  { hasException, isTracked }: { readonly hasException: boolean; readonly isTracked: boolean },
): Promise<boolean> {
  if (lines.includes(`/${folder}/`)) return hasException;
  // without any trace of our rules, a stash or checkout may have restored the file from before `init`
  if (!hasException && !lines.some((line) => line.startsWith(MADE_BY_INIT))) return false;
  if ((await ignoringRules(dir, [folder])).some(({ source }) => source.endsWith('.gitignore'))) return false;
  // Our rules for encrypted keys lack `/pki/` and `/nodes/`, but have both of the following lines, or neither. So a file with
  // only the first one was written for unencrypted keys, and the user has removed the folder's line.
  if (lines.includes('snapshots/**/*.db') && !lines.includes('pki/**/*.key')) return true;

  // if the keys were ever committed encrypted, the missing line may be left from that time, and is not a choice
  const wasEncrypted = Boolean((await git(dir, ['log', '-1', '--format=%H', '--', `pki/${RECIPIENTS}`]))?.length);
  return !wasEncrypted && (hasException || isTracked || FOLDERS.some((each) => lines.includes(`/${each}/`)));
}

/** Whether a .gitignore ignores the keys in `pki/`, regardless of `.git/info/exclude`. */
async function ignoresKeys(dir: string): Promise<boolean> {
  const command = ['ls-files', '--others', '--ignored', '--exclude-per-directory=.gitignore'];
  return Boolean((await git(dir, [...command, '--', 'pki/ca.key', 'pki/sa.key']))?.length);
}
