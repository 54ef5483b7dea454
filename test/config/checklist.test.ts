import { generateX25519Identity } from 'age-encryption';
import { expect, test } from 'vitest';
import { bootstrapWith, clusterDir } from '../support/cli.ts';
import { blocksOf } from '../support/manual.ts';

test("the production checklist's cluster file is valid, and passes `audit`", async () => {
  const dir = clusterDir(blocksOf('docs/guides/production.md', 'yaml')[0] ?? '');
  const env = { BOOTSTRAP_AGE_IDENTITY: await generateX25519Identity() };
  const run = (command: string) => bootstrapWith(env, dir, ...command.split(' '));
  expect(run('pki encrypt')).toMatchObject({ status: 0 });
  expect(run('config validate')).toMatchObject({ status: 0, stderr: '' });
  expect(run('audit')).toMatchObject({ status: 0 });
});
