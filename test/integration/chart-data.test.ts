import { execSync } from 'node:child_process';
import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { beforeEach, describe, expect, test } from 'vitest';
import { claim, configMap, deployment, documents, hookJob, notesDefinition } from '../support/charts.ts';
import { hasChartTools, realApi } from '../support/real-api.ts';
import { running } from '../support/running.ts';
import { needTool } from '../support/tools.ts';
import { BROKEN } from '../support/workload-status.ts';

// @module-tag slow: 110 s
const DEFAULT = '/api/v1/namespaces/default';
const claimPath = (name: string) => `${DEFAULT}/persistentvolumeclaims/${name}`;
const mapPath = (name: string) => `${DEFAULT}/configmaps/${name}`;
const notePath = (group: string) => `/apis/${group}/v1/namespaces/default/notes/mine`;

describe.runIf(hasChartTools() && needTool('kubectl'))('the data of charts', { timeout: 300_000 }, () => {
  const { dir, write, setSpec, chart, get, send, apply, plan, history, uidOf, setReady } = realApi();
  const use = async (...args: Parameters<typeof chart>) => setSpec({ charts: [await chart(...args)] });
  const uids = (paths: readonly string[]) => Promise.all(paths.map(uidOf));
  const createNote = async (group: string, fields = {}) => {
    const note = { apiVersion: `${group}/v1`, kind: 'Note', metadata: { name: 'mine' }, ...fields };
    expect((await send('POST', notePath(group).replace('/mine', ''), note)).status).toBe(201);
  };
  const fieldsOf = async (group: string) => {
    const { spec } = await get(`/apis/apiextensions.k8s.io/v1/customresourcedefinitions/notes.${group}`);
    return Object.keys(spec.versions[0].schema.openAPIV3Schema.properties);
  };
  const kubectl = (command = '') =>
    execSync(`${command} --wait=false --kubeconfig super-admin.conf --cache-dir .cache`, { cwd: dir, stdio: 'pipe' });
  const imageOf = async (name: string) =>
    (await get(`/apis/apps/v1/namespaces/default/deployments/${name}`)).spec.template.spec.containers[0].image;
  beforeEach(() => rmSync(join(dir, 'addons'), { recursive: true, force: true }));

  test('a downgrade is announced, and keeps what contains data until the user deletes it', async () => {
    const namespace = 'apiVersion: v1\nkind: Namespace\nmetadata: {name: down}\n';
    const volume = `apiVersion: v1\nkind: PersistentVolume\nmetadata: {name: down}
spec: {accessModes: [ReadWriteOnce], capacity: {storage: 1Gi}, hostPath: {path: /srv/down}}\n`;
    const newer = (...fields: string[]) => ({
      'templates/all.yaml': documents(
        claim('down'),
        volume,
        namespace,
        notesDefinition(fields, 'down.test'),
        configMap('down'),
      ),
    });
    await use('down', '2.0.0', newer('a'));
    await apply();
    await createNote('down.test');
    const paths = [
      claimPath('down'),
      '/api/v1/persistentvolumes/down',
      '/api/v1/namespaces/down',
      notePath('down.test'),
    ];
    const before = await uids(paths);
    await use('down', '1.0.0', {});
    const text = await apply();
    expect(text).toContain('version 2.0.0 → 1.0.0 (downgrade) - ConfigMap default/down');
    expect(text).toContain('1 API object to apply; 1 API object to delete; 1 chart to downgrade');
    expect(await uids([...paths, mapPath('down')])).toEqual([...before, undefined]);
    const commands = [...text.matchAll(/`(kubectl delete .*?)`/g)].map(([, command]) => command);
    expect(commands).toHaveLength(4);

    await use('down', '3.0.0', newer('a', 'b'));
    expect(await apply()).toContain('~ PersistentVolumeClaim default/down: moves into the release');
    expect([await uids(paths), await fieldsOf('down.test')]).toEqual([before, ['a', 'b']]);
    for (const command of commands) kubectl(command);
    expect(await uids(paths.slice(0, 3))).toEqual([undefined, undefined, undefined]);
  });

  test('a rollback keeps what the upgrade has taken from a file, created or dropped', async () => {
    write('addons/data.yaml', documents(claim('taken'), notesDefinition(['a'], 'back.test'), configMap('taken')));
    await use('back', '1.0.0', { 'templates/all.yaml': claim('dropped') });
    await apply();
    await createNote('back.test');
    const paths = [claimPath('taken'), claimPath('dropped'), mapPath('taken'), notePath('back.test')];
    const before = await uids(paths);
    write('addons/data.yaml', '');
    const moved = [claim('taken'), notesDefinition(['a'], 'back.test'), configMap('taken')];
    await use('back', '2.0.0', {
      'templates/all.yaml': documents(...moved, claim('created'), deployment('back', BROKEN)),
    });
    const text = await apply(1, '--timeout=3s');
    expect(text).toMatch(/kubectl delete persistentvolumeclaim created .* was rolled back to revision 1 fix/);
    expect(await uids(paths)).toEqual(before);
    expect(await uidOf(claimPath('created'))).toBeDefined();
    expect(await get('/apis/apps/v1/namespaces/default/deployments/back')).toBeUndefined();
  });

  test('objects move from a release to a file, which can then change and prune them', async () => {
    const objects = (value: string) => [
      claim('out'),
      notesDefinition(['a', value], 'out.test'),
      configMap('out', value),
    ];
    await use('out', '1.0.0', { 'templates/all.yaml': documents(...objects('b')) });
    await apply();
    await createNote('out.test');
    const paths = [claimPath('out'), notePath('out.test'), mapPath('out')];
    const before = await uids(paths);
    write('addons/a.yaml', documents(...objects('c')));
    await use('out', '2.0.0', {});
    expect(await apply()).toContain('~ ConfigMap default/out: moves to addons/a.yaml');
    expect([await uids(paths), await fieldsOf('out.test')]).toEqual([before, ['a', 'c']]);
    write('addons/a.yaml', documents(...objects('d')));
    await apply();
    expect((await get(mapPath('out'))).data.value).toBe('d');

    write('addons/a.yaml', '');
    const advice = '`kubectl delete persistentvolumeclaim out --namespace default`';
    expect(await plan(0)).toContain(advice);
    expect(await apply(0, '--prune')).toContain(advice);
    expect(await uids(paths)).toEqual([before[0], before[1], undefined]);
    expect(await plan(0)).not.toContain(advice);
  });

  test('a claim that is a hook, and the owner of a claim, are kept', async () => {
    const policy = 'helm.sh/hook-delete-policy: "before-hook-creation,hook-succeeded"';
    const hook = claim('hook', `annotations: {helm.sh/hook: "pre-install,pre-upgrade", ${policy}}`);
    await use('hook', '1.0.0', { 'templates/all.yaml': documents(hook, configMap('operator'), configMap('other')) });
    expect(await apply()).toContain('default/hook is kept, although Helm would delete it as a hook');
    const own = async (path: string, owner: string) => {
      const ownerReferences = [{ apiVersion: 'v1', kind: 'ConfigMap', name: owner, uid: await uidOf(mapPath(owner)) }];
      await send('PATCH', path, { metadata: { ownerReferences } });
    };
    await send('POST', `${DEFAULT}/configmaps`, { metadata: { name: 'between' } });
    await own(claimPath('hook'), 'between');
    await own(mapPath('between'), 'operator');
    const paths = [claimPath('hook'), mapPath('operator')];
    const before = await uids(paths);
    await use('hook', '2.0.0', { 'templates/all.yaml': hook });
    expect(await apply(0, '--timeout=20s')).toContain(
      'to delete it, PersistentVolumeClaim default/hook and its data, run `kubectl delete configmap operator --namespace default`',
    );
    expect(await uids([...paths, mapPath('other')])).toEqual([...before, undefined]);
    expect(before).not.toContain(undefined);
  });

  test('a removed release is uninstalled only when its data is deleted or has moved', async () => {
    await use('gone', '1.0.0', { 'templates/all.yaml': documents(claim('gone'), claim('moved'), configMap('gone')) });
    await apply();
    const moved = await uidOf(claimPath('moved'));
    setSpec({});
    write('addons/a.yaml', claim('moved'));
    const [, command] =
      /default\/gone is kept.*? (kubectl delete \S+ \S+ --namespace default)/.exec(await apply(0, '--prune')) ?? [];
    expect(history('default', 'gone')).toEqual(['deployed']);
    kubectl(command);
    await apply(0, '--prune');
    expect([history('default', 'gone'), await uids([claimPath('moved'), mapPath('gone')])]).toEqual([
      [],
      [moved, undefined],
    ]);
  });

  test('an upgrade that an earlier run has finished is never rolled back', async () => {
    await use('late', '1.0.0', { 'templates/all.yaml': deployment('late', 'example.com/late:1') });
    await apply();
    await use('late', '2.0.0', { 'templates/all.yaml': deployment('late', `${BROKEN}:2`) });
    const killed = running(dir, 'apply', '--objects', '--yes');
    await killed.says(/Helm release \S+ changed/);
    await killed.kill();
    expect(await apply(1, '--timeout=2s')).toMatch(/default\/late: is awaited.* is not ready/);
    await setReady('late', true);
    expect(await apply()).toContain('nothing to do');
    await setReady('late', false);
    write('addons/a.yaml', configMap('unrelated'));
    await apply(0, '--timeout=2s');
    expect([await imageOf('late'), history('default', 'late')]).toEqual([`${BROKEN}:2`, ['superseded', 'deployed']]);
  });

  test('an upgrade whose first hook fails leaves the release unchanged', async () => {
    await use('early', '1.0.0', { 'templates/all.yaml': configMap('early') });
    await apply();
    await use('early', '2.0.0', { 'templates/all.yaml': hookJob('early', BROKEN) });
    expect(await apply(1)).toContain('Helm release default/early is unchanged');
    expect(history('default', 'early')).toEqual(['deployed', 'failed']);
  });

  test('neither a rollback nor a downgrade removes fields from a definition among the templates', async () => {
    const files = (image: string, ...fields: string[]) => ({
      'templates/all.yaml': documents(notesDefinition(fields, 'fields.test'), deployment('fields', image)),
    });
    await use('fields', '2.0.0', files('fields:2', 'a', 'b'));
    await apply();
    await use('fields', '3.0.0', files(BROKEN, 'a', 'b', 'c'));
    expect(await apply(1, '--timeout=2s')).toMatch(/stored objects would lose.* was rolled back/);
    await use('fields', '1.0.0', files('fields:1', 'a'));
    expect(await apply()).toContain('stored objects would lose');
    await use('fields', '1.0.1', files('fields:1.1', 'a'));
    await apply();
    expect([await fieldsOf('fields.test'), await imageOf('fields')]).toEqual([['a', 'b', 'c'], 'fields:1.1']);
  });

  // test/rollout/addons/chart-definitions.test.ts has all cases
  describe('in crds/', () => {
    const crds = (group: string, ...fields: string[]) => ({ 'crds/notes.yaml': notesDefinition(fields, group) });

    test('a file wins, also if an outdated copy of the directory lacks it', async () => {
      write('addons/notes.yaml', notesDefinition(['a', 'b'], 'file.test'));
      await use('file', '1.0.0', crds('file.test', 'a'));
      expect(await apply()).toContain('notes.file.test: the copy in addons/notes.yaml takes precedence');
      await createNote('file.test', { b: 'kept' });
      rmSync(join(dir, 'addons/notes.yaml'));
      await use('file', '2.0.0', crds('file.test', 'a'));
      expect(await apply()).toContain('which stored objects would lose');
      expect((await get(notePath('file.test'))).b).toBe('kept');
    });

    test('only an upgrade of the owner removes fields', async () => {
      for (const [version, fields, expected] of [
        ['2.0.0', ['a', 'b'], ['a', 'b']],
        ['1.0.0', ['a'], ['a', 'b']],
        ['3.0.0', ['c'], ['c']],
      ] as const) {
        await use('owner', version, crds('owner.test', ...fields));
        await apply();
        expect(await fieldsOf('owner.test')).toEqual(expected);
      }
    });

    test('a chart may share the copy of another one, but not replace it', async () => {
      const first = await chart('first', '1.0.0', crds('two.test', 'a', 'b'));
      setSpec({ charts: [first, await chart('second', '1.0.0', crds('two.test', 'a', 'b'))] });
      await apply();
      const second = await chart('second', '2.0.0', crds('two.test', 'a'));
      write('addons/a.yaml', configMap('never'));
      setSpec({ charts: [first, second] });
      expect(await apply(76)).toMatch(
        /default\/second would replace the copies that Helm release default\/first .*skipCRDs/,
      );
      expect(await get(mapPath('never'))).toBeUndefined();
      setSpec({ charts: [first, { ...second, skipCRDs: true }] });
      await apply();
      expect(await fieldsOf('two.test')).toEqual(['a', 'b']);
    });

    test('a definition of someone else is left alone', async () => {
      write('theirs.yaml', notesDefinition(['a'], 'theirs.test'));
      kubectl('kubectl apply -f theirs.yaml');
      await use('theirs', '1.0.0', crds('theirs.test', 'a', 'b'));
      expect(await apply()).toContain('notes.theirs.test: it was not installed by bootstrap');
      expect(await fieldsOf('theirs.test')).toEqual(['a']);
    });
  });
});
