import { errorText } from '../../util/errors.ts';
import { loadSnapshot, type Snapshot } from './snapshot.ts';

/**
 * Keeps `bootstrap serve` up to date while other commands publish new files to its directory. It polls the directory instead of using
 * file events, so that it also works on network file systems.
 */

/** Whether the server has files that it can serve. If they are inconsistent, it responds with 503, and kubelets keep their pods. */
export type ServeState =
  | { readonly kind: 'consistent'; readonly snapshot: Snapshot }
  | { readonly kind: 'inconsistent'; readonly why: string };

/** The directory is briefly inconsistent whenever files are published. For this long, the last valid snapshot is still served. */
const GRACE_MS = 2000;
/** The shortest pause between two checks. */
const INTERVAL_MS = 250;
/** The pause is at least this many times the duration of the last check: reading twenty thousand pod lists takes a second. */
const PAUSE_FACTOR = 4;

interface ReadStatistics {
  /** How often a new snapshot was loaded. */
  readonly loads: number;
  /** The time of the last load, in milliseconds since 1970. */
  readonly loadedAt: number;
  /** How many checks have found the directory inconsistent. */
  readonly failures: number;
}

export interface DirectoryWatcher {
  state(): ServeState;
  /** The last valid snapshot, even if the server has stopped serving it. */
  lastSnapshot(): Snapshot | undefined;
  statistics(): ReadStatistics;
  /** Checks the directory without waiting for the end of the pause. */
  checkNow(): void;
  stop(): void;
}

/**
 * Loads the server's directory, and loads it again whenever it changes.
 * @param onChange called with every new state, the first time before this function returns
 */
export function watchServeDirectory(dir: string, onChange: (state: ServeState) => void): DirectoryWatcher {
  let state: ServeState = { kind: 'inconsistent', why: 'the files have not been read yet' };
  let lastSnapshot: Snapshot | undefined;
  let inconsistentSince: number | undefined;
  let timer: NodeJS.Timeout | undefined;
  const statistics = { loads: 0, loadedAt: 0, failures: 0 };

  function setState(next: ServeState): void {
    const hasChanged = !isSameState(state, next);
    state = next;
    if (hasChanged) onChange(next);
  }

  function useSnapshot(snapshot: Snapshot): void {
    if (snapshot !== lastSnapshot) {
      statistics.loads += 1;
      statistics.loadedAt = Date.now();
    }
    lastSnapshot = snapshot;
    inconsistentSince = undefined;
    setState({ kind: 'consistent', snapshot });
  }

  function handleFailure(error: unknown): void {
    statistics.failures += 1;
    inconsistentSince ??= performance.now();
    const isGraceOver = performance.now() - inconsistentSince >= GRACE_MS;
    if (!lastSnapshot || isGraceOver) setState({ kind: 'inconsistent', why: errorText(error) });
  }

  function checkNow(): void {
    clearTimeout(timer);
    const began = performance.now();
    try {
      useSnapshot(loadSnapshot(dir, lastSnapshot));
    } catch (error) {
      handleFailure(error);
    }

    const duration = performance.now() - began;
    timer = setTimeout(checkNow, Math.max(INTERVAL_MS, duration * PAUSE_FACTOR));
  }

  checkNow();
  return {
    state: () => state,
    lastSnapshot: () => lastSnapshot,
    statistics: () => ({ ...statistics }),
    checkNow,
    stop: () => clearTimeout(timer),
  };
}

function isSameState(a: ServeState, b: ServeState): boolean {
  if (a.kind === 'consistent') return b.kind === 'consistent' && a.snapshot === b.snapshot;
  return b.kind === 'inconsistent' && a.why === b.why;
}
