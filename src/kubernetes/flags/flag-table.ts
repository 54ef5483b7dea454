import type { Component } from '../component.ts';
import { absence, availableIn, type Histories, type Program } from '../versions/history.ts';

/** Builds the list of flags that one version of a component has, from the files in `data/`. */

/** A flag in one minor version. */
export interface FlagFacts {
  readonly name: string;
  /** The type reported by pflag or etcd: `stringSlice`, `duration`, `urls(comma)` … */
  readonly type: string;
  /** The type that `flag-types.ts` checks: the same or a more specific one. */
  readonly takes: string;
  /** Set if the flag is deprecated: the explanation in the help of the program, or ''. */
  readonly deprecated?: string;
  /** The field of KubeletConfiguration, or the flag of etcd, that replaces it. */
  readonly replacedBy?: string;
}

export type FlagTable = ReturnType<typeof flagTable>;

/** Facts that the programs do not report: component → flag → text. */
export type FlagNotes = Readonly<{ [component in Component]?: Readonly<Record<string, string>> }>;

/**
 * The flags of a program in one minor version.
 * @param takes more specific types than the programs report: `data/takes.json`
 * @param replaced replacements of flags by fields of KubeletConfiguration or other etcd flags: `data/instead.json`
 */
export function flagTable(program: Program, histories: Histories, takes: FlagNotes, replaced: FlagNotes) {
  const instead = new Map(Object.entries(replaced[program.name] ?? {}));
  const flags = [...availableIn(program, histories)].map(([name, text]): [string, FlagFacts] => {
    // `bool`, `bool deprecated` or `bool deprecated: explanation`
    const [, type = '', isDeprecated, deprecated = ''] = /^(\S+)( deprecated(?:: (.*))?)?$/s.exec(text) ?? [];
    const replacedBy = instead.get(name);
    const more = { ...(isDeprecated && { deprecated }), ...(replacedBy && { replacedBy }) };
    return [name, { name, type, takes: takes[program.name]?.[name] ?? type, ...more }];
  });

  return {
    program,
    flags: new Map(flags),
    /** Reports a flag that the program does not have. */
    absence: (name: string) => absence(program, histories, name, `flag --${name.replace(/^-+/, '')}`),
    /** What to use instead of a flag; undefined if it has no replacement. */
    instead(name: string) {
      const other = instead.get(name);
      if (!other) return undefined;
      return program.name === 'kubelet' ? `set spec.kubelet.config.${other}` : `use --${other}`;
    },
  };
}
