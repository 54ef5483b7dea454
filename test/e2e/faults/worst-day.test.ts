import { cpSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { caFiles, searchTextsOf } from '../support/certificates.ts';
import { ensureCluster, must, NAMES } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { etcdMembers, kubectl, staticPods } from '../support/kube.ts';
import { apiServerStatus, keepCredentials, type OldCredentials } from '../support/old-credentials.ts';
import { CLUSTER, HOME } from '../support/places.ts';
import { inHost } from '../support/rig.ts';

const SCENARIO = 'command at the wrong moment';
const COPY = join(HOME, 'copy');

const containers = async () => (await staticPods()).map(({ name, container }) => `${name} ${container}`);
const apiServerStatuses = (kept: OldCredentials) => Promise.all(NAMES.map((node) => apiServerStatus(node, kept)));

/** Searches the control-plane nodes for a key, except in the files of containers and programs. */
async function filesWithKey(key: string): Promise<readonly string[]> {
  const [mark = ''] = searchTextsOf(key, []);
  const dirs = '/etc /var/lib/bootstrap /var/lib/kubelet /root /tmp';
  const found = await Promise.all(
    NAMES.map(async (node) => {
      const files = await inHost(node, `grep -rlF -e '${mark}' ${dirs} 2>/dev/null || true`);
      return files
        .split('\n')
        .filter(Boolean)
        .map((file) => `${node}:${file}`);
    }),
  );
  return found.flat();
}

describe('an ordinary command at the wrong moment', { timeout: 45 * 60_000 }, () => {
  let stolen: OldCredentials;
  let oldKey: string;

  beforeAll(async () => {
    await ensureCluster();
    await kubectl('delete', 'configmap', 'kept', '--ignore-not-found');
    await kubectl('create', 'configmap', 'kept', '--from-literal=a=1');
    rmSync(COPY, { recursive: true, force: true });
    cpSync(CLUSTER, COPY, { recursive: true });
    stolen = await keepCredentials('stolen');
    oldKey = caFiles('pki', 'key').get('ca.key') ?? '';
  });

  test('a different data directory for etcd is rejected before anything changes', async () => {
    const [before, members] = [await containers(), await etcdMembers()];
    const ran = await bootstrap('apply', '--yes', '--set', 'spec.etcd.local.dataDir=/var/lib/etcd-new');
    figure(SCENARIO, 'a different etcd data directory: rejected after', ran.seconds, 's');
    expect(ran).toMatchObject({ status: 76 });
    expect(ran.stderr).toContain('etcd stores its data in /var/lib/etcd');
    expect(await containers()).toEqual(before);
    expect(await etcdMembers()).toEqual(members);
    expect(await kubectl('get', 'configmap', 'kept', '-o', 'jsonpath={.data.a}')).toBe('1');
  });

  test('a client that a rotation removed stays rejected after a rollback', async () => {
    expect(await apiServerStatuses(stolen)).toEqual(['200', '200', '200']);
    expect((await filesWithKey(oldKey)).length).toBeGreaterThan(NAMES.length);
    const rotate = ['certs', 'rotate-ca', 'kubernetes', '--apply', '--yes', '--settle', '60s', '--restart-workloads'];
    const ran = must(await bootstrap(...rotate));
    figure(SCENARIO, '`rotate-ca kubernetes` with --settle 60s', ran.seconds, 's');
    expect(await apiServerStatuses(stolen)).toEqual(['401', '401', '401']);
    for (const more of [[], ['--to', '1']]) {
      expect(await bootstrap('rollback', '--yes', ...more)).toMatchObject({ status: 76 });
    }
    expect(await apiServerStatuses(stolen)).toEqual(['401', '401', '401']);
  });

  test('no file on the control-plane nodes contains the removed key, including old revisions', async () => {
    expect(await filesWithKey(oldKey)).toEqual([]);
    expect(readFileSync(join(CLUSTER, 'pki/ca.key'), 'utf8')).not.toBe(oldKey);
  });

  test('an outdated copy of the directory changes nothing, and `apply` reports what it lacks', async () => {
    const before = await containers();
    const ran = await bootstrap('apply', '--yes', '--dir', COPY);
    figure(SCENARIO, '`apply` from an outdated copy: rejected after', ran.seconds, 's');
    expect(ran).toMatchObject({ status: 76 });
    expect(ran.stderr).toMatch(
      /out of date: cp1, cp2, cp3 have newer records\n[\s\S]*rotation of the CA kubernetes, phase distrust/,
    );
    expect(await bootstrap('rollback', '--yes', '--dir', COPY)).toMatchObject({ status: 76 });
    const plan = await bootstrap('plan', '--dir', COPY);
    expect([plan.status, plan.stdout]).toEqual([2, expect.stringContaining('this cluster directory is out of date')]);
    expect((await bootstrap('status', '--dir', COPY)).stdout).toContain('this cluster directory is out of date');
    expect(await containers()).toEqual(before);
    expect(await apiServerStatuses(stolen)).toEqual(['401', '401', '401']);
    expect(await bootstrap('plan')).toMatchObject({ status: 0 });
    expect(await kubectl('get', 'configmap', 'kept', '-o', 'jsonpath={.data.a}')).toBe('1');
  });
});
