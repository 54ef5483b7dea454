import { describe, expect, it } from 'vitest';
import { checkPorts } from '../../../src/render/check/node.ts';
import type { Listener } from '../../../src/render/machine/listeners.ts';
import { checkPodNames, staticPodListeners } from '../../../src/render/static-pods/pod-conflicts.ts';
import type { DraftStaticPod } from '../../../src/render/static-pods/static-pod.ts';
import { container, manifest, podOf, short } from '../../support/static-pod-fixtures.ts';

interface Placed extends DraftStaticPod {
  readonly node: string;
}

function placed(
  name: string,
  ports: readonly object[] = [],
  more: Partial<Placed> & { readonly spec?: object; readonly namespace?: string } = {},
): Placed {
  const { spec = {}, namespace, ...where } = more;
  const pod = podOf(
    manifest({ containers: [container({ ports })], ...spec }, { name, ...(namespace && { namespace }) }),
  );
  return { pod, node: 'node01', via: 'file', isStopped: false, ...where };
}

const listener = (who: string, component: Listener['component'], port: number, address = ''): Listener => ({
  who,
  component,
  address,
  port,
  scheme: 'HTTPS',
  at: undefined,
  isChosen: false,
});

const LISTENERS = [
  listener('kube-apiserver (--secure-port)', 'kube-apiserver', 6443),
  listener('etcd (--listen-metrics-urls)', 'etcd', 2381, '127.0.0.1'),
  listener('kubelet (port)', 'kubelet', 10250, '0.0.0.0'),
  listener('kube-proxy (health)', 'kube-proxy', 10256),
];

/** Only node01 is a control-plane node. */
const conflicts = (pods: readonly Placed[]) =>
  short(
    [...new Set(pods.map(({ node }) => node))].flatMap((node) => {
      const isFirst = node === 'node01';
      const own = pods.filter((pod) => pod.node === node);
      return [
        ...checkPodNames({ name: node, role: isFirst ? 'control-plane' : 'worker' }, own),
        ...checkPorts([...(isFirst ? LISTENERS : []), ...staticPodListeners(own)]),
      ];
    }),
  );

describe('two pods with the same name', () => {
  it('are rejected on the same node, and the error lists both', () => {
    expect(conflicts([placed('web'), placed('web')])).toEqual([
      expect.stringMatching(
        /^error metadata\.name: node01 has two pods with the name default\/web: this and the pod default\/web \(pod\.yaml:\d+\); the kubelet would run only one of them, and could switch between them/,
      ),
    ]);
  });

  it('are rejected if one comes from a file and the other from a URL', () => {
    expect(conflicts([placed('web'), placed('web', [], { via: 'http' })])).toEqual([
      expect.stringContaining('with one from a file and one by URL, the kubelet would run both'),
    ]);
  });

  it('may be on two nodes, or in two namespaces', () => {
    const other = placed('web', [], { namespace: 'kube-system' });
    expect(conflicts([placed('web'), placed('web', [], { node: 'node02' }), other])).toEqual([]);
  });

  it('are rejected if one is a control-plane pod', () => {
    const etcd = placed('etcd', [], { namespace: 'kube-system', via: 'http' });
    expect(conflicts([etcd])).toEqual([
      expect.stringMatching(
        /two pods with the name kube-system\/etcd: this and the control plane's etcd; with one from a file/,
      ),
    ]);
    expect(conflicts([{ ...etcd, node: 'node02' }])).toEqual([]);
  });

  it('are rejected even if one is stopped, because it can be started later', () => {
    expect(conflicts([placed('web', [], { isStopped: true }), placed('web', [], { via: 'http' })])).toEqual([
      expect.stringContaining(
        '; when both are started, with one from a file and one by URL, the kubelet would run both',
      ),
    ]);
  });
});

describe('a host port', () => {
  const http = { containerPort: 80, hostPort: 8080 };

  it('cannot be used by two pods, and the error lists both', () => {
    expect(conflicts([placed('a', [http]), placed('b', [http])])).toEqual([
      expect.stringMatching(
        /^error spec\.containers\[0\]\.ports\[0\]\.hostPort: the pod default\/b \(pod\.yaml:\d+\): port 8080 is already used by the pod default\/a \(pod\.yaml:\d+\)/,
      ),
    ]);
  });

  it('every container port of a hostNetwork pod counts as a host port', () => {
    const spec = { hostNetwork: true };
    expect(conflicts([placed('a', [http]), placed('b', [{ containerPort: 8080 }], { spec })])).toHaveLength(1);
    expect(conflicts([placed('a', [http]), placed('b', [{ containerPort: 8080 }])])).toEqual([]);
  });

  it.each([
    ['another protocol', { ...http, protocol: 'UDP' }, 0],
    ['another address', { ...http, hostIP: '10.0.0.2' }, 0],
    ['the same address', { ...http, hostIP: '10.0.0.1' }, 1],
    ['all addresses', { ...http, hostIP: '0.0.0.0' }, 1],
    ['no address', http, 1],
  ])('conflicts only if the protocol and the address overlap: %s', (_, port, count) => {
    expect(conflicts([placed('a', [{ ...http, hostIP: '10.0.0.1' }]), placed('b', [port])])).toHaveLength(count);
  });

  it('is free while the other pod that uses it is stopped', () => {
    expect(conflicts([placed('a', [http], { isStopped: true }), placed('b', [http])])).toEqual([]);
    expect(conflicts([placed('a', [http]), placed('b', [http], { isStopped: true })])).toEqual([]);
  });

  it('cannot be a port of the control plane or the kubelet', () => {
    const ports = [6443, 10250, 10251].map((port) => ({ containerPort: port, hostPort: port }));
    expect(conflicts([placed('a', ports)])).toEqual([
      expect.stringContaining('port 6443 is already used by kube-apiserver (--secure-port)'),
      expect.stringContaining('port 10250 is already used by kubelet (port)'),
    ]);
  });

  it('a port on a specific address does not conflict with the same port on loopback', () => {
    expect(conflicts([placed('a', [{ containerPort: 1, hostPort: 2381, hostIP: '10.0.0.1' }])])).toEqual([]);
    expect(conflicts([placed('a', [{ containerPort: 1, hostPort: 2381 }])])).toEqual([
      expect.stringContaining('is already used by etcd (--listen-metrics-urls)'),
    ]);
  });

  it('a conflict with a kube-proxy port is only a warning, because kube-proxy may not be installed', () => {
    expect(conflicts([placed('a', [{ containerPort: 1, hostPort: 10256 }])])).toEqual([
      expect.stringMatching(/^warning /),
    ]);
  });

  it('the port of an init container conflicts only if the container is a sidecar', () => {
    const initContainers = (more: object) => ({
      spec: { initContainers: [container({ name: 'i', ports: [http], ...more })] },
    });
    expect(conflicts([placed('a', [http]), placed('b', [], initContainers({}))])).toEqual([]);
    expect(conflicts([placed('a', [http]), placed('b', [], initContainers({ restartPolicy: 'Always' }))])).toHaveLength(
      1,
    );
  });
});
