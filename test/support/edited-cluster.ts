import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { bootstrapHere, emptyDir } from './cli.ts';
import { withoutProtections } from './without-protections.ts';

const NODES = [1, 2, 3].map((i) => ({ name: `cp${i}`, addresses: [`192.0.2.1${i}`] }));

/** A directory with a cluster file for three nodes, which is never applied. Commands run in this process. */
export function editedCluster(first: object = {}) {
  const dir = emptyDir();
  const write = (path: string, text: string) => writeFileSync(join(dir, path), text);
  /** Replaces the settings of the last call. */
  const edit = (more: object) => {
    const spec = { kubernetesVersion: 'v1.36.6', controlPlaneEndpoint: 'api.example.com', nodes: NODES, ...more };
    write('cluster.yaml', JSON.stringify(withoutProtections(spec), null, 1));
  };
  edit(first);

  /** @returns all output in one line */
  async function run(status: number, command: string) {
    const { stdout, stderr, ...ran } = await bootstrapHere(dir, ...command.split(' '));
    expect(ran.status, stderr).toBe(status);
    return `${stderr}${stdout}`.replace(/\s+/g, ' ');
  }
  return { dir, write, edit, run, read: (path: string) => readFileSync(join(dir, path), 'utf8') };
}

/** For commands that look for the API: all its addresses are on loopback, where nothing responds. */
export const offline = (extraArgs: object = {}) => ({
  controlPlaneEndpoint: 'localhost:1',
  nodes: NODES.slice(0, 1),
  apiServer: { bindPort: 1, extraArgs: { 'bind-address': '127.0.0.1', ...extraArgs } },
});
