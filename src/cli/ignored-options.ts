import { suggest } from '../util/advice.ts';
import { shellQuoted } from '../util/posix-quote.ts';
import { listed } from '../util/text.ts';

/** Warns about options on the command line that have no effect. */

/** An option as the user typed it. */
export interface GivenOption {
  /** Its long name: `--timeout`. */
  readonly flag: string;
  readonly value: string | undefined;
  /** Whether the parser keeps all its values. */
  readonly isList: boolean;
}

/** Lists of `KEY=VALUE` in which a later value replaces an earlier one with the same key. */
const KEYED = ['--set', '--address'];

/** Warnings about repeated options whose earlier value is lost. They omit the values, which may be secret. */
export function overriddenOptions(given: readonly GivenOption[]): readonly string[] {
  const warnings = given.flatMap(({ flag, value = '', isList }, i) => {
    const later = given.slice(i + 1).flatMap((each) => (each.flag === flag ? (each.value ?? '') : []));
    if (!later.length || later.at(-1) === value) return [];
    if (!isList) return `${flag} is given more than once; only the last value is used`;

    const isReplaced = KEYED.includes(flag) && later.some((each) => each !== value && replaces(each, value));
    return isReplaced ? `${flag} ${keyOf(value)} is given more than once; only the last value is used` : [];
  });
  return [...new Set(warnings)];
}

/** The text before the first `=` that is not in brackets. */
const keyOf = (entry: string): string => entry.replace(/=(?![^[]*\]).*/s, '');

/** Whether a later `KEY=VALUE` replaces an earlier one: it has the same path or one above it, and does not append to a list. */
function replaces(later: string, earlier: string): boolean {
  if (/\.append=|=\{\s*append:/.test(later)) return false;
  return ['=', '.', '['].some((next) => earlier.startsWith(keyOf(later) + next));
}

/** Options that have no effect in one way of using a command. */
interface Rule {
  readonly commands: RegExp;
  /** The rule applies if this option is given. */
  readonly with?: string;
  /** The rule applies if none of these options is given. */
  readonly without?: readonly string[];
  readonly ignored: readonly string[];
  /** The command that uses the ignored options. `$0` stands for this command with its arguments. */
  readonly instead?: string;
}

const NODE_BY_NODE = ['--timeout', '--confirm-timeout', '--gate', '--max-unavailable'];
const APPLYING = [...NODE_BY_NODE, '--bundle', '--force', '--retry', '--skip-work-checks'];
const NEW_MACHINES = ['--wait-for-ssh', '--accept-new-host-keys'];
const ROTATIONS = /^(?:certs rotate-|encryption rotate)/;
const PHASES = ['--pause-before', '--settle', '--tokens-last', '--restart-workloads', '--accept-losses', '--force'];
const ROTATING = ['--apply', '--rollback', '--new-ca', '--new-ca-key', '--lost-key', ...PHASES, ...NODE_BY_NODE];

/** No rule covers `--yes`, which scripts may pass to every command, or a dry run, which accepts the options of the real run. */
export const IGNORED_OPTIONS: readonly Rule[] = [
  { commands: /^(?:init|certs renew)$/, without: ['--apply'], ignored: APPLYING, instead: 'apply' },
  {
    commands: /^(?:upgrade|nodes |pods )/,
    with: '--no-apply',
    ignored: [...APPLYING, '--accept-losses'],
    instead: 'apply',
  },
  {
    commands: /^upgrade$/,
    without: ['--to', '--finish', '--undo'],
    ignored: ['--no-apply', ...APPLYING],
    instead: 'upgrade --to VERSION',
  },
  { commands: /^apply$/, without: ['--frozen'], ignored: ['--allow-older'] },
  { commands: /^apply$/, with: '--objects', ignored: ['--force', '--max-unavailable', '--skip-work-checks'] },
  {
    commands: /^nodes replace$/,
    with: '--user-data',
    ignored: ['--max-unavailable', '--skip-work-checks', '--retry'],
  },
  { commands: /^kubeconfig$/, without: ['--out', '--merge'], ignored: ['--output'] },
  { commands: ROTATIONS, with: '--status', ignored: ['--from-nodes'], instead: '$0' },
  // `--status` prints the steps of a delivery, which include the time to settle
  { commands: ROTATIONS, with: '--status', ignored: ROTATING.filter((flag) => flag !== '--settle'), instead: '$0' },
  { commands: ROTATIONS, with: '--from-nodes', ignored: ROTATING, instead: '$0' },
  { commands: ROTATIONS, with: '--next-phase', ignored: ['--max-unavailable', ...NEW_MACHINES] },
  {
    commands: ROTATIONS,
    without: ['--apply', '--next-phase', '--status', '--dry-run'],
    ignored: [...PHASES, ...NODE_BY_NODE],
    instead: '$0 --apply',
  },
];

/**
 * Warnings about options that had no effect. They are not errors, because scripts may pass them.
 * @param command its name without the program, such as `certs renew`
 */
export function ignoredOptions(
  command: string,
  args: readonly string[],
  given: readonly GivenOption[],
): readonly string[] {
  const has = (flag: string) => given.some((each) => each.flag === flag);
  const applies = (rule: Rule) =>
    rule.commands.test(command) && (rule.with ? has(rule.with) : !rule.without?.some(has));

  const warnings: string[] = [];
  let unreported = given;
  for (const rule of IGNORED_OPTIONS.filter(applies)) {
    const ignored = unreported.filter(({ flag }) => rule.ignored.includes(flag));
    if (!ignored.length) continue;
    unreported = unreported.filter((each) => !ignored.includes(each));

    const flags = [...new Set(ignored.map(({ flag }) => flag))];
    const why = rule.with ? `with ${rule.with}` : `without ${rule.without?.[0]}`;
    const instead = rule.instead?.replace('$0', () => [command, ...args.map(shellQuoted)].join(' '));
    // advice that leaves out --rollback would continue the rotation
    const repeated = given.filter((each) => ignored.includes(each) || each.flag === '--rollback');
    const advice = instead ? `; run ${suggest(`bootstrap ${instead} ${repeated.map(asTyped).join(' ')}`)}` : '';
    warnings.push(`${listed(flags, flags.length)} had no effect ${why}${advice}`);
  }
  return warnings;
}

const asTyped = ({ flag, value }: GivenOption): string =>
  value === undefined ? flag : `${flag} ${shellQuoted(value)}`;
