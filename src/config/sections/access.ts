import { suggest } from '../../util/advice.ts';
import { type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import { oneOf } from '../../util/text.ts';
import { asList, asStrings, asText, at, entriesOf, type Tree } from '../tree.ts';

/** Checks and builds `spec.access`: the OIDC issuers with which users log in, and the cluster's administrators. */

/** `spec.access`. */
export interface Access {
  readonly oidc: readonly Issuer[];
  readonly admins: { readonly users: readonly string[]; readonly groups: readonly string[] };
}

export interface Issuer {
  readonly url: string;
  readonly clientId: string;
  readonly usernameClaim: string;
  readonly groupsClaim: string | undefined;
  /** The prefix of the issuer's users and groups in Kubernetes, with the colon. */
  readonly prefix: string;
  /** In addition to `openid`. */
  readonly scopes: readonly string[];
  /** PEM. */
  readonly ca: string | undefined;
}

const prefixOf = (entry: Tree): string => asText(at(entry, ['prefix'])) ?? 'oidc:';

export const defaultScope = (usernameClaim: string): string => (usernameClaim === 'email' ? 'email' : 'profile');

/** @param cas the contents of the CA files, by their names in the cluster file */
export function buildAccess(spec: Tree, cas: ReadonlyMap<string, string>): Access {
  const oidc = asList(at(spec, ['access', 'oidc'])).map((entry): Issuer => {
    const text = (field: string) => asText(at(entry, [field]));
    const usernameClaim = text('usernameClaim') ?? 'email';
    const scopes = at(entry, ['scopes']);

    return {
      url: text('issuer') ?? '',
      clientId: text('clientID') ?? '',
      usernameClaim,
      groupsClaim: text('groupsClaim'),
      prefix: prefixOf(entry),
      scopes: scopes ? asStrings(scopes) : [defaultScope(usernameClaim)],
      ca: cas.get(text('caFile') ?? ''),
    };
  });

  const names = (field: string) => [...new Set(asStrings(at(spec, ['access', 'admins', field])))];
  return { oidc, admins: { users: names('users'), groups: names('groups') } };
}

/** The cluster file has no field for the client secret, because it is shared and the API server does not need it. */
export const CLIENT_SECRET_HINT = `add \`--oidc-client-secret=SECRET\` to the args in the kubeconfig that ${suggest('bootstrap kubeconfig --oidc')} writes`;

/** Names that Kubernetes, kubeadm and bootstrap give to their own users and groups. */
const RESERVED = /^(?:system|kubeadm|bootstrap):/;

export function* checkAccess(spec: Tree): Generator<Diagnostic> {
  const issuers = asList(at(spec, ['access', 'oidc']));
  const admins = ['users', 'groups'].flatMap((field) => asList(at(spec, ['access', 'admins', field])));
  for (const name of [...admins, ...issuers.flatMap((entry) => at(entry, ['prefix']) ?? [])]) {
    const [reserved] = RESERVED.exec(asText(name) ?? '') ?? [];
    if (reserved) yield errorAt(name, `names that start with "${reserved}" are reserved`);
  }

  yield* checkDuplicateIssuers(issuers);
  yield* checkScopes(issuers);
  if (!hasOwnLogins(spec)) yield* checkAdmins(spec, issuers);
}

function* checkDuplicateIssuers(issuers: readonly Tree[]): Generator<Diagnostic> {
  const urlOf = (entry: Tree) => asText(at(entry, ['issuer']));
  const withUrl = issuers.filter(urlOf);
  for (const [i, entry] of withUrl.entries()) {
    const earlier = withUrl.slice(0, i);
    if (earlier.some((other) => urlOf(other) === urlOf(entry))) yield errorAt(entry, `${urlOf(entry)} is listed twice`);
    else if (earlier.some((other) => prefixOf(other) === prefixOf(entry)))
      yield errorAt(
        entry,
        `another issuer also has the prefix "${prefixOf(entry)}", so each could log in as the users of the other`,
        'set a different prefix',
      );
  }
}

/** The scopes that request the usual claims for user names (OpenID Connect Core 1.0, section 5.4). */
const SCOPE_OF: ReadonlyMap<string, string> = new Map([
  ['email', 'email'],
  ...['name', 'nickname', 'preferred_username'].map((claim) => [claim, 'profile'] as const),
]);

function* checkScopes(issuers: readonly Tree[]): Generator<Diagnostic> {
  for (const entry of issuers) {
    const scopes = at(entry, ['scopes']);
    const claim = asText(at(entry, ['usernameClaim'])) ?? 'email';
    const scope = SCOPE_OF.get(claim);
    if (!scopes || !scope || asStrings(scopes).includes(scope)) continue;

    const message = `lacks "${scope}", so most issuers omit the claim "${claim}", and the API server rejects the login`;
    yield warningAt(scopes, message, `add ${scope} to the list`);
  }
}

/** Whether the user's own flags let the API server accept names that `spec.access` does not know. */
function hasOwnLogins(spec: Tree): boolean {
  const flags = /^(?:authentication-(?:config|token-webhook-config-file)|oidc-issuer-url|token-auth-file)$/;
  return [spec, ...asList(at(spec, ['nodes']))]
    .flatMap((owner) => entriesOf(at(owner, ['apiServer', 'extraArgs'])))
    .some(([flag, value]) => flags.test(flag) && value.origin.kind !== 'default' && !isFromHardened(value));
}

/** The profile `hardened` sets an authentication file without logins. */
const isFromHardened = ({ origin }: Tree) => origin.kind === 'profile' && origin.profile === 'hardened';

/**
 * Warns about admins that no OIDC login can produce. A user without a prefix is not checked, because it can log in with a
 * certificate from `bootstrap kubeconfig --admin`. Those certificates have no group, so every group needs an issuer.
 */
function* checkAdmins(spec: Tree, issuers: readonly Tree[]): Generator<Diagnostic> {
  for (const user of asList(at(spec, ['access', 'admins', 'users']))) {
    const hasPrefix = asText(user)?.includes(':');
    if (hasPrefix) yield* checkAdmin(user, 'user', issuers);
  }
  for (const group of asList(at(spec, ['access', 'admins', 'groups']))) yield* checkAdmin(group, 'group', issuers);
}

function* checkAdmin(admin: Tree, kind: 'user' | 'group', issuers: readonly Tree[]): Generator<Diagnostic> {
  const name = asText(admin);
  if (!name || RESERVED.test(name)) return;

  const message = `no login has this ${kind}`;
  const issuer = issuers.find((entry) => name.startsWith(prefixOf(entry)));
  if (!issuer) {
    const prefixes = oneOf(issuers.map((entry) => `"${prefixOf(entry)}"`));
    yield warningAt(admin, message, prefixes ? `start it with ${prefixes}` : 'add its issuer to spec.access.oidc');
  } else if (kind === 'group' && !at(issuer, ['groupsClaim'])) {
    yield warningAt(admin, message, `set groupsClaim in ${issuer.path}`);
  }
}
