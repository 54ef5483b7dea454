import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { parse } from 'yaml';
import { done } from '../../support/rollout-faults.ts';
import { running } from '../../support/running.ts';
import { mark, marksOn, reinstall } from '../damage.ts';
import { at, type JsonMap, mapAt } from '../json.ts';
import type { World } from '../world.ts';
import type { Command } from './sequence.ts';

/** A cluster of three control-plane nodes, and a spare machine. */
export interface TestCluster {
  readonly world: World;
  spare: string;
  /** Increased by each change of a flag. */
  changes: number;
  /** The settings of the last change. */
  flags: JsonMap;
  /** CA certificates that a finished rotation has removed. */
  readonly distrusted: string[];
}

/** A command that is ready to run. */
export interface Prepared {
  readonly args: readonly string[];
  /** Checks and records its result, after it has finished. */
  readonly verify: () => unknown;
}

export const membersOf = ({ world, spare }: TestCluster) => world.names.filter((name) => name !== spare);

const specOf = ({ dir }: World) => mapAt(parse(readFileSync(join(dir, 'cluster.yaml'), 'utf8')), 'spec');

/** Keeps what `upgrade` has written. */
export function writeClusterFile({ world, spare, flags }: TestCluster): void {
  const { kubernetesVersion = null, upgrade } = specOf(world);
  world.clusterFile({ ...flags, kubernetesVersion, ...(upgrade && { upgrade }), nodes: { [spare]: null } });
}

const manifests = (cluster: TestCluster, component: string) =>
  membersOf(cluster).map((name) => cluster.world.node(name).manifests()[`${component}.yaml`]);

const FLAGS = [
  ['etcd', 'max-txn-ops', (extraArgs: JsonMap) => ({ etcd: { local: { extraArgs } } })],
  ['kube-apiserver', 'max-requests-inflight', (extraArgs: JsonMap) => ({ apiServer: { extraArgs } })],
  ['kube-scheduler', 'kube-api-burst', (extraArgs: JsonMap) => ({ scheduler: { extraArgs } })],
] as const;

function changeFlag(cluster: TestCluster, variant: number) {
  const [component, name, settings] = FLAGS[variant] ?? FLAGS[0];
  cluster.changes += 1;
  const value = String(500 + cluster.changes);
  cluster.flags = settings({ [name]: value });
  writeClusterFile(cluster);
  return { component, flag: `--${name}=${value}` };
}

const AUTHORITIES = [
  ['etcd', 'etcd/ca.crt'],
  ['front-proxy', 'front-proxy-ca.crt'],
  ['kubernetes', 'ca.crt'],
] as const;

/** What a user does before each command. */
export const PREPARE: Readonly<Record<Command, (cluster: TestCluster, variant: number) => Promise<Prepared>>> = {
  async apply(cluster, variant) {
    const { component, flag } = changeFlag(cluster, variant);
    const verify = () => expect(manifests(cluster, component)).toEqual(Array(3).fill(expect.stringContaining(flag)));
    return { args: ['apply', '--yes'], verify };
  },

  async rollback(cluster, variant) {
    const all = () => FLAGS.map(([component]) => manifests(cluster, component));
    const [before, { flags }] = [all(), cluster];
    changeFlag(cluster, variant);
    await done(running(cluster.world.dir, 'apply', '--yes'));
    cluster.flags = flags;
    writeClusterFile(cluster);
    return { args: ['rollback', '--yes'], verify: () => expect(all()).toEqual(before) };
  },

  async upgrade(cluster) {
    const isUndo = at(specOf(cluster.world), 'upgrade') !== undefined;
    const image = expect.stringContaining(isUndo ? ':v1.36.' : ':v1.37.');
    const verify = () => expect(manifests(cluster, 'kube-apiserver')).toEqual(Array(3).fill(image));
    return { args: ['upgrade', ...(isUndo ? ['--undo'] : ['--to', '1.37']), '--yes'], verify };
  },

  async rotation(cluster, variant) {
    const [name, file] = AUTHORITIES[variant] ?? AUTHORITIES[0];
    const old = readFileSync(join(cluster.world.dir, 'pki', file), 'utf8');
    const verify = () => cluster.distrusted.push(old);
    return { args: ['certs', 'rotate-ca', name, '--apply', '--yes', '--settle', '3s'], verify };
  },

  /** The spare machine, with an empty disk, replaces a node. */
  async members(cluster, variant) {
    const added = cluster.world.node(cluster.spare);
    await reinstall(added);
    cluster.spare = membersOf(cluster)[variant] ?? '';
    writeClusterFile(cluster);
    const verify = () => expect(added.pods()['etcd']?.running).toBe(true);
    return { args: ['apply', '--yes'], verify };
  },

  /** Afterwards, all writes from before the snapshot must exist, and a later one must not. */
  async restore(cluster) {
    const [{ world }, name] = [cluster, String(Date.now())];
    const file = join(world.dir, `${name}.db`);
    await done(running(world.dir, 'etcd', 'snapshot', '--out', file));
    await mark(world, name);
    const verify = async () => {
      rmSync(file);
      for (const node of membersOf(cluster))
        await expect
          .poll(() => marksOn(world, node), { timeout: 20_000, message: `later writes on ${node}` })
          .toEqual([]);
    };
    return { args: ['etcd', 'restore', file, '--yes'], verify };
  },
};
