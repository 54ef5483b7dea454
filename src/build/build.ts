import { chmod, rm } from 'node:fs/promises';
import { basename, join, relative } from 'node:path';
import { type BuildOptions, build, type Metafile, type Plugin } from 'esbuild';
import { writeCodeCache } from './code-cache.ts';
import { writeLibrary } from './library.ts';
import { writeLicences } from './licences.ts';

/**
 * Builds `dist/`: an entry with the help texts, the program, and modules that only some runs need. CommonJS, because Node starts it 10 ms
 * faster than ES modules.
 */

await import('./generate.ts');

const root = join(import.meta.dirname, '../..');
const outdir = join(root, 'dist');

/** Modules that are built as separate files, `dist/<name>.cjs`. `imported` matches the import paths that are redirected to that file. */
const SEPARATE_MODULES: Readonly<Record<string, { readonly imported: RegExp; readonly source: string }>> = {
  main: { imported: /^\.\.\/main\.ts$/, source: './src/cli/main.ts' },
  forge: { imported: /\/forge-library\.ts$/, source: './src/pki/x509/forge-library.ts' },
  age: { imported: /\/age-library\.ts$/, source: './src/pki/age/age-library.ts' },
  curves: { imported: /\/curves-library\.ts$/, source: './src/pki/x509/curves-library.ts' },
  ajv: { imported: /\/ajv-library\.ts$/, source: './src/config/profiles/ajv-library.ts' },
  flags: { imported: /^\.\/data\.ts$/, source: './src/kubernetes/data.ts' },
  'plan-schema': { imported: /\/generated\/validate-plan\.ts$/, source: './src/generated/validate-plan.ts' },
  handlebars: { imported: /^handlebars$/, source: 'handlebars' },
  csv: { imported: /^csv-parse\/sync$/, source: 'csv-parse/sync' },
  diff: { imported: /^diff$/, source: 'diff' },
  deflate: { imported: /^libdeflate$/, source: 'libdeflate' },
  ws: { imported: /^ws$/, source: 'ws' },
  prompts: { imported: /^@clack\/prompts$/, source: '@clack/prompts' },
};

/** Exports of a separate module in addition to those that `export *` provides. */
const MORE_EXPORTS: Readonly<Record<string, string>> = {
  handlebars: "export { default } from 'handlebars';",
  // code-cache.ts calls `startProgram`, and the entry that library.ts writes calls `library`.
  // `library` uses `require`, so that commands do not load the library's modules.
  main: `export { startProgram } from './src/util/run-program.ts';
    export const library = () => require('./src/library/library.ts');`,
};

const redirectToSeparateModules: Plugin = {
  name: 'apart',
  setup({ onResolve }) {
    for (const [name, { imported }] of Object.entries(SEPARATE_MODULES)) {
      // only imports in src/ are redirected: the module's own entry, which is generated below, must bundle it
      onResolve({ filter: imported }, ({ importer }) =>
        importer.startsWith(join(root, 'src/')) ? { path: `./${name}.cjs`, external: true } : undefined,
      );
    }
  },
};

/** Loads these modules of Node.js when one of their exports is first used. Many commands need none of them, and each takes up to 5 ms. */
const lazyBuiltins: Plugin = {
  name: 'lazy-builtins',
  setup({ onResolve, onLoad }) {
    const filter = /^node:(child_process|fs\/promises|http|stream\/(consumers|web)|tls|worker_threads|zlib)$/;
    onResolve({ filter }, ({ path, namespace }) => (namespace === 'lazy' ? undefined : { path, namespace: 'lazy' }));
    onLoad({ filter, namespace: 'lazy' }, async ({ path }) => ({
      contents: `let loaded;
        for (const name of ${JSON.stringify(Object.keys(await import(path)))})
          Object.defineProperty(exports, name, { enumerable: true, get: () => (loaded ??= require('${path}'))[name] });`,
    }));
  },
};

/** Synchronous code cannot use `import()`. These modules need a large library, and are loaded when their export is first used. */
const LAZY_EXPORTS: Readonly<Record<string, string>> = {
  'check-values.ts': 'checkValues',
  'unified-diff.ts': 'unifiedDiff',
  'gzip.ts': 'compressFully',
  'profile-template.ts': 'fillProfile',
};

const lazyModules: Plugin = {
  name: 'lazy-modules',
  setup({ onResolve, onLoad }) {
    const filter = new RegExp(`/(?:${Object.keys(LAZY_EXPORTS).join('|')})$`);
    onResolve({ filter }, ({ path, namespace, resolveDir }) =>
      namespace === 'on-use' ? undefined : { path: relative(root, join(resolveDir, path)), namespace: 'on-use' },
    );
    onLoad({ filter, namespace: 'on-use' }, ({ path }) => {
      const name = LAZY_EXPORTS[basename(path)];
      return {
        contents: `export const ${name} = (...args) => require('./${path}').${name}(...args);`,
        resolveDir: root,
      };
    });
  },
};

export const options: BuildOptions = {
  bundle: true,
  format: 'cjs',
  platform: 'node',
  target: 'node26',
  // `import()` becomes `require()`, also for a faster start
  supported: { 'dynamic-import': false },
  minify: true,
  legalComments: 'none',
  metafile: true,
  // the package's entry for Node is CommonJS, which cannot be tree-shaken
  alias: {
    yaml: join(root, 'node_modules/yaml/browser/index.js'),
    'yaml/util': join(root, 'node_modules/yaml/browser/dist/util.js'),
  },
  define: { 'import.meta.url': 'importMetaUrl' },
  plugins: [redirectToSeparateModules, lazyBuiltins, lazyModules],
  logLevel: 'warning',
};

await rm(outdir, { recursive: true, force: true });
await build({
  ...options,
  entryPoints: [join(root, 'src/cli/entry/bootstrap.ts')],
  outfile: join(outdir, 'bootstrap.cjs'),
  // an older Node.js must be able to parse it, to print which version is needed
  target: 'node18',
});

const metafiles: Metafile[] = [];
for (const [name, { source }] of Object.entries(SEPARATE_MODULES)) {
  const { metafile } = await build({
    ...options,
    stdin: {
      contents: `export * from '${source}';${MORE_EXPORTS[name] ?? ''}`,
      resolveDir: root,
      sourcefile: `${name}.entry.ts`,
    },
    outfile: join(outdir, `${name}.cjs`),
    // the program reads its source map only after an internal error
    sourcemap: name === 'main' && 'external',
    sourcesContent: false,
    // CommonJS has no `import.meta.url`. `options.define` replaces it with this variable, which these two modules need.
    banner: {
      js: ['main', 'deflate'].includes(name)
        ? "const importMetaUrl=require('node:url').pathToFileURL(__filename).href;"
        : '',
    },
  });
  if (metafile) metafiles.push(metafile);
}

writeLicences(root, outdir, metafiles);
await writeLibrary(root, outdir);
await writeCodeCache(outdir);
await chmod(join(outdir, 'bootstrap.cjs'), 0o755);
