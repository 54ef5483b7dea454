import { beforeAll, describe, expect, it } from 'vitest';
import { type Catalogue, loadCatalogue } from '../../../src/kubernetes/catalogue.ts';
import { COMPONENTS, type Component } from '../../../src/kubernetes/component.ts';
import { checkType, isKnownType } from '../../../src/kubernetes/flags/flag-types.ts';
import { asProblem } from '../../../src/kubernetes/problem.ts';
import { ETCD_MINORS } from '../../../src/kubernetes/versions/etcd-releases.ts';
import { KNOWN_MINORS } from '../../../src/kubernetes/versions/version.ts';
import { etcdCheckFlags, KUBEADM_DEFAULTS } from '../../support/kubeadm-defaults.ts';
import { errorsOf } from '../rules/check.ts';

const catalogues = new Map<number, Catalogue>();
const of = (minor: number): Catalogue => {
  const catalogue = catalogues.get(minor);
  if (!catalogue) throw new Error(`1.${minor}`);
  return catalogue;
};
const check = (component: Component, name: string, values: string | readonly string[], minor = 36) =>
  of(minor).checkFlag(component, name, typeof values === 'string' ? [values] : values);

beforeAll(async () => {
  for (const minor of KNOWN_MINORS) catalogues.set(minor, await loadCatalogue(minor));
});

describe('the flags of kubeadm', () => {
  it.each(KNOWN_MINORS)('are all valid in 1.%i', (minor) => {
    for (const [component, flags] of KUBEADM_DEFAULTS) {
      for (const [name, values] of flags) {
        expect({ component, name, findings: check(component as Component, name, values, minor) }).toEqual({
          component,
          name,
          findings: [],
        });
      }
      expect(errorsOf(component as Component, flags, component === 'etcd' ? {} : { minor })).toEqual([]);
    }
  });

  it.each(ETCD_MINORS)('include the consistency check with the name that etcd %s uses', (etcd) => {
    const catalogue = of(36).withEtcd(etcd);
    for (const [name, value] of Object.entries(etcdCheckFlags(etcd))) {
      expect(catalogue.checkFlag('etcd', name, [value])).toEqual([]);
    }
  });
});

describe('an unknown flag', () => {
  it('is an error with the most similar name', () => {
    expect(check('kube-apiserver', 'audit-log-max-age', '30')).toEqual([
      {
        severity: 'error',
        message: 'kube-apiserver 1.36 has no flag --audit-log-max-age',
        hint: 'did you mean "audit-log-maxage"?',
      },
    ]);
  });

  it('is also an error if it only removes a default', () => {
    expect(check('kube-apiserver', 'profilng', [])).toMatchObject([
      { severity: 'error', hint: 'did you mean "profiling"?' },
    ]);
  });

  it.each([
    ['--profiling', 'write profiling, without leading dashes'],
    ['-profiling', 'write profiling, without leading dashes'],
    ['audit_log_path', 'write audit-log-path'],
    ['profiling=false', 'separate name and value: profiling: "false"'],
    ['cluster-cidr', 'it is a flag of kube-controller-manager'],
    ['constructor', undefined],
    ['__proto__', undefined],
    ['', undefined],
  ])('the spelling %j gets the hint %j', (name, hint) => {
    const [finding] = check('kube-apiserver', name, 'x');
    expect(finding).toMatchObject({ severity: 'error' });
    expect(finding?.hint).toBe(hint);
  });

  it.each<[Component, string, number[]]>([
    ['kube-apiserver', 'cloud-provider', []],
    ['kube-apiserver', 'coordinated-leadership-retry-period', [34, 35, 36, 37]],
    ['kube-scheduler', 'min-compatibility-version', [35, 36, 37]],
    ['kube-apiserver', 'tls-curve-preferences', [36, 37]],
    ['kube-controller-manager', 'controller-shutdown-timeout', [35, 36, 37]],
    ['kube-controller-manager', 'concurrent-resourceclaim-syncs', [36, 37]],
    ['kube-controller-manager', 'concurrent-disruption-syncs', [37]],
    ['kube-controller-manager', 'concurrent-service-syncs', [33, 34, 35, 36]],
    ['kubelet', 'pod-infra-container-image', [33, 34]],
    ['kubelet', 'cloud-config', [33]],
    ['kubelet', 'register-schedulable', [33]],
    ['kubelet', 'containerd', [33, 34, 35, 36]],
    ['kubelet', 'storage-driver-user', [33, 34, 35, 36]],
    ['kubelet', 'housekeeping-interval', [33, 34, 35, 36, 37]],
  ])('%s --%s exists, up to 1.37, exactly in %j', (component, name, minors) => {
    expect(KNOWN_MINORS.filter((minor) => minor <= 37 && of(minor).find(component, name))).toEqual(minors);
  });

  it('has a message with the version that removed it and what to do instead', () => {
    expect(check('kubelet', 'pod-infra-container-image', 'pause:3.10', 35)).toEqual([
      {
        severity: 'error',
        message: 'kubelet 1.35 has no flag --pod-infra-container-image: it was removed in 1.35',
        hint: 'set the sandbox image in the configuration of the container runtime',
      },
    ]);
    expect(check('kube-apiserver', 'cloud-provider', 'external', 33)[0]?.message).toContain('removed in 1.33');
  });

  it.each([
    ['kubelet', 'container-runtime', 'remote', '1.27', 'remove it'],
    ['kubelet', 'network-plugin', 'cni', '1.24', 'remove it'],
    ['kube-apiserver', 'insecure-port', '0', '1.24', 'remove it'],
    ['kube-controller-manager', 'pod-eviction-timeout', '1m', '1.27', 'default-unreachable-toleration-seconds'],
    ['kube-controller-manager', 'experimental-cluster-signing-duration', '1h', '1.25', '--cluster-signing-duration'],
  ] as const)(
    'a removed flag from an old configuration is recognized: %s --%s',
    (component, flag, value, removed, hint) => {
      const message = `${component} 1.36 has no flag --${flag}: it was removed in ${removed}`;
      expect(check(component, flag, value, 36)).toEqual([
        { severity: 'error', message, hint: expect.stringContaining(hint) },
      ]);
    },
  );

  it.each(['kubelet', 'kube-controller-manager'] as const)(
    '%s rejects an in-tree cloud provider, and the hint suggests external',
    (component) => {
      expect(check(component, 'cloud-provider', 'external', 36)).toEqual([]);
      expect(check(component, 'cloud-provider', 'aws', 36)).toMatchObject([
        { severity: 'error', hint: 'write external' },
      ]);
    },
  );

  it.each(KNOWN_MINORS)('is an error in 1.%i', (minor) => {
    expect(check('kube-scheduler', 'quite-unheard-of', 'x', minor)).toMatchObject([
      { severity: 'error', message: `kube-scheduler 1.${minor} has no flag --quite-unheard-of` },
    ]);
    expect(check('kube-scheduler', 'profilng', 'x', minor)).toMatchObject([{ severity: 'error' }]);
    expect(check('kube-scheduler', '', 'x', 37)).toMatchObject([{ severity: 'error' }]);
  });

  it('has a message with the version that added it', () => {
    expect(check('kube-scheduler', 'min-compatibility-version', '1.33', 34)[0]?.message).toBe(
      'kube-scheduler 1.34 has no flag --min-compatibility-version yet: it was added in 1.35',
    );
  });
});

describe('flags of etcd', () => {
  it('depend on the version of etcd, not of Kubernetes', () => {
    const older = of(34).withEtcd('3.5');
    expect(older.etcdMinor).toBe('3.5');
    expect(older.checkFlag('etcd', 'experimental-initial-corrupt-check', ['true'])).toEqual([]);
    expect(older.checkFlag('etcd', 'feature-gates', ['InitialCorruptCheck=true'])[0]?.message).toBe(
      'etcd 3.5 has no flag --feature-gates yet: it was added in 3.6',
    );
  });

  it('flags that etcd 3.6 deprecates are reported with their replacement', () => {
    expect(of(36).checkFlag('etcd', 'experimental-compaction-batch-limit', ['100'])).toEqual([
      {
        severity: 'warning',
        message: 'etcd 3.6: --experimental-compaction-batch-limit is deprecated',
        hint: 'use --compaction-batch-limit instead',
      },
    ]);
  });

  it('flags that etcd 3.7 removed are errors in that version', () => {
    expect(of(37).checkFlag('etcd', 'experimental-initial-corrupt-check', ['true'])).toEqual([
      {
        severity: 'error',
        message: 'etcd 3.7 has no flag --experimental-initial-corrupt-check: it was removed in 3.7',
        hint: 'use --feature-gates=InitialCorruptCheck=true',
      },
    ]);
    expect(of(36).checkFlag('etcd', 'enable-v2', ['true'])[0]?.message).toContain('removed in 3.6');
  });

  it('listen URLs must use IP addresses, not host names', () => {
    expect(of(36).checkFlag('etcd', 'listen-client-urls', ['https://cp1.example.com:2379'])).toMatchObject([
      { severity: 'error', hint: 'etcd listens only on IP addresses, not on host names' },
    ]);
    expect(of(36).checkFlag('etcd', 'advertise-client-urls', ['https://cp1.example.com:2379'])).toEqual([]);
  });
});

describe('a deprecated flag', () => {
  it('gets a warning with the text of the program', () => {
    expect(check('kube-apiserver', 'apiserver-count', '3')).toMatchObject([{ severity: 'warning' }]);
  });

  it('a deprecated kubelet flag is reported with the field that replaces it', () => {
    expect(check('kubelet', 'max-pods', '200')).toEqual([
      {
        severity: 'warning',
        message: 'kubelet 1.36: --max-pods is deprecated',
        hint: 'set spec.kubelet.config.maxPods instead',
      },
    ]);
  });

  it('gets no warning if it only removes a default', () => {
    expect(check('kube-apiserver', 'apiserver-count', [])).toEqual([]);
  });

  it('can be deprecated in some versions only', () => {
    expect(check('kube-apiserver', 'enable-logs-handler', 'true', 36)).toHaveLength(1);
    expect(check('kube-apiserver', 'enable-logs-handler', 'true', 37)).toEqual([]);
  });
});

describe('the value of a flag', () => {
  it('has a type with a check', () => {
    for (const minor of KNOWN_MINORS) {
      for (const component of COMPONENTS) {
        for (const { name, takes } of of(minor).flags(component))
          expect([name, takes, isKnownType(takes)]).toEqual([name, takes, true]);
      }
    }
  });

  it.each<[Component, string, string]>([
    ['kube-apiserver', 'profiling', 'yes'],
    ['kube-apiserver', 'profiling', ''],
    ['kube-apiserver', 'audit-log-maxage', 'thirty'],
    ['kube-apiserver', 'audit-log-maxage', '30d'],
    ['kube-apiserver', 'max-requests-inflight', 'banana'],
    ['kube-apiserver', 'request-timeout', '60'],
    ['kube-apiserver', 'event-ttl', '1d'],
    ['kube-apiserver', 'bind-address', '10.0.0.999'],
    ['kube-apiserver', 'bind-address', 'fe80::1%eth0'],
    ['kube-apiserver', 'secure-port', '99999'],
    ['kube-apiserver', 'secure-port', '0'],
    ['kube-apiserver', 'goaway-chance', '0.5'],
    ['kube-apiserver', 'audit-log-batch-throttle-qps', 'fast'],
    ['kube-apiserver', 'service-node-port-range', '32767-30000'],
    ['kube-apiserver', 'service-node-port-range', '30000-99999'],
    ['kube-apiserver', 'service-cluster-ip-range', '10.96.0.0'],
    ['kube-apiserver', 'tls-curve-preferences', 'X25519'],
    ['kube-apiserver', 'tls-sni-cert-key', '/a.crt'],
    ['kube-apiserver', 'v', '-1'],
    ['kube-apiserver', 'v', 'debug'],
    ['kube-apiserver', 'vmodule', 'cache'],
    ['kube-apiserver', 'version', 'true'],
    ['kube-apiserver', 'log-json-info-buffer-size', '1MB'],
    ['kube-apiserver', 'allow-metric-labels', 'a'],
    ['kube-apiserver', 'oidc-required-claim', 'groups'],
    ['kube-apiserver', 'feature-gates', 'AllBeta'],
    ['kube-apiserver', 'feature-gates', 'AllBeta=on'],
    ['kube-apiserver', 'tls-min-version', 'TLS1.2'],
    ['kube-apiserver', 'tls-cipher-suites', 'TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA265'],
    ['kube-apiserver', 'authorization-mode', 'Node,Rbac'],
    ['kube-apiserver', 'cors-allowed-origins', 'a"b'],
    ['kube-apiserver', 'kubelet-port', '-1'],
    ['kube-controller-manager', 'concurrent-gc-syncs', '3000000000'],
    ['kube-controller-manager', 'node-eviction-rate', 'low'],
    ['kube-controller-manager', 'node-monitor-period', '5 s'],
    ['kubelet', 'register-with-taints', 'a=b:Never'],
    ['kubelet', 'reserved-memory', '0:memory'],
    ['kubelet', 'eviction-hard', 'memory.available=1Gi'],
    ['kubelet', 'manifest-url-header', 'Authorization'],
    ['kubelet', 'system-reserved', 'cpu'],
    ['kubelet', 'feature-gates', 'AllBeta=maybe'],
    ['kubelet', 'cloud-provider', 'aws'],
    ['kubelet', 'node-ip', '10.0.0.11,eth0'],
    ['etcd', 'snapshot-count', '-5'],
    ['etcd', 'max-concurrent-streams', '4294967296'],
    ['etcd', 'initial-cluster-state', 'joined'],
    ['etcd', 'listen-peer-urls', '10.0.0.11:2380'],
    ['etcd', 'listen-peer-urls', 'https://10.0.0.11'],
    ['etcd', 'listen-peer-urls', 'https://10.0.0.11:2380/'],
    ['etcd', 'advertise-client-urls', 'https://fd00::1:2379'],
    ['etcd', 'auto-compaction-mode', 'hourly'],
    ['etcd', 'tls-min-version', 'VersionTLS12'],
  ])('%s --%s=%s is an error', (component, name, value) => {
    expect(check(component, name, value).filter((f) => f.severity === 'error')).toHaveLength(1);
  });

  it.each<[Component, string, string]>([
    ['kube-apiserver', 'profiling', 'T'],
    ['kube-apiserver', 'audit-log-maxage', '0x1E'],
    ['kube-apiserver', 'request-timeout', '1m30s'],
    ['kube-apiserver', 'service-node-port-range', '30000+2767'],
    ['kube-apiserver', 'tls-sni-cert-key', '/a.crt,/a.key:*.example.com,b'],
    ['kube-apiserver', 'feature-gates', 'kube:AllBeta=false,WatchList=true'],
    ['kube-apiserver', 'runtime-config', 'apps/v1'],
    ['kube-apiserver', 'tls-cipher-suites', 'TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305,TLS_AES_128_GCM_SHA256'],
    ['kube-apiserver', 'goaway-chance', '0.001'],
    ['kube-apiserver', 'vmodule', 'cache=5,*server=2'],
    ['kube-apiserver', 'service-cluster-ip-range', 'fd00:96::/112,10.96.0.0/16'],
    ['kube-controller-manager', 'cluster-signing-cert-file', ''],
    ['kube-controller-manager', 'secure-port', '0'],
    ['kubelet', 'node-labels', 'node.kubernetes.io/x,a=b'],
    ['etcd', 'cors', '*'],
    ['etcd', 'listen-metrics-urls', 'unix:///run/m.sock,http://localhost:2381'],
    ['etcd', 'feature-gates', 'CompactHashCheck=true'],
  ])('%s --%s=%s is valid', (component, name, value) => {
    expect(check(component, name, value)).toEqual([]);
  });

  it('is reported with what is wrong and what to write', () => {
    expect(check('kube-apiserver', 'request-timeout', '60')).toEqual([
      {
        severity: 'error',
        message: '--request-timeout: "60" is not a duration: the unit is missing',
        hint: 'write 60s, 60m or 60h',
      },
    ]);
    expect(check('kube-apiserver', 'authorization-mode', 'Node,Rbac')[0]?.hint).toBe('did you mean "RBAC"?');
  });

  it('is never shown if it is a password, and truncated if it is long', () => {
    expect(JSON.stringify(check('etcd', 'discovery-password', ['hunter2', 'hunter3']))).not.toContain('hunter');
    expect(check('kube-apiserver', 'audit-log-maxage', 'x'.repeat(5000))[0]?.message.length).toBeLessThan(200);
  });

  it('can be repeated only if every value takes effect', () => {
    expect(check('kube-apiserver', 'service-account-issuer', ['https://a', 'https://b'])).toEqual([]);
    expect(check('kube-apiserver', 'audit-log-path', ['/a', '/b'])).toEqual([
      {
        severity: 'warning',
        message: '--audit-log-path is set 2 times, but only the last value takes effect',
        hint: 'use one value',
      },
    ]);
    expect(check('etcd', 'listen-client-urls', ['http://10.0.0.1:1', 'http://10.0.0.1:2'])[0]?.hint).toBe(
      'join them with commas',
    );
  });

  it('every value is accepted or rejected with a reason, and malformed integers, booleans and durations are never accepted', () => {
    const types = new Set(COMPONENTS.flatMap((component) => [...of(36).flags(component)].map(({ takes }) => takes)));
    const strict = [...types].filter((type) => /^(?:u?int\d*|bool|duration)$/.test(type));
    expect(strict).toEqual(expect.arrayContaining(['int', 'bool', 'duration']));
    for (const value of ['', ',', '=', ':', ';', '"', '%', '\n', '\u0000', '1'.repeat(400), '-', '[', 'https://[']) {
      for (const type of types) {
        const problem = checkType(type, value);
        const reason = problem && asProblem(problem).message;
        if (reason || strict.includes(type))
          expect(reason, `${type} ${JSON.stringify(value)}`).toMatch(/^(?!.*undefined)[a-z]+ ./s);
      }
    }
  });
});

describe('admission plugins and controllers', () => {
  it('are all reported as errors if 1.36 does not have them', () => {
    expect(check('kube-apiserver', 'enable-admission-plugins', 'NodeRestriction,AlwaysPullImage,Mine')).toMatchObject([
      { severity: 'error', hint: 'did you mean "AlwaysPullImages"?' },
      { severity: 'error', message: expect.stringContaining('kube-apiserver 1.36 has no admission plugin "Mine"') },
    ]);
    expect(check('kube-controller-manager', 'controllers', '*,-nodelifecycl')).toMatchObject([
      { severity: 'error', hint: 'did you mean "nodelifecycle"?' },
    ]);
  });

  it('are accepted with all their names', () => {
    expect(check('kube-controller-manager', 'controllers', '*,-ttl,bootstrapsigner,token-cleaner-controller')).toEqual(
      [],
    );
    expect(check('kube-apiserver', 'disable-admission-plugins', '')).toEqual([]);
    expect(check('kube-apiserver', 'disable-admission-plugins', 'PodGroupProtection')).toEqual([]);
  });

  it('names from a later version are errors in an older version', () => {
    expect(check('kube-apiserver', 'enable-admission-plugins', 'JobValidation', 35)).toEqual([
      {
        severity: 'error',
        message:
          '--enable-admission-plugins: kube-apiserver 1.35 has no admission plugin "JobValidation" yet: it was added in 1.36',
      },
    ]);
  });

  it.each(KNOWN_MINORS)('unknown names are errors in 1.%i', (minor) => {
    expect(check('kube-apiserver', 'enable-admission-plugins', 'Mine', minor)).toMatchObject([{ severity: 'error' }]);
    expect(check('kube-controller-manager', 'controllers', 'mine', minor)).toMatchObject([{ severity: 'error' }]);
  });

  it.each([
    'service',
    'route',
    'cloud-node-lifecycle',
    'service-lb-controller',
    'node-route-controller',
    'cloud-node-lifecycle-controller',
  ])('the cloud controller %s cannot even be turned off since 1.37', (name) => {
    for (const minor of KNOWN_MINORS) {
      const messages = check('kube-controller-manager', 'controllers', `*,-${name}`, minor).map((f) => f.message);
      expect(messages).toEqual(minor < 37 ? [] : [expect.stringContaining(`"${name}": it was removed in 1.37`)]);
    }
  });
});

describe('feature gates', () => {
  it('are all reported if they are invalid', () => {
    const messages = check('kube-apiserver', 'feature-gates', 'A=maybe,B,AllBeta=false,NoSuchGate=true').map(
      ({ message }) => message,
    );
    expect(messages).toHaveLength(3);
    expect(messages.join()).toMatch(/A=maybe.*"B".*NoSuchGate/);
  });
});
