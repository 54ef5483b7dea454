import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';

/** Name without dashes → values, in order. */
export type Flags = ReadonlyMap<string, readonly string[]>;

/** Minor version → program → names of its flags. */
type KnownFlags = Readonly<Record<string, Readonly<Record<string, readonly string[]>>>>;

export const flag = (flags: Flags, name: string, standard = ''): string => flags.get(name)?.at(-1) ?? standard;

/** All values of a list, which may be split over several flags. */
export const listFlag = (flags: Flags, name: string): readonly string[] =>
  (flags.get(name) ?? []).flatMap((value) => value.split(',')).filter(Boolean);

/** The version of the image: `v1.36.2`. */
export const version = (): string => (process.env['STAND_IN_IMAGE'] ?? '').split(':').at(-1) ?? '';

/** 36 for v1.36.2: which files are reloaded depends on the minor version. */
export const minor = (): number => Number(/^v1\.(\d+)/.exec(version())?.[1] ?? 36);

/** With klog's header, by which `bootstrap` recognizes a crash while the container runs again for a moment. */
export function fatalLine(message: string): string {
  const time = new Date().toISOString().slice(5, 23).replace('-', '').replace('T', ' ');
  return `E${time}000       1 run.go:72] "command failed" err="${message}"`;
}

/** Logs an error and exits. */
export function fatal(message: string): never {
  const root = process.env['BOOTSTRAP_NODE_ROOT'] ?? '';
  console.error(fatalLine(root ? message.replaceAll(root, '') : message));
  process.exit(1);
}

/**
 * Parses the command line like the real programs, which exit for unknown flags and missing files. To make a program with valid flags
 * fail, set FAIL_ON_PURPOSE in its environment (`extraEnvs`).
 * @param shared directory with `flags.json`: the flag names of each program and minor version
 */
export function readFlags(program: string, shared: string, args: readonly string[]): Flags {
  const all = JSON.parse(readFileSync(join(shared, 'flags.json'), 'utf8')) as KnownFlags;
  const known = all[String(minor())]?.[program];
  const flags = new Map<string, string[]>();
  for (const arg of args) {
    const [, name = '', value = 'true'] = /^--([^=]+)(?:=(.*))?$/s.exec(arg) ?? [];
    if (known && !known.includes(name)) {
      console.error(`Error: unknown flag: --${name}`);
      process.exit(1);
    }
    flags.set(name, [...(flags.get(name) ?? []), value]);
  }
  for (const [name, values] of flags) {
    if (!/(file|certificate|key|config)$/.test(name)) continue;
    for (const path of values) {
      if (path.startsWith('/') && !existsSync(path)) fatal(`open ${path}: no such file or directory`);
    }
  }
  if (process.env['FAIL_ON_PURPOSE']) fatal(process.env['FAIL_ON_PURPOSE']);
  return flags;
}
