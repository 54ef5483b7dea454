import { existsSync } from 'node:fs';
import { withSpec } from '../../config/edit-lists.ts';
import { fullImageName } from '../../kubernetes/manifest.ts';
import { openOfflineBundle } from '../../offline/bundle.ts';
import { loadChecked } from '../../operation/load-cluster.ts';
import { usedImages } from '../../render/images.ts';
import { count } from '../../util/text.ts';
import { copyImages, planMirror } from '../../workflows/offline/mirror-images.ts';
import type { CommonOptions } from '../command-parts.ts';
import { processIo } from '../io.ts';
import { reportFaults } from '../output/format.ts';
import { changeFile } from '../rollout/change-file.ts';
import { withRun } from '../run.ts';
import { workspace } from '../workspace.ts';

/** `images list`: prints one image per line, for scripts that copy them. */
export async function listImages(options: CommonOptions): Promise<number> {
  const io = processIo(options);
  const { cluster, context, addons, warnings } = await loadChecked(workspace(options), options, undefined, 'keep');
  reportFaults(warnings, io);
  const users = new Map<string, Set<string>>();
  for (const { image, usedBy } of usedImages(cluster, context, addons()))
    users.set(image, (users.get(image) ?? new Set()).add(usedBy));
  const images = [...users.keys()].sort();
  const bundle = cluster.bundle && existsSync(cluster.bundle.file) ? openOfflineBundle(cluster.bundle.file) : undefined;
  const digestOf = (image: string) => {
    const digest = image.split('@')[1] ?? bundle?.images.get(fullImageName(image));
    return digest === undefined ? {} : { digest };
  };
  io.result(
    images.map((image) => ({ image, ...digestOf(image), usedBy: [...(users.get(image) ?? [])] })),
    () => images.join('\n'),
  );
  return 0;
}

/** `images mirror`: copies the images to a registry, then sets `spec.imageRepository` in the cluster file. */
export function mirrorImages(options: CommonOptions, registry = ''): Promise<number> {
  const io = processIo(options);
  return changeFile({ ...options, apply: false }, 'images mirror', async ({ current, space }) => {
    const { copies, registryMirrors } = await planMirror(space, options, registry);
    if (!options.dryRun) await withRun(io, { command: 'bootstrap images mirror' }, (run) => copyImages(run, copies));
    const pause = copies.find(({ to }) => to.includes('/pause:'))?.to;
    if (pause) io.note(`The container runtimes need ${pause}: set it as the sandbox image in their configuration.`);
    const images = count(copies.length, 'image');
    return {
      said: options.dryRun ? `would copy ${images} to ${registry}` : `${images} copied to ${registry}`,
      data: { images: copies },
      text: withSpec(current, {
        imageRepository: registry,
        registryMirrors: Object.keys(registryMirrors).length ? registryMirrors : undefined,
      }),
      nodes: undefined,
    };
  });
}
