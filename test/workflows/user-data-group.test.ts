import { expect, test } from 'vitest';
import { workspaceFor } from '../../src/cli/workspace.ts';
import { loadChecked } from '../../src/directory/load/check-cluster.ts';
import { load } from '../../src/directory/load/load-cluster.ts';
import { groupEntry } from '../../src/output/user-data/worker-group.ts';
import { generateUserData } from '../../src/output/user-data/workflow/generate.ts';
import { bootstrap, clusterDir } from '../support/cli.ts';
import { unprotectedFile } from '../support/spec.ts';

test.each([
  ['http', true],
  ['file', false],
])('user-data of a group warns of a token that exists nowhere else, for a pod via %s: %s', async (via, warns) => {
  const pod = '{apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: a, image: "a.io/a:1"}]}}';
  const dir = clusterDir(
    unprotectedFile(`nodes: [{name: cp1, addresses: [10.0.0.11]}]
serve: {endpoint: "pods.example.com:8443"}
staticPods: [{via: ${via}, manifest: ${pod}}]`),
  );
  expect(bootstrap(dir, 'init').status).toBe(0);
  const workspace = workspaceFor({ dir });
  const config = await loadChecked(workspace, { set: [groupEntry(load(workspace, {}).cluster, 'pool')] });

  const { warnings } = await generateUserData(
    { workspace, config },
    {
      ...{ nodes: new Set(['pool']), group: 'pool', hasOverrides: true },
      ...{ dropped: [], replacesWorkers: false, isReadOnly: false },
      ...{ output: 'stdout', isData: false, folder: dir, isNamed: false, clusterOptions: {}, dryRun: false },
      settings: {
        isGroup: true,
        compress: 'auto',
        own: [],
        format: 'cloud-config',
        provider: 'none',
        secrets: { kind: 'inline' },
      },
    },
    {
      onKey() {},
      onRendered() {},
      compare: async () => false,
      checkFirewalls: async () => {},
      openGroup: async () => ({
        token: { id: 'abcdef', token: 'abcdef.0123456789abcdef', expires: undefined, isNew: true },
        isDue: false,
        oldestApi: undefined,
      }),
    },
  );
  expect(warnings.some(({ message }) => message.includes('their token is not saved'))).toBe(warns);
});
