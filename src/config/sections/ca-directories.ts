import { type Diagnostic, type Located, warningAt } from '../../util/errors.ts';
import type { SpecContents } from '../read/spec-contents.ts';
import { asList, asStrings, at, itemsOf, type MapTree, type Tree, toJson } from '../tree.ts';

/** The host directories with public CA certificates that the control-plane pods mount. */

/** Debian's CA certificate directories that kubeadm mounts. */
export const USR_CA_CERT_DIRS: readonly string[] = ['/usr/share/ca-certificates', '/usr/local/share/ca-certificates'];

/**
 * The value of `spec.hostCACertDirs`. Fedora CoreOS and Flatcar do not have Debian's directories below /usr and cannot create them, so
 * a pod that mounts them does not start there. They are added only in two cases:
 * - The cluster file refers to a file in them.
 * - It refers to a file in /etc/ssl/certs, which may be a link into them, and the machines use a package manager, so /usr is writable.
 */
export function hostCACertDirs(spec: MapTree, contents: SpecContents): readonly string[] {
  const tree = at(spec, ['hostCACertDirs']);
  if (!keepsDefault(spec)) return asStrings(tree);

  const usesPackageManager = at(spec, ['packages']) && !at(spec, ['packages', 'kubelet']);
  if (usesPackageManager && possibleLinks(spec, contents).length)
    return [...new Set([...asStrings(tree), ...USR_CA_CERT_DIRS])];

  const { files, patches } = contents;
  const texts = [toJson(spec), ...patches.map(({ patch }) => patch)].map((value) => JSON.stringify(value));
  const named = USR_CA_CERT_DIRS.filter(
    (dir) => texts.some((text) => text.includes(dir)) || files.some(({ content }) => content.includes(dir)),
  );
  return [...new Set([...asStrings(tree), ...named])];
}

/** Whether the field is not set, or appends to its default. */
const keepsDefault = (spec: MapTree): boolean => at(spec, ['hostCACertDirs', 0])?.origin.kind === 'default';

/** Warns about files in /etc/ssl/certs that may be links into unmounted directories, unless the user has chosen the directories. */
export function checkCertificateLinks(spec: MapTree, contents: SpecContents): readonly Diagnostic[] {
  const links = keepsDefault(spec) ? possibleLinks(spec, contents) : [];
  if (!links.length) return [];

  const mounted = hostCACertDirs(spec, contents);
  const missing = USR_CA_CERT_DIRS.filter((dir) => !mounted.includes(dir));
  if (!missing.length) return [];

  const hint = `there, set spec.hostCACertDirs: [${[...mounted, ...missing].join(', ')}]; on other systems, set it to [${mounted.join(', ')}]`;
  return links.map(({ path, place }) =>
    warningAt(
      place,
      `on Debian and Ubuntu, ${path} is usually a link into ${missing.join(' or ')}, which the control plane cannot read`,
      hint,
    ),
  );
}

const SYSTEM_CERTIFICATE = /(?<![\w.-])\/+etc\/+ssl\/+certs\/+([^\s"'\\,/\]}]+)/g;

/** The bundles of all CAs are not links into /usr on Debian. */
const BUNDLES = ['ca-certificates.crt', 'ca-bundle.crt', 'ca-bundle.trust.crt'];

/** Files in /etc/ssl/certs that the control plane may read, and that the cluster file does not install. */
function possibleLinks(spec: MapTree, { files, patches }: SpecContents) {
  const blocks = [spec, ...asList(at(spec, ['nodes']))].flatMap((each) =>
    [['apiServer'], ['controllerManager'], ['etcd', 'external']].flatMap((path) => at(each, path) ?? []),
  );
  const texts = [
    ...blocks.flatMap(textsIn),
    ...patches
      .filter(({ target }) => target === 'kube-apiserver' || target === 'kube-controller-manager')
      .map(({ patch, at: place }) => ({ text: JSON.stringify(patch), place })),
    ...files.map(({ content, at: place }) => ({ text: content.toString(), place })),
  ];

  const installed = new Set(files.map(({ path }) => path));
  return texts.flatMap(({ text, place }) =>
    [...text.matchAll(SYSTEM_CERTIFICATE)]
      .filter(([, name = '']) => !BUNDLES.includes(name))
      .map(([, name]) => ({ path: `/etc/ssl/certs/${name}`, place }))
      .filter(({ path }) => !installed.has(path)),
  );
}

function textsIn(tree: Tree): readonly { readonly text: string; readonly place: Located }[] {
  return tree.kind === 'scalar' ? [{ text: tree.source, place: tree }] : itemsOf(tree).flatMap(textsIn);
}
