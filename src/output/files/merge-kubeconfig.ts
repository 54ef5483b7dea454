import { closeSync, existsSync, openSync, readFileSync, realpathSync, rmSync } from 'node:fs';
import { dirname } from 'node:path';
import { type Document, isMap as isMapNode, isSeq, parseAllDocuments, parseDocument } from 'yaml';
import { problemText } from '../../kubernetes/problem.ts';
import { firstDocument } from '../../kubernetes/yaml/data.ts';
import { makeDirectory, writeFileAtomic } from '../../util/atomic-file.ts';
import { BootstrapError, systemErrorCode } from '../../util/errors.ts';
import { fileError } from '../../util/file-error.ts';
import { below, isMap, type Json, type JsonMap, listAt, sameJson, textAt } from '../../util/json.ts';
import { shellQuoted } from '../../util/posix-quote.ts';
import { NUMBERS_AS_WRITTEN } from '../../util/yaml-document.ts';
import { emitYaml } from '../../util/yaml-emit.ts';

/** Merges a cluster's kubeconfig into an existing one of the user, such as `~/.kube/config`. */

/**
 * Adds the entries of a kubeconfig to the user's file, and keeps its previous content as `FILE.bak`.
 * @returns warnings about entries that were replaced
 * @throws BootstrapError `locked` while kubectl changes the file; `refused` if it is invalid, or another cluster has an entry with the same name
 */
export async function mergeKubeconfig(file: string, added: JsonMap): Promise<readonly string[]> {
  await makeDirectory(dirname(file), 0o700);

  // the lock of client-go (tools/clientcmd/config.go)
  using _lock = lockKubeconfig(file);

  const path = existsSync(file) ? realpathSync(file) : file;
  const before = contentOf(path);
  const present = parsed(file, before);
  rejectOtherCluster(file, present, added);

  const desired = merged(present, added);
  if (sameJson(present, desired)) return [];

  if (before) await writeFileAtomic(`${file}.bak`, before, 0o600);
  await writeFileAtomic(path, editInPlace(before, present, desired) ?? emitYaml(desired), 0o600);
  const warnings = replacementWarnings(file, present, desired);
  return warnings;
}

function lockKubeconfig(file: string): Disposable {
  const lock = `${file}.lock`;
  try {
    closeSync(openSync(lock, 'wx', 0o600));
  } catch (error) {
    if (systemErrorCode(error) !== 'EEXIST') throw fileError(lock, 'written', error);
    throw new BootstrapError('locked', `another program is changing ${file}`, {
      hint: `if none is running, delete ${lock}`,
    });
  }
  return { [Symbol.dispose]: () => rmSync(lock, { force: true }) };
}

function contentOf(path: string): string {
  try {
    return existsSync(path) ? readFileSync(path, 'utf8') : '';
  } catch (error) {
    throw fileError(path, 'read', error);
  }
}

/** Reads the file like kubectl, for which a file without data is valid. */
function parsed(file: string, text: string): JsonMap {
  // the appended separator gives an empty file a document, whose data is null (`true` allows duplicate keys)
  const read = firstDocument(`${text}\n---\n`, true);
  if ('data' in read && (read.data === null || isMap(read.data))) return read.data ?? {};
  throw new BootstrapError(
    'refused',
    `${file} ${'problem' in read ? problemText(read.problem) : 'is not a kubeconfig'}`,
    {
      hint: 'it was not changed. Correct it, or write a separate file with --out',
    },
  );
}

const KINDS = ['cluster', 'context', 'user'] as const;
type Kind = (typeof KINDS)[number];

const nameOf = (entry: Json | undefined) => textAt(entry, 'name');
const entriesOf = (config: JsonMap, kind: Kind) => listAt(config, `${kind}s`);
const entryOf = (config: JsonMap, kind: Kind, name: string) =>
  entriesOf(config, kind).find((entry) => nameOf(entry) === name);

function merged(present: JsonMap, added: JsonMap): JsonMap {
  const lists = KINDS.map((kind) => {
    const updated = entriesOf(present, kind).map((old) => updatedEntry(kind, old, added));
    const others = entriesOf(added, kind).filter((entry) => !entryOf(present, kind, nameOf(entry)));
    return [`${kind}s`, [...updated, ...others]] as const;
  });

  const context = textAt(present, 'current-context') || textAt(added, 'current-context');
  return { apiVersion: 'v1', kind: 'Config', ...present, ...Object.fromEntries(lists), 'current-context': context };
}

function updatedEntry(kind: Kind, old: Json, added: JsonMap): Json {
  const name = nameOf(old);
  const fields = below(entryOf(added, kind, name), kind);
  if (!isMap(fields)) return old;

  const oldFields = below(old, kind);
  if (!isMap(oldFields)) return { name, [kind]: fields };
  return { name, [kind]: kind === 'user' ? replaceCredentials(oldFields, fields) : mergeFields(oldFields, fields) };
}

/** Merges the new fields into the old ones, which keeps settings such as the namespace of a context and the proxy of a cluster. */
function mergeFields(old: JsonMap, fields: JsonMap): JsonMap {
  // These two old settings would conflict with the new `certificate-authority-data`.
  const { 'certificate-authority': _caFile, 'insecure-skip-tls-verify': _insecure, ...kept } = old;
  // `tls-server-name` shows that the user connects through their own tunnel, so their server address is kept
  if (old['tls-server-name']) return { ...kept, ...fields, server: textAt(old, 'server') };
  return { ...kept, ...fields };
}

/** Replaces all credentials of a user. Only an OIDC client secret is kept, if the issuer and the client ID are unchanged. */
function replaceCredentials(old: JsonMap, fields: JsonMap): JsonMap {
  const exec = below(fields, 'exec');
  if (!isMap(exec)) return fields;

  const args = listAt(fields, 'exec', 'args');
  const argsOf = (user: JsonMap, flag: RegExp) => listAt(user, 'exec', 'args').filter((arg) => flag.test(`${arg}`));
  const client = /^--oidc-(?:issuer-url|client-id)=/;
  const isSameClient = sameJson(argsOf(old, client), argsOf(fields, client));
  if (!isSameClient) return fields;

  const secret = argsOf(old, /^--oidc-client-secret=/);
  return { ...fields, exec: { ...exec, args: [...args, ...secret] } };
}

/**
 * Changes only the entries that differ, to keep the user's comments. Undefined if kubectl would then read anything other than
 * `desired`: the library reads YAML 1.2, and kubectl YAML 1.1.
 */
function editInPlace(text: string, present: JsonMap, desired: JsonMap): string | undefined {
  const ifDesired = (result: string) => {
    const read = firstDocument(result, true);
    return 'data' in read && sameJson(read.data, desired) ? result : undefined;
  };

  if (!Object.keys(present).length) {
    const withFinalNewline = text.replace(/(?<=.)$/, '\n');
    return ifDesired(withFinalNewline + emitYaml(desired));
  }

  const documents = parseAllDocuments(text, NUMBERS_AS_WRITTEN);
  const [document] = documents;
  const root = document?.contents;
  if (!document || !isMapNode(root) || root.flow) return undefined;
  if (documents.some(({ errors }) => errors.length)) return undefined;
  // an alias could lose its anchor
  if (ALIAS.test(text)) return undefined;

  for (const [key, value] of Object.entries(desired)) {
    if (!sameJson(present[key], value)) setField(document, key, value, present);
  }
  return ifDesired(documents.map((each) => each.toString({ lineWidth: 0 })).join(''));
}

/** In a list, only the changed entries are replaced. */
function setField(document: Document, key: string, value: Json, present: JsonMap): void {
  const nodeOf = (data: Json) => parseDocument(emitYaml(data)).contents;
  const list: unknown = document.get(key);
  if (!isSeq(list) || !list.items.length) {
    document.set(key, nodeOf(value));
    return;
  }

  for (const [i, entry] of listAt(value).entries()) {
    if (!sameJson(below(present, key, i), entry)) list.set(i, nodeOf(entry));
  }
}

/** Matches a YAML alias, `*name`, outside of comments. */
const ALIAS = /^[^#\n]*[\s[,]\*\w/m;

/**
 * The fields that identify a cluster, with their names in messages. One match is enough: a CA rotation keeps the server, and a change of
 * the endpoint keeps the CA.
 */
const IDENTITY = { server: 'server', 'certificate-authority-data': 'CA' } as const;

const differences = (a: Json | undefined, b: Json | undefined): readonly string[] =>
  Object.entries(IDENTITY)
    .filter(([key]) => textAt(a, 'cluster', key) !== textAt(b, 'cluster', key))
    .map(([, word]) => word);

/** Rejects the merge if it would replace an entry of another cluster: one that differs in both its server and its CA. */
function rejectOtherCluster(file: string, present: JsonMap, added: JsonMap): void {
  const [ours] = entriesOf(added, 'cluster');
  // A cluster entry belongs to another cluster if both its server and its CA differ from ours.
  const isOther = (name: string) => {
    const cluster = entryOf(present, 'cluster', name);
    return cluster !== undefined && differences(cluster, ours).length > 1;
  };
  const nameTakenError = (kind: Kind, name: string, where: string) =>
    new BootstrapError('refused', `${file} already has a ${kind} "${name}", ${where}`, {
      hint: `give this cluster its own metadata.name, or remove that entry: \`kubectl --kubeconfig ${shellQuoted(file)} config delete-${kind} ${shellQuoted(name)}\``,
    });

  if (isOther(nameOf(ours))) {
    const server = textAt(entryOf(present, 'cluster', nameOf(ours)), 'cluster', 'server');
    throw nameTakenError('cluster', nameOf(ours), `at ${server} with another CA`);
  }

  // a context or user with the same name belongs to another cluster if only other clusters use it
  for (const kind of ['context', 'user'] as const) {
    for (const name of entriesOf(added, kind).map(nameOf)) {
      const clusters = entriesOf(present, 'context')
        .filter((each) => (kind === 'user' ? textAt(each, 'context', 'user') : nameOf(each)) === name)
        .map((each) => textAt(each, 'context', 'cluster'));
      if (entryOf(present, kind, name) && clusters.length && clusters.every(isOther))
        throw nameTakenError(kind, name, `for the cluster "${clusters[0]}"`);
    }
  }
}

/** Warns about each replaced server or CA: the entry may have been for a different cluster that shares only one of the two. */
function replacementWarnings(file: string, present: JsonMap, desired: JsonMap): readonly string[] {
  return entriesOf(present, 'cluster').flatMap((old, i) =>
    differences(old, entriesOf(desired, 'cluster')[i]).map(
      (what) =>
        `replaced the ${what} of the cluster "${nameOf(old)}"; if that was another cluster, restore ${file}.bak`,
    ),
  );
}
