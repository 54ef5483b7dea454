import { copyFileSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { afterEach, expect, test, vi } from 'vitest';
import { helmLayer } from '../../src/build/helm.ts';
import { billOfMaterials } from '../../src/build/texts.ts';
import { VERSIONS } from '../../src/kubernetes/versions/default-versions.ts';
import { unpackFiles } from '../../src/util/tar.ts';
import { emptyDir } from '../support/cli.ts';
import { programs } from '../support/transport-fixtures.ts';

/** Installs a package whose program contains the arguments that select it. */
const INSTALL = `for word; do case $word in --prefix=*) prefix=\${word#*=} ;; esac; done
package=$CONDA_PKGS_DIRS/helm licences=$CONDA_PKGS_DIRS/helm/info/licenses
mkdir -p "$prefix/conda-meta" "$package/bin" "$licences/src/k8s.io/helm" "$licences/license-files/oras.land"
printf '{"extracted_package_dir": "%s"}' "$package" >"$prefix/conda-meta/kubernetes-helm-0.json"
shift 3
printf %s "$*" >"$package/bin/helm"
printf Apache >"$licences/src/k8s.io/helm/LICENSE"
printf ORAS >"$licences/license-files/oras.land/NOTICE"
printf package >"$package.conda"`;

const mockMicromamba = (micromamba: string) => vi.stubEnv('PATH', `${programs({ micromamba })}:${process.env['PATH']}`);
afterEach(() => vi.unstubAllEnvs());

test('the layer contains Helm for its architecture and the licenses, and is reproducible', async () => {
  mockMicromamba(INSTALL);
  const layer = await helmLayer('arm64');
  const files = await unpackFiles(gunzipSync(layer ?? ''));
  expect(Object.fromEntries([...files].map(([path, content]) => [path, String(content)]))).toEqual({
    'usr/bin/helm': `--override-channels --channel=conda-forge --platform=linux-aarch64 kubernetes-helm=${VERSIONS.helm}=*_0`,
    'usr/share/doc/helm/LICENSE': 'Apache',
    'usr/share/doc/helm/modules/oras.land/NOTICE': 'ORAS',
  });
  expect(await helmLayer('arm64')).toEqual(layer);
});

test('a package with a different checksum is rejected', async () => {
  mockMicromamba(INSTALL);
  await expect(helmLayer('amd64')).rejects.toThrow('Helm for linux-64 has the SHA-256');
});

test('no layer is built if the download fails or micromamba is missing', async () => {
  mockMicromamba('exit 1');
  expect(await helmLayer('amd64')).toBeUndefined();
  vi.stubEnv('PATH', emptyDir());
  expect(await helmLayer('amd64')).toBeUndefined();
});

test('the SBOM lists Helm with its license, if the release contains it', () => {
  const root = emptyDir();
  for (const file of ['package.json', 'package-lock.json'])
    copyFileSync(new URL(`../../${file}`, import.meta.url), join(root, file));
  mkdirSync(join(root, 'dist'));
  writeFileSync(join(root, 'dist/LICENCES.txt'), '');
  const included = (helm: string | undefined) =>
    JSON.parse(billOfMaterials(root, { nodes: [], debian: [], helm }, '2026-01-01T00:00:00Z')).packages.slice(1);
  expect(included('4.2.0')).toMatchObject([
    {
      name: 'helm',
      versionInfo: '4.2.0',
      licenseDeclared: 'Apache-2.0',
      externalRefs: [{ referenceLocator: 'pkg:golang/helm.sh/helm/v4@v4.2.0' }, { referenceType: 'cpe23Type' }],
    },
  ]);
  expect(included(undefined)).toEqual([]);
});
