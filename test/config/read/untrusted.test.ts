import { cpSync, mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { type LoadOptions, loadCluster } from '../../../src/config/load.ts';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';
import { emptyDir } from '../../support/cli.ts';
import { file } from '../../support/spec.ts';

const NODE = 'nodes: [{name: cp1, addresses: [10.0.0.11]}]';

/** A cluster directory inside another one that contains a secret. */
function site(files: Readonly<Record<string, string>> = {}): string {
  const dir = join(emptyDir(), 'cluster');
  mkdirSync(join(dir, 'pki'), { recursive: true });
  for (const [path, text] of Object.entries({
    '../ci-secret': 'hush',
    'pki/ca.key': 'hush',
    'pki/ca.crt': 'open',
    ...files,
  }))
    writeFileSync(join(dir, path), text);
  return dir;
}

function load(dir: string, spec: string, more: Partial<LoadOptions> = {}) {
  const text = file(`${NODE}\n${spec}`);
  return loadCluster({ file: join(dir, 'cluster.yaml'), shown: 'cluster.yaml', text, profileFolders: [], ...more })
    .cluster;
}

function diagnostics(dir: string, spec: string): readonly string[] {
  try {
    load(dir, spec);
    return [];
  } catch (error) {
    if (error instanceof BootstrapError) return error.diagnostics.map(describeDiagnostic);
    throw error;
  }
}

describe('an untrusted cluster file', () => {
  test('cannot refer to files outside of the cluster directory, even through links', () => {
    const dir = site({ 'policy.yaml': 'a: b' });
    symlinkSync('../ci-secret', join(dir, 'link'));
    symlinkSync('..', join(dir, 'up'));
    symlinkSync('policy.yaml', join(dir, 'inner-link'));
    const outside = [
      '../ci-secret',
      join(dir, '../ci-secret'),
      '/etc/passwd',
      'link',
      'up/ci-secret',
      '~/.ssh/id',
      'x/../../ci-secret',
    ];
    for (const name of outside) {
      for (const spec of [
        `files: [{path: /etc/a, source: ${name}}]`,
        `patches: [{target: etcd, source: ${name}}]`,
        `staticPods: [{source: ${name}}]`,
        `ssh: {configFile: ${name}}`,
      ]) {
        // the position of the file name, without its quotes
        const column = spec.lastIndexOf(name) + 3;
        expect(diagnostics(dir, spec), spec).toEqual([
          expect.stringMatching(
            new RegExp(
              `^cluster\\.yaml:5:${column}: .* is outside of the cluster directory; copy it to .*--trust-cluster-file`,
            ),
          ),
        ]);
      }
    }
    for (const name of ['policy.yaml', 'inner-link', 'pki/ca.crt', join(dir, 'policy.yaml'), './pki/../policy.yaml'])
      expect(diagnostics(dir, `files: [{path: /etc/a, source: ${name}}]`), name).toEqual([]);
  });

  test("cannot refer to bootstrap's own secrets", () => {
    const names = [
      'pki/ca.key',
      'super-admin.conf',
      'admin.conf',
      '.super-admin.conf.tmp-0123456789ab',
      'nodes/cp1/etc/kubernetes/admin.conf',
    ];
    const dir = site({ 'super-admin.conf': 'hush' });
    for (const name of names) {
      expect(diagnostics(dir, `files: [{path: /etc/a, source: ${name}}]`), name).toEqual([
        expect.stringContaining(`"${name}" is one of bootstrap's own secrets`),
      ]);
    }
  });

  test('cannot refer to secrets of another cluster directory, even through links or renamed directories', () => {
    const dir = site();
    mkdirSync(join(dir, 'a/pki'), { recursive: true });
    for (const name of ['admin.conf', 'notes', 'pki/ca.key', 'pki/ca.crt', 'pki/sa.pub'])
      writeFileSync(join(dir, 'a', name), 'hush');
    cpSync(join(dir, 'a/pki'), join(dir, 'copy'), { recursive: true });
    symlinkSync('a/pki', join(dir, 'link'));
    for (const name of [
      'a/pki/ca.key',
      'a/admin.conf',
      'copy/ca.key',
      'link/ca.key',
      'a/../a/./pki//ca.key',
      join(dir, 'a/pki/ca.key'),
    ])
      expect(diagnostics(dir, `files: [{path: /x, source: ${name}}]`), name).toEqual([
        expect.stringContaining(`"${name}" is one of bootstrap's own secrets`),
      ]);
    for (const name of ['a/pki/ca.crt', 'a/notes'])
      expect(diagnostics(dir, `files: [{path: /x, source: ${name}}]`), name).toEqual([]);
  });

  test('can use outside files and any ssh_config with --trust-cluster-file', () => {
    const dir = site({ ssh_config: 'ProxyCommand x' });
    const { controlPlaneNodes: nodes } = load(
      dir,
      'ssh: {configFile: ssh_config}\nfiles: [{path: /etc/a, source: ../ci-secret}]',
      {
        trusted: true,
      },
    );
    expect(String(nodes[0]?.files[0]?.content)).toBe('hush');
    expect(nodes[0]?.ssh).toMatchObject({ configFile: join(dir, 'ssh_config') });
    expect(nodes[0]?.ssh.config).toBeUndefined();
  });
});

describe('an ssh_config that a cluster file refers to', () => {
  const said = (text: string) => diagnostics(site({ ssh_config: text }), 'ssh: {configFile: ssh_config}');

  test('is passed to ssh with the content that was checked', () => {
    const text = `# the bastion's "own" keys; $HOME
Host *
  UserKnownHostsFile /var/lib/rig/run/known_hosts
  IdentitiesOnly yes
\thostname=%h.example.com
  ProxyJump ann@bastion.example.com:2222,[fd00::1]
  Ciphers ^aes256-gcm@openssh.com

Match host *.example.com user root
  IdentityFile "~/my keys/id_%h"
Match final all

Host gcloud
  CheckHostIP=no
  GSSAPIAuthentication no
  ForwardAgent no
  ControlMaster "no"
  ProxyCommand none
  SendEnv LANG LC_*
  IgnoreUnknown UseKeychain
`;
    expect(said(text)).toEqual([]);
    const [node] = load(site({ ssh_config: text }), 'ssh: {configFile: ssh_config}').controlPlaneNodes;
    expect(node?.ssh.config).toBe(text);
  });

  test.each([
    'ProxyCommand id',
    '  proxycommand=id',
    'PROXYCOMMAND = "id"',
    '"ProxyCommand" id',
    'Proxy"Command" id',
    '=ProxyCommand id',
    '\fProxyCommand id',
    'LocalCommand id',
    'PermitLocalCommand yes',
    'KnownHostsCommand /bin/id',
    'PKCS11Provider /tmp/x.so',
    'SecurityKeyProvider /tmp/x.so',
    'XAuthLocation /tmp/x',
    'Include ~/other',
    'ControlPath /tmp/x',
    'LocalForward 1 a:1',
    'RemoteForward 1 a:1',
    'DynamicForward 1',
    'ForwardAgent yes',
    'SendEnv *',
    'Match exec id',
    'Match host a exec id',
    'Match host a !exec id',
    'Match host=a exec id',
    'Match host "a" exec "id"',
    'Match all exec id',
    "HostName a';id;'",
    'HostName $(id)',
    'HostName -oProxyCommand=id',
    'User -x',
    'ProxyJump a,-oProxyCommand=id',
    'ProxyJump -x@a',
    'ProxyJump a`id`',
    'UserKnownHostsFile ${AWS_SECRET}',
    `Host ${'a'.repeat(1000)}`,
    'Host',
  ])('is rejected for %j, with its line', (line) => {
    expect(said(`Host *\n${line}\n  IdentitiesOnly yes`)).toEqual([
      expect.stringMatching(
        /^ssh_config:2:\d+: spec\.ssh\.configFile: .* can do more on this machine than connect to a host; remove it/,
      ),
    ]);
  });
});

test.each(['$(id)', 'a%h', "a'b", 'a;b', 'a`b`', '${HOME}/id', 'a"b'])(
  'the name of an SSH key file cannot be %j',
  (name) => {
    expect(diagnostics(site(), `ssh: {identityFile: ${JSON.stringify(name)}}`)).toEqual([
      expect.stringContaining('is not a file name without special characters of ssh or a shell'),
    ]);
  },
);
