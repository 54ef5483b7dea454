/**
 * If the keys of a cluster directory are encrypted, its `nodes/` lacks the secret files. This file provides the
 * complete set, for delivery.
 */

import { join } from 'node:path';
import {
  type ClusterDirectory,
  type RenderedCluster,
  renderClusterDirectory,
} from '../../directory/cluster-directory.ts';
import { recordRenderedCopy } from '../../directory/keys/key-copies.ts';
import { prepareKeyDirectory } from '../../directory/keys/key-directory.ts';
import { recordInstalled } from '../../directory/records/copied.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { DELIVERY, planDirectory, writeDirectory } from '../../output/files/nodes-directory.ts';
import { digestOfRendered } from '../../output/files/rendered-index.ts';
import { COPY_OF, deliveryTexts, withContentsIn, writeDeliveryTexts } from '../../output/script/files.ts';
import { isOfPki } from '../../rules/renewal.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { listed } from '../../util/text.ts';

/** The files of `nodes/`, with the secret ones that it lacks if the keys are encrypted. */
export function completeFileSets({ workspace, config, rendered }: RenderedCluster): readonly NodeFiles[] {
  if (!config.context.onlyCertificates) return rendered.fileSets;

  // the cluster file has errors, so only certificates and keys are taken from it
  return rendered.fileSets.map((fileSet) => {
    const settings = { ...fileSet, files: fileSet.files.filter(({ path }) => !isOfPki(path)) };
    const { files } = withContentsIn(join(workspace.dir, 'nodes'), settings);
    return { ...fileSet, files: [...fileSet.files.filter(({ path }) => isOfPki(path)), ...files] };
  });
}

/**
 * `render --out DIR`: writes a complete copy of `nodes/`, which git ignores.
 * @throws BootstrapError `refused` if it would overwrite files that bootstrap has not written
 */
export async function writeCompleteFiles(source: RenderedCluster, folder: string): Promise<void> {
  const fileSets = completeFileSets(source);
  const plan = planDirectory(folder, fileSets, new Set(fileSets.map(({ node }) => node)));
  const [foreign] = plan.foreign;
  if (foreign)
    throw new BootstrapError('refused', `--out: ${source.workspace.show(join(folder, foreign))} would be overwritten`, {
      hint: 'give --out a new directory that is only for these files',
    });

  await prepareKeyDirectory(source.workspace, folder);
  await recordRenderedCopy(source.workspace.dir, folder);
  await recordInstalled(source.workspace);
  await writeDirectory(folder, fileSets, plan);

  const texts = deliveryTexts(source, fileSets);
  // records which state of `nodes/` this is a copy of
  texts.set(COPY_OF, digestOfRendered(join(source.workspace.dir, 'nodes')) ?? '');
  await writeDeliveryTexts(folder, texts);
}

/**
 * The complete content of `nodes/` by relative path, without writing anything.
 * @throws BootstrapError `refused` if `render` would change it: only what was rendered is delivered
 */
export async function readCompleteFiles(directory: ClusterDirectory): Promise<ReadonlyMap<string, Buffer>> {
  const { workspace, config } = directory;
  const rendered = await renderClusterDirectory(workspace, config, { dryRun: true, renewBefore: 0 });
  const changes = rendered.nodes.changes.filter(({ before, after }) => after && !before?.equals(after));
  const outdated = [
    ...rendered.unsaved,
    ...changes.map(({ path }) => workspace.show(join(workspace.dir, 'nodes', path))),
  ];
  if (outdated.length || rendered.pki.length)
    throw new BootstrapError('refused', `nodes/ does not match the cluster file and pki/: ${listed(outdated, 3)}`, {
      hint: `run ${suggest('bootstrap render')} first. If you render with --set or --file, add --out DIR, and run the script in DIR/.delivery`,
    });

  const fileSets = completeFileSets({ ...directory, rendered });
  const files = fileSets.flatMap(({ node, files }) =>
    files.map(({ path, content }) => [node + path, content] as const),
  );
  const texts = [...deliveryTexts(directory, fileSets)];
  return new Map([...files, ...texts.map(([name, text]) => [`${DELIVERY}/${name}`, Buffer.from(text)] as const)]);
}
