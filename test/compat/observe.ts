// Usage: observe.ts CLUSTER DIR EARLIER LATER. Runs two programs for an entry of clusters.yaml, and prints `Observed` as JSON.
// Start it in a new network namespace: it adds the addresses of the nodes to the loopback interface.
import { execFile, execFileSync } from 'node:child_process';
import { cpSync, existsSync, readdirSync, readFileSync, rmSync, statSync } from 'node:fs';
import { join, relative } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { textAt } from '../../src/util/json.ts';
import { CLUSTERS, type Cluster, writeCluster } from './clusters.ts';
import { type Effects, type Fields, fieldsOf, fieldsOfFile } from './effects.ts';
import { type Objects, startRecordingApi } from './recording-api.ts';
import { unpackUserData } from './user-data.ts';

export interface Observed {
  readonly before: Effects;
  readonly after: Effects;
  /** The files of the earlier `pki/` that the later program has changed or deleted. */
  readonly replaced: readonly string[];
}

const [name = '', root = '', earlier = '', later = ''] = process.argv.slice(2);
const cluster = CLUSTERS[name] as Cluster;
const { nodes } = cluster.spec;

interface Side {
  readonly program: string;
  readonly dir: string;
}

/** Not synchronous, because this process is also the API server. */
const attempt = ({ program, dir }: Side, ...args: readonly string[]) =>
  new Promise<{ status: unknown; output: string }>((resolve) => {
    const env = { ...process.env, HOME: join(root, 'home') };
    execFile(process.execPath, [program, ...args], { cwd: dir, env, timeout: 120_000 }, (error, stdout, stderr) =>
      resolve({ status: error ? (error.code ?? error.signal) : 0, output: stdout + stderr }),
    );
  });

async function run(side: Side, ...args: readonly string[]): Promise<void> {
  const { status, output } = await attempt(side, ...args);
  if (status !== 0) throw new Error(`${side.program} ${args.join(' ')}: exit status ${status}\n${output}`);
}

const modeOf = (path: string) => (statSync(path).mode & 0o7777).toString(8);

const filesBelow = (dir: string) =>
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
  await run(side, 'user-data', ...args.split(' '));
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

async function withApi<T>({ dir }: Side, objects: Objects, work: () => Promise<T>): Promise<T> {
  const stop = await startRecordingApi(join(dir, 'nodes/cp1/etc/kubernetes/pki'), objects);
  return work().finally(stop);
}

const APPLY = ['apply', '--objects', '--yes', '--timeout', '30s'];

/** Applies the objects to a new cluster, whose nodes have registered. */
async function applied(side: Side): Promise<Objects> {
  const objects: Objects = new Map(
    nodes.map(({ name }) => [
      `nodes/${name}`,
      { apiVersion: 'v1', kind: 'Node', metadata: { name }, spec: { unschedulable: false } },
    ]),
  );
  await withApi(side, objects, () => run(side, ...APPLY));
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

async function effectsOf(side: Side) {
  const effects = { ...nodeFiles(side) };
  for (const [label, args] of Object.entries(cluster.userData ?? {}))
    Object.assign(effects, await userData(side, label, args));
  const objects = await applied(side);
  return { objects, effects: { ...effects, ...apiObjects(objects), ...chartValues(objects, 'values') } };
}

/** Applies the objects to the cluster of the earlier program. @returns the values of its releases afterwards */
async function update(side: Side, installed: Objects): Promise<Effects> {
  const objects = new Map(installed);
  await withApi(side, objects, () => run(side, ...APPLY));
  return chartValues(objects, 'update/values');
}

const pkiOf = ({ dir }: Side) =>
  new Map(filesBelow(join(dir, 'pki')).map((path) => [path, readFileSync(join(dir, 'pki', path), 'utf8')]));

execFileSync('ip', ['link', 'set', 'lo', 'up']);
for (const address of nodes.flatMap(({ addresses }) => addresses))
  execFileSync('ip', ['address', 'add', address, 'dev', 'lo']);

const [old, next] = [
  { program: earlier, dir: join(root, 'earlier') },
  { program: later, dir: join(root, 'later') },
];
await writeCluster(old.dir, cluster);
await run(old, 'init');
// with the same keys and certificates, like a user who updates the program
cpSync(old.dir, next.dir, { recursive: true });
await run(next, 'render');
const kept = pkiOf(next);
const replaced = [...pkiOf(old)].flatMap(([path, text]) => (kept.get(path)?.startsWith(text) ? [] : path));
const [before, after] = [await effectsOf(old), await effectsOf(next)];
const observed: Observed = {
  before: { ...before.effects, ...(await update(old, before.objects)) },
  after: { ...after.effects, ...(await update(next, before.objects)) },
  replaced,
};
console.log(JSON.stringify(observed));
