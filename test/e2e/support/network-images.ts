import { readdirSync } from 'node:fs';
import { join } from 'node:path';
import { RIG } from './places.ts';

/** The directory of an image in the rig's registry, with the newest tag. */
export function imageLayout(name: string): string | undefined {
  const found = readdirSync(join(RIG, 'images')).findLast((layout) => layout.startsWith(`${name}:`));
  return found && join(RIG, 'images', found);
}

/** @throws Error if the rig lacks these images, whose programs are optional */
export function needNetworkImages(names: readonly string[] = ['kube-vip', 'flannel', 'flannel-cni-plugin']): void {
  const missing = names.filter((name) => !imageLayout(name));
  if (missing.length)
    throw new Error(
      `the rig has no images for ${missing.join(', ')}; add their programs to OTHER_BIN, and run test/rig/build`,
    );
}
