import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { expect } from 'vitest';
import type { World } from './world.ts';

/** Runs etcdctl against the member of cp1. @returns its output */
export const runEtcdctl = (world: World, ...args: readonly string[]): string => runEtcdctlOn(world, 'cp1', ...args);

export function runEtcdctlOn(world: World, node: string, ...args: readonly string[]): string {
  const pki = join(world.dir, 'pki');
  const client = join(pki, 'nodes/cp1/etcd/healthcheck-client');
  const trust = ['--cacert', join(pki, 'etcd/ca.crt'), '--cert', `${client}.crt`, '--key', `${client}.key`];
  const asked = spawnSync(
    'etcdctl',
    ['--endpoints', `https://127.0.0.1:${world.ports(node).etcdClient}`, ...trust, ...args],
    { encoding: 'utf8', env: { ...process.env, ETCDCTL_API: '3' } },
  );
  expect(asked.status, asked.stderr).toBe(0);
  return asked.stdout;
}
