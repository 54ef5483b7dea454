import { join } from 'node:path';
import { isDeepStrictEqual } from 'node:util';
import type { Workspace } from '../../../directory/workspace.ts';
import { AUTHORITY_PATHS } from '../../../pki/inventory.ts';
import { NODE_LEAVES } from '../../../pki/pki.ts';
import { GENERATIONS } from '../../../pki/records/generation.ts';
import { openPkiStore, type PkiStore } from '../../../pki/store.ts';
import { trustedIn } from '../../../pki/trust/retired.ts';
import { type Certificate, certificatesIn } from '../../../pki/x509/certificate.ts';
import { pemBlocks, unlessDamaged } from '../../../pki/x509/pem-blocks.ts';
import { certificatePath } from '../../../render/credentials/pki-files.ts';
import { PKI } from '../../../render/layout.ts';
import { ADMIN_KUBECONFIG } from '../../../render/node-files.ts';
import { isOfPki } from '../../../rules/renewal.ts';
import { suggest } from '../../../util/advice.ts';
import { nothingChanged } from '../../../util/changed.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import { DELIVERY } from '../../files/nodes-directory.ts';
import { digestOfRendered } from '../../files/rendered-index.ts';
import { COPY_OF, generationsIn } from '../files.ts';
import { type DeliverySource, readFileSet } from './source.ts';

/** Checks that the files of a delivery script match the cluster directory. outdated.ts compares them with the running cluster instead. */

/**
 * Rejects files that were not rendered from the present `pki/`: it was pulled or restored afterwards, a command was killed, or a file was
 * lost or damaged. Also rejects an outdated directory of `render --out`.
 * @throws BootstrapError `refused`
 */
export function rejectStaleFiles(workspace: Workspace, source: DeliverySource, nodes: readonly string[]): void {
  const store = openPkiStore(workspace.dir);
  const hint = `run ${suggest(source.renderCommand)}, and repeat the delivery`;
  if (isOutdatedCopy(workspace, source)) {
    const message = `nodes/ has changed since ${source.shown} was written, so ${nothingChanged()}`;
    throw new BootstrapError('refused', message, { hint });
  }

  const stale = nodes.flatMap((node) => {
    const { files } = readFileSet(source, node);
    return files.filter(({ path }) => !isCurrent(source, store, node, path)).map(({ path }) => node + path);
  });
  // The generations also cover the keys that encrypt Secrets, which `isCurrent` does not compare.
  const isOfOtherKeys =
    store.read(GENERATIONS) && generationsIn(workspace) !== String(source.read(DELIVERY, GENERATIONS));
  if (isOfOtherKeys && !stale.length) stale.push(`${DELIVERY}/${GENERATIONS}`);
  if (!stale.length) return;

  const message = `${source.shown} does not match pki/, so ${nothingChanged()}: ${listed(stale, 3)}`;
  throw new BootstrapError('refused', message, { hint });
}

function isOutdatedCopy({ dir }: Workspace, source: DeliverySource): boolean {
  const copied = source.read(DELIVERY, COPY_OF);
  const current = copied && digestOfRendered(join(dir, 'nodes'));
  return current !== undefined && current !== String(copied);
}

/** Whether a rendered file exists and, if it comes from the PKI, still matches `pki/`. */
function isCurrent(source: DeliverySource, store: PkiStore, node: string, path: string): boolean {
  const content = source.read(node, path);
  // Files without keys or certificates only have to exist, because the user may have edited them.
  if (!content || !isOfPki(path)) return content !== undefined;
  if (!source.isAsRendered(node, path)) return false;

  // The service-account keys are compared directly. Other private keys are not: they were rendered together with their
  // certificates, which are compared below.
  const tokenKey = [`${PKI}/sa.pub`, `${PKI}/sa.key`].includes(path) && store.read(path.slice(PKI.length + 1));
  if (tokenKey) return isDeepStrictEqual(blocksIn(content), blocksIn(tokenKey.text));

  // A file passes if pki/ has nothing to compare with: it may be the user's own, such as for an external etcd, or a CI job may
  // have only nodes/.
  const stored = storedCertificates(store, node, path);
  return !stored.length || isDeepStrictEqual(fingerprints(renderedCertificates(path, content)), fingerprints(stored));
}

const blocksIn = (text: Buffer | string = '') =>
  unlessDamaged(() => new Set(pemBlocks(String(text)).map(({ pem }) => pem)));

const fingerprints = (all: readonly Certificate[]) => new Set(all.map(({ fingerprint }) => fingerprint));

/** The certificates in a file of a node; for admin.conf, that of its user. */
export function renderedCertificates(path: string, content: Buffer | undefined): readonly Certificate[] {
  if (path !== ADMIN_KUBECONFIG) return certificatesIn(String(content ?? ''));
  const [, data = ''] = /client-certificate-data: "?([\w+/=]+)/.exec(String(content)) ?? [];
  return certificatesIn(Buffer.from(data, 'base64').toString());
}

/** The certificates in `pki/` that belong into this file of a node; empty for other files. */
function storedCertificates(store: PkiStore, node: string, path: string): readonly Certificate[] {
  const firstIn = (file: string) => certificatesIn(store.read(file)?.text ?? '').slice(0, 1);
  for (const authority of Object.values(AUTHORITY_PATHS)) {
    if (path === `${PKI}/${authority}.crt`) return firstIn(`${authority}.crt`);
    if (path === `${PKI}/${authority}-bundle.crt`) return trustedIn(store, authority);
  }

  const leaf = NODE_LEAVES.find((each) => certificatePath(each) === path);
  return leaf ? firstIn(`nodes/${node}/${leaf}.crt`) : [];
}
