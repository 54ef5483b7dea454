import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { fileURLToPath } from 'node:url';

export const ROOT = fileURLToPath(new URL('../..', import.meta.url));
export const below = (dir: string, ending: string) =>
  readdirSync(join(ROOT, dir), { recursive: true, encoding: 'utf8' })
    .filter((path) => path.endsWith(ending))
    .map((path) => join(dir, path));
export const read = (path: string) => readFileSync(join(ROOT, path), 'utf8');
export const PAGES = ['README.md', 'CHANGELOG.md', 'CONTRIBUTING.md', 'SECURITY.md', ...below('docs', '.md')];

/** The code blocks of a page. @param language a regular expression */
export const blocksOf = (page: string, language: string) => blocksIn(read(page), language);

export const blocksIn = (page: string, language: string) =>
  [...page.matchAll(new RegExp(`^( *)\`\`\`(?:${language})\\n(.*?)^\\1\`\`\``, 'gms'))].map(([, indent, text = '']) =>
    text.replace(new RegExp(`^${indent}`, 'gm'), ''),
  );
