import { expect, test } from 'vitest';
import { scriptOf } from '../../../src/output/script/workflow/scripts.ts';
import { suggest } from '../../../src/util/advice.ts';

test('the script for a node has suggested commands as plain text', () => {
  const steps = { activate: [`echo ${suggest('bootstrap status')}`] };
  const script = scriptOf({ node: 'cp1', files: [], directories: [] }, undefined, {} as never, steps, []);

  const [, encoded = ''] = /printf %s (\S+)/.exec(script) ?? [];
  expect(Buffer.from(encoded, 'base64').toString()).toContain('echo `bootstrap status`');
});
