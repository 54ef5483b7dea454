import { existsSync, readdirSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { renderClusterDirectory } from '../../../directory/cluster-directory.ts';
import { ignoreSecretFiles, protectKeysFromCheckouts, writeGitignore } from '../../../directory/git/gitignore.ts';
import {
  keepEncryptedKeysInGit,
  rejectTrackedSecrets,
  watchEncryptedKeys,
} from '../../../directory/git/tracked-keys.ts';
import { rejectSecondPki } from '../../../directory/keys/guard-pki.ts';
import { findKeyCopies } from '../../../directory/keys/key-copies.ts';
import { hideIdentity } from '../../../directory/keys/unlock.ts';
import { loadChecked } from '../../../directory/load/check-cluster.ts';
import { USER_DATA } from '../../../directory/own-files.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import { wasRendered } from '../../../output/files/nodes-directory.ts';
import { encryptedServedFiles } from '../../../output/serve/layout.ts';
import { convertServedFiles } from '../../../output/serve/published.ts';
import { identitySource } from '../../../pki/age/identities.ts';
import { KEPT_RECIPIENTS } from '../../../pki/age/kept-recipients.ts';
import { decryptKeys, type EncryptedKeys, encryptKeys, openCopies, rekeyKeys } from '../../../pki/age/keys.ts';
import { recipientCommand } from '../../../pki/age/recipients.ts';
import { openUserFiles, rekeyUserFiles } from '../../../pki/age/user-files.ts';
import { isEncrypted, RECIPIENTS, readRecipients } from '../../../pki/store.ts';
import { manualPage, suggest } from '../../../util/advice.ts';
import { BootstrapError, errorAt, warningAt } from '../../../util/errors.ts';
import { lastVersions } from '../../../util/git.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { count, listed } from '../../../util/text.ts';
import { type ConvertedSnapshots, convertSnapshots } from '../../../workflows/backup/convert-snapshots.ts';
import type { CommonOptions, OptionsOf } from '../../command-parts.ts';
import type { RECIPIENT } from '../../definitions/secure.ts';
import { type Io, processIo } from '../../io.ts';
import { reportDiagnostics, wrap } from '../../output/format.ts';
import { unlocking } from '../../unlock.ts';
import { withLock, workspaceFor } from '../../workspace.ts';
import { decryptFiles, encryptedUserFiles, encryptFiles } from './user-files.ts';

/**
 * The commands that encrypt, rekey and decrypt the secrets of the cluster directory with age. The encryption of Secrets in etcd is a
 * different feature (`commands/encryption`).
 */

type EncryptOptions = OptionsOf<typeof RECIPIENT>;

/** `pki encrypt`: encrypts all current and future secrets in the cluster directory; also before there is a cluster. */
export async function encrypt(options: EncryptOptions, ...fileNames: readonly string[]): Promise<number> {
  if (fileNames.length) return encryptFiles(options, fileNames);
  const { io, workspace, ageOptions, snapshots: rewriteSnapshots, change } = await prepareKeyChange(options);
  rejectSecondPki(workspace);
  const result = await change(
    'encrypt',
    (root) => encryptKeys(root, ageOptions, (files) => lastVersions(root, RECIPIENTS, files)),
    ({ recipients }) => rewriteSnapshots(recipients, 'others'),
  );

  const { done: keyResult, after: snapshotResult } = result;
  if (keyResult.unverified?.length)
    io.warn(
      `some previous recipients could not be verified, and have no access. If you know them, run ${suggest(recipientCommand(keyResult.unverified))}`,
    );

  const copies = findKeyCopies(workspace.dir);
  await ignoreSecretFiles(workspace.dir, ...copies);
  for (const file of copies)
    io.warn(
      `${workspace.show(file)} is an unencrypted key of this cluster, so .gitignore lists it; move it to a safe place`,
    );

  const hasEncrypted = keyResult.files.length + snapshotResult.written.length > 0;
  const advice: string[] = [];
  if (existsSync(join(workspace.dir, USER_DATA)))
    advice.push(`${USER_DATA}/ may contain unencrypted secrets: delete files that you do not need`);
  if (hasEncrypted && (!options.quiet || io.isData))
    advice.push(
      'Keys in copies, backups and the git history are not encrypted.',
      `If you have scheduled renewals, replace the job with a new one from ${suggest('bootstrap certs schedule')}: it needs your identity.`,
    );

  const unchanged = hasKeys(workspace.dir)
    ? 'all keys are encrypted'
    : `no keys found in ${workspace.show(join(workspace.dir, 'pki'))}; ${suggest('bootstrap init')} will encrypt new ones`;
  const heading = hasEncrypted ? `encrypted ${countedFiles(keyResult.files, snapshotResult)}` : unchanged;
  return report(io, workspace, result, heading, advice);
}

/** `pki rekey`: encrypts all keys for other recipients, or with a new passphrase. */
export async function rekey(options: EncryptOptions): Promise<number> {
  const { io, workspace, ageOptions, snapshots: rewriteSnapshots, change } = await prepareKeyChange(options);
  if (!isEncrypted(join(workspace.dir, 'pki'))) throw notEncrypted(workspace);
  const result = await change(
    'rekey',
    (root) => rekeyKeys(root, ageOptions),
    ({ recipients }) => rewriteSnapshots(recipients, 'all'),
  );

  const advice = `Previous recipients can still decrypt older copies, snapshots, and files in the git history. To end their access, follow ${manualPage('docs/guides/security.md')}#after-a-theft`;
  const heading = `encrypted ${countedFiles(result.done.files, result.after)} again`;
  const hasRemoved = result.done.before.some((recipient) => !result.done.recipients.includes(recipient));
  return report(io, workspace, result, heading, hasRemoved ? [advice] : []);
}

/** `pki decrypt`: stores the keys and snapshots unencrypted again. With file names, it only writes decrypted copies of these. */
export async function decrypt(options: CommonOptions, ...fileNames: readonly string[]): Promise<number> {
  if (fileNames.length) return decryptFiles(options, fileNames);
  const { io, workspace, ageOptions, config, snapshots: rewriteSnapshots, change } = await prepareKeyChange(options);
  if (config?.cluster.pki.mustBeEncrypted) {
    throw new BootstrapError('refused', `${workspace.show(workspace.clusterFile)}: spec.pki.encryption is age`, {
      hint: 'remove that field first',
    });
  }
  // do not require encrypted keys, only pki/: an interrupted run may have decrypted all of them already
  if (!existsSync(join(workspace.dir, 'pki'))) throw notEncrypted(workspace);

  let snapshotResult: ConvertedSnapshots = { written: [], failed: [] };
  // snapshots before keys: if one cannot be read, nothing has been decrypted yet
  const decryptSnapshots = async () => {
    await rejectTrackedSecrets(workspace, config);
    await protectKeysFromCheckouts(workspace.dir, false);
    snapshotResult = await rewriteSnapshots(undefined, 'others');
    const { failed: diagnostics } = snapshotResult;
    if (diagnostics.length)
      throw new BootstrapError('failed', `${count(diagnostics.length, 'snapshot')} cannot be decrypted`, {
        diagnostics,
        hint: 'all keys are still encrypted. Move these files out of snapshots/, and run the command again',
      });
    await writeGitignore(workspace.dir, false);
  };
  const { done: files } = await change(
    'decrypt',
    (root) => decryptKeys(root, ageOptions, decryptSnapshots),
    async () => snapshotResult,
  );

  const all = [...files, ...snapshotResult.written].map(workspace.show);
  const done = all.length ? `${countedFiles(files, snapshotResult)} decrypted` : 'all keys are unencrypted';
  const warnings = await keepEncryptedKeysInGit(workspace);
  reportDiagnostics(warnings, io);
  io.result({ files: all, warnings: warnings.map(({ message }) => message) }, () => `${done}: do not add them to git`);
  const stillEncrypted = encryptedUserFiles(workspace, config?.cluster).map(workspace.show);
  if (stillEncrypted.length) io.note(`still encrypted, so commands need your identity: ${listed(stillEncrypted, 5)}`);
  const kept = join(workspace.dir, 'pki', KEPT_RECIPIENTS);
  if (existsSync(kept))
    io.note(`${workspace.show(kept)} keeps the recipients for the next ${suggest('bootstrap pki encrypt')}`);
  return 0;
}

function notEncrypted({ dir, show }: Workspace): BootstrapError {
  return new BootstrapError('usage', `${show(join(dir, 'pki'))} is not encrypted`, {
    hint: `${suggest('bootstrap pki encrypt')} encrypts the keys there`,
  });
}

const hasKeys = (dir: string): boolean => ['ca.crt', 'sa.pub'].some((name) => existsSync(join(dir, 'pki', name)));

const isCluster = (dir: string): boolean => existsSync(join(dir, 'cluster.yaml')) || hasKeys(dir);

function foldersIn(dir: string): readonly string[] {
  try {
    const entries = readdirSync(dir, { withFileTypes: true });
    return entries.filter((each) => !each.isFile() && !each.name.startsWith('.')).map(({ name }) => join(dir, name));
  } catch {
    return [];
  }
}

/**
 * A directory without keys is allowed, because encryption can be set up before `init`.
 * @throws BootstrapError `usage` if it does not exist, or if the user probably means a cluster directory nearby
 */
function rejectWrongDirectory({ dir, clusterFile, show }: Workspace): void {
  if (!existsSync(dir))
    throw new BootstrapError('usage', `--dir ${show(dir)}: directory not found`, {
      hint: `check the name; for a new cluster, create it first: mkdir -p ${shellQuoted(show(dir))}`,
    });
  if (hasKeys(dir)) return;

  const nearby = () => foldersIn(dir).flatMap((each) => [each, ...foldersIn(each)]);
  const candidates = existsSync(clusterFile) ? [dirname(clusterFile)].filter(hasKeys) : nearby().filter(isCluster);
  const [first, second] = candidates.map(show);
  if (first === undefined) return;

  const several = second === undefined ? '' : `, or several with --dir ${shellQuoted(join(dirname(first), '*'))}`;
  throw new BootstrapError('usage', `${show(dir) === '.' ? 'this directory' : show(dir)} contains no keys`, {
    hint: `select a cluster directory (${listed(candidates.map(show))}) with --dir ${shellQuoted(first)}${several}`,
  });
}

/**
 * The common start of `pki encrypt`, `rekey` and `decrypt`. Errors in the cluster file are reported before any key is changed.
 * @returns among other things `change`, which carries the command out, and `snapshots`, which rewrites the etcd snapshots
 */
async function prepareKeyChange(options: EncryptOptions) {
  const io = processIo(options);
  const workspace = workspaceFor(options);
  rejectWrongDirectory(workspace);
  const hasFile = existsSync(workspace.clusterFile);
  const config = hasFile ? await loadChecked(workspace, options, undefined, 'keep-pods') : undefined;

  const nodes = join(workspace.dir, 'nodes');
  const root = join(workspace.dir, 'pki');
  // admin.conf contains a key too, even if nodes/ was removed; without a CA it belongs to a different cluster
  const hasAdminConf = existsSync(join(workspace.dir, 'admin.conf')) && existsSync(join(root, 'ca.crt'));
  const isRendered = hasAdminConf || wasRendered(nodes);
  if (isRendered && !config) {
    const message = `${workspace.show(workspace.clusterFile)} does not exist, but is needed to rewrite the copies of the keys`;
    throw new BootstrapError('usage', message, { hint: 'select the cluster file with `--file FILE`' });
  }

  const ageOptions = { ...unlocking(io, workspace), recipients: options.recipient ?? [] };
  /**
   * @param recipients undefined decrypts the snapshots
   * @param only `others` skips snapshots that are already stored that way
   */
  const snapshots = async (recipients: readonly string[] | undefined, only: 'others' | 'all') => {
    const written = await convertSnapshots(workspace, recipients, { only, tell: io.progress });
    io.progress('');
    return written;
  };

  /**
   * Changes the keys, then the files with copies of them, and finally the snapshots, which take longest.
   * @param name `encrypt`, `rekey` or `decrypt`
   * @returns the result of `changeKeys` in `done`, and that of `changeSnapshots` in `after`
   */
  const change = async <T>(
    name: string,
    changeKeys: (root: string) => Promise<T>,
    changeSnapshots: (done: T) => Promise<ConvertedSnapshots>,
  ) => {
    return withLock(workspace.dir, `bootstrap pki ${name}`, io, async () => {
      await protectKeysFromCheckouts(workspace.dir, isEncrypted(root));
      const serveDir = join(workspace.dir, 'serve');
      // decrypts the files of the static pod server; a failure is ignored here, because `changeKeys` then fails too and reports why
      await openCopies(root, encryptedServedFiles(serveDir), ageOptions).catch(() => {});

      // only `rekey` also encrypts the user's own encrypted files for the new recipients
      const userFiles = name === 'rekey' ? encryptedUserFiles(workspace, config?.cluster) : [];
      const undecryptable = await openUserFiles(userFiles, identitySource(root, ageOptions));

      if (name !== 'decrypt') await watchEncryptedKeys(workspace.dir);
      const done = await changeKeys(root);

      await rekeyUserFiles(userFiles, readRecipients(root) ?? []);
      reportDiagnostics(
        [...undecryptable.keys()].map((file) =>
          warningAt(undefined, `${workspace.show(file)} cannot be decrypted, and keeps its recipients`),
        ),
        io,
      );
      await convertServedFiles(serveDir, readRecipients(root));

      if (config && isRendered) {
        // rewrites the copies of the keys; `renewBefore: 0` avoids renewing certificates that are still valid
        const { warnings } = await renderClusterDirectory(workspace, config, { renewBefore: 0 });
        reportDiagnostics(warnings, io);
      }
      const plainKeyErrors = (await writeGitignore(workspace.dir)).map((file) => plainKeyError(workspace.show(file)));
      await hideIdentity(workspace);

      const after = await changeSnapshots(done);
      return { done, after: { ...after, failed: [...plainKeyErrors, ...after.failed] } };
    });
  };

  return { io, workspace, config, ageOptions, snapshots, change };
}

function plainKeyError(file: string) {
  return errorAt(
    undefined,
    `${file} contains an unencrypted key: until you remove it, .gitignore excludes pki/ and nodes/`,
    `move it to a safe place, or delete it; then run ${suggest('bootstrap pki encrypt')}`,
  );
}

/** `12 keys and 2 etcd snapshots` */
function countedFiles(keys: readonly string[], { written }: ConvertedSnapshots): string {
  const text = count(keys.length, 'key');
  return written.length ? `${text} and ${count(written.length, 'etcd snapshot')}` : text;
}

/**
 * Lists the recipients, and marks new and removed ones.
 * @returns 1 if a file failed; the keys are encrypted anyway
 */
function report(
  io: Io,
  { dir, show }: Workspace,
  { done: keyResult, after: snapshotResult }: { readonly done: EncryptedKeys; readonly after: ConvertedSnapshots },
  heading: string,
  advice: readonly string[],
): number {
  const { files, recipients, before } = keyResult;
  const gone = before.filter((recipient) => !recipients.includes(recipient));
  const isNew = (recipient: string) => before.length > 0 && !before.includes(recipient);

  io.result(
    { files: [...files, ...snapshotResult.written].map(show), recipients: [...recipients], hasKeys: hasKeys(dir) },
    () => [
      `${heading} for`,
      ...recipients.map((recipient) => `  ${io.color.bold(recipient)}${isNew(recipient) ? '  (new)' : ''}`),
      ...(gone.length ? ['no longer for', ...gone.map((recipient) => `  ${recipient}`)] : []),
      ...advice.flatMap((text) => wrap(text, io.columns)),
    ],
  );

  // data output, as in a run for several clusters, has no text, so the advice is printed as warnings
  const warnings = io.isData ? advice.map((text) => warningAt(undefined, text)) : [];
  reportDiagnostics([...warnings, ...snapshotResult.failed], io);
  return snapshotResult.failed.length ? 1 : 0;
}
