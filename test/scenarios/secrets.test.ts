import { execSync } from 'node:child_process';
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { describe, expect, test } from 'vitest';
import { newIdentity } from '../../src/pki/age/age.ts';
import { emptyDir, filesOf } from '../support/cli.ts';
import { root as program } from '../support/commands-in-text.ts';
import { seededRandom } from '../support/random.ts';
import { needTool } from '../support/tools.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../world/commands.ts';
import type { JsonMap } from '../world/json.ts';
import type { World } from '../world/world.ts';

// @module-tag slow: 70 s

const env = { BOOTSTRAP_AGE_IDENTITY: (await newIdentity()).secret.reveal() };
const random = seededRandom();
const pick = <T>(items: readonly T[] | string) => items[Math.floor(random() * items.length)] as T;
const word = (alphabet: string, length: number) => Array.from({ length }, () => pick<string>(alphabet)).join('');

/** The part of each secret that no quoting changes. */
const marks: string[] = [];
function newSecret(): string {
  const mark = `${word('abcdefghijklmnopqrstuvwxyz', 6)}${word('0123456789', 2)}${word('ABCDEFGHKLMNPQRSTUVWXYZ', 5)}`;
  marks.push(mark);
  return `${pick(['', 'p@', "it's ", 'a: ', '$%'])}${mark}${pick(['', '"x', '\\n', ' #1', `/${word('abc123', 90)}`])}`;
}

const HOLDERS = ['dsn', 'dbPassword', 'tokens.ci'];
const POD = (name: string, argument: string) =>
  `apiVersion: v1\nkind: Pod\nmetadata: {name: ${name}}\nspec:\n  containers:\n    - name: main\n      image: nginx:1.28\n      args:\n        - ${argument}\n`;

/** Writes a cluster with new secrets of every kind. Without `usesValues`, the same files lack them. */
function writeCluster(world: World, usesValues: boolean): void {
  const insert = (text: string) => (usesValues ? text.replace('NAME', `values.${pick(HOLDERS)}`) : 'public');
  const files = {
    'profiles/team.yaml': 'apiVersion: bootstrap/v1alpha1\nkind: Profile\nspec: {}\n',
    'profiles/team/values.schema.json': '{"properties": {"dsn": {"type": "string", "writeOnly": true}}}',
    'templates/files/a.yaml.hbs': `db: ${insert('{{yaml NAME}}')}\n`,
    'templates/files/b.hbs': `${insert('{{text NAME}}')}\n`,
    'templates/pods/web.yaml.hbs': POD('web', insert('{{flag "upstream" NAME}}')),
    'templates/patches/scheduler.yaml.hbs': `metadata:\n  annotations:\n    note: ${insert('{{yaml NAME}}')}\n`,
    'files/marked': `${newSecret()}\n`,
    'files/encrypted': `${newSecret()}\n`,
    'files/agent.yaml': POD('agent', JSON.stringify(`--upstream=${newSecret()}`)),
  };
  for (const [path, text] of Object.entries(files)) {
    mkdirSync(dirname(join(world.dir, path)), { recursive: true });
    writeFileSync(join(world.dir, path), text);
  }

  const secretFiles = [
    { path: '/etc/marked', source: 'files/marked', sensitive: true },
    { path: '/etc/encrypted', source: 'files/encrypted', mode: '0644' },
  ];
  const spec: JsonMap = {
    profiles: ['team'],
    values: { dsn: newSecret(), dbPassword: newSecret(), tokens: { ci: newSecret() } },
    files: [
      { path: '/etc/a.yaml', source: 'files/a.yaml.hbs' },
      { path: '/etc/b', source: 'files/b.hbs', mode: '0644' },
      ...(usesValues ? secretFiles : [{ path: '/etc/encrypted', content: 'public' }]),
    ],
    staticPods: [{ source: 'pods/web.yaml.hbs' }, ...(usesValues ? [{ source: 'files/agent.yaml' }] : [])],
    patches: [{ target: 'kube-scheduler', source: 'patches/scheduler.yaml.hbs' }],
  };
  world.clusterFile(spec);
  // the marked file is secret without encryption, which replaces its encrypted version of the first step
  if (usesValues) rmSync(join(world.dir, 'files/marked.age'), { force: true });
  run(world.dir, ['pki', 'encrypt', 'files/encrypted', 'files/agent.yaml', ...(usesValues ? [] : ['files/marked'])], {
    env,
    status: 0,
  });
}

const BEFORE_APPLY = [
  ...[
    'config show',
    'config validate',
    'config migrate --dry-run',
    'explain spec',
    'explain spec.values',
    'explain spec.values.dsn',
    'explain spec.files',
  ],
  ...['render --dry-run', 'init --dry-run', 'plan', 'plan --base HEAD', 'plan --kubeconfig admin.conf', 'status'],
  ...['user-data --dry-run', 'certs renew --dry-run', 'upgrade --to v1.37.4 --dry-run', 'pods stop web --dry-run'],
];
const AFTER_APPLY = [
  ...['rollback --dry-run', 'history', 'preflight', 'audit --live', 'export kubeadm', 'recover --dry-run'],
  ...['pods list', 'pods show web', 'pods show agent', 'pods remove web --dry-run', 'pods start web --dry-run'],
  ...['nodes list', 'nodes add w1=127.0.0.1 --role worker --no-apply --dry-run', 'nodes remove cp1 --dry-run'],
  ...['nodes replace cp1 --dry-run', 'nodes drain cp1', 'nodes uncordon cp1', 'nodes reboot cp1 --dry-run'],
  ...[
    'nodes update --dry-run',
    'reset --all --dry-run',
    'images list',
    'token list',
    'certs list --live',
    'certs check',
  ],
  ...[
    'certs rotate-ca --status',
    'certs rotate-sa-key --status',
    'certs csr',
    'encryption status',
    'encryption rotate',
  ],
  ...['etcd members', 'etcd alarms', 'etcd snapshots', 'profiles list', 'profiles show team', 'templates list'],
  ...['templates show files/b', 'render', 'pki rekey'],
];

/** These deliver a secret, or print nothing that depends on the settings. */
const OTHERS = [
  ...[
    'token create',
    'kubeconfig',
    'pki credential',
    'certs export',
    'certs schedule',
    'pods logs',
    'serve',
    'etcd open',
  ],
  ...[
    'images collect',
    'images mirror',
    'images pin',
    'images login',
    'bundle create',
    'token delete',
    'certs import',
    'pki decrypt',
  ],
  ...[
    'etcd defrag',
    'etcd snapshot',
    'etcd login',
    'etcd prune',
    'etcd restore',
    'pods add',
    'config schema',
    'completion',
    'version',
  ],
];

test('every command is run here, or listed as an exception', () => {
  const names = program.commands.flatMap((each) =>
    each.commands.length ? each.commands.map((inner) => `${each.name()} ${inner.name()}`) : each.name(),
  );
  const known = [...BEFORE_APPLY, ...AFTER_APPLY, ...OTHERS, 'apply', 'support', 'pki encrypt', 'help', '__complete'];
  expect(names.filter((name) => !known.some((command) => `${command} `.startsWith(`${name} `)))).toEqual([]);
});

describe.runIf(needTool('etcd') && needTool('sshd'))('random secrets', { timeout: TIMEOUT_MS * 3 }, () => {
  const given = sharedWorld(1);
  const sh = (command: string) => String(execSync(command, { cwd: given().dir, stdio: 'pipe' }));
  const COMMIT = 'git add -A && git -c user.name=a -c user.email=a@example.com commit -qm edit';
  const leaksIn = (where: string, text: string) =>
    text.split('\n').flatMap((line) => (marks.some((mark) => line.includes(mark)) ? `${where}: ${line}` : []));

  function leaksOf(command: string, formats = ['--verbose', '--output=json']): readonly string[] {
    return formats.flatMap((format) => {
      const { stdout, stderr } = run(given().dir, [...command.split(' '), format], { env });
      expect.soft(stderr, command).not.toMatch(/unknown (option|command)/);
      return leaksIn(`${command} ${format}`, stdout + stderr);
    });
  }

  function leaksInFiles(): readonly string[] {
    const { dir } = given();
    const bundle = join(emptyDir(), 'support.tar.gz');
    run(dir, ['support', '--out', bundle], { env, status: 0 });
    sh('git add -A');
    // the user has written the values there
    const staged = sh('git ls-files')
      .split('\n')
      .filter((path) => path && path !== 'cluster.yaml');
    const logs = filesOf(dir).filter((path) => path.startsWith('logs/'));
    return [
      ...leaksIn('support', String(gunzipSync(readFileSync(bundle)))),
      ...[...staged, ...logs].flatMap((path) => leaksIn(path, readFileSync(join(dir, path), 'utf8'))),
    ];
  }

  test('have an encrypted directory', () => {
    sh('git init -q');
    run(given().dir, ['pki', 'encrypt'], { env, status: 0 });
    sh(COMMIT);
  });

  test.for<[string, boolean, string]>([
    ['in a new cluster', true, '--verbose'],
    ['when they change', true, '--output=json'],
    ['when they are removed', false, '--verbose'],
  ])('reach the node, but no output, log or commit: %s', ([, usesValues, format]) => {
    const world = given();
    writeCluster(world, usesValues);
    const leaks = BEFORE_APPLY.flatMap((command) => leaksOf(command));
    const { stdout, stderr } = run(world.dir, ['apply', '--yes', format], { env, status: 0 });
    leaks.push(
      ...leaksIn('apply', stdout + stderr),
      ...AFTER_APPLY.flatMap((command) => leaksOf(command)),
      ...leaksInFiles(),
    );
    expect(leaks).toEqual([]);

    for (const path of ['/etc/a.yaml', '/etc/b', '/etc/encrypted', '/etc/kubernetes/manifests/kube-scheduler.yaml'])
      expect(leaksIn(path, world.node('cp1').read(path) ?? '').length > 0, path).toBe(usesValues);
    sh(COMMIT);
  });

  test('are not quoted in errors', () => {
    writeCluster(given(), true);
    writeFileSync(
      join(given().dir, 'templates/pods/web.yaml.hbs'),
      `${POD('web', 'a')}  restartPolicy: {{yaml values.dsn}}\n`,
    );
    for (const command of ['config validate', 'render', 'apply --yes', 'plan --base HEAD']) {
      expect(run(given().dir, command.split(' '), { env, status: 65 }).stderr).toContain('restartPolicy');
      expect(leaksOf(command)).toEqual([]);
    }
  });

  test('leave the mode of an installed file as it is, also in a checkout without nodes/', () => {
    const world = given();
    const modes = () => sh(`cd ${world.node('cp1').root}/etc && stat -c %a old new`);
    const file = (name: string, content: string) => ({ path: `/etc/${name}`, content });
    world.clusterFile({ files: [file('old', 'public')] });
    run(world.dir, ['apply', '--yes'], { env, status: 0 });

    const password = 'Kq7vTzWm41xRb';
    world.clusterFile({ values: { password }, files: [file('old', password), file('new', password)] });
    sh('rm -r nodes');
    run(world.dir, ['apply', '--yes'], { env, status: 0 });
    expect(modes()).toBe('644\n600\n');
    run(world.dir, ['plan'], { env, status: 0 });
  });
});
