import { resolve } from 'node:path';
import { readBytes, readTextFile, textOf } from '../../../config/read/read-file.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { addPods, type Manifest } from '../../../workflows/static-pods/add.ts';
import { removePod, setStopped } from '../../../workflows/static-pods/remove.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { PODS_ADD_OPTIONS } from '../../definitions/pods.ts';
import { MAX_INPUT_BYTES, readStdin } from '../../io.ts';
import { type ChangeOptions, changeFile } from '../../rollout/change-file.ts';

/** `pods add`, `remove`, `start` and `stop`: the commands that change the user's static pods in the cluster file. */

type AddOptions = OptionsOf<typeof PODS_ADD_OPTIONS>;

export const add = (options: AddOptions, file = ''): Promise<number> =>
  changeFile(options, 'pods add', async (input) => addPods(input, await loadManifest(file), options));

export const remove = (options: ChangeOptions, name = ''): Promise<number> =>
  changeFile({ ...options, removesPod: true }, 'pods remove', (input) => removePod(input, name, options.node));

export const start = (options: ChangeOptions, name = ''): Promise<number> =>
  changeFile(options, 'pods start', (input) => setStopped(input, 'start', name, options.node));

export const stop = (options: ChangeOptions, name = ''): Promise<number> =>
  changeFile({ ...options, removesPod: true }, 'pods stop', (input) => setStopped(input, 'stop', name, options.node));

/**
 * @param file `-` for stdin.
 * @throws BootstrapError `usage` if the file does not exist, `cluster-file` if it is not text
 */
async function loadManifest(file: string): Promise<Manifest> {
  if (file === '-') {
    const shown = 'standard input';
    const bytes = await readStdin();
    return { shown, bytes, text: textOf(bytes, shown), path: undefined };
  }
  if (/^https?:\/\//i.test(file)) {
    const hint = `download the manifest first: ${suggest('curl -fsSL URL | bootstrap pods add - --yes')}. For a kubelet that polls the URL itself, set spec.kubelet.config.staticPodURL`;
    throw new BootstrapError('usage', '`pods add` reads a file, not a URL', { hint });
  }

  const path = resolve(file);
  return { shown: file, bytes: readBytes(path, file, MAX_INPUT_BYTES), text: readTextFile(path, file), path };
}
