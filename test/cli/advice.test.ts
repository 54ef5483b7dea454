import { execFileSync, spawnSync } from 'node:child_process';
import {
  chmodSync,
  cpSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test, vi } from 'vitest';
import { DEFAULT_VERSION, newestVersion, releaseOf } from '../../src/kubernetes/versions/version.ts';
import { EXIT_STATUS } from '../../src/util/errors.ts';
import { BOOTSTRAP, bootstrapHere, emptyDir, HA_OPTIONS, type Ran } from '../support/cli.ts';
import { withoutRootsRights } from '../support/rights.ts';

// @module-tag slow: 20 s

/**
 * What goes wrong for users, what the program says of it, and the way out that it names: that is taken from its own words,
 * carried out, and must lead out.
 */
interface Situation {
  /** How one gets there, in a copy of a cluster directory of cp1, cp2 and cp3. */
  readonly given?: (dir: string) => unknown;
  /** What is typed then. */
  readonly typed: string;
  readonly says: RegExp;
  /** A line for a shell that must stand there, in backticks or on lines of its own; several in their order. */
  readonly advises?: RegExp | readonly RegExp[];
  /** What the user also does manually, as the advice says. */
  readonly byHand?: (dir: string, printed: string) => unknown;
  /** What must be so in the end; by default the first command works now, and says nothing of the matter any more. */
  readonly after?: (dir: string, last: Ran) => unknown;
}

const CLUSTER = 'cluster.yaml';
const NEXT_MINOR = newestVersion((releaseOf(DEFAULT_VERSION)?.minor ?? 0) + 1);

/** The words of a line for a shell, as a shell takes them. */
const wordsOf = (line: string): readonly string[] =>
  (line.match(/(?:'[^']*'|[^\s'])+/g) ?? []).map((word) => word.replaceAll("'", ''));

/** `bootstrap …` is this program; anything else the shell's own. */
async function carryOut(dir: string, line: string): Promise<Ran> {
  let ran: Ran = { status: 0, stdout: '', stderr: '' };
  for (const part of line.replaceAll(/\\\n\s*/g, '').split(' && ')) {
    const [program, ...args] = wordsOf(part.replace(/^sudo /, ''));
    // no machine is there that it could go on with
    const alone = args[0] === 'pods' ? ['--no-apply'] : [];
    if (program === 'bootstrap') ran = await bootstrapHere(dir, ...args, ...alone);
    else execFileSync('sh', ['-c', part.replace(/^sudo /, '')], { cwd: dir });
  }
  return ran;
}

/** The lines for a shell that a text holds. */
const linesIn = (text: string): readonly string[] => [
  ...[...text.matchAll(/`([^`]+)`/g)].map(([, line = '']) => line),
  ...[...text.matchAll(/^ +(bootstrap (?:.*\\\n)*.*)$/gm)].map(([, line = '']) => line),
];

function edit(path: string, change: (text: string) => string): void {
  const [before, after] = [readFileSync(path, 'utf8'), change(readFileSync(path, 'utf8'))];
  expect(after).not.toBe(before);
  writeFileSync(path, after);
}

const editCluster = (change: (text: string) => string) => (dir: string) => edit(join(dir, CLUSTER), change);
const addToSpec = (lines: string) => editCluster((text) => `${text.trimEnd()}\n${lines}\n`);

const isValid = async (dir: string): Promise<void> => {
  const ran = await bootstrapHere(dir, 'config', 'validate');
  expect([ran.status, ran.stderr]).toEqual([0, '']);
};

const KUBEADM = `apiVersion: kubeadm.k8s.io/v1beta4
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 10.0.0.11}
nodeRegistration: {name: cp1}
---
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.36.2
`;

const POD = `apiVersion: v1
kind: Pod
metadata: {name: web}
spec:
  containers:
    - {name: web, image: "nginx:1.29"}
`;

const POLICY = 'apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: Metadata}]\n';

const DAY = 864e5;

const SITUATIONS: Readonly<Record<string, Situation>> = {
  'no cluster file exists': {
    given: (dir) => execFileSync('sh', ['-c', 'rm -r ./* .gitignore'], { cwd: dir }),
    typed: 'bootstrap init',
    says: /the cluster file does not exist yet/,
    advises: /^bootstrap init --profile ha/,
    after: isValid,
  },
  'the cluster file exists, but `init` has not been run': {
    given: (dir) => execFileSync('sh', ['-c', 'rm -r pki nodes *.conf .gitignore'], { cwd: dir }),
    typed: 'bootstrap render',
    says: /pki does not contain a PKI yet/,
    advises: /^bootstrap init$/,
  },
  '`init` has not been run, and the command runs in another directory': {
    given: (dir) => {
      mkdirSync(join(dir, 'prod'));
      renameSync(join(dir, CLUSTER), join(dir, 'prod', CLUSTER));
    },
    typed: 'bootstrap render --dir prod',
    says: /prod\/pki does not contain a PKI yet/,
    advises: /^bootstrap init --dir prod$/,
  },
  'the cluster file is called cluster.yml': {
    given: (dir) => renameSync(join(dir, CLUSTER), join(dir, 'cluster.yml')),
    typed: 'bootstrap render',
    says: /cluster\.yaml: cannot be read.*--file/s,
    after: async (dir) => expect((await bootstrapHere(dir, 'render', '--file', 'cluster.yml')).status).toBe(0),
  },
  'the cluster file is a kubeadm configuration': {
    given: (dir) => {
      execFileSync('sh', ['-c', 'rm -r ./* .gitignore'], { cwd: dir });
      writeFileSync(join(dir, CLUSTER), KUBEADM);
    },
    typed: 'bootstrap render',
    says: /cluster\.yaml:1:1: is an InitConfiguration .*`bootstrap init --from-kubeadm FILE`/,
    byHand: async (dir) => {
      renameSync(join(dir, CLUSTER), join(dir, 'kubeadm.yaml'));
      await bootstrapHere(dir, 'init', '--from-kubeadm', 'kubeadm.yaml');
    },
  },
  'a Pod is given as the cluster file': {
    given: (dir) => writeFileSync(join(dir, 'web.yaml'), POD),
    typed: 'bootstrap render --file web.yaml',
    says: /web\.yaml:1:1: is a Pod of v1/,
    after: (_, { status }) => expect(status).toBe(65),
  },
  'a space is missing after a colon': {
    given: editCluster((text) => text.replace('kubernetesVersion: ', 'kubernetesVersion:')),
    typed: 'bootstrap config validate',
    says: /cluster\.yaml:8:3: a space is missing after the colon; write `kubernetesVersion: v/,
    byHand: (dir, printed) => {
      const [line = ''] = linesIn(printed);
      edit(join(dir, CLUSTER), (text) => text.replace(/kubernetesVersion:v.*/, line));
    },
  },
  'a missing space after a colon results in valid YAML': {
    given: editCluster((text) => text.replace('spec:', 'metadata:\n  name:prod\nspec:')),
    typed: 'bootstrap config validate',
    says: /metadata: a space is missing after the colon; write `name: prod`/,
    byHand: editCluster((text) => text.replace('name:prod', 'name: prod')),
  },
  'an unresolved merge conflict': {
    given: editCluster((text) =>
      text.replace(/( *kubernetesVersion: )(.*\n)/, '<<<<<<< HEAD\n$1$2=======\n$1v1.36.2\n>>>>>>> other\n'),
    ),
    typed: 'bootstrap config validate',
    says: /cluster\.yaml:8:1: unresolved merge conflict; keep one side/,
    byHand: editCluster((text) => text.replace(/<<<<<<<.*\n(.*\n)=======\n[^>]*>>>>>>>.*\n/, '$1')),
  },
  'a duplicate key': {
    given: editCluster((text) => text.replace(/( *kubernetesVersion: .*\n)/, '$1$1')),
    typed: 'bootstrap config validate',
    says: /cluster\.yaml:9:3: duplicate key "kubernetesVersion"; remove one of them/,
    byHand: editCluster((text) => text.replace(/ *kubernetesVersion: .*\n/, '')),
  },
  'a node is given without its option': {
    typed: 'bootstrap render cp1',
    says: /^error: too many arguments for 'render': select a node with --node NAME$/m,
    after: async (dir) => expect((await bootstrapHere(dir, 'render', '--node', 'cp1')).status).toBe(0),
  },
  'all nodes are to be removed': {
    typed: 'bootstrap nodes remove cp1 cp2 cp3 --no-apply',
    says: /^error: the cluster file would contain no nodes/m,
    after: isValid,
  },
  'a different version is requested': {
    typed: 'bootstrap upgrade',
    says: new RegExp(`${NEXT_MINOR} {2}bootstrap upgrade --to ${NEXT_MINOR}\n`),
    after: async (dir) => {
      expect((await bootstrapHere(dir, 'upgrade', '--to', NEXT_MINOR, '--no-apply')).status).toBe(0);
      expect(readFileSync(join(dir, CLUSTER), 'utf8')).toContain(`upgrade: {from: ${DEFAULT_VERSION}, since: `);
      expect((await bootstrapHere(dir, 'upgrade', '--undo', '--no-apply')).status).toBe(0);
      expect((await bootstrapHere(dir, 'render')).status).toBe(0);
    },
  },
  'a command is mistyped': {
    typed: 'bootstrap redner',
    says: /unknown command "redner"\n {2}did you mean "render"\?/,
    after: async (dir) => expect((await bootstrapHere(dir, 'render')).status).toBe(0),
  },
  'nodes is a file': {
    given: (dir) => {
      rmSync(join(dir, 'nodes'), { recursive: true });
      writeFileSync(join(dir, 'nodes'), '');
    },
    typed: 'bootstrap render',
    says: /nodes: cannot be \S+: .*directory/,
    byHand: (dir) => rmSync(join(dir, 'nodes')),
  },
  'keys that other users can read': {
    given: (dir) => execFileSync('chmod', ['-R', 'go+r', 'pki'], { cwd: dir }),
    typed: 'bootstrap render',
    says: /^warning: \S+\/pki\/ca\.key and \d\d more keys and tokens: readable by other users \(mode 0644\); chmod -R go= \S+\n$/,
    byHand: (dir, printed) => carryOut(dir, /chmod .*/.exec(printed)?.[0] ?? ''),
  },
  'a single key that other users can read': {
    given: (dir) => chmodSync(join(dir, 'pki/sa.key'), 0o640),
    typed: 'bootstrap render',
    says: /^warning: \S+\/pki\/sa\.key: readable by other users \(mode 0640\); chmod 600 \S+\n$/,
    byHand: (dir, printed) => carryOut(dir, /chmod .*/.exec(printed)?.[0] ?? ''),
  },
  'pki/ was lost, but a copy exists': {
    given: (dir) => renameSync(join(dir, 'pki'), join(dir, 'DIR')),
    typed: 'bootstrap render',
    says: /are missing, but nodes was rendered with it/,
    advises: /^bootstrap init --pki DIR$/,
  },
  'an audit policy is requested': {
    given: addToSpec('  apiServer: {extraArgs: {audit-policy-file: /etc/kubernetes/audit-policy.yaml}}'),
    typed: 'bootstrap config validate',
    says: /move it to a separate directory, such as \/etc\/kubernetes\/audit-policy-file, and mount that/,
    byHand: async (dir) => {
      const path = '/etc/kubernetes/audit-policy-file/policy.yaml';
      edit(join(dir, CLUSTER), (text) => text.replace('/etc/kubernetes/audit-policy.yaml', path));
      const { stderr } = await bootstrapHere(dir, 'config', 'validate');
      const [, volume, file] =
        /add to spec\.apiServer\.extraVolumes: (\{.*?\}); and the file to spec\.files: (\{.*?\})$/m.exec(stderr) ?? [];
      edit(join(dir, CLUSTER), (text) => text.replace('{extraArgs', `{extraVolumes: [${volume}], extraArgs`));
      // the volume alone would make the apiserver crash
      expect((await bootstrapHere(dir, 'config', 'validate')).stderr).toContain(`add to spec.files: ${file}`);
      addToSpec(`  files: [${file}]`)(dir);
      writeFileSync(join(dir, 'policy.yaml'), POLICY);
    },
    after: async (dir) => {
      await isValid(dir);
      expect((await bootstrapHere(dir, 'render')).status).toBe(0);
      const node = join(dir, 'nodes/cp1/etc/kubernetes');
      expect(readFileSync(join(node, 'audit-policy-file/policy.yaml'), 'utf8')).toBe(POLICY);
      expect(readFileSync(join(node, 'manifests/kube-apiserver.yaml'), 'utf8')).not.toMatch(
        /path: \/etc\/kubernetes$/m,
      );
    },
  },
  'a profile is mistyped': {
    typed: 'bootstrap render --profile smal',
    says: /profile "smal" does not exist\n {2}did you mean "small"\?/,
    after: async (dir) => expect((await bootstrapHere(dir, 'render', '--profile', 'ha,small')).status).toBe(0),
  },
  'a flag is mistyped': {
    typed: 'bootstrap explain cp1 kube-apiserver --etcd-server',
    says: /has no flag --etcd-server\n {2}did you mean "etcd-servers"\?/,
    after: async (dir) =>
      expect((await bootstrapHere(dir, 'explain', 'cp1', 'kube-apiserver', '--etcd-servers')).status).toBe(0),
  },
  'a saved plan does not exist': {
    typed: 'bootstrap apply plan.json --yes',
    says: /plan\.json: file not found\n {2}create it with `bootstrap plan --out plan\.json`/,
    // that takes machines: test/scenarios/rollout/advice.test.ts
    after: () => {},
  },
  'an option contradicts the cluster file': {
    typed: 'bootstrap init --endpoint b.example.com',
    says: /cluster\.yaml already exists, and --endpoint b\.example\.com does not match it/,
    advises: /^bootstrap init$/,
    after: (_, { status, stderr }) => expect([status, stderr]).toEqual([0, '']),
  },
  'the directory in --dir contains no cluster file': {
    typed: 'bootstrap render --dir staging',
    says: /staging\/cluster\.yaml: cannot be read: no such file or directory/,
    advises: /^bootstrap init --dir staging$/,
    after: async (dir, { stderr }) => {
      const line = linesIn(stderr).find((each) => each.includes('--profile ha')) ?? '';
      expect((await carryOut(dir, line)).status, stderr).toBe(0);
      expect(readdirSync(join(dir, 'staging'))).toContain('admin.conf');
    },
  },
  'the certificates of a node were lost': {
    given: (dir) => rmSync(join(dir, 'pki/nodes/cp2'), { recursive: true }),
    typed: 'bootstrap certs check',
    says: /cp2 apiserver +is missing/,
    advises: /^bootstrap render$/,
    after: async (dir) => expect((await bootstrapHere(dir, 'certs', 'check')).status).toBe(0),
  },
  'a signing request is made for a certificate that is signed here': {
    typed: 'bootstrap certs csr apiserver --node cp1',
    says: /the CA key of nodes\/cp1\/apiserver is in the cluster directory, so it needs no signing request/,
    advises: /^bootstrap certs renew apiserver --node cp1$/,
    after: (_, { stdout }) => expect(stdout).toMatch(/^renewed 1 certificate with new keys/),
  },
  'one of two pods from a file is to be removed': {
    given: (dir) => {
      writeFileSync(join(dir, 'two.yaml'), `${POD}---\n${POD.replaceAll('web', 'db')}`);
      return carryOut(dir, 'bootstrap pods add two.yaml');
    },
    typed: 'bootstrap pods remove web',
    says: /default\/web is defined together with default\/db in two\.yaml/,
    advises: /^bootstrap pods remove two\.yaml$/,
    after: async (dir, { status }) => {
      expect(status).toBe(0);
      expect(readFileSync(join(dir, CLUSTER), 'utf8')).not.toContain('two.yaml');
    },
  },
  'a node is mistyped': {
    typed: 'bootstrap render --node pc1',
    says: /node "pc1" does not exist\n {2}did you mean "cp1"\?/,
    after: async (dir) => expect((await bootstrapHere(dir, 'render', '--node', 'cp1')).status).toBe(0),
  },
  'a certificate is mistyped': {
    typed: 'bootstrap certs renew apiservr',
    says: /unknown certificate "apiservr"\n {2}did you mean "apiserver"\?/,
    after: async (dir) => expect((await bootstrapHere(dir, 'certs', 'renew', 'apiserver')).status).toBe(0),
  },
  'a field is given by a part of its name': {
    given: editCluster((text) => text.replace('controlPlaneEndpoint:', 'endpoint:')),
    typed: 'bootstrap config validate',
    says: /spec\.endpoint: unknown field.*spec\.controlPlaneEndpoint is missing/s,
    byHand: editCluster((text) => text.replace(' endpoint:', ' controlPlaneEndpoint:')),
  },
  'a field is in the wrong place': {
    given: addToSpec('  dataDir: /srv/etcd'),
    typed: 'bootstrap config validate',
    says: /spec\.dataDir: unknown field; use spec\.etcd\.local\.dataDir$/m,
    byHand: editCluster((text) =>
      text.replace('  dataDir: /srv/etcd', '').replace('  etcd:\n', '$&    local: {dataDir: /srv/etcd}\n'),
    ),
  },
  'the version has no patch number': {
    given: editCluster((text) => text.replace(/kubernetesVersion: .*/, 'kubernetesVersion: 1.36')),
    typed: 'bootstrap config validate',
    says: /"1\.36" is not a full version: the patch number is missing; write v1\.36\.\d+, the newest known/,
    byHand: (dir, printed) => {
      const [, version = ''] = /write (v\S+),/.exec(printed) ?? [];
      edit(join(dir, CLUSTER), (text) => text.replace('1.36', version));
    },
  },
  'the key of a CA was lost, but nodes/ contains it': {
    given: (dir) => rmSync(join(dir, 'pki/ca.key')),
    typed: 'bootstrap render',
    says: /pki\/ca\.key is missing, but (nodes\/cp1\/\S+) is still there\n {2}copy it back/,
    byHand: (dir) => cpSync(join(dir, 'nodes/cp1/etc/kubernetes/pki/ca.key'), join(dir, 'pki/ca.key')),
  },
  'the service account key was lost, but a copy exists': {
    given: (dir) => renameSync(join(dir, 'pki/sa.key'), join(dir, 'copy')),
    typed: 'bootstrap render',
    says: /pki\/sa\.key is missing, but \S+ is still there\n {2}copy it back/,
    byHand: (dir) => renameSync(join(dir, 'copy'), join(dir, 'pki/sa.key')),
  },
  'a profile was used for only one run': {
    typed: 'bootstrap render --profile ha,small',
    says: /--profile applies to this run only; to keep it, add `profiles: \[ha, small\]` to spec/,
    byHand: (dir, printed) => {
      const line = linesIn(printed).at(-1) ?? '';
      edit(join(dir, CLUSTER), (text) => text.replace(/profiles: .*/, line));
    },
    after: async (dir) => {
      const ran = await bootstrapHere(dir, 'render');
      expect([ran.stdout, ran.stderr]).toEqual([expect.stringContaining('nothing to change'), '']);
    },
  },
  'a lock of a different machine remains': {
    given: (dir) =>
      writeFileSync(
        join(dir, '.bootstrap.lock'),
        JSON.stringify({ pid: 1, started: '1', host: 'gone', command: 'bootstrap apply', since: '2026-01-01' }),
      ),
    typed: 'bootstrap render',
    says: /another command is using this directory: .*on gone.*\n {2}.*its lock expires/,
    byHand: (dir) => rmSync(join(dir, '.bootstrap.lock')),
  },
};

describe('suggested commands', () => {
  const base = mkdtempSync(join(tmpdir(), 'bootstrap-advice-'));
  const made = join(base, 'made');
  beforeAll(async () => {
    mkdirSync(made);
    const ran = await bootstrapHere(made, 'init', '-q', ...HA_OPTIONS);
    expect([ran.status, ran.stderr]).toEqual([0, '']);
  });
  afterAll(() => rmSync(base, { recursive: true, force: true }));

  /** A cluster directory for one test, with a directory of its own around it. */
  const copy = (): string => {
    const dir = join(emptyDir(), 'cluster');
    cpSync(made, dir, { recursive: true, preserveTimestamps: true });
    return dir;
  };

  test.each(Object.entries(SITUATIONS))('the advice solves the problem: %s', async (_, situation) => {
    const { given, typed, says, advises = [], byHand, after } = situation;
    const dir = copy();
    await given?.(dir);
    const first = await carryOut(dir, typed);
    const printed = first.stderr || first.stdout;
    expect(printed).toMatch(says);
    expect(first.status, printed).not.toBe(70);
    let last = first;
    for (const wanted of [advises].flat()) {
      const line = linesIn(printed).find((each) => wanted.test(each));
      expect(line, printed).toBeDefined();
      last = await carryOut(dir, line ?? '');
    }
    await byHand?.(dir, printed);
    if (after) {
      await after(dir, last);
    } else {
      const again = await carryOut(dir, typed);
      expect([again.status, again.stderr]).toEqual([0, '']);
    }
  });

  test.runIf(process.geteuid?.() === 0)('chown restores access after root has rendered the files', async () => {
    const dir = copy();
    const { status, stderr } = await withoutRootsRights(join(dir, '..'), async () => {
      const user = process.geteuid?.() ?? 0;
      process.seteuid?.(0);
      execFileSync('chown', ['-R', '0', join(dir, 'nodes')]);
      process.seteuid?.(user);
      return bootstrapHere(dir, 'render');
    });
    expect([status, stderr]).toEqual([
      1,
      expect.stringMatching(/: cannot be \S+: permission denied\n {2}check its owner/),
    ]);
    execFileSync('chown', ['-R', '65534', dir]);
    process.seteuid?.(65534);
    try {
      expect((await bootstrapHere(dir, 'render')).stdout).toContain('nothing to change');
    } finally {
      process.seteuid?.(0);
    }
  });

  test('if a CA expires soon, render and certs check report it at the same time', async () => {
    const dir = copy();
    const at = async (days: number, ...args: readonly string[]) => {
      vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + days * DAY });
      try {
        return await bootstrapHere(dir, ...args);
      } finally {
        vi.useRealTimers();
      }
    };
    const [early, late] = [3650 - 297, 3650 - 20];
    expect((await at(early, 'render')).stderr).not.toContain('the CA expires');
    const well = await at(early, 'certs', 'check');
    expect([well.status, well.stdout]).toEqual([0, expect.stringContaining('none expires within 30d')]);
    const { stderr } = await at(late, 'render');
    const check = await at(late, 'certs', 'check');
    expect(check.status).toBe(2);
    for (const ca of ['kubernetes', 'etcd', 'front-proxy']) {
      const command = `\`bootstrap certs rotate-ca ${ca} --apply\``;
      expect(stderr).toContain(command);
      expect(check.stdout.replaceAll(/\s+/g, ' ')).toContain(command);
    }
  });

  test('with an older Node.js than the package requires, a command names both versions, and writes nothing', () => {
    const folder = emptyDir();
    const required = Number(
      JSON.parse(readFileSync(join(BOOTSTRAP, '../../package.json'), 'utf8')).engines.node.slice(2),
    );
    const initWith = (version: string) => {
      const pretend = `data:text/javascript,Object.defineProperty(process.versions, 'node', { value: '${version}' })`;
      const args = ['--import', pretend, BOOTSTRAP, 'init', '--node', 'cp1=192.0.2.11'];
      return spawnSync(process.execPath, args, { cwd: folder, encoding: 'utf8' });
    };

    const { status, stderr } = initWith(`${required - 1}.9.0`);
    expect(stderr).toContain(`needs Node.js ${required} or later, but ${process.execPath} is ${required - 1}.9.0`);
    expect(status).toBe(EXIT_STATUS.failed);
    expect(readdirSync(folder)).toEqual([]);

    expect(initWith(`${required}.0.0`).status).toBe(0);
    expect(readdirSync(folder)).toContain('cluster.yaml');
  });

  test('a program that was copied without its files tells the user to copy the whole package', () => {
    const folder = emptyDir();
    const run = () => {
      try {
        return execFileSync(process.execPath, [join(folder, 'dist/bootstrap.cjs'), 'profiles', 'list'], {
          encoding: 'utf8',
          stdio: 'pipe',
        });
      } catch (error) {
        return String((error as { readonly stderr: string }).stderr);
      }
    };
    const whole = join(BOOTSTRAP, '../..');
    mkdirSync(join(folder, 'dist'));
    cpSync(BOOTSTRAP, join(folder, 'dist/bootstrap.cjs'));
    expect(run()).toMatch(
      /^error: this copy of bootstrap is incomplete: \S+main\.cjs is missing\n {2}copy the whole package folder/,
    );
    cpSync(join(whole, 'dist'), join(folder, 'dist'), { recursive: true });
    expect(run()).toMatch(/^error: this copy of bootstrap is incomplete: .*\n {2}copy the whole package folder/);
    for (const part of ['package.json', 'profiles', 'templates'])
      cpSync(join(whole, part), join(folder, part), { recursive: true });
    expect(run()).toMatch(/^NAME/);
  });
});
