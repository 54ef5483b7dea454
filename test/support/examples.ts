import { readFileSync } from 'node:fs';
import { parse } from 'yaml';

const PAGE = readFileSync(new URL('../../docs/what-next.md', import.meta.url), 'utf8');

/** The examples of docs/what-next.md by heading: fields of the spec, and files by their paths. */
export const EXAMPLES = new Map(
  PAGE.split(/^## /m)
    .slice(1)
    .map((section) => {
      const blocks = [...section.matchAll(/^```yaml\n(.*?)^```/gms)].map(([, text = '']) => text);
      const files = blocks.flatMap((text) =>
        text.startsWith('# ') ? [[text.slice(2, text.indexOf('\n')), text] as const] : [],
      );
      return [section.slice(0, section.indexOf('\n')), { spec: parse(blocks[0] ?? '').spec, files }] as const;
    }),
);
