import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { resolve } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { readManifest } from '../../kubernetes/manifest.ts';
import type { RenderedDirectory } from '../../operation/cluster-directory.ts';
import { keepOutOfGit } from '../../operation/gitignore.ts';
import { certificatesIn, readCertificate, shareAuthority } from '../../pki/certificate.ts';
import { day } from '../../pki/life.ts';
import type { Authority } from '../../pki/pki.ts';
import { issueReader, READERS, readerUser } from '../../pki/reader.ts';
import { authorityOf, personKubeconfig } from '../../render/kubeconfig.ts';
import { normalPath } from '../../render/view/common.ts';
import { writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import { isoTime } from '../../util/text.ts';
import type { CommonOptions } from '../command-parts.ts';
import { parseTime, reportFaults } from '../output/format.ts';
import { openRendered } from '../run.ts';

interface KubeconfigOptions extends CommonOptions {
  readonly out?: string;
  /** `30d`, `720h`. */
  readonly validityPeriod?: string;
}

/** Default lifetime: short, because a certificate cannot be revoked. */
const DEFAULT_VALIDITY_MS = 30 * 864e5;

/** `kubeconfig NAME`: grants read-only access to what `status`, `plan` and `certs list` need. */
export async function kubeconfig({ out, validityPeriod, ...options }: KubeconfigOptions, name = ''): Promise<number> {
  if (out === undefined && process.stdout.isTTY)
    throw new BootstrapError('usage', 'this prints a private key, and stdout is a terminal', {
      hint: `\`bootstrap kubeconfig ${name} --out ${name}.conf\` writes it to a file that only you can read`,
    });
  const { io, space, loaded, cluster, rendered } = await openRendered(options);
  const longest = cluster.pki.certValidityHours * 3.6e6;
  const validity =
    validityPeriod === undefined
      ? Math.min(DEFAULT_VALIDITY_MS, longest)
      : parseTime('--validity-period', validityPeriod);
  if (!validity || validity > longest)
    throw new BootstrapError(
      'usage',
      `--validity-period ${validityPeriod}: must be between 1s and ${longest / 3.6e6}h`,
      { hint: 'spec.pki.certValidity sets the maximum. Choose a short time, because the kubeconfig cannot be revoked' },
    );
  reportFaults([...loaded.warnings, ...rendered.warnings], io);
  const authority = authorityOf(rendered.identities, 'kubernetes');
  rejectShared(authority, cluster, rendered);
  const now = new Date();
  const pair = await issueReader(authority, name, { now, validity, serial: randomBytes(16) });
  const text = personKubeconfig(loaded.context, cluster, name, authority, pair);
  // the CA may expire earlier than requested
  const { notAfter } = readCertificate(pair.certificate);
  if (out === undefined) io.document(Buffer.from(text));
  else {
    rejectOther(out, text);
    await keepOutOfGit(space.dir, resolve(out));
    await writeFileAtomic(resolve(out), text, 0o600);
    const data = { file: out, user: readerUser(name), group: READERS, notAfter: isoTime(notAfter) };
    io.result(data, () => `${out}: read-only access for ${name}`);
  }
  io.note(`it is valid until ${day(notAfter)} and cannot be revoked, so give it only to ${name}`);
  return 0;
}

/**
 * etcd has no access control here: every client with a certificate of a trusted CA can read and delete all data.
 * @throws BootstrapError `refused` if etcd trusts the cluster CA
 */
function rejectShared(
  { certificate }: Authority,
  { etcd }: Cluster,
  { identities, fileSets }: Pick<RenderedDirectory, 'identities' | 'fileSets'>,
): void {
  // an external etcd usually also trusts the CA of its server certificate for clients
  const path = etcd.kind === 'external' ? normalPath(etcd.caFile) : undefined;
  const files = fileSets.flatMap((fileSet) => fileSet.files.filter((file) => file.path === path));
  const trusted = [identities.authorities.get('etcd')?.bundle ?? '', ...files.map(({ content }) => `${content}`)];
  if (!shareAuthority([readCertificate(certificate)], trusted.flatMap(certificatesIn))) return;
  const what = 'etcd trusts the cluster CA, so the user of this kubeconfig could read and delete all etcd data';
  const hint =
    etcd.kind === 'external'
      ? 'use a separate CA for etcd, and set it in spec.etcd.external.caFile'
      : 'run `bootstrap certs rotate-ca etcd --apply` to create a separate CA for etcd';
  throw new BootstrapError('refused', what, { hint });
}

/** Only an earlier kubeconfig of the same user may be overwritten. @throws BootstrapError `usage` */
function rejectOther(out: string, text: string): void {
  const contextIn = (content: string) => textAt(readManifest(content), 'current-context');
  if (existsSync(out) && contextIn(readFileSync(out, 'utf8')) !== contextIn(text))
    throw new BootstrapError('usage', `${out} exists, and is not a kubeconfig of this user`, {
      hint: 'choose a different file with --out',
    });
}
