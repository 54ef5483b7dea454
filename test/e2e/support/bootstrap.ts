import { execFileSync } from 'node:child_process';
import { appendFileSync, existsSync, mkdirSync, readdirSync } from 'node:fs';
import { join } from 'node:path';
import { CLUSTER, HOME, LOGS, PROGRAM, ROOT } from './places.ts';
import { ended, type Ran, startRig } from './rig.ts';
import { startedBy } from './started-by.ts';

/** Milliseconds after which a run is terminated. No run here takes this long. */
const LIMIT = 50 * 60_000;

/** A run of `bootstrap` in progress. */
export interface Running {
  /** Waits for a line on stderr. @throws Error if the program exits without it */
  line(pattern: RegExp): Promise<string>;
  isOver(): boolean;
  /** Its output so far. */
  stdout(): string;
  /** Like Ctrl-C. */
  interrupt(): void;
  /** Sends SIGKILL to the program and all its ssh processes, including shared connections that outlive it. */
  kill(): void;
  readonly ended: Promise<Ran & { readonly seconds: number }>;
}

/** Starts `bootstrap` in the cluster directory with access to all hosts. Its output is also written to the logs. */
export const startBootstrap = (...args: readonly string[]): Running => startProgram(PROGRAM, args);

/** Like `startBootstrap`, in this network namespace. */
export const startBootstrapIn = (namespace: string, args: readonly string[]): Running =>
  startProgram(['nsenter', `--net=/run/netns/${namespace}`, ...PROGRAM], args);

/** Builds the release of this commit. @returns a function that runs it like `bootstrap` */
export function earlierRelease(commit: string, ...currentFiles: readonly string[]): typeof bootstrap {
  const dir = join(HOME, commit);
  // with the dependencies of that commit, some of which this one no longer has
  const build =
    'mkdir -p "$2" && git archive "$1" | tar x -C "$2" && for file in $3; do cp "$file" "$2/$file"; done && cd "$2" && rm -rf node_modules && npm ci --ignore-scripts --prefer-offline --no-audit --no-fund && npm run build';
  execFileSync('sh', ['-c', build, 'sh', commit, dir, currentFiles.join(' ')], { cwd: ROOT, stdio: 'pipe' });
  return (...args) => startProgram([process.execPath, join(dir, 'dist/bootstrap.cjs')], args).ended;
}

/** Packs the built program and installs it outside of the repository. @returns a function that runs it like `bootstrap` */
export function installedPackage(): typeof bootstrap {
  const dir = join(HOME, 'package');
  const install =
    'rm -rf "$1" && mkdir -p "$1" && npm pack --ignore-scripts --pack-destination "$1" && cd "$1" && npm install --offline --prefix . ./*.tgz';
  execFileSync('sh', ['-c', install, 'sh', dir], { cwd: ROOT, stdio: 'pipe' });
  return (...args) => startProgram([process.execPath, join(dir, 'node_modules/.bin/bootstrap')], args).ended;
}

function startProgram(program: readonly string[], args: readonly string[]): Running {
  const began = performance.now();
  const log = logFile(args);
  const child = startRig(['admin', ...program, ...args], 'ignore', CLUSTER);
  const lines: string[] = [];
  const waiting = new Set<() => void>();
  let rest = '';
  child.stderr?.setEncoding('utf8').on('data', (part: string) => {
    const parts = `${rest}${part}`.split('\n');
    rest = parts.pop() ?? '';
    for (const line of parts) {
      lines.push(line);
      log(`${((performance.now() - began) / 1000).toFixed(1).padStart(6)}  ${line}`);
    }
    for (const look of waiting) look();
  });
  let stdout = '';
  child.stdout?.on('data', (part) => {
    stdout += part;
  });
  let isOver = false;
  const limit = setTimeout(() => child.kill('SIGTERM'), LIMIT);
  const end = ended(child).then((ran) => {
    clearTimeout(limit);
    isOver = true;
    log(`${ran.stdout}status ${ran.status}`);
    for (const look of waiting) look();
    return { ...ran, seconds: (performance.now() - began) / 1000 };
  });
  return {
    ended: end,
    isOver: () => isOver,
    stdout: () => stdout,
    interrupt: () => void child.kill('SIGINT'),
    kill: () => {
      const others = child.pid === undefined ? [] : startedBy(child.pid);
      child.kill('SIGKILL');
      for (const pid of others) killNow(pid);
    },
    line: (pattern) =>
      new Promise((resolve, reject) => {
        const look = () => {
          const found = lines.find((line) => pattern.test(line));
          if (found === undefined && !isOver) return;
          waiting.delete(look);
          if (found !== undefined) resolve(found);
          else reject(new Error(`bootstrap exited without a line that matches ${pattern}:\n${lines.join('\n')}`));
        };
        waiting.add(look);
        look();
      }),
  };
}

export const bootstrap = (...args: readonly string[]): Running['ended'] => startBootstrap(...args).ended;

function killNow(pid: number): void {
  try {
    process.kill(pid, 'SIGKILL');
  } catch {
    // it has already exited
  }
}

function logFile(args: readonly string[]): (text: string) => void {
  mkdirSync(LOGS, { recursive: true });
  const number = String(existsSync(LOGS) ? readdirSync(LOGS).length + 1 : 1).padStart(3, '0');
  const path = join(LOGS, `${number}-${args[0] ?? 'bootstrap'}.log`);
  const log = (text: string) => appendFileSync(path, `${text}\n`);
  log(`${new Date().toISOString()} bootstrap ${args.join(' ')}`);
  return log;
}
