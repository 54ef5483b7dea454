import { generateKeyPairSync } from 'node:crypto';
import { describe, expect, it } from 'vitest';
import type { KnownFile } from '../../../src/kubernetes/rules/settings.ts';
import { findings } from './check.ts';

type Flags = Readonly<Record<string, string | readonly string[]>>;

const pem = (type: 'pkcs8' | 'spki') => {
  const { privateKey, publicKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' });
  const key = type === 'pkcs8' ? privateKey.export({ type, format: 'pem' }) : publicKey.export({ type, format: 'pem' });
  return key.toString();
};

const FILES: Readonly<Record<string, KnownFile>> = {
  '/ca.crt': { is: 'certificate', pair: '/ca' },
  '/ca-bundle.crt': { is: 'certificate', pair: '/ca-bundle' },
  '/server.crt': { is: 'certificate', pair: '/server' },
  '/server.key': { is: 'private key', pair: '/server' },
  '/sa.key': { is: 'private key', pair: '/sa' },
  '/sa.pub': { is: 'public key' },
  '/own.key': { is: 'other', text: pem('pkcs8') },
  '/own.pub': { is: 'other', text: pem('spki') },
  '/own.txt': { is: 'other', text: '-----BEGIN PUBLIC KEY-----' },
};
const GATES = [
  ...['LoggingBetaOptions', 'MultiCIDRServiceAllocator', 'DisableAllocatorDualWrite'],
  'StructuredAuthenticationConfiguration',
];

/** All errors and warnings, with hints. */
const report = (flags: Flags, minor = 36, gates: readonly string[] = []) =>
  findings('kube-apiserver', new Map(Object.entries(flags).map(([name, value]) => [name, [value].flat()])), {
    minor,
    gates,
    files: FILES,
  }).map(({ message, hint }) => [message, hint].filter(Boolean).join('; '));

const check = (flags: Flags, minor = 36, gates: readonly string[] = []) =>
  report({ 'authorization-mode': 'Node,RBAC', ...flags }, minor, [...GATES, ...gates]);

const OIDC = { 'oidc-issuer-url': 'https://idp.example.com/a', 'oidc-client-id': 'kubernetes' };
const AUDIT = { 'audit-log-path': '-' };
const BATCH = { ...AUDIT, 'audit-log-mode': 'batch' };

/** Flags that kube-apiserver accepts, similar ones that it rejects, and what the message contains. */
const CASES: readonly (readonly [valid: Flags, invalid: Flags, message: string])[] = [
  [{ 'request-timeout': '0s' }, { 'request-timeout': '-1s' }, '--request-timeout: -1s is negative; use 0 or more'],
  [
    { 'max-requests-inflight': '0' },
    { 'max-requests-inflight': '0', 'max-mutating-requests-inflight': '0' },
    'no request would be allowed',
  ],
  [
    { 'strict-transport-security-directives': 'max-age=1,includeSubDomains' },
    { 'strict-transport-security-directives': 'max-age:1' },
    '"max-age:1" is not a directive',
  ],
  [
    { 'cors-allowed-origins': String.raw`(?i)//example\.com(:|$)` },
    { 'cors-allowed-origins': 'example.com' },
    'does not match the beginning and the end of the host',
  ],
  [
    { 'cors-allowed-origins': '^https://a$' },
    { 'cors-allowed-origins': '^(https://a$' },
    'is not a regular expression',
  ],
  [{ 'cors-allowed-origins': '^(?:a)://b$' }, { 'cors-allowed-origins': '^(?=a)://b$' }, 'that Go lacks'],
  [
    { 'emulated-version': 'kube=1.33' },
    { 'emulated-version': '1.32' },
    '"1.32" is not supported; write 1.36, or an older version down to 1.33',
  ],
  [
    { 'emulated-version': '1.35', 'min-compatibility-version': '1.35' },
    { 'emulated-version': '1.35', 'min-compatibility-version': '1.36' },
    '"1.36" is not supported; write 1.35',
  ],
  [
    { 'emulated-version': '1.35', 'emulation-forward-compatible': 'true' },
    { 'emulated-version': '1.36', 'emulation-forward-compatible': 'true' },
    'needs an older version in --emulated-version',
  ],
  [
    { 'feature-gates': 'kube:A=true,kube:B=true' },
    { 'feature-gates': 'kube:A=true,B=true' },
    'with and without "kube:"',
  ],
  [{ 'feature-gates': 'kube:A=true' }, { 'feature-gates': 'kubelet:A=true' }, '"kubelet" is not a component'],
  [
    { 'etcd-servers-overrides': '/events#https://a:2379;https://b:2379' },
    { 'etcd-servers-overrides': '/events#' },
    '"/events#" is not a resource with servers',
  ],
  [
    { 'encryption-provider-config-automatic-reload': 'true', 'encryption-provider-config': '/e.yaml' },
    { 'encryption-provider-config-automatic-reload': 'true' },
    'needs --encryption-provider-config',
  ],
  [{ 'watch-cache-sizes': 'pods#0' }, { 'watch-cache-sizes': 'pods#-1' }, '"pods#-1" is not a resource with a size'],
  [
    { 'etcd-certfile': '/server.crt', 'etcd-keyfile': '/server.key' },
    { 'etcd-certfile': '/server.crt', 'etcd-keyfile': '/sa.key' },
    '--etcd-keyfile: /sa.key is not the private key of /server.crt',
  ],
  [OIDC, { 'oidc-client-id': 'kubernetes' }, '--oidc-client-id: needs --oidc-issuer-url too'],
  [OIDC, { ...OIDC, 'oidc-issuer-url': 'https://idp.example.com?a=b' }, 'is not an HTTPS URL without user, query'],
  [
    { ...OIDC, 'service-account-issuer': 'https://idp.example.com' },
    { ...OIDC, 'service-account-issuer': 'https://idp.example.com/a' },
    'is the issuer of service accounts',
  ],
  [
    { ...OIDC, 'oidc-username-claim': 'email' },
    { ...OIDC, 'oidc-username-claim': '' },
    '--oidc-username-claim: is empty',
  ],
  [
    { 'authentication-config': '/a.yaml' },
    { ...OIDC, 'authentication-config': '/a.yaml' },
    '--authentication-config and --oidc-issuer-url, --oidc-client-id cannot be combined; keep the flags',
  ],
  [
    { 'service-account-issuer': ['https://a', 'https://b'] },
    { 'service-account-issuer': ['https://a', 'https://a'] },
    '"https://a" is listed twice',
  ],
  [{ 'service-account-issuer': '' }, { 'service-account-issuer': ['https://a', ''] }, 'one of the issuers is empty'],
  [{ 'service-account-issuer': 'api' }, { 'service-account-issuer': '10.0.0.1:6443' }, 'is not a valid URL'],
  [
    { 'service-account-jwks-uri': 'https://a/jwks' },
    { 'service-account-jwks-uri': 'http://a/jwks' },
    'does not begin with https://',
  ],
  [
    { 'service-account-max-token-expiration': '1h' },
    { 'service-account-max-token-expiration': '59m' },
    'use 1h or more, at most 2^32 seconds',
  ],
  [
    { 'service-account-signing-key-file': '/own.key' },
    { 'service-account-signing-key-file': '/own.pub' },
    '/own.pub contains no valid private key',
  ],
  [
    { 'client-ca-file': '/ca.crt' },
    { 'client-ca-file': '/sa.pub' },
    '/sa.pub contains a public key, not a certificate',
  ],
  [
    {
      'client-ca-file': '/ca-bundle.crt',
      'requestheader-client-ca-file': '/ca.crt',
      'requestheader-allowed-names': 'a',
    },
    { 'client-ca-file': '/ca-bundle.crt', 'requestheader-client-ca-file': '/ca.crt' },
    '--requestheader-client-ca-file: is the CA of --client-ca-file',
  ],
  [
    { 'proxy-client-cert-file': '/server.crt' },
    { 'proxy-client-cert-file': '/server.crt', 'proxy-client-key-file': '/sa.key' },
    '/sa.key is not the private key of /server.crt',
  ],
  [{ 'authorization-mode': 'RBAC' }, { 'authorization-mode': 'RBAC,RBAC' }, 'RBAC is listed twice'],
  [
    { 'authorization-mode': 'RBAC,ABAC', 'authorization-policy-file': '/abac.json' },
    { 'authorization-mode': 'RBAC,ABAC' },
    'ABAC needs --authorization-policy-file',
  ],
  [
    { 'authorization-webhook-version': 'v2' },
    { 'authorization-webhook-config-file': '/hook.conf' },
    '--authorization-webhook-config-file: needs the mode Webhook',
  ],
  [
    { 'authentication-token-webhook-version': 'v2' },
    { 'authentication-token-webhook-version': 'v2', 'authentication-token-webhook-config-file': '/hook.conf' },
    'is not a supported version; write v1',
  ],
  [{ 'authorization-mode': '' }, { 'authorization-mode': 'AlwaysAllow' }, 'every authenticated user has full access'],
  [{ 'audit-log-mode': 'Batch' }, { ...AUDIT, 'audit-log-mode': 'Batch' }, 'write batch, blocking or blocking-strict'],
  [{ 'audit-log-maxsize': '-1' }, { ...AUDIT, 'audit-log-maxsize': '-1' }, '--audit-log-maxsize: -1 is negative'],
  [
    { ...AUDIT, 'audit-log-batch-buffer-size': '0' },
    { ...BATCH, 'audit-log-batch-buffer-size': '0' },
    '--audit-log-batch-buffer-size: must be greater than 0',
  ],
  [
    {
      ...BATCH,
      'audit-log-batch-throttle-enable': 'true',
      'audit-log-batch-throttle-qps': '1',
      'audit-log-batch-throttle-burst': '1',
    },
    { ...BATCH, 'audit-log-batch-throttle-enable': 'true', 'audit-log-batch-throttle-qps': '1' },
    '--audit-log-batch-throttle-burst: must be greater than 0',
  ],
  [
    { ...AUDIT, 'audit-log-truncate-max-batch-size': '102400' },
    { ...AUDIT, 'audit-log-truncate-max-batch-size': '102399' },
    '102399 is less than the maximum size of an event (102400)',
  ],
  [
    { 'enable-admission-plugins': 'PodSecurity', 'disable-admission-plugins': 'Priority' },
    { 'enable-admission-plugins': 'PodSecurity', 'disable-admission-plugins': 'PodSecurity' },
    '"PodSecurity" is also enabled',
  ],
  [
    { 'enable-admission-plugins': 'EventRateLimit', 'admission-control-config-file': '/a.yaml' },
    { 'enable-admission-plugins': 'EventRateLimit' },
    '"EventRateLimit" needs a configuration',
  ],
  [{}, { 'peer-ca-file': '/ca.crt' }, 'needs the feature gate UnknownVersionInteroperabilityProxy'],
  [
    { 'coordinated-leadership-lease-duration': '11s' },
    { 'coordinated-leadership-lease-duration': '10s' },
    '--coordinated-leadership-lease-duration must be greater than --coordinated-leadership-renew-deadline',
  ],
  [
    { 'advertise-address': 'fd00::1', 'service-cluster-ip-range': 'fd01::/112' },
    { 'advertise-address': 'fd00::1', 'service-cluster-ip-range': '10.96.0.0/16,fd01::/112' },
    'fd00::1 is not an IPv4 address',
  ],
  [{ 'apiserver-count': '1' }, { 'apiserver-count': '0' }, 'use a number at least 1'],
  [
    { 'kubelet-preferred-address-types': 'InternalIP' },
    { 'kubelet-preferred-address-types': 'internalip' },
    '"internalip" is not a type of address',
  ],
];

/** The same for rules of all Kubernetes components. */
const SHARED: typeof CASES = [
  [
    { 'tls-cert-file': '/server.crt', 'tls-private-key-file': '/server.key' },
    { 'tls-cert-file': '/server.crt', 'tls-private-key-file': '/sa.key' },
    '/sa.key is not the private key of /server.crt',
  ],
  [{}, { 'tls-cert-file': '/server.crt' }, '--tls-cert-file: needs --tls-private-key-file too'],
  [
    { 'tls-sni-cert-key': '/server.crt,/server.key:a.example.com' },
    { 'tls-sni-cert-key': '/server.key,/server.crt' },
    '/server.key contains a private key, not a certificate',
  ],
  [
    { 'tls-cipher-suites': 'TLS_AES_128_GCM_SHA256', 'tls-min-version': 'VersionTLS13' },
    { 'tls-cipher-suites': 'TLS_AES_128_GCM_SHA256' },
    'add TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256',
  ],
  [{ 'tls-curve-preferences': '29,23' }, { 'tls-curve-preferences': '29,29' }, '29 is listed twice'],
  [{ 'tls-curve-preferences': '4588' }, { 'tls-curve-preferences': '1' }, '1 is not a supported curve'],
  [{ 'log-flush-frequency': '1s' }, { 'log-flush-frequency': '0s' }, 'must be greater than 0'],
  [{ vmodule: 'a=1' }, { vmodule: 'a=1', 'logging-format': 'json' }, 'only works with --logging-format=text'],
  [
    { 'log-json-info-buffer-size': '0' },
    { 'log-json-info-buffer-size': '64Ki' },
    'needs the feature gate LoggingAlphaOptions',
  ],
  [
    { 'show-hidden-metrics-for-version': '1.35' },
    { 'show-hidden-metrics-for-version': '1.36' },
    '"1.36" is not the previous minor version; write "1.35"',
  ],
  [{ 'disabled-metrics': 'a_total' }, { 'disabled-metrics': 'a-total' }, '"a-total" is not the name of a metric'],
  [{ 'allow-metric-labels': 'a,b=c' }, { 'allow-metric-labels': 'a=c' }, '"a" is not a metric and a label'],
  [
    { 'allow-metric-labels-manifest': '/labels.yaml' },
    { 'allow-metric-labels-manifest': '/labels.yaml', 'allow-metric-labels': 'a,b=c' },
    '--allow-metric-labels-manifest and --allow-metric-labels cannot be combined',
  ],
  [
    { 'requestheader-group-headers': 'X-Remote-Group' },
    { 'requestheader-group-headers': 'X-Remote-Group, ' },
    '" " is empty',
  ],
];

describe('the rules of kube-apiserver', () => {
  it.each([...CASES, ...SHARED])('accept %o and reject %o', (valid, invalid, message) => {
    expect(check(valid)).toEqual([]);
    expect(check(invalid)).toEqual(expect.arrayContaining([expect.stringContaining(message)]));
  });

  it('exclude --authorization-mode if a file configures the modes', () => {
    const flags = { 'authorization-config': '/a.yaml' };
    expect(report(flags, 36, GATES)).toEqual([]);
    expect(check({ 'authorization-config': '' })).toEqual([]);
    expect(check(flags)).toEqual([
      '--authorization-config and --authorization-mode cannot be combined; remove one of them: authorization-mode: null',
    ]);
  });

  it('depend on feature gates', () => {
    const uid = { 'requestheader-uid-headers': 'X-Remote-Uid' };
    expect(check(uid, 36, ['RemoteRequestHeaderUID'])).toEqual([]);
    expect(check(uid)).toEqual([expect.stringContaining('needs the feature gate RemoteRequestHeaderUID')]);
    const own = { 'requestheader-uid-headers': 'X-Uid' };
    expect(check(own, 36, ['RemoteRequestHeaderUID'])).toEqual([
      expect.stringContaining('does not contain X-Remote-Uid'),
    ]);
  });

  it('depend on the minor version', () => {
    expect(check({ 'disabled-metrics': 'a-total' }, 35)).toEqual([]);
  });

  it('limit the size of service subnets if the API server stores their addresses in bitmaps', () => {
    const range = { 'service-cluster-ip-range': '10.96.0.0/11' };
    expect(report({ ...range, 'authorization-mode': 'RBAC' }, 33)).toEqual([
      expect.stringContaining(
        '10.96.0.0/11 is too large: the API server supports at most 20 host bits; use /12 or smaller',
      ),
    ]);
    expect(check(range)).toEqual([]);
  });
});
