import { beforeAll, describe, expect, it } from 'vitest';
import { type Catalogue, loadCatalogue } from '../../../src/kubernetes/catalogue.ts';
import { FIELD_RULES, FLAG_RULES } from '../../../src/kubernetes/rules/index.ts';
import { checkFieldRules, checkFlagRules } from '../../../src/kubernetes/rules/rule.ts';
import type { JsonMap } from '../../../src/util/json.ts';
import { settingsWith } from './check.ts';

const catalogues = new Map<number, Catalogue>();
beforeAll(async () => {
  for (const minor of [33, 34, 35, 36]) catalogues.set(minor, await loadCatalogue(minor));
});

type Flags = Readonly<Record<string, string>>;

/** The errors of a kubelet with this configuration and these flags. */
function errorsOf(config: JsonMap, flags: Flags = {}, minor = 36): readonly string[] {
  const catalogue = catalogues.get(minor);
  const values = new Map(Object.entries(flags).map(([name, value]) => [name, [value]] as const));
  const merged = catalogue?.withKubeletFlags(config, values) ?? {};
  const gates = new Map(Object.entries((merged['featureGates'] ?? {}) as Record<string, boolean>));
  const settings = settingsWith({
    minor,
    flags: new Map([['config', ['/c.yaml']], ['kubeconfig', ['/k.conf']], ...values]),
    config: merged,
    gate: (gate) => catalogue?.isGateOn('kubelet', gate, gates) ?? false,
    isMissing: (path) => path === '/etc/kubernetes/missing',
  });
  return [
    ...(catalogue?.checkKubeletConfig(merged) ?? []),
    ...checkFlagRules(FLAG_RULES.kubelet, settings),
    ...checkFieldRules(FIELD_RULES, settings),
  ]
    .filter(({ severity, dependsOnNode }) => dependsOnNode || severity === 'error')
    .map(({ message }) => message);
}

const STATIC = { cpuManagerPolicy: 'static', reservedSystemCPUs: '0' };
const MEMORY = { memoryManagerPolicy: 'Static', kubeReserved: { memory: '500Mi' } };
const limits = (memory: string) => [{ numaNode: 0, limits: { memory } }];
const ALLOWLIST = { imagePullCredentialsVerificationPolicy: 'NeverVerifyAllowlistedImages' };
const PULLED = 'preloadedImagesVerificationAllowlist';

describe('kubelet configuration rules', () => {
  it.each<[good: JsonMap, bad: JsonMap, message: string]>([
    [{ imageGCHighThresholdPercent: 81 }, { imageGCHighThresholdPercent: 80 }, 'must be less than'],
    [{ imageMinimumGCAge: '0s' }, { imageMinimumGCAge: '-1s' }, 'is negative'],
    [{ imageMaximumGCAge: '3m' }, { imageMaximumGCAge: '2m' }, 'must be longer than imageMinimumGCAge'],
    [{ maxParallelImagePulls: 2 }, { maxParallelImagePulls: 2, serializeImagePulls: true }, 'must be 1'],
    [{ runOnce: false }, { runOnce: true }, 'is no longer supported'],
    [{ registerWithTaints: [{ key: 'a/b' }] }, { registerWithTaints: [{ key: 'a b' }] }, '"a b" is not a taint key'],
    [{ shutdownGracePeriod: '1s' }, { shutdownGracePeriod: '500ms' }, 'must be 0s, or at least 1s'],
    [
      { shutdownGracePeriod: '10s', shutdownGracePeriodCriticalPods: '10s' },
      { shutdownGracePeriod: '10s', shutdownGracePeriodCriticalPods: '11s' },
      'is longer than shutdownGracePeriod',
    ],
    [{ enforceNodeAllocatable: ['none'] }, { enforceNodeAllocatable: ['none', 'pods'] }, 'cannot combine "none"'],
    [{ enforceNodeAllocatable: ['pods'] }, { enforceNodeAllocatable: ['pods', 'pods'] }, 'contains "pods" twice'],
    [{ cgroupsPerQOS: false, enforceNodeAllocatable: [] }, { cgroupsPerQOS: false }, 'needs cgroupsPerQOS: true'],
    [
      { enforceNodeAllocatable: ['kube-reserved'], kubeReservedCgroup: '/kube', kubeReserved: { cpu: '1' } },
      { enforceNodeAllocatable: ['kube-reserved'], kubeReservedCgroup: '/kube' },
      'kube-reserved needs kubeReserved',
    ],
    [
      { ...ALLOWLIST, [PULLED]: ['a.example/b/*'] },
      { ...ALLOWLIST, [PULLED]: ['a.example/*/b'] },
      'is not an image name',
    ],
    [{ ...ALLOWLIST, [PULLED]: ['nginx'] }, { ...ALLOWLIST, [PULLED]: ['nginx:1'] }, 'is not an image name'],
    [{ ...ALLOWLIST, [PULLED]: ['nginx'] }, { [PULLED]: ['nginx'] }, 'needs imagePullCredentialsVerificationPolicy'],
    [{ reservedSystemCPUs: '0-1,8' }, { reservedSystemCPUs: '1-0' }, 'is not a list of CPUs'],
    [{ userNamespaces: { idsPerPod: 131072 } }, { userNamespaces: { idsPerPod: 65537 } }, 'multiple of 65536'],
    [
      { showHiddenMetricsForVersion: '1.35' },
      { showHiddenMetricsForVersion: '1.36' },
      'not the previous minor version',
    ],
    [{ tracing: { endpoint: 'unix:///a' } }, { tracing: { endpoint: 'http://a' } }, 'is not supported'],
    [{ memoryThrottlingFactor: 1 }, { memoryThrottlingFactor: 0 }, 'must be greater than 0'],
    [{ podLogsDir: '/var/log/pods' }, { podLogsDir: '/var/../log' }, 'is not a normalized ASCII path'],
    [{ systemCgroups: '/a', cgroupRoot: '/' }, { systemCgroups: '/a' }, 'needs cgroupRoot'],
    [{ containerLogMaxSize: '1.5G' }, { containerLogMaxSize: '1.5Gi' }, 'is not a whole number of bytes'],
    [
      { allowedUnsafeSysctls: ['kernel.shm*', 'net/core/a.b/c'] },
      { allowedUnsafeSysctls: ['kernel.*'] },
      'whole machine',
    ],
    [{ allowedUnsafeSysctls: ['net.*'] }, { allowedUnsafeSysctls: ['net.*.a'] }, 'is not a sysctl name or prefix'],
    [{ evictionSoft: { 'pid.available': '0%' } }, { evictionSoft: { 'pid.available': '5%' } }, 'needs a grace period'],
    [STATIC, { cpuManagerPolicy: 'static', kubeReserved: { cpu: '0' } }, 'static needs reserved CPUs'],
    [
      { ...STATIC, cpuManagerPolicyOptions: { 'full-pcpus-only': 'true' } },
      { ...STATIC, cpuManagerPolicyOptions: { 'align-by-socket': 'true' } },
      'needs the feature gate CPUManagerPolicyAlphaOptions',
    ],
    [{ ...MEMORY, reservedMemory: limits('600Mi') }, { ...MEMORY, reservedMemory: limits('500Mi') }, 'reserve 600Mi'],
    [
      { ...MEMORY, evictionHard: { 'memory.available': '5%' }, reservedMemory: limits('1Gi') },
      { ...MEMORY, evictionHard: {}, reservedMemory: limits('1Gi') },
      'reserve 500Mi',
    ],
    [
      { topologyManagerPolicyOptions: { nonsense: 'true' } },
      { topologyManagerPolicy: 'restricted', topologyManagerPolicyOptions: { nonsense: 'true' } },
      '"nonsense" is not an option',
    ],
    [
      { tlsCipherSuites: ['TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256'] },
      { tlsCipherSuites: ['TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384'] },
      'HTTP/2 needs another cipher suite',
    ],
    [
      { authentication: { x509: { clientCAFile: '/srv/ca.crt' } } },
      { authentication: { x509: { clientCAFile: '/etc/kubernetes/missing' } } },
      'does not exist',
    ],
    [
      { logging: { format: 'text', vmodule: [{ filePattern: 'a', verbosity: 1 }] } },
      { logging: { format: 'json', vmodule: [{ filePattern: 'a', verbosity: 1 }] } },
      'only works with the log format text',
    ],
  ])('the kubelet starts with %j, but not with %j', (good, bad, message) => {
    expect(errorsOf(good)).toEqual([]);
    expect(errorsOf(bad)).toEqual([expect.stringContaining(message)]);
  });
});

describe('kubelet flag rules', () => {
  it.each<[flag: string, good: string, bad: string, message: string]>([
    ['max-pods', '0', '-5', '-5 is out of range'],
    ['port', '10250', '0', 'must not be empty or 0'],
    ['node-ip', '10.0.0.11,fd00::1', '10.0.0.11,10.0.0.12', 'several addresses of one family'],
    ['node-ip', '::', '::,10.0.0.1', 'must be the only address'],
    ['node-labels', 'a=b,node.kubernetes.io/x=', 'node-role.kubernetes.io/worker=', 'it must not set'],
    ['node-labels', 'zone', 'a=-b', '"-b" is not a label value'],
    ['register-with-taints', 'a=1:NoSchedule,a:NoExecute', 'a=1:NoSchedule,a:NoSchedule', 'is listed twice'],
    ['eviction-hard', 'memory.available<1Gi', 'memory.avail<1Gi', 'is not allowed in evictionHard'],
    ['system-reserved', 'memory=1G', 'memory=1GB', 'is not a positive quantity'],
    ['config-dir', '/srv/kubelet.d', '/etc/kubernetes/missing/', 'does not exist'],
    ['image-credential-provider-bin-dir', '', '/usr/local/bin', 'works only with both'],
    ['feature-gates', 'NodeSwap=true', 'NodeSwap=false', 'is locked to true'],
  ])('--%s accepts %s and rejects %s', (flag, good, bad, message) => {
    expect(errorsOf({}, { [flag]: good })).toEqual([]);
    expect([...new Set(errorsOf({}, { [flag]: bad }))]).toEqual(
      expect.arrayContaining([expect.stringContaining(message)]),
    );
  });

  it('flags override fields of the configuration before the rules are checked', () => {
    expect(errorsOf({ imageGCHighThresholdPercent: 70 }, { 'image-gc-low-threshold': '60' })).toEqual([]);
    expect(errorsOf({ cpuManagerPolicy: 'static' }, { 'kube-reserved': 'cpu=1' })).toEqual([]);
    expect(
      errorsOf({ kubeReserved: { cpu: '1' } }, { 'cpu-manager-policy': 'static', 'kube-reserved': 'pid=9' }),
    ).toEqual(['static needs reserved CPUs']);
    const gates = { MemoryQoS: true };
    expect(
      errorsOf(
        { featureGates: gates, memoryReservationPolicy: 'TieredReservation' },
        { 'feature-gates': 'AllBeta=true' },
      ),
    ).toEqual([]);
  });
});

describe('features depend on the version', () => {
  it.each<[JsonMap, works: readonly number[]]>([
    [{ cpuCFSQuotaPeriod: '5ms' }, [36]],
    [{ featureGates: { CustomCPUCFSQuotaPeriod: true }, cpuCFSQuotaPeriod: '5ms' }, [33, 34, 35, 36]],
    [{ crashLoopBackOff: { maxContainerRestartPeriod: '60s' } }, [35, 36]],
    [{ imageMinimumGCAge: '-1s' }, [33, 34, 35]],
    [{ ...STATIC, cpuManagerPolicyOptions: { 'prefer-align-cpus-by-uncorecache': 'true' } }, [34, 35, 36]],
    [{ featureGates: { NodeLogQuery: false }, enableSystemLogQuery: true }, []],
  ])('%j works in 1.%j', (config, works) => {
    expect([33, 34, 35, 36].filter((minor) => errorsOf(config, {}, minor).length === 0)).toEqual(works);
  });
});
