import { allNodes, type Cluster } from '../../config/cluster.ts';
import { at } from '../../config/tree.ts';
import { BootstrapError, type Diagnostic, errorAt } from '../../util/errors.ts';

/**
 * Checks spec.userData without generating user-data: the files that `merge` lists, and the `url` from which machines download
 * their files. Returns the errors that `bootstrap user-data` would report for them.
 */
export async function checkStatedUserData(cluster: Cluster): Promise<readonly Diagnostic[]> {
  const { common, groups } = cluster.userData;
  const merged = new Map([common, ...groups.values()].flatMap(({ merge }) => merge.map((file) => [file.name, file])));
  if (!merged.size && common.url === undefined) return [];

  const [{ readOwn }, { checkUrl }] = await Promise.all([import('./merge/merge.ts'), import('./seal.ts')]);
  const problemsOf = (check: () => unknown): readonly Diagnostic[] => {
    try {
      check();
      return [];
    } catch (error) {
      if (!(error instanceof BootstrapError)) throw error;
      const place = at(cluster.spec, ['userData']) ?? cluster.spec;
      return error.diagnostics.length ? error.diagnostics : [errorAt(place, error.message, error.hint)];
    }
  };

  const { url } = common;
  const names = allNodes(cluster).map(({ name }) => name);
  return [
    ...[...merged.values()].flatMap(({ name, content, errors }) =>
      content ? problemsOf(() => readOwn(name, content)) : errors,
    ),
    ...problemsOf(() => url && checkUrl(url, names)),
  ];
}
