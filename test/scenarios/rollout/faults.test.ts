import { appendFileSync, cpSync, existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { seededRandom } from '../../support/random.ts';
import {
  apply,
  done,
  HAS_TOOLS,
  ROUNDS,
  setFlags,
  starts,
  startsSince,
  TIMEOUT_MS,
  watchMasters,
} from '../../support/rollout-faults.ts';
import { running } from '../../support/running.ts';
import { sharedWorld } from '../../world/commands.ts';
import { eventually, type World } from '../../world/world.ts';

// @module-tag slow: 230 s
const shared = sharedWorld(3);

/**
 * Runs it again and again, each time until it says this, and kills it then; what it says at other times is of no
 * matter.
 */
async function killedAt(
  world: World,
  moments: readonly RegExp[],
  flags: Readonly<Record<string, string>> = {},
  ...options: readonly string[]
) {
  const reached: string[] = [];
  for (const moment of moments) {
    const run = apply(world, flags, ...options);
    if (await run.says(moment)) reached.push(String(moment));
    await run.kill();
  }
  return reached;
}

/** Nothing of ours is left on the nodes: no lock, no transaction, no half-written file. */
async function isTidy(world: World): Promise<void> {
  for (const name of world.names) {
    const output = await world
      .node(name)
      .ssh(
        'cd "$BOOTSTRAP_NODE_ROOT" && ls -d var/lib/bootstrap/lock var/lib/bootstrap/busy var/lib/bootstrap/lease ' +
          'var/lib/bootstrap/transaction var/lib/bootstrap/.* var/lib/bootstrap/revisions/.*  2>/dev/null | grep -v "/\\.\\.*$"; ' +
          'find etc var/lib/kubelet -name "*bootstrap-new*"; true',
      );
    expect(output, name).toBe('');
  }
}

describe.runIf(HAS_TOOLS)('a killed apply', () => {
  test('a first apply resumes with the current cluster file after any interruption, and starts unchanged pods only once', {
    timeout: TIMEOUT_MS,
  }, async () => {
    const world = shared();
    const scheduler = (level: number) => ({ 'scheduler.extraArgs.v': String(level) });
    const reached = await killedAt(
      world,
      [/cp\d {2}revision 1 copied to the node/, /installed, kubelet started/],
      scheduler(3),
    );
    // all that is missing is that it is confirmed
    reached.push(...(await killedAt(world, [/✓ revision/], scheduler(4))));
    const watch = watchMasters(world);
    reached.push(...(await killedAt(world, [/created/], scheduler(5), '--verbose')));
    expect(reached).toHaveLength(4);
    await done(apply(world, scheduler(5)));
    expect(await watch.stop()).toEqual([]);
    for (const name of world.names) {
      expect(world.node(name).manifests()['kube-scheduler.yaml']).toContain('--v=5');
      const { 'kube-scheduler': _, ...others } = world.node(name).pods();
      expect(Object.entries(others).map(([pod, { starts }]) => [pod, starts])).toEqual(
        ['etcd', 'kube-apiserver', 'kube-controller-manager'].map((pod) => [pod, 1]),
      );
    }
    await isTidy(world);
  });

  test('a rollout resumes with the same command and replaces each pod once, and no client loses a write', {
    timeout: TIMEOUT_MS,
  }, async () => {
    const world = shared();
    const before = starts(world);
    const flags = {
      'scheduler.extraArgs.v': '5',
      'apiServer.extraArgs.v': '3',
      'etcd.local.extraArgs.max-request-bytes': '2000000',
    };
    const writer = world.writer();
    await eventually('it writes', () => writer.read().done > 5);
    const watch = watchMasters(world);
    const reached = await killedAt(
      world,
      [/copied to the node/, /installed/, /✓ revision/, /installed[\s\S]*✓ revision[\s\S]*installed/],
      flags,
    );
    expect(reached.length).toBeGreaterThanOrEqual(3);
    await done(apply(world, flags));
    expect(await watch.stop()).toEqual([]);
    const seen = writer.stop();
    expect(seen, JSON.stringify(seen)).toMatchObject({ failed: 0 });
    const expected = world.names.flatMap((name) => ['etcd', 'kube-apiserver'].map((pod) => [`${name} ${pod}`, 1]));
    expect(startsSince(world, before)).toEqual(Object.fromEntries(expected));
    await isTidy(world);
  });

  // registered only where it is asked for: a test that is always skipped is none
  const longRun = ROUNDS ? test : () => {};
  longRun(
    'at any moment, with another change behind it, ends well and never has two control-plane nodes down',
    {
      timeout: TIMEOUT_MS * ROUNDS,
    },
    async () => {
      const world = shared();
      const next = seededRandom();
      const writer = world.writer();
      const watch = watchMasters(world);
      for (let round = 0; round < ROUNDS; round++) {
        for (let tries = 0; tries < 1 + ROUNDS / 4; tries++) {
          const level = 4 + Math.floor(next() * 3);
          const run = apply(world, {
            'apiServer.extraArgs.v': String(level),
            ...(next() < 0.5 && { 'etcd.local.extraArgs.max-request-bytes': String(2_000_000 + level) }),
            ...(next() < 0.5 && { 'scheduler.extraArgs.v': String(level) }),
          });
          await run.says(
            [/copied to the node/, /One at a time|rolling back/, /installed/, /✓/][Math.floor(next() * 4)] ?? /✓/,
          );
          await delay(next() * 2500);
          await run.kill();
        }
        await done(apply(world, { 'apiServer.extraArgs.v': '3' }));
      }
      expect(await watch.stop()).toEqual([]);
      const seen = writer.stop();
      expect(seen, JSON.stringify(seen)).toMatchObject({ failed: 0 });
      expect(await running(world.dir, 'plan', ...setFlags({ 'apiServer.extraArgs.v': '3' })).ended).toMatchObject({
        status: 0,
      });
      await isTidy(world);
    },
  );
});

const LOCK = '/var/lib/bootstrap/lock';
const lockHolders = (world: World): readonly string[] =>
  world.names.filter((name) => world.node(name).read(LOCK) !== undefined);

/** What the kubelets of all nodes would run. */
const manifests = (world: World) => world.names.map((name) => world.node(name).manifests());

/** The nodes in the order in which `apply` reports that it updates them. */
function orderIn(output: string): readonly string[] {
  return /One at a time: (.*)/.exec(output)?.[1]?.split(', ') ?? [];
}

describe.runIf(HAS_TOOLS)('apply, if an error occurs', () => {
  beforeAll(() => done(apply(shared())), TIMEOUT_MS);
  let level = 2;
  let flags: Readonly<Record<string, string>> = {};
  /** Has all schedulers (or others) replaced, and nothing else. */
  const another = (component = 'scheduler') => {
    level += 1;
    flags = { ...flags, [`${component}.extraArgs.v`]: String(level) };
    return flags;
  };

  test('reports missing images before anything is changed', { timeout: TIMEOUT_MS }, async () => {
    const world = shared();
    const before = starts(world);
    const image = '[{op: replace, path: /spec/containers/0/image, value: missing.invalid/scheduler}]';
    const run = apply(world, { patches: `[{target: kube-scheduler, type: json, patch: ${image}}]` });
    const { status, stderr } = await run.ended;
    expect(status, stderr).toBe(76);
    for (const node of ['cp1', 'cp2', 'cp3'])
      expect(stderr).toContain(`${node}: missing.invalid/scheduler is missing and cannot be pulled: not found\n`);
    expect(startsSince(world, before)).toEqual({});
  });

  test('quickly detects an API server that cannot start, rolls it back and changes no other control-plane node', {
    timeout: TIMEOUT_MS,
  }, async () => {
    const world = shared();
    const [before, files] = [starts(world), manifests(world)];
    const began = performance.now();
    const run = apply(world, { 'apiServer.extraEnvs': '[{name: FAIL_ON_PURPOSE, value: no such thing}]' });
    const { status, stderr, stdout } = await run.ended;
    expect(status, stderr).toBe(1);
    // a proof that is not there may take five minutes
    expect((performance.now() - began) / 1000).toBeLessThan(150);
    const [first = '', ...others] = orderIn(stderr);
    const [, report = ''] = /\n(error: [\s\S]*)/.exec(stderr) ?? [];
    expect(report).toMatch(
      new RegExp(
        `^error: revision \\d+ does not work on ${first}: kube-apiserver: crashes \\(\\d restarts\\)[^\\n]*\\n` +
          `last lines of kube-apiserver:\\n(?:  [^\\n]*no such thing[^\\n]*\\n)+` +
          `${first} was rolled back, and is healthy\\nnot changed: ${others.join(', ')}\\n  correct cluster.yaml`,
      ),
    );
    expect(report).not.toContain('kube-scheduler');
    expect(stdout).toBe('');
    expect(Object.keys(startsSince(world, before))).toEqual([`${first} kube-apiserver`]);
    expect(manifests(world)).toEqual(files);
    expect(lockHolders(world)).toEqual([]);
  });

  test('completes a rollback that was interrupted', { timeout: TIMEOUT_MS }, async () => {
    const world = shared();
    const files = manifests(world);
    const run = apply(world, { 'scheduler.extraEnvs': '[{name: FAIL_ON_PURPOSE, value: no such thing}]' });
    await run.says(/rolling back/);
    run.signal('SIGINT');
    expect(await run.ended, run.said()).toMatchObject({ status: 130 });
    expect(run.said()).toMatch(/was rolled back/);
    expect(manifests(world)).toEqual(files);
    expect(lockHolders(world)).toEqual([]);
  });

  describe('one change, interrupted several times', () => {
    let atFirst: Readonly<Record<string, number>> = {};
    let order: readonly string[] = [];

    test('apply stops gracefully on SIGTERM, releases its locks and reports what to do next', {
      timeout: TIMEOUT_MS,
    }, async () => {
      const world = shared();
      atFirst = starts(world);
      const run = apply(world, another('apiServer'));
      await run.says(/installed/);
      run.signal('SIGTERM');
      const { status, stderr } = await run.ended;
      expect(status, stderr).toBe(143);
      order = orderIn(stderr);
      const [first, ...others] = order;
      expect(stderr).toContain(
        `interrupted while the new revision was checked on ${first}\nnot changed: ${others.join(', ')}\n` +
          `  run \`bootstrap apply\` to resume; otherwise the new revision is automatically rolled back within 630 s\n`,
      );
      expect(lockHolders(world)).toEqual([]);
      // the kubelet takes up the new manifest whoever has gone by then
      await eventually('its new apiserver starts', () => `${first} kube-apiserver` in startsSince(world, atFirst));
    });

    test('apply resumes with the same command, and exits immediately on the second signal', {
      timeout: TIMEOUT_MS,
    }, async () => {
      const run = apply(shared(), flags);
      expect(await run.says(new RegExp(`^${order[1]} .*installed`, 'm')), run.said()).toBe(true);
      run.signal('SIGINT');
      await run.says(/stopping/);
      run.signal('SIGINT');
      expect(await run.ended, run.said()).toMatchObject({ status: 130 });
      expect(orderIn(run.said())[0]).toBe(order[0]);
    });

    test('apply completes if its output can no longer be written, and replaces each API server once', {
      timeout: TIMEOUT_MS,
    }, async () => {
      const world = shared();
      const run = apply(world, flags);
      await run.says(/One at a time/);
      run.closeOutput();
      expect(await run.ended).toMatchObject({ status: 0 });
      expect(lockHolders(world)).toEqual([]);
      const once = world.names.map((name) => [`${name} kube-apiserver`, 1]);
      // a scheduler that was rolled back before may have come up late
      const replaced = Object.entries(startsSince(world, atFirst)).filter(([pod]) => pod.endsWith('kube-apiserver'));
      expect(Object.fromEntries(replaced)).toEqual(Object.fromEntries(once));
    });
  });

  test('survives lost connections, waits for a node that loses power during its own step, and changes none while another one is down', {
    timeout: TIMEOUT_MS,
  }, async () => {
    const world = shared();
    const atFirst = starts(world);
    const run = apply(world, another('apiServer'));
    await run.says(/One at a time/);
    const [first = '', second = '', third = ''] = orderIn(run.said());
    world.node(first).sshd.cut();
    await run.says(/installed/);
    world.node(first).sshd.cut();
    await world.node(third).kill();
    const before = starts(world);
    await run.says(/✓/);
    world.node(second).sshd.cut();
    await world.node(second).ssh('sleep 2');
    expect(Object.keys(startsSince(world, before)).filter((pod) => pod.startsWith(second))).toEqual([]);
    await world.node(third).start();

    expect(await run.says(new RegExp(`^${second} .*installed`, 'm')), run.said()).toBe(true);
    await world.node(second).kill();
    await world.node(second).start();
    await done(run);
    const ofFirst = Object.entries(startsSince(world, atFirst)).filter(([pod]) => pod.startsWith(first));
    expect(ofFirst).toEqual([[`${first} kube-apiserver`, 1]]);
  });

  test('a node automatically rolls back an unconfirmed revision, and status reports the rollback', {
    timeout: TIMEOUT_MS,
  }, async () => {
    const world = shared();
    const run = apply(world, another());
    await run.says(/installed/);
    await run.kill();
    const first = orderIn(run.said())[0] ?? '';
    const revision = /revision (\d+) copied to the node/.exec(run.said())?.[1] ?? '';
    const token = world.node(first).read(LOCK)?.split('\t')[0] ?? '';
    const script = 'sh "$BOOTSTRAP_NODE_ROOT/var/lib/bootstrap/node.sh"';
    // the same once more, but with less patience
    await world
      .node(first)
      .ssh(`${script} activate '${token}' ${revision} --confirm=2 --kubelet=none && ${script} unlock '${token}'`);
    await eventually('it has gone back', () => world.node(first).read('/var/lib/bootstrap/reverted') !== undefined);
    const status = await running(world.dir, 'status').ended;
    expect(status.status).toBe(2);
    expect(status.stdout.replace(/\s+/g, ' ')).toMatch(
      new RegExp(
        `${first}: it automatically rolled back revision ${revision} at \\S+: it was not confirmed within 2 seconds`,
      ),
    );
  });

  test('locks out a second administrator, and does not overwrite concurrent changes on a node', {
    timeout: TIMEOUT_MS,
  }, async () => {
    const world = shared();
    const before = starts(world);
    const other = `${world.dir}-other`;
    cpSync(world.dir, other, { recursive: true });
    const disturbed = apply(world, flags);
    await disturbed.says(/installed/);
    // it holds its locks as long as the other one takes
    disturbed.signal('SIGSTOP');
    onTestFinished(() => disturbed.signal('SIGCONT'));
    const second = await running(other, 'apply', '--yes', ...setFlags(flags)).ended;
    expect(second.status, second.stderr).toBe(75);
    expect(second.stderr).toMatch(
      /another command is changing this node: bootstrap apply by \S+ \(process \d+\), since 20/,
    );
    const last = orderIn(disturbed.said()).at(-1) ?? '';
    const file = join(world.node(last).root, '/etc/kubernetes/manifests/kube-scheduler.yaml');
    expect(existsSync(file)).toBe(true);
    appendFileSync(file, '# by hand\n');
    disturbed.signal('SIGCONT');
    const { status, stderr } = await disturbed.ended;
    expect(status, stderr).toBe(76);
    expect(stderr).toContain(`the files of ${last} have changed since it was planned`);
    expect(readFileSync(file, 'utf8')).toContain('# by hand');
    await done(running(other, 'apply', '--yes', ...setFlags(flags)));
    expect(readFileSync(file, 'utf8')).not.toContain('# by hand');
    const once = world.names.map((name) => [`${name} kube-scheduler`, 1]);
    expect(startsSince(world, before)).toEqual(Object.fromEntries(once));
  });
});
