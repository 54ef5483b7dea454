import { quote } from '../../util/text.ts';
import type { ValueProblem } from '../problem.ts';
import { withHint } from '../problem.ts';
import { parseStringMap } from '../values/go-values.ts';
import { emulatedMinor } from '../versions/version.ts';
import { isKeyOf, keyPairProblem } from './pem.ts';
import { eachItem, excludes, type FlagCheck, type FlagRules, needs, needsGate, since, withoutGate } from './rule.ts';
import type { Settings } from './settings.ts';

/** Rules for the flags that several components get from the same Kubernetes libraries: TLS, logging, metrics and version emulation. */

/** Without one of these, HTTP/2 cannot be used with TLS 1.2 (RFC 9113, section 9.2.2). */
const HTTP2_CIPHERS = ['TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256', 'TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256'];

/** Go's HTTP/2 server rejects some cipher suites (golang.org/x/net/http2, ConfigureServer). */
export const http2Problem = (suites: readonly string[], minVersion: string): ValueProblem =>
  suites.length > 0 &&
  minVersion !== 'VersionTLS13' &&
  !suites.some((suite) => HTTP2_CIPHERS.includes(suite)) &&
  withHint('HTTP/2 needs another cipher suite', `add ${HTTP2_CIPHERS.join(' or ')}`);

/** The curves of Go 1.26 (crypto/tls, CurveID). */
const CURVES = ['23', '24', '25', '29', '4587', '4588', '4589'];

/** With --secure-port=0, the program does not read the flag. */
const ifServing =
  (check: FlagCheck): FlagCheck =>
  (value, settings, flag) =>
    settings.number('secure-port', 1) > 0 && check(value, settings, flag);

/** Checks a flag with a version to emulate: it must be one minor version, not newer than `highest` and not too old. */
const minorVersionUpTo =
  (highest: (settings: Settings) => number): FlagCheck =>
  (_, settings, flag) => {
    const values = settings.list(flag);
    const high = highest(settings);
    // emulation exists since 1.31, and goes back three minor versions
    const low = Math.max(31, settings.minor - 3);
    const hint = high > low ? `write 1.${high}, or an older version down to 1.${low}` : `write 1.${high}`;
    if (values.length > 1) return withHint('is set more than once', hint);

    return values.map((value) => {
      const minor = emulatedMinor(value);
      if (minor === undefined) return withHint(`${quote(value)} is not a minor version`, hint);
      return (minor < low || minor > high) && withHint(`${quote(value)} is not supported`, hint);
    });
  };

/** The minor version that the process emulates; its own if it emulates none. */
export const emulatedBy = (settings: Settings) => emulatedMinor(settings.list('emulated-version')[0]) ?? settings.minor;

export const previousMinor = (value: string, { minor }: Settings): ValueProblem =>
  value !== '' &&
  value !== `1.${minor - 1}` &&
  withHint(`${quote(value)} is not the previous minor version`, `write "1.${minor - 1}"`);

/** staging/src/k8s.io/component-base/tracing/api/v1/config.go, validateEndpoint. */
export const endpointProblem = (endpoint: string): ValueProblem =>
  endpoint.includes('//') &&
  !/^(?:dns|unix|unix-abstract):/i.test(endpoint) &&
  withHint(`${quote(endpoint)} is not supported`, 'write it like localhost:4317');

const METRIC_LABEL = /^[a-zA-Z_:][a-zA-Z0-9_:]*,[a-zA-Z_][a-zA-Z0-9_]*$/;

/** What kube-apiserver, kube-controller-manager and kube-scheduler have in common. */
export const SHARED: FlagRules = {
  'staging/src/k8s.io/component-base/compatibility: version.go, Validate; registry.go, Set': {
    'emulated-version': minorVersionUpTo(({ minor }) => minor),
    'min-compatibility-version': minorVersionUpTo((settings) => Math.min(emulatedBy(settings), settings.minor)),
    'feature-gates': (_, settings, flag) => {
      const gates = settings.all(flag).flatMap((value) => value.split(',').filter((gate) => gate.trim()));
      const components = new Set(gates.map((gate) => (gate.includes(':') ? gate.replace(/:.*$/s, '').trim() : '')));
      const other = [...components].find((component) => component && component !== 'kube');
      if (other !== undefined) return withHint(`${quote(other)} is not a component`, 'write gates without a component');
      return components.size > 1 && withHint('contains gates with and without "kube:"', 'write all of them without it');
    },
  },
  'staging/src/k8s.io/apiserver/pkg/server/options/serving.go, ApplyTo; golang.org/x/net/http2, ConfigureServer': {
    'tls-cert-file': ifServing(needs('tls-private-key-file')),
    'tls-private-key-file': [ifServing(needs('tls-cert-file')), ifServing(isKeyOf('tls-cert-file'))],
    'tls-sni-cert-key': ifServing((_, settings, flag) =>
      settings.all(flag).map((value) => {
        const [certificate = '', key = ''] = (value.split(':')[0] ?? '').split(',').map((path) => path.trim());
        return keyPairProblem(settings, certificate, key);
      }),
    ),
    'tls-cipher-suites': ifServing(
      (_, settings, flag) =>
        !settings.isOn('disable-http2-serving') && http2Problem(settings.list(flag), settings.text('tls-min-version')),
    ),
    'tls-curve-preferences': ifServing((_, settings, flag) => {
      const curves = settings.list(flag).map((id) => id.trim());
      const wrong = curves.find((id, i) => !CURVES.includes(id) || curves.indexOf(id) < i);
      if (wrong === undefined) return undefined;

      const is = CURVES.includes(wrong) ? 'is listed twice' : 'is not a supported curve';
      return withHint(`${wrong} ${is}`, `use numbers of Go's CurveID: ${CURVES.join(', ')}`);
    }),
  },
  'staging/src/k8s.io/component-base/logs/api/v1/options.go, Validate': {
    'log-flush-frequency': (_, settings, flag) =>
      settings.duration(flag, '5s') <= 0 && withHint('must be greater than 0', 'write a duration such as 5s'),
    vmodule: (_, settings, flag) =>
      settings.text('logging-format', 'text') !== 'text' &&
      settings.list(flag).some((pattern) => pattern !== '') &&
      withHint('only works with --logging-format=text', 'remove one of the two flags'),
    'logging-format': (value, settings) =>
      value !== '' && value !== 'text' && !settings.gate('LoggingBetaOptions') && withoutGate('LoggingBetaOptions'),
    'log-text-split-stream log-json-split-stream': needsGate('LoggingAlphaOptions'),
    'log-text-info-buffer-size log-json-info-buffer-size': needsGate('LoggingAlphaOptions'),
  },
  'staging/src/k8s.io/component-base/metrics/options.go, Validate': {
    'show-hidden-metrics-for-version': previousMinor,
    'allow-metric-labels': (_, settings, flag) => {
      const labels = settings.all(flag).flatMap((value) => [...(parseStringMap(value)?.keys() ?? [])]);
      const label = labels.find((name) => !METRIC_LABEL.test(name));
      return (
        label !== undefined &&
        withHint(`${quote(label)} is not a metric and a label`, `write it like 'metric,label=value'`)
      );
    },
    'disabled-metrics': since(
      36,
      eachItem((name) => !/^[a-zA-Z_:][a-zA-Z0-9_:]*$/.test(name) && 'is not the name of a metric'),
    ),
    'allow-metric-labels-manifest': since(36, excludes('allow-metric-labels')),
  },
  'staging/src/k8s.io/apiserver/pkg/server/options/authentication.go, RequestHeaderAuthenticationOptions': {
    'requestheader-username-headers requestheader-group-headers requestheader-extra-headers-prefix requestheader-allowed-names requestheader-uid-headers':
      eachItem((item) => !item.trim() && withHint('is empty', 'remove the empty item')),
    'requestheader-uid-headers': [
      needsGate('RemoteRequestHeaderUID'),
      (_, settings, flag) => {
        const headers = settings.list(flag).map((header) => header.toLowerCase());
        return (
          headers.length > 0 && !headers.includes('x-remote-uid') && withHint('does not contain X-Remote-Uid', 'add it')
        );
      },
    ],
  },
};

/** A client with a rate limit needs a positive burst (client-go/kubernetes/clientset.go, NewForConfigAndClient). */
export const clientBurst =
  (defaultQps: number, defaultBurst: number): FlagCheck =>
  (_, settings, flag) =>
    settings.number('kube-api-qps', defaultQps) > 0 &&
    settings.number(flag, defaultBurst) <= 0 &&
    withHint('must be greater than 0', 'write a number such as 30, or set kube-api-qps: -1');
