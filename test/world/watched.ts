import { statSync, watch } from 'node:fs';
import { dirname } from 'node:path';

/** Several writes within this time count as one. */
const SETTLED_MS = 30;
/** Interval for checking whether the directory itself was replaced. */
const EVERY_MS = 5000;

/**
 * Calls `changed` when any of these files was written or replaced.
 * @returns a function that stops watching
 */
export function onChange(paths: readonly string[], changed: () => void): () => void {
  const hasChanged = changes(paths);
  let soon: ReturnType<typeof setTimeout> | undefined;
  const check = () => {
    soon = undefined;
    if (hasChanged()) changed();
  };
  const watchers = [...new Set(paths.map((path) => dirname(path)))].map((folder) =>
    watch(folder, { persistent: false }, () => {
      soon ??= setTimeout(check, SETTLED_MS).unref();
    }),
  );
  const timer = setInterval(check, EVERY_MS).unref();
  return () => {
    for (const watcher of watchers) watcher.close();
    clearTimeout(soon);
    clearInterval(timer);
  };
}

/** Returns whether any of these files was written or replaced since the last call. */
export function changes(paths: readonly string[]): () => boolean {
  const stamp = () =>
    paths
      .map((path) => {
        const stat = statSync(path, { bigint: true, throwIfNoEntry: false });
        return stat ? `${stat.ino} ${stat.mtimeNs} ${stat.size}` : '';
      })
      .join();
  let last = stamp();
  return () => {
    const now = stamp();
    const differs = now !== last;
    last = now;
    return differs;
  };
}
