import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { parse } from 'yaml';
import { chartArchive } from '../support/charts.ts';

/** An entry of clusters.yaml. */
export interface Cluster {
  readonly since?: string;
  readonly spec: {
    readonly nodes: readonly { name: string; addresses: readonly string[] }[];
    readonly nodeGroups?: object;
  };
  readonly files?: Readonly<Record<string, string>>;
  readonly charts?: Readonly<Record<string, string>>;
  readonly userData?: Readonly<Record<string, string>>;
}

export const CLUSTERS: Readonly<Record<string, Cluster>> = parse(
  readFileSync(new URL('clusters.yaml', import.meta.url), 'utf8'),
  { merge: true },
);

/** Writes the cluster file with four comments, and the files next to it. */
export async function writeCluster(dir: string, { spec, files = {}, charts = {} }: Cluster): Promise<void> {
  const write = (path: string, content: string | Buffer) => {
    mkdirSync(dirname(join(dir, path)), { recursive: true });
    writeFileSync(join(dir, path), content);
  };
  const head = { apiVersion: 'bootstrap/v1alpha1', kind: 'Cluster', metadata: { name: 'prod' } };
  const text = JSON.stringify({ ...head, spec: { kubernetesVersion: 'v1.36.2', ...spec } }, null, 2);
  const commented = text
    .replace(/"apiVersion": .*/, '$& # after the version')
    .replace(/^ {4}"nodes": /m, '    # above the nodes\n$&');
  write('cluster.yaml', `# first line\n${commented.replaceAll(/"plain (\w+)"/g, '$1')}\n# last line\n`);
  for (const [path, content] of Object.entries(files)) write(path, content);
  for (const [name, version] of Object.entries(charts))
    write(`${name}-${version}.tgz`, await chartArchive(name, version, {}));
}
