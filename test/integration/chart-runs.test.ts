import { execFileSync } from 'node:child_process';
import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { configMap, documents, hookJob, notesDefinition } from '../support/charts.ts';
import { emptyDir } from '../support/cli.ts';
import { hasChartTools, realApi } from '../support/real-api.ts';
import { running } from '../support/running.ts';
import { needTool } from '../support/tools.ts';
import { ENDLESS } from '../support/workload-status.ts';
import { eventually } from '../world/world.ts';

// @module-tag slow: 110 s
const LEASE = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/bootstrap';
const JOB = '/apis/batch/v1/namespaces/default/jobs/migrate';

describe.runIf(hasChartTools() && needTool('kubectl'))(
  'with the real API server and Helm',
  { timeout: 300_000 },
  () => {
    const { dir, write, setSpec, chart, get, send, run, apply, plan, history, uidOf } = realApi();
    const valueIn = async (name: string) => (await get(`/api/v1/namespaces/default/configmaps/${name}`))?.data.value;
    const start = (from = dir) => {
      const command = running(from, 'apply', '--objects', '--yes');
      onTestFinished(() => command.signal('SIGKILL'));
      return command;
    };
    /** As if its holder ran on another machine. */
    const hideHolder = () => send('PATCH', LEASE, { metadata: { annotations: { 'bootstrap/holder': null } } });
    afterEach(() => vi.unstubAllEnvs());

    test('a second run is rejected while the first one runs a hook, and follows a killed one', async () => {
      setSpec({ charts: [await chart('app', '1.0.0', {})] });
      await apply();
      setSpec({ charts: [await chart('app', '2.0.0', { 'templates/hook.yaml': hookJob('migrate', ENDLESS) })] });
      const copy = emptyDir();
      cpSync(dir, copy, { recursive: true, filter: (path) => !path.includes('.etcd') });
      const first = start();
      await eventually('the hook runs', async () => (await uidOf(JOB)) !== undefined, 120);
      const job = await uidOf(JOB);
      const locked = {
        status: 75,
        stderr: expect.stringMatching(/locked since .*: bootstrap apply --objects by \S+ \(process/),
      };
      expect(await start(copy).ended).toMatchObject(locked);
      await hideHolder();
      expect(await start(copy).ended).toMatchObject(locked);
      expect(await uidOf(JOB)).toBe(job);
      await plan(2);

      await first.kill();
      await hideHolder();
      setSpec({ charts: [await chart('app', '3.0.0', { 'templates/map.yaml': configMap('app', '3') })] });
      expect(await apply()).toContain('if it was killed, the lock expires in 30 s');
      expect([await valueIn('app'), (await get(LEASE)).spec]).toEqual(['3', {}]);
    });

    test('a run that has lost its lock changes nothing more', async () => {
      const files = { 'templates/all.yaml': documents(hookJob('slow', ENDLESS), configMap('app', '4')) };
      setSpec({ charts: [await chart('app', '4.0.0', files)] });
      const first = start();
      const slow = JOB.replace('migrate', 'slow');
      await eventually('the hook runs', async () => (await uidOf(slow)) !== undefined, 120);
      await send('PATCH', LEASE, { spec: { holderIdentity: 'another' } });
      // its next renewal finds that out
      await new Promise((resolve) => setTimeout(resolve, 8000));
      const now = new Date().toISOString();
      const conditions = ['SuccessCriteriaMet', 'Complete'].map((type) => ({ type, status: 'True' }));
      await send('PATCH', `${slow}/status`, { status: { startTime: now, completionTime: now, conditions } });
      expect(await first.ended).toMatchObject({ status: 75, stderr: expect.stringContaining('was taken over') });
      expect([await valueIn('app'), (await get(LEASE)).spec.holderIdentity]).toEqual(['3', 'another']);
      await send('PATCH', LEASE, { spec: { holderIdentity: null } });
    });

    test('the record of an interrupted release is dropped when it is uninstalled manually', async () => {
      const records = async () =>
        (await get('/api/v1/namespaces/kube-system/configmaps/bootstrap-addons')).data.records;
      expect(await records()).toContain('isUnfinished');
      setSpec({});
      const env = { ...process.env, KUBECACHEDIR: join(dir, '.cache') };
      execFileSync('helm', ['uninstall', 'app', '--kubeconfig=super-admin.conf'], { cwd: dir, env });
      expect(await apply()).toContain('nothing to do');
      expect(await records()).toBeUndefined();
    });

    test('damaged records of bootstrap and of Helm are replaced', async () => {
      const use = async (version: string) =>
        setSpec({ charts: [await chart('hurt', version, { 'templates/map.yaml': configMap('hurt', version) })] });
      const INVENTORY = '/api/v1/namespaces/kube-system/configmaps/bootstrap-addons';
      const SECRET = 'sh.helm.release.v1.hurt.v1';
      await use('1.0.0');
      await apply();
      const uid = await uidOf('/api/v1/namespaces/default/configmaps/hurt');
      await send('PATCH', INVENTORY, { data: { records: '{"truncated' } });
      await send('PATCH', `/api/v1/namespaces/default/secrets/${SECRET}`, { data: { release: btoa('damaged') } });
      await use('2.0.0');
      const [, command = ''] = /is damaged run `kubectl (.*?)`/.exec(await apply(1)) ?? [];
      execFileSync('kubectl', [...command.split(' '), '--kubeconfig=super-admin.conf', '--cache-dir=.cache'], {
        cwd: dir,
      });
      await apply();
      expect([await valueIn('hurt'), await uidOf('/api/v1/namespaces/default/configmaps/hurt')]).toEqual([
        '2.0.0',
        uid,
      ]);
      expect(JSON.parse((await get(INVENTORY)).data.records)).toHaveProperty(
        ['Helm release default/hurt', 'version'],
        '2.0.0',
      );
    });

    test('a chart that contains its namespace is installed', async () => {
      const files = {
        'templates/own.yaml': 'apiVersion: v1\nkind: Namespace\nmetadata: {name: own, labels: {team: a}}\n',
      };
      setSpec({ charts: [await chart('own', '1.0.0', files, { namespace: 'own' })] });
      await apply();
      expect([history('own', 'own'), (await get('/api/v1/namespaces/own')).metadata.labels.team]).toEqual([
        ['deployed'],
        'a',
      ]);
    });

    test('a chart can use the kinds in its crds/, and the kinds and objects in addons/', async () => {
      write('addons/00.yaml', documents(notesDefinition(['a'], 'file.test'), configMap('token', 'found')));
      const files = {
        'crds/notes.yaml': notesDefinition(['a'], 'own.test'),
        'charts/off/Chart.yaml': 'apiVersion: v2\nname: "off"\nversion: 1.0.0\n',
        'charts/off/crds/notes.yaml': notesDefinition(['a'], 'off.test'),
        'Chart.yaml':
          'apiVersion: v2\nname: asks\nversion: 1.0.0\ndependencies: [{name: "off", version: 1.0.0, condition: sub}]\n',
        'values.yaml': 'sub: false\n',
        'templates/note.yaml': `{{ if not (.Capabilities.APIVersions.Has "file.test/v1/Note") }}{{ fail "no notes" }}{{ end }}
apiVersion: own.test/v1
kind: Note
metadata: {name: mine}
a: {{ (lookup "v1" "ConfigMap" "default" "token").data.value }}
`,
      };
      setSpec({ charts: [await chart('asks', '1.0.0', files)] });
      await apply();
      expect((await get('/apis/own.test/v1/namespaces/default/notes/mine')).a).toBe('found');
      expect(await get('/apis/apiextensions.k8s.io/v1/customresourcedefinitions/notes.off.test')).toBeUndefined();
      await plan(0);
    });

    test('without Helm, everything else is applied, and only a changed chart is an error', async () => {
      setSpec({ charts: [await chart('10-first', '1.0.0', { 'templates/map.yaml': configMap('first', '1') })] });
      write('addons/20.yaml', configMap('old'));
      await apply(0, '--prune');
      vi.stubEnv('PATH', emptyDir());
      write('addons/20.yaml', configMap('file', '1'));
      expect(await apply(0, '--prune')).toContain(
        'not checked, because helm is not installed: the objects of the charts first',
      );
      expect(await Promise.all(['file', 'old', 'first'].map(valueIn))).toEqual(['1', undefined, '1']);
      write('addons/20.yaml', configMap('file', '2'));
      setSpec({ charts: [await chart('10-first', '2.0.0', { 'templates/map.yaml': configMap('first', '2') })] });
      expect(await apply(1)).toContain(
        'helm is not installed, so everything was applied except Helm release default/first',
      );
      expect(await Promise.all(['file', 'first'].map(valueIn))).toEqual(['2', '1']);
      vi.unstubAllEnvs();
      await apply();
    });

    test('the plan through the API shows a downgrade', async () => {
      setSpec({ charts: [await chart('10-first', '1.0.0', {})] });
      expect(await run(2, 'plan', '--kubeconfig', 'super-admin.conf')).toContain('version 2.0.0 → 1.0.0 (downgrade)');
    });

    test('`apply --objects --frozen` rejects an older commit', async () => {
      setSpec({});
      const git = (...args: string[]) =>
        execFileSync('git', ['-c', 'user.name=a', '-c', 'user.email=a@example.com', ...args], { cwd: dir });
      git('init', '--quiet');
      onTestFinished(() => rmSync(join(dir, '.git'), { recursive: true }));
      for (const message of ['older', 'newer']) git('commit', '--quiet', '--allow-empty', '--message', message);
      await apply(0, '--frozen');
      git('reset', '--quiet', 'HEAD~');
      write('addons/20.yaml', configMap('file', '3'));
      expect(await apply(76, '--frozen')).toContain('which was applied last');
      expect(await valueIn('file')).toBe('2');
    });
  },
);
