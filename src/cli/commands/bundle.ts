import { statSync } from 'node:fs';
import { loadChecked } from '../../directory/load/check-cluster.ts';
import { missingPins } from '../../render/own-images.ts';
import { suggestLine } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { bytesInWords, count } from '../../util/text.ts';
import { createBundle } from '../../workflows/offline/create-bundle.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { BUNDLE_CREATE_OPTIONS } from '../definitions/create.ts';
import { processIo } from '../io.ts';
import { reportDiagnostics } from '../output/format.ts';
import { withRun } from '../run.ts';
import { unlockAddons } from '../unlock.ts';
import { workspaceFor } from '../workspace.ts';

type BundleOptions = OptionsOf<typeof BUNDLE_CREATE_OPTIONS>;

/** `bundle create`: writes all images and packages that the cluster needs to one file. */
export async function create(options: BundleOptions, out = ''): Promise<number> {
  const io = processIo(options);
  const workspace = workspaceFor(options);
  const config = await loadChecked(workspace, options, undefined, 'keep');
  const diagnostics = missingPins(config.cluster);
  if (diagnostics.length)
    throw new BootstrapError('cluster-file', 'the bundle would lack pinned images', { diagnostics });
  reportDiagnostics(config.warnings, io);
  await unlockAddons(io, workspace);

  const { arch: architectures = ['amd64'], distribution: distributions = [] } = options;
  const images = await withRun(io, { command: 'bootstrap bundle create' }, (run) =>
    createBundle(run, { workspace, config, out, architectures, distributions }),
  );

  const { size } = statSync(out);
  io.result({ file: out, bytes: size, images: [...images] }, () => [
    `${out}: ${count(images.length, 'image')}, ${bytesInWords(size)}`,
    ...(options.quiet
      ? []
      : [`next, on the other side: ${suggestLine(`bootstrap apply --bundle ${out}${io.clusterFlags}`)}`]),
  ]);
  return 0;
}
