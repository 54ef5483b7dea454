import { cpSync, readFileSync, utimesSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { emptyDir } from '../support/cli.ts';
import type { AnyObject, Machine } from '../support/pool-machines.ts';
import { COLLECTIONS, poolWorld } from '../support/pool-world.ts';
import { seededRandom } from '../support/random.ts';
import { needTool } from '../support/tools.ts';
import { seedsIn } from '../world/faults/sequence.ts';

// @module-tag slow: 240 s

/** `POOL_SEEDS=1-100`, or `4,7`. In release 0.7.0, these three lose a volume, strand pods, and leave a machine without its Node. */
const SEEDS = seedsIn(process.env['POOL_SEEDS'] ?? '5,11,12');

const PROGRAMS = [
  'works',
  'is late',
  'fails at once',
  'fails half way',
  'fails at the end',
  'does nothing',
  'boots a broken machine',
] as const;

function draw(seed: number) {
  const random = seededRandom(seed);
  const chance = (probability: number) => random() < probability;
  const pick = <T>(...items: readonly T[]) => items[Math.floor(random() * items.length)] as T;
  const maybe = <const T>(probability: number, ...items: readonly T[]) =>
    chance(probability) ? pick(...items) : undefined;

  return {
    size: pick(2, 3, 3, 4),
    batch: pick(1, 1, 2),
    keepsNames: chance(0.5),
    budget: maybe(0.5, 'allows one', 'allows one', 'allows one', 'blocks'),
    volume: maybe(0.35, 'hostPath', 'local', 'csi', 'zonal'),
    isVolumeUsed: chance(0.7),
    // the first two need a label that was set with kubectl
    fragile: maybe(0.4, 'large pods', 'small pods', 'DaemonSet with a label', 'crashing DaemonSet', 'crashing pods'),
    hasJobs: chance(0.4),
    hasBrokenApp: chance(0.4),
    owner: maybe(0.4, 'scales down', 'deletes', 'rolls out'),
    runs: Array.from({ length: pick(1, 2, 2) }, () => ({
      program: chance(0.45) ? 'works' : pick(...PROGRAMS),
      autoscaler: maybe(0.25, 'adds', 'adds', 'removes'),
      isOldCheckout: chance(0.15),
      acceptsLosses: chance(0.3),
      kill: maybe(0.25, 'SIGKILL', 'SIGKILL', 'SIGINT') as NodeJS.Signals | undefined,
      killAfterMs: 500 + random() * 6000,
    })),
  };
}

type Life = ReturnType<typeof draw>;
type Run = Life['runs'][number];

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))("a pool's life", { timeout: 900_000 }, () => {
  const world = poolWorld();
  const { api, machines } = world;
  const ROLE = { 'node-role.kubernetes.io/worker': '' };

  /** @returns how many ready pods each application has. For a DaemonSet, that is one on each new machine */
  async function deployWorkloads(life: Life, names: readonly string[]) {
    const expected = new Map([['web', 3]]);
    await world.deploy('Deployment', 'web', { replicas: 3 });
    if (life.budget) await world.protect('web', { maxUnavailable: life.budget === 'blocks' ? 0 : 1 });
    if (life.owner) await world.deploy('Deployment', 'changed', { replicas: names.length });
    if (life.hasBrokenApp) await world.deploy('Deployment', 'broken', { replicas: 2, image: 'crashes' });
    if (life.hasJobs) {
      await world.deploy('Job', 'done', { image: 'finishes' });
      await world.deploy('Job', 'job');
      expected.set('job', 1);
    }

    if (life.volume) await world.addVolume('data', names.at(-1) ?? '', life.volume);
    if (life.volume && life.volume !== 'zonal' && life.isVolumeUsed) {
      await world.deploy('StatefulSet', 'db', { claim: 'data' });
      expected.set('db', 1);
    }

    for (const name of names) await world.label(name, ROLE);
    await world.deploy('DaemonSet', 'agent', life.fragile === 'DaemonSet with a label' ? { nodeSelector: ROLE } : {});
    if (life.fragile?.endsWith('pods')) {
      const options = life.fragile === 'crashing pods' ? {} : { nodeSelector: ROLE };
      await world.deploy('Deployment', 'shop', {
        ...options,
        replicas: names.length,
        cpu: life.fragile === 'small pods' ? '0' : '3',
      });
      expected.set('shop', names.length);
    }

    for (const [app, count] of [...expected, ['agent', names.length] as const]) await world.awaitReady(app, count);
    if (life.owner) await world.awaitReady('changed', names.length);
    return expected;
  }

  async function actAsOwner({ owner }: Life) {
    const path = `${COLLECTIONS.Deployment}/changed`;
    const template = { spec: { containers: [{ name: 'changed', image: 'crashes' }] } };
    if (owner === 'deletes') await api.send('DELETE', path);
    if (owner === 'scales down') await api.send('PATCH', path, { spec: { replicas: 1 } });
    if (owner === 'rolls out')
      await api.send('PATCH', path, { spec: { template, strategy: { type: 'Recreate', rollingUpdate: null } } });
  }

  /** A copy of the cluster directory from an hour ago. */
  function copyCheckout() {
    const dir = emptyDir();
    cpSync(join(api.dir, 'pki'), join(dir, 'pki'), { recursive: true });
    writeFileSync(join(dir, 'cluster.yaml'), readFileSync(join(api.dir, 'cluster.yaml')));
    utimesSync(join(dir, 'cluster.yaml'), Date.now() / 1000, Date.now() / 1000 - 3600);
    return dir;
  }

  test.for(SEEDS)('seed %i', async (seed) => {
    const life = draw(seed);
    const names = Array.from({ length: life.size }, (_, i) => `w${i + 1}`);
    await world.begin(names);
    const originals = machines.running();
    const expected = await deployWorkloads(life, names);
    const oldCheckout = copyCheckout();
    await world.changeSettings();

    const story = [JSON.stringify(life)];
    const violations: string[] = [];
    const isOriginal = (machine: Machine) => originals.includes(machine);
    let dataMachine = life.volume && life.volume !== 'zonal' ? originals.at(-1) : undefined;
    let isRepaired = false;
    let booted = 0;

    const crashing = { 'crashing DaemonSet': 'agent', 'crashing pods': 'shop' }[life.fragile as string] ?? 'nothing';
    machines.crashes = (pod, machine) => !isRepaired && !isOriginal(machine) && pod.metadata.labels.app === crashing;

    // the machines that were destroyed since all applications were last ready
    const unverified = new Set<Machine>();
    const missingIn = (pods: readonly AnyObject[]) => {
      const ofApp = (app: string) => pods.filter(({ metadata }) => metadata.labels?.app === app);
      const lacking = [...expected].filter(([app, count]) => world.countReady(ofApp(app)) < count).map(([app]) => app);
      const replacements = machines.running().filter(({ name }) => !name.startsWith('scaled'));
      return world.countReady(ofApp('agent')) < replacements.length ? [...lacking, 'agent'] : lacking;
    };
    machines.onPods = (pods) => void (missingIn(pods).length || unverified.clear());

    function destroy(name: string, run: Run) {
      const machine = machines.running().find((each) => each.name === name);
      if (!machine) return;

      machine.isRunning = false;
      if (machine === dataMachine && !run.acceptsLosses) violations.push(`W1: the volume on ${name} is lost`);
      if (run.isOldCheckout && !isOriginal(machine)) violations.push(`W3: the old checkout has destroyed ${name}`);
      if (isOriginal(machine)) unverified.add(machine);
      if (unverified.size > life.batch) violations.push(`W2: ${name} is destroyed while pods are missing`);
    }

    async function create(name: string, isBroken = false) {
      const newName = life.keepsNames && !name.startsWith('scaled') ? name : `n${++booted}`;
      const isTaken = machines.running().some((each) => each.name === newName);
      if (!isTaken) await machines.boot(newName, { ...world.template, ...(isRepaired && ROLE) }, { isBroken });
    }

    async function autoscale({ autoscaler }: Run) {
      if (autoscaler === 'adds') await machines.boot(`scaled${++booted}`, world.template);
      if (autoscaler !== 'removes') return;

      // it adds a worker and removes it again, before any pod is there
      const taints = [{ key: 'ToBeDeletedByClusterAutoscaler', effect: 'NoSchedule' }];
      const machine = await machines.boot(`scaled${++booted}`, world.template, { taints });
      await delay(300);
      machine.isRunning = false;
      await api.send('DELETE', `/api/v1/nodes/${machine.name}`);
    }

    async function runProgram(name: string, run: Run, late: Promise<unknown>[]) {
      if (world.calls.length === 1) await actAsOwner(life);
      await autoscale(run);
      if (run.program === 'fails at once') return 3;
      if (run.program === 'does nothing') return 0;
      if (run.program === 'is late') {
        late.push(
          delay(1500)
            .then(() => destroy(name, run))
            .then(() => delay(1000))
            .then(() => create(name)),
        );
        return 0;
      }

      destroy(name, run);
      if (run.program === 'fails half way') return 3;
      await create(name, run.program === 'boots a broken machine');
      return run.program === 'fails at the end' ? 3 : 0;
    }

    async function play(run: Run, mustFinish: boolean, ...options: readonly string[]) {
      const late: Promise<unknown>[] = [];
      world.onCall = (name) => runProgram(name, run, late);
      const args = ['--max-unavailable', `${life.batch}`, '--timeout', mustFinish ? '3m' : '6s', ...options];
      // an earlier release has no such option
      if (run.acceptsLosses && !process.env['POOL_PROGRAM']) args.push('--accept-losses');

      const running = world.start(world.replaceArgs(...args), run.isOldCheckout ? oldCheckout : api.dir);
      const timer = run.kill && setTimeout(() => running.kill(run.kill ?? 'SIGKILL'), run.killAfterMs);
      const { status, output } = await running.ended;
      clearTimeout(timer);
      const missing = missingIn((await api.get('/api/v1/namespaces/default/pods')).items);
      await world.settle();
      await Promise.all(late);
      story.push(`${JSON.stringify(run)} ${options}\n  status ${status}: ${output}`);

      const nodes = await world.nodes();
      const alive = machines.running();
      const inService = alive.filter(({ name }) => nodes.includes(name) || nodes.includes(`${name} tainted`));
      const withoutNode = alive.filter(({ name }) => !nodes.some((each) => each.split(' ')[0] === name));
      // a run that is rejected at its start changes nothing, also after a killed one
      const isRejected = status === 76 && !output.includes('to replace,');
      const hasEnded = status !== null && status !== 130 && !isRejected;
      if (inService.length < life.size - life.batch) violations.push(`more than one batch is out of service: ${nodes}`);
      if (hasEnded && withoutNode.length) violations.push(`W5: ${withoutNode[0]?.name} runs without its Node`);
      if (machines.heirs.length) violations.push(`${machines.heirs} has inherited a Node`);
      if (mustFinish && status !== 0) violations.push('nothing is wrong, but the run has not finished');
      if (status === 0 && !output.includes('nothing to do')) {
        if (missing.length) violations.push(`W2: status 0, but ${missing} lack pods`);
        if (alive.some(isOriginal)) violations.push('W6: status 0, but an old machine still runs');
      }
      expect(violations, story.join('\n')).toEqual([]);
    }

    const hasBlocker = life.fragile || life.budget === 'blocks' || dataMachine;
    for (const [i, run] of life.runs.entries()) {
      const isHarmless = ['works', 'is late'].includes(run.program) && !run.kill && !run.isOldCheckout;
      await play(run, i === 0 && isHarmless && !hasBlocker);
    }

    // the users do what the messages say
    isRepaired = true;
    for (const machine of machines.running()) machine.isBroken = false;
    for (const { name } of machines.running()) await world.label(name, ROLE);
    await world.remove('PodDisruptionBudget', 'web');
    await world.remove('StatefulSet', 'db');
    expected.delete('db');
    if (dataMachine) await world.remove('PersistentVolumeClaim', 'data');
    if (dataMachine) await world.remove('PersistentVolume', 'data');
    await expect
      .poll(async () => dataMachine && (await api.get(`${COLLECTIONS.PersistentVolume}/data`)), { timeout: 60_000 })
      .toBeFalsy();
    dataMachine = undefined;

    const last = {
      program: 'works',
      autoscaler: undefined,
      isOldCheckout: false,
      acceptsLosses: false,
      kill: undefined,
      killAfterMs: 0,
    } as const;
    await play(last, true, '--retry');
    expect(machines.running().filter(isOriginal), story.join('\n')).toEqual([]);
    expect(
      (await world.nodes()).filter((each) => each.includes(' ')),
      story.join('\n'),
    ).toEqual([]);
  });
});
