import { describe, expect, it } from 'vitest';
import { stringify } from 'yaml';
import { container, read, short, told } from '../../support/static-pod-fixtures.ts';

const template = {
  metadata: { labels: { app: 'x' }, annotations: { note: 'y' } },
  spec: { containers: [container()] },
};

function workload(kind: string, apiVersion: string, spec: object): object {
  return {
    apiVersion,
    kind,
    metadata: { name: 'x', namespace: 'kube-system', labels: { of: 'workload' } },
    spec: { template, ...spec },
  };
}

const selector = { matchLabels: { app: 'x' } };

describe('a workload with a pod template', () => {
  it.each([
    ['Deployment', 'apps/v1', { selector }, 'is never moved or scaled'],
    ['ReplicaSet', 'apps/v1', { selector, replicas: 2 }, 'ignored: replicas'],
    ['ReplicationController', 'v1', {}, 'is never moved or scaled'],
    ['DaemonSet', 'apps/v1', { selector, updateStrategy: { type: 'OnDelete' } }, 'ignored: updateStrategy'],
    ['StatefulSet', 'apps/v1', { selector, serviceName: 's' }, 'ignored: serviceName'],
    ['Job', 'batch/v1', { backoffLimit: 3 }, 'ignored: backoffLimit'],
  ])('a %s becomes a static pod, with a warning about the features that are lost', (kind, apiVersion, spec, lost) => {
    const { pods, diagnostics } = read(stringify(workload(kind, apiVersion, spec)));
    expect(short(diagnostics)).toEqual([expect.stringContaining(lost)]);
    expect(short(diagnostics)[0]).toMatch(new RegExp(`^warning kind: ${kind}: as a static pod`));
    expect(pods.map(({ name, namespace, manifest }) => [name, namespace, manifest['metadata']])).toEqual([
      ['x', 'kube-system', { name: 'x', namespace: 'kube-system', labels: { app: 'x' }, annotations: { note: 'y' } }],
    ]);
  });

  it('a PodTemplate is accepted without a warning', () => {
    expect(told({ apiVersion: 'v1', kind: 'PodTemplate', metadata: { name: 'x' }, template })).toEqual([]);
  });

  it.each([
    ['Deployment', 'apps/v1', { selector, replicas: 0 }, 'error spec.replicas: it has no replicas'],
    [
      'StatefulSet',
      'apps/v1',
      { selector, volumeClaimTemplates: [{ metadata: { name: 'data' } }] },
      'error spec.volumeClaimTemplates: static pods cannot use volume claims (data)',
    ],
    [
      'Job',
      'batch/v1',
      { completions: 5 },
      'error spec.completions: a static pod runs once on each of its nodes, not 5 times',
    ],
    ['Job', 'batch/v1', { parallelism: 2 }, 'error spec.parallelism: a static pod runs once'],
    ['Job', 'batch/v1', { suspend: true }, 'error spec.suspend: a static pod cannot be suspended'],
    ['Deployment', 'apps/v1', { selector, template: undefined }, 'error spec.template: is missing'],
    ['ReplicationController', 'v1', { template: undefined }, 'error spec.template: is missing'],
    ['ReplicationController', 'v1', { template: {} }, 'error spec.template.spec: is missing'],
  ])('a %s that cannot work as a static pod is rejected', (kind, apiVersion, spec, wanted) => {
    const { pods, diagnostics } = read(stringify(workload(kind, apiVersion, spec)));
    expect(pods).toEqual([]);
    expect(short(diagnostics).filter((diagnostic) => diagnostic.startsWith('error'))).toEqual([
      expect.stringContaining(wanted),
    ]);
  });

  it('errors are reported with their field paths in the original workload', () => {
    const spec = {
      selector,
      template: { spec: { containers: [container({ ports: [{ containerPort: 99999 }] })], hostNetwork: 1 } },
    };
    expect(
      told(workload('Deployment', 'apps/v1', { ...spec, replica: 3 })).filter((diagnostic) =>
        diagnostic.startsWith('error'),
      ),
    ).toEqual([
      'error spec.template.spec.hostNetwork: must be true or false, not 1',
      'error spec.replica: unknown field; the kubelet would silently ignore it; did you mean "replicas"?',
      'error spec.template.spec.containers[0].ports[0].containerPort: 99999 is not a port: 1 to 65535',
    ]);
  });
});
