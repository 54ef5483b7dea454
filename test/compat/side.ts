import { existsSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { join, relative } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { textAt } from '../../src/util/json.ts';
import { sha256 } from '../../src/util/sha256.ts';
import type { Cluster } from './clusters.ts';
import { type Effects, type Fields, fieldsOf, fieldsOfFile } from './effects.ts';
import { type Objects, startRecordingApi } from './recording-api.ts';
import { unpackUserData } from './user-data.ts';

/** One of the compared programs, with its cluster directory. */
export interface Side {
  readonly dir: string;
  readonly cluster: Cluster;
  /** Throws if the command fails. */
  run(...args: readonly string[]): Promise<void>;
}

const modeOf = (path: string) => (statSync(path).mode & 0o7777).toString(8);

export const filesBelow = (dir: string) =>
  readdirSync(dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && !entry.name.startsWith('.'))
    .map((entry) => relative(dir, join(entry.parentPath, entry.name)));

function nodeFiles({ dir }: Side): Effects {
  const paths = filesBelow(dir).filter((path) => /^nodes\/[^./][^/]*\/|^[\w-]+\.conf$/.test(path));
  return Object.fromEntries(
    paths.map((path) => [
      path,
      { ...fieldsOfFile(path, readFileSync(join(dir, path))), mode: modeOf(join(dir, path)) },
    ]),
  );
}

/** Copies of the files in `nodes/`, and values that are derived from them. */
const DERIVED_FILE = /^\/var\/lib\/bootstrap\/revisions\/1\/(?:index|meta)$|^\/etc\/bootstrap\/(?:payload|key|fetch)$/;
const DERIVED_SETTINGS = ['digest', 'sha256', 'encrypted'];

/** A file of `nodes/` is listed only if the user-data lacks it or has other content, so that its changes are not reported twice. */
async function userData(side: Side, label: string, args: string): Promise<Effects> {
  const out = join(side.dir, 'user-data');
  rmSync(out, { recursive: true, force: true });
  await side.run('user-data', ...args.split(' '));
  const effects: Record<string, Fields> = {};
  for (const file of filesBelow(out).filter((each) => !each.endsWith('.bundle'))) {
    const node = file.replace(/\..*/, '');
    const [at, rendered] = [`user-data/${label}/${node}`, join(side.dir, 'nodes', node)];
    const { files, settings } = await unpackUserData(out, file);
    const lacking = filesBelow(rendered).filter((path) => !files.has(`/${path}`));
    effects[at] = {
      ...fieldsOf({ ...settings, file }),
      ...Object.fromEntries(lacking.map((path) => [`lacks[/${path}]`, ''])),
    };
    for (const [path, { content, mode }] of files) {
      const copied = path.replace(/^\/var\/lib\/bootstrap\/revisions\/1\/files/, '');
      const original = join(rendered, copied);
      const isSame = existsSync(original) && content.equals(readFileSync(original));
      if (isSame && (copied !== path || !mode || mode.split(' ')[0] === modeOf(original))) continue;
      const fields = path === '/etc/bootstrap/settings' ? settingsOf(content) : fieldsOfFile(path, content);
      effects[at + path] = { ...(!DERIVED_FILE.test(path) && fields), ...(mode && { mode }) };
    }
  }
  return effects;
}

function settingsOf(content: Buffer): Fields {
  const settings = [...content.toString().matchAll(/^(\w+)='?(.*?)'?$/gm)].map(([, key = '', value]) => [key, value]);
  return Object.fromEntries(settings.filter(([key = '']) => !DERIVED_SETTINGS.includes(key)));
}

export async function withApi<T>({ dir }: Side, objects: Objects, work: () => Promise<T>): Promise<T> {
  const stop = await startRecordingApi(join(dir, 'nodes/cp1/etc/kubernetes/pki'), objects);
  return work().finally(stop);
}

const APPLY = ['apply', '--objects', '--yes', '--timeout', '30s'];

/** Applies the objects to a new cluster, whose nodes have registered. */
async function applied(side: Side): Promise<Objects> {
  const objects: Objects = new Map(
    side.cluster.spec.nodes.map(({ name }) => [
      `nodes/${name}`,
      { apiVersion: 'v1', kind: 'Node', metadata: { name }, spec: { unschedulable: false } },
    ]),
  );
  await withApi(side, objects, () => side.run(...APPLY));
  return objects;
}

const isRelease = (key: string) => key.includes('/sh.helm.release.');

/** The lock, the history and resource versions differ in each run. */
const LOCK = 'leases/kube-system/bootstrap';
const VOLATILE = /^data\.change-\d|^metadata\.resourceVersion$/;

function apiObjects(objects: Objects): Effects {
  const own = [...objects].filter(([key]) => !isRelease(key) && key !== LOCK);
  const lasting = (fields: Fields) =>
    Object.fromEntries(Object.entries(fields).filter(([field]) => !VOLATILE.test(field)));
  return Object.fromEntries(own.map(([key, object]) => [`api/${key}`, lasting(fieldsOf(object))]));
}

/** The values of the newest revision of each release, as Helm has stored them (pkg/storage/driver/util.go). */
function chartValues(objects: Objects, prefix: string): Effects {
  const releases = [...objects]
    .filter(([key]) => isRelease(key))
    .map(([, secret]) => Buffer.from(atob(textAt(secret, 'data', 'release')), 'base64'))
    .map((content) => JSON.parse(gunzipSync(content).toString()));
  return Object.fromEntries(releases.map(({ name, config }) => [`${prefix}/${name}`, fieldsOf(config ?? {})]));
}

/** The hashes and modes of the files that the last `user-data` has written. */
export function writtenUserData({ dir }: Side, label: string): Effects {
  const out = join(dir, 'user-data');
  const fields = (path: string) => ({ bytes: sha256(readFileSync(path)).slice(0, 12), mode: modeOf(path) });
  return Object.fromEntries(filesBelow(out).map((file) => [`written/${label}/${file}`, fields(join(out, file))]));
}

export interface Output {
  readonly objects: Objects;
  readonly effects: Effects;
  /** The packed user-data, which only the same program can reproduce. */
  readonly written: Effects;
}

export async function effectsOf(side: Side): Promise<Output> {
  const effects = { ...nodeFiles(side) };
  const written = {};
  for (const [label, args] of Object.entries(side.cluster.userData ?? {})) {
    Object.assign(effects, await userData(side, label, args));
    Object.assign(written, writtenUserData(side, label));
  }
  const objects = await applied(side);
  return { objects, written, effects: { ...effects, ...apiObjects(objects), ...chartValues(objects, 'values') } };
}

/** Applies the objects to the cluster of the earlier program. @returns the values of its releases afterwards */
export async function update(side: Side, installed: Objects): Promise<Effects> {
  const objects = new Map(installed);
  await withApi(side, objects, () => side.run(...APPLY));
  return chartValues(objects, 'update/values');
}
