import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { newestVersion } from '../../src/kubernetes/versions/version.ts';
import { clusterOf, diagnosticsOf, file, THREE } from '../support/spec.ts';

const ONE = 'nodes: [{name: cp1, addresses: [10.0.0.11]}]';

describe('diagnostics of a cluster file', () => {
  test('every diagnostic is reported in one run, each with line, column and path', () => {
    const diagnostics = diagnosticsOf(
      file(`
kubernetesVersion: v1.36
controlPlaneEndpoint: api.example.com
netwroking: {}
nodes:
  - name: cp1
    addresses: [10.0.0.11]
  - name: CP2
    addresses: [10.0.0.999]
  - name: cp3
    adresses: [10.0.0.13]
apiServer:
  bindPort: 70000
  certSANs: [a..b]`),
    );
    expect(diagnostics).toEqual([
      expect.stringMatching(/^cluster\.yaml:4:22: spec\.kubernetesVersion: .*1\.36/),
      'cluster.yaml:6:3: spec.netwroking: unknown field; did you mean "networking"?',
      'cluster.yaml:10:13: spec.nodes[1].name: "CP2" is not a node name (lowercase letters, digits, "-" and "."); write "cp2"',
      'cluster.yaml:11:19: spec.nodes[1].addresses[0]: "10.0.0.999" is not an IP address',
      'cluster.yaml:12:7: spec.nodes[2]: "addresses" is missing',
      'cluster.yaml:13:7: spec.nodes[2].adresses: unknown field; did you mean "addresses"?',
      'cluster.yaml:15:15: spec.apiServer.bindPort: 70000 is not <= 65535',
      'cluster.yaml:16:16: spec.apiServer.certSANs[0]: "a..b" is neither an IP address nor a DNS name',
    ]);
  });

  test.each([
    [
      'a duplicate node name',
      `${THREE}\n  - {name: cp1, addresses: [10.0.0.14]}\n  - {name: cp5, addresses: [10.0.0.15]}`,
      'cluster.yaml:9:14: spec.nodes[3].name: "cp1" is already the node name of spec.nodes[0]',
    ],
    [
      'a duplicate address',
      `${THREE.replace('10.0.0.13', '10.0.0.11')}`,
      'spec.nodes[2].addresses[0]: "10.0.0.11" is already the address of spec.nodes[0].addresses[0]',
    ],
    [
      'a duplicate IPv6 address in a different spelling',
      THREE.replace('10.0.0.11', '10.0.0.11, fd00::1').replace('10.0.0.12', '10.0.0.12, "fd00:0::1"'),
      '"fd00:0::1" is already the address of spec.nodes[0].addresses[1]',
    ],
    [
      'overlapping subnets',
      `${ONE}\nnetworking: {serviceSubnet: 10.96.0.0/12, podSubnet: 10.96.0.0/16}`,
      'cluster.yaml:5:56: spec.networking.podSubnet: 10.96.0.0/16 overlaps the service subnet 10.96.0.0/12',
    ],
    [
      'a node inside the service subnet (a warning)',
      `${ONE}\nnetworking: {serviceSubnet: 10.0.0.0/16}`,
      'is in the service subnet 10.0.0.0/16',
    ],
    [
      'no endpoint for several nodes',
      THREE.replace(/^.*\n/, ''),
      'spec.controlPlaneEndpoint is missing: 3 nodes need one shared address',
    ],
    [
      'an even number of etcd members',
      THREE.replace(/\n.*cp3.*/, ''),
      '2 control-plane nodes are 2 etcd members, which tolerate no more failures than 1',
    ],
    [
      'a service subnet that is too small',
      `${ONE}\nnetworking: {serviceSubnet: 10.96.0.0/29}`,
      '10.96.0.0/29 has 8 addresses; services need at least 16; use /28 or larger',
    ],
    [
      'certificates that outlive their CA',
      `${ONE}\npki: {caValidity: 8760h, certValidity: 9000h}`,
      'certificates would be valid for 9000h, longer than the CA that signs them (8760h)',
    ],
    ['a version that does not exist', `${ONE}\nkubernetesVersion: v1.99.0`, '1.33'],
    [
      'a first family of services that no pod has',
      `${ONE}\nnetworking: {serviceSubnet: "10.96.0.0/16,fd00::/112", podSubnet: "fd01::/56"}`,
      'cluster.yaml:5:69: spec.networking.podSubnet: has no IPv4 network',
    ],
    [
      'a second family of services that no pod has (a warning, as kubeadm accepts it)',
      `${ONE}\nnetworking: {serviceSubnet: "10.96.0.0/16,fd00::/112", podSubnet: 10.244.0.0/16}`,
      'warning: cluster.yaml:5:69: spec.networking.podSubnet: has no IPv6 network',
    ],
    [
      'an IPv6 service subnet for IPv4 nodes',
      `${ONE}\nnetworking: {serviceSubnet: "fd00::/112"}`,
      'but the first addresses of the nodes are IPv4',
    ],
    ['a loopback address', 'nodes: [{name: cp1, addresses: [127.0.0.1]}]', '"127.0.0.1" is a loopback address'],
    [
      'two addresses of one family',
      'nodes: [{name: cp1, addresses: [10.0.0.1, 10.0.0.2]}]',
      'is a second IPv4 address',
    ],
    [
      'an unknown profile',
      `profiles: [haa]\n${ONE}`,
      'cluster.yaml:4:14: spec.profiles[0]: profile "haa" does not exist; did you mean "ha"?',
    ],
    [
      'a profile that requires more nodes',
      `profiles: [ha]\ncontrolPlaneEndpoint: api.example.com\n${ONE}`,
      'has 1 node, not at least 3, as profile "ha" requires',
    ],
    [
      'local and external etcd at once',
      `${ONE}\netcd: {local: {dataDir: /data}, external: {endpoints: ["http://10.1.0.1:2379"]}}`,
      'conflicts with spec.etcd.external',
    ],
    [
      'an invalid resource to encrypt',
      `${ONE}\nencryption: {provider: secretbox, resources: [secrets, configmap]}`,
      '"configmap" is not a resource such as secrets',
    ],
    ['a field at the wrong place', `${ONE}\npodSubnet: 10.244.0.0/16`, 'unknown field; use spec.networking.podSubnet'],
    ['extraArgs as a list', `${ONE}\napiServer: {extraArgs: [{name: v, value: "4"}]}`, 'must be a map, not a list'],
    [
      'a number instead of a string',
      `${ONE}\netcd: {local: {imageTag: 3.5}}`,
      'must be a text, not 3.5; write it in quotes: "3.5"',
    ],
    [
      'a file with content and source',
      `${ONE}\nfiles: [{path: /etc/a, content: x, source: y}]`,
      'has both "content" and "source"',
    ],
    [
      'a missing source file',
      `${ONE}\nfiles: [{path: /etc/a, source: no-such-file}]`,
      'no-such-file: cannot be read: no such file or directory',
    ],
    [
      'a patch for a node that does not exist',
      `${ONE}\npatches: [{target: etcd, patch: {}, nodes: [cp2]}]`,
      'node "cp2" does not exist; did you mean "cp1"?',
    ],
    ['a relative path', `${ONE}\nfiles: [{path: etc/a, content: x}]`, '"etc/a" is not an absolute path'],
  ])('%s is reported with its place', (_, spec, message) => {
    const diagnostics = diagnosticsOf(file(spec));
    expect(diagnostics.join('\n')).toContain(message);
    expect(diagnostics.filter((f) => !/^(warning: )?cluster\.yaml:\d+:\d+: /.test(f))).toEqual([]);
  });

  test('diagnostics in a --set option or a profile are reported there', () => {
    expect(diagnosticsOf(file(ONE), { sets: ['spec.networking.podSubnet=10.0.0.0'] })).toEqual([
      '--set spec.networking.podSubnet=10.0.0.0: spec.networking.podSubnet: "10.0.0.0" is not an IP network such as 10.96.0.0/12',
    ]);
    expect(diagnosticsOf(file(ONE), { profiles: ['hb'] }).join()).toContain(
      '--profile hb: profile "hb" does not exist',
    );
  });
});

describe('input that is not a cluster file', () => {
  const bomb = `a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n${Array.from({ length: 9 }, (_, i) => `a${i + 1}: &a${i + 1} [${Array(10).fill(`*a${i}`).join(', ')}]`).join('\n')}\n`;
  test.each([
    ['empty', '', 'cluster.yaml:1:1: must be a map with apiVersion, kind and spec'],
    ['only comments', '# nothing\n', 'cluster.yaml:1:1: must be a map with apiVersion, kind and spec'],
    ['a list', '- a\n', 'must be a map'],
    ['broken YAML', 'spec: {nodes: [\n', 'not valid YAML'],
    ['a tab as indentation', 'spec:\n\tnodes: []\n', 'cluster.yaml:2:1'],
    ['the same key twice', 'kind: Cluster\nkind: Cluster\n', 'cluster.yaml:2:1: duplicate key "kind"'],
    ['an anchor bomb', bomb, 'after resolving its aliases'],
    ['an alias of itself', 'a: &a [*a]\n', 'nested more than'],
    ['deep nesting', `spec: ${'['.repeat(20000)}`, 'cluster.yaml:'],
    ['two documents', `${file(ONE)}---\nkind: Cluster\n`, 'a second document starts here'],
    ['another kind', 'apiVersion: v1\nkind: Pod\nspec: {}\n', 'is a Pod of v1, not a cluster file'],
  ])('causes a clear error: %s', (_, text, message) => {
    const diagnostics = diagnosticsOf(text);
    expect(diagnostics.join('\n')).toContain(message);
    expect(diagnostics.join('\n')).not.toMatch(/ at .*\.ts:/);
  });
});

describe('a valid cluster file', () => {
  test('gets defaults with their rules', () => {
    const cluster = clusterOf(file(ONE));
    expect(cluster.networking).toEqual({
      serviceSubnets: ['10.96.0.0/12'],
      podSubnets: [],
      dnsDomain: 'cluster.local',
      plugin: 'none',
      networkPolicy: false,
    });
    expect(cluster.pki).toEqual({
      algorithm: 'ECDSA-P256',
      serviceAccountAlgorithm: 'RSA-2048',
      caValidityHours: 87600,
      certValidityHours: 8760,
      mustBeEncrypted: false,
    });
    expect(cluster.controlPlaneNodes[0]?.taints).toEqual([
      { key: 'node-role.kubernetes.io/control-plane', effect: 'NoSchedule' },
    ]);
  });

  test('keeps the spelling of numbers in flags', () => {
    const { controlPlaneNodes: nodes } = clusterOf(
      file(
        `${ONE}\napiServer: {extraArgs: {a: 1.10, b: 0x1F, c: 30, d: true, e: null, f: [1, two], g: 9007199254740993}}`,
      ),
    );
    expect(nodes[0]?.apiServer.extraArgs.map(({ name, values }) => [name, values])).toEqual([
      ['a', ['1.10']],
      ['b', ['0x1F']],
      ['c', ['30']],
      ['d', ['true']],
      ['e', null],
      ['f', ['1', 'two']],
      ['g', ['9007199254740993']],
    ]);
  });

  test('a node’s own block is merged into the cluster-wide one and keeps its line number', () => {
    const { controlPlaneNodes: nodes } = clusterOf(
      file(`
apiServer: {extraArgs: {v: 2, profiling: false}}
controlPlaneEndpoint: api.example.com
nodes:
  - name: cp1
    addresses: [10.0.0.11]
    apiServer: {extraArgs: {v: 4}}
  - {name: cp2, addresses: [10.0.0.12]}
  - {name: cp3, addresses: [10.0.0.13]}`),
    );
    const v = (i: number) => nodes[i]?.apiServer.extraArgs.find((arg) => arg.name === 'v');
    expect(v(0)).toEqual({
      name: 'v',
      values: ['4'],
      at: {
        path: 'spec.nodes[0].apiServer.extraArgs.v',
        origin: { kind: 'file', place: { file: 'cluster.yaml', line: 9, column: 34 } },
      },
    });
    expect(v(1)?.values).toEqual(['2']);
    expect(nodes[0]?.apiServer.extraArgs.map((arg) => arg.name)).toEqual(['v', 'profiling']);
  });

  test('a field without a value means the same as a missing field, and removes the value of a profile', () => {
    expect(clusterOf(file(`${ONE}\nnetworking:\ncontrollerManager: ~`)).networking.dnsDomain).toBe('cluster.local');
    const small = clusterOf(file(`profiles: [single, small]\n${ONE}\nscheduler: ~`));
    expect(small.controlPlaneNodes[0]?.scheduler.resources).toBeUndefined();
    expect(small.controlPlaneNodes[0]?.controllerManager.resources).toBeDefined();
  });

  test('--set accepts YAML, lists, quoted keys and text', () => {
    const { controlPlaneNodes: nodes, networking } = clusterOf(file(ONE), {
      sets: [
        'spec.nodes[0].labels["example.com/zone"]=a',
        'spec.networking={dnsDomain: corp.example}',
        'spec.apiServer.extraArgs.goaway-chance=0.0010',
      ],
    });
    expect(nodes[0]?.labels).toEqual({ 'example.com/zone': 'a' });
    expect(networking.dnsDomain).toBe('corp.example');
    expect(nodes[0]?.apiServer.extraArgs[0]?.values).toEqual(['0.0010']);
  });

  test('anchors and merge keys are supported', () => {
    const { controlPlaneNodes: nodes } = clusterOf(
      file(
        `x: &x\n${ONE}`.replace(
          'x: &x\n',
          'apiServer: &c {extraArgs: {v: 3}}\ncontrollerManager: *c\nscheduler: {<<: *c}\n',
        ),
      ),
    );
    expect(nodes[0]?.scheduler.extraArgs[0]?.values).toEqual(['3']);
  });
});

describe('special cases', () => {
  test('an invalid part does not hide errors elsewhere', () => {
    const text = file(
      `${THREE}\napiServer: {bindPort: x}\nfiles: [{path: /etc/a, mode: "9"}, {path: /etc/b, source: no-such-file}]`,
    );
    expect(diagnosticsOf(text).length).toBe(4);
  });

  test('a profile can extend the built-in one with the same name', () => {
    const dir = mkdtempSync(join(tmpdir(), 'bootstrap-profiles-'));
    onTestFinished(() => rmSync(dir, { recursive: true }));
    const own = (name: string, text: string) =>
      writeFileSync(join(dir, `${name}.yaml`), `apiVersion: bootstrap/v1alpha1\nkind: Profile\n${text}\n`);
    own('small', 'extends: [small]\nspec: {imageRepository: registry.lab.example}');
    own('a', 'extends: [b]\nspec: {}');
    own('b', 'extends: [a]\nspec: {}');
    const profileFolders = [
      { path: dir, shown: 'mine' },
      { path: new URL('../../profiles', import.meta.url).pathname, shown: 'profiles' },
    ];
    const cluster = clusterOf(file(ONE), { profiles: ['small'], profileFolders });
    expect([cluster.imageRepository, cluster.controlPlaneNodes[0]?.scheduler.resources]).toEqual([
      'registry.lab.example',
      { requests: { cpu: '25m', memory: '32Mi' } },
    ]);
    expect(diagnosticsOf(file(ONE), { profiles: ['a'], profileFolders }).join()).toContain(
      'extend each other in a cycle: a → b → a',
    );
  });

  test.each([
    ['a field named __proto__', `${ONE}\n__proto__: {}`, 'spec.__proto__: unknown field; allowed: profiles'],
    [
      'a version that YAML reads as a number',
      `${ONE}\nkubernetesVersion: 1.36`,
      `"1.36" is not a full version: the patch number is missing; write ${newestVersion(36)}`,
    ],
    ['a wildcard address as the endpoint', `${ONE}\ncontrolPlaneEndpoint: 0.0.0.0:6443`, 'is the wildcard address'],
    [
      'a service subnet of loopback addresses',
      `${ONE}\nnetworking: {serviceSubnet: 127.0.0.0/16}`,
      'starts with a loopback address',
    ],
    ['the root as a CA directory', `${ONE}\nhostCACertDirs: [/]`, '/ is not a directory of CA certificates'],
    [
      'one node without the second family',
      `${THREE.replace('10.0.0.11', '10.0.0.11, fd00::11').replace('10.0.0.12', '10.0.0.12, fd00::12')}\nnetworking: {serviceSubnet: "10.96.0.0/16,fd00:96::/112"}`,
      'warning: cluster.yaml:8:30: spec.nodes[2].addresses: has no IPv6 address',
    ],
  ])('%s is reported', (_, spec, message) => {
    expect(diagnosticsOf(file(spec)).join('\n')).toContain(message);
  });
});
