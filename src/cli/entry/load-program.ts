import { statSync } from 'node:fs';
import { createRequire } from 'node:module';
import { basename, dirname, join } from 'node:path';
import { isSea } from 'node:sea';
import { Script } from 'node:vm';
import { readAsset } from '../../util/assets.ts';

interface CommonJsModule {
  exports: unknown;
}

/** A compiled CommonJS file; `exports` runs it. */
export interface LoadedScript {
  readonly script: Script;
  exports(): unknown;
}

/**
 * Compiles a CommonJS file like `require`, but with V8's code cache from the build, because compiling takes half the time of
 * a run. Without a matching cache, V8 compiles the source.
 * @param cache path of the code cache (`cacheName`); the file may be missing
 */
export function loadScript(file: string, cache: string): LoadedScript {
  const cachedData = readIfThere(cache);
  const source = `(function(exports,require,module,__filename,__dirname){${readAsset(file)}\n})`;
  // without the folder, so that the code cache is reproducible
  const script = new Script(source, { filename: basename(file), ...(cachedData && { cachedData }) });
  return {
    script,
    exports() {
      const module: CommonJsModule = { exports: {} };
      const run = script.runInThisContext() as (...args: readonly unknown[]) => void;
      run(module.exports, isSea() ? requireEmbedded(dirname(file)) : createRequire(file), module, file, dirname(file));
      return module.exports;
    },
  };
}

/** `require` for files inside the single executable, which Node's own cannot load. */
function requireEmbedded(folder: string): (id: string) => unknown {
  const loaded = new Map<string, unknown>();
  return (id) => {
    if (!id.startsWith('./')) return require(id);
    // the empty path means that these files have no code cache
    if (!loaded.has(id)) loaded.set(id, loadScript(join(folder, id), '').exports());
    return loaded.get(id);
  };
}

/** The name of the code cache for this Node binary. V8 can accept the cache of another build of its version, and crash. */
export function cacheName(): string {
  if (isSea()) return 'main.cache';
  const { size, mtimeMs } = statSync(process.execPath);
  return `main-${process.version}-${process.arch}-${size}-${Math.round(mtimeMs)}.cache`;
}

function readIfThere(file: string): Buffer | undefined {
  try {
    return readAsset(file);
  } catch {
    return undefined;
  }
}
