import { randomBytes, sign } from 'node:crypto';
import { join } from 'node:path';
import { gzipSync } from 'node:zlib';
import { readNodeScript } from '../../machines/node-script.ts';
import type { NodeFiles } from '../../node-files/node-files.ts';
import { revisionIndex, SCRIPT_FILE } from '../../node-files/revision-index.ts';
import { posixQuoted } from '../../util/posix-quote.ts';
import { sha256 } from '../../util/sha256.ts';
import { readScript } from '../../util/shell-script.ts';
import { packFiles, type TarFile } from '../../util/tar.ts';
import { encryptForOpenssl } from './seal.ts';
import { isUpkeep, UPKEEP_KEY } from './upkeep.ts';

/** Builds what `apply --objects` writes into a Node that still lacks its upkeep files. upkeep.ts explains the term. */

/** What templates/user-data/upkeep.sh needs in addition to the files of the node. */
export interface UpkeepExtras {
  readonly settings: Readonly<Record<string, string>>;
  readonly files: readonly TarFile[];
}

/**
 * The annotations of a Node with which it installs its upkeep. Many users and pods can read or change Nodes, so the files are encrypted,
 * and the script is signed. Anyone who has the key for that can already act as any service account.
 * @param bootId the script runs only in this boot of the machine. Nothing in the user-data could tie it to one machine, because a
 *   replacement can have the same user-data
 * @returns undefined if the files of the node do not include `UPKEEP_KEY`
 */
export async function upkeepAnnotations(
  packageDir: string,
  fileSet: NodeFiles,
  bootId: string,
  { settings, files }: UpkeepExtras,
) {
  const key = fileSet.files.find(({ path }) => path === UPKEEP_KEY)?.content;
  if (!key) return undefined;

  const { complete } = readNodeScript(packageDir);
  const variables = Object.entries({ NODE: fileSet.node.toLowerCase(), ...settings });
  const archive = await packFiles([
    {
      path: 'settings',
      content: Buffer.from(variables.map(([name, value]) => `${name}=${posixQuoted(value)}\n`).join('')),
    },
    { path: 'index', content: Buffer.from(revisionIndex(fileSet, complete)) },
    { path: `revision/${SCRIPT_FILE}`, content: complete },
    ...fileSet.files.filter(isUpkeep).map(({ path, content }) => ({ path: `revision/files${path}`, content })),
    ...files,
  ]);

  // the password is the output of `sha256sum <KEY`
  const encrypted = encryptForOpenssl(gzipSync(archive), `${sha256(key)}  -`, randomBytes(8));
  const head = `BOOT=${posixQuoted(bootId)} ARCHIVE_BYTES=${encrypted.length}\n`;
  const code = readScript(join(packageDir, 'templates/user-data/upkeep.sh'));
  const script = Buffer.concat([Buffer.from(head + code), encrypted]);
  return {
    'bootstrap/upkeep-script': script.toString('base64'),
    'bootstrap/upkeep-sum': sign('sha256', script, key).toString('base64'),
  };
}
