import { execSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { openCluster } from '../../../src/cli/workspace.ts';
import { newIdentity } from '../../../src/pki/age/age.ts';
import { diagnosticsOf } from '../../../src/util/errors.ts';
import { chartArchive } from '../../support/charts.ts';
import { bootstrapProcess, bootstrapWith, snapshot } from '../../support/cli.ts';
import { newClusterText, repository, THREE_NODES } from '../../support/repository.ts';

// @module-tag slow: 15 s

const [ann, bob] = [await newIdentity(), await newIdentity()];
const env = { BOOTSTRAP_AGE_IDENTITY: ann.secret.reveal() };
const ARCHIVE = await chartArchive('app', '1.0.0', {});

function run(dir: string, command: string, status = 0) {
  const ran = bootstrapWith(env, dir, ...command.split(' '));
  expect(ran.status, ran.stderr).toBe(status);
  return ran.stdout + ran.stderr;
}

async function withIdentity<T>(work: () => Promise<T>) {
  Object.assign(process.env, env);
  try {
    return await work();
  } finally {
    delete process.env['BOOTSTRAP_AGE_IDENTITY'];
  }
}

/** Which version commands use. */
async function usedIn(dir: string) {
  const { config } = await withIdentity(() => openCluster({ dir, quiet: true }));
  const files = config.cluster.controlPlaneNodes[0]?.files.map(({ content }) => String(content));
  return /version-(\w+)/.exec(
    JSON.stringify([files, config.addons(), config.charts().map(({ values }) => values)]),
  )?.[1];
}

const errorIn = (dir: string) =>
  usedIn(dir).then(String, (error) =>
    diagnosticsOf(error)
      .map(({ message, hint }) => `${message}\n${hint}`)
      .join('\n'),
  );

const text = (version: string) =>
  `{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: b}, data: {a: version-${version}}}`;

describe.for<[string, object]>([
  ['files/a', { files: [{ path: '/etc/a', source: 'files/a' }] }],
  ['addons/a.yaml', {}],
  [
    'charts/a.yaml',
    { charts: [{ name: 'a', namespace: 'a', chart: 'charts/app.tgz', valuesFiles: ['charts/a.yaml.age'] }] },
  ],
])('a decrypted copy of %s', ([file, spec]) => {
  function decrypted() {
    const repo = repository({
      'cluster.yaml': newClusterText({ nodes: THREE_NODES.slice(0, 1), ...spec }),
      'charts/app.tgz': '',
    });
    const { root } = repo;
    writeFileSync(join(root, 'charts/app.tgz'), ARCHIVE);
    repo.write({ [file]: text('first') });
    for (const command of ['pki encrypt', `pki encrypt ${file}`, 'init']) run(root, command);
    repo.commit();
    const colleague = repository({}, repo.clone());
    run(root, `pki decrypt ${file}`);

    const pullChange = () => {
      colleague.write({ [file]: text('theirs') });
      run(colleague.root, `pki encrypt ${file}`);
      colleague.commit();
      repo.git('pull', '-q', colleague.root, 'main');
    };
    const setTime = (seconds: number) => utimesSync(join(root, file), seconds, seconds);
    return { ...repo, pullChange, setTime, edit: () => repo.write({ [file]: text('mine') }) };
  }

  /** Follows one line of the advice. */
  function follow(root: string, output: string, advice: string) {
    const line = output.split('\n').find((each) => each.includes(advice)) ?? '';
    for (const [, command = ''] of line.matchAll(/`([^`]+)`/g)) {
      if (command.startsWith('bootstrap '))
        run(root, command.replace('bootstrap ', '').replace(/\S*\/(\w+\/[\w.]+)$/, '$1'));
      else execSync(command, { cwd: root });
    }
  }

  test('keeps its edit through a rekey, whatever its time is', async () => {
    const { root, edit, setTime, git } = decrypted();
    edit();
    setTime(1);
    run(root, `pki rekey --recipient ${bob.recipient}`);
    expect(await usedIn(root)).toBe('mine');
    expect(git('ls-files', '--others', '--exclude-standard')).toBe('');

    run(root, `pki encrypt ${file}`);
    expect(await usedIn(root)).toBe('mine');
    expect(
      readdirSync(join(root, dirname(file))).filter((name) => name.includes('a.') && !/\.(?:age|tgz)$/.test(name)),
    ).toEqual([]);
  });

  test("without edits never undoes a colleague's change, whatever its time is", async () => {
    const { root, pullChange, setTime } = decrypted();
    pullChange();
    setTime(4e9);
    expect(await usedIn(root)).toBe('theirs');
    expect(run(root, `pki encrypt ${file}`, 76)).toContain('has changed since');
  });

  test.for([
    ['to keep the encrypted', 'theirs'],
    ['to replace it', 'mine'],
  ])('stops commands if both have changed, but no renewal; the advice "%s" works', async ([advice = '', version]) => {
    const { root, edit, pullChange } = decrypted();
    edit();
    pullChange();
    const before = snapshot(join(root, dirname(file)));
    expect(await errorIn(root)).toContain('have changed since');
    const output = run(root, `pki encrypt ${file}`, 76);
    run(root, 'certs renew');
    if (file.startsWith('files/')) run(root, 'render', 65);
    // as `recover` and `etcd restore` open the cluster
    expect(await withIdentity(() => openCluster({ dir: root, quiet: true }, 'keep-pods'))).toHaveProperty('cluster');
    expect(snapshot(join(root, dirname(file)))).toEqual(before);

    follow(root, output, advice);
    expect(await usedIn(root)).toBe(version);
  });

  test("of an earlier release, which has no record, does not replace a colleague's change", () => {
    const { root, pullChange } = decrypted();
    rmSync(join(root, `${file.replace('/', '/.')}.decrypted`));
    pullChange();
    expect(run(root, `pki encrypt ${file}`, 76)).toContain('an earlier version');
  });

  test('that was written by hand stops commands, until it is encrypted', async () => {
    const { root, edit } = decrypted();
    rmSync(join(root, file));
    run(root, 'render');
    edit();
    const error = await errorIn(root);
    expect(error).toContain('unknown which of them is newer');

    follow(root, error, 'to replace it');
    expect(await usedIn(root)).toBe('mine');
  });

  test.for(['render', `pki decrypt ${file}`])('that a killed command has left is removed by `%s`', (command) => {
    const { root } = decrypted();
    const left = join(root, file.replace('/', '/.')).concat('.tmp-0123456789ab');
    writeFileSync(left, readFileSync(join(root, file)));
    rmSync(join(root, file));
    run(root, command);
    expect(existsSync(left)).toBe(false);
  });
});

test('an edited addon is checked without an identity, unless the encrypted file has changed', () => {
  const { root, write } = repository({ 'cluster.yaml': newClusterText(), 'addons/a.yaml': text('first') });
  execSync('git rm -q --cached addons/a.yaml', { cwd: root });
  for (const command of ['pki encrypt', 'pki encrypt addons/a.yaml', 'pki decrypt addons/a.yaml']) run(root, command);
  write({ 'addons/a.yaml': 'kind: [' });
  expect(bootstrapProcess(root, 'config', 'validate').stderr).toMatch(/addons\/a\.yaml:1:/);

  run(root, `pki rekey --recipient ${bob.recipient}`);
  expect(bootstrapProcess(root, 'config', 'validate').stderr).toContain(
    'addons/a.yaml.age is encrypted, and was not checked',
  );
});
