import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { goTypes } from './go-types.ts';
import type { ProgramName } from './tables.ts';

/** For `npm run minor-data`: runs the Kubernetes programs that are measured. */

/** Arguments with which a program parses and prints its flags, but then exits in its validation. */
const INVALID: Readonly<Record<ProgramName, readonly string[]>> = {
  'kube-apiserver': ['--secure-port=-1', '--cert-dir=.'],
  'kube-controller-manager': ['--secure-port=-1'],
  'kube-scheduler': ['--secure-port=-1'],
  kubelet: ['--max-pods=-1', '--root-dir=.', '--cert-dir=.', '--kubeconfig=missing'],
};

export type Programs = ReturnType<typeof programsIn>;

/** @param work an empty directory for the files that the programs write */
export function programsIn(directory: string, work: string) {
  const path = (name: string) => join(directory, name);

  /** Returns stdout and stderr, whatever the exit status is. */
  const run = (name: string, ...args: readonly string[]) => {
    const done = spawnSync(path(name), args, { cwd: work, env: {}, encoding: 'utf8', timeout: 60_000 });
    if (done.error) throw new Error(`${path(name)} ${args.join(' ').slice(0, 100)}: ${done.error.message}`);
    return done.stdout + done.stderr;
  };

  const types = new Map<string, ReturnType<typeof goTypes>>();
  return {
    work,
    path,
    run,
    /** The fields of the Go structs with this name in a program. */
    structs: (name: string, type: string) => types.getOrInsertComputed(name, () => goTypes(path(name))).fields(type),
    /** The output of a program up to and including its validation errors. */
    validate: (name: ProgramName, ...args: readonly string[]) => run(name, ...args, ...INVALID[name]),
  };
}

/** The groups of all matches. No match means that a program has changed its output, which must not result in an empty table. */
export function expectAll(output: string, pattern: RegExp, what: string): readonly (readonly string[])[] {
  const found = [...output.matchAll(pattern)].map((match) => match.slice(1));
  if (found.length) return found;
  throw new Error(`${what} not found: update the pattern ${pattern}. The output ends with:\n${output.slice(-600)}`);
}
