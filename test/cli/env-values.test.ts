import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { bootstrap, bootstrapWith, emptyDir } from '../support/cli.ts';
import { newFile } from '../support/spec.ts';
import { programs } from '../support/transport-fixtures.ts';

const SPEC = (password: string) =>
  newFile(`nodes: [{name: cp1, addresses: [192.0.2.1], transport: ssh}]
apiServer:
  extraEnvs:
    - {name: PROXY_PASSWORD, value: ${password}}
patches:
  - target: kube-scheduler
    type: json
    patch: [{op: add, path: /spec/containers/0/env, value: [{name: PATCHED, value: ${password}}]}]
staticPods:
  - manifest:
      apiVersion: v1
      kind: Pod
      metadata: {name: mine}
      spec:
        containers: [{name: a, image: a, env: [{name: MY_PASSWORD, value: ${password}}]}]
`);

test('no command prints the values of environment variables', () => {
  const dir = emptyDir();
  writeFileSync(join(dir, 'cluster.yaml'), SPEC('hunter2-old'));
  expect(bootstrap(dir, 'init').status).toBe(0);
  writeFileSync(join(dir, 'cluster.yaml'), SPEC('hunter2-new'));
  const commands = [
    ['render', '--dry-run'],
    ['config', 'show'],
    ['config', 'show', '-o', 'json'],
    ['explain', 'spec.apiServer.extraEnvs'],
    ['explain', 'spec.staticPods', '-o', 'json'],
    ['pods', 'show', 'mine'],
    ['pods', 'show', 'mine', '-o', 'json'],
    ['pods', 'add', 'pod.yaml', '--no-apply', '--dry-run'],
  ];
  writeFileSync(
    join(dir, 'pod.yaml'),
    'apiVersion: v1\nkind: Pod\nmetadata: {name: b}\nspec: {containers: [{name: b, image: b}]}\n',
  );
  const PATH = `${programs({ ssh: 'exit 255' })}:${process.env['PATH']}`;
  for (const words of commands) {
    const { stdout, stderr } = bootstrapWith({ PATH }, dir, ...words);
    expect(stdout, words.join(' ')).toContain('PASSWORD');
    expect(stdout + stderr, words.join(' ')).not.toContain('hunter2');
  }
  writeFileSync(join(dir, 'cluster.yaml'), SPEC('271828'));
  const { status, stderr } = bootstrap(dir, 'config', 'validate');
  expect(status).toBe(65);
  expect(stderr).toContain('spec.apiServer.extraEnvs[0].value: must be a text, not a number; write it in quotes');
  expect(stderr).not.toContain('271828');
});
