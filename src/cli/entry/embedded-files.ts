import fs from 'node:fs';
import { sep } from 'node:path';
import { getAsset, getRawAsset } from 'node:sea';

/**
 * The single executable contains the files of the package. Imported first, this module shows them to the program as files below the
 * executable, such as `/usr/bin/bootstrap/profiles/ha.yaml`, where no real file can be.
 */

const root = `${process.execPath}${sep}`;
const names: readonly string[] = JSON.parse(getAsset('files.json', 'utf8'));
const real = { ...fs };
/** Embedded files by their open descriptors, which belong to the executable. */
const opened = new Map<unknown, string>();

const nameOf = (path: unknown): string | undefined =>
  typeof path === 'string' && path.startsWith(root) ? path.slice(root.length).replaceAll(sep, '/') : opened.get(path);

/** The name of the code cache depends on the executable. */
const contentOf = (name: string): Buffer =>
  Buffer.from(getRawAsset(name.endsWith('.cache') ? 'main.cache' : name) as ArrayBuffer);

/** Replaces functions of `node:fs`; each gets the name of an embedded file, and the arguments. */
function embed(functions: Readonly<Record<string, (name: string, ...args: readonly unknown[]) => unknown>>): void {
  for (const [key, embedded] of Object.entries(functions)) {
    const original = Reflect.get(real, key) as (...args: readonly unknown[]) => unknown;
    Reflect.set(fs, key, (...args: readonly unknown[]) => {
      const name = nameOf(args[0]);
      return name === undefined ? original(...args) : embedded(name, ...args);
    });
  }
}

embed({
  existsSync: (name) => names.some((each) => each === name || each.startsWith(`${name}/`)),
  readdirSync: (name) => names.filter((each) => each.startsWith(`${name}/`)).map((each) => each.slice(name.length + 1)),
  readFileSync: (name, _, encoding) => (encoding === 'utf8' ? contentOf(name).toString() : contentOf(name)),
  openSync: (name) => {
    const descriptor = real.openSync(process.execPath, 'r');
    opened.set(descriptor, name);
    return descriptor;
  },
  fstatSync: (name, descriptor) => Object.assign(real.fstatSync(Number(descriptor)), { size: contentOf(name).length }),
  closeSync: (_, descriptor) => {
    opened.delete(descriptor);
    real.closeSync(Number(descriptor));
  },
});
