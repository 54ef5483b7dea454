import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { hasBucketTools, loseSite, sharedBucket } from './support/bucket.ts';
import { buildCommit } from './support/build-commit.ts';
import { claim, deployment, documents, hookJob, notesDefinition } from './support/charts.ts';
import { BOOTSTRAP, bootstrap } from './support/cli.ts';
import { hasChartTools, realApi } from './support/real-api.ts';
import { needTool } from './support/tools.ts';
import { BROKEN, ENDLESS } from './support/workload-status.ts';
import { run as runIn } from './world/commands.ts';
import { damage, dataOf, mark, marksOn, takeScheduledSnapshot } from './world/damage.ts';
import { eventually, startWorld } from './world/world.ts';

// @module-tag slow: 825 s

/** The earlier version, set by `npm run compat -- COMMIT`. */
const COMMIT = process.env['COMPAT'] ?? '';

/** Starts machines, and creates the cluster directory with the earlier version. */
async function started(nodes: number) {
  const earlier = buildCommit(COMMIT);
  const world = await startWorld({ nodes });
  const attempt = (program: string, ...args: readonly string[]) =>
    program === BOOTSTRAP
      ? bootstrap(world.dir, ...args)
      : spawnSync(process.execPath, [program, ...args], { cwd: world.dir, encoding: 'utf8' });
  const run = (program: string, ...args: readonly string[]) => {
    const ran = attempt(program, ...args);
    expect(ran.status, `${program} ${args.join(' ')}\n${ran.stdout}${ran.stderr}`).toBe(0);
  };
  const read = (node: string, path: string) => readFileSync(join(world.node(node).root, path), 'utf8');
  run(earlier, 'init');
  return { earlier, world, attempt, run, read };
}

const API_SERVER = 'etc/kubernetes/manifests/kube-apiserver.yaml';
const APPLY = ['--apply', '--yes'];
const NO_WAIT = [...APPLY, '--settle', '2s'];

/** A change that only `apply` may install, in addition to the files that this version renders differently. */
const PENDING = { apiServer: { extraArgs: { v: '5' } } };

/** Versions that record the settings of a rotation do not begin its first phase while a change is pending. */
const pendingBeforeTrust = (dir: string) =>
  JSON.parse(readFileSync(join(dir, 'pki/rotation.json'), 'utf8')).settings?.startsWith('cluster-file:') ? {} : PENDING;

const hasTools = needTool('etcd') && needTool('sshd') && needTool('openssl');

describe.runIf(hasTools)(`the version of commit ${COMMIT} and this one`, { timeout: 1_800_000 }, () => {
  test('can change the same cluster in turns', async () => {
    const { earlier, world, run, read } = await started(3);
    const applied = (program: string, verbosity: string) => {
      world.clusterFile({ apiServer: { extraArgs: { v: verbosity } } });
      run(program, 'apply', '--yes');
      run(program, 'plan');
      for (const name of world.names) expect(read(name, API_SERVER)).toContain(`--v=${verbosity}`);
    };
    applied(earlier, '2');
    applied(BOOTSTRAP, '3');
    applied(earlier, '4');
  });

  test('can share a rotation: this one renews, continues and rolls back what the other has applied or paused', async () => {
    const { earlier, world, attempt, run, read } = await started(1);
    const settings = () => world.names.map((name) => read(name, API_SERVER).replace(/bootstrap\/.*-digest: .*/g, ''));
    const trusted = (bundle: string) => world.names.map((name) => read(name, `etc/kubernetes/pki/${bundle}`));
    const everywhere = (ca: string) => world.names.map(() => readFileSync(join(world.dir, 'pki', ca), 'utf8'));
    const afterPause = (subject: string, phase: string, work: (command: readonly string[]) => void) => {
      const command = ['certs', 'rotate-ca', subject, ...NO_WAIT];
      world.clusterFile({});
      run(earlier, ...command, '--pause-before', phase);
      world.clusterFile(phase === 'trust' ? pendingBeforeTrust(world.dir) : PENDING);
      work(command);
      expect(existsSync(join(world.dir, 'pki/rotation.json'))).toBe(false);
      expect(settings()).toEqual(before);
      // the next rotation starts only if the nodes have the files of that version
      world.clusterFile({});
      run(earlier, 'apply', '--yes');
    };
    run(earlier, 'apply', '--yes');
    const before = settings();

    const served = read('cp1', 'etc/kubernetes/pki/apiserver.crt');
    run(BOOTSTRAP, 'certs', 'renew', ...APPLY);
    expect(read('cp1', 'etc/kubernetes/pki/apiserver.crt')).not.toBe(served);
    expect(settings()).toEqual(before);
    run(earlier, 'apply', '--yes');

    const first = everywhere('front-proxy-ca.crt');
    afterPause('front-proxy', 'distrust', (command) => run(BOOTSTRAP, ...command, '--rollback'));
    expect(trusted('front-proxy-ca-bundle.crt')).toEqual(first);

    afterPause('front-proxy', 'trust', (command) => run(BOOTSTRAP, ...command));
    expect(trusted('front-proxy-ca-bundle.crt')).toEqual(everywhere('front-proxy-ca.crt'));
    expect(trusted('front-proxy-ca-bundle.crt')).not.toEqual(first);

    const old = everywhere('ca.crt');
    afterPause('all', 'distrust', (command) => {
      const stranger = ['--set', 'spec.nodes[0].ssh.user=no-such-user'];
      expect(attempt(BOOTSTRAP, ...command, '--rollback', ...stranger).status).toBe(69);
      run(BOOTSTRAP, ...command);
    });
    expect(trusted('ca-bundle.crt')).toEqual(everywhere('ca.crt'));
    expect(trusted('ca-bundle.crt')).not.toEqual(old);
    run(BOOTSTRAP, 'apply', '--yes');
    run(BOOTSTRAP, 'plan');
  });

  test.for(['prepared', 'placed'])(
    'this one handles a restore that the other was killed in, when it was %s',
    async (step, { skip }) => {
      const { earlier, world, attempt, run } = await started(3);
      skip(!attempt(earlier, '--help').stdout.includes('recover'), 'that version has no recovery');
      run(earlier, 'apply', '--yes');
      await mark(world, 'a');
      run(earlier, 'etcd', 'snapshot', '--out', 'snapshots/one.db');
      await mark(world, 'b');
      const has = (name: string) =>
        readdirSync(dataOf(world.node(name))).some((each) =>
          each.startsWith(step === 'placed' ? 'member.' : 'restored'),
        );
      const restore = spawn(process.execPath, [earlier, 'etcd', 'restore', 'snapshots/one.db', '--yes'], {
        cwd: world.dir,
        stdio: 'ignore',
      });
      while (restore.exitCode === null && !world.names.some(has)) await delay(1);
      restore.kill('SIGKILL');
      await once(restore, 'exit');
      if (step === 'prepared') {
        await eventually('all are prepared', () =>
          world.names.every((name) => world.node(name).read('/var/lib/bootstrap/restore')),
        );
        rmSync(join(dataOf(world.node('cp1')), 'restored'), { recursive: true });
      }
      run(BOOTSTRAP, 'recover', '--yes');
      for (const name of world.names)
        expect(await marksOn(world, name)).toEqual(step === 'placed' ? ['a'] : ['a', 'b']);
    },
  );

  test('need no other options for a rotation if a static pod mounts a certificate', async () => {
    const { earlier, world, run } = await started(1);
    const spec = {
      hostNetwork: true,
      containers: [{ name: 'tunnel', image: 'nginx', volumeMounts: [{ name: 'crt', mountPath: '/tls.crt' }] }],
      volumes: [{ name: 'crt', hostPath: { path: '/etc/kubernetes/pki/apiserver.crt' } }],
    };
    const manifest = { apiVersion: 'v1', kind: 'Pod', metadata: { name: 'tunnel', namespace: 'kube-system' }, spec };
    world.clusterFile({ staticPods: [{ nodes: ['cp1'], manifest }] });
    run(earlier, 'apply', '--yes');
    run(BOOTSTRAP, 'apply', '--yes');
    const before = world.node('cp1').pods()['tunnel'];

    run(BOOTSTRAP, 'certs', 'rotate-ca', 'kubernetes', ...NO_WAIT);
    expect(existsSync(join(world.dir, 'pki/rotation.json'))).toBe(false);
    expect(world.node('cp1').pods()['tunnel']).toBeDefined();
    expect(world.node('cp1').pods()['tunnel']).not.toEqual(before);
  });

  test('can share a rotation of the service-account key', async () => {
    const { earlier, world, run } = await started(1);
    const key = ['certs', 'rotate-sa-key', ...APPLY, '--tokens-last', '0s'];
    run(earlier, 'apply', '--yes');
    run(earlier, ...key, '--pause-before', 'sign');
    world.clusterFile(PENDING);
    run(BOOTSTRAP, ...key);
    world.clusterFile({});
    run(earlier, 'apply', '--yes');
    expect(existsSync(join(world.dir, 'pki/rotation.json'))).toBe(false);
  });

  test('can share a rotation that enables encryption', async ({ skip }) => {
    const { earlier, world, attempt, run, read } = await started(1);
    const command = ['encryption', 'rotate', ...APPLY];
    skip(attempt(earlier, 'encryption', 'status').stderr.includes('unknown command'), 'that version has no encryption');
    run(earlier, 'apply', '--yes');
    world.clusterFile({ encryption: { provider: 'secretbox' } });
    run(earlier, ...command, '--pause-before', 'trust');
    world.clusterFile({ encryption: { provider: 'secretbox' }, ...pendingBeforeTrust(world.dir) });
    run(BOOTSTRAP, ...command);
    expect(read('cp1', API_SERVER)).toContain('--encryption-provider-config=');
    expect(read('cp1', API_SERVER)).not.toContain('--v=5');
    run(BOOTSTRAP, 'apply', '--yes');
    run(BOOTSTRAP, 'encryption', 'status');
  });
});

describe.runIf(hasTools && hasBucketTools())(`the backups of commit ${COMMIT}`, { timeout: 1_800_000 }, () => {
  const bucket = sharedBucket();

  test('are restored from a node, and from the bucket also after an interrupted removal of a node', async ({
    skip,
  }) => {
    const { earlier, world, attempt, run } = await started(3);
    skip(!attempt(earlier, 'etcd', '--help').stdout.includes('login'), 'that version has no bucket');
    const etcd = bucket.connect(world, 'earlier', { program: earlier, isCreateOnly: false });
    world.clusterFile({ etcd });
    run(earlier, 'apply', '--yes');
    await mark(world, 'a');
    takeScheduledSnapshot(world.node('cp2'));
    await mark(world, 'lost');
    await damage(world.names.map(world.node));
    run(BOOTSTRAP, 'recover', '--yes');
    expect(await marksOn(world)).toEqual(['a']);

    run(earlier, 'apply', '--yes');
    await mark(world, 'b');
    world.clusterFile({ etcd, profiles: [], nodes: { cp2: null, cp3: null } });
    const removal = spawn(process.execPath, [earlier, 'apply', '--yes'], { cwd: world.dir });
    for await (const text of removal.stderr) if (String(text).includes('snapshot of etcd: ')) removal.kill('SIGKILL');
    takeScheduledSnapshot(world.node('cp1'));
    await loseSite(world);
    for (const flag of ['--dry-run', '--yes'])
      runIn(world.dir, ['recover', '--from', 's3://backups/earlier', flag], { env: bucket.env(), status: 0 });
    expect(await marksOn(world)).toEqual(['a', 'b']);
  });
});

const hasCharts =
  spawnSync('git', ['grep', '-q', '"charts":', COMMIT, '--', ':/src/config/cluster.schema.json']).status === 0;

describe.runIf(hasCharts && hasChartTools())(`the charts of commit ${COMMIT}`, { timeout: 900_000 }, () => {
  const { dir, setSpec, chart, get, apply, plan, history, uidOf, setReady } = realApi();
  const start = (...more: string[]) =>
    spawn(process.execPath, [buildCommit(COMMIT), 'apply', '--objects', '--yes', ...more], {
      cwd: dir,
      stdio: 'ignore',
    });
  const earlier = async (...more: string[]) => (await once(start(...more), 'exit'))[0];
  const killedWhen = async (what: string, condition: () => Promise<boolean>) => {
    const command = start();
    await eventually(what, condition, 120);
    command.kill('SIGKILL');
    await once(command, 'exit');
  };
  const use = async (version: string, image: string, ...more: string[]) => {
    const files = {
      'crds/notes.yaml': notesDefinition([`field${version[0]}`]),
      'templates/all.yaml': documents(deployment('web', image), ...more),
    };
    setSpec({ charts: [await chart('app', version, files)] });
  };
  const records = async () => (await get('/api/v1/namespaces/kube-system/configmaps/bootstrap-addons')).data.records;
  const DEFINITION = '/apis/apiextensions.k8s.io/v1/customresourcedefinitions/notes.example.com';

  test('are unchanged, keep their definitions, and can be upgraded by both versions', async () => {
    await use('1.0.0', 'web:1');
    expect(await earlier()).toBe(0);
    await plan(0, '--prune');
    await use('2.0.0', 'web:2');
    await apply();
    expect(JSON.stringify((await get(DEFINITION)).spec)).toContain('field2');
    expect(await earlier('--dry-run')).toBe(0);
  });

  test('are not rolled back to the fallback of an upgrade that it did not await', async () => {
    await use('3.0.0', BROKEN, claim('data'));
    await killedWhen('it waits for the pods', async () => /^(?!.*isUnfinished).*fallback/.test(await records()));
    expect(await apply(1, '--timeout=2s')).toContain('is awaited');
    expect(history('default', 'app')).toHaveLength(3);
    expect(await uidOf('/api/v1/namespaces/default/persistentvolumeclaims/data')).toBeDefined();
    await setReady('web', true);
    await apply();
  });

  test('are resumed after it was killed, with an announced rollback', async () => {
    await use('4.0.0', 'web:4', hookJob('migrate', ENDLESS));
    await killedWhen('the hook runs', async () => Boolean(await get('/apis/batch/v1/namespaces/default/jobs/migrate')));
    expect(await apply(1, '--timeout=3s')).toMatch(
      /resumed; rolled back to revision 3 if .* was rolled back to revision 3/,
    );
  });

  test('are not upgraded again after its rollback', async () => {
    await setReady('web', true);
    await use('5.0.0', 'web:5');
    await apply();
    await use('6.0.0', BROKEN);
    expect(await earlier('--timeout=3s')).toBe(1);
    expect(await apply(76)).toContain('has failed before');
  });
});
