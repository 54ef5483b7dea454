import { fullImageName, registryOf } from '../../kubernetes/manifest.ts';
import { runProgram } from '../../machines/run-program.ts';
import { type ClusterOptions, loadChecked, type Workspace } from '../../operation/load-cluster.ts';
import type { Run } from '../../operation/run.ts';
import { usedImages } from '../../render/images.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';

/** Compares the images that the cluster uses by default with those that it uses with `registry` as `spec.imageRepository`. */
export async function planMirror(space: Workspace, options: ClusterOptions, registry: string) {
  const imagesFrom = async (repository: string) => {
    const set = [...(options.set ?? []), `spec.imageRepository=${repository}`];
    const { cluster, context, addons } = await loadChecked(space, { ...options, set }, undefined, 'keep');
    return usedImages(cluster, context, addons()).map(({ image }) => fullImageName(image));
  };
  const originals = await imagesFrom('registry.k8s.io');
  // in the same order
  const wanted = await imagesFrom(registry);
  const others = new Set<string>();
  const copies = wanted.flatMap((image, i): readonly (readonly [to: string, from: string])[] => {
    const from = originals[i] ?? image;
    if (from !== image) return [[image, from]];
    const host = registryOf(image);
    if (host === registryOf(registry)) return [];
    others.add(host);
    return [[`${registry}/${image}`, image]];
  });
  return {
    /** The images to copy, without duplicates. */
    copies: [...new Map(copies)].map(([to, from]) => ({ from, to })),
    /** `spec.registryMirrors` for images whose names are the same with every `spec.imageRepository`, as in static pods and addons. */
    registryMirrors: Object.fromEntries([...others].map((host) => [host, `${registry}/${host}`])),
  };
}

/**
 * Copies images between registries, for all architectures, with the credentials that `docker login` or `skopeo login` has stored.
 * @throws BootstrapError with the first image that cannot be copied
 */
export async function copyImages(run: Run, copies: Awaited<ReturnType<typeof planMirror>>['copies']): Promise<void> {
  await mapConcurrent(copies, ({ from, to }) =>
    run.step(`copying ${from}`, async () => {
      await skopeoCopy(run, from, `docker://${to}`, ['--all']);
      run.note(`copied ${to}`);
    }),
  );
}

/** Copies an image from its registry. @throws BootstrapError if that fails, or skopeo is missing */
export async function skopeoCopy(run: Run, from: string, to: string, options: readonly string[]): Promise<void> {
  const command = ['skopeo', 'copy', '--quiet', '--retry-times', '3', ...options, `docker://${from}`, to];
  const { status, stderr } = await runProgram(command, { signal: run.signal });
  if (status === 0) return;
  if (status === 127)
    throw new BootstrapError('failed', 'skopeo is not installed, which copies images', {
      hint: 'install the package `skopeo` on this machine, and run the command again',
    });
  // its last log line: time="…" level=fatal msg="…"
  const why = stderr
    .toString()
    .trim()
    .replace(/^.* msg="(.*)"$/s, '$1')
    .replaceAll('\\"', '"');
  throw new BootstrapError('failed', `cannot copy ${from} to ${to.replace('docker://', '')}: ${why}`, {
    hint: 'run the command again to continue; if the registry requires a login, run `skopeo login` first',
  });
}
