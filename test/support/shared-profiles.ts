import { mkdirSync, readFileSync, realpathSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { bootstrapHere, emptyDir } from './cli.ts';
import { file } from './spec.ts';

export const profile = (body = ''): string => `apiVersion: bootstrap/v1alpha1\nkind: Profile\n${body}\n`;

/** A cluster with one node. `spec` starts in line 6. */
export const clusterWith = (profiles: string, spec = ''): string =>
  file(`profiles: [${profiles}]\nnodes: [{name: cp1, addresses: [192.0.2.11]}]\n${spec}`);

/** A git work tree with these files. Its commands run in its root, for the cluster in `clusters/prod/eu`. */
export function repository(files: Readonly<Record<string, string>>) {
  const root = join(realpathSync(emptyDir()), 'repo');
  const write = (path: string, text: string) => {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  };
  write('.git/config', '');
  for (const [path, text] of Object.entries(files)) write(path, text);

  const run = (...args: readonly string[]) => bootstrapHere(root, ...args, '--dir', 'clusters/prod/eu');
  const spec = async (...args: readonly string[]) => {
    const { stdout, stderr } = await run('config', 'show', '-o', 'json', ...args);
    if (stderr) throw new Error(stderr);
    return JSON.parse(stdout).spec;
  };
  return { root, write, run, spec, read: (path: string) => readFileSync(join(root, path), 'utf8') };
}

export const CLUSTER = 'clusters/prod/eu/cluster.yaml';
export const ACME = '../../../shared/acme.yaml';

/** A profile with files and a schema, which extends another one with the same name. */
export const SHARED = {
  'shared/acme.yaml': profile(
    'metadata: {name: acme}\nextends: [../base/acme.yaml]\nspec: {files: [{path: /etc/motd, source: files/motd.hbs}, {path: /etc/issue, source: files/issue}]}',
  ),
  'shared/acme/templates/files/motd.hbs': '{{word values.site}}\n',
  'shared/acme/templates/files/issue': 'Acme\n',
  'shared/acme/values.schema.json': '{"properties": {"site": {"default": "eu"}}}',
  'base/acme.yaml': profile(
    'extends: [single]\nspec: {kubernetesVersion: v1.35.3, imageRepository: example.com/k8s, thirdPartyImages: mirrored}',
  ),
};
