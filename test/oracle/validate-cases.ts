import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { workspaceFor } from '../../src/cli/workspace.ts';
import { loadChecked } from '../../src/directory/load/check-cluster.ts';
import { newestVersion } from '../../src/kubernetes/versions/version.ts';
import { BootstrapError } from '../../src/util/errors.ts';
import { type Case, clusterFile } from './cluster-file.mjs';

export const recordedCases = (): readonly Case[] =>
  JSON.parse(readFileSync(join(import.meta.dirname, 'cases.json'), 'utf8'));

export const COMPONENTS = ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler', 'kubelet', 'etcd'];

type Verdict = 'starts' | 'exits';

export const recordedIn = (test: Case, minor: number): Verdict | undefined =>
  (['starts', 'exits'] as const).find((verdict) => test[verdict]?.includes(minor));

/** The minor versions with recorded results, oldest first. */
export const recordedMinors = (cases: readonly Case[]): readonly number[] =>
  [...new Set(cases.flatMap(({ starts = [], exits = [] }) => [...starts, ...exits]))].sort((a, b) => a - b);

/** Adds or replaces the result of a minor version. The first message is kept, because later ones differ in times and line numbers. */
export function withResult(test: Case, minor: number, result: { verdict: Verdict; says: string }): Case {
  const { starts: _, exits: __, says = result.says, ...settings } = test;
  const minorsThat = (verdict: Verdict) => {
    const others = (test[verdict] ?? []).filter((each) => each !== minor);
    return verdict === result.verdict ? [...others, minor].sort((a, b) => a - b) : others;
  };
  const starts = minorsThat('starts');
  const exits = minorsThat('exits');
  return { ...settings, ...(starts.length > 0 && { starts }), ...(exits.length > 0 && { exits, says }) };
}

/** What `config validate` reports for a case: no errors means that it is valid. */
export async function errorsOf(test: Case, version: string) {
  const dir = mkdtempSync(join(tmpdir(), 'oracle-'));
  try {
    for (const [name, content] of Object.entries(test.files ?? {})) {
      mkdirSync(dirname(join(dir, 'case', name)), { recursive: true });
      writeFileSync(join(dir, 'case', name), typeof content === 'string' ? content : JSON.stringify(content));
    }
    writeFileSync(join(dir, 'cluster.yaml'), clusterFile(test, version));
    await loadChecked(workspaceFor({ dir }), {}, undefined, 'validate');
    return [];
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    const errors = error.diagnostics.filter(({ severity }) => severity === 'error');
    if (!errors.length) return [error.message];

    // the program starts, but a cluster must not lose its audit log, or lack the controllers of workloads or an authorizer
    return errors
      .filter(({ unsafe }) => unsafe?.code !== 'node-authorizer' && unsafe?.code !== 'rbac-authorizer')
      .map(({ message }) => message)
      .filter((text) => !/is lost when its container|workloads get no pods/.test(text));
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
}

/** The cases in which `config validate` and the program of this minor version disagree, each with what both report. */
export async function differences(cases: readonly Case[], minor: number) {
  const found: string[] = [];
  for (const test of cases) {
    const verdict = recordedIn(test, minor);
    if (!verdict) continue;

    const errors = await errorsOf(test, newestVersion(minor).slice(1));
    if (test.either || errors.length > 0 === (verdict === 'exits')) continue;
    const real = verdict === 'exits' ? `exits: ${test.says}` : 'starts';
    found.push(`${test.id}: 1.${minor} ${real}; reported: ${errors.join('; ') || 'valid'}`);
  }
  return found;
}
