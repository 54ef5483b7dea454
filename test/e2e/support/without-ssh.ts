import { execFileSync } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, onTestFinished } from 'vitest';
import { parse } from 'yaml';
import { must } from './cluster.ts';
import { CLUSTER, KUBE_BIN, RIG, ROOT } from './places.ts';
import { admin, type Ran } from './rig.ts';

type Bootstrap = (...args: readonly string[]) => Promise<Ran>;

interface Place {
  readonly cwd: string;
  readonly env?: NodeJS.ProcessEnv;
}

const READER = join(RIG, 'without-ssh-reader.conf');
const ADMIN = join(RIG, 'without-ssh-admin.conf');

const kubectl = (...args: readonly string[]) => admin(join(KUBE_BIN, 'kubectl'), '--kubeconfig', ADMIN, ...args);
const isCordoned = async (node: string) => (await kubectl('get', 'node', node)).includes('SchedulingDisabled');

/**
 * Runs the commands that need only the API in a healthy cluster with three control-plane nodes, and checks their effects. Afterwards, no
 * node is cordoned, and the token of a pool is unchanged.
 * @param bootstrap runs in the cluster directory, without an SSH key
 * @param place that directory, and an environment that can decrypt its keys
 */
export async function checkCommandsWithoutSsh(
  bootstrap: Bootstrap,
  worker: string,
  place: Place = { cwd: CLUSTER },
): Promise<void> {
  const json = async (...args: readonly string[]) => JSON.parse(must(await bootstrap(...args, '-o', 'json')).stdout);
  await writeKubeconfigs(bootstrap, place);

  const { id } = await json('token', 'create');
  const tokenSecret = () =>
    kubectl('-n', 'kube-system', 'get', 'secret', `bootstrap-token-${id}`, '--ignore-not-found');
  expect.soft(await tokenSecret()).toContain(id);
  expect.soft(await json('token', 'list')).toContainEqual(expect.objectContaining({ id }));
  await json('token', 'delete', id);
  expect.soft(await tokenSecret()).toBe('');

  const members: readonly { name: string; leader: boolean }[] = await json('etcd', 'members');
  expect.soft(members).toMatchObject([{ healthy: true }, { healthy: true }, { healthy: true }]);
  expect.soft(await json('etcd', 'alarms')).toEqual([]);

  const leader = members.find((member) => member.leader)?.name ?? '';
  await json('nodes', 'drain', worker, leader);
  expect.soft([await isCordoned(worker), await isCordoned(leader)]).toEqual([true, true]);
  const owners = 'jsonpath={.items[*].metadata.ownerReferences[*].kind}';
  expect
    .soft(await kubectl('get', 'pods', '-A', `--field-selector=spec.nodeName=${worker}`, '-o', owners))
    .not.toContain('ReplicaSet');
  const nodes = await json('nodes', 'list');
  expect.soft(nodes).toContainEqual(expect.objectContaining({ name: worker, state: 'Ready, cordoned' }));
  expect.soft(nodes).toContainEqual(expect.objectContaining({ name: leader, etcd: 'voter' }));
  await json('nodes', 'uncordon', worker, leader);
  expect.soft([await isCordoned(worker), await isCordoned(leader)]).toEqual([false, false]);

  const { changes } = await json('history');
  expect.soft(changes).toContainEqual(expect.objectContaining({ command: `token delete ${id}` }));

  const { live } = await json('certs', 'list', '--live');
  // the scheduler listens only at the loopback address, so its certificate shows that port-forwards work
  for (const { name: node } of members)
    for (const server of ['kube-apiserver', 'etcd', 'kube-scheduler'])
      expect.soft(live.served).toContainEqual(expect.objectContaining({ node, server }));

  // evicted pods may not be ready yet, so the exit status does not matter
  const etcdStatus = async (file: string) =>
    JSON.parse((await bootstrap('status', '--kubeconfig', file, '-o', 'json')).stdout).etcd;
  expect.soft(await etcdStatus(ADMIN)).toMatchObject({ mayFail: 1, leader: expect.not.stringMatching(`^${leader}$`) });
  expect.soft(await etcdStatus(READER)).toMatchObject({ mayFail: null });
}

/** With encrypted keys, admin.conf contains no key. */
async function writeKubeconfigs(bootstrap: Bootstrap, place: Place): Promise<void> {
  onTestFinished(() => {
    for (const file of [READER, ADMIN]) rmSync(file, { force: true });
  });
  must(await bootstrap('kubeconfig', 'reader', '--out', READER));

  // not through `bootstrap`, whose output is logged
  const args = [join(ROOT, 'dist/bootstrap.cjs'), 'pki', 'credential', 'admin'];
  const { status } = JSON.parse(execFileSync(process.execPath, args, { ...place, encoding: 'utf8' }));
  const config = parse(readFileSync(READER, 'utf8'));
  config.users[0].user = {
    'client-certificate-data': btoa(status.clientCertificateData),
    'client-key-data': btoa(status.clientKeyData),
  };
  writeFileSync(ADMIN, JSON.stringify(config), { mode: 0o600 });
}
