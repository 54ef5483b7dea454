import { below, isList, type Json, type JsonMap, listAt, sameJson, textAt, textsAt } from '../../util/json.ts';
import { quote } from '../../util/text.ts';
import { normalizeSysctl } from '../kubelet/admission.ts';
import type { ValueProblem } from '../problem.ts';
import { withHint } from '../problem.ts';
import { parseDuration } from '../values/duration.ts';
import { isLabelValue, isQualifiedName } from '../values/names.ts';
import { isWholeQuantity } from '../values/quantity.ts';
import { text } from './documents.ts';
import { missing } from './kubeconfig.ts';
import { contentProblem, keyPairProblem } from './pem.ts';
import { type FieldCheck, type FieldRules, type Problems, since, violation, warns } from './rule.ts';
import type { Settings } from './settings.ts';
import { endpointProblem, http2Problem, previousMinor } from './shared.ts';

/**
 * The values in KubeletConfiguration with which the kubelet does not start. The outer keys cite the source of a rule; the inner keys are
 * paths of fields, or '' for the entire configuration.
 */

const VALIDATION = 'pkg/kubelet/apis/config/validation/validation.go, ValidateKubeletConfiguration';

/**
 * A field that needs a feature gate, unless it is unset or has its default value.
 * @param sinceMinor the first minor version with this rule
 * @param beforeMinor the first one without it
 */
const gated =
  (gate: string, defaultValue: Json, sinceMinor = 0, beforeMinor = Infinity): FieldCheck =>
  (value, settings) => {
    const hasGate = settings.minor >= sinceMinor && settings.minor < beforeMinor;
    if (!hasGate || isUnsetOrEqual(value, defaultValue) || settings.gate(gate)) return undefined;
    return withHint(`needs the feature gate ${gate}`, `set featureGates: {${gate}: true}, or remove it`);
  };

/** Like `gated`, if only certain values of a field need the gate. The rule exists since 1.38, which has added these values. */
const gatedWords =
  (gate: string, ...words: readonly string[]): FieldCheck =>
  (value, settings, config) =>
    words.includes(String(value)) && gated(gate, '', 38)(value, settings, config);

/** Durations are compared by value: `1m` equals `60s`. */
function isUnsetOrEqual(value: Json | undefined, other: Json): boolean {
  if (value === undefined || value === null || sameJson(value, other) || String(value) === '') return true;

  const duration = parseDuration(String(value));
  return duration !== undefined && duration === parseDuration(String(other));
}

/** The duration in a field, in milliseconds. If it is unset or 0, the kubelet uses its default, `otherwise`. */
const durationAt = (config: JsonMap, field: string, otherwise = '0s') =>
  parseDuration(textAt(config, field)) || (parseDuration(otherwise) ?? 0);

const isOn = (config: JsonMap, field: string, otherwise: boolean) => (config[field] ?? otherwise) === true;

/** A problem of two fields, reported at the first one that is set. */
const atFirstSetField = (config: JsonMap, fields: readonly string[], problem: string) =>
  violation([fields.find((field) => (config[field] ?? null) !== null) ?? fields[0] ?? ''], problem);

/** What the kubelet checks when it starts, in the configuration merged from its file and flags. */
export const KUBELET_FIELDS: FieldRules = {
  [VALIDATION]: {
    cpuCFSQuotaPeriod: gated('CustomCPUCFSQuotaPeriod', '100ms'),
    imageMaximumGCAge: [
      gated('ImageMaximumGCAge', '0s'),
      (_, __, config) => {
        const maximumAge = durationAt(config, 'imageMaximumGCAge');
        const isShort = maximumAge > 0 && maximumAge <= durationAt(config, 'imageMinimumGCAge', '2m');
        return isShort && 'must be longer than imageMinimumGCAge, which is 2m by default';
      },
    ],
    imageMinimumGCAge: since(
      36,
      text((age) => (parseDuration(age) ?? 0) < 0 && 'is negative'),
    ),
    serverTLSBootstrap: gated('RotateKubeletServerCertificate', false),
    shutdownGracePeriod: [gated('GracefulNodeShutdown', '0s'), atLeastOneSecond],
    shutdownGracePeriodCriticalPods: [
      gated('GracefulNodeShutdown', '0s'),
      atLeastOneSecond,
      (_, settings, config) =>
        settings.gate('GracefulNodeShutdown') &&
        durationAt(config, 'shutdownGracePeriodCriticalPods') > durationAt(config, 'shutdownGracePeriod') &&
        'is longer than shutdownGracePeriod, which includes it',
    ],
    shutdownGracePeriodByPodPriority: [
      gated('GracefulNodeShutdownBasedOnPodPriority', []),
      (list, settings, config) =>
        ['GracefulNodeShutdown', 'GracefulNodeShutdownBasedOnPodPriority'].every(settings.gate) &&
        isList(list) &&
        list.length > 0 &&
        ['shutdownGracePeriod', 'shutdownGracePeriodCriticalPods'].some((field) => durationAt(config, field) > 0) &&
        withHint('cannot be combined with shutdownGracePeriod', 'remove one of them'),
    ],
    'memorySwap.swapBehavior': [gated('NodeSwap', ''), gatedWords('WorkloadControlledSwap', 'WorkloadControlledSwap')],
    'crashLoopBackOff.maxContainerRestartPeriod': gated('KubeletCrashLoopBackOffMax', null),
    imagePullCredentialsVerificationPolicy: gated('KubeletEnsureSecretPulledImages', ''),
    preloadedImagesVerificationAllowlist: gated('KubeletEnsureSecretPulledImages', []),
    enableSystemLogQuery: [
      gated('NodeLogQuery', false),
      (query, _, config) =>
        query === true && !isOn(config, 'enableSystemLogHandler', true) && 'needs enableSystemLogHandler: true',
    ],
    memoryReservationPolicy: [
      gated('MemoryQoS', 'None', 36),
      gatedWords('NodeMemoryReservationPolicy', 'Soft', 'Hard'),
    ],
    defaultPodSysctls: [gated('DefaultPodSysctls', {}, 37), since(37, defaultSysctlViolations)],
    serverCertificateKeyAlgorithm: since(
      38,
      text(
        (algorithm, _, config) =>
          algorithm.startsWith('ML-DSA') &&
          textAt(config, 'tlsMinVersion') !== 'VersionTLS13' &&
          withHint(`${algorithm} needs TLS 1.3`, 'set tlsMinVersion: VersionTLS13'),
      ),
    ),
    topologyManagerPolicyOptions: gated('TopologyManagerPolicyOptions', {}),
    'logging.format': gated('LoggingBetaOptions', 'text'),
    'logging.options.text.infoBufferSize': gated('LoggingAlphaOptions', '0'),
    'logging.options.json.infoBufferSize': gated('LoggingAlphaOptions', '0'),
    tracing: gated('KubeletTracing', null, 0, 34),
    '': (_, __, config) => {
      const low = config['imageGCLowThresholdPercent'] ?? 80;
      const high = config['imageGCHighThresholdPercent'] ?? 85;
      const problem = `imageGCLowThresholdPercent (${low}) must be less than imageGCHighThresholdPercent (${high})`;
      return (
        low >= high && atFirstSetField(config, ['imageGCHighThresholdPercent', 'imageGCLowThresholdPercent'], problem)
      );
    },
    maxParallelImagePulls: (pulls, _, config) =>
      Number(pulls ?? 1) > 1 &&
      isOn(config, 'serializeImagePulls', false) &&
      withHint('must be 1 with serializeImagePulls: true', 'remove one of them'),
    runOnce: (runOnce) => runOnce === true && withHint('is no longer supported', 'remove it'),
    enforceNodeAllocatable: enforcementProblems,
    reservedSystemCPUs: [
      text((cpus) => {
        const isValid = cpus.split(',').every((range) => {
          const [, first, last = first] = /^\+?(\d+)(?:-\+?(\d+))?$/.exec(range) ?? [];
          return first !== undefined && Number(first) <= Number(last);
        });
        return !isValid && withHint(`${quote(cpus)} is not a list of CPUs`, 'write it like 0-1,8');
      }),
      text((_, __, config) => {
        const other = ['systemReservedCgroup', 'kubeReservedCgroup'].find((field) => textAt(config, field));
        return other && withHint(`cannot be combined with ${other}`, 'remove one of them');
      }),
    ],
    memoryThrottlingFactor: [
      (factor) =>
        !(Number(factor ?? 0.9) > 0 && Number(factor ?? 0.9) <= 1) && `${factor} must be greater than 0 and at most 1`,
      // before 1.37, 0.9 was the default, so that value needs no gate
      gated('MemoryQoS', 0.9, 37),
    ],
    podLogsDir: text(
      (dir) =>
        !/^(\/|(\/(?!\.{0,2}(\/|$))[^/\u0080-\uffff]+)*)$/.test(dir) &&
        withHint(`${quote(dir)} is not a normalized ASCII path`, 'write it like /var/log/pods'),
    ),
  },
  'pkg/util/taints/taints.go, CheckTaintValidation': {
    'registerWithTaints[].key': (key) =>
      !isQualifiedName(String(key ?? '')) && `${quote(String(key ?? ''))} is not a taint key`,
    'registerWithTaints[].value': text((value) => !isLabelValue(value) && `${quote(value)} is not a taint value`),
    'registerWithTaints[].timeAdded': (time) => Boolean(time) && withHint('cannot be set', 'remove it'),
  },
  'pkg/kubelet/images/pullmanager/image_pull_policies.go, getAllowlistImagePattern': {
    preloadedImagesVerificationAllowlist: allowlistViolations,
  },
  'pkg/kubelet/apis/config/validation/validation_linux.go, validateKubeletOSConfiguration': {
    'userNamespaces.idsPerPod': (ids) => Number(ids ?? 0) % 65536 !== 0 && 'must be a multiple of 65536',
  },
  'staging/src/k8s.io/component-base: metrics/api/v1/validation.go, logs/api/v1/options.go, tracing/api/v1/config.go': {
    showHiddenMetricsForVersion: text(previousMinor),
    'logging.vmodule': (patterns, _, config) =>
      isList(patterns) &&
      patterns.length > 0 &&
      (textAt(config, 'logging', 'format') || 'text') !== 'text' &&
      withHint('only works with the log format text', 'remove it'),
    'logging.vmodule[].filePattern': (pattern) =>
      !/^[^=,]+$/.test(String(pattern ?? '')) && 'must be a file name without "=" and ","',
    'tracing.endpoint': text(endpointProblem),
  },
  [`${VALIDATION}; pkg/kubelet/cm/container_manager_linux.go, NewContainerManager, setupNode`]: {
    systemCgroups: text((group, _, config) => {
      if (group === '/') return 'must not be the root cgroup';
      return !textAt(config, 'cgroupRoot') && withHint('needs cgroupRoot', 'set cgroupRoot: /');
    }),
    // an existing cgroup can also be written as an absolute path
    cgroupRoot: text(
      (root, _, config) =>
        !root.startsWith('/') &&
        isOn(config, 'cgroupsPerQOS', true) &&
        withHint(`${quote(root)} is not an absolute path`, `write /${root}, and create this cgroup`),
    ),
  },
  'pkg/kubelet/logs/container_log_manager.go, parseMaxSize': {
    containerLogMaxSize: text(
      (size) =>
        !isWholeQuantity(size) && withHint(`${quote(size)} is not a whole number of bytes`, 'write it like 10Mi'),
    ),
  },
  'cmd/kubelet/app/server.go, InitializeTLS; pkg/kubelet/server/server.go': { '': tlsViolations },
  'pkg/kubelet/sysctl/allowlist.go, NewAllowlist': { 'allowedUnsafeSysctls[]': sysctlProblem },
  'pkg/kubelet/eviction/helpers.go, ParseThresholdConfig': {
    evictionSoft: (thresholds, _, config) =>
      Object.entries(textsAt(thresholds)).map(
        ([signal, threshold]) =>
          !['0%', '100%'].includes(threshold) &&
          below(config, 'evictionSoftGracePeriod', signal) === undefined &&
          violation([signal], withHint('needs a grace period', `set evictionSoftGracePeriod: {${signal}: 1m30s}`)),
      ),
  },
  'cmd/kubelet/app/server.go, getCgroupDriverFromCRI; cmd/kubelet/app/auth.go, BuildAuth': {
    cgroupDriver: warns(
      text(
        (driver) =>
          !['systemd', 'cgroupfs'].includes(driver) &&
          `${quote(driver)} is not systemd or cgroupfs, so the kubelet uses the driver of the container runtime`,
      ),
    ),
    'authentication.anonymous.enabled': warns(
      (enabled, _, config) =>
        enabled === true && isOn(config, 'enableServer', true) && 'the kubelet allows anonymous requests',
    ),
    'authorization.mode': warns(
      (mode, _, config) =>
        mode === 'AlwaysAllow' &&
        isOn(config, 'enableServer', true) &&
        'AlwaysAllow: every client of the kubelet can run commands in its pods',
    ),
  },
  // webhook authentication and authorization need an API client, which does not exist without a kubeconfig
  'cmd/kubelet/app/auth.go, BuildAuth': {
    '': (_, settings, config) => {
      if (settings.has('kubeconfig')) return [];

      const authenticates = (below(config, 'authentication', 'webhook', 'enabled') ?? true) === true;
      const authorizes = (textAt(config, 'authorization', 'mode') || 'Webhook') === 'Webhook';
      const message = 'the kubelet does not start: this setting needs an API server, but all nodes have "role: worker"';
      return [
        authenticates && { at: ['authentication', 'webhook', 'enabled'], message },
        authorizes && { at: ['authorization', 'mode'], message },
      ];
    },
  },
};

function atLeastOneSecond(period: Json | undefined, settings: Settings): ValueProblem {
  const duration = parseDuration(String(period)) ?? 0;
  return settings.gate('GracefulNodeShutdown') && duration !== 0 && duration < 1000 && 'must be 0s, or at least 1s';
}

function enforcementProblems(value: Json | undefined, _: Settings, config: JsonMap): Problems {
  const levels = isList(value) ? value.map(String) : ['pods'];
  // `levels` are the cgroups on which the kubelet enforces limits, such as `pods` or `kube-reserved`.
  const isLimited = levels.some((level) => level !== 'none');
  return [
    isLimited && levels.includes('none') && 'cannot combine "none" with other values',
    isLimited &&
      !isOn(config, 'cgroupsPerQOS', true) &&
      withHint('needs cgroupsPerQOS: true', 'set enforceNodeAllocatable: []'),
    ...levels.map((level, i) => {
      const reserved = /^(system|kube)-reserved/.exec(level)?.[1];
      if (levels.indexOf(level) < i) return `contains ${quote(level)} twice`;
      if (levels.includes(`${level}-compressible`)) return `cannot combine ${level} and ${level}-compressible`;
      if (!reserved) return undefined;
      if (!textAt(config, `${reserved}ReservedCgroup`)) return `${level} needs ${reserved}ReservedCgroup`;
      // pkg/kubelet/cm/node_container_manager_linux.go, enforceExistingCgroup: "cgroup is not configured properly"
      return !Object.keys(textsAt(config, `${reserved}Reserved`)).length && `${level} needs ${reserved}Reserved`;
    }),
  ];
}

function tlsViolations(_: Json | undefined, settings: Settings, config: JsonMap): Problems {
  const certificate = textAt(config, 'tlsCertFile');
  const key = textAt(config, 'tlsPrivateKeyFile');
  const caField = ['authentication', 'x509', 'clientCAFile'];
  const ca = textAt(config, ...caField);

  const hasPair = !isOn(config, 'serverTLSBootstrap', false) && certificate !== '' && key !== '';
  const hasServer = isOn(config, 'enableServer', true);
  const hasOnlyOne = Boolean(certificate) !== Boolean(key);

  const at = (field: readonly string[], problem: ValueProblem) => problem && violation(field, problem);
  return [
    missing(ca, settings, caField),
    hasPair && missing(certificate, settings, ['tlsCertFile']),
    hasPair && missing(key, settings, ['tlsPrivateKeyFile']),
    at(caField, ca !== '' && contentProblem(settings, ca, 'certificate')),
    at(['tlsPrivateKeyFile'], hasPair && keyPairProblem(settings, certificate, key)),
    // since 1.36, the kubelet starts, but has no certificate
    hasServer &&
      hasOnlyOne && {
        ...atFirstSetField(
          config,
          ['tlsCertFile', 'tlsPrivateKeyFile'],
          'needs both tlsCertFile and tlsPrivateKeyFile',
        ),
        isHarmless: settings.minor >= 36,
      },
    at(
      ['tlsCipherSuites'],
      hasServer && http2Problem(listAt(config, 'tlsCipherSuites').map(String), textAt(config, 'tlsMinVersion')),
    ),
  ];
}

const IMAGE = /^(?:[A-Za-z0-9.[\]:-]+\/)?[a-z0-9]+(?:[._-]+[a-z0-9]+)*(?:\/[a-z0-9]+(?:[._-]+[a-z0-9]+)*)*$/;
/** Matches an image name with its registry, as the kubelet requires it before 1.36 (reference.ParseNormalizedNamed). */
const COMPLETE = /^(?!(?:index\.)?docker\.io\/[^/]+$|index\.docker\.io\/)(?:[^/]*[.:][^/]*|localhost)\//;

function allowlistViolations(list: Json | undefined, settings: Settings, config: JsonMap): ValueProblem | Problems {
  const patterns = listAt(list).map(String);
  if (!patterns.length || !settings.gate('KubeletEnsureSecretPulledImages')) return undefined;
  if (config['imagePullCredentialsVerificationPolicy'] !== 'NeverVerifyAllowlistedImages')
    return 'needs imagePullCredentialsVerificationPolicy: NeverVerifyAllowlistedImages';

  return patterns.map((pattern, i) => {
    const isValid = pattern.endsWith('/*')
      ? /^[^\s*][^*]*\/\*$/.test(pattern) && pattern !== '/*'
      : IMAGE.test(pattern) && (settings.minor >= 36 || COMPLETE.test(pattern));
    const problem = withHint(
      `${quote(pattern)} is not an image name or prefix`,
      'write it like registry.example.com/app without a tag, or registry.example.com/*',
    );
    return !isValid && violation([i], problem);
  });
}

/** pkg/apis/policy/validation/validation.go, IsValidSysctlPattern. */
const SYSCTL = /^(?=.{1,253}$)(?:[a-z0-9](?:[-_a-z0-9]*[a-z0-9])?[./])*(?:[a-z0-9][-_a-z0-9]*)?[a-z0-9*]$/;
/** Kernel parameters with a separate value in each network or IPC namespace (component-helpers/node/util/sysctl/namespace.go). */
const NAMESPACED =
  /^(?:net\.|fs\.mqueue\.|kernel\.(?:sem|shmall|shmmax|shmmni|shm_rmid_forced|shm|msgmax|msgmnb|msgmni|msg)$)/;

function sysctlProblem(item: Json | undefined): ValueProblem {
  const name = String(item);
  if (!SYSCTL.test(name))
    return withHint(`${quote(name)} is not a sysctl name or prefix`, 'write it like net.core.somaxconn or net.*');

  return (
    !NAMESPACED.test(normalizeSysctl(name).replace(/\*.*$/, '')) &&
    withHint(`${quote(name)} applies to the whole machine, not to single pods`, 'remove it')
  );
}

function defaultSysctlViolations(sysctls: Json | undefined): Problems {
  return Object.keys(textsAt(sysctls)).map((name, i, names) => {
    const isRepeated = names.slice(0, i).some((other) => normalizeSysctl(other) === normalizeSysctl(name));
    const isName = SYSCTL.test(name) && !name.includes('*');
    const problem = isName
      ? sysctlProblem(name) || (isRepeated && `${quote(name)} is listed twice, with dots and with slashes`)
      : withHint(`${quote(name)} is not a sysctl name`, 'write it like net.core.somaxconn');
    return problem && violation([name], problem);
  });
}
