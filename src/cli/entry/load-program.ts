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

/**
 * The name of the code cache for this Node binary. V8 11 (Node 20) accepts the cache of a different build of the same V8 version,
 * and crashes: 20.19.6 did with the cache of 20.20.2.
 */
export function cacheName(): string {
  if (isSea()) return 'main.cache';
  const { size, mtimeMs } = statSync(process.execPath);
  return `main-${process.version}-${process.arch}-${size}-${Math.round(mtimeMs)}.cache`;
}

/** Built-in modules that commands need later. They are loaded before the V8 flags change, while their code caches are valid. */
const PRELOADED = ['node:child_process', 'node:http', 'node:tls', 'node:perf_hooks'];

const SHORT_RUN_FLAGS = [
  // by default, an eighth of the CPU time of a command goes into optimizing code that has already finished
  '--interrupt-budget=2000000',
  // fewer garbage collections, with longer pauses
  '--semi-space-growth-factor=16',
  '--no-incremental-marking',
];

/**
 * Tunes the V8 of Node.js 20 for short runs; later versions have other flags. Call this after `loadScript`: with changed flags, V8 rejects
 * code caches, also those of Node's own modules.
 */
export function tuneV8(): void {
  if (!process.versions.v8.startsWith('11.3.')) return;
  for (const id of PRELOADED) process.getBuiltinModule(id);
  process.getBuiltinModule('node:v8').setFlagsFromString(SHORT_RUN_FLAGS.join(' '));
}

function readIfThere(file: string): Buffer | undefined {
  try {
    return readAsset(file);
  } catch {
    return undefined;
  }
}
