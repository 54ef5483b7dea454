import { appendFileSync, existsSync, readFileSync } from 'node:fs';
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

/** Goals in seconds for the table in docs/figures.md. Tests with the tag `speed` measure it. */
const GOALS = {
  'first boot: `apply`': 22,
  'first boot: first kubelet start until 12 of 12 pods are Ready': 14,
  'first boot with kubeadm, until 12 of 12 pods are Ready': undefined,
  'first boot: CPU time of the machine during `apply`, divided by its CPUs': undefined,
  '`ssh true` on three nodes in parallel, after `node -e 0`': undefined,
  '`apply` with nothing to do': 1.2,
  '`status`': 1.2,
  'one kube-apiserver flag on all nodes': 28,
  'three kube-apiservers are restarted in turn by moving their manifests': undefined,
  '`rotate-ca all` with a worker': 200,
  'power failure of the changing node until `apply` ends': 25,
  'power failure of the next node until `apply` ends': 25,
  'API address moves when its machine fails: HAProxy and keepalived': 3,
  'API is ready again at that address: HAProxy and keepalived': undefined,
  'API address moves when its machine fails: kube-vip': 8,
  'API is ready again at that address: kube-vip': undefined,
} as const;

export function speedFigure(what: keyof typeof GOALS, seconds: number): void {
  figure('speed', `${what}${GOALS[what] ? ` (goal: ${GOALS[what]} s)` : ''}`, seconds, 's');
}

/** Returns all figures as a table, with the values of several runs side by side. */
export function table(): string {
  if (!existsSync(FIGURES)) return '';
  const lines = readFileSync(FIGURES, 'utf8').trim().split('\n').filter(Boolean);
  const groups = new Map<string, Figure[]>();
  const all = lines.map((line): Figure => JSON.parse(line));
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
