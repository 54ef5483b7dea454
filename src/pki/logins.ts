import type { Registries } from '../config/registries.ts';
import { asText } from '../config/tree.ts';
import { placedError } from '../util/errors.ts';
import { SecretText } from '../util/secret.ts';
import type { PkiStore } from './store.ts';

/** The file in `pki/` with a login for registries: `USER:PASSWORD`. */
export const loginFile = (name: string): string => `registries/${name}.login`;

/** The logins that the cluster file names, by name. @throws BootstrapError if one is missing or invalid */
export function readLogins({ hosts }: Registries, store: PkiStore): ReadonlyMap<string, SecretText> {
  const logins = new Map<string, SecretText>();
  for (const { credentials } of hosts.values()) {
    const name = asText(credentials);
    if (name === undefined) continue;
    const text = store.read(loginFile(name))?.text.replace(/\r?\n$/, '');
    const message = `pki/${loginFile(name)} ${text === undefined ? 'is missing' : 'does not contain USER:PASSWORD'}`;
    const hint = `run \`bootstrap images login ${name} --username USER\``;
    // a password may have several lines, like the JSON key of a Google service account
    if (text === undefined || !/^[^\s:]+:.*\S/s.test(text)) throw placedError(credentials, message, hint);
    logins.set(name, new SecretText(text));
  }
  return logins;
}
