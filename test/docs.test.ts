import { existsSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Command } from 'commander';
import { describe, expect, test } from 'vitest';
import { problemOf, problemsIn, problemsInPage, root, wordsOf } from './support/commands-in-text.ts';
import { problemsOfExample, yamlExamplesOf } from './support/examples.ts';
import { below, PAGES, ROOT, read } from './support/manual.ts';

describe('commands', () => {
  test('in the documentation exist, with their options', () => {
    expect(PAGES.flatMap((page) => problemsInPage(page, read(page)))).toEqual([]);
  });

  test('in the documentation run the version of zx that is tested', () => {
    const used = PAGES.flatMap((page) => read(page).match(/\bnpx .*?zx[^\s`]*/g) ?? []);
    expect(new Set(used)).toEqual(new Set([`npx zx@${JSON.parse(read('package.json')).devDependencies.zx}`]));
  });

  test('in the examples of the help exist', () => {
    const all = (command: Command): readonly Command[] => [command, ...command.commands.flatMap(all)];
    const problems = all(root).flatMap((command) => {
      let help = '';
      command.configureOutput({ writeOut: (text) => (help += text) }).outputHelp();
      return problemsIn(command.name(), help.replaceAll('\\\n', ' '), /(?:\$ |\| )bootstrap (.*)/g, true);
    });
    expect(problems).toEqual([]);
  });

  /** The code without comments. Inserted values are unknown here. */
  const sources = below('src', '.ts')
    .filter((path) => !/generated|^src\/build/.test(path))
    .map((path) => {
      const code = read(path).replaceAll(/^\s*(?:\/?\*|\/\/).*/gm, '');
      const inline = code.replaceAll(/\$\{(suggest(?:Line)?\('[^']*'\))\}/g, '$1');
      return { path, code, text: inline.replaceAll(/\$\{[^{}`]*\}|\$1/g, ' … ') };
    });

  test('in messages exist', () => {
    const SUGGESTED = /\bsuggest(?:Line)?\(\s*['`]bootstrap ([^'`\n$\\]+)['`]/g;
    expect(sources.flatMap(({ text }) => text.match(SUGGESTED) ?? []).length).toBeGreaterThan(400);
    expect(sources.flatMap(({ path, text }) => problemsIn(path, text, SUGGESTED, false))).toEqual([]);
  });

  test('in messages are suggestions, so that the printer adds the options that select the cluster', () => {
    const isHelp = (path: string) =>
      /cli\/(?:definitions|help|shared-options|entry)|editor-schema|node-script/.test(path);
    const QUOTED = /(?:\\`|'[^'\n]*`)bootstrap [a-z].*/g;
    const found = sources.flatMap(({ path, code }) => (isHelp(path) ? [] : (code.match(QUOTED) ?? [])));
    expect(found.filter((line) => line.startsWith('\\`') || !/suggest|\$\{/.test(line))).toEqual([]);
  });

  test('in the scripts for nodes and in profiles exist', () => {
    const problems = [...below('templates', '.sh'), ...below('profiles', '.yaml')].flatMap((path) =>
      problemsIn(path, read(path), /`bootstrap ([^`\n$\\]+)\\?`/g, false),
    );
    expect(problems).toEqual([]);
  });

  const PODS = ['pods add', 'pods remove', 'pods stop', 'pods start'];
  const FILE_CHANGES = ['upgrade', 'nodes add', 'nodes remove', 'nodes replace', ...PODS];
  const APPLYING = ['apply', 'init', 'recover', ...FILE_CHANGES];
  const ROTATIONS = ['certs rotate-ca', 'certs rotate-sa-key'];
  const ROLLOUTS = [...APPLYING, ...ROTATIONS, 'rollback', 'certs renew', 'encryption rotate', 'export kubeadm'];
  const MAINTENANCE = ['nodes drain', 'nodes reboot', 'nodes update'];

  /** The commands that can print the messages of a file. The first match applies; none for flags of other programs. */
  const PRINTED_BY: readonly (readonly [file: RegExp, commands: readonly string[]])[] = [
    [
      /cli\/(?:definitions|shared-options|habits|program|ignored-options)|kubernetes\/|render\/|config\/field-changes/,
      [],
    ],
    [/from-kubeadm|(?:commands|workflows)\/init|read-kubeadm|pki\/import/, ['init']],
    // flags of the kubelet
    [/rules\/upgrade-notes/, []],
    // a flag of kubelogin
    [/sections\/access/, []],
    [/merge-kubeconfig/, ['kubeconfig']],
    [/commands\/images/, ['images login']],
    [/commands\/script|workflows\/review/, ['plan']],
    [/complete-files/, ['render']],
    [/user-data/, ['user-data']],
    [/serve\//, ['serve']],
    [/static-pods\/add/, ['pods add']],
    [/change-nodes|nodes\/(?:change|replacement|replace-pool|pool\/)/, ['nodes replace']],
    [/reset\.ts/, ['reset']],
    [/check-snapshot/, ['etcd restore']],
    [/recover\.ts|check-cluster-file|rules\/kubelet|backup\/directory|stored-directory/, ['recover']],
    [/rotation\/(?:prepare|restarts-ahead|bypasses)/, ['certs rotate-ca']],
    [/rotation\/(?:findings|manual)|certs\/(?:rotate|next-phase)/, ROTATIONS],
    // the second one names `bootstrap apply` before its options
    [/prepare\/commit|rules\/(?:network|api-endpoint)/, ['apply']],
    [/change-cluster-file|change-file/, FILE_CHANGES],
    [/rollout\/drain/, [...APPLYING, ...MAINTENANCE]],
    [/smoke-test\/baseline/, [...APPLYING, 'nodes reboot', 'nodes update']],
    [/rollout\/(?:objects|addons)|workflows\/apply/, APPLYING],
    [
      /rollout-request|ssh-errors|new-machines/,
      [...ROLLOUTS, 'nodes reboot', 'nodes update', 'etcd restore', 'reset', 'preflight'],
    ],
    [/nodes\/(?:maintain|update-tests)/, ['nodes reboot', 'nodes update']],
    [/each-cluster|dir-patterns|session\/reader/, ['plan', 'status', 'certs list']],
    // every command that reads the cluster file has the same options
    [/config\/|directory\/|output\/format|watch-nodes|commands\/pki/, ['config validate']],
  ];

  /** An option that a message recommends without naming a command. */
  const ADVISED = /(?:\b(?:add|use|pass|with|or|needs|and)|[;:]) `?(--[a-z][a-z-]+)/g;

  test('have the options that their messages recommend', () => {
    const problems = sources.flatMap(({ path, text }) => {
      const own = /^src\/cli\/commands\/(.*)\.ts$/.exec(path)?.[1]?.replace('/', ' ');
      const commands = PRINTED_BY.find(([file]) => file.test(path))?.[1] ?? (own === undefined ? undefined : [own]);
      const bare = text.replaceAll(/`(?:bootstrap|kubectl|kubeadm|etcdctl|helm|git) [^`]*`|'bootstrap [^']*'/g, '');
      return [...bare.matchAll(ADVISED)].flatMap(([, option = '']) =>
        commands
          ? commands.flatMap((name) =>
              problemOf([...name.split(' '), option], false) ? `${path}: ${name} lacks ${option}` : [],
            )
          : `${path} recommends ${option}: add the file to PRINTED_BY`,
      );
    });
    expect([...new Set(problems)]).toEqual([]);
  });

  test('with a mistake are noticed', () => {
    const lines = ['plann', 'plan --fast', 'plan cp1', 'certs renw', 'status -o xml', 'init --node', 'etcd restore'];
    expect(lines.filter((line) => problemOf(wordsOf(line), true) === undefined)).toEqual([]);
  });
});

describe('YAML examples', () => {
  const examples = PAGES.flatMap((page) => yamlExamplesOf(read(page)).map((example) => ({ page, ...example })));

  test('are found in code blocks and in here-documents', () => {
    expect(examples.length).toBeGreaterThan(40);
    expect(examples.map(({ file }) => file)).toContain('static-web.yaml');
    const page = "- item\n\n  ```yml title\n  a: 1\n  ```\n\n```sh\ncat <<'END' | kubectl apply -f -\nb: 2\nEND\n```\n";
    expect(yamlExamplesOf(page)).toMatchObject([
      { line: 3, text: 'a: 1\n' },
      { line: 8, text: 'b: 2\n' },
    ]);
  });

  test.for(examples.map((example) => [example.page, example.line, example] as const))(
    'in %s, line %i, is valid',
    async ([, , example]) => expect(await problemsOfExample(example)).toEqual([]),
  );

  const POD = 'apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  containers: [{name: web, image: nginx}]\n';
  const PROFILE = 'apiVersion: bootstrap/v1beta1\nkind: Profile\n';

  test.for([
    ['a pod with `spec:` twice', POD.replace('spec:\n', 'spec:\nspec:\n'), 'keys must be unique'],
    ['a pod with an unknown field', POD.replace('image', 'imag'), 'imag'],
    ['an unknown field', 'spec: {apiServr: {}}', 'apiServr'],
    ['an unknown flag', 'spec: {apiServer: {extraArgs: {event-tl: 2h}}}', 'event-tl'],
    [
      'a patch that does not apply',
      'spec: {patches: [{target: etcd, type: json, patch: [{op: remove, path: /x}]}]}',
      '/x',
    ],
    ['a profile with an unknown flag', `${PROFILE}spec: {scheduler: {extraArgs: {fast: true}}}`, 'fast'],
    ['an addon without a name', 'apiVersion: v1\nkind: Secret\nmetadata: {namespace: default}', 'name'],
    ['a cloud-config with a duplicate key', '#cloud-config\nruncmd: []\nruncmd: []', 'keys must be unique'],
    ['an unknown kind of example', 'replicas: 3', 'unknown kind of example'],
  ] as const)('fail for %s', async ([, text, problem]) => {
    expect((await problemsOfExample({ text })).join('\n')).toContain(problem);
  });
});

describe('links', () => {
  const anchorsOf = (page: string) =>
    [...read(page).matchAll(/^#+ (.*)/gm)].map(([, title = '']) =>
      title
        .toLowerCase()
        .replace(/[^\w -]/g, '')
        .replaceAll(' ', '-'),
    );
  const linksOf = (page: string) =>
    [...read(page).matchAll(/\]\((?!\w+:)([^)#]*)(?:#([^)]*))?\)/g)].map(([link, path = '', anchor]) => ({
      where: `${page}: ${link}`,
      target: path ? join(dirname(page), path) : page,
      anchor,
    }));
  const exists = (target: string, anchor?: string) =>
    existsSync(join(ROOT, target)) && (anchor === undefined || anchorsOf(target).includes(anchor));

  test('lead to existing files and headings', () => {
    const links = [...PAGES, ...below('test', '.md')].flatMap(linksOf);
    expect(links.filter(({ target, anchor }) => !exists(target, anchor)).map(({ where }) => where)).toEqual([]);
  });

  test('of the manual stay inside the npm package', () => {
    // npm always adds the README
    const packed: readonly string[] = ['README.md', ...JSON.parse(read('package.json')).files];
    const outside = PAGES.flatMap(linksOf).filter(
      ({ target }) => !packed.some((path) => `${target}/`.startsWith(`${path}/`)),
    );
    expect(outside.map(({ where }) => where)).toEqual([]);
  });

  test('of the index lead to every page', () => {
    const listed = linksOf('docs/README.md').map(({ target }) => target);
    const pages = [...below('docs/guides', '.md'), ...below('docs/reference', '.md')];
    expect(pages.filter((page) => !listed.includes(page))).toEqual([]);
  });

  test('in messages and comments lead to existing pages', () => {
    const files = ['src', 'templates', 'profiles']
      .flatMap((dir) => below(dir, ''))
      .filter((path) => /\.(?:ts|json|sh|hbs|yaml)$/.test(path) && !path.includes('generated'));
    const broken = files.flatMap((path) =>
      [...read(path).matchAll(/(?<![\w/])(docs\/[\w/-]+\.md)(?:#([\w-]+))?/g)]
        .filter(([, page = '', anchor]) => !exists(page, anchor))
        .map(([link]) => `${path}: ${link}`),
    );
    expect(broken).toEqual([]);
  });
});
