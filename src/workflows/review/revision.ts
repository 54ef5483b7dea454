/**
 * Reads the files of a git commit with `git cat-file`, without a checkout, for `plan --base` (see review.ts). It
 * follows submodules.
 */

import { dirname, join, relative, sep } from 'node:path';
import { MAX_FILE_BYTES } from '../../directory/load/for-review.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { readingGit, workTreeRoot } from '../../util/git.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { PROGRAM_STATUS, runProgram, startProgram } from '../../util/run-program.ts';
import { bytesInWords, oneLine, quote } from '../../util/text.ts';

/** A file, link or directory of a commit. Its content is read on first use. */
export type Entry =
  | {
      readonly kind: 'file' | 'link';
      readonly size: () => Promise<number>;
      /** @throws BootstrapError `cluster-file` above {@link MAX_FILE_BYTES} */
      readonly read: () => Promise<Buffer>;
    }
  | { readonly kind: 'directory'; readonly list: () => Promise<ReadonlyMap<string, Entry>> };

/** A commit of the repository at `root`. git reads its objects, without filters. */
export interface Revision {
  /** As the user wrote it. */
  readonly name: string;
  readonly commit: string;
  readonly root: string;
  /**
   * Looks up an absolute path in the work tree. It stops at the first link, and returns the path of that link.
   * @throws BootstrapError if the clone lacks an object
   */
  find(path: string): Promise<{ readonly entry: Entry; readonly path: string } | undefined>;
  close(): void;
}

/** @throws BootstrapError `usage` if the directory is in no repository, or that has no such revision; `failed` without git */
export async function openRevision(
  name: string,
  dir: string,
  show: (path: string) => string,
  cwd = dir,
): Promise<Revision> {
  if (!name || name.startsWith('-'))
    throw new BootstrapError('usage', `--base ${quote(name)}: not a git revision`, { hint: EXAMPLES });
  const own = workTreeRoot(dir);
  if (own === undefined)
    throw new BootstrapError('usage', `--base: ${show(dir)} is not in a git repository`, {
      hint: `without git, ${suggest('bootstrap render --dry-run')} compares the cluster file with the last rendered files`,
    });

  // if the cluster is in a submodule of the current repository, the name is looked up in the current one first, as git
  // would do. Its commit records the commit of the submodule
  const current = workTreeRoot(cwd) ?? own;
  const open = async (root: string) => ({ root, commit: await findCommit(name, root) });
  const isInSubmodule = await isSubmoduleOf(current, own);
  const { root, commit } = await (isInSubmodule ? open(current).catch(() => open(own)) : open(own));
  const readers: ObjectReader[] = [];

  const repositoryAt = (repository: string, id: string): Entry => {
    // starts a reader, and returns a function that requests each object from it only once
    const asker = (option: ReaderOption) => {
      const reader = objectReader(repository, option);
      readers.push(reader);
      const answers = new Map<string, Promise<GitObject>>();
      return (object: string, path: string) =>
        answers.getOrInsertComputed(object, async () => {
          const answer = await reader.read(object);
          if (answer) return answer;
          throw repository === root ? notInClone(name, show(path)) : notInSubmodule(name, show(repository));
        });
    };
    const askSize = asker('--batch-check');
    const askContent = asker('--batch');

    const sizeOf = async (object: string, path: string) => (await askSize(object, path)).size;
    const read = async (object: string, path: string) => {
      const size = await sizeOf(object, path);
      if (size > MAX_FILE_BYTES) throw tooLarge(name, show(path), size);
      return (await askContent(object, path)).content;
    };

    const directory = (object: string, path: string): Entry => {
      let entries: Promise<ReadonlyMap<string, Entry>> | undefined;
      const list = async () => {
        const items = parseTree(await read(object, path), id.length / 2);
        return new Map(items.map((item) => [item.name, entryOf(item, join(path, item.name))]));
      };
      return { kind: 'directory', list: () => (entries ??= list()) };
    };
    const entryOf = ({ mode, object }: TreeItem, path: string): Entry => {
      if (mode === MODE.directory) return directory(object, path);
      if (mode === MODE.submodule) return repositoryAt(path, object);
      return {
        kind: mode === MODE.link ? 'link' : 'file',
        size: () => sizeOf(object, path),
        read: () => read(object, path),
      };
    };
    return directory(`${id}^{tree}`, repository);
  };

  const top = repositoryAt(root, commit);
  return {
    name,
    commit,
    root,
    find: (path) => findBelow(top, root, path),
    close: () => {
      for (const reader of readers) reader.close();
    },
  };
}

/** Whether the repository `inner` is a submodule of `outer`, at any depth. */
async function isSubmoduleOf(outer: string, inner: string): Promise<boolean> {
  const parent = inner === outer || inner === dirname(inner) ? undefined : workTreeRoot(dirname(inner));
  if (parent === undefined) return false;

  const { stdout } = await runProgram([...readingGit(inner), 'rev-parse', '--show-superproject-working-tree']);
  return stdout.length > 0 && (parent === outer || isSubmoduleOf(outer, parent));
}

async function findBelow(top: Entry, root: string, wanted: string): ReturnType<Revision['find']> {
  let found = { entry: top, path: root };
  for (const name of relative(root, wanted).split(sep).filter(Boolean)) {
    if (found.entry.kind === 'link') break;

    const entry = found.entry.kind === 'directory' ? (await found.entry.list()).get(name) : undefined;
    if (!entry) return undefined;
    found = { entry, path: join(found.path, name) };
  }
  return found;
}

const EXAMPLES = 'name a branch, a tag or a commit, such as origin/main or HEAD';

async function findCommit(name: string, root: string): Promise<string> {
  const query = ['rev-parse', '--is-shallow-repository', '--verify', '--quiet', `${name}^{commit}`];
  const { status, stdout, stderr } = await runProgram([...readingGit(root), ...query]);
  if (status === PROGRAM_STATUS.notFound)
    throw new BootstrapError('failed', '--base needs git, which is not installed', { hint: 'install git' });

  const [isShallow, commit = ''] = String(stdout).split('\n');
  if (status === 0 && /^[0-9a-f]{40,64}$/.test(commit)) return commit;
  if (!isShallow) throw new BootstrapError('failed', `git cannot read the repository: ${oneLine(String(stderr), 500)}`);

  const hint =
    isShallow === 'true'
      ? 'this clone is shallow: run `git fetch --unshallow`. In CI, set `fetch-depth: 0` (GitHub) or `GIT_DEPTH: 0` (GitLab)'
      : `${EXAMPLES}; \`git fetch\` gets those of the remote`;
  throw new BootstrapError('usage', `--base ${quote(name)}: the repository has no such commit`, { hint });
}

function notInClone(revision: string, path: string): BootstrapError {
  return new BootstrapError('failed', `this clone lacks ${path} of ${revision}, and --base fetches nothing`, {
    hint: `in a partial clone, \`git diff ${shellQuoted(revision)} >/dev/null\` fetches the missing files`,
  });
}

function notInSubmodule(revision: string, path: string): BootstrapError {
  return new BootstrapError('failed', `the submodule ${path} lacks its commit of ${revision}`, {
    hint: 'run `git submodule update --init`, and `git fetch` in the submodule',
  });
}

function tooLarge(revision: string, path: string, size: number): BootstrapError {
  const message = `${path}: is ${bytesInWords(size)} in ${revision}, larger than ${bytesInWords(MAX_FILE_BYTES)}`;
  return new BootstrapError('cluster-file', message);
}

const MODE = { directory: '40000', link: '120000', submodule: '160000' } as const;

interface TreeItem {
  readonly mode: string;
  readonly name: string;
  readonly object: string;
}

/** A tree object is a sequence of `MODE NAME\0` and a binary ID. Names that git would not check out are left out. */
function parseTree(tree: Buffer, idBytes: number): readonly TreeItem[] {
  const items: TreeItem[] = [];
  for (let start = 0, end = tree.indexOf(0); end >= 0; end = tree.indexOf(0, start)) {
    const space = tree.indexOf(' ', start);
    const mode = tree.toString('latin1', start, space);
    start = end + 1 + idBytes;
    items.push({ mode, name: tree.toString('utf8', space + 1, end), object: tree.toString('hex', end + 1, start) });
  }
  return items.filter(({ name }) => !/^(?:\.{0,2}|\.git)$|\//i.test(name));
}

interface GitObject {
  readonly size: number;
  /** Empty with `--batch-check`. */
  readonly content: Buffer;
}

type ReaderOption = '--batch' | '--batch-check';

interface ObjectReader {
  /** Undefined if the repository lacks the object. */
  read(object: string): Promise<GitObject | undefined>;
  close(): void;
}

/** For each request, `git cat-file` prints the line `NAME missing`, or the line `ID TYPE BYTES` and, with `--batch`, the content. */
function objectReader(root: string, option: ReaderOption): ObjectReader {
  const waiting: ((answer: GitObject | undefined) => void)[] = [];
  let chunks: Buffer[] = [];
  let missingBytes = 0;

  const receive = (chunk: Buffer) => {
    chunks.push(chunk);
    missingBytes -= chunk.length;
    if (missingBytes > 0) return;

    let output = Buffer.concat(chunks);
    for (let start = output.indexOf('\n') + 1; start > 0; start = output.indexOf('\n') + 1) {
      const [, bytes] = / (\d+)\n$/.exec(output.toString('latin1', 0, start)) ?? [];
      const end = bytes === undefined || option === '--batch-check' ? start : start + Number(bytes) + 1;
      missingBytes = end - output.length;
      if (missingBytes > 0) break;

      waiting.shift()?.(
        bytes === undefined ? undefined : { size: Number(bytes), content: output.subarray(start, end - 1) },
      );
      output = output.subarray(end);
    }
    chunks = [output];
  };

  let running: ReturnType<typeof startProgram> | undefined;
  const start = async () => {
    const git = await startProgram([...readingGit(root), 'cat-file', option]);
    git.stdout.on('data', receive);
    // git exits if a partial clone lacks an object; the next request starts it again
    git.once('close', () => {
      running = undefined;
      for (const answer of waiting.splice(0)) answer(undefined);
    });
    return git;
  };

  return {
    async read(object) {
      running ??= start();
      const git = await running;
      return new Promise((answer) => {
        waiting.push(answer);
        git.stdin.write(`${object}\n`);
      });
    },
    close: () => void running?.then((git) => git.stdin.end()),
  };
}
