import { join } from 'node:path';
import { staticPods } from './kube.ts';
import { HOME } from './places.ts';
import { rig } from './rig.ts';
import { until } from './until.ts';

/** Where `user-data` writes its files. */
export const OUT = join(HOME, 'user-data');

/** Starts hosts with empty disks and the generated user-data. Returns the start time in milliseconds since 1970. */
export async function bootWith(names: readonly string[], guises: readonly string[] = []): Promise<number> {
  await rig('fresh', ...names);
  if (guises.length) for (const name of names) await rig('guise', name, ...guises);
  for (const name of names) await rig('seed', name, join(OUT, name, 'user-data'), join(OUT, name, 'meta-data'));
  const began = Date.now();
  await rig('start', ...names);
  return began;
}

/** @returns when the last one became Ready, in milliseconds since 1970 */
export async function allReady(): Promise<number> {
  const pods = await until('12 of 12 static pods are Ready', async () => {
    const found = await staticPods();
    return found.length === 12 && found.every(({ ready }) => ready) ? found : undefined;
  });
  return Math.max(...pods.map(({ ready = '' }) => Date.parse(ready)));
}
