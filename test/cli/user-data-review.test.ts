import { appendFileSync, existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { bootstrap, emptyDir, snapshot } from '../support/cli.ts';
import { withoutProtections } from '../support/without-protections.ts';

// @module-tag slow: 8 s

const node = (i: number) => ({ name: `cp${i}`, addresses: [`192.0.2.1${i}`] });
/** `--compare` connects to these addresses, on which nothing listens. */
const BASE = {
  kubernetesVersion: 'v1.34.3',
  controlPlaneEndpoint: 'localhost:1',
  apiServer: { bindPort: 1, extraArgs: { 'bind-address': '127.0.0.1' } },
  nodes: [node(1)],
};
const GROWN = { nodes: [1, 2, 3].map(node) };
const SPLIT = 'a second, empty cluster';

/** With new etcd members. */
const statusOf = (command: string) => (/^user-data(?!.*--dry-run)/.test(command) ? 76 : 0);

function cluster() {
  const dir = emptyDir();
  const edit = (spec: object) => {
    const document = withoutProtections({ ...BASE, ...spec });
    writeFileSync(join(dir, 'cluster.yaml'), JSON.stringify(document, null, 1));
  };
  const run = (args: string, status = 0) => {
    const ran = bootstrap(dir, ...args.split(' '));
    expect(ran.status, ran.stderr).toBe(status);
    return ran;
  };
  const review = (more = '') => JSON.parse(run(`user-data --dry-run --out - -o json${more}`).stdout);
  edit({});
  run('init');
  return { dir, edit, run, review };
}

describe('a review of user-data', { timeout: 120_000 }, () => {
  test('uses up no warning, and neither do other commands: it lasts until the edit is undone', () => {
    const { dir, edit, run } = cluster();
    run('user-data --out -');
    edit(GROWN);
    for (const command of ['init', 'render', 'user-data --readable --out review', 'user-data --node cp2 --out -']) {
      run(command, statusOf(command));
      expect(run('user-data --dry-run').stderr, `after ${command}`).toContain(SPLIT);
    }
    expect(readFileSync(join(dir, 'nodes/.installed.json'), 'utf8')).not.toContain('PRIVATE KEY');

    edit({});
    expect(run('user-data').stderr).not.toContain('cannot change');
    expect(existsSync(join(dir, 'nodes/.installed.json'))).toBe(false);
  });

  /** A directory without `nodes/`, whose cluster was created with these nodes. */
  function freshCheckout(...numbers: readonly number[]) {
    const made = cluster();
    made.edit({ nodes: numbers.map(node) });
    made.run('user-data --out - -o json');
    rmSync(join(made.dir, 'nodes'), { recursive: true });
    return made;
  }

  test.each(['render', 'user-data --node cp2 --out -'])(
    'reports new members without nodes/, also after `%s`',
    (command) => {
      const { edit, run } = freshCheckout(1);
      edit(GROWN);
      for (const args of ['user-data --dry-run', command, 'user-data --node cp3 --out -'])
        expect(run(args, statusOf(args)).stderr.replace(/\s+/g, ' '), args).toMatch(
          /etcd on cp2 and cp3 would not join .*empty cluster/,
        );

      edit({});
      expect(run('user-data').stderr).not.toContain('cannot change');
    },
  );

  test.each([
    { from: [1], to: [2], warning: 'etcd on cp2 would not join' },
    { from: [1, 2, 3], to: [1, 2, 4], warning: 'etcd on cp4 would not join' },
    { from: [1, 2, 3], to: [1], warning: 'etcd would still count cp2 and cp3' },
  ])('warns without nodes/ if the nodes $from become $to', ({ from, to, warning }) => {
    const { edit, run } = freshCheckout(...from);
    edit({ nodes: to.map(node) });
    const status = warning.includes('would not join') ? 76 : 0;
    expect(run('user-data', status).stderr.replace(/\s+/g, ' ')).toContain(warning);
  });

  test('does not warn without nodes/ of a new worker, of lost certificates, or of nodes that were removed earlier', () => {
    const { dir, edit, run } = freshCheckout(1, 2, 3);
    const expectNoWarning = () => {
      expect(run('user-data').stderr).not.toContain('cannot change');
      rmSync(join(dir, 'nodes'), { recursive: true });
    };
    edit({ nodes: [...GROWN.nodes, { ...node(4), role: 'worker' }] });
    rmSync(join(dir, 'pki/nodes/cp2'), { recursive: true });
    expectNoWarning();

    edit({});
    run('render');
    rmSync(join(dir, 'nodes'), { recursive: true });
    expectNoWarning();
  });

  test('stops warning about a cluster that does not exist yet', () => {
    const { dir, edit, run } = cluster();
    edit({ kubernetesVersion: 'v1.35.10' });
    run('user-data');
    expect(run('user-data').stderr).not.toContain('cannot change');

    edit({ kubernetesVersion: 'v1.35.10', ...GROWN });
    const [, file = ''] = /does not exist yet, .* delete (\S+)/.exec(run('user-data', 76).stderr) ?? [];
    rmSync(join(dir, file));
    expect(run('user-data').stderr).not.toContain('cannot change');
  });

  test.each(['', ' --set spec.apiServer.extraArgs.v=4'])(
    'with --dry-run%s writes nothing, and says if a run is needed',
    (set) => {
      const { dir, edit, run, review } = cluster();
      const real = () => JSON.parse(run(`user-data --out - -o json${set}`).stdout);
      expect(review(set).needsRun).toBe(true);
      const { nodes } = real();
      expect(review(set)).toMatchObject({ needsRun: false, nodes });

      edit({ encryption: { provider: 'secretbox' } });
      const before = snapshot(dir);
      const { stderr } = run(`user-data --dry-run -q --secrets fetch --url https://localhost/${set}`);
      expect(stderr).toContain('do not start a machine');
      expect(review(set).settings).toBeNull();
      expect(snapshot(dir)).toEqual(before);
    },
  );

  test('has a digest that changes with the API objects and the addons', () => {
    const { dir, edit, review } = cluster();
    const digests = [review().objectsDigest, review().objectsDigest];
    edit({ nodes: [{ ...node(1), labels: { tier: 'one' } }] });
    digests.push(review().objectsDigest);
    mkdirSync(join(dir, 'addons'));
    for (const line of ['apiVersion: v1\nkind: ConfigMap\nmetadata: {name: own}\n', 'data: {a: b}\n']) {
      appendFileSync(join(dir, 'addons/own.yaml'), line);
      digests.push(review().objectsDigest);
    }
    expect(digests[1]).toBe(digests[0]);
    expect(new Set(digests).size).toBe(4);
  });

  test('with --compare rejects a split without the previous files', () => {
    const { dir, edit, run, review } = cluster();
    writeFileSync(join(dir, 'first.json'), JSON.stringify(review()));
    rmSync(join(dir, 'nodes'), { recursive: true });
    const compare = (spec: object, status: number) => {
      edit(spec);
      return run('user-data --dry-run --compare first.json', status).stderr;
    };

    compare({ kubernetesVersion: 'v1.34.10', kubelet: { config: { maxPods: 50 } } }, 0);
    expect(compare(GROWN, 76)).toContain(SPLIT);
    expect(compare({ nodes: [{ ...node(2), name: 'cp1' }] }, 76)).toContain('cp1 runs at 192.0.2.11');
    expect(compare({ controlPlaneEndpoint: 'localhost:2' }, 76)).toContain('spec.controlPlaneEndpoint');

    edit({});
    for (const name of ['pki', 'admin.conf', 'super-admin.conf']) rmSync(join(dir, name), { recursive: true });
    mkdirSync(join(dir, 'pki'));
    run('init');
    expect(compare({}, 76)).toContain('other CAs or keys');

    expect(run('user-data --compare first.json', 64).stderr).toContain('add --dry-run');
    expect(run('user-data --dry-run --compare cluster.yaml', 64).stderr).toContain('no valid `settings`');
  });

  test('for a pool without the key of the cluster CA recommends listed workers, and no signing request', () => {
    const { dir, run } = cluster();
    for (const path of ['pki/ca.key', 'nodes']) rmSync(join(dir, path), { recursive: true });
    run('render --accept-losses');
    const { stderr } = run('user-data --workers pool1 --dry-run', 1);
    expect(stderr.replace(/\s+/g, ' ')).toMatch(/pki\/ca\.key is missing.*list each worker in spec\.nodes/);
    expect(stderr).not.toContain('certs csr');
  });

  test('has warnings with their place and field in JSON', () => {
    const { edit, review } = cluster();
    edit({ access: { admins: { groups: ['platform'] } } });
    expect(review().warnings).toContainEqual(
      expect.stringMatching(/^cluster\.yaml:\d+:\d+: spec\.access\.admins\.groups/),
    );
  });

  test.each([
    ['--secrets none', '--readable', 'with --secrets none was overwritten by one that gives access to private keys'],
    ['--provider nocloud --allow-metadata', '--provider nocloud', 'with --allow-metadata was overwritten'],
  ])('says that it overwrites a file of %s', (before, after, warning) => {
    const { run } = cluster();
    run(`user-data ${before}`);
    expect(run(`user-data ${before}`).stderr).not.toContain('overwritten');
    expect(run(`user-data -q ${after}`).stderr).toContain(warning);
  });
});
