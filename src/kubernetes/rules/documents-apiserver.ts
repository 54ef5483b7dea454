import { dirname } from 'node:path/posix';
import { below, isList, isMap, type Json, listAt, textAt } from '../../util/json.ts';
import { oneOf, quote } from '../../util/text.ts';
import { isBase64 } from '../kubelet/kubelet-config.ts';
import type { ValueProblem } from '../problem.ts';
import { prefixed, withHint } from '../problem.ts';
import { isObjectName } from '../values/names.ts';
import { compareQuantities } from '../values/quantity.ts';
import { emulatedMinor } from '../versions/version.ts';
import { loggedCredentials } from './audit-secrets.ts';
import { celProblem } from './cel.ts';
import { gated, isSet, type Reading, text, unique } from './documents.ts';
import { checkKubeconfig, hasCertificates, missing } from './kubeconfig.ts';
import { type FieldCheck, type FieldChecks, type Problems, valuesAt, violation } from './rule.ts';
import type { Settings } from './settings.ts';
import { emulatedBy, endpointProblem } from './shared.ts';
import { findUrlMistake } from './urls.ts';

/** Rules for the configuration files of kube-apiserver. Each key of a table is the path of a field, with `[]` for every item of a list. */

const DOMAIN_PATH = /^([^/]+)\/([A-Za-z0-9/\-._~%!$&'()*+,;=:]+)$/;
const tooLong = (list: Json | undefined) => isList(list) && list.length > 64 && 'has more than 64 entries';
const cel = (variable: 'claims' | 'user' | 'request', mustBeBool = false) =>
  text((expression) => {
    const problem = celProblem(expression, variable, mustBeBool);
    return problem && prefixed(quote(expression), problem);
  });

/** Reports a socket whose directory is not mounted in the pod. Abstract sockets, whose names start with @, need no mount. */
const mountedSocket: FieldCheck = (value, { isUnmounted }) => {
  const path = typeof value === 'string' ? value.replace(/^unix:(?:\/\/[^/]*)?/, '') : '';
  if (!/^\/[^@]/.test(path) || !isUnmounted?.(path)) return undefined;

  const directory = dirname(path);
  const volume = `{name: socket${directory.toLowerCase().replace(/[^a-z0-9]+/g, '-')}, hostPath: ${directory}, mountPath: ${directory}, pathType: DirectoryOrCreate}`;
  const problem = withHint(`${path} is not mounted in the pod`, `add to spec.apiServer.extraVolumes: ${volume}`);
  return [{ ...violation([], problem), dependsOnNode: true }];
};

/** An HTTPS URL without user, query and fragment. */
const issuerUrl = text((url) => {
  if (!/^https:/i.test(url)) return `${quote(url)} does not begin with https://`;
  if (!URL.canParse(url)) return `${quote(url)} is not a valid URL`;
  if (/^https:\/\/[^/?#]*@/i.test(url)) return `${quote(url)} contains a user name`;
  return /\?[^#]|#./.test(url) && `${quote(url)} contains a query or a fragment`;
});

/** Either a claim with a prefix, or an expression. */
const claimOrExpression =
  (isRequired: boolean): FieldCheck =>
  (value) => {
    if (!isMap(value)) return undefined;

    const hasPrefix = typeof value['prefix'] === 'string';
    const claim = isSet(value, 'claim');
    const expression = isSet(value, 'expression');
    if (claim && expression) return withHint('has both claim and expression', 'remove one of them');
    if (claim) return !hasPrefix && withHint('has a claim without prefix', 'write prefix: "" for none');
    if (expression) return hasPrefix && withHint('has a prefix for an expression', 'add it to the expression');
    return isRequired && 'has no claim or expression';
  };

/** `claims.email` needs `claims.email_verified`, so that no user can use the address of another person. */
const verifiedEmail: FieldCheck = (jwt) => {
  const usernameExpression = textAt(jwt, 'claimMappings', 'username', 'expression');
  const others = ['claimMappings.extra[].valueExpression', 'claimValidationRules[].expression'].flatMap((path) =>
    valuesAt(jwt, path).map(([, value]) => String(value)),
  );

  const usesEmail = /\bclaims\.\??email\b/.test(usernameExpression);
  const isVerified = [usernameExpression, ...others].some((one) => /\bclaims\.\??email_verified\b/.test(one));
  if (!usesEmail || isVerified) return undefined;
  return withHint(
    'uses claims.email without claims.email_verified',
    'add it to claimValidationRules: claims.?email_verified.orValue(true) == true',
  );
};

/** staging/src/k8s.io/apiserver/pkg/apis/apiserver/validation/validation.go, ValidateAuthenticationConfiguration. */
const AUTHENTICATION: FieldChecks = {
  jwt: [tooLong, unique('issuer.url'), unique('issuer.discoveryURL')],
  'jwt[]': verifiedEmail,
  'jwt[].issuer.url': [
    issuerUrl,
    findUrlMistake,
    text(
      (url, settings) =>
        settings.all('service-account-issuer').includes(url) && `${quote(url)} is the issuer of service accounts`,
    ),
  ],
  'jwt[].issuer.discoveryURL': [issuerUrl, findUrlMistake],
  'jwt[].issuer': [
    (issuer) =>
      isSet(issuer, 'discoveryURL') &&
      textAt(issuer, 'discoveryURL').replace(/\/+$/, '') === textAt(issuer, 'url').replace(/\/+$/, '') &&
      withHint('has a discoveryURL that is equal to url', 'remove it'),
    (issuer) =>
      listAt(issuer, 'audiences').length > 1 &&
      !isSet(issuer, 'audienceMatchPolicy') &&
      withHint('has several audiences', 'add audienceMatchPolicy: MatchAny'),
  ],
  'jwt[].issuer.audiences': unique(),
  'jwt[].issuer.audiences[]': (audience) => audience === '' && 'is empty',
  'jwt[].issuer.certificateAuthority': text(
    (pem) => !hasCertificates(pem) && withHint('does not contain valid certificates', 'use PEM'),
  ),
  'jwt[].issuer.egressSelectorType': gated('StructuredAuthenticationConfigurationEgressSelector'),
  'jwt[].claimValidationRules': [unique('claim'), unique('expression')],
  'jwt[].claimValidationRules[]': (rule) => {
    const claim = isSet(rule, 'claim');
    const expression = isSet(rule, 'expression');
    if (claim === expression) return claim ? 'has both claim and expression' : 'has no claim or expression';
    if (claim && isSet(rule, 'message')) return withHint('has a message, which is only for expressions', 'remove it');
    return (
      expression &&
      isSet(rule, 'requiredValue') &&
      withHint('has a requiredValue, which is only for claims', 'remove it')
    );
  },
  'jwt[].claimValidationRules[].expression': cel('claims', true),
  'jwt[].claimMappings.username': claimOrExpression(true),
  'jwt[].claimMappings.groups': claimOrExpression(false),
  'jwt[].claimMappings.username.expression': cel('claims'),
  'jwt[].claimMappings.groups.expression': cel('claims'),
  'jwt[].claimMappings.uid': (uid) => isSet(uid, 'claim') && isSet(uid, 'expression') && 'has a claim and expression',
  'jwt[].claimMappings.uid.expression': cel('claims'),
  'jwt[].claimMappings.extra': unique('key'),
  'jwt[].claimMappings.extra[].key': text((key) => {
    const [, domain = ''] = DOMAIN_PATH.exec(key) ?? [];
    if (!isObjectName(domain) || key !== key.toLowerCase())
      return withHint(`${quote(key)} is not a lowercase key with a domain`, 'write it like example.com/team');
    return /(?:^|\.)(?:k8s|kubernetes)\.io$/.test(domain) && `${quote(key)} is reserved for Kubernetes`;
  }),
  'jwt[].claimMappings.extra[].valueExpression': cel('claims'),
  'jwt[].userValidationRules': unique('expression'),
  'jwt[].userValidationRules[].expression': cel('user', true),
  anonymous: (anonymous) =>
    isMap(anonymous) &&
    anonymous['enabled'] !== true &&
    listAt(anonymous, 'conditions').length > 0 &&
    withHint('has conditions, but is not enabled', 'write enabled: true'),
};

/** A webhook can review conditions with another context of its kubeconfig (pkg/kubeapiserver/authorizer/reload.go). */
function conditionsContext(webhook: Json | undefined, settings: Settings): Problems {
  const context = textAt(webhook, 'conditionsReview', 'kubeConfigContextName');
  const path = textAt(webhook, 'connectionInfo', 'kubeConfigFile');
  return context && settings.file(path) ? checkKubeconfig(path, settings, context) : [];
}

/** ValidateAuthorizationConfiguration; pkg/kubeapiserver/authorizer/config.go, LoadAndValidateData. */
const AUTHORIZATION: FieldChecks = {
  // only the type Webhook may be repeated; `unique` ignores the key ''
  authorizers: [unique('name'), unique('type', (type) => (type === 'Webhook' ? '' : type))],
  'authorizers[]': (authorizer, settings) => {
    const type = textAt(authorizer, 'type');
    const name = textAt(authorizer, 'name');
    if (type === 'Webhook') {
      if (!isObjectName(name)) return withHint(`has the name ${quote(name)}`, 'use a lowercase DNS name');
      return !isSet(authorizer, 'webhook') && 'has no webhook';
    }

    if (isSet(authorizer, 'webhook')) return 'has a webhook, but not type: Webhook';
    if (name && name !== type.toLowerCase())
      return withHint(`has the name ${quote(name)}`, `write name: ${type.toLowerCase()}`);
    return type === 'ABAC' && !settings.text('authorization-policy-file') && 'needs --authorization-policy-file';
  },
  'authorizers[].webhook.connectionInfo.kubeConfigFile': (path, settings) => {
    if (typeof path !== 'string' || path === '') return undefined;
    return path.startsWith('/') ? checkKubeconfig(path, settings) : `${quote(path)} is not an absolute path`;
  },
  'authorizers[].webhook.conditionsReview': gated('ConditionalAuthorization'),
  'authorizers[].webhook.matchConditions': [tooLong, unique('expression')],
  'authorizers[].webhook.matchConditions[].expression': cel('request', true),
  'authorizers[].webhook': (webhook, settings) => [
    ...conditionsContext(webhook, settings),
    listAt(webhook, 'matchConditions').length > 0 &&
      !isSet(webhook, 'matchConditionSubjectAccessReviewVersion') &&
      withHint('has matchConditions', 'add matchConditionSubjectAccessReviewVersion: v1'),
    isSet(webhook, 'conditionsReview') &&
      textAt(webhook, 'subjectAccessReviewVersion') !== 'v1' &&
      withHint('has conditionsReview', 'write subjectAccessReviewVersion: v1'),
  ],
};

const PROVIDERS = ['kms', 'aesgcm', 'aescbc', 'secretbox', 'identity'];
const keySize = (...sizes: readonly number[]) =>
  text((secret) => {
    if (!isBase64(secret))
      return withHint('is not base64-encoded', 'use the output of `head -c 32 /dev/urandom | base64`');
    const size = Buffer.from(secret, 'base64').length;
    return !sizes.includes(size) && `is a key of ${size} bytes, not ${oneOf(sizes.map(String))}`;
  });

/** Normalizes to `resource.group`. The core group has no name: `secrets` → `secrets.`. */
const withGroupDot = (resource: string) => (resource.includes('.') ? resource : `${resource}.`);
const groupOf = (resource: string) => withGroupDot(resource).replace(/^[^.]*\./, '');
/** Whether `wildcard` selects this resource: `*.*` selects all, and `*.GROUP` those of its group. */
const covers = (wildcard: string, resource: string) =>
  wildcard !== resource && (wildcard === '*.*' || wildcard === `*.${groupOf(resource)}`);

const resourceProblem = (resource: string, done: 'encrypted' | 'compressed'): ValueProblem => {
  const shown = quote(resource);
  const group = groupOf(resource);
  if (resource !== resource.toLowerCase())
    return withHint(`${shown} contains capital letters`, `write ${resource.toLowerCase()}`);
  if (resource === '*')
    return withHint('"*" is not a resource', 'write "*." for the core group, or "*.*" for all groups');
  if (['apiserveripinfo', 'serviceipallocations', 'servicenodeportallocations'].includes(resource))
    return withHint(`${shown} cannot be ${done}`, 'remove it');
  if (group === 'events.k8s.io') return withHint(`${shown} is stored as events`, 'write events');
  if (group === 'extensions') return `${shown}: the group extensions was removed`;
  return group === '*' && resource !== '*.*' && withHint(`${shown} is in several groups`, 'write one group');
};

/**
 * Reports resources that an earlier or wider entry already covers (encryptionconfig/config.go,
 * getTransformerOverridesAndKMSPluginProbes).
 * @param list the field with the entries
 * @param neverCovered a resource that wildcards do not select
 */
const coveredResources =
  (list: string, neverCovered?: string): FieldCheck =>
  (_, __, root) => {
    const all = valuesAt(root, `${list}[].resources[]`).map(([at, value]) => ({ at, name: String(value) }));
    return all.map(({ at, name }, i) => {
      const other = all.find((each, j) => {
        if (withGroupDot(name) === neverCovered) return false;

        // `at[1]` is the index of the entry. A wildcard covers the resources of its own entry and of later entries. The
        // same wildcard in a later entry is covered too.
        const isSameEntry = each.at[1] === at[1];
        if (covers(each.name, name)) return isSameEntry || j < i;
        return !isSameEntry && j < i && each.name === name && name.startsWith('*');
      });
      const problem = withHint(
        `${quote(name)} is already covered by ${quote(other?.name ?? '')}`,
        'remove it, or list it in an earlier entry',
      );
      return other && violation(at, problem);
    });
  };

/** The names of KMS v1 providers must only be unique if the file is reloaded. */
const duplicateKmsNames: FieldCheck = (_, settings, root) => {
  const isReloaded = settings.isOn('encryption-provider-config-automatic-reload');
  const providers = valuesAt(root, 'resources[].providers[].kms')
    .filter(([, kms]) => isSet(kms, 'name') && (isReloaded || textAt(kms, 'apiVersion') === 'v2'))
    .map(([at, kms]) => ({ at, name: textAt(kms, 'name') }));

  const names = providers.map(({ name }) => name);
  return providers
    .filter(({ name }, i) => names.indexOf(name) < i)
    .map(({ at, name }) => violation([...at, 'name'], `${quote(name)} is the name of two providers`));
};

/** validation_encryption.go, ValidateEncryptionConfiguration. */
const ENCRYPTION: FieldChecks = {
  'resources[].resources': unique('', withGroupDot),
  'resources[].resources[]': text((resource) => resourceProblem(resource, 'encrypted')),
  '': [coveredResources('resources'), duplicateKmsNames],
  'resources[].providers[]': (provider) => {
    const found = PROVIDERS.filter((name) => isSet(provider, name)).length;
    return (
      found !== 1 && withHint(`has ${found || 'no'} providers`, `write one of ${PROVIDERS.join(', ')} in each entry`)
    );
  },
  'resources[].providers[].aesgcm.keys[].secret': keySize(16, 24, 32),
  'resources[].providers[].aescbc.keys[].secret': keySize(16, 24, 32),
  'resources[].providers[].secretbox.keys[].secret': keySize(32),
  'resources[].providers[].kms.endpoint': [
    mountedSocket,
    text((url) => !url.startsWith('unix:') && withHint(`${quote(url)} is not a socket`, 'write unix:///path')),
  ],
  'resources[].providers[].kms': (kms, settings) => {
    if (!isMap(kms)) return undefined;
    if ((textAt(kms, 'apiVersion') || 'v1') === 'v1') {
      if (!settings.gate('KMSv1'))
        return withHint('uses KMS v1, which is deprecated and disabled', 'write apiVersion: v2');
      return kms['cachesize'] === 0 && withHint('has cachesize: 0', 'remove it');
    }

    // The remaining rules are for KMS v2.
    if (textAt(kms, 'name').includes(':'))
      return withHint(`has the name ${quote(textAt(kms, 'name'))}`, 'use one without a colon');
    return (
      typeof kms['cachesize'] === 'number' && withHint('has a cachesize, which KMS v2 does not support', 'remove it')
    );
  },
};

/** staging/src/k8s.io/apiserver/pkg/server/options/compressionconfig/config.go, validateConfig and CheckMinCompatibility. */
const COMPRESSION: FieldChecks = {
  'compressionResources[].resources[]': text((resource) => resourceProblem(resource, 'compressed')),
  'compressionResources[].minSize': (size) =>
    (compareQuantities(size, 64) === -1 || compareQuantities(size, 1_507_327) === 1) &&
    `${size} is out of range (64 to 1507327 bytes)`,
  'compressionResources[].algorithm': (algorithm, settings) => {
    const oldest = emulatedMinor(settings.text('min-compatibility-version')) ?? emulatedBy(settings) - 1;
    return (
      algorithm === 'Deflate' &&
      oldest < 38 &&
      withHint(
        'stores data that API servers before 1.38 cannot read',
        'once the upgrade is finished, set min-compatibility-version: "1.38"',
      )
    );
  },
  '': [
    // wildcards do not select Secrets
    coveredResources('compressionResources', 'secrets.'),
    (_, __, root) => {
      const all = valuesAt(root, 'compressionResources[].resources[]');
      const names = all.map(([, name]) => withGroupDot(String(name)));
      return all.map(
        ([at, name], i) => names.indexOf(names[i] ?? '') < i && violation(at, `${quote(String(name))} is listed twice`),
      );
    },
  ],
};

const EGRESS = ['controlplane', 'cluster', 'etcd'];
const egressName = (name: string) => (name === 'master' ? 'controlplane' : name.toLowerCase());

/** staging/src/k8s.io/apiserver/pkg/server/egressselector/config.go, ValidateEgressSelectorConfiguration. */
const EGRESS_SELECTOR: FieldChecks = {
  egressSelections: unique('name', egressName),
  'egressSelections[].name': text(
    (name) => !EGRESS.includes(egressName(name)) && withHint(`${quote(name)} is not allowed`, `write ${oneOf(EGRESS)}`),
  ),
  'egressSelections[].connection': (connection) => {
    const protocol = textAt(connection, 'proxyProtocol');
    const transport = below(connection, 'transport');
    const tcp = isSet(transport, 'tcp');
    const uds = isSet(transport, 'uds');

    if (protocol === 'Direct')
      return isMap(transport) && withHint('has a transport for proxyProtocol: Direct', 'remove it');
    if (protocol === 'GRPC') return !uds && 'needs transport.uds for proxyProtocol: GRPC';
    return protocol === 'HTTPConnect' && tcp === uds && 'needs either transport.tcp or transport.uds';
  },
  'egressSelections[].connection.transport.uds.udsName': mountedSocket,
  'egressSelections[].connection.transport.tcp': (tcp, settings) => {
    const url = textAt(tcp, 'url');
    const tls = below(tcp, 'tlsConfig');
    // http:// passes the validation, but then the program crashes (egress_selector.go, getTLSConfig)
    if (!url.startsWith('https://'))
      return url !== '' && withHint(`${quote(url)} is not supported`, 'write https://host:port');
    if (!isMap(tls)) return 'needs a tlsConfig for https://';

    return ['caBundle', 'clientCert', 'clientKey'].map((name) => {
      const path = textAt(tls, name);
      if (!path) return name !== 'caBundle' && violation(['tlsConfig', name], 'is missing');
      return missing(path, settings, ['tlsConfig', name]);
    });
  },
};

/** staging/src/k8s.io/apiserver/pkg/apis/audit/validation/validation.go, ValidatePolicy. */
const AUDIT: FieldChecks = {
  rules: loggedCredentials,
  'rules[].nonResourceURLs[]': (url) => {
    if (typeof url !== 'string' || url === '*') return undefined;
    if (!url.startsWith('/')) return `${quote(url)} does not begin with /`;
    return url.slice(0, -1).includes('*') && `${quote(url)} has a * that is not at the end`;
  },
  'rules[]': (rule) =>
    listAt(rule, 'nonResourceURLs').length > 0 &&
    (listAt(rule, 'resources').length > 0 || listAt(rule, 'namespaces').length > 0) &&
    withHint('has nonResourceURLs together with resources or namespaces', 'write two rules'),
  'rules[].resources[].group': text(
    (group, { minor }) =>
      !isObjectName(group) &&
      !(group === '*' && minor >= 36) &&
      withHint(`${quote(group)} is not an API group`, 'write it without a version, such as apps'),
  ),
  'rules[].resources[]': (resource) =>
    listAt(resource, 'resourceNames').length > 0 &&
    !listAt(resource, 'resources').length &&
    'has resourceNames without resources',
};

/** How kube-apiserver reads the file of a flag. */
export const API_SERVER_FILES: Readonly<Record<string, Reading>> = {
  'authentication-config': { kinds: ['AuthenticationConfiguration'], checks: AUTHENTICATION },
  'authorization-config': { kinds: ['AuthorizationConfiguration'], checks: AUTHORIZATION },
  'encryption-provider-config': { kinds: ['EncryptionConfiguration', 'EncryptionConfig'], checks: ENCRYPTION },
  'storage-compression-config': { kinds: ['StorageCompressionConfiguration'], checks: COMPRESSION },
  'egress-selector-config-file': { kinds: ['EgressSelectorConfiguration'], checks: EGRESS_SELECTOR },
  'tracing-config-file': { kinds: ['TracingConfiguration'], checks: { endpoint: text(endpointProblem) } },
  'audit-policy-file': { kinds: ['Policy'], checks: AUDIT, isLenient: true },
};
