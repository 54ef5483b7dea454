import { copyFileSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { parse } from 'yaml';
import { workspaceFor } from '../../src/cli/workspace.ts';
import type { Cluster } from '../../src/config/cluster.ts';
import { load } from '../../src/directory/load/load-cluster.ts';
import { openPackages } from '../../src/machines/packages.ts';
import type { Transport } from '../../src/machines/transport.ts';
import { buildUserData } from '../../src/output/user-data/user-data.ts';
import { clusterDir } from '../support/cli.ts';
import { file } from '../support/spec.ts';
import { PACKAGE, realBundles, SCRIPTS, SINGLE } from '../support/user-data-machine.ts';
import { canStart, type Machine, type Manager, startMachine } from './installers/machine.ts';

// @module-tag slow: 130 s

const SERVER = 'http://127.0.0.1:8000';

interface Row {
  readonly title: string;
  /** Commands that prepare the image. The row applies to the package managers that it lists. */
  readonly apt?: string;
  readonly dnf?: string;
  /** Settings of spec.packages, and of its containerd. */
  readonly packages?: object;
  readonly containerd?: object;
  /** Of containerd afterwards. */
  readonly version?: string;
  /** A command that must succeed afterwards. */
  readonly check?: string;
  /** It also works without the addition `custom-images`. */
  readonly isStock?: boolean;
}

const aptSource = (name: string, source: string) =>
  `echo 'deb [signed-by=/srv/key.asc] ${SERVER}/${source}' >/etc/apt/sources.list.d/${name}.list`;
const dnfSource = (name: string, path: string) =>
  `printf '%s\\n' '[${name}]' baseurl=${SERVER}/${path} gpgcheck=0 >/etc/yum.repos.d/${name}.repo`;
const program = (name: string, output: string) =>
  `printf '#!/bin/sh\\necho ${output}\\n' >/usr/bin/${name}; chmod +x /usr/bin/${name}`;
const both = (command = '') => ({ apt: command, dnf: command });
const from = (name: string) => ({ repository: `${SERVER}/${name}` });

/** The first boot makes three attempts instead of thirty. */
const FEW_ATTEMPTS = `cd /usr/local/sbin; echo '[ "$*" != 30 ] || set 3; /usr/bin/seq "$@"' >seq; chmod +x seq`;

const STOCK = { apt: aptSource('os', 'os /'), dnf: `${dnfSource('os', 'os')}; rm /usr/bin/apt*` };

const MACHINES: readonly Row[] = [
  { title: 'a stock image', ...both(), isStock: true },
  { title: 'a key that was extended after it signed', ...both(), packages: from('signed-before'), isStock: true },
  { title: 'a key that was extended before it signed', ...both(), packages: from('signed-after'), isStock: true },
  { title: 'an expired key in a newer minor version', ...both(), packages: from('newer-expired'), isStock: true },
  {
    title: 'an expired copy of the key in the cluster file',
    ...both(),
    packages: { ...from('signed-after'), key: 'expired.asc' },
  },
  // with containerd, because here the same key also signs Docker's packages
  {
    title: 'an expired copy of the key in the image',
    dnf: `rpm --import /srv/expired.asc; ${program('containerd', 'containerd x v2.3.10')}`,
  },
  { title: 'the repository under another name and key', apt: aptSource('k8s', 'k8s/v1.36/deb/ /'), isStock: true },
  { title: "Docker's repository under another key", apt: aptSource('docker', 'docker/debian trixie stable') },
  {
    title: "a mirror of Docker's repository",
    dnf: dnfSource('docker-ce', 'new-os'),
    containerd: { version: '2.3' },
    version: '2.3.0',
    check: 'grep new-os /etc/yum.repos.d/docker-ce.repo',
  },
  { title: 'an unreachable source', apt: `${aptSource('gone', 'gone /')}; ${FEW_ATTEMPTS}` },
  {
    title: 'no curl, wget or directories for sources',
    apt: 'rm -rf /usr/bin/curl /usr/bin/wget /etc/apt/keyrings /etc/apt/sources.list.d',
  },
  {
    title: "the distribution's packages, with an epoch and suffixes",
    apt: aptSource('os', 'new-os /'),
    dnf: dnfSource('os', 'new-os'),
    packages: { repository: undefined },
    version: '2.3.0',
  },
  {
    title: 'a version of containerd that begins another one',
    ...both(),
    containerd: { version: '2.3.1' },
    version: '2.3.1',
  },
  {
    title: 'a newer kubelet',
    apt: 'dpkg -i /srv/k8s/v1.36/deb/*.20.deb; apt-mark hold kubelet',
    dnf: 'rpm -i /srv/k8s/v1.36/rpm/*.20-*.rpm',
  },
  {
    title: 'an interrupted installation',
    apt: 'dpkg --unpack /srv/k8s/v1.36/deb/*.20.deb; touch /var/lib/dpkg/updates/0000',
  },
  { title: 'its own containerd', ...both(program('containerd', 'containerd x v2.2.9')), version: '2.2.9' },
  {
    title: 'its own kubelet, and no repository',
    ...both(program('kubelet', 'Kubernetes v1.36.2')),
    packages: from('gone'),
  },
  {
    title: 'its own excludes',
    dnf: "echo 'exclude=kernel*' >>/etc/dnf/dnf.conf",
    check: 'grep kernel /etc/dnf/dnf.conf',
  },
];

/** Like `apply`, installs the programs that are missing or have another version. */
async function installOverSsh(machine: Machine, { packages: settings }: Cluster): Promise<void> {
  if (!settings) throw new Error('no packages');
  const transport: Pick<Transport, 'node' | 'run'> = {
    node: 'cp1',
    run: async (argv, { input }) => machine.run(argv, input),
  };
  const packages = openPackages(transport as Transport, { packageDir: PACKAGE, signal: new AbortController().signal });
  const { versions } = await packages.installed();
  for (const [name, version] of [
    ['containerd', settings.containerdVersion],
    ['kubelet', '1.36.2'],
  ] as const) {
    if (versions[name] && (!version || versions[name] === version)) continue;
    await packages.prepare(name, version, settings[name]);
    await packages.install(name, []);
  }
}

/** @param smallestFor leaves out the code for the other package manager */
async function installAtFirstBoot(machine: Machine, cluster: Cluster, smallestFor?: Manager): Promise<void> {
  const [[node], [fileSet]] = [cluster.controlPlaneNodes, await realBundles(SINGLE)];
  if (!node || !fileSet) throw new Error('no node');
  const distribution = smallestFor && ({ apt: 'debian', dnf: 'rhel' } as const)[smallestFor];
  const settings = {
    format: 'cloud-config',
    provider: 'none',
    compress: 'none',
    secrets: { kind: 'inline' },
    own: [],
    distribution,
  } as const;
  const { document } = await buildUserData(
    { cluster, settings, scripts: SCRIPTS },
    { node, fileSet },
    'included',
    'packed',
  );
  for (const { path, content, encoding } of parse(String(document.content)).write_files)
    machine.write(path, Buffer.from(content, encoding ? 'base64' : 'utf8'));
  machine.sh('sh /etc/bootstrap/install.sh; test -f /etc/kubernetes/manifests/etcd.yaml');
}

const UPGRADE = { apt: 'apt-get -y upgrade', dnf: 'dnf -y upgrade' };

for (const manager of ['apt', 'dnf'] as const) {
  describe.runIf(canStart(manager))(
    `with ${manager}, the right versions are installed and held`,
    { timeout: 300_000 },
    () => {
      let repositories: string;
      beforeAll(async () => {
        repositories = mkdtempSync(join(tmpdir(), 'bootstrap-repositories-'));
        const machine = await startMachine(repositories);
        try {
          machine.sh(readFileSync(new URL('installers/repositories.sh', import.meta.url), 'utf8'), manager);
        } finally {
          await machine.stop();
        }
      }, 300_000);
      afterAll(() => rmSync(repositories, { recursive: true, force: true }));

      async function expectInstalled(row: Row, install: typeof installOverSsh): Promise<void> {
        const containerd = {
          aptRepository: `${SERVER}/docker`,
          dnfRepository: `${SERVER}/docker/docker-ce.repo`,
          ...row.containerd,
        };
        const dir = clusterDir(
          file(
            `${SINGLE}\npackages: ${JSON.stringify({ ...from('k8s'), containerd, ...row.packages }).replaceAll('http:', 'https:')}`,
          ),
        );
        copyFileSync(join(repositories, 'expired.asc'), join(dir, 'expired.asc'));
        const machine = await startMachine(repositories);
        onTestFinished(machine.stop);
        machine.sh(`${STOCK[manager]}\n${row[manager]}`);
        const { cluster } = load(workspaceFor({ dir }), {});
        // the cluster file accepts no download of a key over HTTP
        await install(machine, {
          ...cluster,
          packages: JSON.parse(JSON.stringify(cluster.packages).replaceAll('https:', 'http:')),
        });
        machine.sh(`${UPGRADE[manager]}\n${row.check ?? ''}`);
        expect(machine.sh('kubelet --version; containerd --version')).toBe(
          `Kubernetes v1.36.2\ncontainerd x v${row.version ?? '2.3.10'}\n`,
        );
      }

      for (const row of MACHINES.filter((each) => manager in each)) {
        test(`by apply, given ${row.title}`, () => expectInstalled(row, installOverSsh));
        test(`at first boot, given ${row.title}`, () => expectInstalled(row, installAtFirstBoot));
        if (row.isStock)
          test(`by the smallest user-data, given ${row.title}`, () =>
            expectInstalled(row, (machine, cluster) => installAtFirstBoot(machine, cluster, manager)));
      }
    },
  );
}
