import { appendFileSync, existsSync, readFileSync } from 'node:fs';
import { cpus } from 'node:os';
import { FIGURES } from './places.ts';
import { load } from './rig.ts';

interface Figure {
  readonly scenario: string;
  readonly what: string;
  readonly value: string;
  readonly unit: string;
  /** Load average of the last minute. */
  readonly load: string;
}

/** Records a measured figure for the table at the end. */
export function figure(scenario: string, what: string, value: number | string, unit = ''): void {
  const text = typeof value === 'number' ? String(Math.round(value * 10) / 10) : value;
  const kept: Figure = { scenario, what, value: text, unit, load: load().split(' ')[0] ?? '' };
  appendFileSync(FIGURES, `${JSON.stringify(kept)}\n`);
}

/** The average time for which the CPUs of this machine have been busy. */
export const busySeconds = (): number =>
  cpus().reduce((sum, { times }) => sum + times.user + times.nice + times.sys + times.irq, 0) / cpus().length / 1000;

/** The speed table of docs/reference/figures.md: each figure and its reference, which is kubeadm or the same work by hand. */
const REFERENCES = {
  'a new cluster, until 12 of 12 pods are Ready': '`kubeadm init` and two `join`, until then',
  'the first `apply`, until DNS works': 'kubeadm, until DNS works',
  'the first `apply` with flannel, until DNS works': 'kubeadm with flannel, until DNS works',
  '`etcd restore`: the API is down': 'a new cluster, until 12 of 12 pods are Ready',
  '`reset --all`': '`kubeadm reset` on each node in turn',
  '`status`': '`node -e 0`, then an SSH login to all nodes',
  '`apply` with nothing to do': '`node -e 0`, then an SSH login to all nodes',
  'one kube-apiserver flag on all nodes': 'restarting them in turn by moving their manifests',
} as const;
type Timed = keyof typeof REFERENCES | (typeof REFERENCES)[keyof typeof REFERENCES];

/** Only for tests with the tag `speed`. */
export const speedFigure = (what: Timed, seconds: number): void => figure('speed', what, seconds.toFixed(2), 's');

/** Divides each figure of the speed table by its reference in the same run. */
function ratios(all: readonly Figure[]): readonly Figure[] {
  const runsOf = (what: string) => all.filter((each) => each.scenario === 'speed' && each.what === what);
  return Object.entries(REFERENCES).flatMap(([what, reference]) =>
    runsOf(what).flatMap((run, i) => {
      const other = runsOf(reference)[i];
      if (!other) return [];
      const value = (Number(run.value) / Number(other.value)).toFixed(2);
      return { ...run, what: `${what} ÷ ${reference}`, value, unit: '×' };
    }),
  );
}

/** Returns all figures as a table, with the values of several runs side by side. */
export function table(): string {
  if (!existsSync(FIGURES)) return '';
  const lines = readFileSync(FIGURES, 'utf8').trim().split('\n').filter(Boolean);
  const groups = new Map<string, Figure[]>();
  const measured = lines.map((line): Figure => JSON.parse(line));
  const all = [...measured, ...ratios(measured)];
  for (const figure of all.sort((a, b) => Number(a.scenario === 'speed') - Number(b.scenario === 'speed'))) {
    const key = `${figure.scenario}\0${figure.what}`;
    groups.set(key, [...(groups.get(key) ?? []), figure]);
  }
  const rows = [
    ['SCENARIO', 'FIGURE', 'MEASURED', 'LOAD'],
    ...[...groups.values()].map((runs) => [
      runs[0]?.scenario ?? '',
      runs[0]?.what ?? '',
      `${runs.map(({ value }) => value).join(' / ')} ${runs[0]?.unit ?? ''}`.trimEnd(),
      runs.map(({ load: each }) => each).join(' / '),
    ]),
  ];
  const widths = [0, 1, 2].map((i) => Math.max(...rows.map((row) => row[i]?.length ?? 0)));
  return rows.map((row) => row.map((cell, i) => cell.padEnd(widths[i] ?? 0)).join('  ')).join('\n');
}
