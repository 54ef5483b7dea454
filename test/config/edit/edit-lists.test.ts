import * as fc from 'fast-check';
import { describe, expect, test } from 'vitest';
import { parse, stringify } from 'yaml';
import {
  type EntryFields,
  type NewEntry,
  withEntry,
  withFields,
  withoutEntry,
} from '../../../src/config/edit/edit-lists.ts';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';
import { printed } from '../../support/printed.ts';

const named = (text: string) => ({ shown: 'cluster.yaml', text });
const add = (text: string, entry: NewEntry = { source: 'new.yaml', nodes: ['cp1', 'cp2'] }) =>
  withEntry('staticPods', named(text), entry);
const remove = (text: string, index = 0) => withoutEntry('staticPods', named(text), index);
const set = (text: string, fields: EntryFields, index = 0) => withFields('staticPods', named(text), index, fields);
const lines = (...each: readonly string[]) => each.map((line) => `${line}\n`).join('');

/** The error message and hint for a text that cannot be edited. */
function refusal(action: () => string): string {
  try {
    return action();
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return [...error.diagnostics.map(describeDiagnostic), error.message, error.hint].join('\n');
  }
}

describe('a new entry', () => {
  test('is added in a new list at the end of the spec, after its comments', () => {
    const head = lines('# ours', 'spec:', '  nodes:', '    - name: cp1   # one', '', '  # networking: {}');
    expect(add(`${head}# the end\n`)).toBe(
      `${head}${lines('  staticPods:', '    - source: new.yaml', '      nodes: [cp1, cp2]', '# the end')}`,
    );
  });

  test('is indented like other lists', () => {
    const head = lines('spec:', '  nodes:', '  - name: cp1');
    expect(add(`${head}metadata: {}\n`)).toBe(
      `${head}${lines('  staticPods:', '  - source: new.yaml', '    nodes: [cp1, cp2]', 'metadata: {}')}`,
    );
  });

  test('follows the last entry, wherever that one ends', () => {
    const head = lines(
      'spec:',
      '  staticPods:',
      '  -  source: a.yaml # a',
      '     # about a',
      '  - manifest:',
      '      x: |',
      '        text',
    );
    expect(add(`${head}\n  nodes: []\n`, { source: 'b.yaml' })).toBe(`${head}  - source: b.yaml\n\n  nodes: []\n`);
    expect(add('spec:\n  staticPods:\n    - source: a', { source: 'b' })).toBe(
      'spec:\n  staticPods:\n    - source: a\n    - source: b',
    );
  });

  test.each(['[]', '', '~', 'null'])('replaces an empty list: %j', (empty) => {
    const text = (comment: string) => `spec:\n  staticPods:${empty && ` ${empty}`}${comment}\n  nodes: [a]\n`;
    const wanted = lines('spec:', '  nodes: [a]', '  staticPods:', '    - source: b');
    for (const comment of ['', ' # none yet']) expect(add(text(comment), { source: 'b' })).toBe(wanted);
  });

  test('is in flow style if the other entries are', () => {
    expect(add('spec: {nodes: [{name: cp1}] }  # all\n', { source: 'b' })).toBe(
      'spec: {nodes: [{name: cp1}], staticPods: [{source: b}] }  # all\n',
    );
    expect(add('spec: {staticPods: []}\n', { source: 'b' })).toBe('spec: {staticPods: [{source: b}]}\n');
    expect(add('spec: {staticPods: }\n', { source: 'b' })).toBe('spec: {staticPods: [{source: b}] }\n');
    expect(add('spec:\n  staticPods: [\n    {source: a}\n  ]\n', { source: 'b' })).toBe(
      'spec:\n  staticPods: [\n    {source: a},\n    {source: b}\n  ]\n',
    );
  });

  test('is written as JSON in a JSON file', () => {
    const text = JSON.stringify({ kind: 'Cluster', spec: { nodes: [{ name: 'cp1' }] } }, null, 2);
    const entry = { source: 'b.yaml', nodes: ['cp1'] };
    expect(JSON.parse(add(text, entry))).toEqual({
      kind: 'Cluster',
      spec: { nodes: [{ name: 'cp1' }], staticPods: [entry] },
    });
  });

  test('preserves byte-order mark and line endings', () => {
    expect(add('\ufeffspec:\r\n  nodes: []\r\n', { source: 'b' })).toBe(
      '\ufeffspec:\r\n  nodes: []\r\n  staticPods:\r\n    - source: b\r\n',
    );
  });

  test('is quoted if YAML would read it as a different type', () => {
    for (const source of ['yes', '1.10', 'a b.yaml', 'a: b', '- a', '#a', '*a', 'é.yaml', '.5', "it's", '{a}', 'a,b']) {
      expect(parse(add('spec:\n  nodes: []\n', { source })).spec.staticPods).toEqual([{ source }]);
      expect(parse(add('spec: {nodes: []}\n', { source })).spec.staticPods).toEqual([{ source }]);
    }
  });
});

describe('removing an entry', () => {
  const text = lines(
    'spec:',
    '  staticPods:   # ours',
    '    # the first',
    '    - source: a.yaml # a',
    '      nodes:',
    '        - cp1',
    '      # of the first',
    '    # the second',
    '    - {source: b.yaml, nodes: [cp1]}',
    '    -',
    '      source: c.yaml',
    '',
    '  nodes: []',
  );

  test('removes only the lines of the entry', () => {
    const without = (...gone: readonly string[]) =>
      text
        .split('\n')
        .filter((line) => !gone.some((part) => line.includes(part)))
        .join('\n');
    expect(remove(text, 0)).toBe(without('a.yaml', '      nodes:', '- cp1', 'of the first'));
    expect(remove(text, 1)).toBe(without('b.yaml'));
    expect(remove(text, 2)).toBe(text.replace('    -\n      source: c.yaml\n', ''));
  });

  test('removes the list with its last entry, but not comments on separate lines', () => {
    const one = lines(
      'spec:',
      '  nodes: []',
      '  staticPods:',
      '    # ours',
      '    - source: a',
      '      via: file',
      '# end',
    );
    expect(remove(one)).toBe(lines('spec:', '  nodes: []', '    # ours', '# end'));
    expect(remove('spec:\n  nodes: []\n  staticPods:\n    - source: a')).toBe('spec:\n  nodes: []');
    expect(remove('spec: {staticPods: [{source: a}], nodes: []}\n')).toBe('spec: {nodes: []}\n');
    expect(remove('spec: {nodes: [], staticPods: [{source: a}]}\n')).toBe('spec: {nodes: []}\n');
  });

  test('keeps brackets and commas valid', () => {
    const all = 'spec: {staticPods: [{source: a}, {source: b}, {source: c}]}\n';
    expect([0, 1, 2].map((i) => remove(all, i))).toEqual([
      'spec: {staticPods: [{source: b}, {source: c}]}\n',
      'spec: {staticPods: [{source: a}, {source: c}]}\n',
      'spec: {staticPods: [{source: a}, {source: b}]}\n',
    ]);
    const tall = lines('spec: {', '  staticPods: [', '    {source: a},', '    {source: b} # b', '  ]', '}');
    expect(remove(tall, 0)).toBe(tall.replace('    {source: a},\n', ''));
    expect(remove(tall, 1)).toBe(tall.replace(',\n    {source: b}', ''));
  });
});

describe('a field of an entry', () => {
  test('is set, changed and removed without other changes', () => {
    const text = lines('spec:', '  staticPods:', '    - source: a.yaml  # a', '      # on a', '    - source: b.yaml');
    const stopped = lines(
      'spec:',
      '  staticPods:',
      '    - source: a.yaml  # a',
      '      # on a',
      '      stopped: true',
      '    - source: b.yaml',
    );
    expect(set(text, { stopped: true })).toBe(stopped);
    expect(set(stopped, { stopped: ['cp1'] })).toBe(stopped.replace('true', '[cp1]'));
    expect(set(stopped, { stopped: undefined })).toBe(text);
    expect(set(text, { stopped: true }, 1)).toBe(`${text}      stopped: true\n`);
  });

  test('is changed in place if it is a list', () => {
    const text = lines('spec:', '  staticPods:', '    - nodes:', '        - cp1', '        - cp2', '      source: a');
    const entry = (...fields: readonly string[]) => lines('spec:', '  staticPods:', ...fields);
    expect(set(text, { nodes: ['cp1', 'cp3'] })).toBe(entry('    - nodes: [cp1, cp3]', '      source: a'));
    expect(set(text, { nodes: undefined })).toBe(entry('    - source: a'));
    expect(set('spec: {staticPods: [{nodes: [ a, b ], source: c}]}\n', { nodes: ['b', 'd'] })).toBe(
      'spec: {staticPods: [{nodes: [b, d], source: c}]}\n',
    );
  });

  test('is changed from a list to a single value', () => {
    const text = lines(
      'spec:',
      '  staticPods:',
      '    - source: a',
      '      stopped:',
      '        - cp1',
      '      nodes: [cp1]',
    );
    expect(set(text, { stopped: true })).toBe(
      lines('spec:', '  staticPods:', '    - source: a', '      stopped: true', '      nodes: [cp1]'),
    );
  });
});

describe('text that cannot be edited safely', () => {
  const head = 'cluster.yaml cannot be edited automatically here';
  const why = 'it uses aliases, or comments within brackets, which bootstrap cannot edit safely';

  test('is rejected, with its place and instructions for a manual change', () => {
    const alias = 'x: &pods [{source: a}]\nspec:\n  staticPods: *pods\n';
    const at = `cluster.yaml:3:3: spec.staticPods: ${why}\n${head}\n`;
    const byHand = 'add `- {source: new.yaml, nodes: [cp1, cp2]}` to spec.staticPods in an editor';
    expect(printed(refusal(() => add(alias)))).toBe(`${at}${byHand}, then run \`bootstrap apply\``);
    for (const action of [() => remove(alias), () => set(alias, { stopped: true })])
      expect(printed(refusal(action))).toBe(`${at}change it in an editor, then run \`bootstrap apply\``);
    const item = 'x: &pod {source: a}\nspec:\n  staticPods:\n    - *pod\n    - source: b\n';
    expect(refusal(() => set(item, { stopped: true }))).toContain(head);
    expect(remove(item)).toBe(item.replace('    - *pod\n', ''));
  });

  test('is rejected if the edited file would have a different meaning', () => {
    const merged = 'x: &x {staticPods: [{source: a}]}\nspec:\n  <<: *x\n  nodes: []\n';
    expect(refusal(() => add(merged))).toContain(why);
    const anchor = 'spec:\n  staticPods:\n    - &a {source: a}\n    - {source: b}\nother: *a\n';
    expect(refusal(() => remove(anchor))).toContain(head);
    expect(refusal(() => set(anchor, { stopped: true }))).toContain(head);
    expect(remove(anchor, 1)).toBe(anchor.replace('    - {source: b}\n', ''));
  });

  test('is rejected if a comment would be lost or move to a different item', () => {
    const tall = lines('spec:', '  staticPods: [', '    {source: a}, # a', '    # on b', '    {source: b} # b', '  ]');
    expect(refusal(() => add(tall))).toContain(head);
    expect(refusal(() => remove(tall, 0))).toContain(head);
    expect(refusal(() => remove(tall, 1))).toContain(head);
    const nodes = lines('spec:', '  staticPods:', '    - nodes:', '        - cp1 # first', '        - cp2');
    expect(refusal(() => set(nodes, { nodes: ['cp1'] }))).toContain(head);
  });
});

test('adding and removing an entry restores every byte, in any style', async () => {
  const name = fc.stringMatching(/^[a-z][a-z0-9]{0,5}$/);
  const item = fc.record(
    { source: name, nodes: fc.uniqueArray(name, { minLength: 1, maxLength: 3 }), via: fc.constant('file') },
    { requiredKeys: ['source'] },
  );
  const style = fc.record({
    items: fc.array(item, { minLength: 1, maxLength: 4 }),
    options: fc.record({
      indent: fc.constantFrom(2, 4),
      indentSeq: fc.boolean(),
      collectionStyle: fc.constantFrom('any' as const, 'flow' as const, 'block' as const),
      flowCollectionPadding: fc.boolean(),
      lineWidth: fc.constantFrom(0, 30),
      trailingComma: fc.boolean(),
    }),
    isLast: fc.boolean(),
    lineBreak: fc.constantFrom('\n', '\r\n'),
    commented: fc.boolean(),
  });
  await fc.assert(
    fc.property(style, fc.nat(), ({ items, options, isLast, lineBreak, commented }, nth) => {
      const nodes = { nodes: [{ name: 'cp1' }] };
      const spec = isLast ? { ...nodes, staticPods: items } : { staticPods: items, ...nodes };
      const plain = stringify({ kind: 'Cluster', spec, after: 1 }, options);
      const isCommented = commented && options.collectionStyle !== 'flow';
      const text = (isCommented ? plain.replace(/(?<=[\]},\w])\n/g, (end) => ` # note${end}`) : plain).replace(
        /\n/g,
        lineBreak,
      );
      const index = nth % items.length;
      const added = add(text, { source: 'new' });
      expect(remove(added, items.length)).toBe(text);
      const stopped = set(text, { stopped: true }, index);
      expect(set(stopped, { stopped: undefined }, index)).toBe(text);
      const removed = remove(text, index);
      const rest = items.filter((_, i) => i !== index);
      expect(parse(removed).spec).toEqual(rest.length ? { ...nodes, staticPods: rest } : nodes);
      const kept = new Set(text.split(lineBreak));
      for (const line of added.split(lineBreak)) if (!kept.has(line)) expect(line).toMatch(/new|staticPods|[,[{}\]]/);
    }),
    { numRuns: 80 },
  );
});
