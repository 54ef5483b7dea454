import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import type { KubeadmInput } from '../../../src/config/from-kubeadm/convert.ts';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';
import { convertChecked } from './convert-checked.ts';

const API = 'apiVersion: kubeadm.k8s.io/v1beta4';
const CLUSTER = `${API}\nkind: ClusterConfiguration\ncontrolPlaneEndpoint: api.example.com:6443\n---\n`;
const init = (fields = 'nodeRegistration: {name: cp1}\nlocalAPIEndpoint: {advertiseAddress: 10.0.0.11}') =>
  `${API}\nkind: InitConfiguration\n${fields}\n---\n`;
const join = (name: string, address: string, registration = '', endpoint = '') =>
  `${API}\nkind: JoinConfiguration\nnodeRegistration: {name: ${name}${registration}}\ndiscovery: {file: {kubeConfigPath: /d.conf}}\ncontrolPlane: {localAPIEndpoint: {advertiseAddress: ${address}${endpoint}}}\n---\n`;

interface Spec {
  readonly profiles?: unknown;
  readonly nodes: readonly Record<string, unknown>[];
  readonly apiServer?: unknown;
  readonly kubelet?: unknown;
}

function convert(text: string, options: Partial<KubeadmInput> = {}) {
  const conversion = convertChecked({ file: 'kubeadm.yaml', text, ...options });
  return {
    ...conversion,
    spec: (parse(conversion.text) as { spec: Spec }).spec,
    left: conversion.notCarried.map(({ at, message }) => `${at.path}: ${message}`),
  };
}

function diagnostics(text: string, options: Partial<KubeadmInput> = {}): readonly string[] {
  try {
    convert(text, options);
  } catch (error) {
    if (error instanceof BootstrapError) return error.diagnostics.map(describeDiagnostic);
    throw error;
  }
  return [];
}

const extra = (name: string, ...addresses: readonly string[]) => ({ name, addresses });

describe('the nodes', () => {
  it('come from the InitConfiguration and the JoinConfigurations of control-plane nodes', () => {
    const worker = `${API}\nkind: JoinConfiguration\nnodeRegistration: {name: w1}\ndiscovery: {file: {kubeConfigPath: /d.conf}}\n`;
    const { spec, left } = convert(CLUSTER + init() + join('CP2', '10.0.0.12') + join('cp3', '10.0.0.13') + worker);
    expect(spec.nodes).toEqual([
      { name: 'cp1', addresses: ['10.0.0.11'] },
      { name: 'cp2', addresses: ['10.0.0.12'] },
      { name: 'cp3', addresses: ['10.0.0.13'] },
    ]);
    expect(spec.profiles).toEqual(['ha']);
    expect(left).toContain(
      'JoinConfiguration: describes a worker (it has no controlPlane); only control-plane nodes are carried over',
    );
  });

  it('include a machine once if its init and join configuration are in one file', () => {
    for (const [name, address] of [
      ['CP1', '10.0.0.99'],
      ['""', '10.0.0.11'],
    ] as const) {
      const { spec, left } = convert(init() + join(name, address));
      expect(spec.nodes).toEqual([{ name: 'cp1', addresses: ['10.0.0.11'] }]);
      expect(left).toEqual([
        'JoinConfiguration: describes the same node as the InitConfiguration above, which is used',
      ]);
    }
  });

  it('do not include a JoinConfiguration without a name, unless --node supplies it', () => {
    const any = join('""', '""');
    expect(convert(init() + any).spec.nodes).toHaveLength(1);
    expect(convert(init() + any).left).toContain(
      'JoinConfiguration: has no node name or address; pass --node NAME=ADDRESS for each additional control-plane node',
    );
    const extraNodes = [extra('cp2', '10.0.0.12'), extra('cp3', '10.0.0.13')];
    expect(convert(CLUSTER + init() + any, { extraNodes }).spec.nodes).toHaveLength(3);
  });

  it('distinguish an empty list of taints from a missing one', () => {
    const taint = '{key: a, effect: NoSchedule}';
    const { spec } = convert(
      CLUSTER + init() + join('cp2', '10.0.0.12', ', taints: []') + join('cp3', '10.0.0.13', `, taints: [${taint}]`),
    );
    expect(spec.nodes.map((node) => node['taints'])).toEqual([undefined, [], [{ key: 'a', effect: 'NoSchedule' }]]);
    expect(
      convert(init('nodeRegistration: {name: a, taints: null}\nlocalAPIEndpoint: {advertiseAddress: 10.0.0.1}')).spec
        .nodes[0],
    ).not.toHaveProperty('taints');
  });

  it('have shared settings in the cluster-wide blocks', () => {
    const same = ', criSocket: unix:///run/crio/crio.sock, kubeletExtraArgs: [{name: max-pods, value: "50"}]';
    const { spec } = convert(
      CLUSTER +
        init(`nodeRegistration: {name: cp1${same}}\nlocalAPIEndpoint: {advertiseAddress: 10.0.0.11, bindPort: 7443}`) +
        join('cp2', '10.0.0.12', same, ', bindPort: 7443') +
        join('cp3', '10.0.0.13', same, ', bindPort: 7443'),
    );
    expect(spec.nodes[0]).toEqual({ name: 'cp1', addresses: ['10.0.0.11'] });
    expect(spec.apiServer).toEqual({ bindPort: 7443 });
    expect(spec.kubelet).toEqual({ extraArgs: { 'max-pods': '50' }, criSocket: 'unix:///run/crio/crio.sock' });
  });

  it('keep settings that differ between them', () => {
    const { spec } = convert(
      CLUSTER +
        init() +
        join('cp2', '10.0.0.12', ', kubeletExtraArgs: [{name: max-pods, value: "50"}]') +
        join('cp3', '10.0.0.13', '', ', bindPort: 7443'),
    );
    expect(spec.nodes.map(({ kubelet, apiServer }) => [kubelet, apiServer])).toEqual([
      [undefined, undefined],
      [{ extraArgs: { 'max-pods': '50' } }, undefined],
      [undefined, { bindPort: 7443 }],
    ]);
  });

  it('have two addresses if the kubelet has a node-ip of each family', () => {
    const args = (value: string) =>
      `nodeRegistration: {name: cp1, kubeletExtraArgs: [{name: node-ip, value: "${value}"}]}\nlocalAPIEndpoint: {advertiseAddress: 10.0.0.11}`;
    const { spec } = convert(init(args('10.0.0.11,fd00:10::11')));
    expect(spec.nodes).toEqual([{ name: 'cp1', addresses: ['10.0.0.11', 'fd00:10::11'] }]);
    const other = convert(init(args('fd00:10::11,10.0.0.11'))).spec;
    expect(other.nodes[0]?.['addresses']).toEqual(['10.0.0.11']);
    expect(other.kubelet).toEqual({ extraArgs: { 'node-ip': 'fd00:10::11,10.0.0.11' } });
  });
});

describe('--node', () => {
  it('completes a node by its name', () => {
    const { spec } = convert(init('nodeRegistration: {name: cp1, taints: []}'), {
      extraNodes: [extra('cp1', '10.0.0.11', 'fd00::11')],
    });
    expect(spec.nodes).toEqual([{ name: 'cp1', addresses: ['10.0.0.11', 'fd00::11'], taints: [] }]);
  });

  it('completes a node by its address', () => {
    const { spec } = convert(
      `${API}\nkind: ClusterConfiguration\nnetworking: {serviceSubnet: "fd01::/112"}\n---\n${init('localAPIEndpoint: {advertiseAddress: "fd00:0::11"}')}`,
      { extraNodes: [extra('cp1', 'fd00::11')], name: 'x' },
    );
    expect(spec.nodes).toEqual([{ name: 'cp1', addresses: ['fd00::11'] }]);
  });

  it('overrides the address of a node, which is reported', () => {
    const { spec, left } = convert(init(), { extraNodes: [extra('cp1', '10.0.0.99')] });
    expect(spec.nodes).toEqual([{ name: 'cp1', addresses: ['10.0.0.99'] }]);
    expect(left).toEqual(['localAPIEndpoint.advertiseAddress: --node cp1=10.0.0.99 is used instead']);
  });

  it('completes a ClusterConfiguration without other documents, as stored in a running cluster', () => {
    const nodes = [1, 2, 3].map((i) => extra(`cp${i}`, `10.0.0.1${i}`));
    expect(convert(CLUSTER, { extraNodes: nodes }).spec.nodes).toHaveLength(3);
  });

  it('gives every node the settings of an InitConfiguration without a node name', () => {
    const nodes = [1, 2, 3].map((i) => extra(`cp${i}`, `10.0.0.1${i}`));
    const { spec } = convert(
      CLUSTER +
        init(
          'nodeRegistration: {taints: [], kubeletExtraArgs: [{name: v, value: "2"}]}\nlocalAPIEndpoint: {bindPort: 7443}',
        ),
      { extraNodes: nodes },
    );
    expect(spec.nodes.map((node) => node['taints'])).toEqual([[], [], []]);
    expect(spec.kubelet).toEqual({ extraArgs: { v: '2' } });
    expect(spec.apiServer).toEqual({ bindPort: 7443 });
  });

  it('gives additional nodes the port and the runtime of the first, but not its flags and taints', () => {
    const first = init(
      'nodeRegistration: {name: cp1, taints: [], criSocket: /run/crio/crio.sock, kubeletExtraArgs: [{name: v, value: "2"}]}\nlocalAPIEndpoint: {advertiseAddress: 10.0.0.11, bindPort: 7443}',
    );
    const { spec } = convert(CLUSTER + first, { extraNodes: [extra('cp2', '10.0.0.12'), extra('cp3', '10.0.0.13')] });
    expect(spec.nodes[2]).toEqual({ name: 'cp3', addresses: ['10.0.0.13'] });
    expect(spec.nodes[0]).toEqual({
      name: 'cp1',
      addresses: ['10.0.0.11'],
      taints: [],
      kubelet: { extraArgs: { v: '2' } },
    });
    expect(spec.kubelet).toEqual({ criSocket: '/run/crio/crio.sock' });
  });

  it('is suggested if a name or an address is missing', () => {
    expect(diagnostics(CLUSTER)).toEqual([expect.stringContaining('ClusterConfiguration: contains no node')]);
    expect(diagnostics(init('nodeRegistration: {name: cp1}'))).toEqual([
      expect.stringContaining(
        'needs an explicit localAPIEndpoint.advertiseAddress; kubeadm would detect this on the machine that it runs on; pass --node cp1=ADDRESS',
      ),
    ]);
    expect(diagnostics(init('localAPIEndpoint: {advertiseAddress: 10.0.0.11}'))).toEqual([
      expect.stringContaining('pass --node NAME=10.0.0.11'),
    ]);
    const message = diagnostics(
      CLUSTER + init() + join('cp2', '10.0.0.12').replace('advertiseAddress: 10.0.0.12', 'bindPort: 6443'),
    ).join('\n');
    expect(message).toContain('JoinConfiguration: needs an explicit localAPIEndpoint.advertiseAddress');
    expect(message).toContain('pass --node cp2=ADDRESS');
  });
});

it.each(['0.0.0.0', '"::"', '127.0.0.1'])(
  'an address that kubeadm would detect on the machine is required: %s',
  (any) => {
    const text = init(`nodeRegistration: {name: cp1}\nlocalAPIEndpoint: {advertiseAddress: ${any}}`);
    expect(diagnostics(text)).toEqual([
      `kubeadm.yaml:1:1: InitConfiguration: needs an explicit localAPIEndpoint.advertiseAddress; kubeadm would detect this on the machine that it runs on; pass --node cp1=ADDRESS`,
    ]);
    expect(convert(text, { extraNodes: [extra('cp1', '10.0.0.11')] }).spec.nodes).toEqual([
      { name: 'cp1', addresses: ['10.0.0.11'] },
    ]);
  },
);

it('an endpoint is required for several nodes', () => {
  expect(diagnostics(init(), { extraNodes: [extra('cp2', '10.0.0.12'), extra('cp3', '10.0.0.13')] })).toEqual([
    'kubeadm.yaml:1:1: controlPlaneEndpoint is missing: 3 nodes need one shared address; pass --endpoint HOST:PORT, the address of your load balancer',
  ]);
});
