import { execFile, spawnSync } from 'node:child_process';
import { mkdtempDisposableSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { parse } from 'yaml';
import { type Json, listAt, textAt } from '../../util/json.ts';

/** For `npm run versions`: reads releases and support dates from the upstream projects. */

/** Reads what other projects publish. Errors name the address. */
export interface Upstream {
  /** @param address without `https://` */
  text(address: string): Promise<string>;
  /** @param repository such as `registry.k8s.io/etcd` */
  tags(repository: string): Promise<readonly string[]>;
  /** The day on which the OpenPGP key at this address expires, or `never`. */
  keyEnd(address: string): Promise<string>;
}

const TIMEOUT_MS = 120_000;

/** @param server a URL that has all files and repositories below the names of their hosts, instead of the internet */
export function openUpstream(server?: URL): Upstream {
  return {
    async text(address) {
      const url = server ? `${server.origin}/${address}` : `https://${address}`;
      const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS) }).catch((error: Error) => {
        throw new Error(`cannot read ${url}: ${error.cause instanceof Error ? error.cause.message : error.message}`);
      });
      if (!response.ok) throw new Error(`cannot read ${url}: HTTP status ${response.status}`);
      return response.text();
    },

    async keyEnd(address) {
      return readKeyEnd(address, await this.text(address));
    },

    async tags(repository) {
      const name = server ? `${server.host}/${repository}` : repository;
      const args = ['list-tags', '--no-creds', `--tls-verify=${server?.protocol !== 'http:'}`, `docker://${name}`];
      const { stdout } = await promisify(execFile)('skopeo', args, { timeout: TIMEOUT_MS, maxBuffer: 2 ** 26 }).catch(
        ({ code, stderr }: { readonly code?: unknown; readonly stderr?: string }) => {
          const why = code === 'ENOENT' ? 'install skopeo' : stderr?.trim() || 'skopeo timed out';
          throw new Error(`cannot list the tags of ${name}: ${why}`);
        },
      );
      return listAt(JSON.parse(stdout), 'Tags').map(String);
    },
  };
}

function readKeyEnd(address: string, input: string): string {
  using home = mkdtempDisposableSync(join(tmpdir(), 'bootstrap-gpg-'));
  const { stdout, error } = spawnSync('gpg', ['--homedir', home.path, '--show-keys', '--with-colons'], {
    input,
    encoding: 'utf8',
  });
  if (error) throw new Error(`cannot read the key in ${address}: install gpg`);

  // the seventh field of a `pub` line is the expiry; it is empty if the key never expires
  const ends = [...stdout.matchAll(/^pub:(?:[^:]*:){5}(\d*):/gm)].map(([, seconds]) => Number(seconds) || Infinity);
  if (!ends.length) throw formatChanged(address, 'a key');
  const last = Math.max(...ends);
  return last === Infinity ? 'never' : new Date(last * 1000).toISOString().slice(0, 10);
}

const GITHUB = 'raw.githubusercontent.com';

const formatChanged = (address: string, what: string) =>
  new Error(`${what} not found in ${address}; if its format has changed, adapt src/build/versions/upstream.ts`);

/** The last day with fixes by minor version, from the data of kubernetes.io/releases. */
export async function endsOfLife(upstream: Upstream): Promise<ReadonlyMap<string, string>> {
  const read = async (file: string, list: string) => {
    const address = `${GITHUB}/kubernetes/website/main/data/releases/${file}`;
    // only strings, so that 1.40 does not become 1.4
    const document: Json = parse(await upstream.text(address), { schema: 'failsafe' });
    const ends = listAt(document, list).map(
      (each) => [textAt(each, 'release'), textAt(each, 'endOfLifeDate')] as const,
    );
    const dated = ends.filter(([, day]) => /^\d{4}-\d\d-\d\d$/.test(day));
    if (!dated.length) throw formatChanged(address, 'endOfLifeDate');
    return dated;
  };

  return new Map([...(await read('schedule.yaml', 'schedules')), ...(await read('eol.yaml', 'branches'))]);
}

/** The tags that kubeadm of this version uses. */
export async function kubeadmTags(upstream: Upstream, version: string) {
  const address = `${GITHUB}/kubernetes/kubernetes/${version}/cmd/kubeadm/app/constants/constants.go`;
  const source = await upstream.text(address);
  const constant = (name: string) => {
    const [, value] = new RegExp(`^\\s*${name} += "(.+)"`, 'm').exec(source) ?? [];
    if (value === undefined) throw formatChanged(address, name);
    return value;
  };
  return { etcd: constant('DefaultEtcdVersion'), coreDns: constant('CoreDNSVersion'), pause: constant('PauseVersion') };
}

/** The table "Kubernetes Support" of containerd, in the form of `versions.json`, and the newest minor version in it. */
export async function containerdSupport(upstream: Upstream) {
  const address = `${GITHUB}/containerd/containerd/main/RELEASES.md`;
  const [, section = ''] = /^#+ Kubernetes Support$(.*?)^#/ms.exec(`${await upstream.text(address)}\n#`) ?? [];
  const rows = [...section.matchAll(/^\| *(1\.\d+) *\|([^|]+)\|/gm)].map(
    ([, minor = '', cell = '']) => [minor, firstPatches(cell)] as const,
  );
  if (!rows.length) throw formatChanged(address, 'the table "Kubernetes Support"');

  const minors = section.match(/\d+\.\d+(?=\.\d+\+)/g) ?? [];
  return { rows: new Map(rows), newest: minors.sort(byVersion).at(-1) ?? '' };
}

/** `2.3.0+, 2.2.0+, 2.1.5+` → `2.1.5 2.2.0`: sorts the versions, and keeps only the first of the trailing .0 versions. */
function firstPatches(cell: string): string {
  const versions = (cell.match(/\d+\.\d+\.\d+/g) ?? []).sort(byVersion);
  return versions.slice(0, versions.findLastIndex((version) => !version.endsWith('.0')) + 2).join(' ');
}

/** The newest Helm of the same major version, from the file that Helm's installation script reads. */
export async function newestHelm(upstream: Upstream, current: string): Promise<string> {
  const address = `get.helm.sh/helm${Number.parseInt(current, 10)}-latest-version`;
  const [, version] = /^v(\d+\.\d+\.\d+)$/.exec((await upstream.text(address)).trim()) ?? [];
  if (version === undefined) throw formatChanged(address, 'a version');
  return version;
}

/** Orders versions of the same form, oldest first. */
export const byVersion = new Intl.Collator('en', { numeric: true }).compare;
