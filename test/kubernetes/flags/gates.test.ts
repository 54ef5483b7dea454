import { beforeAll, describe, expect, it } from 'vitest';
import { type Catalogue, loadCatalogue } from '../../../src/kubernetes/catalogue.ts';
import { readGates } from '../../../src/kubernetes/flags/gates.ts';
import { KNOWN_MINORS } from '../../../src/kubernetes/versions/version.ts';

const catalogues = new Map<number, Catalogue>();
beforeAll(async () => {
  for (const minor of KNOWN_MINORS) catalogues.set(minor, await loadCatalogue(minor));
});
const check = (minor: number, gates: string) =>
  catalogues.get(minor)?.checkFlag('kube-apiserver', 'feature-gates', [gates]) ?? [];
const severities = (minor: number, gates: string) => check(minor, gates).map((f) => f.severity);

describe('a feature gate', () => {
  it('a misspelled gate is an error that suggests the most similar name', () => {
    expect(check(36, 'WatchLst=true')).toMatchObject([
      {
        severity: 'error',
        message: 'kube-apiserver 1.36 has no feature gate WatchLst',
        hint: 'did you mean "WatchList"?',
      },
    ]);
  });

  it.each([
    ['AppArmor', 33],
    ['PodDisruptionConditions', 34],
    ['ComponentSLIs', 35],
    ['StructuredAuthorizationConfiguration', 36],
    ['SidecarContainers', 37],
    ['APIServerTracing', 37],
    ['SchedulerQueueingHints', 37],
    ['DynamicResourceAllocation', 38],
  ])('%s does not exist since 1.%i', (gate, removed) => {
    for (const minor of KNOWN_MINORS) {
      const messages = check(minor, `${gate}=true`)
        .filter((f) => f.severity === 'error')
        .map((f) => f.message);
      const expected = `kube-apiserver 1.${minor} has no feature gate ${gate}: it was removed in 1.${removed}`;
      expect(messages).toEqual(minor < removed ? [] : [expected]);
    }
  });

  it.each([
    ['ClientsAllowCARotation', 36],
    ['PodCertificateRequest', 34],
    ['DefaultPodSysctls', 37],
  ])('%s does not exist before 1.%i', (gate, added) => {
    for (const minor of KNOWN_MINORS) {
      const early = check(minor, `${gate}=true`).some((f) => f.message.includes(`it was added in 1.${added}`));
      expect(early).toBe(minor < added);
    }
  });

  it('is checked for the emulated version until an upgrade is finished', () => {
    const during = (gates: string) =>
      catalogues
        .get(36)
        ?.checkFlag('kube-apiserver', 'feature-gates', [gates], 35)
        .map(({ message }) => message);
    expect(check(36, 'ImageVolume=false').length + check(35, 'ClientsAllowCARotation=true').length).toBeGreaterThan(0);
    expect(during('ClientsAllowCARotation=true')).toEqual([expect.stringContaining('emulates 1.35')]);
    expect(during('ImageVolume=false')).toEqual([]);
  });

  it('a locked gate cannot be changed, and setting it has no effect', () => {
    expect(check(36, 'InPlacePodVerticalScaling=false')).toMatchObject([
      {
        severity: 'error',
        message: 'the feature gate InPlacePodVerticalScaling cannot be set to false: it is locked to true in 1.36',
      },
    ]);
    expect(severities(36, 'InPlacePodVerticalScaling=true')).toEqual(['warning']);
    expect(severities(34, 'InPlacePodVerticalScaling=false')).toEqual([]);
  });

  it.each([
    ['DisableCPUQuotaWithExclusiveCPUs', 37],
    ['PortForwardWebsockets', 38],
  ])('%s cannot be turned off since 1.%i', (gate, locked) => {
    const isLocked = (minor: number) => check(minor, `${gate}=false`).some((f) => f.message.includes('it is locked'));
    expect([isLocked(locked - 1), isLocked(locked)]).toEqual([false, true]);
  });

  it('a gate that depends on a disabled gate is an error in versions that check dependencies', () => {
    expect(check(36, 'GracefulNodeShutdown=false')).toMatchObject([
      { severity: 'error', hint: 'set GracefulNodeShutdownBasedOnPodPriority=false too' },
      { severity: 'error', hint: 'set WindowsGracefulNodeShutdown=false too' },
    ]);
    expect(check(35, 'DRADeviceTaintRules=true')).toMatchObject([
      { severity: 'error', hint: 'set DRADeviceTaints=true too' },
    ]);
    expect(check(35, 'DRADeviceTaintRules=true,DRADeviceTaints=true')).toEqual([]);
    expect(check(34, 'GracefulNodeShutdown=false')).toEqual([]);
  });

  it('can be missing in a single program', () => {
    const gate = 'ControllerManagerReleaseLeaderElectionLockOnExit=true';
    expect(check(36, gate)).toEqual([]);
    expect(catalogues.get(36)?.checkFlag('kube-scheduler', 'feature-gates', [gate])).toMatchObject([
      { severity: 'error' },
    ]);
  });

  it('can be those of the controller manager alone', () => {
    const findings = (['kube-apiserver', 'kube-controller-manager', 'kube-scheduler'] as const).map((program) =>
      catalogues.get(38)?.checkFlag(program, 'feature-gates', ['LeaderElectionRecovery=true']),
    );
    expect(findings.map((each) => each?.some(({ severity }) => severity === 'error'))).toEqual([true, false, true]);
  });

  it('can have a dependency disabled through AllAlpha or AllBeta', () => {
    const ends = (gates: string) => KNOWN_MINORS.filter((minor) => severities(minor, gates).includes('error'));
    expect(ends('AllAlpha=true,AllBeta=false')).toEqual(KNOWN_MINORS.filter((minor) => minor >= 35));
    expect(severities(36, 'AllAlpha=true')).toEqual([]);
    expect(ends('AllAlpha=true,AllBeta=true')).toEqual([]);
    expect(check(36, 'AllAlpha=true,AllBeta=false')[0]?.hint).toBe('set StorageVersionAPI=false too');
  });

  it.each(KNOWN_MINORS)('an unknown gate is an error in 1.%i', (minor) => {
    expect(severities(minor, 'QuiteUnheardOf=true')).toEqual(['error']);
  });

  it.each(['constructor', '__proto__', 'toString'])('a gate named %s is an error, like any unknown gate', (gate) => {
    expect(severities(36, `${gate}=true`)).toEqual(['error']);
  });

  it('etcd gates depend on the etcd version', () => {
    const catalogue = catalogues.get(36);
    const of = (etcd: '3.6' | '3.7', gates: string) =>
      catalogue?.withEtcd(etcd).checkFlag('etcd', 'feature-gates', [gates]);
    expect(of('3.6', 'InitialCorruptCheck=true')).toEqual([]);
    expect(of('3.6', 'FastLeaseKeepAlive=false')).toMatchObject([
      { severity: 'error', message: 'etcd 3.6 has no feature gate FastLeaseKeepAlive yet: it was added in 3.7' },
    ]);
    expect(of('3.7', 'FastLeaseKeepAlive=false')).toEqual([]);
    expect(of('3.7', 'InitialCorruptChek=true')).toMatchObject([{ hint: 'did you mean "InitialCorruptCheck"?' }]);
  });

  it('can have a component prefix and be set in several values', () => {
    expect([...readGates(['kube:A=true, B=0', 'C=F', 'broken', '=true'])]).toEqual([
      ['A', true],
      ['B', false],
      ['C', false],
    ]);
  });
});
