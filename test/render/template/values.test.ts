import { readFileSync } from 'node:fs';
import { describe, expect, test } from 'vitest';
import { checkCluster, renderCluster } from '../../../src/render/render.ts';
import { builtinTemplates } from '../../../src/render/template/builtin.ts';
import { checkUserTemplates } from '../../../src/render/template/check.ts';
import { templateOf } from '../../../src/render/template/template.ts';
import { withUserTemplates } from '../../../src/render/template/user.ts';
import { describeDiagnostic } from '../../../src/util/errors.ts';
import { clusterOf, contextFor, fakePki, specOf } from '../../support/render-fixtures.ts';

const SCHEDULER = 'manifests/kube-scheduler.yaml';
const KUBELET = 'kubelet/config.yaml';

const builtin = (name: string) => readFileSync(new URL(`../../../templates/${name}.hbs`, import.meta.url), 'utf8');
const withFlag = (lines: string) =>
  builtin(SCHEDULER).replace('    - --leader-elect=true\n', (line) => `${line}${lines}\n`);
const LEVEL = withFlag('    - {{flag "v" values.log.level}}');

async function load(more: object, name: string, text: string) {
  const cluster = clusterOf(specOf(1, more));
  const templates = await withUserTemplates(builtinTemplates(), [{ name, file: 'own.hbs', text }]);
  return { cluster, context: await contextFor(cluster, templates) };
}

async function problems(more: object, name: string, text: string): Promise<readonly string[]> {
  const { cluster, context } = await load(more, name, text);
  return [...checkCluster(cluster, context), ...checkUserTemplates(cluster, context)].map(describeDiagnostic);
}

describe('values in templates', () => {
  test('are inserted with the names of cluster and node, and cannot change the structure', async () => {
    const labels = ['cluster: {{yaml clusterName}}', 'node: {{yaml nodeName}}', 'note: {{yaml values.note}}'];
    const text = builtin(SCHEDULER).replace('metadata:\n', `$&  annotations:\n    ${labels.join('\n    ')}\n`);
    const { cluster, context } = await load({ values: { note: 'a\nspec: {{b}} # c' } }, SCHEDULER, text);
    const files = renderCluster(cluster, fakePki(cluster), context).fileSets[0]?.files;
    expect(String(files?.find(({ path }) => path.endsWith(SCHEDULER))?.content)).toContain(
      '    cluster: kubernetes\n    node: cp1\n    note: "a\\nspec: {{b}} # c"\n',
    );
  });

  test('can be lists of maps with lists', async () => {
    const text =
      '{{#each values.rules}}\n{{#each users}}\n- {{yaml this}}: {{yaml ../../values.level}}\n{{/each}}\n{{/each}}\n';
    const { cluster, context } = await load({ values: { rules: [{ users: ['a'] }], level: 1 } }, SCHEDULER, text);
    expect(templateOf(context, SCHEDULER).fill({}, { cluster })).toBe('- "a": 1\n');
  });

  test.each([
    [
      'missing',
      undefined,
      SCHEDULER,
      LEVEL,
      /^own.hbs:18:7: "values.log.level" has no value; set spec.values.log.level in/,
    ],
    ['empty', { log: { level: null } }, SCHEDULER, LEVEL, /^own.hbs:18:7: "values.log.level" has no value/],
    ['a map', { log: { level: {} } }, SCHEDULER, LEVEL, /^own.hbs:18:7: .* not text; it is set at cluster.yaml:1:\d+/],
    [
      'invalid for its flag',
      { log: { level: 'x' } },
      SCHEDULER,
      LEVEL,
      /^cluster.yaml:1:\d+: spec.values.log.level: --v/,
    ],
    [
      'misspelled',
      { log: { level: 1, levl: 2 } },
      SCHEDULER,
      LEVEL,
      /spec.values.log.levl: is not used .*"values.log.level"/,
    ],
    ['not in any template', { a: { b: 1 } }, SCHEDULER, builtin(SCHEDULER), /spec.values.a: is not used/],
    [
      'missing in an API object',
      {},
      'cluster/access.yaml',
      'a: {{yaml values.a}}',
      /^own.hbs:1:4: "values.a" has no value/,
    ],
    [
      'a word with spaces',
      { a: 'b }' },
      'cluster/Corefile',
      '{{word values.a}} {{word dnsDomain}}',
      /^own.hbs:1:1: .*not a single word/,
    ],
    [
      'outside of its block',
      { a: [1] },
      SCHEDULER,
      '{{#each values.a}}\n- {{yaml values.a}}\n{{/each}}',
      /write ..\/values.a$/,
    ],
  ])('are reported with their place if they are %s', async (_, values, name, text, expected) => {
    expect(await problems({ values }, name, text)).toEqual([expect.stringMatching(expected)]);
  });
});

test.each([
  ['policy/audit.yaml', builtin('policy/audit.yaml'), /^own.hbs:1:1: is not used.*audit-policy-file/],
  ['manifests/kube-vip.yaml', builtin('manifests/kube-vip.yaml'), /^own.hbs:1:1: is not used/],
  [KUBELET, `maxPods: many\n${builtin(KUBELET)}`, /^own.hbs:1:1: maxPods: "many" is not/],
  [KUBELET, `#\nmaxPod: 1\n${builtin(KUBELET)}`, /^own.hbs:2:1: maxPod: /],
  [SCHEDULER, builtin(SCHEDULER).replace('cpu: 100m', '$&\n      limits: {cpu: 10m}'), /^own.hbs:.*limit of cpu/],
])('a problem of the template %s is reported there', async (name, text, expected) => {
  expect(await problems({}, name, text)).toEqual([expect.stringMatching(expected)]);
});

test('an error in the cluster file is not blamed on a template', async () => {
  expect(await problems({ kubelet: { config: { maxPods: 'many' } } }, KUBELET, builtin(KUBELET))).toEqual([
    expect.stringMatching(/^cluster.yaml:.*spec.kubelet.config.maxPods/),
  ]);
});

test('a missing value in a policy is the only error', async () => {
  const apiServer = { extraArgs: { 'audit-policy-file': '/etc/kubernetes/policy/audit.yaml', 'audit-log-path': '-' } };
  expect(await problems({ apiServer }, 'policy/audit.yaml', 'rules: {{yaml values.rules}}')).toEqual([
    expect.stringContaining('"values.rules" has no value'),
  ]);
});
