import { expect, it } from 'vitest';
import type { KnownFile } from '../../../src/kubernetes/rules/settings.ts';
import { check } from './check.ts';

const FILES: Readonly<Record<string, KnownFile>> = {
  '/a.crt': { is: 'certificate', pair: 'a' },
  '/a.key': { is: 'private key', pair: 'a' },
  '/b.key': { is: 'private key', pair: 'b' },
};
const found = (words: string, minor = 6) => check('etcd', words, { minor, files: FILES });

it.each([
  '--heartbeat-interval=250 --election-timeout=1250',
  '--election-timeout=50000',
  '--auto-compaction-retention=8',
  '--auto-compaction-retention=90m',
  '--log-outputs=stderr,/var/lib/etcd/etcd.log --enable-log-rotation',
  '--log-outputs=/etcd.log --enable-log-rotation --log-rotation-config-json={"maxsize":10,"compress":true}',
  '--log-level=WARN',
  '--log-level=warning',
  '--discovery-endpoints=https://10.0.0.30:2379 --discovery-token=abc',
  '--distributed-tracing-sampling-rate=-1',
  '--enable-distributed-tracing --distributed-tracing-sampling-rate=1000000',
  '--feature-gates=LeaseCheckpoint=true,LeaseCheckpointPersist=true',
  '--feature-gates=AllAlpha=true',
  '--tls-min-version=TLS1.3',
  '--cipher-suites=TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256 --listen-client-urls=https://10.0.0.11:2379',
  '--cert-file=/a.crt --key-file=/a.key --trusted-ca-file=/a.crt',
  '--peer-cert-allowed-cn=etcd',
  '--max-learners=0',
  '--auth-token=',
  '--auth-token=jwt,priv-key=/sa.key,sign-method=RS256,ttl=10m',
])('etcd starts with %s', (words) => {
  expect(found(words)).toEqual([]);
});

it.each([
  ['--heartbeat-interval=0', 'greater than 0'],
  ['--heartbeat-interval=201', 'at least five times'],
  ['--election-timeout=499', 'at least five times'],
  ['--election-timeout=50001', 'more than 50000'],
  ['--auto-compaction-retention=1d', '"1d" is not a duration'],
  ['--auto-compaction-retention=-1', '"-1" is not a duration'],
  ['--log-outputs=', 'empty item'],
  ['--log-outputs=default,stderr', 'default cannot be combined'],
  ['--log-outputs=systemd/journal,stderr', 'systemd/journal cannot be combined'],
  ['--log-outputs=tcp://10.0.0.1:514', 'is not a file'],
  ['--enable-log-rotation', 'exactly one file'],
  ['--enable-log-rotation --log-outputs=/a.log,/b.log', 'exactly one file'],
  ['--enable-log-rotation --log-outputs=/a.log --log-rotation-config-json={"maxsize":10,}', 'is not JSON'],
  [
    '--enable-log-rotation --log-outputs=/a.log --log-rotation-config-json={"maxSize":"10"}',
    '"maxSize" has the wrong type',
  ],
  ['--log-level=verbose', 'is not a log level'],
  ['--listen-client-urls=https://:2379', 'has no host'],
  [
    '--initial-cluster=cp1=https://10.0.0.11:2380 --discovery-srv=example.com',
    'cannot be combined with --initial-cluster',
  ],
  ['--initial-cluster=a=https://10.0.0.1:2380,b=https://10.0.0.1:2380', 'https://10.0.0.1:2380 twice'],
  ['--discovery-token=abc', 'needs --discovery-endpoints'],
  ['--discovery-fallback=proxy', 'no longer supported'],
  ['--enable-distributed-tracing --distributed-tracing-sampling-rate=-1', 'not between 0 and 1000000'],
  ['--experimental-initial-corrupt-check --feature-gates=InitialCorruptCheck=true', 'cannot be combined'],
  ['--experimental-corrupt-check-time=1h --corrupt-check-time=1h', 'cannot be combined'],
  ['--feature-gates=LeaseCheckpointPersist=true', 'needs LeaseCheckpoint'],
  ['--compact-hash-check-time=0s', 'greater than 0'],
  ['--tls-min-version=TLS1.3 --tls-max-version=TLS1.2', 'TLS1.2 is lower'],
  ['--tls-min-version=TLS1.3 --cipher-suites=TLS_AES_128_GCM_SHA256', 'not supported with --tls-min-version=TLS1.3'],
  ['--listen-client-urls=https://10.0.0.11:2379 --cipher-suites=TLS_AES_128_GCM_SHA256', 'another cipher suite'],
  ['--client-cert-file=/a.crt', 'needs --client-key-file'],
  ['--peer-cert-file=/a.crt --peer-key-file=/b.key', 'is not the private key of /a.crt'],
  ['--trusted-ca-file=/a.key', '/a.key'],
  ['--peer-cert-allowed-cn=etcd --peer-cert-allowed-hostname=cp1', 'cannot be combined'],
  ['--max-learners=-1', 'negative'],
  ['--auth-token=none', 'is not a type of token'],
  ['--auth-token=jwt,sign-method=RS256', 'needs a key'],
  ['--auth-token=jwt,priv-key=/sa.key', 'needs a signing method'],
  ['--auth-token=jwt,priv-key=/sa.key,sign-method=ES256,ttl=5', 'ttl=5 is not a duration'],
])('etcd does not start with %s', (words, message) => {
  expect(found(words)).toEqual([expect.stringContaining(message)]);
});

it('the rules depend on the minor version of etcd', () => {
  expect(found('--log-level=warning', 5)).toHaveLength(1);
  expect(found('--discovery-fallback=proxy', 5)).toEqual([]);
  expect(found('--experimental-enable-lease-checkpoint-persist', 5)).toHaveLength(1);
  expect(found('--enable-v2 --v2-deprecation=write-only', 5)).toHaveLength(1);
});
