import { dirname, join, resolve } from 'node:path';
import { guardPki, hasKeysElsewhere } from '../../../directory/keys/guard-pki.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import { countedKeys, inventoryOf } from '../../../directory/write/certificates.ts';
import { rejectUnsafeNewCluster } from '../../../directory/write/new-cluster.ts';
import { daysLeft } from '../../../pki/checks/life.ts';
import { type LeafRequest, makeRequests, type Requests } from '../../../pki/external/requests.ts';
import { leafName, leafNode, type PkiInventory } from '../../../pki/inventory.ts';
import { openPkiStore, openPlainStore, readStored } from '../../../pki/store.ts';
import { subjectText } from '../../../pki/x509/certificate.ts';
import { hasApi } from '../../../render/view/common.ts';
import { suggest, suggestLine } from '../../../util/advice.ts';
import { makeDirectory, writeFilesAtomic } from '../../../util/atomic-file.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { count } from '../../../util/text.ts';
import { chosenLeaves, expiresWithin } from '../../../workflows/certs/select.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { CERTS_CSR_OPTIONS } from '../../definitions/certs.ts';
import type { Data, TextOptions } from '../../io.ts';
import { list, reportDiagnostics, wrap } from '../../output/format.ts';
import { keyProgress, openForRenewal, withLock } from '../../workspace.ts';

export type CsrOptions = OptionsOf<typeof CERTS_CSR_OPTIONS>;

/** `certs csr`: creates keys in `pki/pending/`, and certificate signing requests for external CAs. */
export async function certsCsr(options: CsrOptions, ...names: readonly string[]): Promise<number> {
  const { io, workspace, config, cluster } = await openForRenewal(options);
  const inventory = inventoryOf(workspace, cluster);
  const chosen = chosenLeaves(cluster, inventory, names, options.node);
  const within = expiresWithin(options.expiresWithin, inventory);
  const out = resolve(options.out ?? join(workspace.dir, 'csr'));

  const createRequests = async (): Promise<Requests> => {
    const store = openPkiStore(workspace.dir);
    // Check pki/ as for a command that may start a new cluster. Of the cluster's shared keys, this command creates only the
    // service-account key, so a missing encryption key does not matter.
    const guardOptions = { founding: true, removesKeys: true, withoutEncryptionKey: 'ignore' } as const;
    guardPki({ workspace, config }, inventory, openPlainStore(workspace.dir), guardOptions);
    // without a service-account key, here or elsewhere, this is a new cluster
    if (hasApi(cluster) && !store.read('sa.pub') && !hasKeysElsewhere(workspace.dir))
      rejectUnsafeNewCluster(workspace, cluster, store);
    const done = await makeRequests(inventory, store, {
      now: new Date(),
      generateKey: countedKeys(workspace, keyProgress(io)),
      renewBefore: within,
      paths: new Set(chosen.map(({ path }) => path)),
      named: names.length > 0,
      newKeys: options.newKeys === true,
    });
    await writeRequests(out, done);
    return done;
  };
  const result = await withLock(workspace.dir, 'bootstrap certs csr', io, createRequests);

  io.progress('');
  reportDiagnostics(config.warnings, io);

  // the selected certificates whose CA key is in pki/
  const { issuedHere } = result;
  if (!result.requests.length && issuedHere.length) {
    const renewArguments = [...names, ...(options.node ?? []).map((node) => `--node ${node}`)];
    const why = `the CA key of ${issuedHere[0]?.path} is in the cluster directory, so it needs no signing request`;
    throw new BootstrapError('usage', why, {
      hint: `renew it with ${suggest(`bootstrap certs renew ${renewArguments.join(' ')}`)}`,
    });
  }

  // `founded`: the service-account key was created
  if (result.founded || result.requests.some(({ keptKey }) => !keptKey))
    io.warn(
      `new keys were created in ${workspace.show(join(workspace.dir, 'pki'))}/: keep them, or the signed certificates are useless`,
    );

  const groups = groupByIssuer(result.requests, inventory, join(workspace.dir, 'pki'));
  io.result(requestsData(result, groups, out, workspace), () => requestsText(result, groups, out, workspace, io));
  return 0;
}

/** Overwrites older requests, but no other files. */
async function writeRequests(out: string, { requests }: Requests): Promise<void> {
  const files = requests.map(({ entry, request }) => ({
    path: join(out, `${entry.path}.csr`),
    content: request,
    mode: 0o644,
  }));

  for (const { path } of files) {
    const existing = readStored(path)?.text;
    if (existing !== undefined && !existing.includes('BEGIN CERTIFICATE REQUEST'))
      throw new BootstrapError('failed', `${path}: exists, and is not a certificate signing request`, {
        hint: 'choose another directory with --out',
      });
  }

  for (const parent of new Set(files.map(({ path }) => dirname(path)))) await makeDirectory(parent, 0o755);
  await writeFilesAtomic(files);
}

/** The requests for one CA. */
interface ToSign extends Pick<LeafRequest, 'issuer'> {
  /** The certificate of the CA. */
  readonly file: string;
  readonly requests: readonly LeafRequest[];
  /** The validity in full days. */
  readonly days: number;
}

function groupByIssuer(requests: readonly LeafRequest[], inventory: PkiInventory, pki: string): readonly ToSign[] {
  return inventory.authorities.flatMap(({ name, path }) => {
    const ofAuthority = requests.filter(({ entry }) => entry.authority === name);
    const [first] = ofAuthority;
    if (!first) return [];

    const { issuer } = first;
    const validity = Math.min(inventory.certValidity, issuer.notAfter - Date.now());
    // `validity` is a duration, so its days are counted from time 0
    const days = Math.max(1, daysLeft(validity, 0));
    return [{ issuer, file: join(pki, `${path}.crt`), requests: ofAuthority, days }];
  });
}

function requestsText(
  { requests, founded }: Requests,
  groups: readonly ToSign[],
  out: string,
  { dir, show }: Workspace,
  { columns, quiet, clusterFlags }: TextOptions,
): string {
  if (!requests.length) return 'nothing to request: all certificates of external CAs exist and are still valid';
  const head = `wrote ${count(requests.length, 'request')} to ${show(out)}; their keys are in ${show(join(dir, 'pki/pending'))}`;
  if (quiet) return head;

  const lines = [...wrap(head, columns)];
  if (founded) lines.push(`created ${show(join(dir, 'pki/sa.key'))}, which a new cluster needs too`);
  for (const group of groups) lines.push('', ...signingLines(group, out, show, columns));
  lines.push(
    '',
    'Next',
    `  ${suggestLine(`bootstrap certs import ${shellQuoted(show(out))}${clusterFlags}`)}    imports the signed certificates`,
  );
  return lines.join('\n');
}

/** The requests for one CA, and a command that signs them. */
function signingLines(
  { issuer, file, requests, days }: ToSign,
  out: string,
  show: Workspace['show'],
  columns: number,
): readonly string[] {
  const heading = `To be signed by ${subjectText(issuer)} (${show(file)}): ${requests.length}, valid for up to ${count(days, 'day')}:`;
  const rows = requests.map(({ entry, reasons, keptKey }) => {
    const notes = keptKey ? [...reasons, 'with the key of an earlier request'] : reasons;
    return [`  ${entry.path}.csr`, notes.join('; ')];
  });
  const paths = requests.map(({ entry }) => shellQuoted(show(join(out, entry.path))));

  return [
    ...wrap(heading, columns),
    list(rows),
    '  for example with OpenSSL, where the key of the CA is:',
    `  for f in ${paths.join(' ')}; do`,
    `    openssl x509 -req -copy_extensions copyall -days ${days} \\`,
    `      -CA ${shellQuoted(show(file))} -CAkey CA.key -in "$f.csr" -out "$f.crt"`,
    '  done',
  ];
}

function requestsData({ founded }: Requests, groups: readonly ToSign[], out: string, { show }: Workspace): Data {
  return {
    directory: show(out),
    serviceAccountKeyMade: founded,
    authorities: groups.map(({ issuer, file, requests, days }) => ({
      subject: subjectText(issuer),
      certificate: show(file),
      days,
      requests: requests.map(({ entry, reasons, keptKey }) => ({
        name: leafName(entry),
        node: leafNode(entry),
        file: `${entry.path}.csr`,
        key: keptKey ? 'pending' : 'new',
        reasons,
      })),
    })),
  };
}
