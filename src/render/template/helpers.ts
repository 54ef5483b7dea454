import { flowValue, quotedScalar, type YamlValue } from '../../util/yaml-emit.ts';
import { systemdWord } from '../systemd-word.ts';
import type { TemplateKind } from './template.ts';

/** Helpers that insert a value; compile.ts checks their positions. */
export const EMITTERS: Readonly<Record<TemplateKind, readonly string[]>> = {
  yaml: ['yaml', 'flag'],
  systemd: ['word', 'flag'],
  words: ['word'],
};

export const BLOCKS: readonly string[] = ['if', 'unless', 'each'];

/** The form of Kubernetes and etcd flags; other names could be confused with values. */
const FLAG_NAME = /^[a-z0-9][a-z0-9-]*$/;

/** Domain names, addresses and similar words, without characters that need quoting in any language. */
const PLAIN_WORD = /^[A-Za-z0-9[][A-Za-z0-9._:/[\]-]*$/;

/** An invalid value in a template; line and column count from 1. */
export class FillError extends Error {
  readonly line: number;
  readonly column: number;
  /** The name in the template. */
  readonly of: string;
  readonly missing: boolean;

  constructor(of: string, options: HelperOptions, problem: string, missing = false) {
    super(problem);
    this.of = of;
    this.line = options.loc.start.line;
    this.column = options.loc.start.column + 1;
    this.missing = missing;
  }
}

/** The last argument of each Handlebars helper. compile.ts puts the path in the template into `hash.of`. */
interface HelperOptions {
  readonly hash: { readonly of?: string };
  readonly loc: { readonly start: { readonly line: number; readonly column: number } };
}

interface BlockOptions extends HelperOptions {
  fn(context: unknown): string;
  inverse(context: unknown): string;
}

type Helper = (this: unknown, ...args: never[]) => string;

/** The helpers for one kind of template, by name. They throw {@link FillError} if the value is missing. */
export function helpersFor(kind: TemplateKind): Readonly<Record<string, Helper>> {
  const quote = kind === 'yaml' ? quotedScalar : systemdWord;
  return {
    ...(kind === 'yaml' && {
      yaml: (value: unknown, options: HelperOptions) => {
        try {
          return flowValue(present(value, options) as YamlValue);
        } catch (error) {
          if (!(error instanceof RangeError)) throw error;
          throw new FillError(describe(options), options, 'contains a number that is not finite');
        }
      },
    }),
    ...(kind === 'systemd' && {
      word: (value: unknown, options: HelperOptions) => systemdWord(scalar(value, options)),
    }),
    ...(kind === 'words' && {
      word: (value: unknown, options: HelperOptions) => {
        const text = scalar(value, options);
        if (!PLAIN_WORD.test(text))
          throw new FillError(describe(options), options, 'is not a single word without special characters');
        return text;
      },
    }),
    flag: (name: unknown, value: unknown, options: HelperOptions) => {
      if (typeof name !== 'string' || !FLAG_NAME.test(name))
        throw new FillError(describe(options), options, 'is not a flag name');
      return quote(`--${name}=${scalar(value, options)}`);
    },
    if(this: unknown, value: unknown, options: BlockOptions) {
      return holds(value, options) ? options.fn(this) : options.inverse(this);
    },
    unless(this: unknown, value: unknown, options: BlockOptions) {
      return holds(value, options) ? options.inverse(this) : options.fn(this);
    },
    each(this: unknown, value: unknown, options: BlockOptions) {
      const items = present(value, options);
      if (!Array.isArray(items)) throw new FillError(describe(options), options, 'is not a list');
      if (items.includes(null)) throw new FillError(describe(options), options, 'has an empty item');
      return items.map((item) => options.fn(item)).join('');
    },
  };
}

function describe(options: HelperOptions): string {
  return options.hash.of ?? 'this';
}

function present(value: unknown, options: HelperOptions): unknown {
  if (value === undefined) throw new FillError(describe(options), options, 'has no value', true);
  return value;
}

/** The text of a flag's value. Lists are joined with commas, as in kubeadm; the template must exclude null. */
function scalar(value: unknown, options: HelperOptions): string {
  const given = present(value, options);
  if (Array.isArray(given)) return given.map((item) => scalar(item, options)).join(',');
  if (typeof given !== 'string' && typeof given !== 'number' && typeof given !== 'boolean') {
    throw new FillError(describe(options), options, `is ${given === null ? 'null' : 'a map'}, not text`);
  }
  return String(given);
}

/** Rejects numbers, so that a 0 cannot disable a block by accident. */
function holds(value: unknown, options: HelperOptions): boolean {
  const given = present(value, options);
  if (typeof given === 'number') throw new FillError(describe(options), options, 'is a number, not true or false');
  return Array.isArray(given) ? given.length > 0 : Boolean(given);
}
