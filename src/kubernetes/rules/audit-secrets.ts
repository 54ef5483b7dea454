import { type Json, listAt, textAt } from '../../util/json.ts';
import { listed } from '../../util/text.ts';
import { type Violation, violation } from './rule.ts';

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

/**
 * Reports the rules of an audit policy that write credentials into the log. The first rule that matches a request sets its level
 * (staging/src/k8s.io/apiserver/pkg/audit/policy/checker.go). A policy that names Secrets may log them on purpose.
 */
export function loggedCredentials(value: Json | undefined): readonly Violation[] {
  const rules = listAt(value);
  const namesSecrets = rules.some((rule) =>
    listAt(rule, 'resources').some((entry) => listAt(entry, 'resources').includes('secrets')),
  );
  return rules.flatMap((rule, i) => {
    const logged = CONFIDENTIAL.filter((each) => logs(rule, rules.slice(0, i), each));
    if (!logged.length) return [];

    const resources = logged.map(({ group, resource }) => `{group: "${group}", resources: [${resource}]}`);
    const what = listed(logged.map(({ content }) => content));
    const fix = `put this rule before it: {level: Metadata, resources: [${resources.join(', ')}]}`;
    const found = violation([i], `writes ${what} into the audit log; ${fix}`);
    const isAccident = !namesSecrets && logged.some(({ resource }) => resource === 'secrets');
    return isAccident ? { ...found, isUnsafe: true } : { ...found, isHarmless: true };
  });
}

function logs(rule: Json, earlier: readonly Json[], target: Confidential): boolean {
  const level = textAt(rule, 'level');
  if (level !== 'Request' && level !== 'RequestResponse') return false;
  if (!appliesTo(rule, target)) return false;

  const before = earlier.filter((other) => appliesTo(other, target, true) && coversClients(other, rule));
  const verbs = [...target.inRequest, ...(level === 'RequestResponse' ? target.inResponse : [])];
  return verbs.some((verb) => hasVerb(rule, verb) && !before.some((other) => hasVerb(other, verb)));
}

function hasVerb(rule: Json, verb: string): boolean {
  const verbs = listAt(rule, 'verbs');
  return !verbs.length || verbs.includes(verb);
}

/** @param toAllObjects whether entries with `resourceNames` are ignored */
function appliesTo(rule: Json, { group, resource }: Confidential, toAllObjects = false): boolean {
  const entries = listAt(rule, 'resources');
  if (!entries.length) return !listAt(rule, 'nonResourceURLs').length;

  const [name, subresource] = resource.split('/');
  const patterns = ['*', resource, `${name}/*`, ...(subresource ? [`*/${subresource}`] : [])];
  return entries.some((entry) => {
    if (![group, '*'].includes(textAt(entry, 'group'))) return false;
    if (toAllObjects && listAt(entry, 'resourceNames').length) return false;

    const resources = listAt(entry, 'resources');
    return !resources.length || patterns.some((pattern) => resources.includes(pattern));
  });
}

/** Whether a rule applies to all users and namespaces of a later rule. An empty list means all. */
function coversClients(rule: Json, later: Json): boolean {
  return ['users', 'userGroups', 'namespaces'].every((field) => {
    const own = listAt(rule, field);
    const others = listAt(later, field);
    return !own.length || (others.length > 0 && others.every((each) => own.includes(each)));
  });
}
