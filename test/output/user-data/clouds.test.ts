import { readdirSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { describe, expect, onTestFinished, test } from 'vitest';
import { environmentFilesOf, kubeletFlagsOf, unitCommand } from '../../../src/kubernetes/kubelet/kubelet-unit.ts';
import { readOwn } from '../../../src/output/user-data/merge/merge.ts';
import { providerIdWarnings } from '../../../src/output/user-data/provider-id.ts';
import type { UserDataSettings } from '../../../src/output/user-data/user-data.ts';
import { bootstrap, clusterDir } from '../../support/cli.ts';
import { clusterOf } from '../../support/render-fixtures.ts';
import { newClusterText } from '../../support/repository.ts';
import { canBoot, cloudMachine } from './cloud-machine.ts';
import { PLAIN, poolUserData } from './pool.ts';

const DROP_INS = '/etc/systemd/system/kubelet.service.d';
const SINGLE = { nodes: [{ name: 'cp1', addresses: ['10.0.0.11'] }] };
const EXTERNAL = { ...SINGLE, cloudProvider: 'external' };
const AWS = { provider: 'aws', compress: 'gzip' } as const;
const IGNITION = { ...AWS, format: 'ignition' } as const;

describe.runIf(canBoot())('with the real cloud-init', { tags: ['slow'], timeout: 120_000 }, () => {
  function boot(userData: Buffer, instance = 'i-0abc') {
    const machine = cloudMachine(userData, 'unused');
    onTestFinished(machine.remove);
    const metaData = `instance-id: ${instance}\nlocal-hostname: ip-10-0-1-5.ec2.internal\navailability-zone: us-east-1a\n`;
    machine.write('var/lib/cloud/seed/nocloud/meta-data', metaData);
    machine.systemctl('[ "$2" != is-active ]');
    const { output } = machine.boot();
    expect(output).toContain('the kubelet is starting');
    return { dir: machine.dir, output, has: machine.has };
  }

  function providerIdIn(dir: string) {
    const read = (path: string) => readFileSync(join(dir, path), 'utf8');
    const dropIns = readdirSync(join(dir, DROP_INS)).map((name) => `${DROP_INS}/${name}`);
    const files = new Map(dropIns.map((path) => [path, read(path)]));
    for (const path of environmentFilesOf(files)) files.set(path, read(path));
    return kubeletFlagsOf(unitCommand(files))?.get('provider-id');
  }

  test.each(['readable', 'packed'] as const)('a %s pool on AWS registers its provider ID', async (layout) => {
    const { dir } = boot(await poolUserData(EXTERNAL, { ...AWS, layout }));
    expect(providerIdIn(dir)).toEqual(['aws:///us-east-1a/i-0abc']);
  });

  test('a node that is named after its earlier address registers its provider ID', () => {
    const nodes = [{ name: 'ip-10-0-0-11.ec2.internal', addresses: ['10.0.0.77'] }];
    const dir = clusterDir(
      newClusterText({ ...EXTERNAL, nodes, pki: { extendOnNodes: true }, userData: { provider: 'aws' } }),
    );
    expect([bootstrap(dir, 'init').status, bootstrap(dir, 'user-data').status]).toEqual([0, 0]);
    const booted = boot(readFileSync(join(dir, 'user-data/ip-10-0-0-11.ec2.internal.yaml.gz')));
    expect(providerIdIn(booted.dir)).toEqual(['aws:///us-east-1a/i-0abc']);
  });

  test('a machine outside of EC2 gets no wrong provider ID', async () => {
    const { output, has } = boot(await poolUserData(EXTERNAL, AWS), 'vm-17');
    expect(output).toContain('no EC2 instance ID');
    expect(has('var/lib/kubelet/provider-id.env')).toBe(false);
  });

  test.each(['readable', 'packed'] as const)(
    '%s user-data for Hetzner asks for DHCP on late interfaces',
    async (layout) => {
      const { dir, output } = boot(await poolUserData(SINGLE, { provider: 'hetzner', layout }));
      const file = join(dir, 'etc/systemd/network/zz-bootstrap.network');
      expect(readFileSync(file, 'utf8')).toMatch(/^\[Match\]\nDriver=virtio_net\nName=!eth0\n.*\nDHCP=ipv4\n/s);
      // systemd-networkd does not run as root
      expect(statSync(file).mode & 0o777).toBe(0o644);
      expect(output).not.toContain('no address');
    },
  );
});

test('other user-data has neither a provider ID nor a DHCP fallback', async () => {
  for (const [spec, more] of [
    [SINGLE, AWS],
    [EXTERNAL, { compress: 'gzip' }],
  ] as const)
    expect(String(gunzipSync(await poolUserData(spec, { ...more, layout: 'readable' })))).not.toMatch(
      /provider.id|DHCP/i,
    );
});

test.each<[object, Partial<UserDataSettings>, number]>([
  [{ name: 'cp1' }, AWS, 0],
  [{ name: 'cp1' }, IGNITION, 1],
  [{ name: 'cp1' }, { ...AWS, secrets: { kind: 'none' } }, 1],
  [{ name: 'ip-10-0-0-11' }, IGNITION, 1],
  [{ name: 'ip-10-0-0-12.ec2.internal' }, IGNITION, 1],
  [{ name: 'pool' }, { ...AWS, isGroup: true, format: 'ignition' }, 1],
  [{ name: 'pool' }, { ...AWS, isGroup: true }, 0],
  [{ name: 'ip-10-0-0-11.eu-west-1.compute.internal' }, IGNITION, 0],
  [{ name: 'ip-10-0-0-11.ec2.internal' }, IGNITION, 0],
  [{ name: 'cp1', providerID: 'aws:///eu-west-1a/i-0abc' }, IGNITION, 0],
  [{ name: 'cp1' }, { provider: 'hetzner' }, 0],
])('the node %j with %j causes %i warnings about the cloud controller of AWS', (node, settings, count) => {
  const cluster = clusterOf({ ...EXTERNAL, nodes: [{ addresses: ['10.0.0.11'], ...node }] });
  expect(providerIdWarnings(cluster, { ...PLAIN, ...settings }, cluster.controlPlaneNodes)).toHaveLength(count);
});

test.each(['hostname: "{{ v1.local_hostname }}"', 'fqdn: "w-{{ ds.meta_data.instance_id }}.example.com"'])(
  'a pool rejects a merged file with %s',
  async (line) => {
    const own = readOwn('own.yaml', Buffer.from(`#cloud-config\n${line}\n`));
    await expect(poolUserData(SINGLE, { own: [own] })).rejects.toMatchObject({
      code: 'usage',
      diagnostics: [{ message: expect.stringMatching(/not replaced, so all machines .* the same Node/) }],
    });
  },
);
