import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';

test('the instructions for an update remove the package of the old name, which owns the command', () => {
  const page = readFileSync(new URL('../../docs/guides/upgrade.md', import.meta.url), 'utf8');
  expect(page).toMatch(/^npm uninstall --global bootstrap .*\nnpm install --global --install-links \./m);
});
