import { expect, test } from 'vitest';
import { loggedCredentials } from '../../../src/kubernetes/rules/audit-secrets.ts';

const secrets = (more = {}) => ({ resources: [{ group: '', resources: ['secrets'], ...more }] });
const hidden = (more = {}) => ({ level: 'Metadata', ...secrets(), ...more });
const all = (more = {}) => ({ level: 'RequestResponse', ...more });
const isRejected = (rules: readonly object[]) =>
  loggedCredentials(JSON.parse(JSON.stringify(rules))).some((each) => each.unsafeCode);

test.for<[string, readonly object[]]>([
  ['for one user', [hidden({ level: 'None', users: ['ann'] }), all()]],
  ['for one namespace', [hidden({ namespaces: ['kube-system'] }), all()]],
  ['for reading', [hidden({ verbs: ['get', 'list', 'watch'] }), all()]],
  ['for one Secret', [hidden(secrets({ resourceNames: ['a'] })), all()]],
  ['of another API group', [hidden(secrets({ group: 'example.com' })), all()]],
  ['that comes too late', [all(), hidden()]],
  ['that logs some on purpose', [all({ ...secrets(), namespaces: ['test'] }), all()]],
  ['for one of two users', [hidden({ users: ['ann'] }), all({ users: ['ann', 'bob'] })]],
])('a rule that logs everything is unsafe despite a rule on Secrets %s', ([, rules]) => {
  expect(isRejected(rules)).toBe(true);
});

test.for<[string, readonly object[]]>([
  ['one rule', [hidden(), all()]],
  ['a rule for each user', [hidden({ users: ['ann'] }), hidden({ users: ['bob'] }), all({ users: ['ann', 'bob'] })]],
  ['a rule for all who are authenticated', [hidden({ userGroups: ['system:authenticated'] }), all()]],
  ["a rule for a user's group", [hidden({ userGroups: ['system:nodes'] }), all({ users: ['system:node:w1'] })]],
  [
    'rules for reading and writing',
    [hidden({ verbs: ['get', 'list'] }), hidden({ verbs: ['create', 'update', 'patch', 'deletecollection'] }), all()],
  ],
])('it is safe after %s', ([, rules]) => {
  expect(isRejected(rules)).toBe(false);
});
