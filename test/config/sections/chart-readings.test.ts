import { expect, test } from 'vitest';
import { reinterpretedValues } from '../../../src/config/sections/charts.ts';
import { describeDiagnostic } from '../../../src/util/errors.ts';
import type { Json } from '../../../src/util/json.ts';
import { clusterOf, file, THREE } from '../../support/spec.ts';

function problemsOf(values: string, installed: Json): readonly string[] {
  const chart = `{name: db, chart: "oci://example.com/db", version: 1.0.0, namespace: db, values: ${values}}`;
  const { charts } = clusterOf(file(`${THREE}\ncharts: [${chart}]`));
  return charts.flatMap((each) => reinterpretedValues(each, installed)).map(describeDiagnostic);
}

const problems = (written: string, installed: Json) => problemsOf(`{a: [{b: ${written}}]}`, { a: [{ b: installed }] });

test.each([
  ['yes', 'yes', /values\.a\[0\]\.b: .*write "yes" to keep the release as it is, or true/s],
  ['Off', 'Off', /write "Off" to keep the release as it is, or false/],
  ['0750', 750, /^(?!.*750).*remove leading zeros/s],
  ['1_000', '1_000', /put it in quotes/],
])('%s must not change a release that has %j', (written, installed, message) => {
  expect(problems(written, installed)).toEqual([expect.stringMatching(message)]);
});

test.each([
  ['yes', true],
  ['yes', 'no'],
  ['0750', 488],
  ['"yes"', 'yes'],
  ['true', 'yes'],
  ['750', 750],
])('%s is accepted for a release that has %j', (written, installed) => {
  expect(problems(written, installed)).toEqual([]);
});

test.each<[string, Json, number]>([
  ['[{name: TZ, value: UTC}, {name: A, value: yes}]', [{ name: 'A', value: 'yes' }], 1],
  ['[{name: B, value: yes}, {name: A, value: "yes"}]', [{ name: 'A', value: 'yes' }], 0],
  ['[--save, --appendonly, yes]', ['--appendonly', 'yes'], 1],
])('the items of %s are compared with those of the release in any order', (written, installed, count) => {
  expect(problemsOf(`{a: ${written}}`, { a: installed })).toHaveLength(count);
});
