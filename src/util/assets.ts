/**
 * The single executable contains the files of the package. Their paths are below the executable, such as
 * `/usr/bin/bootstrap/profiles/ha.yaml`, where no real file can be. For all other paths, these functions use the disk.
 */

import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { sep } from 'node:path';
import { getAsset, getRawAsset, isSea } from 'node:sea';

const ROOT = `${process.execPath}${sep}`;

export const isEmbedded = (path: string): boolean => isSea() && path.startsWith(ROOT);

const keyOf = (path: string): string => path.slice(ROOT.length).replaceAll(sep, '/');

const embeddedKeys = (): readonly string[] => JSON.parse(getAsset('files.json', 'utf8'));

/**
 * Reads a file of the package.
 * @throws Error if it does not exist
 */
export const readAsset = (path: string): Buffer =>
  isEmbedded(path) ? Buffer.from(getRawAsset(keyOf(path)) as ArrayBuffer) : readFileSync(path);

/** Lists a directory, which must have no subdirectories. Empty if it does not exist. */
export function listAssets(dir: string): readonly string[] {
  if (!isEmbedded(dir)) return existsSync(dir) ? readdirSync(dir) : [];

  const prefix = `${keyOf(dir)}/`;
  return embeddedKeys()
    .filter((key) => key.startsWith(prefix))
    .map((key) => key.slice(prefix.length));
}

/** Whether a file or directory exists. */
export const hasAsset = (path: string): boolean =>
  isEmbedded(path) ? embeddedKeys().some((key) => `${key}/`.startsWith(`${keyOf(path)}/`)) : existsSync(path);
