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
