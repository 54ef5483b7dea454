import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { program } from '../../src/cli/program.ts';
import { bootstrap, clusterDir, emptyDir, HA_OPTIONS } from '../support/cli.ts';
import { file } from '../support/spec.ts';

// @module-tag slow: 5 s

const words = (line: string) => line.split(' ');

function initialized(): string {
  const dir = emptyDir();
  expect(bootstrap(dir, 'init', '--dir', 'lab', ...HA_OPTIONS).status).toBe(0);
  return dir;
}

describe('a habit from another tool', () => {
  test.each([
    ['upgrade plan', 'upgrade'],
    ['upgrade plan v1.37.0', 'upgrade --to v1.37.0 --dry-run'],
    ['upgrade apply v1.37.0 --yes', 'upgrade --to v1.37.0'],
    ['upgrade 1.37', 'upgrade --to 1.37'],
    ['upgrade node', 'upgrade --to VERSION'],
    ['init prod', 'init --name prod'],
    ['init kubeadm.yaml', 'init --from-kubeadm kubeadm.yaml'],
    ['init phase certs all', 'render'],
    ['init --upload-certs', 'apply'],
    ['init --apiserver-advertise-address=10.0.0.11', 'init --node NAME=ADDRESS'],
    ['apply cluster.yaml', 'apply'],
    ['plan cluster.yaml', 'plan --file cluster.yaml'],
    ['nodes add --worker w1=10.0.0.21', 'nodes add NAME=ADDRESS --role worker'],
    ['nodes add w1=10.0.0.21 --worker', 'nodes add NAME=ADDRESS --role worker'],
    ['join 10.0.0.10:6443 --token abc', 'nodes add NAME=ADDRESS'],
    ['reset -f', 'reset --all'],
    ['config images pull', 'images list'],
    ['config print init-defaults', 'config show'],
    ['etcd backup', 'etcd snapshot'],
    ['etcd verify a.db', 'etcd open FILE'],
    ['user-data -o cp1.yaml', 'user-data --node NAME --out - > FILE'],
    ['user-data --provider proxmox', 'user-data --provider nocloud --iso'],
    ['init --nodes 3', 'init --profile ha'],
    ['certs generate-csr', 'certs csr'],
    ['token generate', 'token create'],
    ['kubeconfig user --client-name ann', 'kubeconfig NAME'],
  ])('gets our command as the hint: %s', (typed, ours) => {
    const dir = clusterDir(file('nodes: [{name: cp1, addresses: [10.0.0.11]}]'));
    const { status, stderr } = bootstrap(dir, ...words(typed));
    expect([status, stderr]).toEqual([64, expect.stringContaining(`\`bootstrap ${ours}\``)]);
  });

  test('is accepted if its meaning is clear', () => {
    const dir = initialized();
    const printed = (line: string) => {
      const ran = bootstrap(dir, ...words(line));
      expect(ran.status, ran.stderr).toBe(0);
      return ran.stdout;
    };
    expect(printed('certs renew all --dry-run -q -d lab')).toMatch(/^would renew \d\d certificates/);
    expect(printed('-d lab -o json config show')).toBe(printed('config show -d lab -o json'));
    expect(printed('--dir=lab certs check-expiration')).toContain('apiserver');
    expect(bootstrap(join(dir, 'lab'), ...words('token create --print-join-command --set x')).stderr).not.toContain(
      'unknown option',
    );
  });
});

describe('a suggested command', () => {
  test('keeps the directory and the profiles', () => {
    const dir = initialized();
    const names = program(() => {}).commands.map((each) => each.name());
    const suggestion = new RegExp(`bootstrap (?:${names.join('|')})\\b.*?(?=\`|, | {3}|$)`, 'g');
    for (const line of [
      'user-data',
      'user-data --secrets none',
      'certs renew',
      'upgrade',
      'apply missing.json',
      'upgrade plan',
      'nodes add w1=10.0.0.21 --role worker --no-apply',
    ]) {
      const { stdout, stderr } = bootstrap(dir, ...words(`${line} --dir lab -p ha --profile small`));
      const suggested = `${stdout}${stderr}`.replaceAll(/\n */g, ' ').match(suggestion) ?? [];
      expect(suggested.length, line).toBeGreaterThan(0);
      for (const command of suggested) expect(command, line).toContain(' --dir lab --profile ha,small');
    }
  });

  test('of init keeps the profiles until the cluster file has them', () => {
    const dir = emptyDir();
    expect(bootstrap(dir, ...words('init --dir lab --profile ha,hardened')).stderr).toMatch(
      /`bootstrap init --profile ha,hardened .* --dir lab`/,
    );
    const { stdout } = bootstrap(dir, 'init', '--dir', 'lab', ...HA_OPTIONS);
    expect(stdout).toContain('bootstrap render --dir lab\n');
  });
});
