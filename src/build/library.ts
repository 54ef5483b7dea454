import { readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { build } from 'esbuild';

/** The files in `dist/` that only the library needs. Its code is in `main.cjs`, which it shares with the commands. */
export const LIBRARY_FILES = { entry: 'library.js', types: 'library.d.ts', clusterFile: 'cluster-file.d.ts' } as const;

/** Writes the entry of the library, an ES module with the names that src/library/api.ts declares, and its types. */
export async function writeLibrary(root: string, outdir: string): Promise<void> {
  const api = await readFile(join(root, 'src/library/api.ts'), 'utf8');
  const functions = [...api.matchAll(/^export declare function (\w+)/gm)].map(([, name]) => name);

  const entry = `import { loadProgram } from './src/cli/entry/load-program.ts';

const program = loadProgram(import.meta.dirname);
const library = program.exports.library();

// For an uncaught error, Node.js prints the source line of its first stack frame. In main.cjs, that would be minified code.
const withOwnStack = (name) => async (...args) => {
  program.willRun(name);
  try {
    return await library[name](...args);
  } catch (error) {
    Error.captureStackTrace(error);
    throw error;
  }
};

export const { BootstrapError } = library;
// the build has shortened it
Object.defineProperty(BootstrapError, 'name', { value: 'BootstrapError' });

${functions.map((name) => `export const ${name} = withOwnStack('${name}');\n`).join('')}`;

  // api.ts has only declarations. Point its import to the file next to it in dist/, and drop its first `//` paragraph.
  const types = api.replace('../generated/cluster-file.ts', './cluster-file.js').replace(/^\/\/ .*\n\n/m, '');
  const stdin = { contents: entry, resolveDir: root };
  await build({
    bundle: true,
    format: 'esm',
    platform: 'node',
    target: 'node26',
    stdin,
    outfile: join(outdir, LIBRARY_FILES.entry),
  });
  await writeFile(join(outdir, LIBRARY_FILES.types), types);
  await writeFile(join(outdir, LIBRARY_FILES.clusterFile), await readFile(join(root, 'src/generated/cluster-file.ts')));
}
