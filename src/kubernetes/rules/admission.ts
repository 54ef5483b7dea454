import { dirname, resolve } from 'node:path/posix';
import { below, entryOf, isMap, type Json, listAt, numberAt, textAt } from '../../util/json.ts';
import { quote } from '../../util/text.ts';
import type { ValueProblem } from '../problem.ts';
import { withHint } from '../problem.ts';
import { isDnsLabel, isLabelValue, isObjectName, isQualifiedName } from '../values/names.ts';
import { checkData, checkFile, form, isSet, type Reading, readDocument, text, unique } from './documents.ts';
import { checkKubeconfig, missing } from './kubeconfig.ts';
import { type FieldCheck, nested, type Problems } from './rule.ts';
import type { Settings } from './settings.ts';

/**
 * Rules for the AdmissionConfiguration of kube-apiserver, and for the configuration of each admission plugin in it. A `Reading`
 * (`documents.ts`) lists the kinds that a document may have, and a check for each field path; `[]` stands for each list item.
 */

/** The manifests in this directory are not checked. */
const staticManifestsDir = text((path, settings) => {
  if (!settings.gate('ManifestBasedAdmissionControlConfig'))
    return 'needs the feature gate ManifestBasedAdmissionControlConfig';
  if (!path.startsWith('/')) return `${quote(path)} is not an absolute path`;
  return (
    settings.isUnmounted?.(path) &&
    withHint(`${path} is not in the container`, 'mount it with spec.apiServer.extraVolumes')
  );
});

const lacksDirectory = (config: Json) => !isSet(config, 'staticManifestsDir') && 'needs staticManifestsDir';

/** staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/config/kubeconfig.go, LoadConfig. */
const WEBHOOK: Reading = {
  kinds: ['WebhookAdmissionConfiguration', 'WebhookAdmission'],
  checks: {
    staticManifestsDir,
    staticOrder: text((_, __, config) => lacksDirectory(config)),
    kubeConfigFile: (path, settings) => {
      if (typeof path !== 'string' || path === '') return settings.minor < 36 && 'is missing';
      // only checks that the file exists: it has only users, so the usual check would reject it for lacking a current context
      return path.startsWith('/') ? missing(path, settings) : `${quote(path)} is not an absolute path`;
    },
  },
};

/** Validating webhooks run in parallel, so their order cannot be chosen (plugin/webhook/validating/plugin.go). */
const VALIDATING_WEBHOOK: Reading = {
  ...WEBHOOK,
  checks: {
    ...WEBHOOK.checks,
    staticOrder: text((order, _, config) =>
      order === 'StaticFirst'
        ? lacksDirectory(config)
        : withHint('is only supported for mutating webhooks', 'remove it'),
    ),
  },
};

const QUOTA: Reading = {
  kinds: ['ResourceQuotaConfiguration', 'resourcequota.admission.k8s.io Configuration'],
  checks: {},
};

const version = form(
  (value) => /^(?:latest|v1\.(?:0|[1-9]\d*))$/.test(value),
  'a version',
  'write latest, or a minor version such as v1.36',
);

const nameOf =
  (what: string, isValid: (name: string) => boolean): FieldCheck =>
  (name) =>
    !isValid(String(name)) && `${quote(String(name))} is not the name of a ${what}`;

/** staging/src/k8s.io/pod-security-admission/admission/api/validation/validation.go, ValidatePodSecurityConfiguration. */
const POD_SECURITY: Reading = {
  kinds: ['PodSecurityConfiguration'],
  checks: {
    'defaults.enforce-version': version,
    'defaults.audit-version': version,
    'defaults.warn-version': version,
    'exemptions.namespaces': unique(),
    'exemptions.runtimeClasses': unique(),
    'exemptions.usernames': unique(),
    'exemptions.namespaces[]': nameOf('namespace', isDnsLabel),
    'exemptions.runtimeClasses[]': nameOf('RuntimeClass', isObjectName),
    'exemptions.usernames[]': (name) => name === '' && 'is empty',
  },
};

/** plugin/pkg/admission/eventratelimit/apis/eventratelimit/validation/validation.go, ValidateConfiguration. */
const EVENT_LIMITS: Reading = {
  kinds: ['eventratelimit.admission.k8s.io Configuration'],
  checks: {
    'limits[]': (limit) =>
      textAt(limit, 'type') !== 'Server' && numberAt(limit, 'cacheSize') < 0 && 'has a negative cacheSize',
  },
};

/** pkg/apis/core/validation/validation.go, ValidateTolerations. */
const toleration = (value: Json | undefined): ValueProblem => {
  const [key = '', operator, taintValue = ''] = ['key', 'operator', 'value'].map((name) => textAt(value, name));
  if (key && !isQualifiedName(key)) return `has the invalid key ${quote(key)}`;
  if (!key && operator !== 'Exists') return withHint('has no key', 'write operator: Exists for all taints');
  if (isSet(value, 'tolerationSeconds') && textAt(value, 'effect') !== 'NoExecute')
    return 'has tolerationSeconds without effect: NoExecute';
  if (operator === 'Exists') return taintValue !== '' && withHint('has a value for operator: Exists', 'remove it');
  return !isLabelValue(taintValue) && `has the invalid value ${quote(taintValue)}`;
};

const TOLERATIONS: Reading = {
  kinds: ['podtolerationrestriction.admission.k8s.io Configuration'],
  checks: { 'default[]': toleration, 'whitelist[]': toleration },
};

/** 0 and -1 mean the default. */
const range =
  (low: number, high: number, unit: string): FieldCheck =>
  (value) => {
    if (typeof value !== 'number' || value === 0 || value === -1) return false;
    return (value < low || value > high) && `${value} is out of range (${low} to ${high} ${unit})`;
  };

/** plugin/pkg/admission/imagepolicy/config.go, normalizeWebhookConfig. */
const IMAGE_POLICY: Reading = {
  kinds: ['ImagePolicyWebhook'],
  isLenient: true,
  isUntyped: true,
  checks: {
    'imagePolicy.allowTTL': range(1, 1800, 'seconds'),
    'imagePolicy.denyTTL': range(1, 1800, 'seconds'),
    'imagePolicy.retryBackoff': range(1, 300_000, 'milliseconds'),
    'imagePolicy.kubeConfigFile': (path, settings) =>
      typeof path === 'string' && path !== '' && checkKubeconfig(path, settings),
  },
};

interface Plugin {
  readonly reading: Reading;
  /** Enabled unless --disable-admission-plugins contains it. */
  readonly isDefault?: boolean;
  /** The first minor version that reads its configuration. */
  readonly since?: number;
  readonly needsConfiguration?: boolean;
}

const policyPlugin = (kind: string): Plugin => ({
  reading: { kinds: [kind], checks: { staticManifestsDir } },
  isDefault: true,
  since: 36,
});

/** Other plugins have no configuration, or accept any. */
const PLUGINS: Readonly<Record<string, Plugin>> = {
  PodSecurity: { reading: POD_SECURITY, isDefault: true },
  ResourceQuota: { reading: QUOTA, isDefault: true },
  MutatingAdmissionWebhook: { reading: WEBHOOK, isDefault: true },
  ValidatingAdmissionWebhook: { reading: VALIDATING_WEBHOOK, isDefault: true },
  MutatingAdmissionPolicy: policyPlugin('MutatingAdmissionPolicyConfiguration'),
  ValidatingAdmissionPolicy: policyPlugin('ValidatingAdmissionPolicyConfiguration'),
  EventRateLimit: { reading: EVENT_LIMITS, needsConfiguration: true },
  ImagePolicyWebhook: { reading: IMAGE_POLICY, needsConfiguration: true },
  PodTolerationRestriction: { reading: TOLERATIONS },
};

function isEnabled(name: string, settings: Settings): boolean {
  const isDefault = entryOf(PLUGINS, name)?.isDefault === true;
  return (
    (isDefault || settings.list('enable-admission-plugins').includes(name)) &&
    !settings.list('disable-admission-plugins').includes(name)
  );
}

const unconfiguredPlugins: FieldCheck = (plugins, settings) => {
  const configured = listAt(plugins)
    .filter((plugin) => isSet(plugin, 'configuration') || isSet(plugin, 'path'))
    .map((plugin) => textAt(plugin, 'name'));

  return Object.keys(PLUGINS)
    .filter(
      (name) => entryOf(PLUGINS, name)?.needsConfiguration && isEnabled(name, settings) && !configured.includes(name),
    )
    .map((name) => withHint(`${name} is enabled, but not configured`, 'add it, or disable it'));
};

/** Checks the configuration of a plugin, inline or in a file. Relative paths start at `directory`. */
const pluginConfiguration =
  (directory: string): FieldCheck =>
  (plugin, settings, root) => {
    const name = textAt(plugin, 'name');
    const { reading, since = 0 } = entryOf(PLUGINS, name) ?? {};
    // the first entry of a plugin is used
    const isUsed = listAt(root, 'plugins').find((other) => textAt(other, 'name') === name) === plugin;
    if (!reading || settings.minor < since || !isUsed || !isEnabled(name, settings)) return undefined;

    const inline = below(plugin, 'configuration');
    if (isMap(inline)) return nested(['configuration'], checkData(reading, inline, settings));

    if (!textAt(plugin, 'path')) return undefined;
    const path = resolve(directory, textAt(plugin, 'path'));
    const file = settings.file(path);
    return file ? nested(['path'], checkFile(reading, file, settings)) : missing(path, settings, ['path']);
  };

/** Only enabled plugins read their configuration (staging/src/k8s.io/apiserver/pkg/admission/config.go, ReadAdmissionConfiguration). */
const admissionIn = (directory: string): Reading => ({
  kinds: ['AdmissionConfiguration'],
  checks: { plugins: unconfiguredPlugins, 'plugins[]': pluginConfiguration(directory) },
});

/** Checks the file of --admission-control-config-file. */
export function checkAdmission(path: string, settings: Settings): Problems {
  const file = settings.file(path);
  if (!file) return [];

  const data = readDocument(file.text ?? '');
  // the legacy format has no `kind`, and contains the configuration of ImagePolicyWebhook or PodNodeSelector directly
  const isLegacyFormat =
    !isSet(data, 'kind') && ['imagePolicy', 'podNodeSelectorPluginConfig'].some((name) => isSet(data, name));
  if (!isLegacyFormat) return checkFile(admissionIn(dirname(path)), file, settings);
  return isEnabled('ImagePolicyWebhook', settings) ? checkFile(IMAGE_POLICY, file, settings) : [];
}
