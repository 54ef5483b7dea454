import { randomBytes } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import { homedir } from 'node:os';
import { delimiter, join, resolve } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { CLIENT_SECRET_HINT } from '../../config/sections/access.ts';
import { type RenderedCluster, type RenderedDirectory, renderInMemory } from '../../directory/cluster-directory.ts';
import { prepareSecretFiles } from '../../directory/git/gitignore.ts';
import { readManifest } from '../../kubernetes/api/manifest.ts';
import { mergeKubeconfig } from '../../output/files/merge-kubeconfig.ts';
import { day } from '../../pki/checks/life.ts';
import type { Authority } from '../../pki/pki.ts';
import { issueUserCertificate, READERS, readerUser } from '../../pki/reader.ts';
import { certificatesIn, readCertificate, shareAuthority } from '../../pki/x509/certificate.ts';
import { authorityOf, oidcKubeconfig, oidcLogins, personKubeconfig } from '../../render/credentials/kubeconfig.ts';
import { normalPath } from '../../render/view/common.ts';
import { parseTime } from '../../session/time-option.ts';
import { suggest } from '../../util/advice.ts';
import { writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError } from '../../util/errors.ts';
import { textAt } from '../../util/json.ts';
import { isoSeconds, isoTime, listed } from '../../util/text.ts';
import { DAY_MS, HOUR_MS } from '../../util/time-units.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { KUBECONFIG_OPTIONS } from '../definitions/secure.ts';
import type { Io } from '../io.ts';
import { reportDiagnostics } from '../output/format.ts';
import { openCluster } from '../workspace.ts';

type KubeconfigOptions = OptionsOf<typeof KUBECONFIG_OPTIONS>;

/** Default lifetimes: short, because a certificate cannot be revoked. */
const VALIDITY_MS = { reader: 30 * DAY_MS, admin: 12 * HOUR_MS };

/** `kubeconfig`: creates a kubeconfig for a read-only user (enough for `status`, `plan` and `certs list`), an admin, or OIDC logins. */
export async function kubeconfig(options: KubeconfigOptions, name?: string): Promise<number> {
  const { out, merge, oidc } = options;
  checkOptions(options, name);

  const opened = await renderInMemory(await openCluster(options, 'keep'));
  const { io, workspace, config, rendered } = opened;
  reportDiagnostics([...config.warnings, ...rendered.warnings], io);

  // after `checkOptions`, only `--oidc` has no name
  const { text, data, what, advice } =
    name === undefined ? forOidcLogin(opened) : await forPerson(opened, name, options);
  if (merge) {
    const file = join(homedir(), '.kube', 'config');
    if (!oidc) await prepareSecretFiles(workspace.dir, [file]);
    const { context, next } = await mergeIntoDefault(file, text, io);
    io.result({ file, context, ...data }, () => `${file}: ${what}\nnext: ${next}`);
  } else if (out !== undefined) {
    rejectForeignFile(out, text);
    // an OIDC kubeconfig contains no secret
    if (!oidc) await prepareSecretFiles(workspace.dir, [resolve(out)]);
    await writeFileAtomic(resolve(out), text, oidc ? 0o644 : 0o600);
    io.result({ file: out, ...data }, () => `${out}: ${what}`);
  } else {
    io.document(Buffer.from(text));
  }
  io.note(advice);
  return 0;
}

function checkOptions({ out, merge, oidc, admin }: KubeconfigOptions, name: string | undefined): void {
  if (oidc && name !== undefined) throw new BootstrapError('usage', '--oidc takes no name: its file is for everyone');
  if (!oidc && name === undefined)
    throw new BootstrapError('usage', "missing required argument 'name'", { hint: 'or add --oidc' });

  const printsKey = out === undefined && !merge && !oidc;
  if (printsKey && process.stdout.isTTY)
    throw new BootstrapError('usage', 'this prints a private key, and stdout is a terminal', {
      hint: `${suggest(`bootstrap kubeconfig ${name}${admin ? ' --admin' : ''} --out ${name}.conf`)} writes it to a file that only you can read`,
    });
}

/**
 * Adds a kubeconfig to `~/.kube/config`.
 * @returns the added context, and in `next` the command that selects that context
 */
async function mergeIntoDefault(file: string, text: string, io: Io) {
  const added = readManifest(text) ?? {};
  for (const warning of await mergeKubeconfig(file, added)) io.warn(warning);

  const files = (process.env['KUBECONFIG'] || file).split(delimiter);
  const isReadByKubectl = files.some((each) => resolve(each) === file);
  if (!isReadByKubectl) io.warn(`kubectl does not read ${file} while KUBECONFIG is set to another file`);

  const context = textAt(added, 'current-context');
  const select = `kubectl config use-context ${context}`;
  return { context, next: isReadByKubectl ? select : `unset KUBECONFIG; ${select}` };
}

const GOOGLE = 'https://accounts.google.com';

function forOidcLogin({ config: { cluster }, rendered }: RenderedCluster) {
  const logins = oidcLogins(cluster, rendered.fileSets);
  const issuers = logins.map(({ url }) => url);
  if (!issuers.length)
    throw new BootstrapError('usage', '--oidc: the cluster file has no spec.access.oidc', {
      hint: 'add an issuer there, or to `jwt` in an AuthenticationConfiguration that bootstrap installs',
    });

  const text = oidcKubeconfig(cluster, authorityOf(rendered.identities, 'kubernetes'), logins);
  let advice = 'it contains no secret; its users need kubelogin';
  if (issuers.includes(GOOGLE)) advice += `. Google also requires the client secret: ${CLIENT_SECRET_HINT}`;
  return { text, data: { issuers }, what: `login at ${listed(issuers)}`, advice };
}

/** A kubeconfig with a new client certificate: for read-only access, or with `--admin` for a user in `spec.access.admins`. */
async function forPerson(
  { config, rendered }: RenderedCluster,
  name: string,
  { admin, validityPeriod }: KubeconfigOptions,
) {
  const { cluster, context } = config;
  const role = admin ? 'admin' : 'reader';
  const longest = cluster.pki.certValidityHours * HOUR_MS;
  const validity =
    validityPeriod === undefined
      ? Math.min(VALIDITY_MS[role], longest)
      : parseTime('--validity-period', validityPeriod);
  if (!validity || validity > longest)
    throw new BootstrapError(
      'usage',
      `--validity-period ${validityPeriod}: must be between 1s and ${longest / HOUR_MS}h`,
      { hint: 'spec.pki.certValidity sets the maximum. Choose a short time, because the kubeconfig cannot be revoked' },
    );

  const authority = authorityOf(rendered.identities, 'kubernetes');
  rejectCaSharedWithEtcd(authority, cluster, rendered);
  const pair = await issueUserCertificate(authority, name, role, {
    now: new Date(),
    validity,
    serial: randomBytes(16),
  });
  if (admin && !cluster.access.admins.users.includes(name))
    throw new BootstrapError('refused', `${name} is not in spec.access.admins.users`, {
      hint: `add the name, and run ${suggest('bootstrap apply')}`,
    });

  const text = personKubeconfig(context, cluster, name, authority, pair);
  // the CA may expire earlier than requested
  const { notAfter } = readCertificate(pair.certificate);
  const data = { user: admin ? name : readerUser(name), group: admin ? null : READERS, notAfter: isoTime(notAfter) };
  const advice = admin
    ? `it is valid until ${isoSeconds(notAfter)}, or until you remove ${name} from spec.access.admins and apply that`
    : `it is valid until ${day(notAfter)} and cannot be revoked, so give it only to ${name}`;
  return { text, data, what: `${admin ? 'admin' : 'read-only'} access for ${name}`, advice };
}

/**
 * etcd has no access control here: every client with a certificate of a trusted CA can read and delete all data.
 * @throws BootstrapError `refused` if etcd trusts the cluster CA
 */
function rejectCaSharedWithEtcd(
  { certificate }: Authority,
  { etcd }: Cluster,
  { identities, fileSets }: RenderedDirectory,
): void {
  // which CA an external etcd trusts for clients is unknown, but it is usually the CA of its server certificate
  const path = etcd.kind === 'external' ? normalPath(etcd.caFile) : undefined;
  const files = fileSets.flatMap((fileSet) => fileSet.files.filter((file) => file.path === path));
  const trusted = [identities.authorities.get('etcd')?.bundle ?? '', ...files.map(({ content }) => `${content}`)];
  if (!shareAuthority([readCertificate(certificate)], trusted.flatMap(certificatesIn))) return;

  const what = 'etcd trusts the cluster CA, so the user of this kubeconfig could read and delete all etcd data';
  const hint =
    etcd.kind === 'external'
      ? 'use a separate CA for etcd, and set it in spec.etcd.external.caFile'
      : `run ${suggest('bootstrap certs rotate-ca etcd --apply')} to create a separate CA for etcd`;
  throw new BootstrapError('refused', what, { hint });
}

/**
 * Only an earlier kubeconfig of the same user may be overwritten.
 * @throws BootstrapError `usage`
 */
function rejectForeignFile(out: string, text: string): void {
  const contextIn = (content: string) => textAt(readManifest(content), 'current-context');
  if (existsSync(out) && contextIn(readFileSync(out, 'utf8')) !== contextIn(text))
    throw new BootstrapError('usage', `${out} exists, and is not a kubeconfig of this user`, {
      hint: 'choose a different file with --out',
    });
}
