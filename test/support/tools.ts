import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { userInfo } from 'node:os';
import { join } from 'node:path';

export interface Need {
  readonly install: string;
  /** Where the package is; default: in Debian. */
  readonly from?: 'conda-forge';
  readonly tests: string;
  /** Other programs that are needed too. */
  readonly also?: readonly string[];
  /** For a package without a program in PATH: its folder, relative to a directory in PATH. */
  readonly folder?: string;
}

/** Programs that users do not need. */
export const TOOLS = {
  actionlint: { install: 'actionlint', from: 'conda-forge', tests: 'the workflows of GitHub Actions' },
  age: { install: 'age', tests: 'encrypted keys with age', also: ['age-keygen'] },
  'ansible-inventory': { install: 'ansible-core', tests: 'inventories and the playbook of Ansible' },
  'apt-get': { install: 'apt', tests: 'Debian packages on nodes', also: ['dpkg-deb'] },
  bash: { install: 'bash', tests: 'completion in bash' },
  busybox: { install: 'busybox', tests: 'the first boot with busybox as the shell' },
  'cloud-init': { install: 'cloud-init', tests: 'user-data with cloud-init' },
  containerd: { install: 'containerd', tests: 'registries and mirrors with the real containerd' },
  curl: { install: 'curl', tests: 'the first boot with downloaded files' },
  dash: { install: 'dash', tests: 'the first boot with dash as the shell' },
  'docker-registry': { install: 'docker-registry', tests: 'registries with a login and a private CA' },
  etcd: { install: 'etcd-server', tests: 'control planes with a real etcd' },
  etcdctl: { install: 'etcd-client', tests: 'etcd members with etcdctl' },
  faketime: { install: 'faketime', tests: 'commands on later days' },
  fish: { install: 'fish', tests: 'completion in fish' },
  genisoimage: { install: 'genisoimage', tests: 'NoCloud images created by genisoimage' },
  'git-crypt': { install: 'git-crypt', tests: 'teams that commit their keys with git-crypt' },
  gpg: { install: 'gnupg', tests: 'expired keys of package repositories', also: ['gpg-agent', 'gpgconf'] },
  haproxy: { install: 'haproxy', tests: 'the load balancer of the control-plane nodes' },
  helm: { install: 'kubernetes-helm', from: 'conda-forge', tests: 'charts with the real Helm' },
  isoinfo: { install: 'genisoimage', tests: 'the content of NoCloud images' },
  ip: { install: 'iproute2', tests: 'simulated machines in a network' },
  keepalived: { install: 'keepalived', tests: 'virtual IP addresses' },
  'kube-apiserver': {
    install: 'kubernetes-server=1.34.3 kubernetes-client=1.34.3',
    from: 'conda-forge',
    tests: 'charts with the real API server',
  },
  kubectl: { install: 'kubernetes-client', tests: 'manifests and objects with kubectl' },
  dpkg: { install: 'dpkg', tests: 'the packages of a release' },
  openssl: { install: 'openssl', tests: 'keys and certificates with OpenSSL' },
  promtool: { install: 'prometheus', tests: 'the alerts in docs/monitoring' },
  rsync: { install: 'rsync', tests: 'the delivery script for rsync' },
  script: { install: 'bsdutils', tests: 'prompts in a terminal' },
  setpriv: { install: 'util-linux', tests: 'actions without root permissions' },
  shellcheck: { install: 'shellcheck', tests: 'the shell scripts' },
  skopeo: { install: 'skopeo', tests: 'mirrors and bundles with the real skopeo' },
  ssh: { install: 'openssh-client', tests: 'the options of ssh' },
  sshd: { install: 'openssh-server', tests: 'connections to nodes over SSH', also: ['ssh', 'ssh-keygen'] },
  strace: { install: 'strace', tests: 'the order of steps at the first boot' },
  'systemd-analyze': { install: 'systemd', tests: 'systemd units' },
  tcsh: { install: 'tcsh', tests: 'nodes with tcsh as the login shell' },
  'terraform-provider-external': {
    install: 'terraform-provider-external',
    from: 'conda-forge',
    tests: 'the Terraform example for user-data',
    folder: '../plugins/registry.terraform.io/hashicorp/external',
  },
  tofu: { install: 'opentofu', from: 'conda-forge', tests: 'outputs of OpenTofu' },
  unshare: { install: 'util-linux', tests: 'simulated machines in namespaces' },
  weed: { install: 'seaweedfs', from: 'conda-forge', tests: 'backups in a real S3 server' },
  xorriso: { install: 'xorriso', tests: 'NoCloud images created by xorriso' },
  zsh: { install: 'zsh', tests: 'completion in zsh' },
} as const satisfies Readonly<Record<string, Need>>;

export type Tool = keyof typeof TOOLS;

const asked = new Map<Tool, boolean>();

/**
 * Whether a program for a test is installed. With REQUIRE_TOOLS, as in `npm run test:all`, a missing program is a failure; otherwise the
 * test is skipped, and the run reports it at the end.
 */
export function needTool(name: Tool): boolean {
  const known = asked.get(name);
  if (known !== undefined) return known;
  const found = isHere(name);
  const { install, tests } = TOOLS[name];
  if (!found && process.env['REQUIRE_TOOLS']) throw new Error(`${name} not found: install ${install}, like .ci/run`);
  if (!found) leftOut(`install ${install} to test ${tests}`);
  const isUsable = found && (name !== 'sshd' || canLogIn());
  asked.set(name, isUsable);
  return isUsable;
}

function canLogIn(): boolean {
  if (!/\/(nologin|false)$/.test(userInfo().shell ?? '')) return true;
  const advice = 'run the tests as a user with a login shell to test SSH';
  if (process.env['REQUIRE_TOOLS']) throw new Error(advice);
  leftOut(advice);
  return false;
}

export function isHere(name: Tool): boolean {
  const { also = [], folder }: Need = TOOLS[name];
  if (folder) return findBesidePath(folder) !== undefined;
  return [name, ...also].every(
    // sshd is in a directory that only root has in PATH
    (program) => spawnSync('sh', ['-c', `PATH="$PATH:/usr/sbin:/sbin"; command -v ${program}`]).status === 0,
  );
}

export function findBesidePath(folder: string): string | undefined {
  const directories = (process.env['PATH'] ?? '').split(':');
  return directories.map((dir) => join(dir, folder)).find(existsSync);
}

/** For programs in directories that only root has in PATH. */
export const withSbin = (): NodeJS.ProcessEnv => ({ ...process.env, PATH: `${process.env['PATH']}:/usr/sbin:/sbin` });

/** Reports why tests are skipped; the run repeats it at the end (test/runner/skipped-tests.ts). */
export function leftOut(why: string): void {
  console.warn(`${LEFT_OUT}${why}`);
}

export const LEFT_OUT = 'LEFT OUT: ';
