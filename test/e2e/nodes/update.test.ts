import { beforeAll, describe, expect, test } from 'vitest';
import { bootstrap, startBootstrap } from '../support/bootstrap.ts';
import { ensureCluster, must, NAMES } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubeJson } from '../support/kube.ts';
import { inHost } from '../support/rig.ts';
import { withTestClients } from '../support/test-clients.ts';
import { until } from '../support/until.ts';
import { newHost } from '../support/worker.ts';

const SCENARIO = 'updates of the distribution';
const WORKERS = { w1: '10.99.0.101', w2: '10.99.0.102' };
const ALL = [...NAMES, ...Object.keys(WORKERS)];
const REBOOTED = ['cp2', 'w2'];

/**
 * Makes a directory of the host its only package source, with a newer `probe` than the installed one, and a newer `containerd`.
 * @param postinst runs when `probe` is updated
 */
const offerUpdates = (postinst: string) => `set -e; rm -rf /srv/packages; mkdir /srv/packages; cd /srv/packages
build() {
  tree=$(mktemp -d); chmod 755 $tree; mkdir $tree/DEBIAN
  printf 'Package: %s\\nVersion: %s\\nArchitecture: all\\nMaintainer: test\\nDescription: test\\n' $1 $2 >$tree/DEBIAN/control
  printf '#!/bin/sh\\n%s\\n' "$3" >$tree/DEBIAN/postinst; chmod 755 $tree/DEBIAN/postinst
  dpkg-deb --build -Znone $tree $1_$2.deb >/dev/null
}
build probe 1 :; dpkg -i probe_1.deb >/dev/null; rm probe_1.deb
build probe 2 '${postinst}'; build containerd 99 :
for file in *.deb; do
  dpkg-deb -f $file; printf 'Filename: ./%s\\nSize: %s\\nSHA256: %s\\n\\n' $file $(stat -c %s $file) $(sha256sum $file | cut -d' ' -f1)
done >Packages
rm -f /etc/apt/sources.list.d/*; echo 'deb [trusted=yes] file:/srv/packages ./' >/etc/apt/sources.list`;

const onAll = (command: string) => Promise.all(ALL.map(async (name) => (await inHost(name, command)).trim()));

const cordoned = async () =>
  (await kubeJson('get', 'nodes')).items
    .filter(({ spec }: { spec: { unschedulable?: boolean } }) => spec.unschedulable)
    .map(({ metadata }: { metadata: { name: string } }) => metadata.name);

/** The nodes whose state before their update is stored. */
const recorded = async () =>
  (await kubeJson('get', 'nodes')).items
    .filter(({ metadata }: { metadata: { annotations: object } }) => 'bootstrap/before-update' in metadata.annotations)
    .map(({ metadata }: { metadata: { name: string } }) => metadata.name);

describe('three control-plane nodes and two workers', { timeout: 30 * 60_000 }, () => {
  beforeAll(async () => {
    await ensureCluster();
    for (const name of Object.keys(WORKERS)) await newHost(name);
    const workers = Object.entries(WORKERS).map((each) => each.join('='));
    must(await bootstrap('nodes', 'add', ...workers, '--role', 'worker', '--yes'));
    for (const name of ALL) {
      const reboot = REBOOTED.includes(name) ? '; touch /run/reboot-required' : '';
      await inHost(name, offerUpdates(`touch /run/installing; sleep 5${reboot}`));
    }
  }, 20 * 60_000);

  test('get their updates without a failed write, although the command is killed during an installation', async () => {
    const [runtimes, boots] = [await onAll('containerd --version'), await onAll('cat /proc/sys/kernel/random/boot_id')];
    const planned = await bootstrap('nodes', 'update', '--all', '--dry-run');
    expect([planned.status, planned.stdout.match(/probe$/gm)?.length]).toEqual([2, 5]);
    const { did, written, watched } = await withTestClients(async () => {
      const killed = startBootstrap('nodes', 'update', '--all', '--yes');
      await until(
        'cp2 installs its update',
        async () => (await inHost('cp2', 'ls /run')).includes('installing') || undefined,
      );
      killed.kill();
      await killed.ended;
      return must(await bootstrap('nodes', 'update', '--all', '--yes'));
    });
    figure(SCENARIO, '`nodes update`, resumed at the second node', did.seconds, 's');
    figure(SCENARIO, 'writes: sent, retried once, failed', `${written.writes}, ${written.retried}, ${written.failed}`);
    expect(written, written.seen.join('\n')).toMatchObject({ failed: 0, kept: written.acknowledged });
    expect(watched.fewestMembers).toBeGreaterThanOrEqual(2);
    expect(await onAll('dpkg-query -W probe | cut -f 2')).toEqual(ALL.map(() => '2'));
    expect(await onAll('containerd --version; apt-mark showhold')).toEqual(runtimes);
    const now = await onAll('cat /proc/sys/kernel/random/boot_id');
    expect(ALL.filter((_, i) => now[i] !== boots[i])).toEqual(REBOOTED);
    expect(await cordoned()).toEqual([]);
    expect(must(await bootstrap('nodes', 'update', '--all', '--yes')).stdout).toContain('nothing to do');
  });

  test('if updates break two workers and the command is killed, a repair of the first one is not enough', async () => {
    await newHost('w3');
    must(await bootstrap('nodes', 'add', 'w3=10.99.0.103', '--role', 'worker', '--yes'));
    // these kubelets pass their health check between two exits
    const dropIn = '/etc/systemd/system/kubelet.service.d/99-exits.conf';
    const restart = 'systemctl daemon-reload; systemctl restart kubelet';
    const breakKubelet = `printf "[Service]\\nRuntimeMaxSec=15\\nRestartSec=1\\n" >${dropIn}; ${restart}; sleep 35`;
    await inHost('w1', offerUpdates(':'));
    await inHost('w2', offerUpdates(breakKubelet));
    await inHost('w3', offerUpdates(`${breakKubelet}; until [ -e /run/continue ]; do sleep 1; done`));
    const update = ['nodes', 'update', 'w1', 'w2', 'w3', '--max-unavailable', '2', '--yes'];

    const killed = startBootstrap(...update);
    const readRecord = async () => JSON.stringify(await kubeJson('-n', 'kube-system', 'get', 'configmap', 'bootstrap'));
    await until(
      'the failure of w2 is recorded',
      async () => /keeps exiting/.test(await readRecord()) || undefined,
      300,
    );
    killed.kill();
    await killed.ended;
    await inHost('w3', 'touch /run/continue');
    await inHost('w2', `rm ${dropIn}; ${restart}`);

    expect((await bootstrap('status')).stdout).toMatch(/w3.*keeps exiting/);
    expect((await bootstrap(...update)).stderr).toContain('w3 fails its test');
    expect(await cordoned()).toEqual(['w3']);
    expect(await recorded()).toEqual(['w1', 'w2', 'w3']);

    await inHost('w3', `rm ${dropIn}; ${restart}`);
    must(await bootstrap(...update));
    expect(await recorded()).toEqual([]);
    expect(await cordoned()).toEqual([]);
  });
});
