import { isIP } from 'node:net';
import { manualPage } from '../../util/advice.ts';
import { oneOf, quote } from '../../util/text.ts';
import { readRuntimeConfig } from '../flags/api-versions.ts';
import { withHint } from '../problem.ts';
import { canonicalAddress, cidrsIn, contains, familyOf, parseCidrList } from '../values/addresses.ts';
import { goRegexpProblem, parseGoBool } from '../values/go-values.ts';
import { holds, isKeyOf } from './pem.ts';
import {
  atFlag,
  eachItem,
  excludes,
  type FlagCheck,
  type FlagRules,
  namingFlag,
  needsGate,
  notNegative,
  REQUIRED,
  required,
  since,
  warns,
  within,
} from './rule.ts';
import type { Settings } from './settings.ts';
import { emulatedBy } from './shared.ts';
import { findUrlMistake } from './urls.ts';

/** The flag values with which kube-apiserver does not start, or does not work. `rule.ts` describes the form of the table. */

const SERVER = 'staging/src/k8s.io/apiserver/pkg/server/options';
const AUTHENTICATION = 'pkg/kubeapiserver/options/authentication.go, Validate';
const CONTROL_PLANE = 'pkg/controlplane/apiserver/options/validation.go, Validate';

const OIDC = `oidc-issuer-url oidc-client-id oidc-ca-file oidc-username-claim oidc-username-prefix oidc-groups-claim
  oidc-groups-prefix oidc-signing-algs oidc-required-claim`;

/** The modes of --authorization-mode; none if --authorization-config replaces that flag. */
const modesOf = (settings: Settings) =>
  settings.text('authorization-config') ? [] : settings.list('authorization-mode');

/**
 * With AlwaysAllow, the API server turns anonymous requests off, so /livez returns 401. 1.36.2 logs, with and without Node,RBAC:
 * "AnonymousAuth is not allowed with the AlwaysAllow authorizer. Resetting AnonymousAuth to false".
 */
const alwaysAllow: FlagCheck = (_, settings, flag) => {
  const isSet = settings.has(flag);
  const allowsAll = isSet ? modesOf(settings).includes('AlwaysAllow') : !settings.has('authorization-config');
  if (!allowsAll) return undefined;

  const cause = isSet ? `--${flag} with` : `without --${flag} kube-apiserver uses`;
  const message = `${cause} AlwaysAllow: every authenticated user has full access, and kube-apiserver rejects the anonymous probes of the kubelet, which restarts it again and again`;
  // an AuthenticationConfiguration can configure anonymous requests differently
  return { at: [], message, namesFlag: isSet, isHarmless: settings.has('authentication-config') };
};

/**
 * Checks the flag with the file of an authorization mode: the mode needs the file, and the file is not allowed without the mode.
 */
const fileOfMode =
  (mode: string): FlagCheck =>
  (path, settings, flag) => {
    const isOn = modesOf(settings).includes(mode);
    if (isOn === (path !== '') || settings.text('authorization-config')) return undefined;
    if (isOn)
      return atFlag('authorization-mode', withHint(`${mode} needs --${flag}`, `set ${flag}, or remove ${mode}`));
    return withHint(`needs the mode ${mode}`, `add ${mode} to authorization-mode, or remove the flag`);
  };

const webhookVersion =
  (file: string): FlagCheck =>
  (version, settings) =>
    settings.text(file) !== '' &&
    !['', 'v1', 'v1beta1'].includes(version) &&
    withHint('is not a supported version', 'write v1');

/** Runs a check of an audit flag only if its backend (log or webhook) is configured, as the program does. */
const ifAudited =
  (check: FlagCheck): FlagCheck =>
  (value, settings, flag) =>
    settings.text(flag.startsWith('audit-log') ? 'audit-log-path' : 'audit-webhook-config-file') !== '' &&
    check(value, settings, flag);

const auditWord = (...allowed: readonly string[]) =>
  ifAudited(
    (value) =>
      value !== '' && !allowed.includes(value) && withHint(`${quote(value)} is not allowed`, `write ${oneOf(allowed)}`),
  );

function isBatch(settings: Settings, isLog: boolean): boolean {
  const mode = isLog ? settings.text('audit-log-mode', 'blocking') : settings.text('audit-webhook-mode', 'batch');
  return mode === 'batch';
}

function isThrottled(settings: Settings, isLog: boolean): boolean {
  if (!isBatch(settings, isLog)) return false;
  return isLog
    ? settings.isOn('audit-log-batch-throttle-enable')
    : settings.isOn('audit-webhook-batch-throttle-enable', true);
}

/** Checks that an audit setting is positive if it is used. */
const auditNumber = (isUsed: (settings: Settings, isLog: boolean) => boolean) =>
  ifAudited((_, settings, flag) => {
    // only the sign of the default matters: it is 0 for throttling the log, and positive for all others
    const otherwise = flag.startsWith('audit-log-batch-throttle') ? 0 : 1;
    return (
      isUsed(settings, flag.startsWith('audit-log')) &&
      settings.number(flag, otherwise) <= 0 &&
      'must be greater than 0'
    );
  });

const leadershipTimes: FlagCheck = (_, settings) => {
  const timeOf = (name: string, otherwise: string) => {
    const flag = `coordinated-leadership-${name}`;
    return { flag, duration: settings.duration(flag, otherwise) };
  };
  const lease = timeOf('lease-duration', '15s');
  const renew = timeOf('renew-deadline', '10s');
  const retry = timeOf('retry-period', '2s');

  const compare = (longer: typeof lease, shorter: typeof lease) => {
    if (longer.duration > shorter.duration) return undefined;
    const flag = settings.has(longer.flag) ? longer.flag : shorter.flag;
    return atFlag(flag, namingFlag(`--${longer.flag} must be greater than --${shorter.flag}`));
  };
  return [compare(lease, renew), compare(renew, retry)];
};

/**
 * The IPv4 and IPv6 ranges that cannot be endpoints of a Service (pkg/apis/core/validation/validation.go, ValidateEndpointIP).
 */
const INVALID_ENDPOINT_RANGES = {
  'a loopback address': '127.0.0.0/8,::1/128',
  'a link-local address': '169.254.0.0/16,fe80::/10',
  'a link-local multicast address': '224.0.0.0/24,ff02::/16',
};

const endpointAddress: FlagCheck = (value, settings) => {
  const address = canonicalAddress(value.trim());
  if (!address || settings.text('endpoint-reconciler-type') === 'none') return undefined;

  // Only the range of the address's family is checked, because the first check of an IPv6 address takes 10 ms.
  const isIn = (ranges: string) => {
    const [ofIPv4 = '', ofIPv6 = ''] = ranges.split(',');
    return cidrsIn(familyOf(address) === 4 ? ofIPv4 : ofIPv6).some((range) => contains(range, address));
  };
  const [what] = Object.entries(INVALID_ENDPOINT_RANGES).find(([, ranges]) => isIn(ranges)) ?? [];
  return (
    what &&
    withHint(
      `${address} is ${what}, which cannot be an endpoint of the Service kubernetes`,
      'use an address of the node, or set endpoint-reconciler-type: none',
    )
  );
};

/** pkg/registry/core/pod, DisableablePodSubresources. */
const POD_SUBRESOURCES = 'attach dynamic ephemeralcontainers eviction exec log portforward proxy resize'.split(' ');

const ADDRESS_TYPES = ['Hostname', 'InternalDNS', 'InternalIP', 'ExternalDNS', 'ExternalIP'];

/** The outer keys cite the place in the source of Kubernetes that has the rule. The inner keys are flag names, separated by spaces. */
export const API_SERVER_RULES: FlagRules = {
  [REQUIRED]: {
    'etcd-servers service-account-issuer': required('kube-apiserver does not start without it'),
    'service-account-key-file service-account-signing-key-file': required(
      'kube-apiserver does not start without it',
      (settings) => !settings.text('service-account-signing-endpoint'),
    ),
    'service-cluster-ip-range': required(
      'services would be in 10.0.0.0/24, but the certificates and kubelets use spec.networking.serviceSubnet',
    ),
    'tls-cert-file tls-private-key-file': required('kube-apiserver would generate a certificate that no client trusts'),
    'client-ca-file': required(
      'client certificates would be rejected, including those of the kubelets, kube-controller-manager, kube-scheduler and admin.conf',
    ),
    'etcd-cafile etcd-certfile etcd-keyfile': required(
      'etcd and kube-apiserver would not trust each other',
      (settings) => settings.isEtcdLocal && /https:/.test(settings.text('etcd-servers')),
    ),
    'kubelet-client-certificate kubelet-client-key': warns(
      required('kubelets would reject kube-apiserver: no logs, exec or port-forward'),
    ),
  },
  [`${SERVER}/server_run_options.go, Validate`]: {
    'livez-grace-period max-requests-inflight max-mutating-requests-inflight request-timeout min-request-timeout':
      notNegative,
    'storage-initialization-timeout shutdown-delay-duration shutdown-watch-termination-grace-period': notNegative,
    'strict-transport-security-directives': eachItem(
      (item) =>
        !/^(?:includeSubDomains|preload|max-age=[^=]*)$/.test(item) &&
        withHint('is not a directive', 'use max-age=31536000, includeSubDomains and preload'),
    ),
    'cors-allowed-origins': eachItem((item) => {
      const problem = goRegexpProblem(item);
      if (problem) return problem;

      const isAnchored = /\^|\/\//.test(item) && /[$:]/.test(item);
      return (
        !isAnchored &&
        withHint('does not match the beginning and the end of the host', String.raw`write it like //example\.com(:|$)`)
      );
    }),
    'emulation-forward-compatible runtime-config-emulation-forward-compatible': (_, settings, flag) =>
      settings.isOn(flag) &&
      emulatedBy(settings) === settings.minor &&
      withHint('needs an older version in --emulated-version', 'remove it'),
  },
  [`${SERVER}/feature.go, ApplyTo`]: {
    'max-requests-inflight': (_, settings, flag) =>
      settings.isOn('enable-priority-and-fairness', true) &&
      settings.number(flag, 400) + settings.number('max-mutating-requests-inflight', 200) === 0 &&
      withHint(
        'is 0, like --max-mutating-requests-inflight, so no request would be allowed',
        'set one of them to a greater number',
      ),
  },
  [`${SERVER}/etcd.go, Validate; cmd/kube-apiserver/app/options/completion.go, Complete`]: {
    'etcd-servers-overrides': eachItem(
      (item) =>
        !/^[^#/]*\/[^#/]*#[^#;]+(?:;[^#;]+)*$/.test(item) &&
        withHint(
          'is not a resource with servers',
          'write it like /events#https://10.0.0.11:2379;https://10.0.0.12:2379',
        ),
    ),
    'encryption-provider-config-automatic-reload': (_, settings, flag) =>
      settings.isOn(flag) &&
      !settings.text('encryption-provider-config') &&
      withHint('needs --encryption-provider-config', 'remove it, or set spec.encryption'),
    'watch-cache-max-events': (value, settings, flag) => {
      const events = settings.number(flag, 0);
      return (
        events !== 0 && events < 100 && withHint(`${value} is not allowed`, 'use 0 for the default, or at least 100')
      );
    },
    'watch-cache-sizes': eachItem(
      (item, settings) =>
        settings.isOn('watch-cache', true) &&
        !/^[^#]*#\+?\d+$/.test(item) &&
        withHint('is not a resource with a size', 'write it like pods#1000 or deployments.apps#100'),
    ),
  },
  [AUTHENTICATION]: {
    'authentication-config': (path, settings, flag) => {
      const oidcFlags = OIDC.split(/\s+/).filter(settings.has);
      if (!path || !oidcFlags[0]) return undefined;

      // the hint does not suggest just removing the flags, which would lock out all users of this issuer
      return atFlag(
        oidcFlags[0],
        namingFlag(
          withHint(
            `--${flag} and --${oidcFlags.join(', --')} cannot be combined`,
            `keep the flags with authentication-config: null, or move the issuer to spec.access.oidc, or to \`jwt:\` in your own file: ${manualPage('docs/guides/hardening.md')}`,
          ),
        ),
      );
    },
    [OIDC]: (_, settings, flag) =>
      settings.has(flag) &&
      !settings.text('authentication-config') &&
      ['oidc-issuer-url', 'oidc-client-id']
        .filter((other) => !settings.text(other))
        .map((other) => `needs --${other} too`),
    'service-account-issuer': (_, settings, flag) => {
      const issuers = settings.all(flag);
      return issuers.map((issuer, i) => {
        if (!issuer) return issuers.some(Boolean) && withHint('one of the issuers is empty', 'remove it');
        if (issuer.includes(':') && !URL.canParse(issuer)) return `${quote(issuer)} is not a valid URL`;
        return issuers.indexOf(issuer) < i && withHint(`${quote(issuer)} is listed twice`, 'remove one');
      });
    },
    'oidc-issuer-url service-account-issuer service-account-jwks-uri': (_, settings, flag) =>
      settings.all(flag).map(findUrlMistake),
    'service-account-jwks-uri': (url) => !/^(?:https:|$)/i.test(url) && 'does not begin with https://',
    'requestheader-client-ca-file': since(35, (path, settings) => {
      // `x-bundle.crt` contains `x.crt`, so both count as the same CA
      const [proxyCa, clientCa] = [path, settings.text('client-ca-file')].map((each) =>
        each.replace(/-bundle\.crt$/, '.crt'),
      );
      return (
        proxyCa !== '' &&
        proxyCa === clientCa &&
        !settings.list('requestheader-allowed-names').length &&
        withHint(
          'is the CA of --client-ca-file, so that every client could act as any user',
          'use the front-proxy CA, or set requestheader-allowed-names',
        )
      );
    }),
  },
  'staging/src/k8s.io/apiserver/pkg/apis/apiserver/validation/validation.go, validateURL, validateClaimMappings': {
    'oidc-issuer-url': (url, settings) => {
      if (url && !/^https:\/\/[^/?#@]*(?:\/[^?#]*)?\??#?$/i.test(url))
        return `${quote(url)} is not an HTTPS URL without user, query and fragment`;
      return (
        url !== '' &&
        settings.all('service-account-issuer').includes(url) &&
        withHint(`${quote(url)} is the issuer of service accounts`, 'use the URL of your identity provider')
      );
    },
    'oidc-username-claim': (claim, settings, flag) =>
      settings.has(flag) && !claim && withHint('is empty', 'remove it, or write a claim such as email'),
  },
  'pkg/controlplane/apiserver/options/options.go, completeServiceAccountOptions': {
    'service-account-max-token-expiration': (_, settings, flag) => {
      const seconds = settings.duration(flag, '0') / 1000;
      return (
        seconds !== 0 &&
        (seconds < 3600 || seconds > 2 ** 32) &&
        withHint('is too short or too long', 'use 1h or more, at most 2^32 seconds')
      );
    },
    'service-account-signing-key-file': holds('private key'),
    'service-account-signing-endpoint': excludes('service-account-signing-key-file', 'service-account-key-file'),
  },
  'crypto/tls, X509KeyPair; staging/src/k8s.io/client-go/util: keyutil/key.go, cert/pem.go': {
    'service-account-key-file': holds('public key'),
    'client-ca-file requestheader-client-ca-file kubelet-certificate-authority oidc-ca-file etcd-cafile peer-ca-file':
      holds('certificate'),
    'proxy-client-key-file': isKeyOf('proxy-client-cert-file'),
    'etcd-keyfile': isKeyOf('etcd-certfile'),
  },
  'pkg/kubeapiserver/options: authorization.go, Validate; authentication.go, ApplyAuthorization': {
    'authorization-mode': [
      alwaysAllow,
      (_, settings) =>
        modesOf(settings).map(
          (mode, i, modes) => modes.indexOf(mode) < i && withHint(`${mode} is listed twice`, 'remove one'),
        ),
    ],
    'authorization-config': excludes(
      'authorization-mode',
      'authorization-webhook-config-file',
      'authorization-webhook-version',
      'authorization-webhook-cache-authorized-ttl',
      'authorization-webhook-cache-unauthorized-ttl',
    ),
    'authorization-policy-file': fileOfMode('ABAC'),
    'authorization-webhook-config-file': fileOfMode('Webhook'),
  },
  'staging/src/k8s.io/apiserver/plugin/pkg: authenticator/token/webhook/webhook.go, authorizer/webhook/webhook.go': {
    'authentication-token-webhook-version': webhookVersion('authentication-token-webhook-config-file'),
    'authorization-webhook-version': webhookVersion('authorization-webhook-config-file'),
  },
  [`${SERVER}/audit.go, Validate`]: {
    'audit-log-mode audit-webhook-mode': auditWord('batch', 'blocking', 'blocking-strict'),
    'audit-log-version audit-webhook-version': auditWord('audit.k8s.io/v1'),
    'audit-log-format': auditWord('json', 'legacy'),
    'audit-log-maxage audit-log-maxbackup audit-log-maxsize': ifAudited(notNegative),
    'audit-log-batch-buffer-size audit-webhook-batch-buffer-size': auditNumber(isBatch),
    'audit-log-batch-max-size audit-webhook-batch-max-size': auditNumber(isBatch),
    'audit-log-batch-throttle-qps audit-webhook-batch-throttle-qps': auditNumber(isThrottled),
    'audit-log-batch-throttle-burst audit-webhook-batch-throttle-burst': auditNumber(isThrottled),
    'audit-log-truncate-max-event-size audit-webhook-truncate-max-event-size': auditNumber(() => true),
    'audit-log-truncate-max-batch-size audit-webhook-truncate-max-batch-size': ifAudited((_, settings, flag) => {
      const event = settings.number(flag.replace('batch', 'event'), 102_400);
      const batch = settings.number(flag, 10_485_760);
      return batch < event && `${batch} is less than the maximum size of an event (${event})`;
    }),
  },
  [`${SERVER}/admission.go, Validate; pkg/kubeapiserver/options/admission.go, Validate`]: {
    'disable-admission-plugins': eachItem(
      (name, settings) =>
        settings.list('enable-admission-plugins').includes(name) &&
        withHint('is also enabled', 'set enable-admission-plugins without it'),
    ),
    'admission-control': excludes('enable-admission-plugins', 'disable-admission-plugins'),
  },
  'plugin/pkg/admission: eventratelimit, imagepolicy': {
    // they have no default configuration
    'enable-admission-plugins': eachItem(
      (plugin, settings) =>
        ['EventRateLimit', 'ImagePolicyWebhook'].includes(plugin) &&
        !settings.text('admission-control-config-file') &&
        withHint(
          'needs a configuration from --admission-control-config-file',
          `remove it, or set the flag: ${manualPage('docs/guides/hardening.md')}`,
        ),
    ),
  },
  [CONTROL_PLANE]: {
    'peer-ca-file peer-advertise-ip peer-advertise-port': needsGate('UnknownVersionInteroperabilityProxy'),
    'service-account-signing-endpoint': needsGate('ExternalServiceAccountTokenSigner'),
    'authentication-config': needsGate('StructuredAuthenticationConfiguration'),
    'coordinated-leadership-lease-duration': since(34, leadershipTimes),
  },
  'pkg/controlplane/apiserver/options/validation.go, validateAPIPriorityAndFairness': {
    'runtime-config': (_, settings, flag) => {
      const config = readRuntimeConfig(settings.all(flag));
      const keys = ['flowcontrol.apiserver.k8s.io/v1', 'api/ga', 'api/all'];
      const decidingKey = keys.find((key) => ['true', 'false'].includes(config.get(key) ?? ''));
      return (
        decidingKey !== undefined &&
        config.get(decidingKey) === 'false' &&
        settings.isOn('enable-priority-and-fairness', true) &&
        withHint(
          `${decidingKey}=false disables an API that --enable-priority-and-fairness needs`,
          `remove it, or add ${keys[0]}=true`,
        )
      );
    },
  },
  // kube-apiserver 1.36.2 panics: "interface is nil, not rest.Getter"
  'pkg/registry/core/rest/storage_core.go, NewRESTStorage': {
    'runtime-config': (_, settings, flag) => {
      const config = readRuntimeConfig(settings.all(flag));
      const key = ['v1', 'api/ga', 'api/all'].find((name) => config.has(name)) ?? '';
      return (
        parseGoBool(config.get(key) ?? '') === false &&
        withHint(`${key}=false disables v1, without which kube-apiserver does not start`, 'remove it, or add v1=true')
      );
    },
  },
  'cmd/kube-apiserver/app/options/validation.go, Validate': {
    'service-cluster-ip-range': (value, settings) => {
      // The size limit does not apply if both of these gates are on. The type check of the flag reports invalid ranges.
      const ranges = parseCidrList(value);
      if ('error' in ranges || ['MultiCIDRServiceAllocator', 'DisableAllocatorDualWrite'].every(settings.gate))
        return undefined;

      return ranges.map(({ text, family, bits }) => {
        const least = family === 4 ? 12 : 108;
        return (
          bits < least &&
          withHint(`${text} is too large: the API server supports at most 20 host bits`, `use /${least} or smaller`)
        );
      });
    },
    'advertise-address': (value, settings) => {
      const address = value.trim();
      const isSpecific = isIP(address) > 0 && !/^[0:.]+$/.test(address);
      if (!isSpecific || settings.text('endpoint-reconciler-type') === 'none') return undefined;

      const family = cidrsIn(settings.text('service-cluster-ip-range', '10.0.0.0/24'))[0]?.family;
      if (family === undefined || isIP(address) === family) return undefined;
      return `${address} is not an IPv${family} address, but the first service subnet is IPv${family}`;
    },
    'apiserver-count': within(1),
    'disable-pod-subresources': eachItem(
      (name) => !POD_SUBRESOURCES.includes(name) && withHint('cannot be disabled', `use ${oneOf(POD_SUBRESOURCES)}`),
    ),
  },
  'pkg/controlplane/instance.go, New': { 'advertise-address': since(37, endpointAddress) },
  'pkg/kubelet/client/kubelet_client.go, NewNodeConnectionInfoGetter': {
    'kubelet-preferred-address-types': warns(
      eachItem(
        (type) => !ADDRESS_TYPES.includes(type) && withHint('is not a type of address', `use ${oneOf(ADDRESS_TYPES)}`),
      ),
    ),
  },
};
