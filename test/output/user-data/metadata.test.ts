import { expect, test } from 'vitest';
import { USER_DATA_FORMATS } from '../../../src/output/user-data/formats/encode.ts';
import { PROVIDERS, type ProviderName } from '../../../src/output/user-data/providers.ts';
import { buildUserData, type UserDataSettings } from '../../../src/output/user-data/user-data.ts';
import { realCluster, SCRIPTS } from '../../support/user-data-machine.ts';

const { cluster, fileSets } = await realCluster(`
kubernetesVersion: v1.36.2
networking: {blockMetadata: true}
pki: {serviceAccountAlgorithm: ECDSA-P256}
nodes: [{name: cp1, addresses: [10.0.0.11]}, {name: w1, role: worker, addresses: [10.0.0.21]}]`);

const PLAIN = {
  format: 'cloud-config',
  provider: 'none',
  compress: 'none',
  secrets: { kind: 'inline' },
  own: [],
} as const;

/** The nodes whose user-data installs the rule. */
async function blocking(wish: Partial<UserDataSettings>): Promise<readonly string[]> {
  const settings = { ...PLAIN, ...wish };
  const names: string[] = [];
  for (const node of [...cluster.controlPlaneNodes, ...cluster.workers]) {
    const fileSet = fileSets.find((each) => each.node === node.name);
    if (!fileSet) throw new Error('no files');
    const upkeep = settings.secrets.kind === 'none' ? 'ssh' : 'included';
    const { document } = await buildUserData(
      { cluster, settings, scripts: SCRIPTS },
      { node, fileSet },
      upkeep,
      'packed',
    );
    if (String(document.content).replaceAll('%20', ' ').includes('-I FORWARD -d 169.254.169.254'))
      names.push(node.name);
  }
  return names;
}

test.each(Object.keys(PROVIDERS) as ProviderName[])(
  'blockMetadata applies to all nodes with the provider %s',
  async (provider) => {
    expect(await blocking({ provider })).toEqual(['cp1', 'w1']);
  },
);

test.each(USER_DATA_FORMATS)(
  'blockMetadata applies to the format %s, however the secrets are delivered',
  async (format) => {
    const fetched = format === 'tar' ? [] : [{ kind: 'fetch', url: 'https://127.0.0.1:1/' } as const];
    for (const secrets of [{ kind: 'inline' }, { kind: 'none' }, ...fetched] as const)
      expect(await blocking({ format, secrets }), secrets.kind).toEqual(['cp1', 'w1']);
  },
);

test('blockMetadata applies to a pool', async () => {
  expect(await blocking({ provider: 'azure', isGroup: true })).toContain('w1');
});
