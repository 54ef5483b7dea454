// Usage: observe.ts CLUSTER DIR EARLIER LATER [--migrate]. Runs two programs for an entry of clusters.yaml, and prints `Observed` as JSON.
// Start it in a new network namespace: it adds the addresses of the nodes to the loopback interface.
import { execFile, execFileSync } from 'node:child_process';
import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { CLUSTERS, type Cluster, writeCluster } from './clusters.ts';
import type { Effects } from './effects.ts';
import { type Migration, migrate } from './migration.ts';
import { effectsOf, filesBelow, type Side, update } from './side.ts';

export interface Observed {
  readonly before: Effects;
  readonly after: Effects;
  /** The files of the earlier `pki/` that the later program has changed or deleted. */
  readonly replaced: readonly string[];
  /** Only with `--migrate`. */
  readonly migration: Migration | undefined;
}

const [name = '', root = '', earlier = '', later = '', option] = process.argv.slice(2);
const cluster = CLUSTERS[name] as Cluster;

function sideOf(program: string, dir: string): Side {
  const options = { cwd: dir, env: { ...process.env, HOME: join(root, 'home') }, timeout: 120_000 };
  // not synchronous, because this process is also the API server
  const run = (...args: readonly string[]) =>
    new Promise<void>((resolve, reject) => {
      execFile(process.execPath, [program, ...args], options, (error, stdout, stderr) => {
        if (!error) return resolve();
        reject(
          new Error(`${program} ${args.join(' ')}: exit status ${error.code ?? error.signal}\n${stdout}${stderr}`),
        );
      });
    });
  return { dir, cluster, run };
}

const pkiOf = ({ dir }: Side) =>
  new Map(filesBelow(join(dir, 'pki')).map((path) => [path, readFileSync(join(dir, 'pki', path), 'utf8')]));

execFileSync('ip', ['link', 'set', 'lo', 'up']);
for (const address of cluster.spec.nodes.flatMap(({ addresses }) => addresses))
  execFileSync('ip', ['address', 'add', address, 'dev', 'lo']);

const [old, next] = [sideOf(earlier, join(root, 'earlier')), sideOf(later, join(root, 'later'))];
await writeCluster(old.dir, cluster);
await old.run('init');
// with the same keys and certificates, like a user who updates the program
cpSync(old.dir, next.dir, { recursive: true });
await next.run('render');
const kept = pkiOf(next);
const replaced = [...pkiOf(old)].flatMap(([path, text]) => (kept.get(path)?.startsWith(text) ? [] : path));
const [before, after] = [await effectsOf(old), await effectsOf(next)];
const observed: Observed = {
  before: { ...before.effects, ...(await update(old, before.objects)) },
  after: { ...after.effects, ...(await update(next, before.objects)) },
  replaced,
  migration: option === '--migrate' ? await migrate(next, after) : undefined,
};
console.log(JSON.stringify(observed));
