import { describe, expect, onTestFinished, test } from 'vitest';
import { parse } from 'yaml';
import { firstBootFiles } from '../../../src/output/user-data/first-boot.ts';
import { packPayload } from '../../../src/output/user-data/formats/payload.ts';
import { FIREWALL_CMD } from '../../support/firewalld.ts';
import { clusterOf, render, specOf } from '../../support/render-fixtures.ts';
import { needTool } from '../../support/tools.ts';
import { machineOf, SCRIPTS, scratchBoot, userDataFor } from '../../support/user-data-machine.ts';
import { PLAIN, poolUserData } from './pool.ts';

const specWith = (firewallSources: unknown, ...addresses: readonly (readonly string[])[]) => ({
  ...specOf(3, { networking: { plugin: 'flannel', firewallSources }, packages: { openFirewalld: true } }),
  nodes: addresses.map((each, i) => ({ name: `cp${i + 1}`, addresses: each })),
});

/**
 * Boots from the user-data in a network namespace without peers.
 * @param network commands of `ip` for its interface eth0
 */
function bootIn(userData: Buffer, network: readonly string[], programs: Readonly<Record<string, string>> = {}) {
  const boot = scratchBoot();
  onTestFinished(() => boot.remove());
  for (const { path, content, encoding } of parse(String(userData)).write_files)
    if (!path.endsWith('/packages.sh')) boot.write(path, Buffer.from(content, encoding ? 'base64' : 'utf8'));
  boot.write('/var/log/syslog', '');
  for (const [path, text] of Object.entries({ '/usr/bin/firewall-cmd': FIREWALL_CMD, ...programs }))
    boot.write(path, text, 0o755);

  const links = ['link add name eth0 type veth peer name peer', 'link set peer up', 'link set eth0 up'];
  const commands = [
    ...[...links, ...network].map((each) => `ip ${each}`),
    `sh ${boot.at('/etc/bootstrap/install.sh')}`,
  ];
  const env = { BOOTSTRAP_ADDRESS_SECONDS: '0', PATH: `${boot.path}:/usr/sbin` };
  const ended = boot.run(env, ['unshare', '-rn', 'sh', '-ec', commands.join('\n')]);

  const rules = boot.has('/rules') ? boot.read('/rules') : '';
  return {
    ...ended,
    isNode: boot.has('/var/lib/bootstrap/current'),
    open: rules.match(/(?<=^permanent \w+ port=).*/gm) ?? [],
    toVxlan: rules
      .match(/(?<=^permanent .* family=)ipv\d source address=\S+(?= port port=8472)/gm)
      ?.map((each) => each.replace(/ .*=/, ' ')),
  };
}

const ON_SUBNET = ['addr add 10.0.1.11/24 dev eth0', 'route add default via 10.0.1.1'];

describe.runIf(needTool('unshare') && needTool('ip'))('at its first boot', () => {
  test.each([
    [
      'its subnet, but no other route',
      ['10.0.1.11'],
      [...ON_SUBNET, 'route add 10.0.0.0/8 via 10.0.1.1'],
      ['ipv4 10.0.1.0/24'],
    ],
    [
      'the route to the network of a /32',
      ['10.0.1.11'],
      ['addr add 10.0.1.11/32 dev eth0', 'route add 10.0.0.1 dev eth0', 'route add 10.0.0.0/16 via 10.0.0.1'],
      ['ipv4 10.0.0.0/16'],
    ],
    [
      'no network for a /32 with only a default route',
      ['10.0.1.11'],
      ['addr add 10.0.1.11/32 dev eth0', 'route add default dev eth0'],
      [],
    ],
    [
      'a network of each family',
      ['10.0.1.11', 'fd00::11'],
      [...ON_SUBNET, 'addr add fd00::11/64 dev eth0 nodad'],
      ['ipv4 10.0.1.0/24', 'ipv6 fd00::/64'],
    ],
  ])('a node admits %s, and the listed nodes', async (_, addresses, network, own) => {
    const spec = specWith('interface', addresses, ['10.0.2.11'], ['10.0.3.11']);
    const cluster = clusterOf(spec);
    const [node] = cluster.controlPlaneNodes;
    const [fileSet] = (await render(spec)).fileSets;
    if (!node || !fileSet) throw new Error('no node');

    const booted = bootIn((await userDataFor(cluster, node, fileSet, PLAIN)).document.content, network);
    const listed = [...addresses, '10.0.2.11', '10.0.3.11'].map((each) => `ipv${each.includes(':') ? 6 : 4} ${each}`);
    expect(booted, booted.stderr).toMatchObject({ isNode: true, open: ['6443/tcp'], toVxlan: [...own, ...listed] });
  });

  test('a node admits the IPv6 network of its interface if only the pods have that family', async () => {
    const base = specWith('interface', ['10.0.1.11']);
    const subnets = { podSubnet: '10.244.0.0/16,fd10::/56', serviceSubnet: '10.96.0.0/12,fd20::/112' };
    const spec = { ...base, networking: { plugin: 'flannel', firewallSources: 'interface', ...subnets } };
    const cluster = clusterOf(spec);
    const [node] = cluster.controlPlaneNodes;
    const [fileSet] = (await render(spec)).fileSets;
    if (!node || !fileSet) throw new Error('no node');

    const { content } = (await userDataFor(cluster, node, fileSet, PLAIN)).document;
    expect(bootIn(content, [...ON_SUBNET, 'addr add fd00::11/64 dev eth0 nodad']).toVxlan).toContain('ipv6 fd00::/64');
  });

  test("a worker of a pool admits its own network, which is not the control plane's", async () => {
    const userData = await poolUserData(specWith('interface', ['10.0.0.11']));
    expect(bootIn(userData, ON_SUBNET).toVxlan).toEqual(['ipv4 10.0.1.0/24', 'ipv4 10.0.0.11']);
  });

  test.each([
    ['10.0.1.50', true],
    ['10.0.9.50', false],
  ])('a worker of a pool at %s becomes a node: %s', async (address, isNode) => {
    const userData = await poolUserData(specWith(['10.0.0.0/24', '10.0.1.0/24'], ['10.0.0.11']));
    const booted = bootIn(userData, [`addr add ${address}/24 dev eth0`, 'route add default dev eth0']);
    expect(booted, booted.stderr).toMatchObject({ isNode, open: [] });
    expect(booted.stderr.includes('firewalls would block this machine')).toBe(!isNode);
  });

  test.each([
    ['is rejected at the kubelet, but not at the API', '10250', 'No route to host', false],
    ['finds a machine that is off', '*', 'No route to host', true],
    ['finds a stopped kubelet', '10250', 'Connection refused', true],
  ])('a worker that %s (%s, %s) becomes a node: %s', async (_, port, error, isNode) => {
    const bash = `#!/bin/sh\ncase $5 in ${port}) echo 'bash: connect: ${error}' >&2; exit 1 ;; esac\n`;
    const userData = await poolUserData(specWith('interface', ['10.0.1.12']));
    expect(bootIn(userData, ON_SUBNET, { '/bin/bash': bash }).isNode).toBe(isNode);
  });
});

test('the shortest scripts, which make room for the rules on AWS, install the same files', async () => {
  const [fileSet] = (await render(specOf(1))).fileSets;
  if (!fileSet) throw new Error('no files');

  const [usual, shortest] = [false, true].map((smallest) => {
    const boot = scratchBoot();
    onTestFinished(() => boot.remove());
    const scripts = SCRIPTS.only({ smallest, tests: true }, 'packed');
    boot.deliver(firstBootFiles(machineOf(fileSet), { kind: 'inline' }, packPayload(fileSet), scripts));
    expect(boot.run()).toMatchObject({ status: 0 });
    return boot.tree('/etc');
  });
  expect(shortest).toEqual(usual);
});
