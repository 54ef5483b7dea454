import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { Ajv2020 } from 'ajv/dist/2020.js';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { editorSchemaText } from '../../../src/config/schema/editor-schema.ts';
import { CLUSTER_SCHEMA, definition, resolveReference, type SchemaNode } from '../../../src/config/schema/schema.ts';
import { bootstrap, emptyDir } from '../../support/cli.ts';

const validate = new Ajv2020({ strictSchema: false, allowUnionTypes: true }).compile(JSON.parse(editorSchemaText()));
const accepts = (spec: string) => validate(parse(`apiVersion: bootstrap/v1alpha1\nkind: Cluster\nspec:\n${spec}`));

function undescribed(node: SchemaNode, path: string): readonly string[] {
  const { properties = {}, items } = resolveReference(node);
  return [
    ...Object.entries(properties).flatMap(([key, field]) => [
      ...(resolveReference(field).description ? [] : [`${path}.${key}`]),
      ...undescribed(field, `${path}.${key}`),
    ]),
    ...(items ? undescribed(items, `${path}[]`) : []),
  ];
}

describe('the schema for editors', () => {
  test('describes every field', () => {
    expect([...undescribed(CLUSTER_SCHEMA, ''), ...undescribed(definition('profile'), 'profile')]).toEqual([]);
  });

  test('is written by init next to the cluster file that refers to it, and updated by a second run', () => {
    const dir = emptyDir();
    const [file, schema] = [join(dir, 'files/prod.yaml'), join(dir, 'files/cluster.schema.json')];
    expect(bootstrap(dir, 'init', '--file', file, '--node', 'cp1=10.0.0.11').status).toBe(0);
    const text = readFileSync(file, 'utf8');
    expect(text).toMatch(/^# yaml-language-server: \$schema=cluster\.schema\.json\n/);
    expect(validate(parse(text))).toBe(true);
    writeFileSync(schema, '{}');
    bootstrap(dir, 'init', '--file', file);
    expect(readFileSync(schema, 'utf8')).toBe(bootstrap(dir, 'config', 'schema').stdout);
  });

  test.each([
    '  apiServer:',
    '  transport:',
    '  networking: {plugin: , podSubnet: }',
    '  nodes: [{name: cp1, addresses: [10.0.0.11, "fd00::11"], labels: {zone: }}]',
  ])('accepts %s', (spec) => {
    expect(accepts(spec)).toBe(true);
  });

  test.each([
    '  apiserver: {}',
    '  nodes: [{name: cp1, addresses: [10.0.0.999]}]',
    '  nodes: [{name: , addresses: [10.0.0.1]}]',
  ])('marks %s', (spec) => {
    expect(accepts(spec)).toBe(false);
  });

  test('has no formats: editors check `time` and `duration` by other rules', () => {
    expect(editorSchemaText()).not.toContain('"format": "');
  });
});
