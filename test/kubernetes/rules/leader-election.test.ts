import { describe, expect, it } from 'vitest';
import { check } from './check.ts';

describe.each(['kube-controller-manager', 'kube-scheduler'] as const)('leader election of %s', (component) => {
  it.each([
    '--leader-elect-lease-duration=11s',
    '--leader-elect-renew-deadline=14s --leader-elect-retry-period=11s',
    '--leader-elect=false --leader-elect-lease-duration=1s --leader-elect-resource-lock=endpoints',
    '--leader-elect-resource-namespace=',
  ])('accepts %s', (words) => {
    expect(check(component, words)).toEqual([]);
  });

  it.each([
    [
      '--leader-elect-lease-duration=10s',
      '--leader-elect-lease-duration: the lease duration (10s) must be longer than the renew deadline (10s)',
    ],
    ['--leader-elect-renew-deadline=15s', 'the lease duration (15s) must be longer than the renew deadline (15s)'],
    ['--leader-elect-retry-period=9s', 'the renew deadline (10s) must be longer than 1.2 times the retry period (9s)'],
    ['--leader-elect-retry-period=0s', 'greater than 0'],
    ['--leader-elect-resource-lock=endpoints', 'endpoints is not supported'],
  ])('rejects %s', (words, message) => {
    expect(check(component, words)).toEqual([expect.stringContaining(message)]);
  });
});

it('the flags of kube-scheduler are checked together with its configuration file', () => {
  const data = {
    apiVersion: 'kubescheduler.config.k8s.io/v1',
    kind: 'KubeSchedulerConfiguration',
    clientConnection: { kubeconfig: '/k.conf' },
    leaderElection: { leaseDuration: '60s' },
  };
  const files = { '/c.yaml': { is: 'other', data } } as const;
  const words = '--leader-elect-renew-deadline=40s';
  expect(check('kube-scheduler', words)).toHaveLength(1);
  expect(check('kube-scheduler', `--config=/c.yaml ${words}`, { files })).toEqual([]);
  expect(check('kube-scheduler', '--config=/c.yaml', { files })).toEqual([]);
  const slow = { ...data, leaderElection: { renewDeadline: '20s' } };
  expect(check('kube-scheduler', '--config=/c.yaml', { files: { '/c.yaml': { is: 'other', data: slow } } })).toEqual([
    '--config: the lease duration (15s) must be longer than the renew deadline (20s)',
  ]);
});

it('the client limits of kube-scheduler are ignored if it has a configuration file', () => {
  expect(check('kube-scheduler', '--kube-api-burst=0')).toHaveLength(1);
  expect(check('kube-scheduler', '--kube-api-burst=0 --config=/c.yaml')).toEqual([]);
});
