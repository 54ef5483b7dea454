/**
 * Rules for fields of a pod that depend on each other. The comments name the functions of Kubernetes'
 * pkg/apis/core/validation/validation.go, as of 1.33 to 1.38. Kubernetes fills in defaults first (pkg/apis/core/v1/defaults.go).
 */

import { asList, asStrings, at, entriesOf, type Tree, toJson } from '../../../config/tree.ts';
import { fieldsOf } from '../../../kubernetes/api/pod-fields.ts';
import { errorFrom, prefixed, type ValueProblem, withHint } from '../../../kubernetes/problem.ts';
import { isLabelValue, isQualifiedName } from '../../../kubernetes/values/names.ts';
import { canonicalQuantity } from '../../../kubernetes/values/quantity.ts';
import type { Diagnostic } from '../../../util/errors.ts';
import { didYouMean, quote } from '../../../util/text.ts';
import { containersOf, isSetIn, isTrueIn, keysIn, locateKey, numberIn, textIn, volumesOf } from '../parts.ts';
import { checkPodResources, checkResources } from './resources.ts';
import { ignoresGates, labelValue, NEEDS_GATES } from './values.ts';

interface Context {
  readonly pod: Tree;
  /** Minor version of the kubelet. */
  readonly minor: number;
}

type ObjectRule = (object: Tree, context: Context) => readonly Diagnostic[];

/**
 * An error at a field of the object, such as `securityContext.procMount`, or with '' at the object itself. There is no error if
 * `problem` is false or empty, so the rules pass `condition && message`.
 */
function report(object: Tree, path: string, problem: ValueProblem): readonly Diagnostic[] {
  return problem ? [errorFrom(path ? locateKey(object, ...path.split('.')) : object, problem)] : [];
}

const has = (object: Tree, ...path: readonly string[]) => at(object, path) !== undefined;
const isFalseIn = (object: Tree, ...path: readonly string[]) => has(object, ...path) && !isTrueIn(object, ...path);
const listIn = (object: Tree, ...path: readonly string[]) => asList(at(object, path));

function atMostOne(object: Tree, fields: readonly string[]): readonly Diagnostic[] {
  const [first, second = ''] = keysIn(object).filter((key) => fields.includes(key));
  return report(object, second, second && withHint(`cannot be set together with ${first}`, 'remove one of them'));
}

function exactlyOne(object: Tree, fields: readonly string[]): readonly Diagnostic[] {
  if (fields.some((field) => has(object, field))) return atMostOne(object, fields);
  return report(object, '', `needs one of ${fields.join(', ')}`);
}

/** ValidatePodCreate, validatePodSpecSecurityContext, validateHostUsers, validatePodDNSConfig, ValidateSpreadConstraintNotRepeat */
const podSpec: ObjectRule = (spec, { minor }) => {
  const hasOnlyInit = isSetIn(spec, 'initContainers') && !isSetIn(spec, 'containers');
  const unsupported = ['ephemeralContainers', 'schedulingGates'].filter((field) => isSetIn(spec, field));
  const ofHost = ['hostPID', 'hostIPC', ...(ignoresGates(minor) ? ['hostNetwork'] : [])];
  const needHostUsers = isFalseIn(spec, 'hostUsers') ? ofHost.filter((field) => isTrueIn(spec, field)) : [];
  const sharesBothPidNamespaces = isTrueIn(spec, 'shareProcessNamespace') && isTrueIn(spec, 'hostPID');
  const setsHostname = ['hostNetwork', 'setHostnameAsFQDN'].find((field) => isTrueIn(spec, field));
  const hasHostnameConflict = has(spec, 'hostnameOverride') && setsHostname;
  const servers = listIn(spec, 'dnsConfig', 'nameservers').length;
  const lacksServer = textIn(spec, 'dnsPolicy') === 'None' && !servers;
  const constraints = listIn(spec, 'topologySpreadConstraints');
  const spreads = constraints.map((each) => `${textIn(each, 'topologyKey')} ${textIn(each, 'whenUnsatisfiable')}`);
  const repeated = constraints.filter((_, i) => spreads.indexOf(spreads[i] ?? '') < i);
  const resources = ignoresGates(minor) ? undefined : at(spec, ['resources']);

  return [
    ...(resources ? checkPodResources(resources, spec, minor) : []),
    ...podNetwork(spec),
    ...report(spec, 'containers', hasOnlyInit && 'a pod needs a container'),
    ...unsupported.flatMap((field) => report(spec, field, withHint('cannot be set in a static pod', 'remove it'))),
    ...needHostUsers.flatMap((field) => report(spec, field, 'cannot be true with hostUsers: false')),
    ...report(
      spec,
      'shareProcessNamespace',
      sharesBothPidNamespaces && withHint('cannot be true with hostPID', 'remove it'),
    ),
    ...report(spec, 'hostnameOverride', hasHostnameConflict && `cannot be set together with ${setsHostname}`),
    ...report(spec, 'dnsPolicy', lacksServer && 'None needs an address in dnsConfig.nameservers'),
    ...report(spec, 'dnsConfig.nameservers', servers > 3 && 'must not have more than 3 addresses'),
    ...repeated.flatMap((each) => report(each, 'topologyKey', 'is listed twice with the same whenUnsatisfiable')),
    ...listIn(spec, 'containers').flatMap((container) => mainContainer(container, spec, minor)),
    ...listIn(spec, 'initContainers').flatMap((container) => initContainer(container, minor)),
  ];
};

/** validatePodNetwork, validateIsolatedPodSpec */
function podNetwork(spec: Tree): readonly Diagnostic[] {
  if (has(spec, 'podNetwork') && isTrueIn(spec, 'hostNetwork'))
    return report(spec, 'podNetwork', 'cannot be set together with hostNetwork');
  if (textIn(spec, 'podNetwork') !== 'Isolated') return [];

  const handlers = ['livenessProbe', 'readinessProbe', 'startupProbe', 'lifecycle.postStart', 'lifecycle.preStop'];
  const paths = handlers.flatMap((handler) => ['httpGet', 'tcpSocket', 'grpc'].map((kind) => `${handler}.${kind}`));
  const problem = 'cannot be set with podNetwork: Isolated';
  return [...listIn(spec, 'containers'), ...listIn(spec, 'initContainers')].flatMap((each) => [
    ...paths.flatMap((path) => report(each, path, has(each, ...path.split('.')) && withHint(problem, 'use exec'))),
    ...listIn(each, 'ports').flatMap((port) => report(port, 'hostPort', !!numberIn(port, 'hostPort') && problem)),
  ]);
}

/** validateContainers, validatePodHostNetworkDeps */
function mainContainer(container: Tree, spec: Tree, minor: number): readonly Diagnostic[] {
  const hostPorts = isTrueIn(spec, 'hostNetwork') ? listIn(container, 'ports') : [];
  const withHostPort = hostPorts.filter((port) => numberIn(port, 'hostPort'));
  return [
    ...report(container, 'restartPolicy', has(container, 'restartPolicy') && ignoresGates(minor) && NEEDS_GATES),
    ...withHostPort
      .filter((port) => numberIn(port, 'hostPort') !== numberIn(port, 'containerPort'))
      .flatMap((port) => report(port, 'hostPort', withHint('must equal containerPort with hostNetwork', 'remove it'))),
  ];
}

/** validateInitContainers */
function initContainer(container: Tree, minor: number): readonly Diagnostic[] {
  const policy = textIn(container, 'restartPolicy');
  const ofSidecars = ['lifecycle', 'livenessProbe', 'readinessProbe', 'startupProbe'];
  const misplaced = policy === 'Always' ? [] : ofSidecars.filter((field) => has(container, field));
  const problem = 'an init container can have this only with restartPolicy: Always';
  const errors = misplaced.flatMap((field) => report(container, field, problem));
  if (!ignoresGates(minor)) return errors;

  return [
    ...errors,
    ...report(container, 'restartPolicy', policy !== '' && policy !== 'Always' && NEEDS_GATES),
    ...report(container, 'resizePolicy', isSetIn(container, 'resizePolicy') && NEEDS_GATES),
  ];
}

/** validateContainerCommon, validateLivenessProbe, validateReadinessProbe, validateStartupProbe, validateMountPropagation */
const container: ObjectRule = (tree, { pod, minor }) => {
  const resources = at(tree, ['resources']);
  const withHighThreshold = ['livenessProbe', 'startupProbe'].filter(
    (probe) => Number(numberIn(tree, probe, 'successThreshold')) > 1,
  );
  const hasGracePeriod = has(tree, 'readinessProbe', 'terminationGracePeriodSeconds');
  const mounts = isTrueIn(tree, 'securityContext', 'privileged') ? [] : listIn(tree, 'volumeMounts');
  const noClaim = withHint(
    'needs a PersistentVolumeClaim, which a static pod cannot use',
    'mount the device with hostPath',
  );

  return [
    ...(resources ? checkResources(resources, minor) : []),
    ...cgroups(tree, pod),
    ...withHighThreshold.flatMap((probe) =>
      report(tree, `${probe}.successThreshold`, withHint('must be 1 in this probe', 'remove it')),
    ),
    ...report(tree, 'readinessProbe.terminationGracePeriodSeconds', hasGracePeriod && 'cannot be set in this probe'),
    ...report(tree, 'volumeDevices', isSetIn(tree, 'volumeDevices') && noClaim),
    ...mounts
      .filter((mount) => textIn(mount, 'mountPropagation') === 'Bidirectional')
      .flatMap((mount) => report(mount, 'mountPropagation', 'Bidirectional needs securityContext.privileged: true')),
  ];
};

/** validateHostUsers, validateHostCgroupNamespaceCgroupMountMode, ValidateSecurityContext */
function cgroups(container: Tree, pod: Tree): readonly Diagnostic[] {
  const sharesNamespace = isTrueIn(container, 'hostCgroupNamespace');
  const hasUserNamespace = isFalseIn(pod, 'spec', 'hostUsers');
  if (sharesNamespace && hasUserNamespace)
    return report(container, 'hostCgroupNamespace', 'cannot be true with hostUsers: false');

  const path = 'securityContext.cgroupOptions.mountMode';
  const mode = textIn(container, ...path.split('.'));
  const isPrivileged = isTrueIn(container, 'securityContext', 'privileged');
  if (mode === 'ReadOnly') return report(container, path, isPrivileged && 'cannot be ReadOnly with privileged');
  if (mode !== 'ReadWrite') return [];

  if (hasUserNamespace && isTrueIn(pod, 'spec', 'hostNetwork'))
    return report(container, path, 'cannot be ReadWrite with hostNetwork and hostUsers: false');
  return report(container, path, sharesNamespace && !isPrivileged && 'with hostCgroupNamespace, this needs privileged');
}

/** validateHTTPGetAction */
const httpGet: ObjectRule = (action) => {
  if (textIn(action, 'protocol') !== 'HTTP2') return [];
  return [
    ...report(action, 'protocol', textIn(action, 'scheme') === 'HTTPS' && 'HTTP2 needs scheme: HTTP'),
    ...report(action, 'host', isSetIn(action, 'host') && withHint('cannot be set with protocol: HTTP2', 'remove it')),
  ];
};

const DEFAULT_GRACE_SECONDS = 30;

/** validateSleepAction */
const sleep: ObjectRule = (action, { pod, minor }) => {
  const seconds = numberIn(action, 'seconds') ?? 0;
  const given = numberIn(pod, 'spec', 'terminationGracePeriodSeconds') ?? DEFAULT_GRACE_SECONDS;
  // Kubernetes replaces a negative grace period by one second
  const grace = given < 0 ? 1 : given;
  if (seconds === 0)
    return report(action, 'seconds', ignoresGates(minor) && 'must be 1 or more before Kubernetes 1.35');
  return report(action, 'seconds', seconds > grace && `is more than terminationGracePeriodSeconds, which is ${grace}`);
};

const POD_NAMES = ['metadata.name', 'metadata.namespace', 'metadata.uid'];
const FIELDS_FOR_FILES = [...POD_NAMES, 'metadata.labels', 'metadata.annotations'];
const FIELDS_FOR_VARIABLES = [
  ...POD_NAMES,
  ...['spec.nodeName', 'spec.serviceAccountName', 'status.hostIP', 'status.hostIPs', 'status.podIP', 'status.podIPs'],
];

/** validateObjectFieldSelector */
function fieldReference(source: Tree, fields: readonly string[]): readonly Diagnostic[] {
  // an old name that still works (pkg/apis/core/pods/helpers.go)
  const path = textIn(source, 'fieldRef', 'fieldPath').replace(/^spec\.host$/, 'spec.nodeName');
  const [, map, key = ''] = /^metadata\.(labels|annotations)\['(.*)'\]$/.exec(path) ?? [];
  if (!path || fields.includes(path) || isQualifiedName(map === 'annotations' ? key.toLowerCase() : key)) return [];

  const hint = didYouMean(path, fields) ?? `use ${fields.join(', ')} or metadata.labels['KEY']`;
  return report(source, 'fieldRef.fieldPath', withHint(`${quote(path)} is not available here`, hint));
}

/** validateEnvVarValueFrom, validateFileKeyRefVolumes */
const variableSource: ObjectRule = (source, { pod }) => {
  const name = textIn(source, 'fileKeyRef', 'volumeName');
  // a volume that has only a name is an emptyDir too
  const isEmptyDir = (volume: Tree) => has(volume, 'emptyDir') || keysIn(volume).length === 1;
  const lacksVolume = name && !volumesOf(pod).some((each) => textIn(each, 'name') === name && isEmptyDir(each));
  return [
    ...exactlyOne(source, [...fieldsOf('EnvVarSource').keys()]),
    ...fieldReference(source, FIELDS_FOR_VARIABLES),
    ...report(source, 'fileKeyRef.volumeName', lacksVolume && `the pod has no emptyDir volume ${quote(name)}`),
  ];
};

/** validateContainerResourceDivisor */
const resourceReference: ObjectRule = (reference) => {
  const given = at(reference, ['divisor']);
  const divisor = (given && canonicalQuantity(toJson(given))) ?? '0';
  const isCpu = textIn(reference, 'resource').endsWith('.cpu');
  const isUnit = (isCpu ? /^(?:0|1m?)$/ : /^(?:0|1(?:k|Ki|[MGTPE]i?)?)$/).test(divisor);
  return report(reference, 'divisor', !isUnit && `must be ${isCpu ? '1 or 1m' : '1, or one unit such as 1Mi'}`);
};

/** validateDownwardAPIVolumeFile */
const downwardFile: ObjectRule = (file) => {
  const lacksContainer = has(file, 'resourceFieldRef') && !isSetIn(file, 'resourceFieldRef', 'containerName');
  return [
    ...exactlyOne(file, ['fieldRef', 'resourceFieldRef']),
    ...fieldReference(file, FIELDS_FOR_FILES),
    ...report(file, 'resourceFieldRef', lacksContainer && 'needs containerName in a volume'),
  ];
};

/** ValidateVolumeMounts, validateMountRecursiveReadOnly, validateBindMountOptions */
const mount: ObjectRule = (tree, { pod }) => {
  const options = asStrings(at(tree, ['bindMountOptions']));
  const isImage = volumesOf(pod).some((each) => textIn(each, 'name') === textIn(tree, 'name') && has(each, 'image'));
  const hasTwoPaths = isSetIn(tree, 'subPath') && isSetIn(tree, 'subPathExpr');
  const isRecursive = ['Enabled', 'IfPossible'].includes(textIn(tree, 'recursiveReadOnly'));
  const mayBeRecursive = isTrueIn(tree, 'readOnly') && ['', 'None'].includes(textIn(tree, 'mountPropagation'));
  return [
    ...report(tree, 'bindMountOptions', new Set(options).size < options.length && 'has an option twice'),
    ...report(tree, 'bindMountOptions', options.length > 0 && isImage && 'cannot be set for an image volume'),
    ...report(
      tree,
      'subPathExpr',
      hasTwoPaths && withHint('cannot be set together with subPath', 'remove one of them'),
    ),
    ...report(
      tree,
      'recursiveReadOnly',
      isRecursive && !mayBeRecursive && 'needs readOnly: true, and no mountPropagation',
    ),
  ];
};

/** ValidateSecurityContext, which knows the capability only by its long name, and validatePrivilegedContainersSeccompOCI */
const securityContext: ObjectRule = (tree, { pod }) => {
  const isAdmin = asStrings(at(tree, ['capabilities', 'add'])).includes('CAP_SYS_ADMIN');
  const escalates = isFalseIn(tree, 'allowPrivilegeEscalation') && (isTrueIn(tree, 'privileged') || isAdmin);
  const unmasksHost = textIn(tree, 'procMount') === 'Unmasked' && !isFalseIn(pod, 'spec', 'hostUsers');
  const seccomp =
    textIn(tree, 'seccompProfile', 'type') || textIn(pod, 'spec', 'securityContext', 'seccompProfile', 'type');
  const ignoresProfile = seccomp === 'OCI' && isTrueIn(tree, 'privileged');
  return [
    ...report(tree, 'privileged', ignoresProfile && 'cannot be true with a seccomp profile of type OCI'),
    ...report(tree, 'allowPrivilegeEscalation', escalates && 'cannot be false with privileged or CAP_SYS_ADMIN'),
    ...report(tree, 'procMount', unmasksHost && 'Unmasked needs hostUsers: false'),
  ];
};

/** validateSeccompProfileField, ValidateAppArmorProfileField */
const profile: ObjectRule = (tree) => {
  const hasFile = has(tree, 'localhostProfile');
  if (textIn(tree, 'type') === 'Localhost') return report(tree, 'type', !hasFile && 'Localhost needs localhostProfile');
  return report(tree, 'localhostProfile', hasFile && 'needs type: Localhost');
};

/** validateSeccompProfileType, and the markers of SeccompProfile in k8s.io/api/core/v1/types.go */
const seccompProfile: ObjectRule = (tree, context) => {
  const errors = profile(tree, context);
  if (textIn(tree, 'type') !== 'OCI') return [...errors, ...report(tree, 'oci', has(tree, 'oci') && 'needs type: OCI')];
  if (context.minor < 38) return report(tree, 'type', 'OCI needs Kubernetes 1.38');
  return [...errors, ...report(tree, 'type', !has(tree, 'oci') && 'OCI needs oci.ref')];
};

/** The sysctls of the namespaces that a pod can share with its host (k8s.io/component-helpers, node/util/sysctl). */
const SYSCTLS_OF_HOST = {
  hostNetwork: /^net[./]/,
  hostIPC: /^fs[./]mqueue[./]|^kernel[./](?:sem|shm(?:all|max|mni|_rmid_forced)?|msg(?:max|mnb|mni)?)$/,
};

/** ValidateHostSysctl */
const sysctl: ObjectRule = (tree, { pod }) =>
  Object.entries(SYSCTLS_OF_HOST)
    .filter(([field, names]) => isTrueIn(pod, 'spec', field) && names.test(textIn(tree, 'name')))
    .flatMap(([field]) =>
      report(tree, 'name', withHint(`a pod with ${field} cannot set this sysctl`, 'set it on the node')),
    );

/** ValidateTolerations */
const toleration: ObjectRule = (tree, { minor }) => {
  const operator = textIn(tree, 'operator') || 'Equal';
  const value = textIn(tree, 'value');
  const isTimed = has(tree, 'tolerationSeconds') && textIn(tree, 'effect') !== 'NoExecute';
  const valueProblem = operator === 'Equal' && labelValue(value, minor);
  return [
    ...report(tree, '', !isSetIn(tree, 'key') && operator !== 'Exists' && 'needs a key, or operator: Exists'),
    ...report(tree, 'tolerationSeconds', isTimed && 'needs effect: NoExecute'),
    ...report(tree, 'operator', ['Lt', 'Gt'].includes(operator) && ignoresGates(minor) && NEEDS_GATES),
    ...report(
      tree,
      'value',
      operator === 'Exists' && value && withHint('cannot be set with operator: Exists', 'remove it'),
    ),
    ...report(tree, 'value', valueProblem && prefixed(quote(value), valueProblem)),
  ];
};

/** ValidateNodeSelectorRequirement, and ValidateLabelSelectorRequirement of apimachinery */
const requirement: ObjectRule = (tree) => {
  const operator = textIn(tree, 'operator');
  const { length } = listIn(tree, 'values');
  if (operator.endsWith('In')) return report(tree, 'operator', !length && `${operator} needs values`);
  if (operator.includes('Exist')) return report(tree, 'values', length > 0 && `cannot be set with ${operator}`);
  return report(tree, 'operator', /^[GL]t$/.test(operator) && length !== 1 && `${operator} needs exactly one value`);
};

/** ValidateNodeSelector. Preferred terms may have any values. */
const nodeSelector: ObjectRule = (tree) => {
  const terms = listIn(tree, 'nodeSelectorTerms');
  const invalid = terms
    .flatMap((term) => listIn(term, 'matchExpressions'))
    .filter((expression) => !asStrings(at(expression, ['values'])).every(isLabelValue));
  return [
    ...report(tree, 'nodeSelectorTerms', has(tree, 'nodeSelectorTerms') && !terms.length && 'must not be empty'),
    ...invalid.flatMap((expression) => report(expression, 'values', 'must be valid label values')),
  ];
};

const APPARMOR = 'container.apparmor.security.beta.kubernetes.io/';
const SECCOMP =
  /^(?:seccomp\.security\.alpha\.kubernetes\.io\/pod$|container\.seccomp\.security\.alpha\.kubernetes\.io\/)/;

/** ValidateAppArmorPodAnnotations, ValidateSeccompPodAnnotations */
function annotationProblem(key: string, value: string, pod: Tree): ValueProblem {
  const isProfile = /^(?:runtime\/default$|unconfined$|localhost\/)/.test(value);
  const notProfile = withHint(
    `${quote(value)} is not a profile`,
    'write runtime/default, unconfined or localhost/NAME',
  );
  if (SECCOMP.test(key)) return !isProfile && value !== 'docker/default' && notProfile;
  if (!key.startsWith(APPARMOR)) return false;

  const name = key.slice(APPARMOR.length);
  if (!containersOf(pod).some((each) => each.name === name)) return `the pod has no container ${quote(name)}`;
  return !isProfile && value !== '' && notProfile;
}

const metadata: ObjectRule = (tree, { pod }) =>
  entriesOf(at(tree, ['annotations'])).flatMap(([key, value]) =>
    report(value, '', annotationProblem(key, textIn(tree, 'annotations', key), pod)),
  );

/** By the type of the object. */
export const OBJECT_RULES: Readonly<Record<string, ObjectRule>> = {
  ObjectMeta: metadata,
  PodSpec: podSpec,
  Container: container,
  EnvVarSource: variableSource,
  ResourceFieldSelector: resourceReference,
  DownwardAPIVolumeFile: downwardFile,
  VolumeMount: mount,
  SleepAction: sleep,
  HTTPGetAction: httpGet,
  SecurityContext: securityContext,
  SeccompProfile: seccompProfile,
  SecurityProfileOCIBase: profile,
  AppArmorProfile: profile,
  Sysctl: sysctl,
  Toleration: toleration,
  NodeSelector: nodeSelector,
  NodeSelectorRequirement: requirement,
  LabelSelectorRequirement: requirement,
  // validateHandler, validateExecAction, validateStopSignal
  Probe: (probe) => exactlyOne(probe, ['exec', 'httpGet', 'tcpSocket', 'grpc']),
  LifecycleHandler: (handler) => exactlyOne(handler, ['exec', 'httpGet', 'tcpSocket', 'sleep']),
  ExecAction: (action) => report(action, '', !isSetIn(action, 'command') && 'needs a command'),
  Lifecycle: (tree, { pod }) =>
    report(tree, 'stopSignal', has(tree, 'stopSignal') && !has(pod, 'spec', 'os') && 'needs spec.os.name: linux'),
  // validateEnvVarValueFrom, ValidateEnvFrom
  EnvVar: (variable) => (isSetIn(variable, 'value') ? atMostOne(variable, ['value', 'valueFrom']) : []),
  EnvFromSource: (source) => exactlyOne(source, ['configMapRef', 'secretRef']),
  // validateVolumeSource, validateImageVolumeSource. A volume without a source is an emptyDir.
  Volume: (volume) =>
    atMostOne(
      volume,
      [...fieldsOf('Volume').keys()].filter((field) => field !== 'name'),
    ),
  ImageVolumeSource: (source) => report(source, '', !isSetIn(source, 'reference') && 'needs a reference'),
  // validatePodDNSConfig
  PodDNSConfigOption: (option) => report(option, '', !isSetIn(option, 'name') && 'needs a name'),
};
