import { textOf } from '../config/read/read-file.ts';
import { readCurrent } from '../directory/cluster-file.ts';
import { protectKeysFromCheckouts, warningsAboutGit, writeGitignore } from '../directory/git/gitignore.ts';
import { rejectSecondPki } from '../directory/keys/guard-pki.ts';
import { AGE_SUFFIX, isEncrypted, openPlainStore } from '../pki/store.ts';
import { suggestLine } from '../util/advice.ts';
import { BootstrapError } from '../util/errors.ts';
import { SecretText } from '../util/secret.ts';
import { capitalized } from '../util/text.ts';
import type { CommonOptions } from './command-parts.ts';
import { type Io, processIo, readStdin } from './io.ts';
import { reportDiagnostics } from './output/format.ts';
import { promptSecret, unlock } from './unlock.ts';
import { withLock, workspaceFor } from './workspace.ts';

/** A login for `images login` or `etcd login`. It is stored as `USER:SECRET`. */
interface Login {
  /** Relative to `pki/`. */
  readonly file: string;
  /** The name by which the cluster file refers to a registry login. */
  readonly name?: string;
  readonly user: string;
  /** What the secret is called: `password`. */
  readonly secret: string;
  readonly isValid?: (login: string) => boolean;
}

/**
 * Reads a secret, and stores it in `pki/`, encrypted if the keys are. The cluster file must exist, but need not be valid yet.
 * @param next what the user must do before `bootstrap apply`
 */
export async function storeLogin(options: CommonOptions, command: string, login: Login, next: string): Promise<number> {
  const io = processIo(options);
  const workspace = workspaceFor(options);
  const { file: path, name, user, secret: secretLabel, isValid = () => true } = login;
  // throws if the cluster file cannot be read
  readCurrent(workspace);
  rejectSecondPki(workspace);
  await unlock(io, workspace);

  const password = await readSecret(login, io);
  if (!password.trim()) throw new BootstrapError('usage', `the ${secretLabel} is empty`);
  if (!isValid(`${user}:${password}`))
    throw new BootstrapError('usage', `the ${secretLabel} or its ID contains a space, a quote or a backslash`);

  const store = openPlainStore(workspace.dir);
  await withLock(workspace.dir, `bootstrap ${command}`, io, async () => {
    await writeGitignore(workspace.dir);
    await store.write([{ path, content: new SecretText(`${user}:${password}\n`) }]);
    const inGit = await protectKeysFromCheckouts(workspace.dir, isEncrypted(store.directory));
    reportDiagnostics(await warningsAboutGit(workspace, inGit), io);
  });

  const file = workspace.show(store.shown(path)) + (isEncrypted(store.directory) ? AGE_SUFFIX : '');
  io.result(
    { ...(name && { name }), file },
    () => `wrote ${file}\nnext: ${next}, then ${suggestLine('bootstrap apply')}`,
  );
  return 0;
}

/** Prompts on a terminal, and otherwise reads stdin. */
async function readSecret({ user, secret }: Login, io: Io): Promise<string> {
  if (!io.interactive) return textOf(await readStdin(), 'stdin').replace(/\n$/, '');

  const title = capitalized(secret);
  const answer = await promptSecret(`${title} of ${user}`, secret);
  return answer.reveal();
}
