import { readdirSync, readFileSync } from 'node:fs';

/** Whether no thread of another process in this PID namespace runs, waits for a CPU or waits for a disk (proc_pid_stat(5)). */
export function isIdle() {
  const others = readdirSync('/proc').filter((name) => /^\d+$/.test(name) && Number(name) !== process.pid);
  try {
    return others.every((pid) =>
      readdirSync(`/proc/${pid}/task`).every(
        (id) => !/\) [RD] /.test(readFileSync(`/proc/${pid}/task/${id}/stat`, 'latin1')),
      ),
    );
  } catch (error) {
    // a thread has just exited
    if (error.code === 'ENOENT' || error.code === 'ESRCH') return false;
    throw error;
  }
}
