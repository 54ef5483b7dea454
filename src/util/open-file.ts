import { closeSync, type Mode, type OpenMode, openSync } from 'node:fs';

export interface OpenFile extends Disposable {
  readonly descriptor: number;
}

/** Like `openSync`, for `using`. */
export function openFile(path: string, flags: OpenMode, mode?: Mode): OpenFile {
  const descriptor = openSync(path, flags, mode);
  return { descriptor, [Symbol.dispose]: () => closeSync(descriptor) };
}
