import { describe, expect, test } from 'vitest';
import type { NodeFiles } from '../../src/node-files/node-files.ts';
import type { Pki } from '../../src/pki/pki.ts';
import { renderCluster } from '../../src/render/render.ts';
import { hasSameFiles } from '../../src/rollout/renewed-files.ts';
import { differingTrust, rotatedFiles } from '../../src/rollout/rotated-files.ts';
import { isOfPki } from '../../src/rules/renewal.ts';
import { clusterOf, contextFor, fakePki, specOf } from '../support/render-fixtures.ts';

const manifest = (pod: string) => `/etc/kubernetes/manifests/${pod}.yaml`;
const textOf = ({ files }: NodeFiles, path: string) => files.find((file) => file.path === path)?.content.toString();

/** Stands for a version of bootstrap that renders all manifests and the kubelet's files differently, and adds a file. */
const LATER = {
  apiServer: { extraArgs: { v: 4 } },
  controllerManager: { extraArgs: { v: 4 } },
  scheduler: { extraArgs: { v: 4 } },
  etcd: { local: { extraArgs: { 'log-level': 'warn' } } },
  kubelet: { config: { maxPods: 99 }, extraArgs: { v: 4 } },
  files: [{ path: '/etc/motd', content: 'later' }],
};

const KMS = { provider: 'kms', kms: { name: 'vault', endpoint: 'unix:///run/kms/vault.sock' } };

async function rendered(spec: object, generation: string, caKey = true): Promise<NodeFiles> {
  const cluster = clusterOf(specOf(1, spec));
  const encryption = { settings: cluster.encryption, providers: new Map(), keys: new Map(), plugins: new Map() };
  const pki = { ...fakePki(cluster, generation, { caKey }), encryption } as unknown as Pki;
  const [fileSet] = renderCluster(cluster, pki, await contextFor(cluster)).fileSets;
  if (!fileSet) throw new Error('nothing was rendered');
  return fileSet;
}

/** All files except certificates and keys, without the digests in manifests. */
const settingsOf = ({ files }: NodeFiles) =>
  files
    .filter(({ path }) => !isOfPki(path))
    .map(({ path, content }) => [path, content.toString().replace(/-digest: .*/g, '')]);

describe.each([{}, { leastPrivilege: true }])('a phase of a rotation, with %j,', (common) => {
  test('changes only certificates and keys on a node that another version has rendered', async () => {
    const kept = await rendered(common, 'old');
    const desired = await rendered({ ...common, ...LATER }, 'new');
    const rotated = rotatedFiles(kept, desired, ['kubernetes', 'etcd', 'front-proxy']);
    expect(settingsOf(rotated)).toEqual(settingsOf(kept));
    expect(differingTrust(rotated, desired)).toEqual([]);
    expect(differingTrust(rotated, kept)).toContain('/etc/kubernetes/pki/ca-bundle.crt');
    // etcd reads its CAs only at startup
    expect(textOf(rotated, manifest('etcd'))).not.toBe(textOf(kept, manifest('etcd')));
    expect(hasSameFiles(rotatedFiles(rotated, desired, ['kubernetes']), rotated)).toBe(true);
  });

  test('leaves nothing for `apply` if nothing else differs', async () => {
    const [kept, desired] = [await rendered(common, 'old'), await rendered(common, 'new', false)];
    expect(rotatedFiles(kept, desired, ['kubernetes'])).toEqual(desired);
    const encrypted = await rendered({ ...common, encryption: KMS }, 'old');
    expect(rotatedFiles(kept, encrypted, ['encryption'])).toEqual(encrypted);
    expect(rotatedFiles(encrypted, kept, ['encryption'])).toEqual(kept);
  });

  test('keeps the files that the pods use if spec.leastPrivilege was changed but not applied', async () => {
    const kept = await rendered(common, 'old');
    const desired = await rendered({ leastPrivilege: !('leastPrivilege' in common) }, 'new');
    const { files } = rotatedFiles(kept, desired, ['kubernetes']);
    expect(files.map(({ path }) => path)).toEqual(kept.files.map(({ path }) => path));
  });

  test('removes the key of a CA that becomes external, and the flags that use it', async () => {
    const desired = await rendered({ ...common, ...LATER }, 'new', false);
    const rotated = rotatedFiles(await rendered(common, 'old'), desired, ['kubernetes']);
    expect(rotated.files.filter(({ path }) => path.endsWith('/ca.key'))).toEqual([]);
    expect(textOf(rotated, manifest('kube-controller-manager'))).not.toMatch(/ca\.key|--v=4/);
  });

  test('adds the encryption to the API server, but only if that is rotated', async () => {
    const kept = await rendered(common, 'old');
    const desired = await rendered({ ...common, ...LATER, encryption: KMS }, 'old');
    const apiServer = textOf(rotatedFiles(kept, desired, ['encryption']), manifest('kube-apiserver'));
    expect(apiServer).toMatch(/--encryption-provider-config=[\s\S]*mountPath: \/run\/kms[\s\S]*path: \/run\/kms/);
    expect(apiServer).not.toContain('--v=4');
    expect(rotatedFiles(kept, desired, ['etcd'])).toEqual(kept);
  });
});
