import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { differencesOf, type Effects } from './effects.ts';
import type { Objects } from './recording-api.ts';
import { effectsOf, type Output, type Side, withApi, writtenUserData } from './side.ts';

export interface Migration {
  /** The text of the cluster file. */
  readonly before: string;
  readonly after: string;
  readonly differences: readonly string[];
}

/** @param objects keep the bootstrap tokens for the next call */
async function userDataOfPools(side: Side, objects: Objects): Promise<Effects> {
  const written = {};
  for (const pool of Object.keys(side.cluster.spec.nodeGroups ?? { pool: {} })) {
    rmSync(join(side.dir, 'user-data'), { recursive: true, force: true });
    await withApi(side, objects, () => side.run('user-data', '--workers', pool));
    Object.assign(written, writtenUserData(side, 'pools'));
  }
  return written;
}

/** Runs `config migrate`, and generates everything again. @param first what the same program has generated from the old file */
export async function migrate(side: Side, first: Output): Promise<Migration> {
  const read = () => readFileSync(join(side.dir, 'cluster.yaml'), 'utf8');
  const objects = new Map(first.objects);
  const withPools = async ({ effects, written }: Output) => ({
    ...effects,
    ...written,
    ...(await userDataOfPools(side, objects)),
  });
  const [before, old] = [read(), await withPools(first)];

  await side.run('config', 'migrate');
  await side.run('render');
  return { before, after: read(), differences: differencesOf(old, await withPools(await effectsOf(side))) };
}
