import { dirname, join, relative } from 'node:path';
import { readingGit, workTreeRoot } from '../../util/git.ts';
import { runProgram } from '../../util/run-program.ts';
import { groupByKey } from '../../util/text.ts';

/** Selects the files (absolute paths) that have LF in git's index, and whose CRLF git would convert back to LF when it adds them. */
export async function convertedAmong(paths: readonly string[]): Promise<ReadonlySet<string>> {
  const converted = new Set<string>();
  for (const [root, files] of groupByKey(paths.map((path) => [workTreeRoot(dirname(path)), path]))) {
    if (root === undefined) continue;

    const runGit = async (...words: readonly string[]) =>
      String((await runProgram([...readingGit(root), ...words])).stdout);
    const isAutomatic = /^(?:true|input)/.test(await runGit('config', '--type=bool-or-str', 'core.autocrlf'));
    const names = files.map((file) => relative(root, file));
    const listing = await runGit('--literal-pathspecs', 'ls-files', '--eol', '-z', '--', ...names);

    // each entry is `i/lf w/crlf attr/text eol=crlf<TAB>PATH`
    for (const entry of listing.split('\0')) {
      const [, attributes, name] = /^i\/(?:lf|none) +w\/\S* +attr\/([^\t]*?) *\t(.*)$/s.exec(entry) ?? [];
      // .gitattributes decides if it has an entry for the file; otherwise `core.autocrlf` does
      if (name && (attributes ? attributes !== '-text' : isAutomatic)) converted.add(join(root, name));
    }
  }
  return converted;
}
