import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { parseTemplate } from '../../../src/render/template/compile.ts';
import { TEMPLATE_NAMES, type TemplateKind, templateKindOf } from '../../../src/render/template/template.ts';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';

/** `line:column message` of everything that is wrong. */
function problems(source: string, kind: TemplateKind = 'yaml'): readonly string[] {
  try {
    parseTemplate('t.hbs', source, kind);
    return [];
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return error.diagnostics.map((diagnostic) => describeDiagnostic(diagnostic).replace(/^t\.hbs:/, ''));
  }
}

describe('a template', () => {
  it.each(TEMPLATE_NAMES)('the built-in template %s passes all lint rules', (name) => {
    expect(problems(readFileSync(`templates/${name}.hbs`, 'utf8'), templateKindOf(name))).toEqual([]);
  });

  it.each([
    ['a: {{yaml x}}\n'],
    ['- {{yaml x}}\n'],
    ['- - {{yaml x}}\n'],
    ['- a: {{yaml x}}\n'],
    ['- {{flag "v" x}}\n'],
    ['{{yaml x}}: {{yaml y}}\n'],
    ['{{#each list}}\n- {{yaml this}}\n- {{yaml ../x}}\n{{/each}}\n'],
    ['{{#if x}}\na: 1\n{{else}}\na: 2\n{{/if}}\n'],
    ['{{!-- a note\n  {{#if x}} --}}\na: 1\n'],
  ])('may insert complete values: %j', (source) => {
    expect(problems(source)).toEqual([]);
  });

  it.each([
    ['a: {{x}}\n', '1:4: {{x}} does not quote its value; write {{yaml x}}'],
    ['a: {{{x}}}\n', '1:4: triple braces and "&" are not supported; write {{yaml x}}'],
    ['a: {{&x}}\n', '1:4: triple braces and "&" are not supported; write {{yaml x}}'],
    ['- --f={{yaml x}}\n', '1:7: {{yaml}} must be a complete value after "key: " or "- ", with nothing else in it'],
    ['a: "{{yaml x}}"\n', '1:5: {{yaml}} must be a complete value after "key: " or "- ", with nothing else in it'],
    ['a: {{yaml x}} # note\n', '1:4: {{yaml}} must be a complete value after "key: " or "- ", with nothing else in it'],
    [
      'a: {{yaml x}}{{yaml y}}\n',
      '1:4: {{yaml}} must be a complete value after "key: " or "- ", with nothing else in it',
    ],
    [
      'a: |\n  text {{yaml x}}\n',
      '2:8: {{yaml}} must be a complete value after "key: " or "- ", with nothing else in it',
    ],
    ['# {{yaml x}}\n', '1:3: {{yaml}} must be a complete value after "key: " or "- ", with nothing else in it'],
    ['a: {{flag "v" x}}\n', '1:4: {{flag}} must be a complete value after "key: " or "- ", with nothing else in it'],
    ['a: {{word x}}\n', '1:4: {{word}} does not quote its value; the helpers are yaml, flag'],
    ['a: {{yaml x y}}\n', '1:4: {{yaml}} takes one value'],
    ['a: {{yaml x of="y"}}\n', '1:4: {{yaml}} takes no options'],
    ['a: {{yaml (flag "a" b)}}\n', '1:11: "flag" cannot be used inside another helper'],
    ['{{* decorator}}\n', '1:1: this decorator is not supported'],
    ['a: {{yaml @partial-block}}\n', '1:11: "@partial-block" is not a name'],
    ['{{#log x}}\na: 1\n{{/log}}\n', '1:1: {{#log}} is unknown; the blocks are if, unless, each, with'],
    ['{{#if x as |y|}}\na: 1\n{{/if}}\n', '1:1: {{#if}} has no values for these names'],
  ])('is rejected if it contains %j', (source, problem) => {
    expect(problems(source)).toContainEqual(expect.stringContaining(problem));
  });

  it('a Handlebars syntax error is reported with its line', () => {
    expect(problems('a: 1\n{{#if x}}\nb: 2\n')[0]).toBe('2:1: {{#if}} is not closed; add a line with {{/if}}');
    expect(problems('a: {{yaml x\n')[0]).toMatch(/^1:4: this tag is not closed/);
  });

  it('a systemd unit template may insert only words and flags', () => {
    expect(problems('ExecStart=/x \\\n    {{flag "a" b}} \\\n    {{word c}}\n', 'systemd')).toEqual([]);
    expect(problems('ExecStart=/x {{yaml b}}\n', 'systemd')).toEqual([
      expect.stringContaining('1:14: {{yaml}} does not quote its value; the helpers are word, flag; write {{word b}}'),
    ]);
  });

  it('parsing returns the flags that a template sets, with their lines and the variables that they depend on', () => {
    const { flags } = parseTemplate('t.hbs', '- --a=1\n{{#if x}}\n- {{flag "b" y}}\n- --c=2\n{{/if}}\n', 'yaml');
    expect(flags).toEqual({ a: { line: 1, uses: [] }, b: { line: 3, uses: ['x', 'y'] }, c: { line: 4, uses: ['x'] } });
  });
});
