import { mkdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import { describe, expect, test } from 'vitest';
import { sshConfigIn } from '../../support/sshd.ts';
import { needTool } from '../../support/tools.ts';
import { alive, marks, parsed, readyPods, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { type JsonMap, listAt, mapAt, mergePatch, textAt } from '../../world/json.ts';
import { leaveToKubeadm } from '../../world/kubeadm.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 50 s
const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps';
const DIGEST = `sha256:${'7'.repeat(64)}`;
const NODES = ['cp1', 'cp2', 'cp3'];

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a cluster created by kubeadm',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(3);
    const dir = () => join(given().dir, 'adopted');
    const init = () => [
      ...['init', '--from-cluster', '../admin.conf'],
      ...NODES.flatMap((name, i) => {
        const { sshd } = given().node(name);
        const { host, port, user, identityFile } = sshd;
        const ssh = { host, port, user, identityFile, configFile: sshConfigIn(dir(), sshd) };
        return ['--set', `spec.nodes[${i}].ssh=${JSON.stringify(ssh)}`];
      }),
    ];

    test('is read with its CAs, keys and manual changes on its nodes, and is not changed', async () => {
      const world = given();
      run(world.dir, ['apply', '--yes'], { status: 0 });
      await leaveToKubeadm(world, edited);
      const seen = () => NODES.map((node) => [marks(world, node), alive(world, node)]);
      let [before, since] = [seen(), Date.now()];
      await eventually('no pod restarts any more', async () => {
        const now = seen();
        if (!isDeepStrictEqual(now, before)) [before, since] = [now, Date.now()];
        return Date.now() - since > 5000 && (await readyPods(world)).length === 12;
      });
      const body: JsonMap = { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'before' }, data: { a: 'b' } };
      // the balancer may not have noticed yet which apiservers have restarted
      await eventually('the API takes an object', () =>
        world
          .api()
          .request(CONFIG_MAPS, { method: 'POST', body })
          .then(
            ({ status }) => status === 201,
            () => false,
          ),
      );
      mkdirSync(dir());

      const result = parsed(run(dir(), [...init(), '-o', 'json'], { status: 0 }));
      expect(seen()).toEqual(before);
      const carried = listAt(result, 'carried').map((each) => `${textAt(each, 'to')} ${textAt(each, 'file')}`);
      const scheduler = '/etc/kubernetes/manifests/kube-scheduler.yaml';
      expect(carried).toContain(`spec.scheduler.extraArgs.v cp1:${scheduler}`);
      expect(carried).toContain(`spec.nodes[1].scheduler.extraArgs.profiling cp2:${scheduler}`);
      for (const file of ['ca.key', 'etcd/ca.key', 'sa.key', 'nodes/cp2/apiserver.crt'])
        expect(readFileSync(join(dir(), 'pki', file))).toEqual(readFileSync(join(world.dir, 'pki', file)));
    });

    test('is adopted one node at a time, and keeps its objects and data', async () => {
      const world = given();
      expect(run(dir(), ['apply', '--yes'], { status: 0 }).stderr).toMatch(/^One at a time: /m);
      const { body } = await world.api().request(`${CONFIG_MAPS}/before`);
      expect(mapAt(body, 'data')).toEqual({ a: 'b' });
      for (const node of NODES) {
        const scheduler = world.node(node).manifests()['kube-scheduler.yaml'];
        expect(scheduler).toContain('--v=3');
        expect(scheduler).toContain(DIGEST);
        expect(scheduler?.includes('--profiling=false')).toBe(node === 'cp2');
      }
    });

    test('is not taken over twice', () => {
      expect(run(dir(), init(), { status: 0 }).stdout).toContain('is complete and up to date');
      run(dir(), ['plan'], { status: 0 });
    });
  },
);

function edited(node: string, component: string, pod: JsonMap): JsonMap {
  if (component !== 'kube-scheduler') return pod;
  const [container = {}] = listAt(pod, 'spec', 'containers');
  const more = ['--v=3', ...(node === 'cp2' ? ['--profiling=false'] : [])];
  const command = [...listAt(container, 'command'), ...more];
  const image = `${textAt(container, 'image')}@${DIGEST}`;
  return mergePatch(pod, { spec: { containers: [mergePatch(container, { command, image })] } }) as JsonMap;
}
