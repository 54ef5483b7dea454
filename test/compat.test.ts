import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { beforeAll, describe, expect, test } from 'vitest';
import { COMMIT } from './compat/earlier.ts';
import { hasBucketTools, loseSite, sharedBucket } from './support/bucket.ts';
import { buildCommit, oldClusterFile } from './support/build-commit.ts';
import { claim, deployment, documents, hookJob, notesDefinition } from './support/charts.ts';
import { BOOTSTRAP, bootstrap } from './support/cli.ts';
import { hasChartTools, realApi } from './support/real-api.ts';
import { needTool } from './support/tools.ts';
import { BROKEN, ENDLESS } from './support/workload-status.ts';
import { run as runIn } from './world/commands.ts';
import { damage, dataOf, mark, marksOn, takeScheduledSnapshot } from './world/damage.ts';
import { eventually, startWorld } from './world/world.ts';

// @module-tag slow: 825 s

/** Starts machines, and creates the cluster directory with the earlier version. */
async function started(nodes: number) {
  const earlier = buildCommit(COMMIT);
  const world = await startWorld({ nodes, fileOf: oldClusterFile });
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

/** Versions that record the settings of a rotation do not begin its first phase while a change is pending, such as a new default image. */
const needsApplyBeforeTrust = (dir: string): boolean =>
  JSON.parse(readFileSync(join(dir, 'pki/rotation.json'), 'utf8')).settings?.startsWith('cluster-file:');

const hasTools = needTool('etcd') && needTool('sshd') && needTool('openssl');

/** One node that the earlier version has installed. */
async function applied() {
  const cluster = await started(1);
  const { earlier, world, run, read } = cluster;
  run(earlier, 'apply', '--yes');
  return {
    ...cluster,
    settings: () => read('cp1', API_SERVER).replace(/bootstrap\/.*-digest: .*/g, ''),
    trusted: (name: string) => read('cp1', `etc/kubernetes/pki/${name}-bundle.crt`),
    stored: (name: string) => readFileSync(join(world.dir, `pki/${name}.crt`), 'utf8'),
  };
}

describe.runIf(hasTools)(`a cluster of commit ${COMMIT}`, { timeout: 1_800_000 }, () => {
  test('keeps its data and its history, and returns to a revision of that version', async () => {
    const { earlier, world, attempt, run, read } = await started(3);
    world.clusterFile({ apiServer: { extraArgs: { v: '2' } } });
    run(earlier, 'apply', '--yes');
    await mark(world, 'a');

    world.clusterFile({ apiServer: { extraArgs: { v: '3' } } });
    run(BOOTSTRAP, 'apply', '--yes');
    run(BOOTSTRAP, 'plan');
    for (const name of world.names) expect(read(name, API_SERVER)).toContain('--v=3');

    run(BOOTSTRAP, 'rollback', '--yes');
    for (const name of world.names) expect(read(name, API_SERVER)).toContain('--v=2');
    expect(await marksOn(world)).toEqual(['a']);
    const hadHistory = attempt(earlier, '--help').stdout.includes('history');
    expect(attempt(BOOTSTRAP, 'history').stdout.match(/\bapply\b/g)).toHaveLength(hadHistory ? 2 : 1);
  });

  test('is renewed without other changes', async () => {
    const { run, read, settings } = await applied();
    const [before, served] = [settings(), read('cp1', 'etc/kubernetes/pki/apiserver.crt')];
    run(BOOTSTRAP, 'certs', 'renew', ...APPLY);
    expect(read('cp1', 'etc/kubernetes/pki/apiserver.crt')).not.toBe(served);
    expect(settings()).toEqual(before);
  });

  test.for([
    { subject: 'front-proxy', ca: 'front-proxy-ca', phase: 'distrust', rollback: ['--rollback'] },
    { subject: 'front-proxy', ca: 'front-proxy-ca', phase: 'trust', rollback: [] },
    { subject: 'all', ca: 'ca', phase: 'distrust', rollback: [] },
  ])('ends a rotation of $subject that has paused before $phase, with $rollback', async (row) => {
    const { earlier, world, attempt, run, settings, trusted, stored } = await applied();
    const first = stored(row.ca);
    let before = settings();
    const command = ['certs', 'rotate-ca', row.subject, ...NO_WAIT];
    run(earlier, ...command, '--pause-before', row.phase);
    if (row.phase === 'trust' && needsApplyBeforeTrust(world.dir)) {
      run(BOOTSTRAP, 'apply', '--yes');
      before = settings();
    } else world.clusterFile(PENDING);

    // a rollback that reaches no node leaves the journal as it was
    const stranger = ['--set', 'spec.nodes[0].ssh.user=no-such-user'];
    if (row.subject === 'all') expect(attempt(BOOTSTRAP, ...command, '--rollback', ...stranger).status).toBe(69);
    run(BOOTSTRAP, ...command, ...row.rollback);
    expect(existsSync(join(world.dir, 'pki/rotation.json'))).toBe(false);
    expect(settings()).toEqual(before);
    expect(trusted(row.ca)).toBe(stored(row.ca));
    expect(trusted(row.ca) === first).toBe(row.rollback.length > 0);

    run(BOOTSTRAP, 'apply', '--yes');
    run(BOOTSTRAP, 'plan');
  });

  test.for(['prepared', 'placed'])(
    'is recovered from a restore that was killed when it was %s',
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

  test('needs no other options for a rotation if a static pod mounts a certificate', async () => {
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

  test('ends a paused rotation of the service-account key', async () => {
    const { earlier, world, run } = await started(1);
    const key = ['certs', 'rotate-sa-key', ...APPLY, '--tokens-last', '0s'];
    run(earlier, 'apply', '--yes');
    run(earlier, ...key, '--pause-before', 'sign');
    world.clusterFile(PENDING);
    run(BOOTSTRAP, ...key);
    run(BOOTSTRAP, 'apply', '--yes');
    expect(existsSync(join(world.dir, 'pki/rotation.json'))).toBe(false);
  });

  test('ends a paused rotation that enables encryption', async ({ skip }) => {
    const { earlier, world, attempt, run, read } = await started(1);
    const command = ['encryption', 'rotate', ...APPLY];
    skip(attempt(earlier, 'encryption', 'status').stderr.includes('unknown command'), 'that version has no encryption');
    run(earlier, 'apply', '--yes');
    world.clusterFile({ encryption: { provider: 'secretbox' } });
    run(earlier, ...command, '--pause-before', 'trust');
    if (needsApplyBeforeTrust(world.dir)) run(BOOTSTRAP, 'apply', '--yes');
    else world.clusterFile({ encryption: { provider: 'secretbox' }, ...PENDING });
    run(BOOTSTRAP, ...command);
    expect(read('cp1', API_SERVER)).toContain('--encryption-provider-config=');
    expect(read('cp1', API_SERVER)).not.toContain('--v=5');
    run(BOOTSTRAP, 'apply', '--yes');
    run(BOOTSTRAP, 'encryption', 'status');
  });
});

describe.runIf(hasTools && hasBucketTools())(`the backups of commit ${COMMIT}`, { timeout: 1_800_000 }, () => {
  const bucket = sharedBucket();

  async function withBucket(prefix: string, skip: (condition: boolean, why: string) => void) {
    const cluster = await started(3);
    const { earlier, world, attempt, run } = cluster;
    skip(!attempt(earlier, 'etcd', '--help').stdout.includes('login'), 'that version has no bucket');
    const etcd = bucket.connect(world, prefix, { program: earlier, isCreateOnly: false });
    world.clusterFile({ etcd });
    run(earlier, 'apply', '--yes');
    await mark(world, 'a');
    return { ...cluster, etcd };
  }

  test('are restored from a node', async ({ skip }) => {
    const { world } = await withBucket('node', skip);
    takeScheduledSnapshot(world.node('cp2'));
    await mark(world, 'lost');
    await damage(world.names.map(world.node));
    runIn(world.dir, ['recover', '--yes'], { env: bucket.env(), status: 0 });
    expect(await marksOn(world)).toEqual(['a']);
  });

  test('are restored from the bucket, also after an interrupted removal of a node', async ({ skip }) => {
    const { earlier, world, etcd } = await withBucket('earlier', skip);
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

/** An API server for one `describe` block, on which the earlier version has installed a chart. */
function withChart() {
  const api = realApi({ fileOf: oldClusterFile });
  const { dir, setSpec, chart, get } = api;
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
  beforeAll(async () => {
    await use('1.0.0', 'web:1');
    expect(await earlier()).toBe(0);
  }, 300_000);
  return { ...api, earlier, killedWhen, use, records };
}

describe.runIf(hasCharts && hasChartTools())(`a chart of commit ${COMMIT}`, { timeout: 900_000 }, () => {
  describe('that works', () => {
    const { get, apply, plan, use } = withChart();
    const DEFINITION = '/apis/apiextensions.k8s.io/v1/customresourcedefinitions/notes.example.com';

    test('is unchanged, keeps its definitions, and can be upgraded', async () => {
      await plan(0, '--prune');
      await use('2.0.0', 'web:2');
      await apply();
      expect(JSON.stringify((await get(DEFINITION)).spec)).toContain('field2');
    });
  });

  describe('whose upgrade was not awaited', () => {
    const { apply, history, uidOf, setReady, killedWhen, use, records } = withChart();

    test('is not rolled back to its fallback', async () => {
      await use('2.0.0', BROKEN, claim('data'));
      await killedWhen('it waits for the pods', async () => /^(?!.*isUnfinished).*fallback/.test(await records()));
      expect(await apply(1, '--timeout=2s')).toContain('is awaited');
      expect(history('default', 'app')).toHaveLength(2);
      expect(await uidOf('/api/v1/namespaces/default/persistentvolumeclaims/data')).toBeDefined();
      await setReady('web', true);
      await apply();
    });
  });

  describe('whose upgrade was killed', () => {
    const { get, apply, killedWhen, use } = withChart();

    test('is resumed, with an announced rollback', async () => {
      await use('2.0.0', 'web:2', hookJob('migrate', ENDLESS));
      await killedWhen('the hook runs', async () =>
        Boolean(await get('/apis/batch/v1/namespaces/default/jobs/migrate')),
      );
      expect(await apply(1, '--timeout=3s')).toMatch(
        /resumed; rolled back to revision 1 if .* was rolled back to revision 1/,
      );
    });
  });

  describe('that was rolled back', () => {
    const { apply, earlier, use } = withChart();

    test('is not upgraded again', async () => {
      await use('2.0.0', BROKEN);
      expect(await earlier('--timeout=3s')).toBe(1);
      expect(await apply(76)).toContain('has failed before');
    });
  });
});
