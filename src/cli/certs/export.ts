import { existsSync, readdirSync, statSync } from 'node:fs';
import { basename, join, relative, resolve } from 'node:path';
import { isEncrypted } from '../../pki/age/keys.ts';
import { type Accepted, acceptGiven, type GivenFile, takeIn } from '../../pki/external/accept.ts';
import { type ExportedAuthority, exportAuthorities, renderedKeys } from '../../pki/external/export.ts';
import { stillMissing } from '../../pki/external/requests.ts';
import { type Inventory, type LeafEntry, leafName, leafNode } from '../../pki/inventory.ts';
import { day } from '../../pki/life.ts';
import type { AuthorityName } from '../../pki/pki.ts';
import { JOURNAL } from '../../pki/rotation/journal.ts';
import { openPkiStore, type PkiStore, readStored, SEALED } from '../../pki/store.ts';
import { removeFiles } from '../../util/atomic-file.ts';
import { BootstrapError, systemErrorReason } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import { inventoryOf, renderClusterDirectory } from '../../workflows/cluster-directory.ts';
import { keepOutOfGit } from '../../workflows/gitignore.ts';
import type { Workspace } from '../../workflows/load-cluster.ts';
import type { CommonOptions } from '../command-parts.ts';
import { reportFaults, wrap } from '../format.ts';
import type { Data, Io, TextOptions } from '../io.ts';
import { confirm } from '../rollout/rollout-request.ts';
import { unlockCopies } from '../unlock.ts';
import { openCluster, openForRenewal, withLock } from '../workspace.ts';
import { certificates, leafLines } from './overview.ts';

interface ExportOptions extends CommonOptions {
  readonly out: string;
  readonly removeKey?: boolean;
}

/** `certs export`: copies certificates and keys of CAs; `--remove-key` then deletes the keys here. */
export async function certsExport(options: ExportOptions, ...names: readonly string[]): Promise<number> {
  const { io, space, loaded } = await openCluster(options);
  await unlockCopies(io, space, [options.out]);
  const inventory = inventoryOf(space, loaded.cluster);
  const chosen = authorityNames(inventory, names);
  const out = resolve(options.out);
  const removes = options.removeKey === true;
  const work = async () => {
    const store = openPkiStore(space.dir);
    refuseDuringRotation(store, 'exported');
    const keys = inventory.authorities.filter(({ name }) => chosen.includes(name));
    await keepOutOfGit(space.dir, ...keys.map(({ path }) => join(out, `${path}.key`)));
    const exported = await exportAuthorities(inventory, store, chosen, out);
    if (!removes) return { exported, warnings: [] };
    io.note(removalText(exported, space, io));
    await confirm(io, 'Delete the keys here?', { yes: options.yes });
    // delete the rendered copies first: if only they were left, the key in pki/ would be reported as lost
    const nodes = loaded.cluster.nodes.map(({ name }) => name);
    for (const { entry } of exported) {
      await removeFiles(renderedKeys(join(space.dir, 'nodes'), nodes, entry));
      await store.remove([`${entry.path}.key`]);
    }
    const { warnings } = await renderClusterDirectory(space, loaded, {});
    return { exported, warnings };
  };
  const { exported, warnings } = await withLock(space.dir, 'bootstrap certs export', io, work);
  reportFaults([...loaded.warnings, ...warnings], io);
  const copyOf = ({ entry }: ExportedAuthority) => space.show(join(out, entry.path));
  const data = exported.map((each) => ({
    name: each.entry.name,
    certificate: `${copyOf(each)}.crt`,
    key: `${copyOf(each)}.key${isEncrypted(join(space.dir, 'pki')) ? '.age' : ''}`,
    wasThere: each.written.length === 0,
    removed: removes,
  }));
  const lines = data.map(
    ({ name, certificate, key, wasThere }) => `${name}: ${certificate} and ${key}${wasThere ? ' existed already' : ''}`,
  );
  io.result({ directory: space.show(out), authorities: data }, () =>
    [...lines, ...(removes ? removedLines(exported, space, out, io) : [])].join('\n'),
  );
  return 0;
}

function authorityNames({ authorities }: Inventory, names: readonly string[]): readonly AuthorityName[] {
  const all = authorities.map(({ name }) => name);
  if (names.includes('all')) return all;
  for (const name of names) {
    if (all.some((each) => each === name)) continue;
    throw new BootstrapError('usage', `unknown CA ${JSON.stringify(name)}`, {
      hint: didYouMean(name, all) ?? `CAs: ${all.join(', ')}, or all`,
    });
  }
  return all.filter((name) => names.includes(name));
}

const keyFiles = (exported: readonly ExportedAuthority[], { dir, show }: Workspace): string =>
  exported.map(({ entry }) => show(join(dir, 'pki', `${entry.path}.key`))).join(', ');

const hasClusterCa = (exported: readonly ExportedAuthority[]) =>
  exported.some(({ entry }) => entry.name === 'kubernetes');

function removalText(exported: readonly ExportedAuthority[], space: Workspace, { columns }: Io): string {
  const signers =
    'The next `bootstrap apply` also deletes the key of the cluster CA on the control-plane nodes. The controller-manager then signs no kubelet certificates: no worker can join, and existing workers need a different signer before their certificates expire.';
  return [
    ...wrap(
      `This deletes ${keyFiles(exported, space)}. To renew certificates of these CAs, you will need \`bootstrap certs csr\` and \`certs import\`.`,
      columns,
    ),
    ...(hasClusterCa(exported) ? wrap(signers, columns) : []),
  ].join('\n');
}

function removedLines(exported: readonly ExportedAuthority[], space: Workspace, out: string, io: Io) {
  return [
    `deleted ${keyFiles(exported, space)}`,
    ...wrap(`\`bootstrap certs import ${space.show(out)}${io.clusterFlags}\` restores the keys.`, io.columns),
    ...(hasClusterCa(exported)
      ? ['', 'Next', `  bootstrap apply${io.clusterFlags}    also deletes it on the control-plane nodes`]
      : []),
  ];
}

/** `certs import`: imports certificates that external CAs have signed, and exported CA keys. */
export async function certsImport(options: CommonOptions, ...paths: readonly string[]): Promise<number> {
  const { io, space, loaded, cluster } = await openForRenewal(options);
  await unlockCopies(io, space, paths);
  const inventory = inventoryOf(space, cluster);
  const files = paths.flatMap((path) => givenFiles(path, inventory));
  const { dryRun = false } = options;
  const store = openPkiStore(space.dir);
  const work = async () => {
    const now = new Date();
    if (!dryRun) store.removeStaleTemps();
    const accepted = acceptGiven(inventory, store, files, now);
    if (accepted.authorities.length) refuseDuringRotation(store, 'imported');
    const written = dryRun ? [] : await takeIn(accepted, store);
    return { accepted, written, missing: dryRun ? [] : stillMissing(inventory, store, now) };
  };
  const { accepted, written, missing } = await (dryRun
    ? work()
    : withLock(space.dir, 'bootstrap certs import', io, work));
  reportFaults([...loaded.warnings, ...accepted.warnings], io);
  for (const note of accepted.notes) io.note(note);
  const data: Data = {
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
    written,
    missing: missing.map(({ path }) => `pki/${path}.crt`),
    notes: accepted.notes,
  };
  const next = existsSync(join(space.dir, 'nodes'))
    ? `  bootstrap apply${io.clusterFlags}    installs them on the nodes`
    : `  bootstrap init${io.clusterFlags}    creates all other files`;
  io.result(data, () => {
    const lines = importedLines(accepted, dryRun ? 'would import' : 'imported', io);
    if (io.quiet) return lines[0] ?? '';
    if (dryRun) return lines.join('\n');
    return [...lines, ...(missing.length ? missingLines(missing, io) : ['', 'Next', next])].join('\n');
  });
  return 0;
}

/** During a rotation, the files of a CA are not in their usual places. */
function refuseDuringRotation(store: PkiStore, what: 'exported' | 'imported'): void {
  if (!store.read(JOURNAL)) return;
  throw new BootstrapError('refused', `a rotation is in progress: CA keys cannot be ${what} until it is complete`, {
    hint: '`bootstrap certs rotate-ca --status` shows its progress',
  });
}

const CERTIFICATE_FILE = /\.(crt|cer|pem|cert)$/;

/** The file itself; or all certificates in a directory, and CA keys in the layout of `certs export`. */
function givenFiles(path: string, { authorities }: Inventory): readonly GivenFile[] {
  if (!isDirectory(path)) return [given(path, true)];
  const root = resolve(path);
  const keys = new Set(authorities.map((entry) => `${entry.path}.key`));
  const found = readdirSync(path, { recursive: true, withFileTypes: true })
    .filter((entry) => !entry.isDirectory() && !entry.name.startsWith('.'))
    .map((entry) => withoutEnding(join(entry.parentPath, entry.name)))
    .filter((file) => CERTIFICATE_FILE.test(basename(file)) || keys.has(relative(root, resolve(file))))
    .sort();
  if (!found.length) throw new BootstrapError('usage', `${path}: contains no certificates (*.crt, *.pem, *.cer)`);
  return found.map((file) => given(file, false));
}

/** Encrypted files are read by their name without the suffix. */
const withoutEnding = (path: string): string => (path.endsWith(SEALED) ? path.slice(0, -SEALED.length) : path);

function given(path: string, named: boolean): GivenFile {
  const text = readStored(withoutEnding(path))?.text;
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
  const leaves = accepted.leaves.filter(({ isThere }) => !isThere);
  const back = accepted.authorities.filter(({ isThere }) => !isThere);
  if (!leaves.length && !back.length) return ['nothing to import: all files have been imported already'];
  const ends = [...new Set(leaves.map(({ certificate }) => day(certificate.notAfter)))].sort();
  const until = ends.length > 1 ? `${ends[0]} to ${ends.at(-1)}` : ends[0];
  const entries = leaves.map(({ entry }) => entry);
  return [
    ...(leaves.length ? [`${verb} ${certificates(leaves.length)}, valid until ${until}`] : []),
    ...leafLines(entries, columns),
    ...back.map(({ entry }) => `${verb} the key of the CA ${entry.name}: pki/${entry.path}.key`),
  ];
}

/** Certificates that rendering needs and that external CAs have not signed yet. */
function missingLines(missing: readonly LeafEntry[], { columns, clusterFlags }: Io): readonly string[] {
  const what = `${certificates(missing.length)} of external CAs still missing or unusable`;
  return [
    ...wrap(`${what}; \`bootstrap certs csr${clusterFlags}\` writes signing requests:`, columns),
    ...leafLines(missing, columns),
  ];
}
