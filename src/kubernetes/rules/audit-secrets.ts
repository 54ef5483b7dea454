import { type Json, listAt, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import { withHint } from '../problem.ts';
import { type Violation, violation } from './rule.ts';

/** Finds rules of an audit policy that would log Secrets or tokens, by simulating the requests that contain them. */

/** Resources that contain credentials, with the verbs whose request or response has them. */
const CONFIDENTIAL = [
  {
    group: '',
    resource: 'secrets',
    content: 'the content of Secrets',
    inRequest: ['create', 'update', 'patch'],
    inResponse: ['get', 'list', 'deletecollection'],
  },
  {
    group: '',
    resource: 'serviceaccounts/token',
    content: 'new service-account tokens',
    inRequest: [],
    inResponse: ['create'],
  },
  {
    group: 'authentication.k8s.io',
    resource: 'tokenreviews',
    content: 'the tokens in TokenReviews',
    inRequest: ['create'],
    inResponse: [],
  },
] as const;

type Confidential = (typeof CONFIDENTIAL)[number];

/** A simulated request for a confidential resource. */
interface AuditedRequest {
  readonly target: Confidential;
  readonly verb: string;
  readonly user: string;
  readonly groups: readonly string[];
  readonly namespace: string;
  readonly name: string;
}

/** A user, group, namespace or name that no rule lists. In a simulated request, it stands for all values that are not listed. */
const UNLISTED = '\0';

/**
 * Reports the rules of an audit policy that write credentials into the log. The first rule that matches a request sets its level
 * (staging/src/k8s.io/apiserver/pkg/audit/policy/checker.go). A rule that names Secrets itself logs them on purpose.
 */
export function loggedCredentials(value: Json | undefined): readonly Violation[] {
  const rules = listAt(value);
  return rules.flatMap((rule, i) => {
    const isDecidedByRule = (request: AuditedRequest) => rules.findIndex((each) => matches(each, request)) === i;
    const logged = CONFIDENTIAL.filter((target) => requestsWithContent(rule, target).some(isDecidedByRule));
    if (!logged.length) return [];

    const resources = logged.map(({ group, resource }) => `{group: "${group}", resources: [${resource}]}`);
    const contents = listed(logged.map(({ content }) => content));
    const hint = `put this rule before it: {level: Metadata, resources: [${resources.join(', ')}]}`;
    const found = violation([i], withHint(`writes ${contents} into the audit log`, hint));
    const namesSecrets = listAt(rule, 'resources').some((entry) => listAt(entry, 'resources').includes('secrets'));
    // Logging Secrets through a rule that does not name them is probably a mistake, and is reported as an unsafe setting. All
    // other cases are only warnings.
    const isAccident = !namesSecrets && logged.some(({ resource }) => resource === 'secrets');
    return isAccident ? { ...found, unsafeCode: 'secrets-in-audit-log' } : { ...found, isHarmless: true };
  });
}

/** The requests whose credentials a rule would log, if no earlier one matched them. Each has only the properties that this rule needs. */
function* requestsWithContent(rule: Json, target: Confidential): Generator<AuditedRequest> {
  const level = textAt(rule, 'level');
  if (level !== 'Request' && level !== 'RequestResponse') return;

  const orUnlisted = (list: readonly Json[]) => (list.length ? list.map(String) : [UNLISTED]);
  const clients = orUnlisted(listAt(rule, 'users')).flatMap((user) =>
    orUnlisted(listAt(rule, 'userGroups')).map((group) => ({ user, groups: groupsOf(user, group) })),
  );
  const names = [UNLISTED, ...listAt(rule, 'resources').flatMap((entry) => listAt(entry, 'resourceNames'))].map(String);
  const objects = orUnlisted(listAt(rule, 'namespaces')).flatMap((namespace) =>
    names.map((name) => ({ namespace, name })),
  );

  for (const verb of [...target.inRequest, ...(level === 'RequestResponse' ? target.inResponse : [])]) {
    for (const client of clients) yield* objects.map((object) => ({ target, verb, ...client, ...object }));
  }
}

/** With the groups that the authenticators add. */
function groupsOf(user: string, group: string): readonly string[] {
  if (user === 'system:anonymous' || group === 'system:unauthenticated') return [group, 'system:unauthenticated'];

  const groups = [group, 'system:authenticated'];
  const namespace = /^system:serviceaccounts?:([^:]+)/.exec(user === UNLISTED ? group : user)?.[1];
  if (namespace) groups.push('system:serviceaccounts', `system:serviceaccounts:${namespace}`);
  if (user.startsWith('system:node:')) groups.push('system:nodes');
  return groups;
}

/** An empty list matches everything. */
function lists(owner: Json, field: string, values: readonly string[]): boolean {
  const list = listAt(owner, field);
  return !list.length || values.some((value) => list.includes(value));
}

function matches(rule: Json, { target, verb, user, groups, namespace, name }: AuditedRequest): boolean {
  const isForClient = lists(rule, 'users', [user]) && lists(rule, 'userGroups', groups);
  if (!isForClient || !lists(rule, 'verbs', [verb]) || !lists(rule, 'namespaces', [namespace])) return false;

  const entries = listAt(rule, 'resources');
  if (!entries.length) return !listAt(rule, 'nonResourceURLs').length;

  const [resource, subresource] = target.resource.split('/');
  const patterns = ['*', target.resource, `${resource}/*`, ...(subresource ? [`*/${subresource}`] : [])];
  return entries.some(
    (entry) =>
      [target.group, '*'].includes(textAt(entry, 'group')) &&
      lists(entry, 'resources', patterns) &&
      lists(entry, 'resourceNames', [name]),
  );
}
