import { existsSync, readdirSync, statSync } from 'node:fs';
import { basename, join, relative, resolve } from 'node:path';
import { ignoreImportedKeys } from '../../../directory/git/gitignore.ts';
import { inventoryOf } from '../../../directory/write/certificates.ts';
import { trackRenewals } from '../../../directory/write/renewals.ts';
import { day } from '../../../pki/checks/life.ts';
import { type Accepted, acceptGiven, type GivenFile, takeIn } from '../../../pki/external/accept.ts';
import { stillMissing } from '../../../pki/external/requests.ts';
import { type LeafEntry, leafName, leafNode, type PkiInventory } from '../../../pki/inventory.ts';
import { rejectDuringRotation } from '../../../pki/rotation/journal.ts';
import { AGE_SUFFIX, openPkiStore, readStored } from '../../../pki/store.ts';
import { subjectText } from '../../../pki/x509/certificate.ts';
import { suggest, suggestLine } from '../../../util/advice.ts';
import { BootstrapError, systemErrorReason } from '../../../util/errors.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { CERTS_IMPORT_OPTIONS } from '../../definitions/certs.ts';
import type { Data, Io, TextOptions } from '../../io.ts';
import { reportDiagnostics, wrap } from '../../output/format.ts';
import { reportRenewal, undeliveredData } from '../../output/undelivered-text.ts';
import { unlockCopies } from '../../unlock.ts';
import { openForRenewal, withLock } from '../../workspace.ts';
import { certificates, daySpan, leafLines } from './overview.ts';

/** `certs import`: imports certificates that external CAs have signed, renewed CA certificates, and exported CA keys. */
export async function certsImport(
  options: OptionsOf<typeof CERTS_IMPORT_OPTIONS>,
  ...paths: readonly string[]
): Promise<number> {
  const { io, workspace, config, cluster } = await openForRenewal(options);
  await unlockCopies(io, workspace, paths);
  const inventory = inventoryOf(workspace, cluster);
  const files = paths.flatMap((path) => givenFiles(path, inventory));

  const { dryRun = false } = options;
  const store = openPkiStore(workspace.dir);
  const importFiles = async () => {
    const now = new Date();
    if (!dryRun) store.removeStaleTemps();
    const accepted = acceptGiven(inventory, store, files, now);
    if (accepted.authorities.length) rejectDuringRotation(store, 'imported');

    const fileNames = files.map(({ name }) => name);
    if (!dryRun) await ignoreImportedKeys(workspace.dir, fileNames);

    const renewals = trackRenewals(store, config, { now, isRequested: false });
    const written = dryRun ? [] : await takeIn(accepted, renewals.store);
    const missing = dryRun ? [] : stillMissing(inventory, store, now);
    return { accepted, written, missing, undelivered: renewals.undelivered() };
  };
  const { accepted, written, missing, undelivered } = await (dryRun
    ? importFiles()
    : withLock(workspace.dir, 'bootstrap certs import', io, importFiles));

  reportDiagnostics([...config.warnings, ...accepted.warnings], io);
  for (const note of accepted.notes) io.note(note);

  const data: Data = {
    ...acceptedData(accepted),
    written,
    missing: missing.map(({ path }) => `pki/${path}.crt`),
    notes: accepted.notes,
    undelivered: undeliveredData(undelivered),
  };

  const next = existsSync(join(workspace.dir, 'nodes'))
    ? `  ${suggestLine(`bootstrap apply${io.clusterFlags}`)}    installs them on the nodes`
    : `  ${suggestLine(`bootstrap init${io.clusterFlags}`)}    creates all other files`;
  io.result(data, () => {
    const lines = importedLines(accepted, dryRun ? 'would import' : 'imported', io);
    if (io.quiet) return lines[0] ?? '';
    if (dryRun) return lines.join('\n');

    const steps = missing.length ? missingLines(missing, io) : ['', 'Next', next];
    return [...lines, ...steps, ...afterRenewalLines(accepted, io)].join('\n');
  });
  reportRenewal(io, undelivered);
  return 0;
}

function acceptedData(accepted: Accepted) {
  return {
    certificates: accepted.leaves.map(({ entry, file, certificate, pendingKey, isThere }) => ({
      name: leafName(entry),
      node: leafNode(entry),
      path: `pki/${entry.path}.crt`,
      file,
      key: pendingKey ? 'new' : 'kept',
      notAfter: new Date(certificate.notAfter).toISOString(),
      wasThere: isThere,
    })),
    authorities: accepted.authorities.map(({ entry, isThere }) => ({
      name: entry.name,
      path: `pki/${entry.path}.key`,
      wasThere: isThere,
    })),
    renewed: accepted.renewed.map(({ entry, role, file, certificate }) => ({
      name: entry.name,
      role,
      file,
      notAfter: new Date(certificate.notAfter).toISOString(),
    })),
  };
}

const CERTIFICATE_FILE = /\.(crt|cer|pem|cert)$/;

/** The file itself; or all certificates in a directory, and CA keys in the layout of `certs export`. */
function givenFiles(path: string, { authorities }: PkiInventory): readonly GivenFile[] {
  if (!isDirectory(path)) return [readGivenFile(path, true)];

  const root = resolve(path);
  const keys = new Set(authorities.map((entry) => `${entry.path}.key`));
  const all = readdirSync(path, { recursive: true, withFileTypes: true })
    .filter((entry) => !entry.isDirectory() && !entry.name.startsWith('.'))
    .map((entry) => withoutAgeSuffix(join(entry.parentPath, entry.name)));
  const found = all
    .filter((file) => CERTIFICATE_FILE.test(basename(file)) || keys.has(relative(root, resolve(file))))
    .sort();
  if (found.length) return found.map((file) => readGivenFile(file, false));

  // a PKCS #7 file cannot be imported, but its error shows the command that converts it
  const pkcs7 = all.find((file) => /\.p7[bc]$/.test(file));
  if (pkcs7) return [readGivenFile(pkcs7, true)];
  throw new BootstrapError('usage', `${path}: contains no certificates (*.crt, *.pem, *.cer)`);
}

/** Encrypted files are read by their name without the suffix. */
const withoutAgeSuffix = (path: string): string =>
  path.endsWith(AGE_SUFFIX) ? path.slice(0, -AGE_SUFFIX.length) : path;

/** @param named the file must be usable; false for a file that was only found in a directory, and may be unrelated */
function readGivenFile(path: string, named: boolean): GivenFile {
  const text = readStored(withoutAgeSuffix(path))?.text;
  if (text === undefined) throw new BootstrapError('usage', `${path}: file not found`);
  return { name: path, text, named };
}

function isDirectory(path: string): boolean {
  try {
    return statSync(path, { throwIfNoEntry: false })?.isDirectory() === true;
  } catch (error) {
    throw new BootstrapError('failed', `${path}: cannot be read: ${systemErrorReason(error)}`, { cause: error });
  }
}

function importedLines(accepted: Accepted, verb: string, { columns }: TextOptions): readonly string[] {
  // `isThere`: pki/ already has it
  const leaves = accepted.leaves.filter(({ isThere }) => !isThere);
  const caKeys = accepted.authorities.filter(({ isThere }) => !isThere);
  if (!leaves.length && !caKeys.length && !accepted.renewed.length)
    return [`nothing to import${accepted.notes.length ? '' : ': all files have been imported already'}`];

  const until = daySpan(leaves.map(({ certificate }) => certificate.notAfter));
  const entries = leaves.map(({ entry }) => entry);
  const lines: string[] = [];
  if (leaves.length) lines.push(`${verb} ${certificates(leaves.length)}, valid until ${until}`);
  lines.push(...leafLines(entries, columns));

  for (const { entry, role, certificate } of accepted.renewed) {
    const what = role === 'issuer' ? `the issuer ${subjectText(certificate)}` : 'a new certificate';
    lines.push(`${verb} ${what} of the CA ${entry.name}, valid until ${day(certificate.notAfter)}`);
  }
  for (const { entry } of caKeys) lines.push(`${verb} the key of the CA ${entry.name}: pki/${entry.path}.key`);
  return lines;
}

/** What the user must do if the certificate of the cluster CA (`kubernetes`) was renewed. */
function afterRenewalLines({ renewed }: Accepted, io: Io): readonly string[] {
  if (!renewed.some(({ entry, role }) => entry.name === 'kubernetes' && role === 'authority')) return [];
  const text =
    "Copies of the previous CA certificate stop working when it expires. Before that, replace users' kubeconfigs, restart pods that use the API, and update workers that the cluster file does not list.";
  return ['', ...wrap(text, io)];
}

/** Certificates that rendering needs and that external CAs have not signed yet. */
function missingLines(missing: readonly LeafEntry[], { columns, clusterFlags }: Io): readonly string[] {
  const what = `${certificates(missing.length)} of external CAs still missing or unusable`;
  return [
    ...wrap(`${what}; ${suggest(`bootstrap certs csr${clusterFlags}`)} writes signing requests:`, columns),
    ...leafLines(missing, columns),
  ];
}
