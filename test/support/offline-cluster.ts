import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { freePorts } from '../world/ports.ts';
import { bootstrap, clusterDir } from './cli.ts';
import { withoutProtections } from './without-protections.ts';

/** A cluster file for cp1 and w1. All addresses of its API are on loopback, where nothing responds. */
export async function offlineCluster(more: object = {}) {
  const [port] = await freePorts(1);
  const spec = {
    controlPlaneEndpoint: `localhost:${port}`,
    nodes: [
      { name: 'cp1', addresses: ['192.0.2.11'] },
      { name: 'w1', role: 'worker', addresses: ['192.0.2.21'] },
    ],
    apiServer: { bindPort: port, extraArgs: { 'bind-address': '127.0.0.1' } },
    ...more,
  };
  const dir = clusterDir(JSON.stringify(withoutProtections(spec), null, 1));
  const check = (status: number, args: readonly string[]) => {
    const ran = bootstrap(dir, ...args);
    expect(ran.status, `${ran.stdout}${ran.stderr}`).toBe(status);
    return ran;
  };
  return {
    dir,
    read: (path: string) => readFileSync(join(dir, path), 'utf8'),
    /** @returns all output in one line */
    run: (status: number, ...args: readonly string[]) => {
      const { stdout, stderr } = check(status, args);
      return `${stderr}${stdout}`.replace(/\s+/g, ' ');
    },
    json: (...args: readonly string[]) => JSON.parse(check(0, [...args, '-o', 'json']).stdout),
  };
}
