import { type Diagnostic, errorAt } from '../util/errors.ts';
import { asList, asStrings, asText, at, type Tree } from './tree.ts';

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
  /** Of its users and groups in Kubernetes, with the colon. */
  readonly prefix: string;
  /** In addition to `openid`. */
  readonly scopes: readonly string[];
  /** PEM. */
  readonly ca: string | undefined;
}

const prefixOf = (entry: Tree): string => asText(at(entry, ['prefix'])) ?? 'oidc:';

/** @param cas the contents of the CA files, by their names in the cluster file */
export function buildAccess(spec: Tree, cas: ReadonlyMap<string, string>): Access {
  const oidc = asList(at(spec, ['access', 'oidc'])).map((entry): Issuer => {
    const text = (field: string) => asText(at(entry, [field]));
    const [usernameClaim = 'email', groupsClaim] = [text('usernameClaim'), text('groupsClaim')];
    const scopes = at(entry, ['scopes']);
    return {
      url: text('issuer') ?? '',
      clientId: text('clientID') ?? '',
      usernameClaim,
      groupsClaim,
      prefix: prefixOf(entry),
      scopes: scopes ? asStrings(scopes) : usernameClaim === 'email' ? ['email'] : ['profile'],
      ca: cas.get(text('caFile') ?? ''),
    };
  });
  const names = (field: string) => [...new Set(asStrings(at(spec, ['access', 'admins', field])))];
  return { oidc, admins: { users: names('users'), groups: names('groups') } };
}

/** Names that Kubernetes, kubeadm and bootstrap give to their own users and groups. */
const RESERVED = /^(?:system|kubeadm|bootstrap):/;

export function* checkAccess(spec: Tree): Generator<Diagnostic> {
  const issuers = asList(at(spec, ['access', 'oidc']));
  const admins = ['users', 'groups'].flatMap((field) => asList(at(spec, ['access', 'admins', field])));
  for (const name of [...admins, ...issuers.flatMap((entry) => at(entry, ['prefix']) ?? [])]) {
    const [reserved] = RESERVED.exec(asText(name) ?? '') ?? [];
    if (reserved) yield errorAt(name, `names that start with "${reserved}" are reserved`);
  }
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
