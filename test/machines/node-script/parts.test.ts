import { expect, test } from 'vitest';
import { NODE_SCRIPT } from '../../support/node-box.ts';

const complete = NODE_SCRIPT.complete.toString();

/** Functions, and constants in capital letters. */
const definedIn = (text: string): readonly string[] =>
  [...text.matchAll(/^(?:(\w+)\(\) |([A-Z_]+)=)/gm)].map(([, name, constant]) => name ?? constant ?? '');

/** Names at the beginning of a command, and constants. */
const usedIn = (text: string): ReadonlySet<string> => {
  const uses = /(?:^|[;&|({!)]|\b(?:then|do|else|if|elif|while|until|try|trap)\b)["\s]*(\w+)(?![\w=])|\$\{?([A-Z_]+)/gm;
  return new Set([...text.replace(/^ *#.*/gm, '').matchAll(uses)].map(([, name, constant]) => name ?? constant ?? ''));
};

const verbs = definedIn(complete)
  .filter((name) => name.startsWith('do_'))
  .map((name) => name.slice(3).replaceAll('_', '-'));

test('each node script command is sent with all functions that it calls', () => {
  expect(verbs).toContain('await-restore');
  const missing = verbs.flatMap((verb) => {
    const sent = NODE_SCRIPT.forVerb(verb).toString();
    const [defined, used] = [definedIn(sent), usedIn(sent)];
    const isMissing = (name: string) => used.has(name) && !defined.includes(name);
    return definedIn(complete)
      .filter(isMissing)
      .map((name) => `${verb} calls ${name}: add its part to the line "# Uses:"`);
  });
  expect(missing).toEqual([]);
});

test('no two parts define a function or constant with the same name', () => {
  const names = definedIn(complete);
  expect(names.filter((name, i) => names.indexOf(name) !== i)).toEqual([]);
});

const code = complete.replace(/^ *#.*| # .*/gm, '');
const functions = [...code.matchAll(/^(\w+)\(\) (\{ [^\n]*\}$|[{(]\n.*?^[})]$)/gms)];

/** The variables that this code reads. ShellCheck finds those that are only assigned. */
function readIn(text: string): readonly string[] {
  const bare = text.replace(/'[^'\n]*'/g, '');
  const inArithmetic = (bare.match(/\$\(\([\w +*/-]+\)\)/g) ?? []).flatMap((sum) => sum.match(/\w+/g) ?? []);
  return [...new Set([...(bare.match(/(?<=\$\{?#?)\w+/g) ?? []), ...inArithmetic])];
}

test('a function declares its lower-case variables as local, and reads no others', () => {
  expect(functions.length).toBeGreaterThan(300);
  const undeclared = functions.flatMap(([, name, body = '']) => {
    const locals = /\blocal ([\w ]+)/.exec(body)?.[1]?.split(' ') ?? [];
    const others = readIn(body).filter((variable) => /^[a-z]/.test(variable) && !locals.includes(variable));
    return others.map((variable) => `${name}: ${variable}`);
  });
  expect(undeclared).toEqual([]);
});

test('upper-case variables are declared outside of functions', () => {
  const topLevel = functions.reduce((text, [definition]) => text.replace(definition, ''), code);
  const declared = new Set(['PWD', ...(topLevel.match(/\w+(?==)/g) ?? [])]);
  expect(readIn(code).filter((name) => /^(?!BOOTSTRAP_)[A-Z][A-Z_]+$/.test(name) && !declared.has(name))).toEqual([]);
});
