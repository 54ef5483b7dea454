import { readdirSync, readFileSync, renameSync, rmSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { emptyDir } from '../../support/cli.ts';
import { needTool } from '../../support/tools.ts';
import { alive, run, sharedWorld } from '../../world/commands.ts';
import { textAt } from '../../world/json.ts';
import type { World } from '../../world/world.ts';

// @module-tag slow: 30 s
const TIMEOUT_MS = 600_000;
const KEPT = '/api/v1/namespaces/default/configmaps/kept';
const ETCD = '/etc/kubernetes/manifests/etcd.yaml';

/** An object that must be there whatever is done. */
async function keep(world: World): Promise<void> {
  const body = {
    apiVersion: 'v1',
    kind: 'ConfigMap',
    metadata: { name: 'kept', namespace: 'default' },
    data: { a: '1' },
  };
  const { status } = await world.api().request('/api/v1/namespaces/default/configmaps', { method: 'POST', body });
  expect(status).toBe(201);
}

async function expectKept(world: World): Promise<void> {
  const { body } = await world.api().request(KEPT);
  expect(textAt(body, 'data', 'a')).toBe('1');
}

/** Files below a directory in which this key stands. */
function filesWithKey(root: string, pem: string): readonly string[] {
  const body = pem.replace(/-----[^-]+-----|\s/g, '');
  return readdirSync(root, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map((entry) => join(entry.parentPath, entry.name))
    .filter((path) => statSync(path).size < 1 << 20)
    .filter((path) => readFileSync(path, 'latin1').replace(/\s/g, '').includes(body));
}

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a command at the wrong moment',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);

    test('a new data directory for etcd is rejected, and all objects are kept', async () => {
      const world = given();
      run(world.dir, ['apply', '--yes'], { status: 0 });
      await keep(world);
      const before = alive(world, 'cp1');
      const elsewhere = ['--set', 'spec.etcd.local.dataDir=/var/lib/etcd-new'];
      const { stderr } = run(world.dir, ['apply', '--yes', ...elsewhere], { status: 76 });
      expect(stderr).toContain('spec.etcd.local.dataDir: cp1: etcd stores its data in /var/lib/etcd;');
      expect(stderr).toContain('mount it at /var/lib/etcd');
      expect(alive(world, 'cp1')).toEqual(before);
      await expectKept(world);
    });

    test('a stopped node without its etcd manifest is not treated as a new cluster', async () => {
      const world = given();
      const node = world.node('cp1');
      await node.kill();
      renameSync(join(node.root, ETCD), join(node.root, 'etcd.yaml'));
      await node.start();
      const { stderr } = run(world.dir, ['apply', '--yes', '--set', 'spec.etcd.local.dataDir=/var/lib/etcd-new'], {
        status: 76,
      });
      expect(stderr).toContain('etcd stores its data in /var/lib/etcd');
      run(world.dir, ['apply', '--yes'], { status: 0 });
      await expectKept(world);
    });

    test('a node with an unmounted etcd disk is not treated as a new cluster', async () => {
      const world = given();
      const node = world.node('cp1');
      const data = join(node.root, 'var/lib/etcd');
      await node.kill();
      renameSync(data, `${data}.away`);
      renameSync(join(node.root, ETCD), join(node.root, 'etcd.yaml'));
      await node.start();
      const { stderr } = run(world.dir, ['apply', '--yes'], { status: 76 });
      expect(stderr).toMatch(
        /etcd has run on cp1, but no control-plane node has its data any more[\s\S]*the etcd disk is mounted/,
      );
      await node.kill();
      rmSync(data, { recursive: true, force: true });
      renameSync(`${data}.away`, data);
      await node.start();
      run(world.dir, ['apply', '--yes'], { status: 0 });
      await expectKept(world);
    });

    test('the key of a CA that becomes external is deleted on the control-plane nodes, including older revisions', () => {
      const world = given();
      const { root } = world.node('cp1');
      const key = readFileSync(join(world.dir, 'pki/ca.key'), 'utf8');
      expect(filesWithKey(root, key).length).toBeGreaterThan(0);
      run(world.dir, ['certs', 'export', 'kubernetes', '--remove-key', '--yes', '--out', emptyDir()], { status: 0 });
      expect(filesWithKey(world.dir, key)).toEqual([]);
      expect(run(world.dir, ['plan'], { status: 2 }).stdout).toMatch(
        /deletes {2}revisions? .* on cp1: they contain a removed CA or key/,
      );
      run(world.dir, ['apply', '--yes'], { status: 0 });
      expect(filesWithKey(root, key)).toEqual([]);
      expect(run(world.dir, ['status'], { status: 0 }).stdout).toContain('No problems found');
    });
  },
);
