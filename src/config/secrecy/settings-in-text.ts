import type { Setting, Variable } from './secrecy.ts';

/**
 * Finds names with their values in YAML, JSON, TOML, INI, XML, environment files, scripts and command lines. It parses none of them:
 * a user's file can have any format, or be a template.
 */

/** In quotes, or up to a separator. */
const VALUE = String.raw`(?:"(?<double>(?:[^"\\]|\\.){0,4000})"|'(?<single>[^']{0,4000})'|(?<bare>(?![={[])(?:[^\s"',;\]}]|[,;\]}](?=[\w!#%&*+/=?@^~-])){1,4000})|(?<none>))`;

/**
 * The ways to write a name before its value. `ASSIGNMENT` matches the value in a lookahead, so the search continues inside it: a
 * value can contain further settings, as in `Environment="TOKEN=…"`.
 */
const FORMS = [
  // `name: value`, `"name": ["value"]`, `--name=value`
  String.raw`(?<![\w.$-])-{0,2}(?<name>[A-Za-z_][\w.-]{0,100})["']?[ \t]{0,40}(?<sign>[=:])(?!\/\/)[ \t]*(?:\[ ?(?!(?:another )?secret\]|hidden\]))?`,
  // `--name value`, also as two items of a list
  String.raw`(?<![\w-])--(?<name>[a-z][\w-]{0,100})(?:["'], ?| )(?!["']?-)`,
  // `<name>value</name>`
  String.raw`<(?<name>[A-Za-z_][\w.-]{0,100})>(?=(?<element>[^<]{1,4000})<\/)`,
  // keepalived, Redis, BIND, .netrc and HAProxy
  String.raw`(?:^\s*|\b(?:login|user) \S+ (?:insecure-)?)(?<name>auth_pass|requirepass|masterauth|stats auth|password|secret) +(?=\S+\s*$|\S+ groups )`,
];
const ASSIGNMENT = new RegExp(`(?:${FORMS.join('|')})(?=${VALUE})`, 'g');

/** These are passwords, although their names would not show it. */
const PASSWORD_DIRECTIVES = ['requirepass', 'masterauth', 'stats auth'];

/** A line that only begins a map, a list or a block of text, or a flag whose value is the next item of a list. */
const OPENS = /^[\s-]*["']?([A-Za-z_][\w.-]*)["']?\s*[:=]\s*(?:[|>][-+\d]*|[[{])?\s*$/;
const FLAG_ITEM = /^\s*(?:- )?["']?--([a-z][\w-]*)["']?,?\s*$/;

/** Parts of words that speed up the search: a line is skipped if neither it nor a name above it contains one. */
const STEMS = /pass|pw|psk|secret|token|cred|key|auth|header|salt|seed|dsn|sas|webhook|name|value|config/i;

interface Assignment {
  readonly name: string;
  readonly value: string;
  readonly isProse: boolean;
}

interface Parent {
  readonly indent: number;
  readonly name: string;
  readonly hasStem: boolean;
}

/**
 * The lines that are not blank. Joins a line that ends with `\` to the next one, and splits a JSON string that contains an entire
 * file into that file's lines.
 */
function linesOf(text: string): readonly string[] {
  const unquoted = (line: string) => line.replace(/\\+(["n])/g, (_, character) => (character === 'n' ? '\n' : '"'));
  return text
    .replace(/\\\r?\n[ \t]*/g, '')
    .split(/\r?\n/)
    .flatMap((line) => (/\\n|\\":/.test(line) ? unquoted(line).split('\n') : line))
    .filter((line) => line.trim());
}

/** Yields the settings of a text. Two consecutive ones called `name` and `value` also yield an environment variable. */
export function* settingsIn(text: string): Generator<Setting | Variable> {
  let previous: Assignment | undefined;
  for (const { found, outer } of STEMS.test(text) ? readLines(text) : []) {
    if (!found.length) previous = undefined;
    for (const each of found) {
      const variable = previous && asVariable(previous, each);
      yield variable ?? { kind: 'setting', ...each, outer };
      previous = variable ? undefined : each;
    }
  }
}

/** For each line, its assignments, and the names of the maps and lists around them. */
function* readLines(text: string) {
  const parents: Parent[] = [];
  let flag: string | undefined;
  for (const line of linesOf(text)) {
    // the items of a list may be as far left as its name
    const indent = line.search(/\S/) + Number(/^\s*- /.test(line));
    while ((parents.at(-1)?.indent ?? -1) >= indent) parents.pop();

    const mayMatter = flag !== undefined || STEMS.test(line) || parents.some(({ hasStem }) => hasStem);
    yield { found: mayMatter ? assignmentsIn(line, parents.at(-1), flag) : [], outer: parents.map(({ name }) => name) };

    const [, name] = OPENS.exec(line) ?? [];
    if (name) parents.push({ indent, name, hasStem: STEMS.test(name) });
    flag = FLAG_ITEM.exec(line)?.[1];
  }
}

/**
 * The names and values in one line.
 * @param flag the name of a flag that is alone in the previous line, so that this line may be its value
 */
function assignmentsIn(line: string, parent: Parent | undefined, flag: string | undefined): readonly Assignment[] {
  const found = [...line.matchAll(ASSIGNMENT)].flatMap(({ groups = {}, index }) => {
    const { name = '', sign, element, double, single, bare } = groups;
    const value = element ?? double ?? single ?? bare ?? '';
    if (!value || /^[|>][-+\d]*$/.test(value)) return [];

    // prose is a comment, or a sentence such as "enter your password: …"
    const before = line.slice(Math.max(0, index - 200), index);
    const isProse = /(?:^|\s)(?:#|\/\/)|^\s*;/.test(before) || (sign === ':' && /[A-Za-z] $/.test(before));
    return { name: PASSWORD_DIRECTIVES.includes(name) ? 'password' : name, value, isProse };
  });
  if (found.length) return found;

  // a single word belongs to the name above it
  const word = /^\s*(?:- )?["']?([^\s"'#{}[\]-][^\s"']*?)["']?,?\s*$/.exec(line)?.[1];
  const name = flag ?? parent?.name;
  return word && name && !word.endsWith(':') ? [{ name, value: word, isProse: false }] : [];
}

/** A `name` next to a `value`, as for the variables of a container. */
function asVariable(first: Assignment, second: Assignment): Variable | undefined {
  const [name, value] = first.name === 'name' ? [first, second] : [second, first];
  const isPair = name.name === 'name' && value.name === 'value' && !name.isProse && !value.isProse;
  return isPair ? { kind: 'variable', name: name.value, value: value.value } : undefined;
}
