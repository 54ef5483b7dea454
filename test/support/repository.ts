import { execFileSync } from 'node:child_process';
import { mkdirSync, realpathSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { bootstrap, emptyDir } from './cli.ts';
import { withoutProtections } from './without-protections.ts';

export const THREE_NODES = [1, 2, 3].map((i) => ({ name: `cp${i}`, addresses: [`10.0.0.1${i}`] }));

/** A cluster file with three control-plane nodes. JSON is YAML too. */
export const clusterText = (spec: object = {}): string =>
  `apiVersion: bootstrap/v1alpha1\nkind: Cluster\nmetadata: {name: test}\nspec: ${JSON.stringify({
    controlPlaneEndpoint: 'api.example.com',
    nodes: THREE_NODES,
    ...spec,
  })}\n`;

/** Like `clusterText`, but it can create a cluster. It has only the protections that this spec sets. */
export function newClusterText(more: object = {}): string {
  const { apiVersion, spec } = withoutProtections({
    controlPlaneEndpoint: 'api.example.com',
    nodes: THREE_NODES,
    ...more,
  });
  return `apiVersion: ${apiVersion}\nkind: Cluster\nmetadata: {name: test}\nspec: ${JSON.stringify(spec)}\n`;
}

export const profileText = (spec: object, bases: readonly string[] = []): string =>
  `apiVersion: bootstrap/v1alpha1\nkind: Profile\nextends: ${JSON.stringify(bases)}\nspec: ${JSON.stringify(spec)}\n`;

/** A git repository whose first commit has these files. */
export function repository(files: Readonly<Record<string, string>>, root = realpathSync(emptyDir())) {
  const identity = ['-c', 'user.name=ann', '-c', 'user.email=ann@example.com', '-c', 'protocol.file.allow=always'];
  const git = (...args: readonly string[]) =>
    execFileSync('git', [...identity, ...args], { cwd: root, encoding: 'utf8', stdio: 'pipe' }).trim();
  const write = (more: typeof files) => {
    for (const [path, text] of Object.entries(more)) {
      mkdirSync(dirname(join(root, path)), { recursive: true });
      writeFileSync(join(root, path), text);
    }
  };
  const commit = (more: typeof files = {}) => {
    write(more);
    git('add', '--all');
    git('commit', '-q', '--allow-empty', '-m', 'edit');
  };
  const clone = (...options: readonly string[]) => {
    const copy = realpathSync(emptyDir());
    git('clone', '-q', ...options, `file://${root}`, copy);
    return copy;
  };

  git('init', '-q', '-b', 'main');
  commit(files);
  return {
    root,
    git,
    write,
    commit,
    clone,
    plan: (...args: readonly string[]) => bootstrap(root, 'plan', '--base', 'HEAD', ...args),
  };
}
