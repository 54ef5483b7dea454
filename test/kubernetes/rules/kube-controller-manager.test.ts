import { describe, expect, it } from 'vitest';
import type { KnownFile } from '../../../src/kubernetes/rules/settings.ts';
import { check } from './check.ts';

const NODES = '--allocate-node-cidrs=true';
const FILES: Readonly<Record<string, KnownFile>> = {
  '/ca.crt': { is: 'certificate', pair: 'ca' },
  '/ca.key': { is: 'private key', pair: 'ca' },
  '/sa.pub': { is: 'public key' },
  '/sa.key': { is: 'private key', pair: 'sa' },
};
const found = (words: string) => check('kube-controller-manager', words, { files: FILES });

it.each([
  '--concurrent-job-syncs=1',
  '--concurrent-gc-syncs=0',
  '--concurrent-service-endpoint-syncs=50 --mirroring-max-endpoints-per-subset=1000',
  '--attach-detach-reconcile-sync-period=1s',
  '--kube-api-burst=0 --kube-api-qps=-1',
  '--cluster-signing-cert-file=/ca.crt --cluster-signing-key-file=/ca.key',
  '--cluster-signing-kubelet-client-cert-file=/ca.crt --cluster-signing-kubelet-client-key-file=/ca.key',
  '--service-account-private-key-file=/sa.key --root-ca-file=/ca.crt',
  '--legacy-service-account-token-clean-up-period=0s --controllers=*,-legacy-service-account-token-cleaner',
])('kube-controller-manager starts with %s', (words) => {
  expect(found(words)).toEqual([]);
});

it.each([
  ['--concurrent-job-syncs=0', 'at least 1|0 is not allowed'],
  ['--concurrent-service-endpoint-syncs=51', '51 is not allowed'],
  ['--mirroring-max-endpoints-per-subset=1001', '1001 is not allowed'],
  ['--attach-detach-reconcile-sync-period=500ms', 'at least 1s'],
  ['--kube-api-burst=0', 'greater than 0'],
  ['--cluster-signing-cert-file=/ca.crt --cluster-signing-key-file=/sa.key', 'not the private key of /ca.crt'],
  ['--cluster-signing-kubelet-client-cert-file=/ca.crt', 'needs --cluster-signing-kubelet-client-key-file'],
  [
    '--cluster-signing-key-file=/ca.key --cluster-signing-legacy-unknown-cert-file=/ca.crt --cluster-signing-legacy-unknown-key-file=/ca.key',
    'cannot be combined with --cluster-signing-key-file',
  ],
  ['--service-account-private-key-file=/sa.pub', '/sa.pub'],
  ['--root-ca-file=/sa.pub', '/sa.pub'],
  ['--legacy-service-account-token-clean-up-period=0s', 'greater than 0'],
  ['--service-cluster-ip-range=10.96.0.0/16,fd00::/112,fd01::/112', 'more than two networks'],
])('kube-controller-manager does not start with %s', (words, message) => {
  expect(found(words)).toEqual([expect.stringMatching(message)]);
});

describe('node CIDRs', () => {
  it.each([
    '--cluster-cidr=10.244.0.0/16',
    '--cluster-cidr=10.0.0.0/8 --node-cidr-mask-size=28',
    '--cluster-cidr=fd00:244::/112 --node-cidr-mask-size=120',
    '--cluster-cidr=fd00:244::/48',
    '--cluster-cidr=10.244.0.0/16,fd00:244::/56 --node-cidr-mask-size-ipv4=25 --node-cidr-mask-size-ipv6=72',
    '--cluster-cidr=10.244.0.0/26 --controllers=*,-nodeipam',
  ])('can be allocated with %s', (words) => {
    expect(found(`${NODES} ${words}`)).toEqual([]);
  });

  it.each([
    ['', 'needs --cluster-cidr'],
    ['--cluster-cidr=10.244.0.0/25', 'smaller than the /24 range'],
    ['--cluster-cidr=10.244.0.0/16 --node-cidr-mask-size=15', 'smaller than the /15 range'],
    ['--cluster-cidr=fd00:244::/47', 'at most 16 bits longer'],
    ['--cluster-cidr=fd00:244::/112', 'smaller than the /64 range'],
    ['--cluster-cidr=10.244.0.0/16,10.245.0.0/16', 'two networks of one IP family'],
    [
      '--cluster-cidr=10.244.0.0/16 --service-cluster-ip-range=10.96.0.0/16,10.97.0.0/16',
      'two networks of one IP family',
    ],
    ['--cluster-cidr=10.244.0.0/16,fd00:244::/56 --node-cidr-mask-size=24', 'cannot be used with two pod subnets'],
    ['--cluster-cidr=10.244.0.0/16 --node-cidr-mask-size-ipv6=64', 'no IPv6 network'],
    ['--cluster-cidr=fd00:244::/56 --node-cidr-mask-size-ipv4=24', 'no IPv4 network'],
    ['--cluster-cidr=10.244.0.0/16 --node-cidr-mask-size=24 --node-cidr-mask-size-ipv4=24', 'cannot be combined'],
  ])('cannot be allocated with %s', (words, message) => {
    expect(found(`${NODES} ${words}`)).toEqual([expect.stringContaining(message)]);
  });
});
