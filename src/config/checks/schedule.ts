import { type Diagnostic, warningAt } from '../../util/errors.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import { asText, at, type MapTree } from '../tree.ts';

/**
 * Reports a schedule that has the form of a calendar event, but that systemd rejects, so that its timer never starts. The rules are those
 * of systemd's src/shared/calendarspec.c.
 */
export function* checkSchedule(spec: MapTree): Generator<Diagnostic> {
  const tree = at(spec, ['etcd', 'backup', 'schedule']);
  const words = asText(tree)?.split(' ') ?? [];
  const [problem] = words.flatMap((word, i) => problemsIn(word, i === 0));
  if (!problem) return;

  const message = `systemd rejects this schedule, so no snapshot is taken: ${problem}`;
  const hint = 'correct it; `systemd-analyze calendar` shows when a schedule runs';
  yield asUnsafe('backup-schedule', words.join(' '), warningAt(tree, message, hint));
}

/**
 * A word of a schedule is a time zone, weekdays (`Mon..Fri`), a time (`02:30`), or a date (`*-*-01`; `~` counts from a month's
 * end).
 */
function problemsIn(word: string, isFirst: boolean): readonly string[] {
  if (/^(?:UTC$|[a-z_]+\/)/i.test(word)) return isFirst ? ['it has only a time zone'] : checkZone(word);
  if (/^[a-z]/i.test(word)) return word.split(',').flatMap(checkWeekdays);
  if (word.includes(':')) return word.split(':').flatMap((list, i) => checkList(list, i ? MINUTES : HOURS));

  const [day = '', month = '', year = '*'] = word.split(/[-~]/).reverse();
  return [
    ...checkList(year, YEARS),
    ...checkList(month, MONTHS),
    ...checkList(day, word.includes('~') ? LAST_DAYS : DAYS),
  ];
}

/** systemd looks for a file with this name, so the case matters. */
function checkZone(zone: string): readonly string[] {
  if (zone.toUpperCase() === 'UTC') return [];
  try {
    const { timeZoneId } = new Temporal.ZonedDateTime(0n, zone);
    return timeZoneId === zone ? [] : [`the time zone is spelled ${timeZoneId}`];
  } catch {
    return [`the time zone ${zone} does not exist`];
  }
}

const WEEKDAYS = ['mon', 'tue', 'wed', 'thu', 'fri', 'sat', 'sun'];

function checkWeekdays(range: string): readonly string[] {
  const [first = 0, last = first, third] = range
    .split('..')
    .map((day) => WEEKDAYS.indexOf(day.slice(0, 3).toLowerCase()));
  if (third !== undefined) return [`${range} has more than two ends`];
  return first > last ? [`${range} goes past Sunday; write two ranges, such as Fri..Sun,Mon`] : [];
}

interface Limits {
  readonly min: number;
  readonly max: number;
  /** The numbers count from the end of the month, so steps lower them. */
  readonly isBackwards?: true;
}

const YEARS: Limits = { min: 1970, max: 2199 };
const MONTHS: Limits = { min: 1, max: 12 };
const DAYS: Limits = { min: 1, max: 31 };
const LAST_DAYS: Limits = { min: 1, max: 28, isBackwards: true };
const HOURS: Limits = { min: 0, max: 23 };
/** Also for seconds. */
const MINUTES: Limits = { min: 0, max: 59 };

function checkList(list: string, limits: Limits): readonly string[] {
  if (list === '*') return [];

  const items = [...new Set(list.split(','))].sort((a, b) => Number.parseInt(a, 10) - Number.parseInt(b, 10));
  // in a list of last days, systemd lowers the limit by three for each further item (chain_valid)
  const maxOf = (i: number) => (limits.isBackwards ? limits.max - 3 * i : limits.max);
  return items.flatMap((item, i) => checkItem(item, { ...limits, max: maxOf(i) }) ?? []);
}

/** @param item `START`, optionally with `..END` and `/STEP` */
function checkItem(item: string, { min, max, isBackwards }: Limits): string | undefined {
  const [range = '', stepText] = item.split('/');
  const [start = min, end] = range.split('..').map(Number);
  const step = stepText === undefined ? undefined : Number(stepText);

  if (step === 0) return `${item} has a step of 0`;
  if (end !== undefined && end < start) return `${item} ends before it starts; write two ranges, such as 22..23,0..6`;

  // the last value that the steps reach
  const last = end === undefined ? start : end - ((end - start) % (step ?? 1));
  if (start < min || last > max) return `${item} is not between ${min} and ${max}`;

  // `START/STEP` without an end must have a second value within the limits
  if (end !== undefined || step === undefined) return undefined;
  const second = isBackwards ? start - step : start + step;
  return second < min || second > max ? `${item} never repeats; leave out /${stepText}` : undefined;
}
