import { suggest } from '../../util/advice.ts';
import { isMap, type Json } from '../../util/json.ts';
import { oneOf, quote } from '../../util/text.ts';
import { readGates } from '../flags/gates.ts';
import type { ValueProblem } from '../problem.ts';
import { withHint } from '../problem.ts';
import { parseDuration } from '../values/duration.ts';
import { holds, isKeyOf, keyPair } from './pem.ts';
import {
  atFlag,
  type FlagCheck,
  type FlagRules,
  namingFlag,
  needs,
  notNegative,
  REQUIRED,
  required,
  since,
  warns,
} from './rule.ts';
import type { Settings } from './settings.ts';
import { http2Problem } from './shared.ts';

/**
 * The flag values with which etcd does not start, or does harm. `rule.ts` describes the form of the table. In these rules,
 * `settings.minor` is the minor version of etcd (6 for 3.6), and `settings.controlPlane` the number of control-plane nodes.
 */

const VALIDATE = 'server/embed/config.go, Validate';
const LISTENER = 'client/pkg/transport/listener.go';

/** The feature gates of 3.6, each with the flag that it replaces (server/features/etcd_features.go). */
const GATE_OF_FLAG: Readonly<Record<string, string>> = {
  'experimental-stop-grpc-service-on-defrag': 'StopGRPCServiceOnDefrag',
  'experimental-initial-corrupt-check': 'InitialCorruptCheck',
  'experimental-compact-hash-check-enabled': 'CompactHashCheck',
  'experimental-txn-mode-write-with-shared-buffer': 'TxnModeWriteWithSharedBuffer',
  'experimental-enable-lease-checkpoint': 'LeaseCheckpoint',
  'experimental-enable-lease-checkpoint-persist': 'LeaseCheckpointPersist',
};

/** Flags of 3.6 that replace one with the prefix `experimental-`. */
const RENAMED = `compact-hash-check-time corrupt-check-time compaction-batch-limit compaction-sleep-interval
  watch-progress-notify-interval warning-apply-duration warning-unary-request-duration memory-mlock
  bootstrap-defrag-threshold-megabytes snapshot-catchup-entries downgrade-check-time
  peer-skip-client-san-verification enable-distributed-tracing distributed-tracing-address
  distributed-tracing-service-name distributed-tracing-instance-id distributed-tracing-sampling-rate`;

/** Only one of these flags can tell a new member how to find the others. */
const MEMBER_DISCOVERY_FLAGS = ['initial-cluster', 'discovery', 'discovery-srv', 'discovery-endpoints'];

/** github.com/natefinch/lumberjack, Logger. */
const LOG_ROTATION_FIELDS: Readonly<Record<string, string>> = {
  filename: 'string',
  maxsize: 'number',
  maxage: 'number',
  maxbackups: 'number',
  localtime: 'boolean',
  compress: 'boolean',
};

const LEVELS = ['debug', 'info', 'warn', 'error', 'dpanic', 'panic', 'fatal'];

const hasHost: FlagCheck = (urls) => {
  const url = urls.split(',').find((text) => /^\s*https?:\/\/:/i.test(text));
  return url !== undefined && withHint(`${quote(url)} has no host`, 'write it like https://10.0.0.11:2379');
};

const samplingRate: FlagCheck = (_, settings, flag) => {
  const rate = settings.number(flag, 0);
  const isOn = ['', 'experimental-'].some((prefix) => settings.isOn(`${prefix}enable-distributed-tracing`));
  return isOn && (rate < 0 || rate > 1e6) && `${rate} is not between 0 and 1000000`;
};

/** The outer keys cite the place in etcd's source that has the rule. The inner keys are flag names, separated by spaces. */
export const ETCD_RULES: FlagRules = {
  [REQUIRED]: {
    name: required('etcd does not start: its default name is not in --initial-cluster'),
    'data-dir': required('the data would be stored in the container and lost with it'),
    'initial-cluster': required(
      'every member would start its own cluster',
      (settings) => settings.controlPlane > 1 && !settings.has('discovery') && !settings.has('discovery-srv'),
    ),
    'initial-advertise-peer-urls': required(
      'etcd does not start: the default http://localhost:2380 is not in --initial-cluster',
    ),
    'advertise-client-urls': required('etcd does not start without it', (settings) =>
      settings.has('listen-client-urls'),
    ),
    'cert-file key-file': required(
      'etcd does not start without it if --listen-client-urls has https URLs',
      (settings) => /https:/.test(settings.text('listen-client-urls')),
    ),
    'peer-cert-file peer-key-file': required(
      'etcd does not start without it if --listen-peer-urls has https URLs',
      (settings) => /https:/.test(settings.text('listen-peer-urls')),
    ),
    'trusted-ca-file': required('etcd would reject the certificate of kube-apiserver', (settings) =>
      settings.isOn('client-cert-auth'),
    ),
    'peer-trusted-ca-file': required(
      'etcd members would reject the certificates of other members',
      (settings) => settings.controlPlane > 1 && settings.isOn('peer-client-cert-auth'),
    ),
  },
  'server/embed/config.go, SetFeatureGatesFromExperimentalFlags': {
    [Object.keys(GATE_OF_FLAG).join(' ')]: (_, settings, flag) => {
      const gate = GATE_OF_FLAG[flag] ?? '';
      return (
        settings.has(flag) &&
        settings.all('feature-gates').join().includes(gate) &&
        withHint(`cannot be combined with --feature-gates=${gate}`, `set only the gate: ${gate}=true or false`)
      );
    },
  },
  [`${VALIDATE}; server/etcdmain/config.go, parseWarningUnaryRequestDuration`]: {
    [RENAMED]: (_, settings, flag) => {
      const old = `experimental-${flag}`;
      const isTwice = settings.has(flag) && settings.has(old);
      return isTwice && atFlag(old, withHint(`cannot be combined with --${flag}`, 'remove it'));
    },
  },
  'server/embed/config_logging.go, setupLogging, setupLogRotation; go.uber.org/zap/zapcore/level.go, UnmarshalText': {
    'log-outputs': (_, settings) => {
      const outputs = outputsOf(settings);
      if (outputs.includes('')) return withHint('contains an empty item', 'remove it');

      const exclusive = outputs.length > 1 && outputs.find((output) => ['default', 'systemd/journal'].includes(output));
      if (exclusive)
        return withHint(`${exclusive} cannot be combined with other outputs`, 'write only one of them, or stderr');

      const url = outputs.find((output) => /^(?!file:)[a-z][a-z0-9+.-]*:/i.test(output));
      return url !== undefined && withHint(`${quote(url)} is not a file`, 'write a path');
    },
    'enable-log-rotation': (_, settings, flag) => {
      const outputs = outputsOf(settings);
      const files = outputs.filter((output) => !['default', 'stderr', 'stdout'].includes(output));
      const hasWrongCount = files.length > 1 || (outputs.length === 1 && !files.length);
      return (
        settings.isOn(flag) &&
        hasWrongCount &&
        withHint('needs exactly one file in --log-outputs', 'add a path to log-outputs')
      );
    },
    'log-rotation-config-json': (text, settings, flag) => {
      if (!settings.isOn('enable-log-rotation') || !settings.has(flag)) return undefined;
      const problem = logRotationProblem(text);
      return problem && withHint(problem, 'write it like {"maxsize": 100, "maxbackups": 5}');
    },
    'log-level': (level, { minor }) =>
      // since 3.6, etcd contains a newer version of zap
      !['', ...LEVELS, ...(minor < 6 ? [] : ['warning'])].includes(level.toLowerCase()) &&
      withHint(`${quote(level)} is not a log level`, `write ${oneOf(LEVELS)}`),
  },
  'server/embed/config.go, checkBindURLs, checkHostURLs; server/config/config.go, CheckDuplicateURL': {
    'listen-peer-urls listen-client-urls listen-client-http-urls listen-metrics-urls': hasHost,
    'initial-advertise-peer-urls advertise-client-urls': hasHost,
    'initial-cluster': (members) => {
      const urls = members.split(',').flatMap((member) => member.split('=')[1]?.trim() || []);
      const twice = urls.find((url, i) => urls.indexOf(url) < i);
      return twice !== undefined && withHint(`contains ${twice} twice`, 'every member needs its own URLs');
    },
  },
  [VALIDATE]: {
    [MEMBER_DISCOVERY_FLAGS.join(' ')]: (value, settings, flag) => {
      const first = MEMBER_DISCOVERY_FLAGS.find((other) => settings.text(other) !== '');
      return (
        value !== '' &&
        flag !== first &&
        withHint(`cannot be combined with --${first}`, `remove one of them: ${first}: null`)
      );
    },
    'heartbeat-interval': (_, settings, flag) => {
      const heartbeat = settings.number(flag, 100);
      const election = settings.number('election-timeout', 1000);
      if (heartbeat === 0) return withHint('must be greater than 0', 'write milliseconds, such as 100');

      const problem = namingFlag(
        withHint(
          `--election-timeout (${election}) must be at least five times --${flag} (${heartbeat})`,
          `set election-timeout: ${heartbeat * 10}`,
        ),
      );
      return 5 * heartbeat > election && atFlag(settings.has('election-timeout') ? 'election-timeout' : flag, problem);
    },
    'election-timeout': (timeout, settings, flag) =>
      settings.number(flag, 1000) > 50_000 && `${timeout} is more than 50000 milliseconds`,
    'experimental-enable-lease-checkpoint-persist': (_, settings, flag) => {
      const lacksCheckpoints = isGateOn(settings, flag) && !isGateOn(settings, 'experimental-enable-lease-checkpoint');
      if (!lacksCheckpoints) return undefined;
      if (settings.has(flag)) return 'needs --experimental-enable-lease-checkpoint=true';
      return atFlag(
        'feature-gates',
        withHint('LeaseCheckpointPersist needs LeaseCheckpoint', 'add LeaseCheckpoint=true'),
      );
    },
    'compact-hash-check-time experimental-compact-hash-check-time': (_, settings, flag) =>
      settings.duration(flag, '1m') <= 0 && withHint('must be greater than 0', 'write a duration such as 1m'),
    'tls-max-version': (high, settings) => {
      const low = settings.text('tls-min-version', 'TLS1.2');
      return high !== '' && low > high && `${high} is lower than --tls-min-version (${low})`;
    },
    'cipher-suites': (suites, settings) => {
      if (suites !== '' && settings.text('tls-min-version') === 'TLS1.3')
        return withHint('is not supported with --tls-min-version=TLS1.3', 'remove it: cipher-suites: null');

      const isTls = /https:/i.test(settings.text('listen-client-urls'));
      return suites !== '' && isTls && http2Problem(suites.split(','), '');
    },
    'discovery-endpoints': [
      needs('discovery-token'),
      (endpoints) =>
        endpoints !== '' &&
        !endpoints.split(',').every((endpoint) => endpoint.trim()) &&
        withHint('contains an empty item', 'remove it'),
    ],
    'discovery-token': needs('discovery-endpoints'),
    'discovery-fallback': since(
      6,
      (value) => value === 'proxy' && withHint('proxy is no longer supported', 'remove the flag'),
    ),
    'discovery-proxy': (proxy, settings) =>
      proxy !== '' &&
      settings.text('discovery-endpoints') !== '' &&
      withHint('cannot be combined with --discovery-endpoints', 'remove it'),
  },
  'server/embed/etcd.go, parseCompactionRetention, serveClients; server/embed/config_tracing.go, validateTracingConfig':
    {
      'auto-compaction-retention': (retention) =>
        !/^(\+?\d+)?$/.test(retention) &&
        parseDuration(retention) === undefined &&
        withHint(`${quote(retention)} is not a duration`, 'write hours as a whole number, or a duration such as 30m'),
      'distributed-tracing-sampling-rate experimental-distributed-tracing-sampling-rate': samplingRate,
      'enable-v2': (_, settings, flag) =>
        settings.isOn(flag) &&
        !['', 'not-yet'].includes(settings.text('v2-deprecation')) &&
        withHint('cannot be combined with --v2-deprecation', 'remove it'),
    },
  [`${LISTENER}, baseConfig, ServerConfig`]: {
    ...keyPair('client-cert-file', 'client-key-file'),
    ...keyPair('peer-client-cert-file', 'peer-client-key-file'),
    'trusted-ca-file peer-trusted-ca-file': holds('certificate'),
    'key-file': isKeyOf('cert-file'),
    'peer-key-file': isKeyOf('peer-cert-file'),
    'peer-cert-allowed-hostname': (name, settings) =>
      name !== '' &&
      settings.text('peer-cert-allowed-cn') !== '' &&
      withHint('cannot be combined with --peer-cert-allowed-cn', 'remove one of them'),
  },
  'server/etcdserver/api/membership/cluster.go, ValidateMaxLearnerConfig; server/auth/store.go, NewTokenProvider': {
    'max-learners experimental-max-learners': notNegative,
    'auth-token': tokenProblem,
  },
  [`${LISTENER}, ServerConfig; server/etcdserver/bootstrap.go, bootstrapWALFromSnapshot`]: {
    'force-new-cluster': (_, settings, flag) => {
      if (!settings.isOn(flag)) return undefined;
      const effect = `--${flag}=true: every start removes all other members`;
      if (settings.controlPlane > 1)
        return namingFlag(
          withHint(
            `${effect}, so each node would form its own cluster`,
            `remove the flag: ${suggest('bootstrap recover')} restores a lost quorum`,
          ),
        );
      return { ...namingFlag(withHint(effect, 'remove the flag after one start')), isHarmless: true };
    },
    'client-cert-auth peer-client-cert-auth': warns(
      (_, settings, flag) =>
        !settings.isOn(flag) &&
        namingFlag(
          `--${flag} is off: anyone who can connect to ${flag.startsWith('peer') ? 'its peer port can join the cluster' : 'etcd can read and change the whole cluster'}`,
        ),
    ),
  },
};

function outputsOf(settings: Settings): readonly string[] {
  return [...new Set(settings.text('log-outputs', 'default').split(','))];
}

function logRotationProblem(text: string): string | undefined {
  let config: Json;
  try {
    config = JSON.parse(text);
  } catch {
    return 'is not JSON';
  }
  if (!isMap(config)) return 'is not a JSON object';

  const wrong = Object.entries(config).find(([name, value]) => {
    const type = LOG_ROTATION_FIELDS[name.toLowerCase()];
    const isRight = typeof value === type && (type !== 'number' || Number.isInteger(value));
    return type !== undefined && value !== null && !isRight;
  });
  return wrong && `${quote(wrong[0])} has the wrong type`;
}

/** Whether the feature of this experimental flag is enabled, by the flag itself or, since 3.6, by its feature gate. */
function isGateOn(settings: Settings, flag: string): boolean {
  const gates = readGates(settings.all('feature-gates'));
  const isOn = settings.has(flag) ? settings.isOn(flag) : gates.get('AllAlpha') === true;
  return gates.get(GATE_OF_FLAG[flag] ?? '') ?? isOn;
}

/** `jwt,priv-key=/path,sign-method=RS256,ttl=10m`. */
function tokenProblem(value: string): ValueProblem {
  const [type = '', ...pairs] = value.split(',');
  const options = new Map(pairs.map((pair) => pair.split('=') as [string, string]));
  if (!['', 'simple', 'jwt'].includes(type))
    return withHint(`${quote(type)} is not a type of token`, 'write simple or jwt');

  const invalid = pairs.find((pair) => pair.split('=').length !== 2);
  if (invalid !== undefined) return `${quote(invalid)} is not key=value`;
  if (options.size < pairs.length) return withHint('contains an option twice', 'remove one of them');
  if (type !== 'jwt') return undefined;

  const ttl = options.get('ttl');
  if (ttl && parseDuration(ttl) === undefined) return withHint(`ttl=${ttl} is not a duration`, 'write it like ttl=10m');

  const method = options.get('sign-method') ?? '';
  if (!/^((RS|PS|ES|HS)(256|384|512)|EdDSA)$/.test(method))
    return withHint('needs a signing method', 'add one such as sign-method=RS256');

  const needed = method.startsWith('HS') ? ['priv-key'] : ['priv-key', 'pub-key'];
  return !needed.some((name) => options.get(name)) && withHint(`${method} needs a key`, 'add priv-key=PATH');
}
