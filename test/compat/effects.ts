import { X509Certificate } from 'node:crypto';
import { parseAllDocuments } from 'yaml';
import { isList, isMap, type Json, textAt } from '../../src/util/json.ts';
import { sha256 } from '../../src/util/sha256.ts';

/** The values in a file or object, by field: `spec.containers[etcd].command[--name]`. */
export type Fields = Readonly<Record<string, string>>;

/** What a program has produced, by name: `nodes/cp1/etc/…`, `api/configmaps/…`, `values/RELEASE`, `user-data/…`. */
export type Effects = Readonly<Record<string, Fields>>;

/** These follow from the other fields, so they are reported only if no other field differs. */
const DERIVED = /(?:^|\.)bytes$|bootstrap\/manifest-digest$/;

/** One line for each difference: `NAME: added`, `NAME FIELD: removed VALUE`, `NAME FIELD: OLD → NEW`. */
export function differencesOf(before: Effects, after: Effects): readonly string[] {
  const keys = (one: object, other: object) => Object.keys({ ...one, ...other }).sort();
  const change = (from?: string, to?: string) =>
    from === undefined ? `added ${to}` : to === undefined ? `removed ${from}` : `${from} → ${to}`;
  return keys(before, after).flatMap((name) => {
    const [old, next] = [before[name], after[name]];
    if (!old || !next) return `${name}: ${next ? 'added' : 'removed'}`;
    const changed = keys(old, next).filter((field) => old[field] !== next[field]);
    const causes = changed.filter((field) => !DERIVED.test(field));
    const lines = (causes.length ? causes : changed).map((field) => {
      const item = itemOnlyIn(field, field in old ? next : old);
      if (item) return `${name} ${item}: ${field in old ? 'removed' : 'added'}`;
      return `${name} ${field}: ${change(old[field], next[field])}`.trim();
    });
    return [...new Set(lines)];
  });
}

/** The item of a list that contains this field, if the other side does not have that item at all. */
function itemOnlyIn(field: string, other: Fields): string | undefined {
  const items = field.startsWith('line[')
    ? []
    : [...field.matchAll(/\]\./g)].map(({ index }) => field.slice(0, index + 1));
  return items.find((item) => !Object.keys(other).some((each) => each.startsWith(item)));
}

/** The fields of a file. `bytes` finds the changes that the others miss, such as comments and order, which restart processes too. */
export function fieldsOfFile(path: string, content: Buffer): Fields {
  return { ...fieldsOfText(path, content.toString()), bytes: sha256(content).slice(0, 12) };
}

function fieldsOfText(path: string, text: string): Fields {
  if (text.startsWith('-----BEGIN CERTIFICATE')) {
    const { subject, issuer, subjectAltName = '', keyUsage = [] } = new X509Certificate(text);
    return fieldsOf({ subject, issuer, subjectAltName, keyUsage });
  }
  if (text.startsWith('-----BEGIN') || path.endsWith('.sh')) return {};
  if (/\.(?:yaml|json)$|kubeconfig(?:\.conf)?$/.test(path) || /^apiVersion: /m.test(text)) {
    // Kubernetes and cloud-init read YAML 1.1
    const documents = parseAllDocuments(text, { version: '1.1' }).map((each) => each.toJS());
    return fieldsOf(documents.length === 1 ? documents[0] : documents);
  }
  const lines = text.split('\n').map((line) => line.trim());
  return Object.fromEntries(lines.filter((line) => /^[^#]/.test(line)).map((line) => [`line[${line}]`, '']));
}

/** Values are written as JSON, so that `"true"` and `true` differ. Items of lists are identified by their name or flag. */
export function fieldsOf(value: Json, path = ''): Fields {
  const below = (name: string) => (path ? `${path}.${name}` : name);
  if (isMap(value) && Object.keys(value).length)
    return Object.assign({}, ...Object.entries(value).map(([key, each]) => fieldsOf(each, below(key))));
  if (isList(value) && value.length) {
    const names = value.map((item) => /^--[\w-]+/.exec(String(item))?.[0] ?? textAt(item, 'name'));
    // the user of a kubeconfig is the same under a new name
    const nameOf = (i: number) => (path !== 'users' && names[i] && names.indexOf(names[i]) === i ? names[i] : i);
    return Object.assign({}, ...value.map((item, i) => fieldsOf(item, `${path}[${nameOf(i)}]`)));
  }
  // a file in a ConfigMap
  if (typeof value === 'string' && path.startsWith('data.') && value.trim().includes('\n'))
    return Object.fromEntries(
      Object.entries(fieldsOfFile(path, Buffer.from(value))).map(([field, each]) => [below(field), each]),
    );
  return { [path]: path.endsWith('-data') ? sha256(String(value)).slice(0, 12) : JSON.stringify(value) };
}
