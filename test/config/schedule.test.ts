import { spawnSync } from 'node:child_process';
import { expect, test } from 'vitest';
import { checkSchedule } from '../../src/config/checks/schedule.ts';
import { FORMATS } from '../../src/config/schema/formats.ts';
import { fromJson, type MapTree } from '../../src/config/tree.ts';
import { seededRandom } from '../support/random.ts';
import { needTool } from '../support/tools.ts';

function problemOf(schedule: string): string | undefined {
  const spec = fromJson({ etcd: { backup: { schedule } } }, 'spec', { kind: 'option', text: '--set' });
  return FORMATS['calendar']?.(schedule) ?? [...checkSchedule(spec as MapTree)][0]?.message;
}

test.each([
  ['*-*-* 22..06/2:00', '22..06/2 ends before it starts'],
  ['Fri..Mon 03:00', 'Fri..Mon goes past Sunday'],
  ['0/24:00', '0/24 never repeats'],
  ['*:0/0', 'a step of 0'],
  ['*-*~30', 'not between 1 and 28'],
  ['daily Europe/Berln', 'Europe/Berln does not exist'],
  ['daily europe/berlin', 'is spelled Europe/Berlin'],
  ['UTC', 'only a time zone'],
])('the schedule %s is reported', (schedule, message) => {
  expect(problemOf(schedule)).toContain(message);
});

test.each(['Fri..Sun,Mon 22..23,0..6/2:00', 'daily utc', 'weekly America/Argentina/Buenos_Aires', 'daily Etc/GMT+2'])(
  'the schedule %s is accepted',
  (schedule) => expect(problemOf(schedule)).toBeUndefined(),
);

test.runIf(needTool('systemd-analyze'))('systemd takes exactly the schedules that are accepted', () => {
  const random = seededRandom();
  const between = (min: number, max: number) => min + Math.floor(random() * (max - min + 1));
  const sometimes = (share: number, text: string) => (random() < share ? text : '');
  const item = (min: number, max: number) =>
    `${between(min, max)}${sometimes(0.2, `..${between(min, max)}`)}${sometimes(0.25, `/${between(0, max)}`)}`;
  const list = (min: number, max: number) =>
    random() < 0.4 ? '*' : item(min, max) + sometimes(0.2, `,${item(min, max)}`);
  const day = () => ['Mon', 'Tue', 'Wednesday', 'thu', 'Fri', 'Sat', 'Sun'][between(0, 6)];
  const date = () =>
    `${sometimes(0.3, `${list(2150, 2220)}-`)}${list(1, 12)}${random() < 0.3 ? '~' : '-'}${list(1, 31)} `;

  const verdicts = new Set<boolean>();
  for (let i = 0; i < 150; i++) {
    const weekdays = sometimes(0.3, `${day()}${sometimes(0.6, `..${day()}`)} `);
    const schedule = `${weekdays}${sometimes(0.5, date())}${list(0, 23)}:${list(0, 59)}`;
    const { stderr } = spawnSync('systemd-analyze', ['calendar', schedule], { encoding: 'utf8' });
    const isValid = !stderr.includes('Failed to parse');
    expect(problemOf(schedule) === undefined, `${schedule}: ${stderr}`).toBe(isValid);
    verdicts.add(isValid);
  }
  expect(verdicts.size).toBe(2);
});
