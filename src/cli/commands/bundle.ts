import { statSync } from 'node:fs';
import { loadChecked } from '../../operation/load-cluster.ts';
import { bytesInWords, count } from '../../util/text.ts';
import { createBundle } from '../../workflows/offline/create-bundle.ts';
import type { CommonOptions } from '../command-parts.ts';
import { processIo } from '../io.ts';
import { reportDiagnostics } from '../output/format.ts';
import { withRun } from '../run.ts';
import { unlockAddons } from '../unlock.ts';
import { workspace } from '../workspace.ts';

interface BundleOptions extends CommonOptions {
  readonly arch?: readonly string[];
  readonly distribution?: readonly string[];
}

/** `bundle create`: writes all images and packages that the cluster needs to one file. */
export async function create(options: BundleOptions, out = ''): Promise<number> {
  const io = processIo(options);
  const space = workspace(options);
  const loaded = await loadChecked(space, options, undefined, 'keep');
  reportDiagnostics(loaded.warnings, io);
  await unlockAddons(io, space);
  const { arch: architectures = ['amd64'], distribution: distributions = [] } = options;
  const images = await withRun(io, { command: 'bootstrap bundle create' }, (run) =>
    createBundle(run, { space, loaded, out, architectures, distributions }),
  );
  const { size } = statSync(out);
  io.result({ file: out, bytes: size, images: [...images] }, () => [
    `${out}: ${count(images.length, 'image')}, ${bytesInWords(size)}`,
    ...(options.quiet ? [] : [`next, on the other side: bootstrap apply --bundle ${out}`]),
  ]);
  return 0;
}
