import { isAscii } from 'node:buffer';
import { basename, dirname, join } from 'node:path';
import { Script } from 'node:vm';
import { readAsset } from '../../util/assets.ts';
import { sha256 } from '../../util/sha256.ts';
import { type CodeCache, cacheName, readCache, writeUserCache } from './code-cache.ts';
import { withDefaultSettings } from './v8-settings.ts';

/** Loads the files of `dist/` like `require`, but with V8's compiled code of earlier runs: compiling takes half the time of a run. */

/** A CommonJS file of `dist/`. */
interface Source {
  readonly path: string;
  readonly content: Buffer;
  readonly digest: string;
}

function readSource(path: string): Source {
  const content = readAsset(path);
  return { path, content, digest: sha256(content) };
}

export const readMain = (dist: string): Source => readSource(join(dist, 'main.cjs'));

export interface Program {
  /** The exports of `main.cjs`. */
  readonly exports: unknown;
  /** Whether V8 has accepted the cached code of all files that are loaded so far. */
  isCached(): boolean;
  /** The cached code, and what V8 has compiled since. */
  compiledCode(): CodeCache['code'];
}

/** Evaluates `main.cjs`. V8 compiles the functions that `cached` lacks when they are first called. */
export function evaluateProgram(main: Source, cached: CodeCache['code'] = new Map()): Program {
  const dist = dirname(main.path);
  const scripts = new Map<string, Script>();
  const loaded = new Map<string, unknown>();

  function evaluate(source: Source): unknown {
    const script = compile(source, cached.get(source.digest));
    scripts.set(source.digest, script);

    const module = { exports: {} };
    script.runInThisContext()(module.exports, requireFile, module, source.path, dist);
    return module.exports;
  }

  const requireFile = (id: string) => loaded.getOrInsertComputed(id, () => withDefaultSettings(() => load(id)));

  function load(id: string): unknown {
    if (id.startsWith('./')) return evaluate(readSource(join(dist, id)));

    // all packages are bundled, except optional native ones, such as those of ws
    const builtin = process.getBuiltinModule(id);
    if (!builtin) throw new Error(`Cannot find module '${id}'`);
    return builtin;
  }

  function compiledCode(): CodeCache['code'] {
    const code = new Map(cached);
    for (const [digest, script] of scripts) code.set(digest, script.createCachedData());
    return code;
  }

  const isCached = () => scripts.values().every(({ cachedDataRejected }) => cachedDataRejected === false);
  return { exports: evaluate(main), isCached, compiledCode };
}

function compile({ path, content }: Source, cachedData: Buffer | undefined): Script {
  // Node.js keeps a large Latin-1 text outside of V8's heap
  const body = content.toString(isAscii(content) ? 'latin1' : 'utf8');
  const text = `(function(exports,require,module,__filename,__dirname){${body}\n})`;
  // without the folder, so that the compiled code is reproducible
  return new Script(text, { filename: basename(path), ...(cachedData && { cachedData }) });
}

/** V8 discards the code of functions that have not run for a while, so a long run saves it early. */
const SAVE_AFTER_MS = 5000;

export interface CachingProgram extends Pick<Program, 'exports'> {
  /**
   * Announces a task. The code that it compiles is later added to the user's cache, unless the cache already covers this task.
   * @param task a command, or a function of the library
   * @param hasFailed a failed task may have skipped most of its code, so it does not count as covered, and its next run adds the
   * rest
   */
  willRun(task: string, hasFailed?: () => boolean): void;
}

/** Evaluates `main.cjs` with the best cache that exists. */
export function loadProgram(dist: string): CachingProgram {
  const main = readMain(dist);
  const name = cacheName(main.digest);
  const cache = readCache(dist, name);
  const program = evaluateProgram(main, cache?.code);

  const tasks = new Set(cache?.tasks);
  const started = new Map<string, () => boolean>();
  let isSaved = false;

  function save(): void {
    const known = tasks.size;
    for (const [task, hasFailed] of started) if (!hasFailed()) tasks.add(task);
    // without a new task, the cache is written only once, and only if it was missing or V8 has rejected some of its code
    if (tasks.size === known && (isSaved || program.isCached())) return;

    isSaved = true;
    withDefaultSettings(() => {
      // if V8's flags or Node.js have changed meanwhile, the next run would reject the code
      if (cacheName(main.digest) !== name) return;
      writeUserCache(name, () => ({ tasks: [...tasks], code: program.compiledCode() }));
    });
  }

  function willRun(task: string, hasFailed = () => false): void {
    if (started.has(task)) return;
    if (!started.size) process.once('exit', save);
    started.set(task, hasFailed);
    setTimeout(save, SAVE_AFTER_MS).unref();
  }

  return { exports: program.exports, willRun };
}
