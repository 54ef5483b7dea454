import { existsSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrap, bootstrapWith, emptyDir, HA_OPTIONS } from '../support/cli.ts';

// @module-tag slow: 5 s

const ISSUER = { issuer: 'https://id.example.com', clientID: 'kubernetes' };
const set = (access: object) => ['--set', `spec.access=${JSON.stringify(access)}`];

function cluster(...options: readonly string[]) {
  const dir = emptyDir();
  expect(
    bootstrap(dir, 'init', ...HA_OPTIONS, '--name', 'prod', ...set({ admins: { users: ['ann'] } }), ...options).status,
  ).toBe(0);
  return dir;
}

test.each([
  [{ admins: { users: ['system:anonymous'] } }, 'names that start with "system:" are reserved'],
  [{ admins: { groups: ['system:authenticated'] } }, 'names that start with "system:" are reserved'],
  [{ oidc: [{ ...ISSUER, prefix: 'kubeadm:' }] }, 'names that start with "kubeadm:" are reserved'],
  [{ oidc: [{ ...ISSUER, prefix: '' }] }, 'a prefix such as'],
  [{ oidc: [{ ...ISSUER, issuer: 'http://id.example.com' }] }, 'is not an https URL'],
  [
    { oidc: [ISSUER, { ...ISSUER, issuer: 'https://other.example.com' }] },
    'each could log in as the users of the other',
  ],
])('%j is rejected', (access, message) => {
  expect(bootstrap(emptyDir(), 'init', ...HA_OPTIONS, ...set(access))).toMatchObject({
    status: 65,
    stderr: expect.stringContaining(message),
  });
});

test.each([
  ['ha', undefined],
  ['ha,hardened', expect.objectContaining({ enabled: true })],
])(
  'with the profiles %s, a changed issuer does not change the manifest, nor anonymous access',
  (profiles, anonymous) => {
    const dir = cluster();
    const rendered = (oidc: readonly object[]) => {
      expect(bootstrap(dir, 'render', '--profile', profiles, ...set({ oidc }))).toMatchObject({ status: 0 });
      return ['manifests/kube-apiserver.yaml', 'policy/authentication.yaml'].map((file) =>
        readFileSync(join(dir, 'nodes/cp1/etc/kubernetes', file), 'utf8'),
      );
    };
    const [before] = rendered([ISSUER]);
    const [after, authentication = ''] = rendered([
      ISSUER,
      { issuer: 'https://b.example.com', clientID: 'b', prefix: 'b:' },
    ]);
    expect(after).toBe(before);
    expect([parse(authentication).jwt.length, parse(authentication).anonymous]).toEqual([2, anonymous]);
  },
);

test('issuers are rejected together with another authentication file or the old flags', () => {
  const dir = cluster();
  const errorWith = (flag: string) =>
    bootstrap(dir, 'config', 'validate', ...set({ oidc: [ISSUER] }), '--set', `spec.apiServer.extraArgs.${flag}`);
  expect(errorWith('authentication-config=/etc/own.yaml').stderr).toContain(
    'conflicts with your own authentication file',
  );
  expect(errorWith('oidc-issuer-url=https://id.example.com')).toMatchObject({
    status: 65,
    stderr: expect.stringContaining('--authentication-config'),
  });
});

test('only a listed name gets an admin certificate, for twelve hours', () => {
  const dir = cluster();
  expect(bootstrap(dir, 'kubeconfig', 'bob', '--admin')).toMatchObject({ status: 76, stdout: '' });
  expect(bootstrap(dir, 'kubeconfig', 'system:admin', '--admin')).toMatchObject({ status: 64, stdout: '' });
  const { user, notAfter } = JSON.parse(
    bootstrap(dir, 'kubeconfig', 'ann', '--admin', '--out', 'ann.conf', '-o', 'json').stdout,
  );
  expect([user, Math.round((Date.parse(notAfter) - Date.now()) / 36e5)]).toEqual(['ann', 12]);
});

test('--merge says how kubectl finds the context if KUBECONFIG names another file', () => {
  const [dir, HOME] = [cluster(), emptyDir()];
  const merge = (KUBECONFIG: string) => bootstrapWith({ HOME, KUBECONFIG }, dir, 'kubeconfig', 'ann', '--merge').stdout;
  expect(merge('admin.conf')).toContain('next: unset KUBECONFIG; kubectl config use-context');
  expect(merge(`admin.conf:${HOME}/.kube/config`)).toContain('next: kubectl config use-context');
});

test('the kubeconfig for Google comes with the place for its client secret', () => {
  const google = set({ oidc: [{ ...ISSUER, issuer: 'https://accounts.google.com' }] });
  expect(bootstrap(cluster(...google), 'kubeconfig', '--oidc').stderr).toContain('--oidc-client-secret=SECRET');
});

test("--merge keeps the user's settings and a backup of the kubeconfig", () => {
  const [dir, home] = [cluster(), emptyDir()];
  const file = join(home, '.kube/config');
  const merge = (cwd = dir) => bootstrapWith({ HOME: home }, cwd, 'kubeconfig', 'ann', '--admin', '--merge');
  mkdirSync(join(home, '.kube'));
  const own = `# mine
current-context: work
clusters:
- {name: prod, cluster: {server: "https://api.example.com:6443", proxy-url: "socks5://localhost:1080", insecure-skip-tls-verify: true}}
contexts:
- {name: work, context: {cluster: work}}
- {name: ann@prod, context: {cluster: prod, user: old, namespace: shop}}
users: null
`;
  writeFileSync(file, own);
  writeFileSync(`${file}.lock`, '');
  expect([merge().status, existsSync(`${file}.lock`)]).toEqual([75, true]);
  rmSync(`${file}.lock`);
  expect(merge().stdout).toContain('kubectl config use-context ann@prod');
  const text = readFileSync(file, 'utf8');
  expect([text.split('\n')[0], readFileSync(`${file}.bak`, 'utf8'), statSync(file).mode & 0o777]).toEqual([
    '# mine',
    own,
    0o600,
  ]);
  expect(parse(text)).toMatchObject({
    'current-context': 'work',
    clusters: [
      { cluster: { 'proxy-url': 'socks5://localhost:1080', 'certificate-authority-data': expect.any(String) } },
    ],
    contexts: [{ name: 'work' }, { context: { user: 'ann@prod', namespace: 'shop' } }],
    users: [{ name: 'ann@prod' }],
  });
  expect(text).not.toContain('insecure');
  expect(merge(cluster('--set', 'spec.controlPlaneEndpoint=other.example.com')).stderr).toContain(
    'already has a cluster "prod"',
  );
  writeFileSync(file, 'clusters: [');
  expect([merge().status, readFileSync(file, 'utf8')]).toEqual([76, 'clusters: [']);
});
