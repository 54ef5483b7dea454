import { execSync } from 'node:child_process';
import { appendFileSync, existsSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { bootstrap, bootstrapWith, emptyDir, filesOf, snapshot } from '../../support/cli.ts';
import { newClusterText, profileText, repository, THREE_NODES } from '../../support/repository.ts';

// @module-tag slow: 20 s

const [ann, bob] = [await newIdentity(), await newIdentity()];
const SECRET = 'Kq7vTzWm41xRb';
const NODES = [THREE_NODES[0], { name: 'w1', role: 'worker', group: 'pool', addresses: ['10.0.0.21'] }];
const POD = JSON.stringify({
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name: 'agent' },
  spec: { containers: [{ name: 'agent', image: 'agent:1', args: [SECRET] }] },
});
const MANIFEST = 'etc/kubernetes/manifests/default_agent.yaml';
const token = (source: string, more = {}) => ({ files: [{ path: '/etc/token', source, ...more }] });

function run(dir: string, command: string, status = 0, { secret } = ann) {
  const ran = bootstrapWith({ BOOTSTRAP_AGE_IDENTITY: secret.reveal() }, dir, ...command.split(' '));
  expect(ran.status, ran.stderr).toBe(status);
  return ran.stdout + ran.stderr;
}

/** A committed cluster with encrypted keys, and then these settings and files. */
function cluster(spec: object, files: Record<string, string>) {
  const text = (more: object) => newClusterText({ nodes: NODES, nodeGroups: { pool: {} }, ...more });
  const repo = repository({ 'cluster.yaml': text({}) });
  run(repo.root, 'pki encrypt');
  run(repo.root, 'init');
  repo.commit();
  const edit = (more: object) => repo.write({ 'cluster.yaml': text(more) });
  edit(spec);
  repo.write(files);
  const staged = (text = SECRET) => {
    repo.git('add', '-A');
    return String(execSync(`git grep --cached -l '${text}' || true`, { cwd: repo.root })).trim();
  };
  return { ...repo, edit, staged };
}

/** The files that the delivery scripts copy to the nodes. */
function delivered(dir: string, identity = ann) {
  const out = join(emptyDir(), 'out');
  run(dir, `render --out ${out}`, 0, identity);
  return (path: string) => ({
    text: readFileSync(join(out, path), 'latin1'),
    mode: statSync(join(out, path)).mode & 0o777,
  });
}

const onDisk = (dir: string) => filesOf(dir).filter((path) => readFileSync(join(dir, path)).includes(SECRET));

describe('an encrypted source', () => {
  test.for<[string, object, string, string, string?]>([
    ['of a file', token('files/token'), 'files/token', 'cp1/etc/token'],
    ['that is named with .age', token('files/token.age'), 'files/token', 'cp1/etc/token'],
    ['of a group', { nodeGroups: { pool: token('token') } }, 'token', 'w1/etc/token'],
    ['of a profile', { profiles: ['team'] }, 'profiles/team/templates/files/token', 'cp1/etc/token'],
    [
      'that is a template',
      token('files/token.hbs'),
      'templates/files/token.hbs',
      'cp1/etc/token',
      `${SECRET} {{word nodeName}}`,
    ],
    ['of a pod', { staticPods: [{ source: 'agent.yaml', nodes: ['w1'] }] }, 'agent.yaml', `w1/${MANIFEST}`, POD],
  ])(
    '%s reaches the nodes from a clone, also after a rekey, and a review names its change',
    ([, spec, file, path, text = SECRET]) => {
      const profile = 'profiles' in spec ? { 'profiles/team.yaml': profileText(token('files/token')) } : {};
      const { root, commit, clone, write, plan } = cluster(spec, { [file]: text, ...profile });
      run(root, `pki encrypt ${file}`);
      expect(run(root, 'render -q')).not.toContain('warning');
      expect(onDisk(root)).toEqual([]);
      run(root, `pki rekey --recipient ${bob.recipient}`);
      commit();

      const installed = delivered(clone(), bob)(path);
      expect(installed).toEqual({ text: expect.stringContaining(SECRET), mode: 0o600 });
      expect(installed.text).not.toContain('{{');
      expect(plan().status).toBe(0);

      run(root, `pki decrypt ${file}`);
      write({ [file]: text.replace(SECRET, `${SECRET}2`) });
      expect(delivered(root)(path).text).toContain(`${SECRET}2`);
      run(root, `pki encrypt ${file}`);
      const { status, stdout, stderr } = plan('--verbose');
      expect([status, stdout + stderr]).toEqual([2, expect.not.stringContaining(SECRET)]);
      expect(stdout.replace(/\s+/g, ' ')).toContain(`${file}.age`);
    },
  );

  test("is not replaced by a decrypted copy from before a colleague's change", () => {
    const { root, commit, clone, git } = cluster(token('files/token'), { 'files/token': 'old' });
    run(root, 'pki encrypt files/token');
    commit();
    const colleague = repository({}, clone());
    run(root, 'pki decrypt files/token');
    colleague.write({ 'files/token': 'new' });
    run(colleague.root, 'pki encrypt files/token');
    colleague.commit();
    git('pull', '-q', colleague.root, 'main');

    expect(delivered(root)('cp1/etc/token').text).toBe('new');
    expect(run(root, 'pki encrypt files/token', 76)).toContain('has changed since');
  });

  test('keeps every byte', () => {
    const { root } = cluster(token('keytab'), {});
    const bytes = Buffer.from([0xff, 0xfe, 0, 13, 10, 0x80]);
    appendFileSync(join(root, 'keytab'), bytes);
    run(root, 'pki encrypt keytab');
    expect(delivered(root)('cp1/etc/token').text).toBe(bytes.toString('latin1'));
  });

  test('stays encrypted if the path on the node ends in .age', () => {
    const { root } = cluster(
      { files: [{ path: '/etc/token.age', source: 'files/token.age' }] },
      { 'files/token': SECRET },
    );
    run(root, 'pki encrypt files/token');
    expect(delivered(root)('cp1/etc/token.age').text).toContain('BEGIN AGE');
  });

  test('that is damaged is never installed, and does not prevent a renewal', () => {
    const { root, write } = cluster(token('files/token'), {
      'files/token.age': '-----BEGIN AGE ENCRYPTED FILE-----\nAAAA\n',
    });
    expect(run(root, 'user-data --node cp1 --out -', 65)).toContain(
      'files/token.age is not encrypted for your identity',
    );
    const before = snapshot(root);
    run(root, 'certs renew');
    expect(snapshot(root)['pki/nodes/cp1/apiserver.crt']).not.toBe(before['pki/nodes/cp1/apiserver.crt']);

    write({ 'files/token.age': '' });
    expect(run(root, 'user-data --node cp1 --out -', 65)).toContain('files/token.age');
  });

  test('is not checked without an identity', () => {
    const { root } = cluster({ staticPods: [{ source: 'files/agent.yaml' }] }, { 'files/agent.yaml': POD });
    run(root, 'pki encrypt files/agent.yaml');
    for (const command of ['config validate', 'render --dry-run'])
      expect(bootstrap(root, ...command.split(' '))).toMatchObject({
        status: 0,
        stderr: expect.stringContaining('was not checked'),
      });
    expect(bootstrap(root, 'images', 'list').status).not.toBe(0);
  });

  test('of a pod by URL is encrypted in serve/', () => {
    const spec = { serve: { endpoint: 'pods.example.com:8443' }, staticPods: [{ source: 'agent.yaml', via: 'http' }] };
    const { root } = cluster(spec, { 'agent.yaml': POD });
    run(root, 'render --publish');
    run(root, 'pki encrypt agent.yaml');
    run(root, 'render --publish');
    expect(onDisk(root)).toEqual([]);

    run(root, `pki rekey --recipient ${bob.recipient}`);
    const before = snapshot(join(root, 'serve'));
    expect(run(root, 'render --publish', 0, bob)).not.toContain('starts');
    expect(snapshot(join(root, 'serve'))).toEqual(before);
  });

  test('cannot be a file that no command decrypts', () => {
    const { root } = cluster({ ssh: { configFile: 'files/ssh_config' } }, { 'files/ssh_config': 'Port 22' });
    for (const file of ['cluster.yaml', 'files/ssh_config', 'pki/ca.crt']) run(root, `pki encrypt ${file}`, 64);
  });
});

describe('an unencrypted secret of the user', () => {
  const sensitive = token('files/token', { sensitive: true });
  const ADDON = JSON.stringify({
    apiVersion: 'v1',
    kind: 'Secret',
    metadata: { name: 'db' },
    stringData: { a: SECRET },
  });

  test('is kept out of git, and the advice gets it there safely', () => {
    const { root, staged, git } = cluster(sensitive, { 'files/token': SECRET, 'addons/db.yaml': ADDON });
    const output = run(root, 'render');
    expect(staged()).toBe('');

    for (const [, advice = ''] of output.matchAll(/`bootstrap (pki encrypt [^`]+)`/g)) run(root, advice);
    expect(staged()).toBe('');
    expect(git('ls-files', 'files', 'addons')).toBe('addons/db.yaml.age\nfiles/token.age');
  });

  test('stays in git if it moves to another addon', () => {
    const { root, staged, commit } = cluster({}, { 'addons/db.yaml': ADDON });
    commit();
    renameSync(join(root, 'addons/db.yaml'), join(root, 'addons/10-db.yaml'));
    run(root, 'render');
    expect(staged()).toBe('addons/10-db.yaml');
  });

  test.for([
    ['a ! line', "echo '!/files/token' >>.gitignore"],
    ['a filter', "echo 'files/** filter=crypt' >.gitattributes && git config filter.crypt.clean cat"],
    ['git add --force', 'git add --force files/token'],
  ])('is committed with %s, before or after the first command', ([, choice = '']) => {
    for (const commands of [[], ['render']]) {
      const { root, staged } = cluster(sensitive, { 'files/token': SECRET });
      for (const command of commands) run(root, command);
      execSync(choice, { cwd: root });
      run(root, 'render');
      expect(staged()).toBe('files/token');
    }
  });
});

describe('no key is written', () => {
  test.for([
    ['kubeconfig ann --out ann.conf', 'ann.conf'],
    ['user-data --out boot', 'boot/cp1.yaml'],
    ['certs export etcd --out kept', 'kept/etcd/ca.key'],
  ])('by `%s` if git tracks the file, until the advice is followed', ([command = '', file = '']) => {
    const { root, git, commit } = repository({
      'cluster.yaml': newClusterText({ nodes: NODES.slice(0, 1) }),
      [file]: '',
    });
    run(root, 'init');
    rmSync(join(root, file));
    const [, advice = 'false'] = /`(git rm .*)`/.exec(run(root, command, 76)) ?? [];
    expect(existsSync(join(root, file))).toBe(false);

    execSync(advice, { cwd: root });
    run(root, command);
    commit();
    expect(git('ls-files')).not.toContain(file);
  });

  test('where another repository would stage it', () => {
    const other = repository({});
    run(cluster({}, {}).root, `kubeconfig ann --out ${other.root}/ann.conf`);
    expect(other.git('status', '--porcelain')).toBe('');
  });

  test.for(['certs renew', 'certs rotate-ca etcd', 'certs rotate-sa-key'])(
    'by `%s` in a clone that lacks the filter for pki/',
    (command) => {
      const { root, git, commit } = repository({
        'cluster.yaml': newClusterText({ nodes: NODES.slice(0, 1) }),
        '.gitattributes': 'pki/** filter=git-crypt\n',
      });
      git('config', 'filter.git-crypt.clean', 'base64');
      run(root, 'init');
      commit();
      git('config', '--remove-section', 'filter.git-crypt');
      const keys = () => Object.entries(snapshot(root)).filter(([path]) => /^pki.*\.key$/.test(path));
      const before = keys();

      expect(run(root, command, 76)).toContain('git-crypt unlock');
      expect(keys()).toEqual(before);
    },
  );
});

describe('a file with a secret value', () => {
  const files = (...names: readonly string[]) => names.map((name) => ({ path: `/etc/${name}`, source: 'files/a.hbs' }));
  const template = { 'templates/files/a.hbs': 'dsn {{word values.db.password}}' };
  const values = { db: { password: SECRET } };

  test('is private, unless it has a mode or was rendered before', () => {
    const { root, edit, write } = cluster({ files: files('old') }, { 'templates/files/a.hbs': 'public' });
    run(root, 'render');
    edit({ values, files: [...files('old', 'new'), { ...files('own')[0], mode: '0640' }] });
    write(template);

    for (const read of [delivered(root), delivered(root)])
      expect(['old', 'new', 'own'].map((name) => read(`cp1/etc/${name}`).mode)).toEqual([0o644, 0o600, 0o640]);
  });

  test('of a pool keeps the mode that an earlier release gave it', () => {
    const { root, edit } = cluster({ values, nodeGroups: { pool: {}, more: { files: files('old') } } }, template);
    run(root, 'render');
    const index = join(root, 'nodes/.rendered.json');
    writeFileSync(
      index,
      readFileSync(index, 'utf8')
        .replace(/^ "open:.*\n/gm, '')
        .replace(/,\n\}/, '}'),
    );
    run(root, 'render');

    const worker = { name: 'w2', role: 'worker', group: 'more', addresses: ['10.0.0.22'] };
    edit({ values, nodes: [...NODES, worker], nodeGroups: { pool: {}, more: { files: files('old', 'new') } } });
    const read = delivered(root);
    expect([read('w2/etc/old').mode, read('w2/etc/new').mode]).toEqual([0o644, 0o600]);
  });

  test.for(['purple-monkey-dish', 'hunter', SECRET])('is recognized in any format, for the password %s', (password) => {
    const xml = { 'templates/files/a.hbs': '<password>{{word values.password}}</password>' };
    const { root } = cluster({ values: { password }, files: files('a') }, xml);
    expect(delivered(root)('cp1/etc/a').mode).toBe(0o600);
    run(root, 'pki decrypt');
    expect(run(root, 'render --dry-run --set spec.values.password=another-one-2')).not.toMatch(
      new RegExp(`${password}|another-one`),
    );
  });

  test('is no reason to hide the name of a registry that a value repeats', () => {
    const { root } = cluster(
      { values: { pullSecret: 'harbor-eu1' }, imageRepository: 'harbor-eu1.example.com/k8s' },
      {},
    );
    expect(run(root, 'images list')).toContain('harbor-eu1.example.com/k8s/etcd');
  });

  test('of the control plane is still compared in a clone, which lacks it', () => {
    const spec = { values, apiServer: { extraEnvs: [{ name: 'DSN', value: SECRET }] } };
    const { root, commit, clone, staged } = cluster(spec, {});
    run(root, 'render');
    expect(staged()).toBe('cluster.yaml');
    commit({ '.bootstrap-version': '0.8.0' });
    expect(run(clone(), 'render --set spec.networking.serviceSubnet=10.200.0.0/16')).toContain(
      'cannot change spec.networking.serviceSubnet',
    );
  });

  test('does not reach git from the command line', () => {
    const patch = 'metadata: {annotations: {dsn: {{yaml values.db.password}} } }';
    const { root, edit, staged } = cluster({ files: files('a') }, template);
    const render = `render --set spec.values.db.password=${SECRET}`;
    run(root, render);
    expect(staged()).toBe('');

    edit({ patches: [{ target: 'kube-scheduler', source: 'patch.yaml.hbs' }] });
    appendFileSync(join(root, 'patch.yaml.hbs'), patch);
    run(root, render);
    expect(staged()).toBe('');
  });
});
