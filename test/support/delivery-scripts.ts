import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';

/** Saves the example files of docs/guides/profiles.md in a cluster directory. @returns the names of their profiles */
export function writeDeliveryScripts(dir: string): readonly string[] {
  const page = readFileSync(new URL('../../docs/guides/profiles.md', import.meta.url), 'utf8');
  return [...page.matchAll(/^```\w+\n((?:#|\{\{!) (profiles\/\S+).*?)^```/gms)].flatMap(([, text = '', path = '']) => {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), text);
    return /^profiles\/(\w+)\.yaml$/.exec(path)?.[1] ?? [];
  });
}
