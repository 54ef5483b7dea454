import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { beforeEach, expect, test } from 'vitest';
import { bootstrap, emptyDir } from '../support/cli.ts';
import { newFile } from '../support/spec.ts';

const SCHEDULER = 'manifests/kube-scheduler.yaml.hbs';

let dir = '';
const run = (...args: readonly string[]) => bootstrap(dir, ...args);
const read = (path: string) => readFileSync(join(dir, 'nodes/cp1', path), 'utf8');

function write(path: string, text: string): void {
  mkdirSync(dirname(join(dir, path)), { recursive: true });
  writeFileSync(join(dir, path), text);
}

beforeEach(() => {
  dir = join(emptyDir(), 'eu');
  const spec = 'values: {owner: Platform Team}\nfiles: [{path: /etc/motd, source: files/motd.hbs}]';
  write('profiles/team.yaml', newFile(spec).replace('kind: Cluster', 'kind: Profile'));
  write('profiles/team/templates/files/motd.hbs', '{{> owner}}\n');
  write('profiles/team/templates/partials/owner.hbs', 'Managed by {{text values.owner}}\n');
  write('cluster.yaml', newFile('profiles: [team]\nnodes: [{name: cp1, addresses: [192.0.2.11]}]'));
});

test('the partials of a profile work in files and manifests, and the cluster can replace them', () => {
  const copy = run('templates', 'show', SCHEDULER).stdout;
  write(`templates/${SCHEDULER}`, copy.replace('    - --leader-elect=true\n', '$&    {{> flags level=4}}\n'));
  write('profiles/team/templates/partials/flags.hbs', '- {{flag "v" level}}\n');
  const { status, stderr } = run('init');
  expect(status).toBe(0);
  expect(stderr).not.toMatch(/\.hbs|is not used/);
  expect(read('etc/motd')).toBe('Managed by Platform Team\n');
  expect(read('etc/kubernetes/manifests/kube-scheduler.yaml')).toContain('- --v=4\n');

  write('templates/partials/owner.hbs', 'Ask {{text values.owner}}\n');
  expect(run('render')).toMatchObject({ status: 0, stderr: '' });
  expect(read('etc/motd')).toBe('Ask Platform Team\n');
});

test('a partial cannot be a link to a file outside of the cluster directory', () => {
  write('../hush', 'hush');
  mkdirSync(join(dir, 'templates/partials'), { recursive: true });
  symlinkSync(join(dir, '../hush'), join(dir, 'templates/partials/owner.hbs'));
  expect(run('config', 'validate')).toMatchObject({ status: 65, stderr: expect.stringContaining('is outside of') });
});

test.each([
  ['{{#each nodes}}{{word name}}{{/each}}', 'cp1'],
  ['{{~text values.owner}}', 'Platform Team'],
])('%s is also filled outside of the template folders', (text, expected) => {
  write('files/motd.hbs', text);
  run('init');
  expect(read('etc/motd')).toBe(expected);
});

const JOINED =
  /motd\.hbs:\d+:\d+: .*joined with the next line, because \S*partials\/owner\.hbs does not end with a newline/;
const flat = (text: string) => text.replace(/\s+/g, ' ');

test.each([
  ['{{> owner}}\nb\n', undefined],
  ['{{#each values.two}}\n  {{> owner}}\n{{/each}}\n', undefined],
  ['{{> owner}}\n', 'a'],
  ['{{> owner}}\n\nb\n', 'a\nb\n'],
  ['{{> owner~}}\nb\n', 'ab\n'],
  ['b {{> owner}} c\nb {{> owner}}\nc\n', 'b a c\nb a\nc\n'],
])(
  'a partial without a final newline keeps its bytes in %j, unless it would join lines by accident',
  (template, result) => {
    write(
      'cluster.yaml',
      newFile('profiles: [team]\nnodes: [{name: cp1, addresses: [192.0.2.11]}]\nvalues: {two: [1, 2]}'),
    );
    write('profiles/team/templates/files/motd.hbs', template);
    write('profiles/team/templates/partials/owner.hbs', 'a');
    const { status, stderr } = run('init');
    expect([status, JOINED.test(flat(stderr))], stderr).toEqual(result ? [0, false] : [65, true]);
    if (result) expect(read('etc/motd')).toBe(result);
  },
);

test.each(['- --v=4', '- "--v=4"'])('a manifest names the partial %s, which lacks its final newline', (partial) => {
  const copy = run('templates', 'show', SCHEDULER).stdout;
  write(`templates/${SCHEDULER}`, copy.replace('    - --leader-elect=true\n', '    {{> flags}}\n$&'));
  write('templates/partials/flags.hbs', partial);
  expect(flat(run('init').stderr)).toContain('templates/partials/flags.hbs does not end with a newline');
});
