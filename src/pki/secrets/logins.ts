import type { Registries } from '../../config/sections/registries.ts';
import { asText, type Tree } from '../../config/tree.ts';
import { suggest } from '../../util/advice.ts';
import { type Diagnostic, errorAt, placedError } from '../../util/errors.ts';
import { SecretText } from '../../util/secret.ts';
import type { PkiStore } from '../store.ts';

/** The registry passwords that the cluster file refers to by name. They are in `pki/`, so that they are encrypted with the keys. */

/** A password may have several lines, like the JSON key of a Google service account. */
const USER_AND_PASSWORD = /^[^\s:]+:.*\S/s;

/** The file in `pki/` with a login for registries: `USER:PASSWORD`. */
export const loginFile = (name: string): string => `registries/${name}.login`;

/**
 * The logins that the cluster file names, by name.
 * @throws BootstrapError if one is missing or invalid
 */
export function readLogins({ hosts }: Registries, store: PkiStore): ReadonlyMap<string, SecretText> {
  const logins = new Map<string, SecretText>();
  for (const { credentials } of hosts.values()) {
    const name = asText(credentials);
    if (name === undefined) continue;

    const text = store.read(loginFile(name))?.text.replace(/\r?\n$/, '');
    if (text === undefined || !USER_AND_PASSWORD.test(text)) {
      const problem = text === undefined ? MISSING : 'does not contain USER:PASSWORD';
      const { message, hint } = loginProblem(credentials, problem);
      throw placedError(credentials, message, hint);
    }

    logins.set(name, new SecretText(text));
  }
  return logins;
}

/** An error for each login file that does not exist. Nothing is decrypted. */
export function missingLogins({ hosts }: Registries, store: PkiStore): readonly Diagnostic[] {
  return [...hosts.values()]
    .filter(({ credentials }) => credentials && !store.read(loginFile(asText(credentials) ?? '')))
    .map(({ credentials }) => loginProblem(credentials, MISSING));
}

const MISSING = 'is missing';

function loginProblem(credentials: Tree | undefined, problem: string): Diagnostic {
  const name = asText(credentials) ?? '';
  return errorAt(
    credentials,
    `pki/${loginFile(name)} ${problem}`,
    `run ${suggest(`bootstrap images login ${name} --username USER`)}`,
  );
}
