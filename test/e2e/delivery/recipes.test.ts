import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { servedCertificate } from '../support/certificates.ts';
import { edit, must, NAMES, NODE_ADDRESSES, newHosts, toggleLogLevel } from '../support/cluster.ts';
import { kubectl } from '../support/kube.ts';
import { CLUSTER, HOME, ROOT } from '../support/places.ts';
import { restarted, runningInstances } from '../support/processes.ts';
import { inHost } from '../support/rig.ts';
import { asUser } from '../support/shell.ts';
import { withTestClients } from '../support/test-clients.ts';
import { until } from '../support/until.ts';

const BIN = join(HOME, 'recipes');

/** Lets ssh find the nodes by their names. */
function nameHosts(): void {
  mkdirSync(BIN, { recursive: true });
  writeFileSync(
    join(BIN, 'config'),
    NAMES.map((name) => `Host ${name}\n  HostName ${NODE_ADDRESSES[name]}\n`).join(''),
  );
  writeFileSync(join(BIN, 'ssh'), `#!/bin/sh\nexec ${HOME}/bin/ssh -F ${BIN}/config "$@"\n`, { mode: 0o755 });
}

async function expectModes() {
  const secrets = "/var/lib/etcd $(find /etc/kubernetes -name '*.key' -o -name '*.conf')";
  for (const node of NAMES) {
    expect(await inHost(node, `stat -c '%U %a' ${secrets} | sort -u`)).toBe('root 600\nroot 700\n');
    expect(await inHost(node, 'stat -c %a /etc /etc/systemd /etc/systemd/system /var /var/lib | sort -u')).toBe(
      '755\n',
    );
  }
}

const SPLIT = 'a second, empty cluster';

const run = (command: string) => asUser(CLUSTER, `PATH=${BIN}:$PATH; ${command}`);

const ANSIBLE = 'LC_ALL=C.UTF-8 ANSIBLE_PIPELINING=1 ansible-playbook -i cp1,cp2,cp3';

const RECIPES = [
  ['rsync', 'sh nodes/.delivery/deliver.sh cp1 cp2 cp3'],
  ['Ansible', `${ANSIBLE} nodes/.delivery/deliver.yaml`],
  ['zx', `${ROOT}node_modules/.bin/zx nodes/.delivery/deliver.mjs --via 'ssh root@{}' files cp1 cp2 cp3`],
] as const;

describe.each(RECIPES)('the script for %s', { timeout: 20 * 60_000 }, (_, command) => {
  const deliver = () => run(command);

  test('installs a cluster', async () => {
    await newHosts();
    nameHosts();
    must(await bootstrap('render'));
    // like a copy from git or an archive
    await asUser(CLUSTER, 'find nodes -type d -exec chmod 750 {} + -o -exec chmod 644 {} +');
    await deliver();
    await expectModes();
    must(await bootstrap('apply', '--objects', '--yes'));
    await until(
      'all pods are ready',
      () => kubectl('wait', 'pods', '-nkube-system', '--all', '--for=condition=Ready'),
      240,
    );
  });

  test('delivers a new flag to one API server at a time', async () => {
    const flag = toggleLogLevel('apiServer');
    must(await bootstrap('render'));
    const { watched } = await withTestClients(deliver);
    expect(watched).toMatchObject({ fewestMembers: 3, fewestApis: 2 });
    for (const node of NAMES) expect(await inHost(node, 'pgrep -ax kube-apiserver')).toContain(flag);
    await until('all pods are ready', () => kubectl('wait', 'pods', '-nkube-system', '--all', '--for=condition=Ready'));
  });

  test('renews the certificates without a restart', async () => {
    const before = await runningInstances();
    await run('rm -rf ../older; cp -a . ../older');
    must(await bootstrap('certs', 'renew'));
    await deliver();
    expect(existsSync(join(CLUSTER, 'pki/undelivered.json'))).toBe(false);
    expect(await run(`cd ../older; ! ${command} 2>&1`)).toContain('this cluster directory is behind');
    for (const node of NAMES) {
      const renewed = readFileSync(join(CLUSTER, 'nodes', node, 'etc/kubernetes/pki/apiserver.crt'), 'utf8');
      await until(
        `${node} serves it`,
        async () => String(await servedCertificate(node, 6443)) === renewed || undefined,
      );
    }
    expect(restarted(before, await runningInstances())).toEqual([]);
  });

  test('lets no other user read a key or the etcd data', expectModes);
});

describe('a running cluster with one node', { timeout: 20 * 60_000 }, () => {
  test('grows to three nodes in its cluster file, and render warns', async () => {
    await newHosts();
    nameHosts();
    const nodes = NAMES.map((name) => ({ name, addresses: [NODE_ADDRESSES[name]] }));
    for (const name of ['pki', 'nodes', 'admin.conf', 'super-admin.conf', '.bootstrap-version'])
      rmSync(join(CLUSTER, name), { recursive: true, force: true });
    mkdirSync(join(CLUSTER, 'pki'));
    edit({ 'spec.profiles': ['single'], 'spec.nodes': nodes.slice(0, 1) });
    must(await bootstrap('init'));
    await run('sh nodes/.delivery/deliver.sh cp1');
    must(await bootstrap('apply', '--objects', '--yes'));
    await until('etcd has its mirror pod', () => kubectl('get', 'pod', '-nkube-system', 'etcd-cp1'));

    edit({ 'spec.profiles': ['ha'], 'spec.nodes': nodes });
    expect(must(await bootstrap('render')).stderr).toContain(SPLIT);
    const planned = await bootstrap('plan', '--kubeconfig', 'admin.conf');
    expect(planned).toMatchObject({ status: 2, stderr: expect.stringContaining(SPLIT) });
  });

  test.each(RECIPES)('is not split by the script for %s', async (_, command) => {
    const installed = () => Promise.all(NAMES.map((node) => inHost(node, 'cat /etc/kubernetes/manifests/* | cksum')));
    const before = await installed();
    for (const each of [command, command.replace(/cp1[ ,]/, '')]) expect(await run(`! ${each} 2>&1`)).toContain(SPLIT);
    expect(await installed()).toEqual(before);
  });
});
