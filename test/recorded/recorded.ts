import { readFileSync } from 'node:fs';

const RECORDING = /^## (.*)\n\$ .*\n([\s\S]*?)(?:^\[stderr\]\n([\s\S]*?))?^\[status (\d+)\]$/gm;

/**
 * What a real program has printed (README.md).
 * @param program its name and version: `dnf-4.23.0`
 */
export function recorded(program: string, situation: string) {
  const text = readFileSync(new URL(`${program}.txt`, import.meta.url), 'utf8');
  const found = [...text.matchAll(RECORDING)].find(([, title]) => title === situation);
  if (!found) throw new Error(`test/recorded/${program}.txt has no recording "${situation}"`);
  const [, , stdout = '', stderr = '', status] = found;
  return { stdout, stderr, status: Number(status) };
}

/** A shell command that prints exactly this text. */
export const printing = (text: string): string => `printf %s '${text.replaceAll("'", "'\\''")}'`;

/** A shell command that prints a recording, and exits with its status. */
export function replay(program: string, situation: string): string {
  const { stdout, stderr, status } = recorded(program, situation);
  return `{ ${printing(stdout)}; ${printing(stderr)} >&2; exit ${status}; }`;
}

export const SYSTEMCTL = 'systemctl-257';

/** Like `replay`, for `systemctl show` of a unit in this state. It prints only the properties that the arguments request. */
export function showUnit(state: 'running' | 'restarting' | 'stopped' | 'missing' | 'masked'): string {
  const lines = recorded(SYSTEMCTL, `show a ${state} unit`).stdout.trimEnd().split('\n');
  const requested = lines.map((line) => `case "$*" in *'-p ${line.split('=')[0]} '*) echo ${line} ;; esac;`);
  return `{ ${requested.join(' ')} exit 0; }`;
}
