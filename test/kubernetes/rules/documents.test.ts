import { describe, expect, test } from 'vitest';
import { parse } from 'yaml';
import type { Component } from '../../../src/kubernetes/component.ts';
import { contentsOfFlags } from '../../../src/kubernetes/rules/files.ts';
import { checkFlagRules } from '../../../src/kubernetes/rules/rule.ts';
import type { KnownFile } from '../../../src/kubernetes/rules/settings.ts';
import type { Json, JsonMap } from '../../../src/util/json.ts';
import { settingsWith } from './check.ts';

const DIRECTORY = '/etc/kubernetes/own';

interface Context {
  readonly component?: Component;
  readonly flag: string;
  readonly minor?: number;
  readonly flags?: Readonly<Record<string, string>>;
  readonly files?: Readonly<Record<string, string>>;
  readonly gates?: readonly string[];
}

/** The problems of a document, each as `error` or `warning` with its place and text. */
function problems(
  content: Json,
  { component = 'kube-apiserver', flag, minor = 36, flags = {}, files = {}, gates = [] }: Context,
) {
  const path = `${DIRECTORY}/it.yaml`;
  const all = new Map([
    [path, typeof content === 'string' ? content : JSON.stringify(content)],
    ...Object.entries(files).map(([name, text]) => [`${DIRECTORY}/${name}`, text] as const),
  ]);
  const find = (name: string): KnownFile | undefined =>
    all.has(name) ? { is: 'other', text: all.get(name) ?? '' } : undefined;
  const values = new Map(Object.entries({ ...flags, [flag]: path }).map(([name, value]) => [name, [value]]));
  const settings = settingsWith({
    minor,
    flags: values,
    file: find,
    gate: (gate) => gates.includes(gate),
    isMissing: (name) => !all.has(name),
  });
  return checkFlagRules([contentsOfFlags(component)], settings).map(
    ({ severity, message, hint = '' }) => `${severity} ${message.replace(`--${flag}: ${path}: `, '')}; ${hint}`,
  );
}

/** A copy with another value at a path such as `jwt.0.issuer.url`; undefined removes it. */
function withValue(document: Json, path: string, value: Json | undefined): Json {
  const copy = structuredClone(document) as Record<string, Json>;
  const keys = path.split('.');
  const last = keys.pop() ?? '';
  const parent = keys.reduce<Record<string, Json>>((at, key) => {
    at[key] ??= {};
    return at[key] as Record<string, Json>;
  }, copy);
  if (value === undefined) delete parent[last];
  else parent[last] = value;
  return copy;
}

type Case = readonly [
  path: string,
  good: Json | undefined,
  bad: Json | undefined,
  says: string,
  more?: Partial<Context>,
];

/** Each case: a value that the program accepts, and one that it rejects. */
function each(title: string, context: Context, document: JsonMap, cases: readonly Case[]) {
  describe(title, () => {
    const named = cases.map(([path, good, bad, says, more = {}]) => ({ path, good, bad, says, more }));
    test.each(named)('$path accepts $good and rejects $bad', ({ path, good, bad, says, more }) => {
      expect(problems(withValue(document, path, good), { ...context, ...more })).toEqual([]);
      expect(problems(withValue(document, path, bad), { ...context, ...more }).join('\n')).toContain(says);
    });
  });
}

const API = 'apiserver.config.k8s.io/v1';
const hook = (more: object = {}) =>
  JSON.stringify({
    clusters: [{ name: 'a', cluster: { server: 'https://hook.example.com' } }],
    contexts: [{ name: 'a', context: { cluster: 'a' } }],
    'current-context': 'a',
    ...more,
  });
const url = (name: string) => `https://${name}.example.com`;
const issuer = (name: string) => ({
  issuer: { url: url(name), audiences: ['k'] },
  claimMappings: { username: { claim: 'sub', prefix: '' } },
});

each(
  'AuthenticationConfiguration',
  { flag: 'authentication-config', flags: { 'service-account-issuer': url('sa') } },
  { apiVersion: API, kind: 'AuthenticationConfiguration', jwt: [issuer('a'), issuer('b')] },
  [
    ['kind', 'AuthenticationConfiguration', 'Authentication', 'write kind: AuthenticationConfiguration'],
    [
      'apiVersion',
      'apiserver.config.k8s.io/v1beta1',
      API,
      '"apiserver.config.k8s.io/v1" is not supported in 1.33',
      { minor: 33 },
    ],
    ['jwt.0.issuer.urls', undefined, 'x', 'error jwt[0].issuer.urls'],
    ['jwt.0.issuer.url', url('c'), url('b'), 'jwt[1].issuer.url "https://b.example.com" is listed twice'],
    ['jwt.0.issuer.url', 'https://a/b', 'http://a/b', 'does not begin with https://'],
    ['jwt.0.issuer.url', 'https://a/b', 'https://a/b?c', 'query'],
    ['jwt.0.issuer.url', url('c'), url('sa'), 'is the issuer of service accounts'],
    ['jwt.0.issuer.url', url('c'), undefined, 'jwt[0].issuer.url is missing'],
    ['jwt.0.issuer.discoveryURL', url('c'), `${url('a')}/`, 'equal to url'],
    ['jwt.0.issuer.audiences', ['a'], [], 'audiences is missing'],
    ['jwt.0.issuer.audiences', ['a'], ['a', 'b'], 'audienceMatchPolicy: MatchAny'],
    [
      'jwt.0.issuer.certificateAuthority',
      undefined,
      '-----BEGIN CERTIFICATE-----\nYQ==\n-----END CERTIFICATE-----',
      'PEM',
    ],
    ['jwt.0.claimMappings.username', { expression: 'claims.sub' }, { claim: 'sub' }, 'write prefix: ""'],
    [
      'jwt.0.claimMappings.username',
      { expression: 'claims.sub' },
      { expression: 'claim.sub' },
      'variable "claim" does not exist',
    ],
    [
      'jwt.0.claimMappings.username',
      { expression: 'claims.email_verified ? claims.email : claims.sub' },
      { expression: 'claims.email' },
      'without claims.email_verified',
    ],
    [
      'jwt.0.claimMappings.extra',
      [{ key: 'example.com/team', valueExpression: 'claims.team' }],
      [{ key: 'team', valueExpression: 'claims.team' }],
      'example.com/team',
    ],
    ['jwt.0.claimValidationRules', [{ claim: 'hd', requiredValue: 'a' }], [{ claim: 'hd', message: 'a' }], 'message'],
    [
      'jwt.0.claimValidationRules',
      [{ expression: 'claims.hd == "a"' }],
      [{ expression: 'claims.hd' }],
      'true or false',
    ],
    [
      'jwt.0.userValidationRules',
      [{ expression: "!user.username.startsWith('system:')" }],
      [{ expression: "user.name != ''" }],
      'field "name" does not exist',
    ],
    [
      'anonymous',
      { enabled: true, conditions: [{ path: '/livez' }] },
      { enabled: false, conditions: [{ path: '/livez' }] },
      'enabled: true',
    ],
  ],
);

const webhook = {
  timeout: '3s',
  subjectAccessReviewVersion: 'v1',
  matchConditionSubjectAccessReviewVersion: 'v1',
  failurePolicy: 'Deny',
  connectionInfo: { type: 'KubeConfigFile', kubeConfigFile: `${DIRECTORY}/hook.conf` },
};

each(
  'AuthorizationConfiguration',
  { flag: 'authorization-config', files: { 'hook.conf': hook(), 'empty.conf': 'kind: Config\n' } },
  {
    apiVersion: API,
    kind: 'AuthorizationConfiguration',
    authorizers: [
      { type: 'RBAC', name: 'rbac' },
      { type: 'Webhook', name: 'hook', webhook },
    ],
  },
  [
    ['authorizers.0', { type: 'Node', name: 'node' }, { type: 'Node', name: 'nodes' }, 'write name: node'],
    ['authorizers.0.type', 'RBAC', 'rbac', 'authorizers[0].type "rbac" is not allowed'],
    ['authorizers.2', { type: 'Webhook', name: 'b', webhook }, { type: 'RBAC', name: 'rbac' }, 'listed twice'],
    ['authorizers.1.webhook.timeout', '30s', '31s', 'out of range'],
    ['authorizers.1.webhook.failurePolicy', 'NoOpinion', 'Fail', 'write NoOpinion or Deny'],
    ['authorizers.1.webhook.cacheAuthorizedRequests', undefined, true, 'was added in 1.34', { minor: 33 }],
    [
      'authorizers.1.webhook.connectionInfo.kubeConfigFile',
      `${DIRECTORY}/hook.conf`,
      'hook.conf',
      'not an absolute path',
    ],
    ['authorizers.1.webhook.connectionInfo.kubeConfigFile', `${DIRECTORY}/hook.conf`, '/none', '/none does not exist'],
    [
      'authorizers.1.webhook.connectionInfo.kubeConfigFile',
      `${DIRECTORY}/hook.conf`,
      `${DIRECTORY}/empty.conf`,
      'current-context is missing',
    ],
    [
      'authorizers.1.webhook.matchConditions',
      [{ expression: 'has(request.resourceAttributes)' }],
      [{ expression: 'request.namespace == "a"' }],
      'field "namespace" does not exist',
    ],
  ],
);

const key = (size: number) => ({ keys: [{ name: 'a', secret: Buffer.alloc(size).toString('base64') }] });
const kms = { apiVersion: 'v2', name: 'a', endpoint: 'unix:///run/kms.sock' };

each(
  'EncryptionConfiguration',
  { flag: 'encryption-provider-config' },
  {
    apiVersion: API,
    kind: 'EncryptionConfiguration',
    resources: [{ resources: ['secrets'], providers: [{ identity: {} }] }],
  },
  [
    ['resources.0.providers.0', { aescbc: key(16) }, { aescbc: key(31) }, 'is a key of 31 bytes, not 16, 24 or 32'],
    ['resources.0.providers.0', { secretbox: key(32) }, { secretbox: key(16) }, 'bytes, not 32'],
    ['resources.0.providers.0', { secretbox: key(32) }, { secretbox: key(32), identity: {} }, 'has 2 providers'],
    ['resources.0.providers.0', { kms }, { kms: { ...kms, cachesize: 1 } }, 'cachesize'],
    ['resources.0.providers.0', { kms }, { kms: { ...kms, apiVersion: 'v1' } }, 'write apiVersion: v2'],
    ['resources.0.providers.0', { kms }, { kms: { ...kms, timeout: '0s' } }, 'out of range'],
    ['resources.0.providers.1', { kms }, { kms: { ...kms, endpoint: 'https://kms' } }, 'unix:///path'],
    ['resources.0.resources', ['*.*'], ['*'], 'is not a resource'],
    ['resources.0.resources', ['*.apps', 'secrets'], ['*.', 'secrets'], 'already covered by "*."'],
    ['resources.0.resources', ['events'], ['events.events.k8s.io'], 'write events'],
    [
      'resources.1',
      { resources: ['*.*'], providers: [{ identity: {} }] },
      { resources: ['secrets', 'secrets'], providers: [{ identity: {} }] },
      'listed twice',
    ],
  ],
);

each(
  'the audit policy',
  { flag: 'audit-policy-file' },
  { apiVersion: 'audit.k8s.io/v1', kind: 'Policy', rules: [{ level: 'Metadata' }] },
  [
    ['rules', [{ level: 'None' }], [], 'rules is missing'],
    ['rules.0.level', 'None', 'metadata', 'did you mean "Metadata"?'],
    ['rules.0.nonResourceURLs', ['/healthz*', '*'], ['/api/*/x'], 'not at the end'],
    ['rules.0.resources', [{ group: 'apps' }], [{ group: 'apps/v1' }], 'not an API group'],
    ['rules.0.resources', [{ group: 'apps' }], [{ group: '*' }], 'not an API group', { minor: 35 }],
    ['rules.0.resources', [{ group: '*' }], [{ resourceNames: ['a'] }], 'resourceNames without resources'],
    // the program ignores it
    ['rules.0.users', ['a'], 'a', 'error rules[0].users "a" is not a list'],
    ['rules.0.user', undefined, ['a'], 'warning rules[0].user'],
  ],
);

const plugin = (name: string, configuration: object) => [{ name, configuration: { ...configuration } as JsonMap }];
const podSecurity = (defaults: object, exemptions = {}) =>
  plugin('PodSecurity', {
    apiVersion: 'pod-security.admission.config.k8s.io/v1',
    kind: 'PodSecurityConfiguration',
    defaults,
    exemptions,
  });
const eventLimits = (limits: readonly object[]) =>
  plugin('EventRateLimit', { apiVersion: 'eventratelimit.admission.k8s.io/v1alpha1', kind: 'Configuration', limits });
const imagePolicy = (more: object) =>
  plugin('ImagePolicyWebhook', { imagePolicy: { kubeConfigFile: `${DIRECTORY}/hook.conf`, ...more } });
const enabled = (name: string) => ({ flags: { 'enable-admission-plugins': name }, files: { 'hook.conf': hook() } });

each(
  'AdmissionConfiguration',
  { flag: 'admission-control-config-file' },
  { apiVersion: API, kind: 'AdmissionConfiguration', plugins: [] },
  [
    [
      'plugins',
      podSecurity({ enforce: 'baseline' }),
      podSecurity({ enforce: 'Baseline' }),
      'plugins[0].configuration.defaults.enforce',
    ],
    ['plugins', podSecurity({ 'warn-version': 'v1.36' }), podSecurity({ 'warn-version': '1.36' }), 'write latest'],
    ['plugins', podSecurity({}, { namespaces: ['a'] }), podSecurity({}, { namespaces: ['a', 'a'] }), 'listed twice'],
    // not enabled
    ['plugins', eventLimits([]), podSecurity({ enforced: 'a' }), 'has no field "enforced"'],
    [
      'plugins',
      eventLimits([{ type: 'Server', qps: 1, burst: 1 }]),
      eventLimits([{ type: 'server', qps: 1, burst: 1 }]),
      'plugins[0].configuration.limits[0].type',
      enabled('EventRateLimit'),
    ],
    [
      'plugins',
      eventLimits([{ type: 'User', qps: 1, burst: 1 }]),
      [],
      'EventRateLimit is enabled, but not configured',
      enabled('EventRateLimit'),
    ],
    [
      'plugins',
      imagePolicy({ allowTTL: 1800 }),
      imagePolicy({ allowTTL: 1801 }),
      'out of range',
      enabled('ImagePolicyWebhook'),
    ],
    [
      'plugins',
      imagePolicy({}),
      imagePolicy({ kubeConfigFile: '/none' }),
      '/none does not exist',
      enabled('ImagePolicyWebhook'),
    ],
    ['plugins', [], [{ name: 'PodSecurity', path: 'none.yaml' }], `${DIRECTORY}/none.yaml does not exist`],
  ],
);

const egress = (connection: object, name = 'cluster') => [{ name, connection: { ...connection } as JsonMap }];
const tlsConfig = { clientCert: `${DIRECTORY}/a.crt`, clientKey: `${DIRECTORY}/a.key` };
const uds = { uds: { udsName: '/run/a.sock' } };

each(
  'EgressSelectorConfiguration',
  { flag: 'egress-selector-config-file' },
  { apiVersion: 'apiserver.k8s.io/v1beta1', kind: 'EgressSelectorConfiguration', egressSelections: [] },
  [
    [
      'egressSelections',
      egress({ proxyProtocol: 'Direct' }),
      egress({ proxyProtocol: 'Direct', transport: uds }),
      'remove it',
    ],
    [
      'egressSelections',
      egress({ proxyProtocol: 'GRPC', transport: uds }),
      egress({ proxyProtocol: 'GRPC' }),
      'transport.uds',
    ],
    [
      'egressSelections',
      egress({ proxyProtocol: 'Direct' }, 'master'),
      egress({ proxyProtocol: 'Direct' }, 'api'),
      '"api" is not allowed',
    ],
    [
      'egressSelections',
      egress({ proxyProtocol: 'HTTPConnect', transport: { tcp: { url: 'https://a', tlsConfig } } }),
      egress({ proxyProtocol: 'HTTPConnect', transport: { tcp: { url: 'https://a' } } }),
      'needs a tlsConfig',
      { files: { 'a.crt': 'x', 'a.key': 'x' } },
    ],
  ],
);

each('TracingConfiguration', { flag: 'tracing-config-file' }, { apiVersion: API, kind: 'TracingConfiguration' }, [
  ['endpoint', 'localhost:4317', 'http://localhost:4317', 'write it like localhost:4317'],
  ['samplingRatePerMillion', 1_000_000, 1_000_001, 'out of range'],
]);

each('a kubeconfig', { flag: 'authentication-token-webhook-config-file' }, JSON.parse(hook()) as JsonMap, [
  ['kind', 'Config', 'Secret', 'write kind: Config'],
  ['current-context', 'a', 'b', 'context "b" does not exist'],
  ['contexts.0.context.user', undefined, 'b', 'user "b" does not exist'],
  ['clusters.0.cluster.server', url('b'), undefined, 'clusters[0].cluster has no server'],
  ['clusters.0.cluster.certificate-authority-data', undefined, 'a b', 'the value is not base64-encoded'],
  ['clusters.0.cluster.certificate-authority-data', undefined, 'YWJj', 'without valid certificates'],
  ['clusters.0.cluster.certificate-authority', undefined, 'ca.crt', `${DIRECTORY}/ca.crt does not exist`],
]);

const profile = (more: object) => [{ schedulerName: 'a', ...more } as JsonMap];
const plugins = (point: string, sets: object) => profile({ plugins: { [point]: sets } });
const args = (name: string, own: object) => profile({ pluginConfig: [{ name, args: own }] });

each(
  'KubeSchedulerConfiguration',
  { component: 'kube-scheduler', flag: 'config', files: { 'scheduler.conf': hook() } },
  {
    apiVersion: 'kubescheduler.config.k8s.io/v1',
    kind: 'KubeSchedulerConfiguration',
    clientConnection: { kubeconfig: `${DIRECTORY}/scheduler.conf` },
  },
  [
    ['clientConnection.kubeconfig', `${DIRECTORY}/scheduler.conf`, undefined, 'has no kubeconfig'],
    ['parallelism', 1, 0, 'at least 1'],
    ['podMaxBackoffSeconds', 1, 0, 'less than podInitialBackoffSeconds'],
    ['leaderElection.leaseDuration', '20s', 15, 'is not a duration'],
    ['profiles', [...profile({}), { schedulerName: 'b' }], [...profile({}), ...profile({})], 'listed twice'],
    ['profiles', profile({}), [...profile({}), {}], 'profiles[1].schedulerName is missing'],
    [
      'profiles',
      plugins('score', { enabled: [{ name: 'ImageLocality' }] }),
      plugins('score', { enabled: [{ name: 'NodeName' }] }),
      'it supports filter',
    ],
    [
      'profiles',
      plugins('filter', { disabled: [{ name: '*' }] }),
      plugins('bind', { disabled: [{ name: '*' }] }),
      'enable DefaultBinder',
    ],
    [
      'profiles',
      plugins('multiPoint', { enabled: [{ name: 'NodePorts' }] }),
      plugins('multiPoint', { enabled: [{ name: 'EBSLimits' }] }),
      'was removed',
    ],
    [
      'profiles',
      args('NodeResourcesFit', { scoringStrategy: { type: 'MostAllocated' } }),
      args('NodeResourcesFit', { scoringStrategy: { type: 'Most' } }),
      'args.scoringStrategy.type',
    ],
    ['profiles', args('Custom', { a: 1 }), args('InterPodAffinity', { a: 1 }), 'has no field "a"'],
    [
      'profiles',
      args('VolumeBinding', { bindTimeoutSeconds: 0 }),
      args('VolumeBinding', { bindTimeoutSeconds: -1 }),
      'at least 0',
    ],
    [
      'profiles',
      args('PodTopologySpread', {
        defaultingType: 'List',
        defaultConstraints: [{ maxSkew: 1, topologyKey: 'a', whenUnsatisfiable: 'DoNotSchedule' }],
      }),
      args('PodTopologySpread', {
        defaultConstraints: [{ maxSkew: 1, topologyKey: 'a', whenUnsatisfiable: 'DoNotSchedule' }],
      }),
      'add defaultingType: List',
    ],
    [
      'extenders',
      [{ urlPrefix: 'http://a', prioritizeVerb: 'a', weight: 1 }],
      [{ urlPrefix: 'http://a', prioritizeVerb: 'a' }],
      'add a weight',
    ],
    [
      'extenders',
      [{ managedResources: [{ name: 'example.com/gpu' }] }],
      [{ managedResources: [{ name: 'gpu' }] }],
      'example.com/gpu',
    ],
  ],
);

const provider = {
  name: 'ecr',
  apiVersion: 'credentialprovider.kubelet.k8s.io/v1',
  matchImages: ['*.example.com'],
  defaultCacheDuration: '0s',
};
const token = { serviceAccountTokenAudience: 'a', requireServiceAccount: true, cacheType: 'Token' };

each(
  'CredentialProviderConfig',
  {
    component: 'kubelet',
    flag: 'image-credential-provider-config',
    gates: ['KubeletServiceAccountTokenForCredentialProviders'],
  },
  { apiVersion: 'kubelet.config.k8s.io/v1', kind: 'CredentialProviderConfig', providers: [provider] },
  [
    ['providers.0.name', 'a', 'a/b', 'not the name of a program'],
    ['providers.0.matchImages', ['a:5000/b'], [], 'matchImages is missing'],
    ['providers.0.defaultCacheDuration', '1h', undefined, 'defaultCacheDuration is missing'],
    ['providers.0.tokenAttributes', token, { ...token, cacheType: 'None' }, 'write ServiceAccount or Token'],
    [
      'providers.0.tokenAttributes',
      token,
      { ...token, requireServiceAccount: false, requiredServiceAccountAnnotationKeys: ['a'] },
      'requireServiceAccount: true',
    ],
  ],
);

describe('an audit policy', () => {
  const core = (...resources: readonly string[]) => [{ group: '', resources }];
  const SAFE = {
    level: 'Metadata',
    resources: [
      ...core('secrets', 'serviceaccounts/token'),
      { group: 'authentication.k8s.io', resources: ['tokenreviews'] },
    ],
  };
  const check = (rules: readonly Json[]) =>
    problems({ apiVersion: 'audit.k8s.io/v1', kind: 'Policy', rules }, { flag: 'audit-policy-file' });

  test.each<[string, readonly Json[]]>([
    ['the content of Secrets', [{ level: 'RequestResponse', resources: core('secrets', 'configmaps') }]],
    ['the content of Secrets', [{ level: 'Request', resources: [{ group: '' }] }]],
    ['the content of Secrets', [{ level: 'RequestResponse', verbs: ['list'], resources: core('secrets/*') }]],
    ['the content of Secrets', [{ ...SAFE, verbs: ['get', 'list'] }, { level: 'Request' }]],
    ['the content of Secrets', [{ ...SAFE, namespaces: ['kube-system'] }, { level: 'Request' }]],
    [
      'the content of Secrets',
      [{ level: 'None', resources: [{ resources: ['secrets'], resourceNames: ['a'] }] }, { level: 'Request' }],
    ],
    ['new service-account tokens', [{ level: 'RequestResponse', resources: core('*/token') }]],
    ['the tokens in TokenReviews', [{ level: 'Metadata', resources: core('secrets') }, { level: 'Request' }]],
  ])('gets a warning if it logs %s: %j', (content, rules) => {
    const [warning = '', ...others] = check(rules);
    expect([warning, others]).toEqual([
      expect.stringContaining(`warning rules[${rules.length - 1}] writes ${content}`),
      [],
    ]);

    const advised = parse(warning.replace(/^.*put this rule before it: /, ''));
    expect(check(rules.toSpliced(-1, 0, advised))).toEqual([]);
  });

  test.each<[readonly Json[]]>([
    [[SAFE, { level: 'RequestResponse' }]],
    [[{ level: 'Metadata' }, { level: 'RequestResponse' }]],
    [
      [
        { ...SAFE, namespaces: ['a', 'b'] },
        { level: 'RequestResponse', namespaces: ['a'] },
      ],
    ],
    [[{ level: 'Request', verbs: ['get', 'list', 'watch'] }]],
    [[{ level: 'RequestResponse', resources: [...core('pods'), { group: 'apps' }] }]],
    [[{ level: 'RequestResponse', nonResourceURLs: ['*'] }]],
  ])('gets no warning if it logs no credentials: %j', (rules) => expect(check(rules)).toEqual([]));
});

describe('files without fields', () => {
  test.each([
    ['token-auth-file', 'abc,admin,1,"a,b"\n\n"d,e",f,2\n', 'abc,admin\n', 'entry 1 has 2 columns'],
    ['authorization-policy-file', '# a\n{"user": "a"}\n', '{\n"user": "a"}\n', 'policy 1'],
    [
      'audit-policy-file',
      'apiVersion: audit.k8s.io/v1\nkind: Policy\nrules: [{level: None, omitManagedFields: yes}]\n',
      'rules: [',
      'is not valid YAML',
    ],
    ['authentication-config', `apiVersion: ${API}\nkind: AuthenticationConfiguration\n`, '# nothing\n', 'is empty'],
    [
      'authentication-config',
      `apiVersion: ${API}\nkind: AuthenticationConfiguration\n`,
      `apiVersion: ${API}\nkind: AuthenticationConfiguration\njwt: []\njwt: []\n`,
      'unique',
    ],
  ])('--%s accepts the content %j and rejects %j', (flag, good, bad, says) => {
    expect(problems(good, { flag })).toEqual([]);
    expect(problems(bad, { flag }).join('\n')).toContain(says);
  });

  test('secrets are not shown', () => {
    const tokens = problems(hook({ users: [{ name: 'a', user: { token: 12345 } }] }), {
      flag: 'authentication-token-webhook-config-file',
    });
    expect(tokens.join()).toContain('users[0].user.token the value is not a string');
    expect(tokens.join()).not.toContain('12345');
  });
});
