import { setTimeout as delay } from 'node:timers/promises';
import { gunzipSync } from 'node:zlib';
import { describe, expect, onTestFinished, test } from 'vitest';
import { claim, configMap, deployment, documents, hookJob, notesDefinition } from '../support/charts.ts';
import { seededRandom } from '../support/random.ts';
import { hasChartTools, realApi } from '../support/real-api.ts';
import { running } from '../support/running.ts';
import { BROKEN } from '../support/workload-status.ts';

// @module-tag slow: 190 s

/** `CHART_SEEDS=1-30`, or `4,7`. Seed 2 rolls back a protected object, and seed 8 an object that has moved to a file. */
const SEEDS = (process.env['CHART_SEEDS'] ?? '2,8').split(',').flatMap((range) => {
  const [first = 0, last = first] = range.split('-').map(Number);
  return Array.from({ length: last - first + 1 }, (_, i) => first + i);
});
const STEPS = 10;

const CORE = '/api/v1/namespaces/default';
const NOTE = '/apis/example.com/v1/namespaces/default/notes/mine';
const DEFINITION = 'CustomResourceDefinition notes.example.com';

/** The objects that move, by their names in a plan: their paths, and their manifests for a major version of the chart. */
const OBJECTS: Readonly<Record<string, readonly [path: string, manifest: (version: number) => string]>> = {
  'PersistentVolumeClaim default/data': [`${CORE}/persistentvolumeclaims/data`, () => claim('data')],
  'PersistentVolume disk': [
    '/api/v1/persistentvolumes/disk',
    () => `apiVersion: v1\nkind: PersistentVolume\nmetadata: {name: disk}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /srv/disk}}\n`,
  ],
  'Namespace extra': [
    '/api/v1/namespaces/extra',
    () => 'apiVersion: v1\nkind: Namespace\nmetadata: {name: extra, labels: {a: b}}\n',
  ],
  [DEFINITION]: [
    '/apis/apiextensions.k8s.io/v1/customresourcedefinitions/notes.example.com',
    (version) => notesDefinition(version > 50 ? ['a', 'b'] : ['a']),
  ],
  'ConfigMap default/settings': [`${CORE}/configmaps/settings`, (version) => configMap('settings', `${version % 3}`)],
  'Deployment default/worker': [
    '/apis/apps/v1/namespaces/default/deployments/worker',
    (version) => deployment('worker', `example.com/worker:${version % 2}`, 'default'),
  ],
};
const WEB = 'Deployment default/web';
const PATHS = {
  ...Object.fromEntries(Object.entries(OBJECTS).map(([name, [path]]) => [name, path])),
  [WEB]: '/apis/apps/v1/namespaces/default/deployments/web',
};
const isProtected = (name: string) => !/^(?:ConfigMap|Deployment) /.test(name);

/** One commit of the cluster directory. */
interface Files {
  readonly version: number;
  readonly places: Readonly<Record<string, 'nowhere' | 'addons' | 'templates' | 'crds'>>;
  readonly fault: 'pods' | 'pre-upgrade' | 'post-upgrade' | undefined;
  readonly hasChart: boolean;
}

describe.runIf(hasChartTools()).each(SEEDS)('a random sequence of changes, seed %i', (seed) => {
  const { dir, write, setSpec, chart, get, send, apply, plan, uidOf, setReady } = realApi();
  const random = seededRandom(seed);
  const pick = <T>(...items: readonly T[]) => items[Math.floor(random() * items.length)] as T;
  const commits: Files[] = [];

  function nextFiles(current: Files | undefined): Files {
    if (commits.length > 1 && random() < 0.25) return pick(...commits);
    const unused = Array.from({ length: 99 }, (_, i) => i + 1).filter((each) =>
      commits.every(({ version }) => version !== each),
    );
    const places = Object.keys(OBJECTS).map((name) => {
      const place = pick(
        'nowhere',
        'addons',
        'addons',
        'templates',
        'templates',
        name === DEFINITION ? 'crds' : 'templates',
      );
      return [name, current && random() < 0.5 ? current.places[name] : place];
    });
    const fault =
      current && pick<Files['fault']>('pods', 'pods', 'pre-upgrade', 'post-upgrade', ...Array(5).fill(undefined));
    const files = {
      version: pick(...unused),
      places: Object.fromEntries(places),
      fault,
      hasChart: !current || random() < 0.9,
    };
    commits.push(files);
    return files;
  }

  async function checkOut({ version, places, fault, hasChart }: Files): Promise<void> {
    const inPlace = (place: string) =>
      Object.entries(OBJECTS).flatMap(([name, [, manifest]]) => (places[name] === place ? manifest(version) : []));
    const web = deployment('web', `example.com/${fault === 'pods' ? BROKEN : 'web'}:${version}`);
    const hooks = ['pre-upgrade', 'post-upgrade'].map((event) =>
      hookJob(event, fault === event ? BROKEN : 'hook', event),
    );
    const files = {
      'templates/all.yaml': documents(web, ...hooks, ...inPlace('templates')),
      ...(places[DEFINITION] === 'crds' && { 'crds/notes.yaml': documents(...inPlace('crds')) }),
    };
    // the chart is applied before the file in some commits, and after it in others
    const name = `${version % 2 ? 10 : 30}-app`;
    setSpec({ charts: hasChart ? [await chart('app', `${version}.0.0`, files, { name })] : [] });
    write('addons/20-file.yaml', documents(...inPlace('addons')));
  }

  /** What a user would notice of each object, and Helm's revisions. */
  async function observe() {
    const objects = new Map<string, { readonly uid: string; readonly content: string }>();
    for (const [name, path] of Object.entries({ ...PATHS, note: NOTE })) {
      const [uid, { spec, data } = { spec: 0, data: 0 }] = [await uidOf(path), await get(path)];
      if (uid) objects.set(name, { uid, content: JSON.stringify([spec, data]) });
    }

    const revisions = (await get(`${CORE}/secrets?labelSelector=owner%3Dhelm`)).items.map(
      ({ metadata, data }: never) => {
        const { version, info, chart, manifest } = JSON.parse(
          String(gunzipSync(Buffer.from(atob(data['release']), 'base64'))),
        );
        return { uid: metadata['uid'], version, ...info, major: Number.parseInt(chart.metadata.version, 10), manifest };
      },
    );
    return { objects, revisions, deployed: revisions.find(({ status }: never) => status === 'deployed') };
  }

  type Observed = Awaited<ReturnType<typeof observe>>;

  function check(before: Observed, after: Observed, files: Files, said: string, wasKilled: boolean): void {
    const shows = (marks: string, name: string) => new RegExp(`^ {2}[${marks}] ${name}(?::|$)`, 'm').test(said);
    const release = /^ {2}~ Helm release default\/app: (.*)/m.exec(said)?.[1] ?? '';
    const added = after.revisions.filter(({ uid }: never) =>
      before.revisions.every((each: never) => each['uid'] !== uid),
    );
    if (added.length)
      expect(shows('+~', 'Helm release default/app') || shows('-', 'Helm release default/app'), 'Helm ran').toBe(true);
    const isRolledBack = added.some(({ description }: never) => /^Rollback/.test(description));
    if (isRolledBack)
      expect(release).toMatch(
        /^(?:version \S+ → \S+(?: \(downgrade\))?|chart or values)(?:$| \(resumed; rolled back to)/,
      );
    const isResumed = release.includes('(resumed');
    const newest = before.revisions.toSorted((a: never, b: never) => b['version'] - a['version'])[0];
    const running = Math.max(before.deployed?.major, isResumed ? newest.major : 0);
    if (release && before.deployed) expect(release.includes('(downgrade)')).toBe(files.version < running);
    const deletions = said.match(/^ {2}- /gm)?.length;
    expect(/(\d+) API objects? to delete/.exec(said)?.[1]).toBe(deletions?.toString());

    for (const name of new Set([...before.objects.keys(), ...after.objects.keys()])) {
      const [old, now] = [before.objects.get(name), after.objects.get(name)];
      if (old && isProtected(name)) expect(now?.uid, `${name} is kept`).toBe(old.uid);
      // an announced rollback also undoes what the interrupted run did
      if (isRolledBack && isResumed) continue;
      if (old && old.uid !== now?.uid) expect(shows('-', name), `the deletion of ${name} is shown`).toBe(true);
      else if (!old) expect(shows('+', name), `the creation of ${name} is shown`).toBe(true);
      else if (old.content !== now?.content) expect(shows('~', name), `the change of ${name} is shown`).toBe(true);
      const isIn = ({ deployed }: Observed) =>
        new RegExp(`^kind: ${name.split(' ')[0]}$`, 'm').test(deployed?.manifest ?? '');
      const isDropped = isProtected(name) && isIn(before) && !isIn(after) && files.places[name] === 'nowhere';
      if (isDropped && !wasKilled) expect(said).toContain(`${name} is kept`);
    }
  }

  test('loses no protected object, and does only what its plans show', { timeout: 600_000 }, async () => {
    let [files, log] = [undefined as Files | undefined, ''];
    onTestFinished(({ task }) => void (task.result?.state === 'fail' && console.log(log)));
    // the first run only counts the objects that it creates
    await apply();

    for (let step = 0; step < STEPS; step++) {
      // sometimes the same files again, as after a failure
      if (!files || random() < 0.8) files = nextFiles(files);
      await checkOut(files);
      if (random() < 0.2) await setReady('web', random() < 0.3);
      if (!(await get(NOTE)))
        await send('POST', NOTE.replace('/mine', ''), {
          apiVersion: 'example.com/v1',
          kind: 'Note',
          metadata: { name: 'mine' },
        });
      const options = ['--timeout=3s', ...['--prune', '--retry'].filter(() => random() < 0.4)];
      const [signal, share] = [step && pick('SIGKILL', 'SIGKILL', 'SIGINT', '', '', '', '', ''), random()];
      const before = await observe();
      const began = performance.now();
      const command = running(dir, 'apply', '--objects', '--yes', ...options);
      onTestFinished(() => command.signal('SIGKILL'));
      if (signal && (await command.says(/API objects? to /))) {
        // the work takes about three times as long as its plan, however fast this machine is
        await Promise.race([command.ended, delay(share * 3 * (performance.now() - began))]);
        command.signal(signal as NodeJS.Signals);
      }
      const { status } = await command.ended;
      // a request of a killed process may still arrive
      if (signal) await delay(500);
      const said = command.said();
      log += `\n--- ${JSON.stringify(files)} ${options.join(' ')} ${signal || ''}: ${status}\n${said}`;
      if (status === 76) expect(said).toMatch(/^error: the same upgrade .* has failed before/m);
      else expect(signal ? [0, 1, 130, null] : [0, 1]).toContain(status);
      if (status === 1) expect(said).toMatch(/^error: .*(?:is not ready|hooks failed)/m);
      expect(said).not.toContain('failed too');
      check(before, await observe(), files, said, Boolean(signal));
    }

    const last = { ...nextFiles(files), version: 100, fault: undefined, hasChart: true };
    await checkOut(last);
    await apply(0, '--prune', '--timeout=60s');
    await plan(0, '--prune');
    const desired = Object.keys(OBJECTS).filter((name) => last.places[name] !== 'nowhere');
    expect([...(await observe()).objects.keys()]).toEqual(expect.arrayContaining([...desired, WEB]));
  });
});
