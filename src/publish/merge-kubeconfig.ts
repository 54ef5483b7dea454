import { closeSync, existsSync, openSync, readFileSync, realpathSync, rmSync } from 'node:fs';
import { dirname } from 'node:path';
import { isSeq, parseDocument } from 'yaml';
import { makeDirectory, writeFileAtomic } from '../util/atomic-file.ts';
import { BootstrapError, systemErrorCode } from '../util/errors.ts';
import { fileError } from '../util/file-error.ts';
import { below, isMap, type Json, type JsonMap, listAt, textAt } from '../util/json.ts';

/**
 * Adds the entries of a kubeconfig to the user's file, and keeps its previous content as `FILE.bak`.
 * @throws BootstrapError `locked` while kubectl changes the file; `refused` if it is invalid, or has another cluster with the same name
 */
export async function mergeKubeconfig(file: string, added: JsonMap): Promise<void> {
  await makeDirectory(dirname(file), 0o700);
  // the lock of client-go (tools/clientcmd/config.go)
  const lock = `${file}.lock`;
  try {
    closeSync(openSync(lock, 'wx', 0o600));
  } catch (error) {
    if (systemErrorCode(error) !== 'EEXIST') throw fileError(lock, 'written', error);
    throw new BootstrapError('locked', `another program is changing ${file}`, {
      hint: `if none is running, delete ${lock}`,
    });
  }
  try {
    const path = existsSync(file) ? realpathSync(file) : file;
    const before = existsSync(path) ? readFileSync(path, 'utf8') : '';
    const after = merged(file, before, added);
    if (after === before) return;
    if (before) await writeFileAtomic(`${file}.bak`, before, 0o600);
    await writeFileAtomic(path, after, 0o600);
  } finally {
    rmSync(lock, { force: true });
  }
}

function merged(file: string, text: string, added: JsonMap): string {
  const document = parseDocument(text.trim() ? text : 'apiVersion: v1\nkind: Config\n');
  const present = document.errors.length ? null : (document.toJS() as Json);
  if (!isMap(present)) throw new BootstrapError('refused', `${file} is not a valid kubeconfig, so it was not changed`);
  for (const kind of ['cluster', 'context', 'user']) {
    const list = `${kind}s`;
    if (!listAt(present, list).length) document.set(list, document.createNode([]));
    for (const entry of listAt(added, list)) {
      const index = listAt(present, list).findIndex((each) => textAt(each, 'name') === textAt(entry, 'name'));
      const [old, fields] = [below(listAt(present, list)[index], kind), below(entry, kind)];
      if (kind === 'cluster' && isMap(old)) rejectOtherCluster(file, textAt(entry, 'name'), old, fields);
      // a user's old way to log in must not remain; the namespace of a context and the proxy of a cluster do
      const kept = isMap(old) && isMap(fields) && kind !== 'user' ? keptFields(old, fields) : fields;
      const node = document.createNode({ name: textAt(entry, 'name'), [kind]: kept });
      const entries = document.get(list);
      if (isSeq(entries)) entries.set(index < 0 ? entries.items.length : index, node);
    }
  }
  if (!textAt(present, 'current-context')) document.set('current-context', textAt(added, 'current-context'));
  return document.toString({ lineWidth: 0 });
}

function keptFields(
  { 'certificate-authority': _, 'insecure-skip-tls-verify': __, ...old }: JsonMap,
  fields: JsonMap,
): JsonMap {
  // with this setting, the server is the user's own tunnel
  return { ...old, ...fields, ...(old['tls-server-name'] && { server: textAt(old, 'server') }) };
}

/** After a CA rotation, the server is the same; after a change of the endpoint, the CA. */
function rejectOtherCluster(file: string, name: string, old: JsonMap, fields: Json | undefined): void {
  if (['server', 'certificate-authority-data'].some((key) => textAt(old, key) === textAt(fields, key))) return;
  throw new BootstrapError(
    'refused',
    `${file} already has a cluster "${name}", at ${textAt(old, 'server')} with another CA`,
    {
      hint: `give this one its own metadata.name, or remove that one: \`kubectl config delete-cluster ${name}\``,
    },
  );
}
