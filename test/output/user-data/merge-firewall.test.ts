import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { firstBootFiles } from '../../../src/output/user-data/first-boot.ts';
import { packPayload } from '../../../src/output/user-data/formats/payload.ts';
import { firewallWarnings, ufwScript } from '../../../src/output/user-data/merge/firewall.ts';
import { readOwn } from '../../../src/output/user-data/merge/merge.ts';
import { describeDiagnostic } from '../../../src/util/errors.ts';
import { clusterOf, render, specOf } from '../../support/render-fixtures.ts';
import { machineOf, SCRIPTS, scratchBoot } from '../../support/user-data-machine.ts';
import { poolUserData } from './pool.ts';

const NODES = [11, 12, 13].map((host, i) => ({ name: `cp${i + 1}`, addresses: [`10.0.0.${host}`] }));
const SPEC = { ...specOf(3, { networking: { plugin: 'flannel', podSubnet: '10.244.0.0/16' } }), nodes: NODES };
const own = (text: string) => readOwn('own.yaml', Buffer.from(text.startsWith('#!') ? text : `#cloud-config\n${text}`));

function scriptFor(text: string, more = {}): string | undefined {
  const cluster = clusterOf({ ...SPEC, ...more });
  const [node] = cluster.controlPlaneNodes;
  return node && ufwScript(cluster, node, own(text).lines, node.addresses);
}

function warningsFor(text: string, more = {}): readonly string[] {
  const cluster = clusterOf({ ...SPEC, ...more });
  return [...firewallWarnings(cluster, cluster.controlPlaneNodes, own(text).lines)].map(describeDiagnostic);
}

const openedPorts = (text: string) => scriptFor(text)?.match(/(?<=port )\d+/g) ?? [];
const ALL = ['6443', '2379', '2380', '10250', '8472'];

describe('a merged file with ufw', () => {
  test.each([
    'runcmd: [ufw allow OpenSSH, ufw enable]',
    'runcmd: [[ufw, --force, enable]]',
    'runcmd: ["ufw disable; ufw --force reset && echo y | sudo /usr/sbin/ufw enable"]',
    'bootcmd: [[sh, -c, "ufw limit 22/tcp"]]',
    'packages: [fail2ban, ufw]',
    'runcmd: ["sed -i s/ENABLED=no/ENABLED=yes/ /etc/ufw/ufw.conf"]',
    'write_files: [{path: /etc/ufw/ufw.conf, content: ENABLED=yes}]',
    `write_files: [{path: /opt/setup, encoding: b64, content: ${btoa('#!/bin/sh\nufw enable\n')}}]`,
    '#!/bin/sh\nufw \\\n  --force enable\n',
    'runcmd: [ufw allow in on lo, ufw allow in on wg0 to any port 22, ufw allow from $ADMIN to any port 22]',
    'runcmd: [ufw allow 8472/tcp, ufw allow from 192.168.0.0/16, ufw allow from 10.0.0.0/24 to any port 22]',
  ])('gets rules for the cluster, and a warning that lists the ports: %j', (text) => {
    expect(openedPorts(text)).toEqual(ALL);
    expect(warningsFor(text)).toEqual([
      expect.stringMatching(/own\.yaml:2.*opens 6443\/tcp, 2379\/tcp, 2380\/tcp, 10250\/tcp and 8472\/udp/),
    ]);
  });

  test.each([
    'runcmd: [date]',
    'runcmd: [ufw disable]',
    'packages: [ufw]\nruncmd: [[systemctl, disable, --now, ufw]]',
    '#!/bin/sh\n# ufw enable\n',
  ])('gets no rules if ufw stays off: %j', (text) => {
    expect([scriptFor(text), warningsFor(text)]).toEqual([undefined, []]);
  });

  test.each([
    ['ufw allow 6443/tcp', ALL.slice(1)],
    ['ufw allow from 10.0.0.0/24 to any port 2379:2380,10250 proto tcp', ['6443', '8472']],
    ['for p in 6443 8472; do ufw allow from 10.0.0.0/24 to any port $p; done', ['2379', '2380', '10250']],
    ['ufw allow from 10.0.0.0/24', []],
    ['ufw allow in on enp7s0', []],
  ])("does not widen the user's rule `%s`", (rule, ports) => {
    const text = `#!/bin/sh\n${rule}\nufw enable\n`;
    expect(openedPorts(text)).toEqual(ports);
    expect(scriptFor(text)).toContain('ufw route allow to 10.244.0.0/16');
    expect(warningsFor(text)).toHaveLength(ports.length ? 1 : 0);
  });

  test.each(['ufw allow from 198.51.100.1 to any port 6443', 'ufw deny 6443/tcp'])(
    'causes a warning if `%s` keeps the nodes out',
    (rule) => {
      expect(openedPorts(`runcmd: [${rule}]`)).toEqual(ALL.slice(1));
      expect(warningsFor(`runcmd: [${rule}]`)).toContainEqual(
        expect.stringContaining('not allow 6443/tcp from all nodes'),
      );
    },
  );

  test.each(['in on tailscale0', 'in on wg0', 'in on eth1 to any', 'from $NODES', 'from $(cat /etc/network)'])(
    'opens no port, but warns, if `ufw allow %s` may keep the cluster private',
    (rule) => {
      const text = `#!/bin/sh\nufw allow ${rule}\nufw enable\n`;
      expect(openedPorts(text)).toEqual([]);
      expect(warningsFor(text)).toEqual([
        expect.stringMatching(/may not allow 6443\/tcp, .* 8472\/udp from all nodes/),
      ]);
    },
  );

  test.each([
    ['10.0.0.11 10.0.0.12 10.0.0.13', {}, true],
    ['10.0.0.0/24', { nodeSubnet: '10.0.7.0/24' }, true],
    ['10.0.0.0/16', { nodeSubnet: '10.0.7.0/24' }, false],
    ['10.0.0.0/24', {}, false],
  ])('lets the workers of a pool reach each other if it allows %s, with %j', async (sources, pool, needsRule) => {
    const rules = sources.split(' ').map((source) => `ufw allow from ${source}`);
    const made = await poolUserData({ ...SPEC, ...{ nodeGroups: { pool } } }, { own: [own(`runcmd: [${rules}]`)] });
    expect(String(made).includes('port 8472')).toBe(needsRule);
  });

  test('opens only the API on other addresses than that of the node', async () => {
    expect(scriptFor('packages: [ufw]')).toMatch(/to any port 6443 .*to 10\.0\.0\.11 port 8472 proto udp/s);

    const forPool = (pool: object) => {
      const spec = { ...SPEC, nodeGroups: { pool } };
      return poolUserData(spec, { own: [own('packages: [ufw]')] }).then(String);
    };
    expect(await forPool({ nodeSubnet: '10.0.0.0/24' })).toContain('ufw allow to 10.0.0.0/24 port 8472');
    expect(await forPool({})).toContain('ufw allow to any port 8472');
  });

  test('lets keepalived and HAProxy through', () => {
    const balanced = { controlPlaneEndpoint: '10.0.0.10:8443', loadBalancer: { type: 'haproxy-keepalived' } };
    expect(scriptFor('packages: [ufw]', balanced)).toMatch(/to any port 8443 .*from 10\.0\.0\.12 proto vrrp/s);
  });

  test('is opened by the installation, which reports a rejected rule and continues', async () => {
    const boot = scratchBoot();
    onTestFinished(() => boot.remove());
    const [fileSet] = (await render(SPEC)).fileSets;
    if (!fileSet) throw new Error('no files');
    const machine = machineOf(fileSet, { ufw: scriptFor('packages: [ufw]') });
    boot.deliver(
      firstBootFiles(machine, { kind: 'inline' }, packPayload(fileSet), SCRIPTS.only({ ufw: true }, 'packed')),
    );
    boot.write('/fake/ufw', `#!/bin/sh\necho "$*" >>${boot.at('/rules')}\n[ "$5" != 2379 ]\n`, 0o755);

    const { status, stderr } = boot.run({ PATH: `${join(boot.root, 'fake')}:${boot.path}` });
    expect([status, boot.read('/rules').trim().split('\n').length]).toEqual([0, 8]);
    expect(stderr).toContain('ufw has rejected a rule');
  });
});

test.each([
  ['packages: [firewalld]', /firewalld would block 6443\/tcp.* and the pods in 10\.244\.0\.0\/16.*openFirewalld/s],
  ['runcmd: [firewall-cmd --permanent --add-port=6443/tcp --add-port=2379-2380/tcp]', /would block 10250\/tcp, 8472/],
  ['runcmd: [iptables -A INPUT -p tcp --dport 6443 -j ACCEPT, [iptables, -P, INPUT, DROP]]', /can block 2379\/tcp/],
  ['runcmd: [iptables -A INPUT -j REJECT --reject-with icmp-host-prohibited]', /can block 6443/],
  ['write_files: [{path: /etc/iptables/rules.v4, content: "*filter\\n:INPUT DROP [0:0]"}]', /can block 6443/],
  [
    'write_files: [{path: /etc/nftables.conf, content: "type filter hook input priority 0; policy drop;"}]',
    /can block/,
  ],
  ['runcmd: [ufw allow from 10.0.0.0/8, ufw default deny outgoing]', /opens only incoming/],
])('a firewall that the user-data does not open causes a warning: %s', (text, warning) => {
  expect(warningsFor(text)).toEqual([expect.stringMatching(warning)]);
});

test.each([
  ['packages: [firewalld]', { packages: { openFirewalld: true } }],
  ['runcmd: [systemctl disable --now firewalld]', {}],
  ['runcmd: [iptables -A INPUT -s 198.51.100.1 -j DROP]', {}],
  ['#!/bin/sh\niptables -A INPUT -s 10.0.0.0/24,10.244.0.0/16 -j ACCEPT\niptables -P INPUT DROP', {}],
])('a firewall that lets the cluster through causes no warning: %j', (text, more) => {
  expect(warningsFor(text, more)).toEqual([]);
});
