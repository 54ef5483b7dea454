import { readdirSync, readFileSync } from 'node:fs';

/** Returns the processes that a process has started, including the shared SSH connections that it uses. */
export function startedBy(pid: number): readonly number[] {
  const all = readdirSync('/proc')
    .filter((name) => /^\d+$/.test(name))
    .flatMap((name) => {
      try {
        const [, parent = ''] = /\) \S (\d+)/.exec(readFileSync(`/proc/${name}/stat`, 'utf8')) ?? [];
        return [{ pid: Number(name), parent: Number(parent), line: readFileSync(`/proc/${name}/cmdline`, 'utf8') }];
      } catch {
        // the process has exited
        return [];
      }
    });
  const below = (of: number): readonly number[] =>
    all.filter(({ parent }) => parent === of).flatMap((child) => [child.pid, ...below(child.pid)]);
  // a shared SSH connection no longer has a parent process, but its socket is in the directory of the run
  const sharing = all.filter(({ line }) => line.includes(`/bootstrap-${pid}-`)).map((each) => each.pid);
  return [...new Set([...below(pid), ...sharing])];
}
