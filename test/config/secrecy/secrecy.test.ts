import { describe, expect, test } from 'vitest';
import { settingWithoutSecrets } from '../../../src/config/edit/hide-secrets.ts';
import { credentialPaths } from '../../../src/config/secrecy/credential-paths.ts';
import { isSecret, secrecyOf } from '../../../src/config/secrecy/secrecy.ts';

const S = 'Hq4vXw82LmT7zKe5';
const CERTIFICATE = `-----BEGIN CERTIFICATE-----\n${S}${S}\n-----END CERTIFICATE-----\n`;
const base64 = (text: string) => Buffer.from(text).toString('base64');
const file = (content: string | Buffer, more = {}) =>
  ({ kind: 'file', path: '/etc/app.conf', content, ...more }) as const;

describe('a file', () => {
  test.for([
    ['static tokens', `${S},ann,1,"admins,dev"\n`],
    ['a kubeconfig in JSON', `{"users":[{"name":"a","user":{"token":"${S}"}}]}`],
    ["OpenStack's cloud.conf", `[Global]\nusername=ann\npassword=${S}\n`],
    ['azure.json', `{\n  "aadClientId": "a",\n  "aadClientSecret": "${S}"\n}`],
    ["AWS's credentials", `[default]\naws_secret_access_key = ${S}\n`],
    ['variables for B2', `B2_ACCOUNT_KEY=${S}\n`],
    ['a key with any name', `export TAILNET_KEY="${S}"\n`],
    ["WireGuard's settings", `[Peer]\nPresharedKey = ${S}=\n`],
    ['a script', `#!/bin/sh\ncurl -H "Authorization: Bearer ${S}" \\\n  https://example.com\n`],
    ['a command over several lines', `agent \\\n  --token \\\n  ${S}\n`],
    ['a URL', `deb https://ann:${S}@apt.example.com stable main\n`],
    ['XML', `<server><password>${S}</password></server>`],
    ['a block of YAML', `token: |\n  ${S}\n`],
    ['a list of YAML', `tokens:\n- ${S}\n`],
    ['a map of YAML', `passwords:\n  ann: ${S}\n`],
    ["keepalived's settings", `authentication {\n  auth_pass ${S}\n}\n`],
    ["Redis's settings", `requirepass ${S}\n`],
    ['a webhook', `url: https://hooks.slack.com/services/T0/B0/${S}\n`],
    ["FRR's settings", ` neighbor 10.0.0.1 password ${S}\n`],
    ['a pre-shared key', `10.0.0.1 : PSK "${S}"\n`],
    ['a token in a comment', `# token: ${S}\n`],
    ['a variable with its value first', `env:\n- value: ${S}\n  name: PASSWORD\n`],
  ])('with %s is secret, and no diff shows the secret', ([, text = '']) => {
    expect(isSecret(file(text))).toBe(true);
    expect(isSecret(file(Buffer.from(`\ufeff${text.replaceAll('\n', '\r\n')}`, 'utf16le')))).toBe(true);
    expect(settingWithoutSecrets(text)).not.toContain(S);
    expect(isSecret(file(text, { sensitive: false }))).toBe(false);
  });

  test.for([
    ['/etc/app.conf', 'password = hunter\n'],
    ['/root/.docker/config.json', `{"auths":{"r":{"auth":"${base64('ann:hunter')}"}}}`],
    ['/etc/nginx/users', 'ann:$apr1$OFG3Xybp$ckL0FHDAkoXYIlH9.cysT0\n'],
    ['/root/.pgpass', 'db:5432:*:ann:hunter\n'],
    ['/etc/restic/password', 'hunter\n'],
    ['/etc/postfix/sasl_passwd', '[smtp]:587 ann:hunter\n'],
    ['/etc/restic.env', 'RESTIC_PASSWORD=/k3jf8sl2mxq9vbt7\n'],
    ['/etc/krb5.keytab', '\u0005\u0002'],
  ])('%s is secret even with a simple password', ([path, text = '']) => {
    expect(isSecret(file(text, { path }))).toBe(true);
  });

  test.for([
    ['/etc/nsswitch.conf', 'passwd: sss files systemd\n'],
    ['/etc/containerd/certs.d/a/hosts.toml', '[host."https://auth.mirror.example.com"]\n'],
    ['/etc/motd', 'Basic how-to\nForgot your password: ask the helpdesk\n'],
    ['/etc/pam.d/common-password', 'password required pam_unix.so\n'],
    ['/etc/sudoers.d/ann', 'ann ALL=(ALL) NOPASSWD: ALL\n'],
    ['/etc/ssh/sshd_config', 'PasswordAuthentication no\nPermitRootLogin prohibit-password\n'],
    ['/etc/nginx/nginx.conf', 'proxy_pass http://backend;\n'],
    [
      '/usr/bin/rotate-token.sh',
      'TOKEN=$(cat /run/token)\necho "invalid token: giving up"\ncurl -H "Authorization: Bearer $TOKEN"\n',
    ],
    ['/etc/app.conf', '# password = changeme\ntoken_file = /etc/token\ntoken = /etc/token\nmax_tokens = 100\n'],
    ['/etc/wireguard/peer.conf', `PublicKey = ${S}=\n`],
    ['/etc/install.sh', `SHA256=${'3f9a'.repeat(16)}\n`],
    ['/etc/policy.yaml', 'rules:\n- level: Metadata\n  resources:\n  - resources: [secrets, tokenreviews]\n'],
    ['/etc/hosts.csv', 'worker-rack1,10.0.0.1,eu\n'],
    ['/etc/sa.key', CERTIFICATE],
    ['/etc/token', ''],
  ])('%s is public', ([path, text = '']) => {
    expect(isSecret(file(text, { path }))).toBe(false);
  });

  test('with a private key is secret despite `sensitive: false`', () => {
    expect(secrecyOf(file(`-----BEGIN PRIVATE KEY-----\n${S}`, { sensitive: false }))).toBe('certain');
  });
});

test('the values of a chart are public if they only refer to Secrets, or show examples in comments', () => {
  const values = [
    'existingSecret: db-login',
    'imagePullSecrets: [harbor]',
    'tls: {secret: webhook-cert}',
    'secret:\n  create: true\n  name: argocd-secret',
    '# sshPrivateKey: -----BEGIN OPENSSH PRIVATE KEY-----',
    '# url: http://admin:pass@localhost:9200',
  ].join('\n');
  expect(isSecret(file(values, { isForApi: true }))).toBe(false);
  expect(isSecret(file(`${values}\nclientSecret: purple-monkey`, { isForApi: true }))).toBe(true);
});

test.for([
  ['VAULT_TOKEN', 'hunter', 'likely'],
  ['UPSTREAM', S, 'likely'],
  ['HTTPS_PROXY', 'http://ann:hunter@proxy:3128', 'likely'],
  ['HTTPS_PROXY', 'http://proxy:3128', 'possible'],
  ['UPSTREAM', 'hunter', 'possible'],
  ['GOOGLE_APPLICATION_CREDENTIALS', '/etc/gcp.json', 'possible'],
  ['LOG_LEVEL', 'debug', 'none'],
  ['GOMEMLIMIT', '400MiB', 'none'],
])('the variable %s=%s has the secrecy %s', ([name = '', value = '', secrecy]) => {
  expect(secrecyOf({ kind: 'variable', name, value })).toBe(secrecy);
});

test('objects that exist to be committed are public', () => {
  const sealed = { kind: 'SealedSecret', spec: { encryptedData: { password: `AgB${S}${S}` } } };
  const external = {
    kind: 'ExternalSecret',
    spec: { data: [{ secretKey: 'DB_PASSWORD', remoteRef: { key: 'prod/db' } }] },
  };
  expect([sealed, external].filter((data) => isSecret({ kind: 'object', data }))).toEqual([]);
});

test('flags and variables name credentials, also through a mount', () => {
  const pod = {
    containers: [
      {
        args: ['--cloud-config=/conf/cloud', '--audit-policy-file=/conf/audit', '--tls-cert-file=/conf/crt'],
        env: [{ name: 'RESTIC_PASSWORD_FILE', value: '/phrase' }],
        volumeMounts: [{ name: 'conf', mountPath: '/conf/' }],
      },
    ],
    volumes: [{ name: 'conf', hostPath: { path: '/etc/app' } }],
  };
  expect([...credentialPaths([JSON.stringify(pod)])].sort()).toEqual(['/conf/cloud', '/etc/app/cloud', '/phrase']);
});
