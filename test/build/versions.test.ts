import { spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { copiesOf, outdatedFiles, VERSIONS_FILE } from '../../src/build/versions/copies.ts';
import { runVersions } from '../../src/build/versions/run.ts';
import { openUpstream } from '../../src/build/versions/upstream.ts';
import { type DefaultVersions, VERSIONS } from '../../src/kubernetes/versions/default-versions.ts';
import { KNOWN_MINORS, newestVersion } from '../../src/kubernetes/versions/version.ts';
import { emptyDir, snapshot } from '../support/cli.ts';
import { ROOT, read } from '../support/manual.ts';
import { needTool } from '../support/tools.ts';

test('docs and scripts have the default versions; otherwise run `npm run versions -- --docs`', () => {
  expect([...outdatedFiles(ROOT, VERSIONS).keys()]).toEqual([]);
  const unused = copiesOf(VERSIONS).filter(([files, pattern]) => !files.some((file) => read(file).match(pattern)));
  expect(unused).toEqual([]);
});

test('--matrix prints one upgrade for each supported minor version', () => {
  const args = ['src/build/versions/main.ts', '--matrix'];
  const { status, stdout } = spawnSync(process.execPath, args, { cwd: ROOT, encoding: 'utf8' });
  const [oldest, ...later] = KNOWN_MINORS;
  const before = newestVersion(oldest).replace(/\d+$/, (patch) => String(Number(patch) - 1));
  expect([status, JSON.parse(stdout)]).toEqual([
    0,
    [
      { from: before, to: newestVersion(oldest) },
      ...later.map((minor) => ({ from: newestVersion(minor - 1), to: newestVersion(minor) })),
    ],
  ]);
});

/** Fixed, so that these tests do not change with the real defaults. */
const OURS: DefaultVersions = {
  default: '1.36',
  kubernetes: {
    '1.35': { newest: 'v1.35.9', endOfLife: '2027-02-28', etcd: '3.6', coreDns: 'v1.13.1', pause: '3.10.1' },
    '1.36': { newest: 'v1.36.9', endOfLife: '2027-06-28', etcd: '3.6', coreDns: 'v1.13.1', pause: '3.10.1' },
  },
  containerd: { '1.35': '1.7.28 2.1.5 2.2.0', '1.36': '2.2.0' },
  defaultContainerd: '2.3',
  etcd: { '3.6': '3.6.9-0' } as DefaultVersions['etcd'],
  images: {
    haproxy: { repository: 'docker.io/library', tag: '3.4.4' },
    'flannel-cni-plugin': { repository: 'ghcr.io/flannel-io', tag: 'v1.9.1-flannel3' },
  } as DefaultVersions['images'],
  cilium: '1.19.5',
  helm: '4.2.0',
  declined: [],
};

const NOW = Date.parse('2026-12-01');
const GITHUB = 'raw.githubusercontent.com';
const [SERVERS, ETCD, HAPROXY] = [
  'registry.k8s.io/kube-apiserver',
  'registry.k8s.io/etcd',
  'docker.io/library/haproxy',
];
const PLUGIN = 'ghcr.io/flannel-io/flannel-cni-plugin';
const [SCHEDULE, HELM] = [
  `${GITHUB}/kubernetes/website/main/data/releases/schedule.yaml`,
  'get.helm.sh/helm4-latest-version',
];
const CONTAINERD = `${GITHUB}/containerd/containerd/main/RELEASES.md`;
const KEY = 'pkgs.k8s.io/core:/stable:/v1.36/deb/Release.key';
const KUBEADM = 'constants.go';

/** Tags by repository and texts by address, in upstream's formats and with the versions of `OURS`. */
const LISTS: Readonly<Record<string, string>> = {
  [SERVERS]: 'v1.34.12 v1.35.9 v1.36.0 v1.36.9 v1.37.0-rc.1 sha256-0a1b.sig',
  [ETCD]: '3.5.33-0 3.6.9-0 v3.6.12 v3.6.12-arm64 3.7.0-rc.0-0',
  [HAPROXY]: '3.2.25 3.4 3.4.4 3.4.5-alpine 3.5-dev1 latest lts',
  [PLUGIN]: 'v1.9.1-flannel3 v1.9.1-flannel4-amd64',
  'registry.k8s.io/coredns/coredns': 'v1.13.1 v1.14.2',
  'quay.io/cilium/charts/cilium': '1.19.5 1.20.0-pre.1',
  [SCHEDULE]: `---
schedules:
- endOfLifeDate: "2027-06-28"
  next:
    release: 1.36.10
    targetDate: "2026-12-15"
  release: "1.36"
`,
  [SCHEDULE.replace('schedule', 'eol')]: `---
branches:
- endOfLifeDate: "2027-02-28"
  finalPatchRelease: 1.35.9
  release: "1.35"
`,
  [KUBEADM]: `const (
\tMinExternalEtcdVersion = "3.5.24-0"
\tDefaultEtcdVersion = "3.6.6-0"
\tCoreDNSVersion = "v1.13.1"
\tPauseVersion = "3.10.1"
)`,
  [CONTAINERD]: `### Kubernetes Support

| Kubernetes Version | containerd Version               | CRI Version     |
|--------------------|----------------------------------|-----------------|
| 1.34               | 2.1.3+, 2.0.6+, 1.7.28+, 1.6.39+ | v1              |
| 1.35               | 2.2.0+, 2.1.5+, 1.7.28+          | v1              |
| 1.36               | 2.3.0+, 2.2.0+                   | v1              |

### Another table

| 1.36 | 9.9.9 |
`,
  [HELM]: 'v4.2.0\n',
};

const changed = (address: string, from: string, to: string) => ({ [address]: LISTS[address]?.replace(from, to) });
const added = (repository: string, tags: string) => ({ [repository]: `${LISTS[repository]} ${tags}` });

/** A copy of the repository's files with `ours`, and a server with the lists. Its registry needs a token, and has two pages. */
async function given(changes: Readonly<Record<string, string | undefined>> = {}, ours = OURS) {
  const lists = { ...LISTS, ...changes };
  const server = createServer(({ url = '', headers }, response) => {
    const [, name = '', page] = /^\/v2\/(.+)\/tags\/list(\?last=1)?$/.exec(url) ?? [];
    const text = lists[name || (url.endsWith(KUBEADM) ? KUBEADM : url.slice(1))];
    if (url.startsWith('/token')) return void response.end('{"token": "anonymous"}');
    if (url.startsWith('/v2/') && headers.authorization !== 'Bearer anonymous')
      return void response.writeHead(401, { 'www-authenticate': `Bearer realm="http://${headers.host}/token"` }).end();
    if (text === undefined) return void response.writeHead(404).end();
    if (!name) return void response.end(text);
    if (!page) response.setHeader('link', `</v2/${name}/tags/list?last=1>; rel="next"`);
    response.end(JSON.stringify({ name, tags: page ? text.split(' ').slice(1) : text.split(' ', 1) }));
  }).listen(0, '127.0.0.1');
  onTestFinished(() => void server.close().closeAllConnections());
  await once(server, 'listening');
  const root = emptyDir();
  for (const file of [VERSIONS_FILE, ...copiesOf(ours).flatMap(([files]) => files)])
    cpSync(join(ROOT, file), join(root, file));
  writeFileSync(join(root, VERSIONS_FILE), JSON.stringify(ours));
  await runVersions(['--docs'], root, NOW);
  const option = `--server=http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const withoutGpg = (url?: URL) => ({ ...openUpstream(url), ...(!lists[KEY] && { keyEnd: async () => 'never' }) });
  const open = (url?: URL) => ({ ...withoutGpg(url), tags: async (name: string) => lists[name]?.split(' ') ?? [] });
  return {
    root,
    text: (file: string) => readFileSync(join(root, file), 'utf8'),
    run: async (args: readonly string[] = [], now = NOW) => {
      const { status, output } = await runVersions([option, ...args], root, now, open);
      const rows = output.split('\n').map((line) => line.split(/ {2,}/).join(' | '));
      return { status, output, rows: rows.filter((row) => / \| (?:behind|updated|decide)/.test(row)) };
    },
    withSkopeo: () => runVersions([option], root, NOW, withoutGpg),
  };
}

describe('the comparison with upstream', () => {
  test('ignores release candidates, variants of images and planned patches', async () => {
    expect(await (await given()).run()).toMatchObject({ status: 0, rows: [] });
  });

  test.runIf(needTool('gpg'))(
    'reports when the key of the packages expires, and exits with 2 if that is near',
    async () => {
      const script = `gpg -q --batch --passphrase '' --faked-system-time 20260101T000000 --quick-gen-key a@example.com ed25519 sign 20261229T120000
      gpg --armor --export; gpgconf --kill gpg-agent`;
      const { stdout } = spawnSync('sh', ['-c', script], {
        env: { ...process.env, GNUPGHOME: emptyDir() },
        encoding: 'utf8',
      });
      const { run } = await given({ [KEY]: stdout });
      const output = expect.stringContaining('pkgs.k8s.io expires: 2026-12-29');
      expect([await run([], Date.parse('2026-02-01')), await run()]).toMatchObject([
        { status: 0, output },
        { status: 2, output },
      ]);
    },
  );

  test('reports newer patches and other dates, and --update writes them to all files', async () => {
    const { root, run, text } = await given({
      ...added(SERVERS, 'v1.36.10'),
      ...added(ETCD, '3.6.10-0'),
      ...added(PLUGIN, 'v1.9.1-flannel10'),
      ...changed(SCHEDULE, '2027-06-28', '2027-07-13'),
    });
    const before = snapshot(root);
    expect(await run()).toMatchObject({
      status: 2,
      rows: [
        'kubernetes 1.36 | v1.36.9 | v1.36.10 | behind',
        'kubernetes 1.36 end of life | 2027-06-28 | 2027-07-13 | behind',
        'etcd 3.6 | 3.6.9-0 | 3.6.10-0 | behind',
        'flannel-cni-plugin | v1.9.1-flannel3 | v1.9.1-flannel10 | behind',
      ],
    });
    expect(snapshot(root)).toEqual(before);
    expect(await run(['--update'])).toMatchObject({ status: 0, output: expect.stringContaining('UPDATE_GOLDEN=1') });
    expect(text('docs/guides/first-cluster.md')).toContain('kubernetesVersion: v1.36.10\n');
    expect(text('docs/reference/kubeadm.md')).toContain('for example 3.6.10 with');
    expect(text('templates/node/parts/etcd-programs.sh')).toContain('\nTAG_WITH_ETCDUTL=3.6.10-0\n');
    expect(await run()).toMatchObject({ status: 0, rows: [] });
  });

  test.each([
    ['kubernetes | 1.36 | 1.37', added(SERVERS, 'v1.37.0')],
    ['etcd | 3.6 | 3.7', added(ETCD, '3.7.0-0')],
    ['haproxy | 3.4 | 3.10', added(HAPROXY, '3.10.0 3.5.1')],
    ['haproxy | 3.4.4 | 3.4.3', changed(HAPROXY, '3.4.4', '3.4.3')],
    ['kubernetes 1.35 coreDns | 1.13 | 1.14', changed(KUBEADM, 'v1.13.1', 'v1.14.2')],
    ['containerd for 1.36 | 2.2.0 | 2.2.1 2.3.0', changed(CONTAINERD, '2.3.0+, 2.2.0', '2.3.0+, 2.2.1')],
    ['containerd | 2.3 | 2.4', changed(CONTAINERD, '2.3.0+, 2.2.0', '2.4.0+, 2.3.0+, 2.2.0')],
    ['helm | 4.2.0 | 4.2.1', changed(HELM, '4.2.0', '4.2.1')],
  ])('leaves the decision to a person: %s', async (row, changes) => {
    const { root, run } = await given(changes);
    const before = snapshot(root);
    const { status, rows } = await run(['--update']);
    expect([status, rows[0]]).toEqual([2, expect.stringContaining(`${row} | decide: `)]);
    expect(snapshot(root)).toEqual(before);
  });

  test('does not ask again for a declined minor version, but still follows the patches', async () => {
    const { run } = await given(added(HAPROXY, '3.5.1 3.4.5'), { ...OURS, declined: ['haproxy 3.5'] });
    expect((await run()).rows).toEqual(['haproxy | 3.4.4 | 3.4.5 | behind']);
  });

  test('asks for a new default minor version before its end of life', async () => {
    const { run } = await given({}, { ...OURS, default: '1.35' });
    expect((await run([], Date.parse('2026-11-01'))).status).toBe(0);
    expect((await run()).rows).toEqual(['default | 1.35 | 1.36 | decide: 1.35 gets no fixes after 2027-02-28']);
  });

  test.each([
    [HELM, undefined, /helm4-latest-version: HTTP status 404/],
    [SCHEDULE, 'releases: []', /endOfLifeDate not found in .*schedule\.yaml/],
    [KUBEADM, '', /DefaultEtcdVersion not found in .*constants\.go/],
    [CONTAINERD, '# Releases', /"Kubernetes Support" not found/],
  ])('fails and changes nothing if it cannot read %s', async (address, text, message) => {
    const { root, run } = await given({ ...added(ETCD, '3.6.10-0'), [address]: text });
    const before = snapshot(root);
    await expect(run(['--update'])).rejects.toThrow(message);
    expect(snapshot(root)).toEqual(before);
  });

  test.runIf(needTool('skopeo'))('lists all tags of a registry with skopeo', async () => {
    const output = expect.stringMatching(/^haproxy +3\.4\.4 +3\.4\.6 +behind$/m);
    expect(await (await given(added(HAPROXY, '3.4.6'))).withSkopeo()).toEqual({ status: 2, output });
    await expect((await given({ [SERVERS]: undefined })).withSkopeo()).rejects.toThrow(
      /cannot list the tags of .*404/s,
    );
  });
});
