import { existsSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Metafile } from 'esbuild';

/** Writes the licenses of all bundled packages, as most of them require. */
export function writeLicences(root: string, outdir: string, metafiles: readonly Metafile[]): void {
  const bundled = metafiles.flatMap((metafile) => Object.keys(metafile.inputs));
  // generated validators contain parts of ajv; esbuild names their files in comments
  const generated = bundled.filter((path) => /generated\/validate-/.test(path));
  const inputs = [
    ...bundled,
    ...generated.flatMap((path) => readFileSync(path, 'utf8').match(/^\/\/ \S*node_modules\/\S+$/gm) ?? []),
  ];

  const names = inputs.flatMap((path) => /.*node_modules\/((?:@[^/]+\/)?[^/]+)\//.exec(path)?.[1] ?? []);
  const texts = [...new Set(names)].sort().map((name) => licenceOf(root, name));
  writeFileSync(join(outdir, 'LICENCES.txt'), texts.join(`\n${'-'.repeat(72)}\n\n`));
}

function licenceOf(root: string, name: string): string {
  const dir = join(root, 'node_modules', name);
  const { version, license } = JSON.parse(readFileSync(join(dir, 'package.json'), 'utf8')) as {
    readonly version: string;
    readonly license?: string;
  };

  const file = readdirSync(dir).find((each) => /^licen[cs]e/i.test(each));
  const files = file ? [join(dir, file)] : [];
  // zx bundles other packages
  const thirdParty = join(dir, 'build/3rd-party-licenses');
  if (existsSync(thirdParty)) files.push(thirdParty);

  const text = files.map((each) => readFileSync(each, 'utf8').trim()).join('\n\n');
  return `${name} ${version} (${license})\n\n${text}\n`;
}
