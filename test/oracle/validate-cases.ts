import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { dirname, join } from 'node:path';
import { workspace } from '../../src/cli/workspace.ts';
import { loadChecked } from '../../src/operation/load-cluster.ts';
import { BootstrapError } from '../../src/util/errors.ts';
import { type Case, clusterFile } from './cluster-file.mjs';

export const recordedCases = (): readonly Case[] =>
  JSON.parse(readFileSync(join(import.meta.dirname, 'cases.json'), 'utf8'));

/** What `config validate` reports for a case: no errors means that it is valid. */
async function errorsOf(test: Case) {
  const dir = mkdtempSync(join(tmpdir(), 'oracle-'));
  try {
    for (const [name, content] of Object.entries(test.files ?? {})) {
      mkdirSync(dirname(join(dir, 'case', name)), { recursive: true });
      writeFileSync(join(dir, 'case', name), typeof content === 'string' ? content : JSON.stringify(content));
    }
    writeFileSync(join(dir, 'cluster.yaml'), clusterFile(test));
    await loadChecked(workspace({ dir }), {}, undefined, 'validate');
    return [];
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    const errors = error.diagnostics.filter(({ severity }) => severity === 'error').map(({ message }) => message);
    // the program starts, but a new cluster must not lose its audit log, or lack the controllers of workloads
    return errors.length
      ? errors.filter((text) => !/is lost when its container|workloads get no pods/.test(text))
      : [error.message];
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
}

/** The cases in which `config validate` and the program disagree, each with what both say. */
export async function differences(cases: readonly Case[]) {
  const found: string[] = [];
  for (const test of cases) {
    const errors = await errorsOf(test);
    if (test.expected === 'either' || errors.length > 0 === (test.expected === 'invalid')) continue;
    found.push(
      `${test.id} is ${test.expected}${test.says ? `: ${test.says}` : ''}; reported: ${errors.join('; ') || 'valid'}`,
    );
  }
  return found;
}
