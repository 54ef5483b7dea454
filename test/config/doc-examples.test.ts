import { describe, expect, test } from 'vitest';
import { parseAllDocuments, stringify } from 'yaml';
import { readYaml } from '../../src/config/read-yaml.ts';
import { validateDocument } from '../../src/config/validate-document.ts';
import { bootstrap, clusterDir } from '../support/cli.ts';
import { blocksOf, PAGES } from '../support/manual.ts';

describe('YAML examples in the documentation', () => {
  const examples = PAGES.flatMap((page) => blocksOf(page, 'yaml').map((text) => ({ page, text })));

  test('are valid YAML, and parts of cluster files match the schema', () => {
    const diagnostics = examples.flatMap(({ page, text }) =>
      parseAllDocuments(text).flatMap((document) => {
        if (document.errors.length) return [`${page}: ${document.errors[0]?.message}`];
        // an indented example is a part of the spec
        const value = /^ {2}\w/.test(text) ? { spec: document.toJS() } : document.toJS();
        const { kind = 'Cluster' } = value;
        if (!value.spec || (kind !== 'Cluster' && kind !== 'Profile')) return [];
        const [tree] = readYaml({
          file: page,
          text: stringify({ apiVersion: 'bootstrap/v1alpha1', kind, ...value }),
        }).documents;
        return (tree ? validateDocument(tree, kind) : []).map(({ at, message }) => `${page}: ${at?.path}: ${message}`);
      }),
    );
    expect(examples.length).toBeGreaterThan(20);
    expect(diagnostics).toEqual([]);
  });

  test('examples with nodes pass `config validate`, except that the files they refer to are missing', () => {
    const diagnostics = examples.flatMap(({ page, text }) => {
      const [value] = parseAllDocuments(text).map((document) => document.toJS());
      if (!Array.isArray(value.spec?.nodes)) return [];
      const dir = clusterDir(stringify({ apiVersion: 'bootstrap/v1alpha1', kind: 'Cluster', ...value }));
      const { error } = JSON.parse(bootstrap(dir, 'config', 'validate', '-o', 'json').stdout);
      return (error?.diagnostics ?? [])
        .filter(
          ({ severity, message }: Record<string, string>) =>
            severity === 'error' && !/cannot be read|not found/.test(message ?? ''),
        )
        .map(({ path, message }: Record<string, string>) => `${page}: ${path}: ${message}`);
    });
    expect(diagnostics).toEqual([]);
  });
});
