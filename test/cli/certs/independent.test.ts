import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { generateIdentity, identityToRecipient } from 'age-encryption';
import { describe, expect, test } from 'vitest';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { loadUnchecked } from '../../../src/directory/load/load-cluster.ts';
import { bootstrap, bootstrapWith, emptyDir, snapshot } from '../../support/cli.ts';
import { unprotectedFile } from '../../support/spec.ts';

// @module-tag slow: 15 s

const BASE = 'nodes: [{name: cp1, addresses: [192.0.2.1]}]\npki: {serviceAccountAlgorithm: ECDSA-P256}';
const CERTIFICATE = 'nodes/cp1/etc/kubernetes/pki/apiserver.crt';
const SCHEDULER = 'nodes/cp1/etc/kubernetes/manifests/kube-scheduler.yaml';
const BAD_FLAG = 'scheduler: {extraArgs: {kube-api-burst: many}}';

const INDEX = 'nodes/.rendered.json';

/** Makes all certificates due for renewal. */
const DUE = ['--renew-before', '8759h59m59.999s'];

/** A cluster directory in a directory that can also contain `common/`. */
function cluster(spec = '') {
  const dir = join(emptyDir(), 'prod');
  const write = (path: string, text: string) => {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), text);
  };
  const edit = (more: string) => write('cluster.yaml', unprotectedFile(`${BASE}\n${more}`));
  const read = (path: string) => readFileSync(join(dir, path), 'utf8');
  const run = (status: number, ...words: readonly string[]) => {
    const ran = bootstrap(dir, ...words);
    expect(ran.status, `${words.join(' ')}\n${ran.stdout}${ran.stderr}`).toBe(status);
    return ran.stderr;
  };
  /** Runs a command that must renew the certificates in `nodes/`. */
  const renews = (status: number, ...words: readonly string[]) => {
    const before = read(CERTIFICATE);
    const stderr = run(status, ...words);
    expect(read(CERTIFICATE)).not.toBe(before);
    expect(read(CERTIFICATE)).toBe(read('pki/nodes/cp1/apiserver.crt'));
    return stderr;
  };
  edit(spec);
  run(0, 'init');
  return { dir, write, edit, read, run, renews };
}

describe('problems that do not affect certificates', () => {
  test.each([
    ['a template of another program', '../common/templates/invoice.hbs', 'Dear {{customer}}'],
    ['a common template that cannot be parsed', '../common/templates/manifests/etcd.yaml.hbs', '{{#if'],
    ['a common template that cannot be filled', '../common/templates/kubeconfig.yaml.hbs', 'a: {{yaml b}}\n'],
    ['a bundle that is not complete', 'images.tar', 'SHA256SUMS'],
    ['an addon that is not an object', 'addons/web.yaml', '- 1\n'],
  ])('certificates are renewed despite %s', (_, path, text) => {
    const { write, edit, read, run, renews } = cluster();
    const manifest = read(SCHEDULER);
    edit('bundle: {file: images.tar}');
    write(path, text);
    run(0, 'certs', 'check');
    expect(renews(0, 'certs', 'renew')).toContain(path);
    // the files of the nodes need these templates, so the edit cannot be rendered
    const status = path.endsWith('.yaml.hbs') ? 65 : 0;
    expect(renews(status, 'render', ...DUE)).toContain(path);
    expect(run(status, 'render')).toContain(path);
    expect(read(SCHEDULER)).toBe(manifest);
    expect(run(path.endsWith('.tar') ? 64 : 65, 'config', 'validate')).toContain(path);
  });

  test('certificates are renewed despite an invalid setting that an earlier version accepted and rendered', async () => {
    const { dir, write, edit, read, run, renews } = cluster('scheduler: {extraArgs: {kube-api-burst: 77}}');
    const earlier = read(SCHEDULER).replace('burst=77', 'burst=many').replace('periodSeconds: 2', 'periodSeconds: 9');
    write(SCHEDULER, earlier);
    edit(BAD_FLAG);
    const { input } = await loadUnchecked(workspaceFor({ dir }), {});
    write(INDEX, JSON.stringify({ ...JSON.parse(read(INDEX)), 'input:': input }));
    expect(run(0, 'certs', 'check')).toMatch(/^warning: .*kube-api-burst/);
    expect(run(0, 'render')).toContain('only certificates and keys are updated');
    expect(renews(0, 'render', ...DUE)).toContain('kube-api-burst');
    renews(0, 'certs', 'renew');
    expect(read(SCHEDULER)).toBe(earlier);
    for (const words of [
      ['config', 'validate'],
      ['apply', '--yes'],
    ])
      run(65, ...words);
  });

  test.each([
    'files: [{path: /etc/motd, source: missing.txt}]',
    'patches: [{target: etcd, type: json, patch: [{op: remove, path: /nothing}]}]',
    'staticPods: [{manifest: {apiVersion: v1, kind: Pod}}]',
    'networking: {podSubnet: 10.96.0.0/16}',
    'scheduler: {extraEnvs: 7}',
  ])('certificates are renewed despite an error in %s', (spec) => {
    const { edit, read, run, renews } = cluster();
    const manifest = read(SCHEDULER);
    edit(spec);
    run(0, 'certs', 'check');
    expect(renews(0, 'certs', 'renew')).toMatch(/^warning: /);
    expect(read(SCHEDULER)).toBe(manifest);
    run(65, 'config', 'validate');
  });
});

test('a renewal names only the ways of delivery that work', async () => {
  const { dir, edit, run } = cluster();
  const identity = await generateIdentity();
  const renew = () => bootstrapWith({ BOOTSTRAP_AGE_IDENTITY: identity }, dir, 'certs', 'renew').stdout;
  edit(BAD_FLAG);
  expect(renew()).toMatch(/Over SSH: bootstrap certs renew --apply\n.*your own tools/);
  edit('');
  run(0, 'render');
  const encrypt = ['pki', 'encrypt', '--recipient', await identityToRecipient(identity)];
  expect(bootstrapWith({ BOOTSTRAP_AGE_IDENTITY: identity }, dir, ...encrypt)).toMatchObject({ status: 0 });
  expect(renew()).toMatch(/Over SSH: bootstrap apply\n.*with a script.*#encrypted-keys\n$/);
});

describe('render', () => {
  test('keeps an error that was rendered, but rejects any edit beside it', async () => {
    const { dir, write, edit, read, run } = cluster(
      'scheduler: {extraArgs: {kube-api-burst: 77}}\nkubelet: {config: {maxPods: 60}}',
    );
    const accepted = `${BAD_FLAG}\nkubelet: {config: {maxPods: 60}}`;
    edit(accepted);
    write(SCHEDULER, read(SCHEDULER).replace('burst=77', 'burst=many'));
    const { input } = await loadUnchecked(workspaceFor({ dir }), {});
    write(INDEX, JSON.stringify({ ...JSON.parse(read(INDEX)), 'input:': input }));
    expect(run(0, 'render')).toContain('kube-api-burst');
    for (const edited of [
      BAD_FLAG,
      accepted.replace('60', '50'),
      `${accepted}\nfiles: [{path: /etc/motd, source: no.txt}]`,
    ]) {
      edit(edited);
      run(65, 'render');
      // a renewal does not turn an edit into accepted input
      run(0, 'certs', 'renew');
      run(65, 'render');
    }
    edit(accepted);
    run(0, 'render');
  });

  test('rejects a new invalid setting, but first renews the certificates that are due', () => {
    const { dir, edit, read, run, renews } = cluster();
    edit(BAD_FLAG);
    const before = snapshot(dir);
    run(65, 'render');
    expect(snapshot(dir)).toEqual(before);
    expect(renews(65, 'render', ...DUE)).toContain('kube-api-burst');
    expect(read(SCHEDULER)).not.toContain('kube-api-burst');
  });

  test('succeeds in a checkout without nodes/ despite a broken common template', () => {
    const { dir, write, run } = cluster();
    rmSync(join(dir, 'nodes'), { recursive: true });
    write('../common/templates/manifests/etcd.yaml.hbs', '{{#if');
    expect(run(0, 'render')).toContain('only certificates and keys are updated');
  });

  test('succeeds in a checkout without nodes/ if it has renewed certificates despite an invalid setting', () => {
    const { dir, edit, read, run } = cluster();
    rmSync(join(dir, 'nodes'), { recursive: true });
    edit(BAD_FLAG);
    const before = read('pki/admin.crt');
    run(65, 'render');
    run(0, 'render', ...DUE);
    expect(read('pki/admin.crt')).not.toBe(before);
  });
});

test.each([
  ['a misspelled field', 'apiServer: {certSAN: [api.example.com]}'],
  ['a missing profile', 'profiles: [house]'],
  ['a new service subnet that is too small', 'networking: {serviceSubnet: 10.1.0.0/30}'],
])('no certificate is renewed with %s, which could change its names', (_, spec) => {
  const { dir, edit, run } = cluster();
  edit(spec);
  const before = snapshot(dir);
  run(65, 'certs', 'renew');
  run(65, 'render', ...DUE);
  expect(snapshot(dir)).toEqual(before);
});
