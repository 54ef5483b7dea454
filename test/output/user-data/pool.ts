import type { UserDataSettings } from '../../../src/output/user-data/user-data.ts';
import { groupEntry, withToken } from '../../../src/output/user-data/worker-group.ts';
import { clusterOf, render } from '../../support/render-fixtures.ts';
import { userDataFor } from '../../support/user-data-machine.ts';

export const PLAIN: UserDataSettings = {
  format: 'cloud-config',
  provider: 'none',
  compress: 'none',
  secrets: { kind: 'inline' },
  own: [],
};

/** The user-data of `--workers pool`. */
export async function poolUserData(spec: { readonly nodes: readonly object[] }, more: Partial<UserDataSettings> = {}) {
  const added = JSON.parse(groupEntry(clusterOf(spec), 'pool').replace('spec.nodes.append=', ''));
  const withPool = { ...spec, nodes: [...spec.nodes, ...added] };
  const cluster = clusterOf(withPool);
  const node = cluster.workers.at(-1);
  const fileSet = (await render(withPool)).fileSets.at(-1);
  if (!node || !fileSet) throw new Error('no pool');

  const files = withToken(fileSet, 'abcdef.0123456789abcdef');
  const { document } = await userDataFor(cluster, node, files, { ...PLAIN, isGroup: true, ...more });
  return document.content;
}
