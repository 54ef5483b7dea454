import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import { bootstrap, clusterDir, emptyDir, HA_OPTIONS, snapshot } from '../support/cli.ts';

const ALL = ['podSecurity', 'encryption', 'backup', 'networkPolicy', 'blockMetadata', 'firewallSources', 'extension'];
const except = (...names: readonly string[]) => ALL.filter((name) => !names.includes(name));

function run(dir: string, ...args: readonly string[]): string {
  const { status, stdout, stderr } = bootstrap(dir, ...args);
  expect(status, stderr).toBe(0);
  return stdout;
}

const onNode = (dir: string, path: string, node = 'cp1') => {
  const file = join(dir, 'nodes', node, 'etc', path);
  return existsSync(file) ? readFileSync(file, 'utf8') : '';
};
const manifest = (dir: string, name: string, node?: string) => onNode(dir, `kubernetes/manifests/${name}.yaml`, node);

/** What the files of cp1 show, and for the other protections, the merged settings. */
function protectionsOf(dir: string): readonly string[] {
  const { networking } = JSON.parse(run(dir, 'config', 'show', '-o', 'json')).spec;
  const admission = /admission-control-config-file=\/etc\/(\S+)/.exec(manifest(dir, 'kube-apiserver'))?.[1];
  const found: Record<string, unknown> = {
    podSecurity: admission && onNode(dir, admission).includes('enforce: baseline'),
    encryption: /^ *- secrets$/m.test(onNode(dir, 'kubernetes/pki/encryption/config.yaml')),
    backup: onNode(dir, 'systemd/system/bootstrap-backup.timer'),
    networkPolicy: run(dir, 'images', 'list').includes('kube-router'),
    blockMetadata: networking.blockMetadata,
    firewallSources: networking.firewallSources,
    extension: onNode(dir, 'systemd/system/bootstrap-extend.timer'),
  };
  return ALL.filter((name) => found[name]);
}

const fileWith = (lines = '', version = 'v1beta1') => `apiVersion: bootstrap/${version}
kind: Cluster
spec:
  kubernetesVersion: v1.36.7
  nodes: [{name: cp1, addresses: [10.0.0.11]}]
${lines.replace(/^(?=.)/gm, '  ')}
`;
const FLANNEL = 'networking: {plugin: flannel}';

function created(text: string, profile?: object): string {
  const dir = clusterDir(text);
  if (profile) {
    mkdirSync(join(dir, 'profiles'));
    const document = { apiVersion: 'bootstrap/v1alpha1', kind: 'Profile', extends: ['single'], spec: profile };
    writeFileSync(join(dir, 'profiles/team.yaml'), JSON.stringify(document));
  }
  run(dir, 'init');
  return dir;
}

const KUBEADM = `apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
kubernetesVersion: v1.36.6
networking: {podSubnet: 10.244.0.0/16}
apiServer: {extraArgs: [{name: enable-admission-plugins, value: AlwaysPullImages}]}
`;

describe('a new cluster has all protections', () => {
  test('from options, and `explain` names their profile', () => {
    const dir = emptyDir();
    expect(run(dir, 'init', ...HA_OPTIONS)).toContain('encrypts Secrets');
    expect(protectionsOf(dir)).toEqual(ALL);
    expect(run(dir, 'explain', 'spec.encryption.provider')).toContain('profile protections, profiles/protections.yaml');
    expect(run(dir, 'explain', 'cp1', 'kube-apiserver', '--admission-control-config-file')).toContain('protections');
  });

  test.each([
    ['without a profile', FLANNEL],
    ['with `hardened`', `${FLANNEL}\nprofiles: [single, hardened]`],
    ['with keys that have no value', `${FLANNEL}\nencryption:\netcd:\n  # backup: null\npki:\npodSecurity:`],
  ])('from a written file %s', (_, lines) => {
    expect(protectionsOf(created(fileWith(lines)))).toEqual(ALL);
  });

  test("from a team's profile of the old version", () => {
    expect(protectionsOf(created(fileWith('profiles: [team]'), { networking: { plugin: 'flannel' } }))).toEqual(ALL);
  });

  test('from a kubeadm configuration, whose conversion can be repeated', () => {
    const dir = emptyDir();
    writeFileSync(join(dir, 'kubeadm.yaml'), KUBEADM);
    const init = ['init', '--from-kubeadm', 'kubeadm.yaml', '--node', 'cp1=10.0.0.11'];
    run(dir, ...init);
    expect(protectionsOf(dir)).toEqual(except('networkPolicy'));
    expect(manifest(dir, 'kube-apiserver')).toContain('--enable-admission-plugins=NodeRestriction,AlwaysPullImages');

    run(dir, 'user-data');
    run(dir, ...init);
  });

  test('even if a file of the user has the name of the profile', () => {
    const dir = clusterDir(fileWith(`${FLANNEL}\nprofiles: [single]`));
    mkdirSync(join(dir, 'profiles'));
    writeFileSync(
      join(dir, 'profiles/protections.yaml'),
      'apiVersion: bootstrap/v1beta1\nkind: Profile\nspec: {encryption: null}\n',
    );
    run(dir, 'init');
    expect(protectionsOf(dir)).toEqual(ALL);
  });

  test('again after its cluster file is deleted, if no machine has its files', () => {
    const dir = emptyDir();
    run(dir, 'init', ...HA_OPTIONS);
    rmSync(join(dir, 'cluster.yaml'));
    run(dir, 'init', ...HA_OPTIONS);
    expect(protectionsOf(dir)).toEqual(ALL);
  });
});

test.each([
  ['spec.podSecurity=privileged', 'podSecurity'],
  ['spec.apiServer.extraArgs.admission-control-config-file=null', 'podSecurity'],
  ['spec.encryption=null', 'encryption'],
  ['spec.etcd.backup=null', 'backup'],
  ['spec.etcd.external={endpoints: ["https://10.1.0.1:2379"], caFile: /etc/etcd/ca.pem}', 'backup'],
  ['spec.networking.networkPolicy=false', 'networkPolicy'],
  ['spec.networking.plugin=none', 'networkPolicy'],
  ['spec.networking.blockMetadata=false', 'blockMetadata'],
  ['spec.networking.firewallSources=null', 'firewallSources'],
  ['spec.pki.extendOnNodes=false', 'extension'],
  ['spec.etcd.backup.keep=3', ''],
  ['spec.encryption.provider=aescbc', ''],
])('%s turns off only %j, also in the output of `config show`', (setting, name) => {
  const dir = emptyDir();
  run(dir, 'init', '--node', 'cp1=10.0.0.11', '--set', setting);
  expect(protectionsOf(dir)).toEqual(except(name));

  writeFileSync(join(dir, 'cluster.yaml'), run(dir, 'config', 'show'));
  run(dir, 'render');
  expect(protectionsOf(dir)).toEqual(except(name));
});

test('a profile can turn protections off', () => {
  const dir = created(fileWith(`${FLANNEL}\nprofiles: [team]`), { pki: { extendOnNodes: false }, encryption: null });
  expect(protectionsOf(dir)).toEqual(except('encryption', 'extension'));
});

test('a protection that conflicts with a setting is an error, whose advice works', () => {
  const init = ['init', '--node', 'cp1=10.0.0.11', '--pod-network-cidr', '10.244.0.0/16,fd00:10::/56'];
  const dir = emptyDir();
  const { status, stderr } = bootstrap(dir, ...init);
  expect(status).toBe(65);
  expect(stderr).toMatch(/spec.networking.networkPolicy needs.*set that field to false/s);
  run(dir, ...init, '--set', 'spec.networking.networkPolicy=false');
});

test('the keys of a running cluster turn nothing on, and a CA without its key no extension', () => {
  const source = emptyDir();
  run(source, 'init', ...HA_OPTIONS, '--set', 'spec.encryption=null');
  const pki = join(source, 'pki');
  const recovered = emptyDir();
  run(recovered, 'init', ...HA_OPTIONS, '--pki', pki);
  expect(protectionsOf(recovered)).toEqual([]);

  for (const name of ['sa.key', 'sa.pub', 'front-proxy-ca.key']) rmSync(join(pki, name));
  const dir = emptyDir();
  bootstrap(dir, 'init', ...HA_OPTIONS, '--pki', pki);
  const { spec } = parse(readFileSync(join(dir, 'cluster.yaml'), 'utf8'));
  expect(spec.pki).toEqual({ extendOnNodes: false });
  expect(spec).not.toHaveProperty('encryption');
});

test('`certs export --remove-key` says what to change first, and then works', () => {
  const dir = created(fileWith());
  const remove = () => bootstrap(dir, 'certs', 'export', 'etcd', '--out', emptyDir(), '--remove-key', '--yes');
  expect(remove().stderr.replaceAll(/\s+/g, ' ')).toMatch(/extendOnNodes.*first set the field to false/);

  writeFileSync(join(dir, 'cluster.yaml'), fileWith('pki: {extendOnNodes: false}'));
  run(dir, 'render');
  expect(remove()).toMatchObject({ status: 0 });
});

describe('the old version', () => {
  test.each([['init'], ['init', '--dry-run'], ['certs', 'csr']])('cannot create a cluster with %s %s', (...args) => {
    const dir = clusterDir(fileWith('', 'v1alpha1'));
    const before = snapshot(dir);
    const { status, stderr } = bootstrap(dir, ...args);
    expect(status).toBe(65);
    expect(stderr).toMatch(/cluster.yaml:1:13: apiVersion: .*`apiVersion: bootstrap\/v1beta1`/);
    expect(snapshot(dir)).toEqual(before);
  });

  test('keeps its meaning in an existing cluster, also with the profile `single`', () => {
    const dir = created(fileWith('encryption: null'));
    writeFileSync(join(dir, 'cluster.yaml'), fileWith(`${FLANNEL}\nprofiles: [single]`, 'v1alpha1'));
    run(dir, 'init');
    expect(protectionsOf(dir)).toEqual([]);
  });

  test('does not silently ignore the profile `protections`', () => {
    const { status, stderr } = bootstrap(
      clusterDir(fileWith('profiles: [protections]', 'v1alpha1')),
      'config',
      'validate',
    );
    expect([status, stderr]).toEqual([65, expect.stringContaining('needs `apiVersion: bootstrap/v1beta1`')]);
  });
});

test('the new version needs a Kubernetes version', () => {
  const { status, stderr } = bootstrap(clusterDir(fileWith().replace(/ +kubernetesVersion.*\n/, '')), 'init');
  expect([status, stderr]).toEqual([65, expect.stringContaining('"kubernetesVersion" is missing')]);
});

describe('PodSecurity', () => {
  test('gives way to your own admission configuration', () => {
    const content = 'apiVersion: apiserver.config.k8s.io/v1\nkind: AdmissionConfiguration\nplugins: []\n';
    const path = '/etc/kubernetes/own/admission.yaml';
    const volume = { name: 'own', hostPath: '/etc/kubernetes/own', mountPath: '/etc/kubernetes/own' };
    const apiServer = { extraArgs: { 'admission-control-config-file': path }, extraVolumes: [volume] };
    const dir = created(
      fileWith(`apiServer: ${JSON.stringify(apiServer)}\nfiles: ${JSON.stringify([{ path, content }])}`),
    );
    expect(manifest(dir, 'kube-apiserver').match(/--admission-control-config-file=.*/g)).toEqual([
      `--admission-control-config-file=${path}`,
    ]);
    expect(onNode(dir, 'kubernetes/policy/pod-security.yaml')).toBe('');
  });

  test('is not silently kept on by `hardened`', () => {
    const dir = clusterDir(fileWith('profiles: [hardened]\npodSecurity: privileged'));
    expect(bootstrap(dir, 'config', 'validate').stderr).toMatch(/spec.podSecurity: has no effect.*hardened/s);
  });

  test('changes no API server for new nodes', () => {
    const dir = emptyDir();
    run(dir, 'init', ...HA_OPTIONS);
    const before = manifest(dir, 'kube-apiserver');
    run(dir, 'nodes', 'add', 'cp4=10.0.0.14', 'cp5=10.0.0.15', '--role', 'control-plane', '--no-apply');
    run(dir, 'render');
    expect(manifest(dir, 'kube-apiserver', 'cp5')).not.toBe('');
    expect(manifest(dir, 'kube-apiserver')).toBe(before);
  });
});

describe('what you add to a list of protections is added', () => {
  const encrypted = (dir: string) =>
    parse(onNode(dir, 'kubernetes/pki/encryption/config.yaml')).resources.flatMap(
      ({ resources }: { resources: string[] }) => resources,
    );

  test.each([
    ['[configmaps]', ['configmaps', 'events', 'secrets']],
    ['[secrets]', ['events', 'secrets']],
    ['{replace: [configmaps]}', ['configmaps']],
  ])('the encrypted resources %s, after those of a profile', (list, expected) => {
    const text = fileWith(`profiles: [team]\nencryption: {resources: ${list}}`);
    const dir = created(text, { encryption: { resources: ['events'] } });
    expect(encrypted(dir).sort()).toEqual(expected);
    expect(bootstrap(dir, 'config', 'validate').stderr).toBe('');
  });

  test.each([
    ['controllerManager', 'controllers', '"*,-ttl"', '*,-ttl,bootstrapsigner,tokencleaner'],
    [
      'controllerManager',
      'controllers',
      '"*,-token-cleaner-controller"',
      '*,-token-cleaner-controller,bootstrapsigner',
    ],
    ['controllerManager', 'controllers', '{replace: ["*,-ttl"]}', '*,-ttl'],
    ['apiServer', 'requestheader-allowed-names', 'gateway', 'gateway,front-proxy-client'],
    ['apiServer', 'authorization-mode', '"RBAC,Node"', 'RBAC,Node'],
  ])('%s: %s: %s, for the cluster and for one node', (block, flag, value, expected) => {
    const setting = `${block}: {extraArgs: {${flag}: ${value}}}`;
    for (const text of [fileWith(setting), fileWith().replace('[10.0.0.11]', `[10.0.0.11], ${setting}`)]) {
      const pod = manifest(created(text), block === 'apiServer' ? 'kube-apiserver' : 'kube-controller-manager');
      const { command } = parse(pod).spec.containers[0];
      expect(command.filter((word: string) => word.startsWith(`--${flag}=`))).toEqual([`--${flag}=${expected}`]);
    }
  });
});
