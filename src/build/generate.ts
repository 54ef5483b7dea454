import { mkdir, readFile, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { Ajv2020 } from 'ajv/dist/2020.js';
import standaloneCode from 'ajv/dist/standalone/index.js';
import { build } from 'esbuild';
import { compile } from 'json-schema-to-typescript';
import { writeHistories } from './histories.ts';
import { compileTemplates } from './templates.ts';

/**
 * Generates `src/generated`: standalone validators, precompiled templates, and the joined data of all Kubernetes versions, so that
 * commands do not need to do this at run time. Also the type of the cluster file, for the library.
 */

const root = join(import.meta.dirname, '../..');
const out = join(root, 'src/generated');

/** Standalone ajv code still imports parts of ajv; bundling them makes it load within a millisecond. */
async function writeValidators(file: string, schemas: readonly object[], exports: Readonly<Record<string, string>>) {
  const ajv = new Ajv2020({
    schemas: [...schemas],
    allErrors: true,
    allowUnionTypes: true,
    validateFormats: false,
    // one function per definition instead of a copy for each use
    inlineRefs: false,
    code: { source: true, esm: true, lines: true },
  });

  const standalone = typeof standaloneCode === 'function' ? standaloneCode : standaloneCode.default;
  const result = await build({
    stdin: { contents: standalone(ajv, exports), resolveDir: root, loader: 'js' },
    bundle: true,
    format: 'esm',
    platform: 'node',
    write: false,
    legalComments: 'none',
  });

  const code = result.outputFiles[0]?.text ?? '';
  await writeFile(join(out, file), `// @ts-nocheck\n${code}`);
}

await mkdir(out, { recursive: true });

const readJson = async (path: string) =>
  JSON.parse(await readFile(join(root, path), 'utf8')) as { readonly $id: string };
const cluster = await readJson('src/config/cluster.schema.json');
await writeValidators('validate-cluster.ts', [cluster], {
  validateCluster: cluster.$id,
  validateProfile: `${cluster.$id}#/$defs/profile`,
});
await writeValidators('validate-plan.ts', [await readJson('src/rollout/plan/plan.schema.json')], {
  validatePlan: 'plan',
});

const types = await compile(cluster, 'ClusterFile', {
  bannerComment: '// Generated from cluster.schema.json.',
  // plain arrays instead of tuples, so that the result of `map` can be assigned
  ignoreMinAndMaxItems: true,
  readonly: true,
  strictIndexSignatures: true,
  undefinedOptionalProperties: true,
});
// `null` removes the value of a profile. The schema lacks it, because such keys are removed before the validation
await writeFile(join(out, 'cluster-file.ts'), types.replaceAll('| undefined', '| null | undefined'));

await compileTemplates(root, out);
await writeHistories(root, out);

// as a string, so that only commands that need the data parse it
const documents = JSON.stringify(await readJson('src/kubernetes/data/documents.json'));
await writeFile(join(out, 'documents.ts'), `export const DOCUMENTS = ${JSON.stringify(documents)};\n`);

// imported last, because the program needs the files generated above
const { writeHelp } = await import('./help.ts');
await writeHelp(out);
