import { describe, expect, test } from 'vitest';
import { runningBy } from '../../src/rules/running.ts';
import { describeNotes, type Evidence, findUpgradeSpan, selectNotes } from '../../src/rules/upgrade-notes.ts';
import type { JsonMap } from '../../src/util/json.ts';

interface Settings {
  readonly flags?: Readonly<Record<string, readonly string[]>>;
  readonly scheduler?: string;
  readonly kubelet?: JsonMap;
  readonly kubeletFlags?: Readonly<Record<string, string>>;
}

function node(version: string, { flags = {}, scheduler, kubelet = {}, kubeletFlags = {} }: Settings = {}) {
  const manifests = ['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'].map((name) => {
    const image = (name === 'kube-scheduler' && scheduler) || `mirror.example.com:5000/${name}:v${version}`;
    const spec = { containers: [{ name, image, command: [name, ...(flags[name] ?? [])] }] };
    const pod = { apiVersion: 'v1', kind: 'Pod', metadata: { name }, spec };
    return [`/etc/kubernetes/manifests/${name}.yaml`, Buffer.from(JSON.stringify(pod))] as const;
  });
  const values = Object.entries(kubeletFlags).map(([name, value]) => [name, [value]] as const);
  return { ...runningBy(new Map(manifests)), kubelet, kubeletFlags: new Map(values) };
}

const NOTHING: Evidence = new Proxy({}, { get: () => [] });

function notesOf(from: string, to: string, settings: Settings = {}, evidence = NOTHING) {
  const wanted = node(to, settings);
  const span = findUpgradeSpan([{ now: node(from), wanted }]);
  return describeNotes(span ? selectNotes(span, new Map([['cp1', wanted]])) : [], evidence);
}

const apiServer = (flag: string) => ({ flags: { 'kube-apiserver': [flag] } });

describe('upgrade notes', () => {
  test('do not appear for a cluster that has nothing of what they are about', () => {
    expect(notesOf('1.33.4', '1.38.0')).toEqual({ warnings: [], notes: [] });
  });

  test.each<[minor: number, settings: Settings, words: string]>([
    [34, { kubeletFlags: { 'cloud-config': '/etc/cloud.conf' } }, '--cloud-config'],
    [35, { kubeletFlags: { 'pod-infra-container-image': 'pause' } }, '--pod-infra-container-image'],
    [35, apiServer('--runtime-config=storagemigration.k8s.io/v1alpha1'), 'storagemigration'],
    [36, { flags: { 'kube-controller-manager': ['--flex-volume-plugin-dir=/opt/flex'] } }, 'no longer mounted'],
    [37, apiServer('--runtime-config=scheduling.k8s.io/v1alpha2=true'), 'v1alpha2 is removed'],
    [37, { kubelet: { eventRecordQPS: 0 } }, 'unlimited'],
    [37, { kubelet: { eventRecordQPS: 20 }, kubeletFlags: { 'event-qps': '0' } }, 'unlimited'],
    [38, { kubelet: { featureGates: { PodSchedulingReadiness: true } } }, 'PodSchedulingReadiness'],
    [38, apiServer('--feature-gates=SeparateTaintEvictionController=true'), 'SeparateTaintEvictionController'],
  ])('of 1.%i appear for %j in each upgrade that passes this version', (minor, settings, words) => {
    const expected = [expect.stringMatching(new RegExp(`^Kubernetes 1.${minor}, on cp1: .*${words}`))];
    expect(notesOf('1.33.4', '1.38.0', settings).warnings).toEqual(expected);
    expect(notesOf(`1.${minor - 1}.1`, `1.${minor}.0`, settings).warnings).toEqual(expected);
    expect(notesOf(`1.${minor}.0`, '1.38.1', settings).warnings).toEqual([]);
    expect(notesOf('1.33.0', `1.${minor - 1}.1`, settings).warnings).toEqual([]);
  });

  test.each<[Settings, Evidence]>([
    [{ kubelet: { eventRecordQPS: 0 }, kubeletFlags: { 'event-qps': '5' } }, {}],
    [apiServer('--runtime-config=api/all=true,api/alpha=false'), {}],
    [{ kubelet: { featureGates: { SELinuxMount: false } } }, { selinux: ['cp1'] }],
    [{ kubelet: { failCgroupV1: false } }, { cgroupV1: ['cp1'] }],
    [{ kubelet: { enableSystemLogHandler: false } }, { logReaders: ['logs'] }],
    [apiServer('--feature-gates=DRAResourceClaimGranularStatusAuthorization=false'), { draDrivers: ['gpu'] }],
  ])('do not appear if %j avoids the change', (settings, evidence) => {
    expect(notesOf('1.33.4', '1.38.0', settings, evidence).warnings).toEqual([]);
  });

  test('about plugins appear for a scheduler with its own image', () => {
    const { warnings } = notesOf('1.33.4', '1.38.0', { scheduler: 'example.com/plugins/kube-scheduler:v0.34.7' });
    expect(warnings.map((text) => /1\.\d+/.exec(text)?.[0])).toEqual(['1.34', '1.36', '1.38']);
  });

  test('name what the running cluster has, or their condition if that is unknown', () => {
    const { warnings, notes } = notesOf('1.37.4', '1.38.0', {}, { envFiles: ['shop/web'] });
    expect(warnings).toEqual([expect.stringMatching(/env file.*Affected pods: shop\/web$/)]);
    expect(notes).toEqual([expect.stringMatching(/^Kubernetes 1.38, if you collect metrics/)]);
  });

  test.each([
    ['1.36.6', '1.36.8', ['1.36.7']],
    ['1.35.10', '1.37.4', ['1.37.3']],
    ['1.37.2', '1.38.0', ['1.38']],
    ['1.36.7', '1.37.4', []],
    ['1.35.10', '1.36.6', []],
    ['1.36.8', '1.36.6', []],
  ])('of a backport appear once, from %s to %s for %j', (from, to, versions) => {
    const { warnings } = notesOf(from, to, {}, { lastSubordinateId: ['w1'] });
    expect(warnings.map((text) => /1\.[\d.]+/.exec(text)?.[0])).toEqual(versions);
  });

  test('appear again when an emulation ends, but not while it lasts or is undone', () => {
    const now = node('1.37.4', apiServer('--emulated-version=1.36'));
    expect(findUpgradeSpan([{ now, wanted: node('1.37.4') }], 'v1.36.8')?.from).toMatchObject({ minor: 36, patch: 8 });
    expect(findUpgradeSpan([{ now, wanted: now }])).toBeUndefined();
    expect(findUpgradeSpan([{ now, wanted: node('1.36.8') }])).toBeUndefined();
  });
});
