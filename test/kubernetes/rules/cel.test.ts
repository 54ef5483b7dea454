import { expect, it } from 'vitest';
import { asProblem, problemText } from '../../../src/kubernetes/problem.ts';
import { celProblem } from '../../../src/kubernetes/rules/cel.ts';

const check = (expression: string) => {
  const variable = (['request', 'user'] as const).find((name) => expression.includes(`${name}.`)) ?? 'claims';
  const problem = celProblem(expression, variable, true);
  return problem ? problemText(asProblem(problem)) : undefined;
};

it.each([
  'claims.hd == "a"',
  'has(claims.a) ? true : has(claims.b) ? false : true',
  'has(claims.a) ? (has(claims.b) ? true : false) : true',
  "{'a': has(claims.a) ? 1 : 2, has(claims.b) ? 'b' : 'c': 3,}.size() == 2",
  "[?claims.?a, has(claims.b) ? 'b' : 'c'].size() > {?'a': claims.?a}.size()",
  'claims.constructor == "a"',
  'has(claims.toString) && claims.__proto__ == claims.valueOf',
  'claims.?email_verified.orValue(true) == true',
  "dyn(claims.groups).all(g, g.startsWith('a')) && size(claims.aud) > 0",
  "claims['a.b'] in ['c', 'd',]",
  '(claims.exp - claims.nbf) <= 86400',
  "claims.a.split(',').exists(x, x == 'b')",
  'claims.?a[?0].hasValue() // comment',
  "!user.groups.exists(group, group.startsWith('system:'))",
  "has(request.resourceAttributes) && request.resourceAttributes.verb in ['get', 'list']",
])('the expression %s is accepted as a condition', (expression) => {
  expect(check(expression)).toBeUndefined();
});

it.each([
  ['claims.hd', 'does not return true or false'],
  ["claims.map(k, k + 'a').size()", 'does not return true or false'],
  ['user.groups', 'does not return true or false'],
  ['(claims.a', 'it is incomplete'],
  ['claims.a ==', 'it is incomplete'],
  ['has(claims.a) ? true', 'a conditional has no ":"'],
  ['(has(claims.a) ? true) == true', 'a conditional has no ":"'],
  ['has(claims.a) ? true : has(claims.b) ? false', 'a conditional has no ":"'],
  ['[has(claims.a) ? 1, 2].size() > 0', 'a conditional has no ":"'],
  ['has(claims.a) ? has(claims.b) ? true : false : true', 'needs parentheses'],
  ['has(claims.a) : true', 'unexpected ":"'],
  ['has(claims.a), true', 'unexpected ","'],
  ["{'a': 1, 'b', 'c'}.size() > 0", 'each entry of a map needs'],
  ["{'a': 1, 'b'}.size() > 0", 'each entry of a map needs'],
  ['claims.a)', 'unexpected ")"'],
  ['claims.a claims.b', 'unexpected "claims"'],
  ["claims.a == 'b", 'unexpected'],
  ['claim.a == 1', 'variable "claim" does not exist; use claims'],
  ["claims.a.startWith('b')", 'function "startWith" does not exist; did you mean "startsWith"?'],
  ["claims.groups.exists(g, g == 'a')", 'write dyn(…).exists(…)'],
  ["user.name != ''", 'field "name" does not exist; use username, uid, groups or extra'],
  ['request.user.groups == []', 'has no field "groups"; use request.groups'],
  ['request.resourceAttributes.verb.name == "a"', '"verb" is a string'],
  ['request.groups.length > 0', '"groups" is a list'],
  ['request.resourceAttributes.fieldSelector.x == 1', 'field "x" does not exist'],
])('the expression %s is rejected: %s', (expression, problem) => {
  expect(check(expression)).toContain(problem);
});
