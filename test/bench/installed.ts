import { execFileSync } from 'node:child_process';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { buildCommit } from '../support/build-commit.ts';
import { printPairs, subject } from './cpu.ts';
import { kubeadmScript } from './kubeadm.ts';
import { cpuMs, type Subject } from './measure.ts';

/** Release 0.9.0, whose package had no compiled code. */
const RELEASE = 'eac4ec40';

const NODES = [1, 2, 3].flatMap((i) => ['--node', `cp${i}=192.0.2.1${i}`]);
const README_OPTIONS = ['--profile', 'ha', '--endpoint', 'api.example.com', '--install-packages', ...NODES];

/** None of them connects to a node. */
const COMMANDS = ['--version', 'config validate', 'render', 'certs renew'];

interface Options {
  readonly root: string;
  /** Creates a temporary directory with this name. */
  readonly dir: (name: string) => string;
  readonly rounds: number;
  readonly commit: string | undefined;
  readonly isLarge: boolean;
}

/** Compares the CPU time of the npm package with that of an earlier commit's. */
export function installedBench({ root, dir, rounds, isLarge, ...options }: Options): void {
  // the release cannot read the large cluster's files, which have the current apiVersion
  const commit = options.commit ?? (isLarge ? 'HEAD' : RELEASE);
  const checkouts = [join(buildCommit(commit), '../..'), root];
  const programs = checkouts.map((checkout, i) => unpackedPackage(checkout, dir(`package-${i}`)));
  const inits = programs.map((program, i) => initSubject(program, dir(`cluster-${i}`), isLarge));
  const compare = (name: string, pair: readonly Subject[], goal: Parameters<typeof printPairs>[2]) => {
    // the first run writes the cache of compiled code
    for (const each of pair.slice(1)) cpuMs(each);
    printPairs(
      name,
      Array.from({ length: rounds }, () => pair.map(cpuMs)),
      goal,
    );
  };

  const cluster = isLarge ? '5 control-plane nodes and 300 workers' : "the README's cluster";
  console.log(`\nCPU time of the npm package for ${cluster} (user and system, with child processes; medians of pairs)`);
  compare('init', inits, { commit });
  for (const command of COMMANDS) {
    const pair = programs.map((program, i) => subject(program, inits[i]?.cwd, ...command.split(' ')));
    const hasGoal = command === 'render' && commit === RELEASE && !isLarge;
    compare(command, pair, { commit, ratio: hasGoal ? 0.5 : undefined });
  }

  const { KUBEADM } = process.env;
  if (!KUBEADM || isLarge) return;
  const { run, prepare } = kubeadmScript(KUBEADM, dir('kubeadm'), 'ECDSA-P256');
  const ofKubeadm = { name: 'kubeadm', command: ['sh', run], prepare };
  const onlyEcdsa = initSubject(
    programs[1] ?? '',
    dir('ecdsa'),
    false,
    '--set=spec.pki.serviceAccountAlgorithm=ECDSA-P256',
  );
  compare('init, only ECDSA', [ofKubeadm, onlyEcdsa], { commit: 'kubeadm', ratio: 0.5 });
}

/** @returns its entry file */
function unpackedPackage(checkout: string, folder: string): string {
  const pack = ['pack', '--silent', '--ignore-scripts', '--pack-destination', folder];
  execFileSync('npm', pack, { cwd: checkout, stdio: 'pipe' });
  execFileSync('sh', ['-c', 'tar -xzf ./*.tgz'], { cwd: folder });
  return join(folder, 'package/dist/bootstrap.cjs');
}

function initSubject(program: string, cwd: string, isLarge: boolean, ...options: readonly string[]): Subject {
  const prepare = () => {
    rmSync(cwd, { recursive: true, force: true });
    mkdirSync(cwd);
    for (const [path, text] of isLarge ? largeCluster(program) : []) {
      mkdirSync(dirname(join(cwd, path)), { recursive: true });
      writeFileSync(join(cwd, path), text);
    }
  };
  return { ...subject(program, cwd, 'init', ...(isLarge ? [] : README_OPTIONS), ...options), prepare };
}

/** The files of a cluster directory, by their paths. */
function largeCluster(program: string): ReadonlyMap<string, string> {
  const controlPlane = Array.from({ length: 5 }, (_, i) => ({ name: `cp${i}`, addresses: [`10.0.0.${11 + i}`] }));
  const workers = Array.from({ length: 300 }, (_, i) => ({
    name: `w${i}`,
    role: 'worker',
    group: i % 2 ? 'large' : 'general',
    addresses: [`10.0.${1 + Math.floor(i / 200)}.${10 + (i % 200)}`],
    labels: { rack: `r${i % 12}` },
  }));
  const spec = {
    profiles: ['ha', 'hardened', 'company'],
    kubernetesVersion: 'v1.36.4',
    controlPlaneEndpoint: 'api.example.com',
    networking: { plugin: 'flannel', podSubnet: '10.128.0.0/14' },
    nodes: [...controlPlane, ...workers],
  };

  const dropIn = '/etc/systemd/system/kubelet.service.d/30-memory.conf';
  const files = { append: [{ path: dropIn, source: 'files/memory.conf.hbs', mode: '0600' }] };
  const large = { files, kubelet: { config: { maxPods: 60 } }, values: { memory: '2GiB' } };
  const profile = { values: { memory: '500MiB' }, nodeGroups: { general: { files }, large } };

  const document = (kind: string, spec: object) =>
    JSON.stringify({ apiVersion: 'bootstrap/v1beta1', kind, spec }, null, 1);
  const copyOf = (name: string) => {
    const env = { ...process.env, BOOTSTRAP_CACHE_DIR: 'off' };
    const text = execFileSync(process.execPath, [program, 'templates', 'show', name], { env, stdio: 'pipe' });
    return [`templates/${name}`, String(text)] as const;
  };
  return new Map([
    ['cluster.yaml', document('Cluster', spec)],
    ['profiles/company.yaml', document('Profile', profile)],
    ['profiles/company/templates/files/memory.conf.hbs', '[Service]\nEnvironment=GOMEMLIMIT={{word values.memory}}\n'],
    copyOf('manifests/kube-scheduler.yaml.hbs'),
    copyOf('kubelet/config.yaml.hbs'),
  ]);
}
