import { isMap, type JsonMap } from '../../util/json.ts';
import { holdsKey } from '../../util/secret.ts';
import { emitYaml } from '../../util/yaml-emit.ts';
import { decodeText } from '../read/read-file.ts';
import { credentialsByFormat, isCredentialFile, isPublicPem, looksRandom } from './formats.ts';
import { isNamedLikeSecret, isPlainVariableName, mayNameObject, mayNameSecret, namesNoSecret } from './names.ts';
import { settingsIn } from './settings-in-text.ts';

/** Decides what is secret. File modes, git, API objects and all output depend on this (docs/reference/templates.md#secrets). */

/**
 * - `certain`: the user has marked it, or it is a private key.
 * - `likely`: its name, its format or its use shows it.
 * - `possible`: nothing shows it, and nothing rules it out. It is neither shown nor copied to the API, but modes and git ignore this.
 */
export type Secrecy = 'certain' | 'likely' | 'possible' | 'none';

/** A flag, a field or a line of a file. */
export interface Setting {
  readonly kind: 'setting';
  readonly name: string;
  readonly value: string;
  /** The names of the maps and lists around it. */
  readonly outer?: readonly string[];
  /** It is in a comment or a sentence, where most values are examples. */
  readonly isProse?: boolean;
  /** It is part of an API object or of the values of a chart, where `secret: webhook-cert` refers to a Secret. */
  readonly isForApi?: boolean;
}

/** An environment variable. */
export interface Variable {
  readonly kind: 'variable';
  readonly name: string;
  readonly value: string;
  readonly isForApi?: boolean;
}

/** One of the `values` that templates insert. */
interface TemplateValue {
  readonly kind: 'value';
  /** Its name, after those of the maps and lists around it. */
  readonly names: readonly string[];
  readonly value: string;
  /** The schema of a profile marks it as secret, with `writeOnly`. */
  readonly isWriteOnly: boolean;
}

interface File {
  readonly kind: 'file';
  /** On the node, or otherwise in the cluster directory. */
  readonly path: string;
  readonly content: Buffer | string;
  /**
   * The field `sensitive` in the cluster file; undefined if it is not set. False overrides every guess, but not a private key.
   */
  readonly sensitive?: boolean | undefined;
  /** A flag or a variable for credentials names it. */
  readonly isCredential?: boolean | undefined;
  readonly isForApi?: boolean;
}

/** An API object of the user. */
interface ApiObject {
  readonly kind: 'object';
  readonly data: JsonMap;
}

type Subject = Setting | Variable | TemplateValue | File | ApiObject;

export function secrecyOf(subject: Subject): Secrecy {
  if (subject.kind === 'file') return ofFile(subject);
  if (subject.kind === 'object') return ofObject(subject.data);
  if (subject.kind === 'value' && subject.isWriteOnly) return 'certain';
  if (holdsKey(subject.value)) return 'certain';
  if (credentialsByFormat(subject.value).length) return 'likely';

  if (subject.kind === 'setting') return ofSetting(subject);
  if (subject.kind === 'variable') return ofVariable(subject);

  const { names, value } = subject;
  const name = names.at(-1) ?? '';
  const isNamed = names.some(isNamedLikeSecret) || (mayNameSecret(name) && isGenerated(name, value));
  return isNamed ? 'likely' : 'none';
}

/** Whether it must stay out of git, and out of files that other users can read. */
export const isSecret = (subject: Subject): boolean => ['certain', 'likely'].includes(secrecyOf(subject));

/** Whether it must stay out of output and API objects. */
export const isHidden = (subject: Subject): boolean => secrecyOf(subject) !== 'none';

/** The secrets in a text of any format. A private key is not among them. */
export function secretsInText(text: string, isForApi = false): readonly string[] {
  const named = [...settingsIn(text)].filter((each) => isSecretByName({ ...each, isForApi }));
  return [...new Set([...named.map(({ value }) => value), ...credentialsByFormat(text)])];
}

/**
 * Like `isSecret`, without the search for known formats. That search would mark an entire URL with a login, although only its
 * password is secret; `secretsInText` adds the password separately.
 */
const isSecretByName = (found: Setting | Variable): boolean =>
  (found.kind === 'setting' ? ofSetting(found) : ofVariable(found)) === 'likely';

function ofFile({ path, content, sensitive, isCredential, isForApi }: File): Secrecy {
  const decoded = typeof content === 'string' ? content : decodeText(content);
  const text = isForApi ? withoutExamples(decoded) : decoded;
  if (sensitive || text.includes('PRIVATE KEY')) return 'certain';
  if (sensitive === false) return 'none';

  if (!text.trim() || isPublicPem(text)) return 'none';
  if (isCredential || holdsKey(text) || isCredentialFile(path, text)) return 'likely';
  return secretsInText(text, isForApi).length ? 'likely' : 'none';
}

/**
 * Removes comment lines, because those in the values of charts show examples of keys, logins and password hashes. A comment with
 * a random-looking part is kept, since that may be a real token, unless it is a password hash (`$2y$…`).
 */
const withoutExamples = (text: string): string =>
  text.replace(/^[ \t]*#.*/gm, (comment) => (looksRandom(comment) && !/\$\w+\$/.test(comment) ? comment : ''));

function ofObject(data: JsonMap): Secrecy {
  // its data is encrypted, so that it can be committed
  if (data['kind'] === 'SealedSecret') return 'none';
  if (data['kind'] === 'Secret' && (data['data'] || data['stringData'])) return 'certain';

  // the files in a ConfigMap are also checked one by one, with their own names and without YAML's quoting
  const files = Object.entries(isMap(data['data']) ? data['data'] : {}).filter(([, text]) => typeof text === 'string');
  const texts = [['', emitYaml(data)], ...files];
  const hasSecret = texts.some(([path, text]) =>
    isSecret({ kind: 'file', path: String(path), content: String(text), isForApi: true }),
  );
  return hasSecret ? 'likely' : 'none';
}

function ofSetting({ name, value, outer = [], isProse, isForApi }: Setting): Secrecy {
  if (/^(?:true|false|)$/.test(value)) return 'none';
  if (!isNamedLikeSecret(name)) {
    const isBelowSecret = outer.some((each) => isNamedLikeSecret(each) && !namesNoSecret(each));
    return (isBelowSecret || mayNameSecret(name)) && isGenerated(name, value) ? 'likely' : 'none';
  }

  const isExample = isProse && !looksRandom(value);
  const isReference = namesNoSecret(name) || (isForApi && mayNameObject(name) && isObjectName(value));
  return isExample || isReference || isPlaceholder(value) ? 'possible' : 'likely';
}

/** Programs take passwords from variables with any name. */
function ofVariable({ name, value, isForApi = false }: Variable): Secrecy {
  if (ofSetting({ kind: 'setting', name, value, isForApi }) === 'likely') return 'likely';
  // a value with `@` may contain a login, as in `user:password@host`
  if (isPlainVariableName(name) && !value.includes('@')) return 'none';
  return isGenerated(name, value) ? 'likely' : 'possible';
}

const isGenerated = (name: string, value: string): boolean =>
  looksRandom(value) && !namesNoSecret(name) && !isPlaceholder(value);

/** `webhook-cert`, `cert-manager/ca` with its namespace, or the key `DB_PASSWORD`. */
const isObjectName = (value: string): boolean => /^[a-z][\w./-]*$/i.test(value) && !looksRandom(value);

/** A placeholder for a secret, or a reference to one. */
const PLACEHOLDERS = [
  // switches, and the words of nsswitch.conf, PAM and sudoers
  /^(?:true|false|yes|no|on|off|null|nil|none|~|all|auto|default|(?:en|dis)abled?|optional|required|files|compat|sss|systemd|ldap|nis|winbind|altfiles|cache)$/i,
  // counts, durations and single characters
  /^.?.?$/,
  /^-?\d{1,5}(?:\.\d+)?(?:ms|[smhd])?$/,
  // variables, templates and commands
  /^(?:\$(?:[{(@*]|\d$|[A-Z_][A-Z\d_]*$|[a-z_]+$)|\{\{|%[({]|`|<[^>]*>$|\[(?:(?:another )?secret|hidden)\]$|[\w.]+[([](?:[)"']|$))/,
  // what SOPS has encrypted, and references to Vault
  /^(?:ENC\[|vault:|ref\+\w+:)/,
  // paths, URLs without a login or a random part, and digests of images
  /^(?:[\w.-]+:)?(?:~|\.{1,2})?\/(?![a-z\d]{12})[a-z.][a-z\d._-]*(?:\/[\w.@-]*)*$/,
  /^https?:\/\/[\w.:-]+(?:\/[a-z._-]*\d?)*$/,
  /(?:^|@)sha256:[\da-f]{64}$/,
];

const isPlaceholder = (value: string): boolean => PLACEHOLDERS.some((pattern) => pattern.test(value));
