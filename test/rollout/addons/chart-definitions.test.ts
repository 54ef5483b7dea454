import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { lineOf, releaseAnnotations } from '../../../src/rollout/addons/addon-run.ts';
import { ownDefinitions, WOULD_LOSE_FIELDS } from '../../../src/rollout/addons/chart-definitions.ts';
import { notesDefinition } from '../../support/charts.ts';

const API_VERSION = 'apiextensions.k8s.io/v1';
const KIND = 'CustomResourceDefinition';
const NAME = 'notes.example.com';

/** @param fields one letter for each field of the schema */
const copy = (fields: string) => ({
  apiVersion: API_VERSION,
  kind: KIND,
  namespace: undefined,
  name: NAME,
  data: parse(notesDefinition([...fields])),
});

const chart = (release: string, { crds = '', templates = '' }) => ({
  namespace: 'default',
  release,
  definitions: crds ? [copy(crds)] : [],
  objects: templates ? [copy(templates)] : [],
});

/** An API with at most this definition. */
const apiWith = (live: object | undefined) => ({
  async request(_: string, path: string) {
    const resources = [{ name: 'customresourcedefinitions', kind: KIND }];
    const body = path === `/apis/${API_VERSION}` ? { resources } : live;
    return body ? { status: 200, body } : { status: 404, body: { kind: 'Status', reason: 'NotFound' } };
  },
});

interface Given {
  /** The fields of the definition in the cluster. */
  readonly live?: string;
  readonly metadata?: object;
  /** The release whose record lists it. */
  readonly owner?: string;
  /** Whether a file in addons/ has it (`current`), or had it (`removed`). */
  readonly file?: string;
  /** The fields of the copies in a second chart. */
  readonly other?: { readonly crds?: string; readonly templates?: string };
  readonly isUpgrade?: boolean;
}

/** What the chart `app` does with its copy, which has the fields a and b. */
async function decide({ live = '', metadata = {}, owner = '', file = '', other, isUpgrade = false }: Given) {
  const app = chart('app', { crds: 'ab' });
  const warnings: string[] = [];
  const context = {
    api: apiWith(live ? { ...copy(live).data, metadata } : undefined),
    charts: other ? [app, chart('other', other)] : [app],
    files: file === 'current' ? [{ name: 'notes.yaml', objects: [copy('a')] }] : [],
    inventory: {
      objects: new Set(file ? [lineOf(copy('a'))] : []),
      records: new Map(owner ? [[`Helm release default/${owner}`, { crds: [`${KIND} ${NAME}`] }]] : []),
    },
    warn: (what: string) => warnings.push(what),
  };

  const applied = await ownDefinitions(context as never, app as never, isUpgrade);
  return { applied: applied.map(({ name }) => name), warnings };
}

const managedBy = (...managers: readonly string[]) => ({
  managedFields: managers.map((manager) => ({ manager, fieldsV1: { 'f:spec': {} } })),
});
const fromRelease = (release: string) => ({ annotations: releaseAnnotations({ namespace: 'default', release }) });

test.each([
  ['it does not exist', {}],
  ['it does not exist, and another chart has the same copy', { other: { crds: 'ab' } }],
  ['its owner adds a field', { live: 'a', owner: 'app' }],
  ['an upgrade of its owner removes a field', { live: 'abc', owner: 'app', isUpgrade: true }],
  ['its owner has a newer copy than another chart', { live: 'a', owner: 'app', other: { crds: 'a' } }],
  ['a removed file had fewer fields', { live: 'a', file: 'removed' }],
  ['its owner no longer has it', { live: 'a', owner: 'other', other: {}, metadata: managedBy('bootstrap') }],
  ['it was among the templates before', { live: 'a', metadata: fromRelease('app') }],
])('a definition in crds/ is applied if %s', async (_, given) => {
  expect(await decide(given)).toEqual({ applied: [NAME], warnings: [] });
});

test.each([
  ['owns it', { live: 'ab', owner: 'other', other: { crds: 'ab' } }],
  ['has it among its templates', { live: 'ab', owner: 'app', other: { templates: 'ab' } }],
])('a definition in crds/ is shared if a chart with the same copy %s', async (_, given) => {
  expect(await decide(given)).toEqual({ applied: [], warnings: [] });
});

const FOREIGN = 'it was not installed by bootstrap';

test.each([
  ['a file has it', { file: 'current' }, 'the copy in addons/notes.yaml takes precedence'],
  ['a removed file had more fields', { live: 'abc', file: 'removed', isUpgrade: true }, WOULD_LOSE_FIELDS],
  ['a downgrade of its owner lacks a field', { live: 'abc', owner: 'app' }, WOULD_LOSE_FIELDS],
  ['its owner is not in the cluster file', { live: 'a', owner: 'other' }, 'it belongs to Helm release default/other'],
  ['a release of someone else has it', { live: 'a', metadata: fromRelease('theirs') }, FOREIGN],
  ['someone else has edited it', { live: 'a', metadata: managedBy('bootstrap', 'kubectl') }, FOREIGN],
  ['it has no field manager', { live: 'a' }, FOREIGN],
])('a definition in crds/ is left unchanged, with a warning, if %s', async (_, given, why) => {
  expect(await decide(given)).toEqual({ applied: [], warnings: [expect.stringContaining(why)] });
});

test.each([
  ['would install a different copy', { other: { crds: 'a' } }],
  ['owns a different copy', { live: 'abc', owner: 'other', other: { crds: 'abc' }, isUpgrade: true }],
  ['has a different copy among its templates', { live: 'a', owner: 'app', other: { templates: 'a' } }],
])('a definition in crds/ is rejected if another chart %s', async (_, given) => {
  await expect(decide(given)).rejects.toThrow('would replace the copies that Helm release default/other has');
});
