import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import type { DefaultVersions } from '../../kubernetes/versions/default-versions.ts';
import { oneOf } from '../../util/text.ts';

/** For `npm run versions`: keeps the version numbers in the manual and other files equal to those in `versions.json`. */

export const VERSIONS_FILE = 'src/kubernetes/versions.json';

/** A default version in files that cannot import it: the text that the pattern matches, and what it must be. */
type Copy = readonly [files: readonly string[], pattern: RegExp, value: string | undefined];

/** Every place that repeats a version. If the value is undefined, the text there is kept. */
export function copiesOf(versions: DefaultVersions): readonly Copy[] {
  const { default: minor, kubernetes, containerd, etcd, cilium, helm } = versions;
  const minors = Object.keys(kubernetes);
  const current = kubernetes[minor];
  const previous = kubernetes[minors[minors.indexOf(minor) - 1] ?? ''];
  const etcdTag = new Map(Object.entries(etcd)).get(current?.etcd ?? '');
  const etcdVersion = etcdTag?.replace(/-.*/, '');

  const docs = (...pages: readonly string[]) => pages.map((page) => `docs/guides/${page}.md`);
  const containerdRows = Object.entries(containerd).map(
    ([kubernetesMinor, firstSupported]) => `  | ${kubernetesMinor} | ${oneOf(firstSupported.split(' '))} |\n`,
  );

  return [
    [docs('preparation'), /(?:^ {2}\| 1\.\d+ \| \d.*\n)+/gm, containerdRows.join('')],
    [docs('preparation'), /(?<=New nodes get containerd )\d+\.\d+/g, versions.defaultContainerd],
    [docs('first-cluster', 'production', 'upgrade'), /(?<=kubernetesVersion: |finished: )v[\d.]+/g, current?.newest],
    [docs('upgrade'), /(?<=from: )v[\d.]+/g, previous?.newest],
    [docs('registries', 'offline'), /(?<=spec\.kubernetesVersion=)v[\d.]+/g, Object.values(kubernetes).at(-1)?.newest],
    [['README.md'], /(?<=It supports Kubernetes )1\.\d+ to 1\.\d+/g, `${minors[0]} to ${minors.at(-1)}`],
    [['README.md'], /(?<=kube-apiserver:)v[\d.]+/g, current?.newest],
    [
      ['docs/reference/kubeadm.md'],
      /(?<=for example )[\d.]+ with Kubernetes 1\.\d+/g,
      `${etcdVersion} with Kubernetes ${minor}`,
    ],
    [docs('production', 'common-addons'), /(?<=cilium:[\s{]+version: )[\d.]+/g, cilium],
    [docs('install'), /(?<=`bootstrap`, Helm )[\d.]+/g, helm],
    [['templates/node/parts/etcd-programs.sh'], /(?<=^TAG_WITH_ETCDUTL=).*/gm, etcd['3.6']],
  ];
}

/** The files below `root` that do not have these versions, with the text that they should have. */
export function outdatedFiles(root: string, versions: DefaultVersions): ReadonlyMap<string, string> {
  const read = (file: string) => readFileSync(join(root, file), 'utf8');
  const texts = new Map([[VERSIONS_FILE, `${JSON.stringify(versions, null, 2)}\n`]]);
  for (const [files, pattern, value] of copiesOf(versions)) {
    for (const file of files) {
      const text = texts.get(file) ?? read(file);
      const updated = text.replace(pattern, (old) => value ?? old);
      texts.set(file, updated);
    }
  }

  return new Map([...texts].filter(([file, text]) => text !== read(file)));
}
