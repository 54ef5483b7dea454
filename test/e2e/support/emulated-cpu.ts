import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { ROOT } from './places.ts';

/** Adds the profile `emulated-cpu` to a cluster directory, as docs/guides/laptop.md describes. */
export function addEmulatedCpuProfile(dir: string): void {
  cpSync(join(ROOT, 'docs/emulated-cpu.yaml'), join(dir, 'profiles/emulated-cpu.yaml'));
}
