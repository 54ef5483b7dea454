import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { needTool } from '../../support/tools.ts';
import { begin, parsed, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { at, type JsonMap, listAt, textAt } from '../../world/json.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 30 s
const MANIFESTS = '/etc/kubernetes/manifests';
const FILE = `${MANIFESTS}/default_static-web.yaml`;
const web = (image: string, more: JsonMap = {}): JsonMap => ({
  apiVersion: 'v1',
  kind: 'Pod',
  metadata: { name: 'static-web', labels: { role: 'myrole' } },
  spec: { containers: [{ name: 'web', image, command: ['web'], ...more }] },
});

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'the state of static pods',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const say = (...pods: readonly JsonMap[]) =>
      given().clusterFile({ staticPods: pods.map((manifest) => ({ manifest })) });
    const pods = (args: readonly string[], status?: number) =>
      run(given().dir, ['pods', ...args], status === undefined ? {} : { status });
    const list = (status?: number) => pods(['list'], status).stdout;
    /** What is wrong, without line breaks. */
    const problems = () => list(2).replaceAll(/\n +/g, ' ');
    const pod = (name: string) => given().node('cp1').pods()[name];
    /** Waits for the world, which costs little, before it asks. */
    const settled = async (what: string, condition: () => boolean | Promise<boolean>, text: RegExp) => {
      await eventually(what, condition);
      await eventually(what, () => text.test(list().replaceAll(/\n +/g, ' ')));
    };
    const isReady = async () => {
      const { body } = await given().api().request('/api/v1/namespaces/default/pods/static-web-cp1');
      return textAt(body, 'status', 'conditions', 0, 'status') === 'True';
    };

    test('is empty if no pods are declared', () => {
      expect(list(0)).toBe('There are no static pods in the cluster file. `bootstrap pods add FILE` adds\none.\n');
      expect(parsed(pods(['list', '-o', 'json'], 0))).toEqual({
        ok: true,
        pods: [],
        nodes: [],
        notes: [],
      });
    });

    test('shows that a pod is declared, then that it is installed, runs and has a mirror pod', async () => {
      say(web('nginx:1.28'));
      expect(problems()).toContain('default/static-web on cp1: is declared, but not applied yet');
      run(given().dir, ['apply', '--yes'], { status: 0 });
      await eventually('it runs', isReady);
      const text = list(0);
      expect(text).toContain('No problems found');
      expect(text).toMatch(
        /^POD +NODE +SOURCE +RUNS +RESTARTS +MIRROR +LABELS\ndefault\/static-web +cp1 +in place +[\d.]+ \w+ +0 +Ready +role=myrole\n/,
      );
      expect(Math.max(...text.split('\n').map(({ length }) => length))).toBeLessThanOrEqual(80);
      const [found] = listAt(parsed(pods(['list', '-o', 'json'], 0)), 'pods');
      expect(found).toMatchObject({
        pod: 'default/static-web',
        namespace: 'default',
        name: 'static-web',
        node: 'cp1',
        declared: { state: 'running', via: 'file' },
        source: 'in place',
        file: FILE,
        runtime: { state: 'running', restarts: 0, from: 'file', containers: [{ name: 'web', image: 'nginx:1.28' }] },
        mirror: { state: 'seen', ready: true, labels: { role: 'myrole' } },
        problems: [],
      });
      expect(at(found, 'runtime', 'digest')).toBe(at(found, 'declared', 'digest'));
    });

    test('shows a pod with its manifest, and suggests similar names', () => {
      const { stdout } = pods(['show', 'static-web'], 0);
      expect(parse(stdout)).toMatchObject({
        pod: 'default/static-web',
        declared: [{ at: expect.stringMatching(/cluster\.yaml:\d+:\d+/) }],
        nodes: [{ file: FILE, runtime: { containers: [{ name: 'web' }] }, mirror: { labels: { role: 'myrole' } } }],
        manifest: { metadata: { annotations: { 'bootstrap/manifest-digest': expect.any(String) } } },
      });
      const data = parsed(pods(['show', 'default/static-web-cp1', '-o', 'json'], 0));
      expect(textAt(data, 'manifest', 'kind')).toBe('Pod');
      expect(pods(['show', 'static-wep'], 64).stderr).toContain('did you mean "default/static-web"?');
    });

    test('contains the container output of a pod, also for control-plane pods', () => {
      expect(pods(['logs', 'static-web'], 0).stdout).toMatch(/^web (still )?runs$/m);
      expect(pods(['logs', 'etcd', '--tail', '3'], 0).stdout.trimEnd().split('\n')).toHaveLength(3);
      expect(pods(['logs', 'static-web', '--previous'], 1).stderr).toContain(
        'no logs of a previous run of default/static-web',
      );
      expect(pods(['logs', 'nothing'], 64).stderr).toContain('static pod "nothing" does not exist');
      expect(pods(['logs', 'static-web', '--tail', 'x'], 64).stderr).toContain('--tail x: must be a number of lines');
    });

    test('follows new log lines', async () => {
      const following = begin(given().dir, ['pods', 'logs', 'static-web', '--tail', '1', '--follow']);
      await eventually('three more lines', () => following.output.stdout.split('\n').length > 4);
      following.signal('SIGINT');
      expect((await following.ended).status).toBe(130);
    });

    test('shows that an older manifest runs, until the new one is applied', () => {
      say(web('nginx:1.29'));
      const output = problems();
      expect(output).toContain('has an older manifest; the current one is not applied yet');
      expect(output).toContain('what to do: `bootstrap apply --node cp1`');
      run(given().dir, ['apply', '--yes'], { status: 0 });
      expect(list()).not.toContain('not applied');
    });

    test('reports additional and missing files', async () => {
      const node = given().node('cp1');
      const stray = join(node.root, MANIFESTS, 'mine.yaml');
      writeFileSync(stray, JSON.stringify({ ...web('nginx'), metadata: { name: 'mine' } }));
      await settled('the stray pod runs', () => pod('mine')?.running === true, /default\/mine +cp1 +stray +\d/);
      expect(problems()).toContain(
        `default/mine on cp1: is not in the cluster file: unmanaged file ${MANIFESTS}/mine.yaml`,
      );
      rmSync(stray);
      const text = node.read(FILE) ?? '';
      rmSync(join(node.root, FILE));
      await settled('its own has ended', () => !pod('static-web')?.running, /default\/static-web +cp1 +missing +no/);
      expect(problems()).toContain('its file on the node was removed manually');
      mkdirSync(join(node.root, MANIFESTS), { recursive: true });
      writeFileSync(join(node.root, FILE), text, { mode: 0o600 });
      await settled('it runs again', isReady, /No problems found/);
    });

    test('shows that a container crashes, with its last output', async () => {
      const node = given().node('cp1');
      const text = node.read(FILE) ?? '';
      const failing = web('nginx', { env: [{ name: 'FAIL_ON_PURPOSE', value: 'no such upstream' }] });
      writeFileSync(join(node.root, FILE), JSON.stringify(failing));
      await settled(
        'it crashes',
        () => (pod('static-web')?.starts ?? 0) > 4,
        /its container web has exited \(\d+ restarts?\): ".*no such upstream/,
      );
      expect(problems()).toContain('its file on the node was changed manually');
      const causes = () => listAt(parsed(run(given().dir, ['status', '-o', 'json'], { status: 2 })), 'problems');
      await eventually('`status` reports it', () => causes().some((each) => at(each, 'cause') === 'static-pod-down'));
      // a container that has just been restarted has no output yet
      await eventually('it writes why', () => pods(['logs', 'static-web'], 0).stdout.includes('no such upstream'));
      expect(pods(['logs', 'static-web', '--previous'], 0).stdout).toContain('no such upstream');
      writeFileSync(join(node.root, FILE), text);
      await settled('it runs again', isReady, /No problems found/);
    });

    test('also works without an API server, and reports unreachable nodes', async () => {
      const node = given().node('cp1');
      await node.ssh('systemctl stop kubelet');
      rmSync(join(node.root, MANIFESTS, 'kube-apiserver.yaml'));
      const text = list();
      expect(text).toMatch(/default\/static-web +cp1 +in place/);
      await node.kill();
      const { stdout } = pods(['list'], 69);
      expect(stdout).toMatch(/default\/static-web +cp1 +\? +\? +-/);
      expect(stdout).toContain('cp1: cannot connect: ');
    });
  },
);
