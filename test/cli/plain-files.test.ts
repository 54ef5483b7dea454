import { readFileSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { bootstrap, clusterDir, emptyDir } from '../support/cli.ts';
import { put } from '../support/external-ca.ts';
import { specOf } from '../support/render-fixtures.ts';

/** A cluster directory whose profile `team` has these settings. */
function withProfile(spec: object, files: Readonly<Record<string, string>> = {}): string {
  const apiVersion = 'bootstrap/v1beta1';
  const dir = clusterDir(JSON.stringify({ apiVersion, kind: 'Cluster', spec: specOf(1, { profiles: ['team'] }) }));
  put(join(dir, 'profiles/team.yaml'), JSON.stringify({ apiVersion, kind: 'Profile', spec }));
  for (const [name, text] of Object.entries(files)) put(join(dir, name), text);
  return dir;
}

const validate = (dir: string) => bootstrap(dir, 'config', 'validate');
const CHART = { name: 'a', chart: 'oci://example.com/a', version: '1.0.0', namespace: 'a' };

describe('a template tag outside of a template', () => {
  const PATCH = 'metadata:\n  annotations: {a: "{{nodeName}}"}';

  it.each<[string, object, Record<string, string>?]>([
    ['extraArgs.cluster-name', { controllerManager: { extraArgs: { 'cluster-name': '{{clusterName}}' } } }],
    ['extraArgs.cluster-name', { controllerManager: { extraArgs: { 'cluster-name': '{{ inventory_hostname }}' } } }],
    ['extraEnvs[0].value', { scheduler: { extraEnvs: [{ name: 'A', value: 'a-{{word values.site}}' }] } }],
    ['files[0].content', { files: [{ path: '/etc/a', content: '{{ nodeAddress }}' }] }],
    ['a.yaml:2:21', { patches: [{ target: 'etcd', source: 'a.yaml' }] }, { 'a.yaml': PATCH }],
    ['a.yaml:2:21', { charts: [{ ...CHART, valuesFiles: ['a.yaml'] }] }, { 'a.yaml': PATCH }],
    ['a.yaml:2:21', {}, { 'addons/a.yaml': `${PATCH}\n  name: a\nkind: Namespace\napiVersion: v1` }],
  ])('gets a warning at %s', (place, spec, files = {}) => {
    const { status, stderr } = validate(withProfile(spec, files));
    expect(stderr).toContain(`${place}: has template tags, but is installed unchanged`);
    expect(status).toBe(0);
  });

  it('gets none if it is for another program', () => {
    const values = { a: '{{ .Values.clusterName }} {{ $labels.nodeName }} {{pod}}', legendFormat: '{{nodeName}}' };
    const files = [{ path: '/etc/a.hbs', content: '{{nodeName}}' }];
    const { status, stderr } = validate(withProfile({ charts: [{ ...CHART, values }], files }));
    expect(stderr).not.toContain('template tags');
    expect(status).toBe(0);
  });
});

describe('a plain file of a profile', () => {
  const SPEC = { files: [{ path: '/etc/banner', source: 'files/banner' }] };
  const FOLDER = 'profiles/team/templates/';

  it('is found next to its templates, unless the cluster directory has that path', () => {
    const dir = withProfile(SPEC, { [`${FOLDER}files/banner`]: 'team' });
    const installed = () => readFileSync(join(dir, 'nodes/cp1/etc/banner'), 'utf8');
    expect(bootstrap(dir, 'init').stderr).not.toContain('banner');
    expect(installed()).toBe('team');
    put(join(dir, 'files/banner'), 'own');
    expect(bootstrap(dir, 'render').stderr).toContain(`${FOLDER}files/banner is not used`);
    expect(installed()).toBe('own');
  });

  it('is reported with its folder if it is missing', () => {
    expect(validate(withProfile(SPEC))).toMatchObject({ status: 65, stderr: expect.stringContaining(FOLDER) });
  });

  it('cannot be a link out of the cluster directory', () => {
    const [dir, outside] = [withProfile(SPEC, { [`${FOLDER}files/README`]: '' }), join(emptyDir(), 'a')];
    put(outside, 'a');
    symlinkSync(outside, join(dir, FOLDER, 'files/banner'));
    expect(validate(dir)).toMatchObject({ status: 65, stderr: expect.stringContaining('is outside of the cluster') });
  });
});

it('rejects a list that is too long before it is parsed, but not a long text', () => {
  const items = '1,'.repeat(450_000);
  // the parser would report the missing bracket
  expect(validate(clusterDir(`spec: [${items}`)).stderr).toContain('more than 200000 values; shorten');
  expect(validate(withProfile({ files: [{ path: '/etc/a', content: items }] })).status).toBe(0);
});
