import { spawnSync } from 'node:child_process';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { readYaml } from '../../../src/config/read/read-yaml.ts';
import type { MapTree } from '../../../src/config/tree.ts';
import { compileTemplate } from '../../../src/render/template/compile.ts';
import { fillTemplate } from '../../../src/render/template/fill.ts';
import { templateKindOf } from '../../../src/render/template/template.ts';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';
import { emptyDir } from '../../support/cli.ts';
import { clusterOf, specOf } from '../../support/render-fixtures.ts';
import { needTool, withSbin } from '../../support/tools.ts';

const CLUSTER = clusterOf(specOf(1));
const [UNIT, YAML, HAPROXY] = ['kubelet/a.conf', 'a.yaml', 'haproxy.cfg'];

/** The result, or the errors after "rejected:". @param x the YAML of `values.x` */
function fill(name: string, text: string, x: string): string {
  const spec = readYaml({ file: 'cluster.yaml', text: `values:\n  x: ${x}` }).documents[0] as MapTree;
  const about = { name, file: 'rejected', kind: templateKindOf(name), builtin: false, isStrict: true };
  try {
    return fillTemplate(
      { ...about, ...compileTemplate(about.file, text, about.kind) },
      {},
      { cluster: { ...CLUSTER, spec } },
    ).text;
  } catch (error) {
    if (!(error instanceof BootstrapError) || error.code !== 'cluster-file') throw error;
    return error.diagnostics.map(describeDiagnostic).join('\n');
  }
}

const X = '{{word values.x}}';

test.each([
  [UNIT, `MemoryMax=${X}`, '80%', 'MemoryMax=80%'],
  [UNIT, `After=${X}`, '[a.service, b.service]', 'After=a.service b.service'],
  [UNIT, `Environment=NO_PROXY=${X}`, '[a, b]', 'Environment=NO_PROXY=a,b'],
  [UNIT, `ExecStart=/a \\\n# it's\n  ${X}`, '$b', `ExecStart=/a \\\n# it's\n  "$$b"`],
  [UNIT, `After=${X}`, 'my\\x2ddisk.mount', 'After=my\\x2ddisk.mount'],
  [YAML, 'a: [--a, {{flag "v" values.x}}]', 'b', 'a: [--a, "--v=b"]'],
  [YAML, '{a: {{yaml "x-" values.x}}, c: d}', 'b', '{a: "x-b", c: d}'],
  [HAPROXY, `bind ${X}:8404`, '192.0.2.1', 'bind 192.0.2.1:8404'],
  [HAPROXY, `bind ${X}`, '":8404"', 'bind :8404'],
  ['Corefile', `forward . ${X}`, '[192.0.2.1, "192.0.2.2:53"]', 'forward . 192.0.2.1 192.0.2.2:53'],
  [
    YAML,
    '{{#each values.x}}\n{{#each ../values.x}}\n- {{yaml .. "/" this "/" ../../clusterName}}\n{{/each}}\n{{/each}}',
    '[a]',
    '- "a/a/kubernetes"\n',
  ],
])('in %s, %j inserts %s', (name, text, x, expected) => {
  expect(fill(name, text, x)).toBe(expected);
});

test.each([
  [UNIT, X, 'User=root', 'would choose the setting'],
  [UNIT, `After=${X}`, '[]', 'is empty'],
  [UNIT, `Description=%${X}`, 'H', 'specifier'],
  [UNIT, `ExecStart=/bin/sh -c "echo ${X}"`, 'a; b', 'a shell could run'],
  [UNIT, `UMask=${X}`, '0022', 'write the value in quotes'],
  [HAPROXY, X, '[backend, a]', 'keyword'],
  ['Corefile', `forward . ${X}:53`, '[a, b]', 'is a list'],
  [YAML, 'a: [--v={{values.x}}]', 'b', 'write {{yaml values.x}}'],
  [YAML, '- a: |\n    echo - {{yaml values.x}}', 'b', 'environment variable'],
  [YAML, '- a: |\n    b\n  c: d{{yaml values.x}}', 'b', '{{yaml "text" values.x}}'],
  [YAML, 'a: |\n  {{yaml values.x}}', 'b', 'inside a longer text'],
  [YAML, "a: 'b\n  c: {{yaml values.x}}\n  d'", 'e', 'inside a longer text'],
])('in %s, %j rejects %s', (name, text, x, expected) => {
  expect(fill(name, text, x)).toContain(expected);
});

test.each([
  ['{{values.x}}', '6'],
  ['{{flag "--v" values.x}}', '"--v=6"'],
])('the error for %s has its line, and a form that works', (wrong, expected) => {
  const [, advice] = /^rejected:2:.*?write (?:- )?(\{\{.*?\}\})/.exec(fill(YAML, `a:\n- ${wrong}\n`, '6')) ?? [];
  expect(fill(YAML, `- ${advice}`, '6')).toBe(`- ${expected}`);
});

test('each tag of Helm gets an error', () => {
  const errors = fill(YAML, '{{- range .Values.x }}\n- {{ . }}\n{{ end }}\n', '[]');
  expect(errors.match(/this is the syntax of Helm/g)).toHaveLength(3);
});

test.each([
  ['4000 tags', '- {{yaml values.x}}\n'.repeat(4001)],
  ['64 nested blocks', '{{#if values.x}}\n'.repeat(65)],
  ['500 blanks', '\n'.repeat(501)],
  ['1 MiB', '{{#each values.x}}\n- {{yaml ../values.x}}\n{{/each}}'],
  ['200000 evaluated', '{{#each values.x}}\n{{#each ../values.x}}\n{{/each}}\n{{/each}}'],
])('a template is rejected beyond the limit of %s', (limit, text) => {
  expect(fill(YAML, text, `[${Array(500).fill('item')}]`)).toContain(`limit of ${limit}`);
});

/** Random values that a line accepts, with the result. */
async function sampleAccepted(name: string, line: string) {
  const special = fc.constantFrom(...' \t\n"\'\\%$#;{}*?&=,:@[]~!é', '%H', '$$', '\\n', '\nUser=a');
  const unit = fc.oneof(special, fc.constantFrom(...'ab1-_'));
  const values = await fc.sample(fc.string({ unit, minLength: 1, maxLength: 6 }), { numRuns: 100 });
  const accepted = values
    .map((value) => ({ value, text: fill(name, line, JSON.stringify(value)) }))
    .filter(({ text }) => !text.startsWith('rejected:'));
  expect(accepted.length).toBeGreaterThan(10);
  return accepted;
}

/** systemd shows the words of a command as for a shell, and replaces `$$` only when it runs the command. */
const readArgument = (shown: string): string =>
  (shown.startsWith('"')
    ? JSON.parse(shown.replace(/\\(.)/g, (all, char) => ('$`'.includes(char) ? char : all)))
    : shown
  ).replace(/\$(\$?)/g, '$1');

test.runIf(needTool('systemd-analyze')).each([
  [`Environment=A=${X}`, 'Environment: A='],
  [`Environment="A=${X}"`, 'Environment: A='],
  ['Environment={{word "A=" values.x}}', 'Environment: A='],
  [`WorkingDirectory=/${X}`, 'WorkingDirectory: /'],
  ['ReadWritePaths={{word "/" values.x}}', 'ReadWritePaths: /'],
  [`[Unit]\nDescription=${X}`, 'Description: '],
  [`ExecStartPre=/bin/echo ${X}`, ''],
  [`ExecStartPre=/bin/echo --a=${X}`, '--a='],
])('systemd reads each value unchanged that %j accepts', async (line, prefix) => {
  const [dir, samples] = [emptyDir(), await sampleAccepted(UNIT, line)];
  const paths = samples.map(({ text }, i) => {
    writeFileSync(
      join(dir, `u${i}.service`),
      `[Unit]\nDefaultDependencies=no\n[Service]\nExecStart=/bin/true\n${text}\n`,
    );
    return join(dir, `u${i}.service`);
  });
  const env = { ...process.env, SYSTEMD_LOG_LEVEL: 'debug' };
  const { stdout } = spawnSync('systemd-analyze', ['verify', '--man=no', ...paths], {
    env,
    encoding: 'utf8',
    maxBuffer: 1 << 26,
  });
  const units = stdout.split(/Unit u\d+\.service:\n/).slice(1);
  for (const [i, { value }] of samples.entries()) {
    const argument = /Command Line: \/bin\/echo (.*)/.exec(units[i] ?? '')?.[1] ?? '';
    if (line.startsWith('Exec')) expect(readArgument(argument)).toBe(prefix + value);
    else expect(units[i]).toContain(`\t${prefix}${value}\n\t`);
  }
});

test.runIf(needTool('haproxy'))('HAProxy accepts a file with all accepted values', async () => {
  // these keywords reject a second argument
  const sections = (await sampleAccepted(HAPROXY, `  monitor-uri /${X}\n  http-request set-header A ${X}`)).map(
    ({ value, text }, i) => {
      expect(text).toContain(`/${value}\n`);
      return `frontend f${i}\n  bind 127.0.0.1:${9000 + i}\n${text}\n`;
    },
  );
  const path = join(emptyDir(), HAPROXY);
  writeFileSync(path, `defaults\n  mode http\n  timeout client 1s\n${sections.join('')}`);
  expect(spawnSync('haproxy', ['-c', '-f', path], { encoding: 'utf8', env: withSbin() })).toMatchObject({
    status: 0,
    stderr: '',
  });
});
