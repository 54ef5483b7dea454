import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { edit, must, NAMES, newHosts, toggleLogLevel, waitUntilHealthy } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { allReady, bootWith, OUT } from '../support/first-boot.ts';
import { etcdMembers, filesOn, kubectl } from '../support/kube.ts';
import { HOME, ROOT } from '../support/places.ts';
import { ended, inHost, rig, startRig } from '../support/rig.ts';
import { until } from '../support/until.ts';

const SCENARIO = 'user-data';
/** The administrator's address in the network of the rig. */
const SERVER = '10.99.0.1:8099';

describe('new machines become control-plane nodes automatically', { timeout: 15 * 60_000 }, () => {
  test('three machines with only their user-data become a cluster before the first login', async () => {
    await newHosts();
    must(await bootstrap('user-data', '--provider', 'nocloud', '--out', OUT));
    const began = await bootWith(NAMES);
    // grants admin.conf its permissions, also without SSH
    must(await bootstrap('apply', '--objects', '--yes'));
    figure(SCENARIO, 'from power-on until the API has its objects', (Date.now() - began) / 1000, 's');
    await kubectl('rollout', 'status', '-n', 'kube-system', 'deployment/coredns');
    figure(SCENARIO, 'from power-on until CoreDNS is ready', (Date.now() - began) / 1000, 's');
    expect(await kubectl('logs', '-n', 'kube-system', '-l', 'k8s-app=kube-dns')).not.toContain('Failed to watch');
    const ready = await allReady();
    figure(SCENARIO, 'from power-on until 12 of 12 pods are Ready', (ready - began) / 1000, 's');
    expect(await etcdMembers()).toMatchObject({ healthy: 3 });
    for (const name of NAMES) {
      expect(await inHost(name, 'cloud-init status'), name).toContain('status: done');
      expect(await logins(name), name).toBe('');
    }
  });

  test('`plan` finds no changes, and `status` no problems', async () => {
    const plan = await bootstrap('plan');
    expect([plan.status, plan.stdout]).toEqual([0, expect.stringContaining('nothing to do')]);
    // CoreDNS may still be starting
    await waitUntilHealthy();
  });

  test('other users cannot read keys, and no temporary file of the first boot remains', async () => {
    for (const name of NAMES) {
      expect(await inHost(name, 'ls -d /etc/bootstrap /var/lib/cloud/scripts/per-boot/* 2>/dev/null || true')).toBe('');
      const open = 'grep -rlE -- "-----BEGIN [A-Z ]*PRIVATE KEY" /etc/kubernetes /var/lib/bootstrap /var/lib/cloud';
      const readable = await inHost(name, `${open} | xargs -r stat -c "%a %n" | grep -v "^600 " || true`);
      expect(readable, name).toBe('');
    }
  });

  test('after a power failure nothing runs twice: the files and the revision are the same', async () => {
    const before = await filesOn('cp2');
    await rig('kill', 'cp2');
    await rig('start', 'cp2');
    // The API still reports the pods as Ready, and a kubelet that starts before containerd exits and is restarted after 10 s.
    await waitUntilHealthy();
    await allReady();
    expect(await filesOn('cp2')).toEqual(before);
    expect(await inHost('cp2', 'cat /var/lib/bootstrap/current')).toBe('1\n');
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
  });

  test('`apply` installs the next revision, and `rollback` returns to the first', async () => {
    toggleLogLevel('scheduler');
    must(await bootstrap('apply', '--yes'));
    must(await bootstrap('rollback', '--yes', '--to', '1'));
    expect(await inHost('cp1', 'cat /var/lib/bootstrap/current')).toBe('1\n');
    must(await bootstrap('apply', '--yes'));
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
  });
});

describe('the example of docs/guides/user-data.md', { timeout: 15 * 60_000 }, () => {
  test('turns Debian images with containerd and no kubelet into a control plane, from readable and packed user-data', async () => {
    await newHosts();
    edit({ 'spec.packages': { repository: 'https://pkgs.k8s.io/core:/stable:' } });
    const [example] =
      /^#cloud-config\n.*?(?=^```)/ms.exec(readFileSync(join(ROOT, 'docs/guides/user-data.md'), 'utf8')) ?? [];
    const file = join(HOME, 'example.yaml');
    writeFileSync(file, example ?? '');
    const options = ['--provider', 'nocloud', '--out', OUT, '--merge', file];
    must(await bootstrap('user-data', ...options));
    must(await bootstrap('user-data', ...options, '--node', 'cp3', '--packed'));
    const isReadable = (name: string) =>
      readFileSync(join(OUT, name, 'user-data'), 'utf8').includes('- kube-apiserver');
    expect(NAMES.map(isReadable)).toEqual([true, true, false]);
    const began = await bootWith(NAMES, ['cloud-image', 'stock-containerd']);
    must(await bootstrap('apply', '--objects', '--yes'));
    await allReady();
    figure(
      SCENARIO,
      'from power-on of Debian images without a kubelet until 12 of 12 pods are Ready',
      (Date.now() - began) / 1000,
      's',
    );
    for (const name of NAMES)
      expect(await inHost(name, 'apt-mark showhold; ls -d /srv/volumes'), name).toBe('kubelet\n/srv/volumes\n');
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
    await waitUntilHealthy();
  });

  /** Runs a command on cp3 while etcd is stopped, and reboots. @returns whether etcd is started */
  async function startsEtcdAfter(command: string): Promise<boolean> {
    await inHost('cp3', `systemctl stop kubelet; crictl ps -q --name etcd | xargs -r crictl stop; ${command}`);
    await rig('kill', 'cp3');
    await rig('start', 'cp3');
    await until(
      'the kubelet runs',
      async () => (await inHost('cp3', 'systemctl is-active kubelet || :')) === 'active\n' || undefined,
    );
    return (await inHost('cp3', 'ls /etc/kubernetes/manifests')).includes('etcd.yaml');
  }

  test('a node that boots without its etcd data starts etcd only when the data is back', async () => {
    expect(await startsEtcdAfter('mv /var/lib/etcd/member /var/lib/etcd/away')).toBe(false);
    expect(await startsEtcdAfter('mv /var/lib/etcd/away /var/lib/etcd/member')).toBe(true);
    await waitUntilHealthy();
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
  });

  test('if the data is lost, `apply` adds the node as a new member', async () => {
    expect(await startsEtcdAfter('rm -r /var/lib/etcd/member')).toBe(false);
    must(await bootstrap('apply', '--yes'));
    expect(await etcdMembers()).toMatchObject({ healthy: 3 });
    expect(await startsEtcdAfter(':')).toBe(true);
    await waitUntilHealthy();
  });
});

describe('secrets that are not in the user-data', { timeout: 15 * 60_000 }, () => {
  test('with --secrets none the kubelets wait until `apply` installs the secrets', async () => {
    await newHosts();
    must(await bootstrap('user-data', '--provider', 'nocloud', '--out', OUT, '--secrets', 'none'));
    await bootWith(NAMES);
    for (const name of NAMES) {
      await until(`cloud-init is done on ${name}`, () => isDone(name));
      expect(await inHost(name, 'systemctl is-active kubelet || true'), name).toBe('inactive\n');
      const keys = 'find /etc/kubernetes /var/lib/kubelet -name "*.key" -o -name admin.conf';
      expect(await inHost(name, keys), name).toBe('');
    }
    must(await bootstrap('apply', '--yes'));
    await allReady();
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
  });

  test('with --secrets fetch the machines wait until they can download their files, and then become a cluster', async () => {
    await newHosts();
    const fetched = ['--secrets', 'fetch', '--url', `http://${SERVER}/`];
    must(await bootstrap('user-data', '--provider', 'nocloud', '--out', OUT, ...fetched));
    await bootWith(NAMES);
    for (const name of NAMES) {
      const told = async () =>
        /cannot download the payload from .*; retrying/.test(
          await inHost(name, 'cat /var/log/cloud-init-output.log'),
        ) || undefined;
      await until(`${name} says what it waits for`, told);
      expect(await inHost(name, 'ls -A /etc/kubernetes/manifests 2>/dev/null || true'), name).toBe('');
    }
    const server = startRig(['admin', 'python3', '-m', 'http.server', '8099', '--directory', OUT]);
    try {
      must(await bootstrap('apply', '--objects', '--yes'));
      await allReady();
    } finally {
      server.kill();
      await ended(server);
    }
    for (const name of NAMES) expect(await logins(name), name).toBe('');
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
  });
});

const isDone = async (name: string) =>
  (await inHost(name, 'cloud-init status || true')).includes('status: done') || undefined;

/** Returns the SSH logins from the journal of a host. */
const logins = (name: string): Promise<string> =>
  inHost(name, 'journalctl -q --no-pager -o cat | grep -E "^Accepted " || true');
