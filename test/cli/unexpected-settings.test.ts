import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { bootstrap, emptyDir } from '../support/cli.ts';

const DUAL_NODE = ['--node', 'cp1=10.0.0.11,fd00::11'];

function initialized(...args: readonly string[]) {
  const dir = emptyDir();
  const ran = bootstrap(dir, 'init', '-q', ...args);
  expect(ran.status, ran.stderr).toBe(0);
  return { dir, ...ran };
}

function editClusterFile(dir: string, from: RegExp, to: string): void {
  const file = join(dir, 'cluster.yaml');
  writeFileSync(file, readFileSync(file, 'utf8').replace(from, to));
}

describe('dual stack', () => {
  const forwardingOf = (dir: string, ...args: readonly string[]) =>
    /sh -c '(cd \/proc\/sys\/net\/ipv6[^']*)'/.exec(
      bootstrap(dir, 'user-data', '--compress', 'none', '--node', 'cp1', '--out', '-', ...args).stdout,
    )?.[1];
  const hasNamespaces = existsSync('/proc/sys/net/ipv6') && spawnSync('unshare', ['-n', 'true']).status === 0;

  test('causes a warning if init has chosen it, and the advice leads to IPv4 only', () => {
    const { dir, stdout, stderr } = initialized(...DUAL_NODE, '-o', 'json');
    expect(stderr).toMatch(/^warning: this is a dual-stack cluster.*remove the IPv6 ranges from spec.networking/);
    expect(JSON.parse(stdout).warnings).toEqual([expect.stringContaining('dual-stack')]);
    expect(forwardingOf(dir)).toBeDefined();

    editClusterFile(dir, /,fd00:[\w:]+\/\d+/g, '');

    expect(bootstrap(dir, 'init').status).toBe(0);
    const manifest = readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/manifests/kube-controller-manager.yaml'), 'utf8');
    expect(manifest).not.toContain('fd00');
    expect(forwardingOf(dir)).toBeUndefined();
  });

  test.each(['10.96.0.0/12', '10.96.0.0/12,fd00:96::/112'])('causes no warning with --service-cidr %s', (ranges) => {
    expect(initialized(...DUAL_NODE, '--service-cidr', ranges).stderr).toBe('');
  });

  test.runIf(hasNamespaces)(
    'gets IPv6 forwarding from user-data, and router advertisements only on the machine',
    () => {
      const script = forwardingOf(initialized(...DUAL_NODE).dir)?.replaceAll('$$', '$');
      const conf = 'cd /proc/sys/net/ipv6/conf';
      const boot = `${conf}; echo 0 >all/forwarding; echo 1 >lo/accept_ra; echo 1 >default/accept_ra`;
      const show = 'cat all/forwarding lo/accept_ra default/accept_ra';

      const seen = execFileSync('unshare', ['-n', 'sh', '-c', `${boot}; (${script}); ${show}`], { encoding: 'utf8' });

      expect(seen).toBe('1\n2\n1\n');
    },
  );
});

test('user-data merges a file with binary content', () => {
  const { dir } = initialized('--host', 'node01=10.0.0.21');
  writeFileSync(
    join(dir, 'own.yaml'),
    '#cloud-config\nwrite_files:\n- {path: /etc/note, content: !!binary aGVsbG8K}\n',
  );

  const { stdout } = bootstrap(dir, 'user-data', '--merge', 'own.yaml', '--compress', 'none', '--out', '-');

  expect(stdout).toContain('content: !!binary aGVsbG8K');
});

test('user-data warns that admin.conf lacks the endpoint of --set, and the advice updates it', () => {
  const { dir } = initialized('--endpoint', 'api.example.com', '--node', 'cp1=10.0.0.11');
  const warningsWith = (set: string) => bootstrap(dir, 'user-data', '-q', '--set', set).stderr;
  expect(warningsWith('spec.apiServer.certSANs=[a.example]')).not.toContain('admin.conf');
  expect(warningsWith('spec.controlPlaneEndpoint=lb.example.net')).toMatch(
    /^warning: admin.conf keeps the API endpoint api.example.com:6443, but the machines get lb.example.net:6443/m,
  );

  editClusterFile(dir, /api.example.com/, 'lb.example.net');

  expect(bootstrap(dir, 'render').status).toBe(0);
  expect(readFileSync(join(dir, 'admin.conf'), 'utf8')).toContain('server: https://lb.example.net:6443');
  expect(warningsWith('spec.controlPlaneEndpoint=lb.example.net')).not.toContain('admin.conf');
});
