import { mkdirSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { workspaceFor } from '../../../src/cli/workspace.ts';
import { loadChecked } from '../../../src/directory/load/check-cluster.ts';
import { load } from '../../../src/directory/load/load-cluster.ts';
import { backupFiles } from '../../../src/workflows/backup/directory-files.ts';
import { emptyDir } from '../../support/cli.ts';
import { ACME, CLUSTER, clusterWith, repository, SHARED } from '../../support/shared-profiles.ts';
import { file, THREE } from '../../support/spec.ts';

const TEMPLATE = 'templates/policy/audit.yaml.hbs';

test('a backup has the templates of profiles, except those of a hidden profile', () => {
  const root = emptyDir();
  const profile = file('leastPrivilege: true').replace('kind: Cluster', 'kind: Profile');
  for (const [path, text] of Object.entries({
    'eu/cluster.yaml': file(`${THREE}\nprofiles: [shared, hidden]`),
    'eu/profiles/hidden.yaml': profile,
    'common/profiles/hidden.yaml': profile,
    'common/profiles/shared.yaml': profile,
    [`common/profiles/hidden/${TEMPLATE}`]: '',
    [`common/profiles/shared/${TEMPLATE}`]: '',
  })) {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  }
  const workspace = workspaceFor({ dir: join(root, 'eu') });
  const paths = backupFiles(workspace, load(workspace, {}).cluster, 1 << 20).files.map(({ path }) => path);
  expect(paths.filter((path) => path.endsWith('.hbs'))).toEqual([`profiles/shared/${TEMPLATE}`]);
});

test('a backup with profiles by path works without their repository', async () => {
  const { root } = repository({ ...SHARED, 'shared/acme/notes': 'hush', [CLUSTER]: clusterWith(ACME) });
  symlinkSync('../notes', join(root, 'shared/acme/templates/link'));
  const workspace = workspaceFor({ dir: join(root, dirname(CLUSTER)) });
  const { files, missing } = backupFiles(workspace, load(workspace, {}).cluster, 1 << 20);
  expect(missing).toEqual([]);
  expect(files.map(({ content }) => content).join()).not.toContain('hush');

  const copy = emptyDir();
  for (const { path, content } of files) {
    mkdirSync(dirname(join(copy, path)), { recursive: true });
    writeFileSync(join(copy, path), content);
  }
  const { cluster, warnings } = await loadChecked(workspaceFor({ dir: copy }), {});
  expect(warnings).toEqual([]);
  expect(cluster.version.text).toBe('v1.35.3');
  expect(cluster.controlPlaneNodes[0]?.files.map(({ content }) => String(content))).toEqual(['eu\n', 'Acme\n']);
});
