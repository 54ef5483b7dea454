import { mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { expect, test } from 'vitest';
import { workspace } from '../../../src/cli/workspace.ts';
import { load } from '../../../src/operation/load-cluster.ts';
import { backupFiles } from '../../../src/workflows/backup/directory-files.ts';
import { emptyDir } from '../../support/cli.ts';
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
  const space = workspace({ dir: join(root, 'eu') });
  const paths = backupFiles(space, load(space, {}).cluster, 1 << 20).files.map(({ path }) => path);
  expect(paths.filter((path) => path.endsWith('.hbs'))).toEqual([`profiles/shared/${TEMPLATE}`]);
});
