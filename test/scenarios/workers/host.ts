import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll } from 'vitest';
import { stringify } from 'yaml';
import { sshConfigIn } from '../../support/sshd.ts';
import { withoutProtections } from '../../support/without-protections.ts';
import { hostEntry } from '../../world/cluster-file.ts';
import type { JsonMap } from '../../world/json.ts';
import { startNode, type WorldNode } from '../../world/node.ts';
import { freePorts } from '../../world/ports.ts';
import { buildPrograms, sharedFiles } from '../../world/programs.ts';

export interface Host {
  /** The cluster directory. */
  readonly dir: string;
  readonly node: WorldNode;
  /** Writes a cluster file for this host and no control-plane node, with this laid over its spec. */
  clusterFile(spec?: JsonMap, others?: readonly JsonMap[]): void;
}

/**
 * A machine of the world (test/world/README.md) with a kubelet and no control plane; it ends with the tests of the
 * file.
 */
export function sharedHost(name: string): () => Host {
  let host: Host | undefined;
  let stop = async () => {};
  beforeAll(async () => {
    const base = mkdtempSync(join(tmpdir(), 'bootstrap-host-'));
    const dir = join(base, 'cluster');
    const shared = join(base, 'shared');
    mkdirSync(dir);
    const [programs, [health = 0, kubelet = 0]] = await Promise.all([
      buildPrograms(join(base, 'programs')),
      freePorts(2),
      sharedFiles(shared),
    ]);
    const node = await startNode({
      name,
      root: join(base, 'node'),
      state: join(base, 'machine'),
      machine: programs.machine,
      component: programs.component,
      shared,
      kubeletVersion: 'v1.36.2',
      backOffMs: 200,
      etcdFlags: {},
    });
    stop = async () => {
      await node.kill();
      await node.sshd.stop();
      rmSync(base, { recursive: true, force: true });
    };
    const sshd = { ...node.sshd, configFile: sshConfigIn(dir, node.sshd) };
    const entry = hostEntry({ name, address: '10.250.0.21', sshd, health, kubelet });
    host = {
      dir,
      node,
      clusterFile(spec = {}, others = []) {
        const completeSpec = { kubernetesVersion: 'v1.36.2', ...spec, nodes: [entry, ...others] };
        const file = withoutProtections(completeSpec);
        writeFileSync(join(dir, 'cluster.yaml'), stringify(file));
      },
    };
  }, 60_000);
  afterAll(() => stop(), 60_000);
  return () => {
    if (!host) throw new Error('there is no host yet');
    return host;
  };
}
