import { beforeAll, describe, expect, it } from 'vitest';
import { type Catalogue, loadCatalogue } from '../../../src/kubernetes/catalogue.ts';
import { KNOWN_MINORS } from '../../../src/kubernetes/versions/version.ts';
import type { Json } from '../../../src/util/json.ts';

const catalogues = new Map<number, Catalogue>();
beforeAll(async () => {
  for (const minor of KNOWN_MINORS) catalogues.set(minor, await loadCatalogue(minor));
});
const check = (config: unknown, minor = 36) => catalogues.get(minor)?.checkKubeletConfig(config as Json) ?? [];

const KUBEADM = {
  apiVersion: 'kubelet.config.k8s.io/v1beta1',
  kind: 'KubeletConfiguration',
  authentication: {
    anonymous: { enabled: false },
    webhook: { cacheTTL: '0s', enabled: true },
    x509: { clientCAFile: '/etc/kubernetes/pki/ca.crt' },
  },
  authorization: { mode: 'Webhook', webhook: { cacheAuthorizedTTL: '0s', cacheUnauthorizedTTL: '0s' } },
  cgroupDriver: 'systemd',
  clusterDNS: ['10.96.0.10'],
  clusterDomain: 'cluster.local',
  containerRuntimeEndpoint: 'unix:///var/run/containerd/containerd.sock',
  crashLoopBackOff: {},
  healthzBindAddress: '127.0.0.1',
  healthzPort: 10248,
  logging: {
    flushFrequency: 0,
    options: { json: { infoBufferSize: '0' }, text: { infoBufferSize: '0' } },
    verbosity: 0,
  },
  memorySwap: {},
  resolvConf: '/run/systemd/resolve/resolv.conf',
  rotateCertificates: true,
  staticPodPath: '/etc/kubernetes/manifests',
  streamingConnectionIdleTimeout: '0s',
  volumeStatsAggPeriod: '0s',
};

describe('a kubelet configuration', () => {
  it.each(KNOWN_MINORS)('kubeadm’s configuration is valid in 1.%i', (minor) => {
    expect(check(KUBEADM, minor)).toEqual([]);
  });

  it('accepts fields of every type', () => {
    const config = {
      evictionHard: { 'memory.available': '100Mi', 'nodefs.available': '10%' },
      evictionSoftGracePeriod: { 'memory.available': '1m30s' },
      kubeReserved: { cpu: '500m', memory: '1Gi' },
      registerWithTaints: [{ key: 'a', effect: 'NoSchedule' }],
      reservedMemory: [{ numaNode: 0, limits: { memory: '1Gi' } }],
      shutdownGracePeriodByPodPriority: [{ priority: 1, shutdownGracePeriodSeconds: 10 }],
      logging: { flushFrequency: '5s', vmodule: [{ filePattern: 'a*', verbosity: 3 }] },
      staticPodURLHeader: { Authorization: ['Bearer x'] },
      tlsCipherSuites: ['TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256'],
      memoryThrottlingFactor: 0.8,
      maxPods: null,
      tlsCurvePreferences: [29],
    };
    expect(check(config)).toEqual([]);
  });

  it('an unknown field is an error that suggests the most similar name', () => {
    expect(check({ maxPod: 200 })).toEqual([
      {
        severity: 'error',
        message: 'KubeletConfiguration of 1.36 has no field "maxPod"',
        hint: 'did you mean "maxPods"?',
        isUnknown: true,
        path: ['maxPod'],
      },
    ]);
    expect(check({ authentication: { x509: { clientCaFile: '/a' } } })).toMatchObject([
      { path: ['authentication', 'x509', 'clientCaFile'], hint: 'did you mean "clientCAFile"?' },
    ]);
    expect(check({ registerWithTaints: [{ key: 'a', efect: 'NoSchedule' }] })).toMatchObject([
      { path: ['registerWithTaints', 0, 'efect'] },
    ]);
  });

  it.each([
    [{ tlsCurvePreferences: [29] }, 36],
    [{ memoryReservationPolicy: 'None' }, 36],
    [{ defaultPodSysctls: { 'net.core.somaxconn': '1024' } }, 37],
  ])('%j was added in 1.%i', (config, added) => {
    for (const minor of KNOWN_MINORS) {
      const early = check(config, minor).some((f) => f.message.endsWith(`yet: it was added in 1.${added}`));
      expect(early).toBe(minor < added);
    }
  });

  it.each<[unknown, (string | number)[], string]>([
    [{ maxPods: '200' }, ['maxPods'], '"200" is not a whole number; write 200 without quotes'],
    [{ maxPods: 1.5 }, ['maxPods'], '1.5 is not a whole number'],
    [{ rotateCertificates: 'true' }, ['rotateCertificates'], '"true" is not true or false; write true without quotes'],
    [{ syncFrequency: 30 }, ['syncFrequency'], '30 is not a duration; write it like "1m30s" or "45s"'],
    [{ syncFrequency: '30' }, ['syncFrequency'], '"30" is not a duration; write it like "1m30s" or "45s"'],
    [{ clusterDNS: '10.96.0.10' }, ['clusterDNS'], '"10.96.0.10" is not a list'],
    [{ clusterDNS: ['10.96.0.999'] }, ['clusterDNS', 0], '"10.96.0.999" is not an IP address'],
    [{ kubeReserved: { cpu: 1 } }, ['kubeReserved', 'cpu'], '1 is not a string; write "1" in quotes'],
    [
      { kubeReserved: { cpu: 'lots' } },
      ['kubeReserved', 'cpu'],
      '"lots" is not a positive quantity; write it like 100Mi',
    ],
    [
      { evictionHard: { 'memory.available': '10 %' } },
      ['evictionHard', 'memory.available'],
      '"10 %" is not a positive quantity or a percentage; write it like 100Mi or 10%',
    ],
    [
      { evictionHard: { 'memory.avail': '10%' } },
      ['evictionHard', 'memory.avail'],
      '"memory.avail" is not allowed in evictionHard; did you mean "memory.available"?',
    ],
    [{ evictionHard: ['a'] }, ['evictionHard'], 'a list is not a map'],
    [{ authentication: true }, ['authentication'], 'true is not a map'],
    [{ port: -1 }, ['port'], '-1 is out of range (0 to 65535)'],
    [{ containerLogMaxFiles: 1 }, ['containerLogMaxFiles'], '1 is out of range (at least 2)'],
    [{ cpuCFSQuotaPeriod: '2s' }, ['cpuCFSQuotaPeriod'], '"2s" is out of range (1ms to 1s)'],
    [{ readOnlyPort: 70000 }, ['readOnlyPort'], '70000 is out of range (0 to 65535)'],
    [{ hairpinMode: 'HairpinVeth' }, ['hairpinMode'], '"HairpinVeth" is not allowed; did you mean "hairpin-veth"?'],
    [{ kind: 'KubeletConfig' }, ['kind'], '"KubeletConfig" is not allowed; write KubeletConfiguration'],
    [
      { featureGates: { AllBeta: 'true' } },
      ['featureGates', 'AllBeta'],
      '"true" is not true or false; write true without quotes',
    ],
    [
      { logging: { options: { json: { infoBufferSize: 'big' } } } },
      ['logging', 'options', 'json', 'infoBufferSize'],
      '"big" is not a quantity; write it like 100Mi',
    ],
    ['maxPods: 3', [], '"maxPods: 3" is not a map'],
    [null, [], 'null is not a map'],
  ])('%j is an error', (config, path, text) => {
    const [finding, ...more] = check(config);
    expect(more).toEqual([]);
    expect(finding).toMatchObject({ severity: 'error', path });
    expect([finding?.message, finding?.hint].filter(Boolean).join('; ')).toBe(text);
  });

  it('an invalid header is reported without its value, which can be a token', () => {
    expect(JSON.stringify(check({ staticPodURLHeader: { Authorization: 'Bearer hunter2' } }))).not.toContain('hunter2');
  });

  it('has a warning for a field without effect', () => {
    expect(check({ streamingConnectionIdleTimeout: '5m' }, 36)).toMatchObject([
      { severity: 'warning', path: ['streamingConnectionIdleTimeout'] },
    ]);
    expect(check({ streamingConnectionIdleTimeout: '5m' }, 33)).toEqual([]);
  });

  it('has its feature gates checked', () => {
    expect(check({ featureGates: { SidecarContainers: true } }, 37)).toMatchObject([
      { severity: 'error', path: ['featureGates', 'SidecarContainers'] },
    ]);
    expect(check({ featureGates: { NodeSwap: false } })).toMatchObject([
      { severity: 'error', path: ['featureGates', 'NodeSwap'] },
    ]);
  });

  it.each(['__proto__', 'constructor', 'hasOwnProperty'])('a field named %s causes exactly one error', (name) => {
    expect(check(JSON.parse(`{"${name}": 1}`))).toHaveLength(1);
  });
});

describe('the values in a kubelet configuration', () => {
  it.each(['maxPods', 'podsPerCore', 'registryPullQPS', 'kubeAPIBurst', 'maxOpenFiles', 'maxParallelImagePulls'])(
    'a negative %s is rejected, as the kubelet rejects it',
    async (field) => {
      const catalogue = await loadCatalogue(36);
      expect(catalogue.checkKubeletConfig({ [field]: -1 })).toMatchObject([{ severity: 'error', path: [field] }]);
      expect(catalogue.checkKubeletConfig({ [field]: 10 })).toEqual([]);
    },
  );

  it('has durations formatted like in Go, and no other changes', async () => {
    const config = {
      syncFrequency: '60s',
      authentication: { webhook: { cacheTTL: '120s' } },
      evictionSoftGracePeriod: { 'memory.available': '90s' },
      maxPods: 60,
      imageMinimumGCAge: 'soon',
      noSuchField: '60s',
    };
    expect((await loadCatalogue(36)).canonicalKubeletConfig(config)).toEqual({
      ...config,
      syncFrequency: '1m0s',
      authentication: { webhook: { cacheTTL: '2m0s' } },
    });
  });
});

describe('values that 1.38 added to old fields', () => {
  it.each([
    { systemReserved: { cpu: '1', 'hugepages-2Mi': '64Mi' } },
    { kubeReserved: { 'hugepages-1Gi': '2Gi' } },
    { memoryReservationPolicy: 'Soft' },
  ])('%j is an error only before 1.38', (config) => {
    expect(check(config, 37)).toMatchObject([{ severity: 'error' }]);
    expect(check(config, 38)).toEqual([]);
  });

  it.each([
    [{ 'hugepages-2Mi': '3Mi' }, 'is not a multiple of the page size 2Mi'],
    [{ 'hugepages-2Mi': '-2Mi' }, 'is not a positive quantity'],
    [{ 'hugepages-big': '2Mi' }, 'has no valid page size'],
    [{ hugepages: '2Mi' }, 'is not allowed in systemReserved'],
  ])('the reservation %j is an error', (systemReserved, message) => {
    expect(check({ systemReserved }, 38)).toMatchObject([
      { severity: 'error', message: expect.stringContaining(message) },
    ]);
  });
});
