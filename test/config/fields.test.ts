import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { FIELD_CHANGES } from '../../src/config/field-changes.ts';
import type { FieldChange } from '../../src/config/fields.ts';
import { fieldReference } from '../support/field-reference.ts';
import { ROOT, read } from '../support/manual.ts';

const PAGE = 'docs/reference/fields.md';

test('the reference of fields is current; `UPDATE_GOLDEN=1 npm run vitest -- config/fields` regenerates it', () => {
  if (process.env['UPDATE_GOLDEN']) writeFileSync(join(ROOT, PAGE), fieldReference());
  expect(read(PAGE)).toBe(fieldReference());
});

test('the reference has the type and default of fields, and the effect of every change', () => {
  const text = fieldReference();
  expect(text).toContain('| `networking.serviceSubnet` | string | `10.96.0.0/12` |');
  expect(text).toContain('| `access.oidc[].issuer` | string | required |');
  expect(text).toContain('| `nodeGroups.NAME.kernelModules` | list of strings |');
  expect(text).toContain('| `scheduler.extraEnvs` | list of maps | | Like [`apiServer.extraEnvs`](#specapiserver). |');
  const withEffect = Object.entries<FieldChange>(FIELD_CHANGES).filter(
    ([, { restarts, note, refused }]) => restarts.length || note || refused,
  );
  const listed = [...text.matchAll(/^- `(.*?)`: /gm)].flatMap(([, fields = '']) => fields.split('`, `'));
  expect(withEffect.filter(([field]) => !listed.includes(field.replace(/\[\]$/, '')))).toEqual([]);
});
