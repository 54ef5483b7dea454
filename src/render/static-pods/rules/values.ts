/**
 * Rules for single values of a pod. The comments name the functions of Kubernetes' pkg/apis/core/validation/validation.go, as of 1.33
 * to 1.38.
 */

import type { ValueProblem } from '../../../kubernetes/problem.ts';
import { type Problem, withHint } from '../../../kubernetes/problem.ts';
import { isAddress } from '../../../kubernetes/values/addresses.ts';
import { isDnsLabel, isLabelValue, isObjectName, isQualifiedName } from '../../../kubernetes/values/names.ts';
import { thousandthsOf } from '../../../kubernetes/values/quantity.ts';

/**
 * Before 1.35, the kubelet validates static pods as if all feature gates were off (pkg/kubelet/config/common.go, tryDecodeSinglePod),
 * so it rejects some pods that its API server accepts. For later versions, the rules accept whatever a gate can allow.
 */
export const ignoresGates = (minor: number): boolean => minor < 35;

export const NEEDS_GATES = 'a static pod can have this only since Kubernetes 1.35';

/** Returns false for a valid value; otherwise the words that follow the value in the error message. */
type ValueRule = (value: string | number, minor: number) => ValueProblem;

const text =
  (accepts: (value: string) => boolean, problem: Problem | string): ValueRule =>
  (value) =>
    !accepts(String(value)) && problem;

const between =
  (least: number, most: number, problem: Problem | string = `is not between ${least} and ${most}`): ValueRule =>
  (value) =>
    typeof value === 'number' && (value < least || value > most) && problem;

const notNegative = between(0, Number.POSITIVE_INFINITY, withHint('is negative', 'use 0 or more'));
const positive = between(1, Number.POSITIVE_INFINITY, withHint('is too small', 'use 1 or more'));
const userOrGroup = between(0, 2 ** 31 - 1);
const port = between(1, 65535, 'is not a port: 1 to 65535');
const fileMode = between(
  0,
  0o777,
  withHint('is not a file mode', 'write it in octal with a leading zero, such as 0644'),
);

const dnsLabel: ValueRule = (value) => {
  if (isDnsLabel(String(value))) return false;
  const better = String(value).toLowerCase().replace(/[_. ]/g, '-');
  const problem = 'is not a valid name: use at most 63 lower-case letters, digits and "-", with no "-" at either end';
  return isDnsLabel(better) ? withHint(problem, `write "${better}"`) : problem;
};

const dnsName = text(isObjectName, 'is not a valid DNS name: use lower-case letters, digits, "-" and "."');
const NAME_FORMAT = 'at most 63 letters, digits, "-", "_" and ".", with a letter or digit at both ends';
const labelKey = text(isQualifiedName, `is not a valid key: after an optional "example.com/", use ${NAME_FORMAT}`);
export const labelValue = text(isLabelValue, `is not a valid label value: use ${NAME_FORMAT}`);

/** IsValidPortName of apimachinery: a service name of RFC 6335. */
const portName = text(
  (name) => name.length <= 15 && isDnsLabel(name) && /[a-z]/.test(name) && !name.includes('--'),
  'is not a valid port name: use at most 15 lower-case letters, digits and single "-", with at least one letter',
);

const portOrName: ValueRule = (value, minor) => {
  if (typeof value === 'number') return port(value, minor);
  if (/^\d+$/.test(value)) return withHint('counts as the name of a port', 'write the number without quotes');
  if (value.includes('$'))
    return withHint('is not a port, and variables are not expanded here', 'write a number or a port name');
  return portName(value, minor);
};

const noParent: ValueRule = (path) => String(path).split('/').includes('..') && 'must not contain ".."';
const relativePath: ValueRule = (path, minor) =>
  String(path).startsWith('/') ? 'must be a relative path' : noParent(path, minor);

/** Older fields also accept leading zeros (IsValidIPForLegacyField). */
const address = text((value) => isAddress(value.replace(/(?<![\da-f])0+(?=[\da-f])/gi, '')), 'is not an IP address');

const variableName: ValueRule = (value, minor) => {
  const name = String(value);
  if (!/^[ -<>-~]+$/.test(name)) return 'is not a valid variable name: use printable ASCII characters except "="';
  const isPlain = /^(?!\.$|\.\.)[-._a-z][-.\w]*$/i.test(name);
  const format = 'use letters, digits, "_", "-" and ".", and no digit at the start';
  return ignoresGates(minor) && !isPlain && `is not a valid variable name before Kubernetes 1.35: ${format}`;
};

const searchDomain: ValueRule = (value, minor) => {
  const domain = String(value).replace(/\.$/, '');
  if (ignoresGates(minor)) return dnsName(domain, minor);
  // since 1.35, "." and names with underscores are valid too
  return value !== '.' && dnsName(domain.replace(/(?<=^|\.)_(?=[a-z\d])/g, '').replaceAll('_', '-'), minor);
};

const SYSCTL_SEGMENT = /^[a-z\d]([-_a-z\d]*[a-z\d])?$/;
const isSysctl = (name: string) => name.length <= 253 && name.split(/[./]/).every((part) => SYSCTL_SEGMENT.test(part));

/** By type and field. The rule of a list or map applies to each of its values. */
export const VALUE_RULES: Readonly<Record<string, ValueRule>> = {
  // ValidateObjectMeta, ValidatePodSpec, ValidateHostAliases
  'ObjectMeta.labels': labelValue,
  'PodSpec.nodeSelector': labelValue,
  'PodSpec.hostname': dnsLabel,
  'PodSpec.subdomain': dnsLabel,
  'PodSpec.hostnameOverride': dnsName,
  'PodSpec.priorityClassName': dnsName,
  'PodReadinessGate.conditionType': labelKey,
  'HostAlias.ip': address,
  'HostAlias.hostnames': dnsName,
  // the markers of EvictionResponder in k8s.io/api/core/v1/types.go
  'EvictionResponder.name': text((name) => name.includes('/') && isQualifiedName(name), 'is not like example.com/name'),
  'EvictionResponder.priority': between(0, 100_000),
  // validatePodDNSConfig
  'PodDNSConfig.nameservers': address,
  'PodDNSConfig.searches': searchDomain,
  // validateContainerCommon, validateContainerOnlyForPod, validateResizePolicy
  'Container.name': dnsLabel,
  'Container.image': text((image) => image === image.trim(), 'begins or ends with white space'),
  'ContainerResizePolicy.resourceName': text((name) => /^(?:cpu|memory)$/.test(name), 'is not one of cpu, memory'),
  // validateContainerPorts
  'ContainerPort.name': portName,
  'ContainerPort.containerPort': port,
  'ContainerPort.hostPort': (value, minor) => value !== 0 && port(value, minor),
  // ValidateEnv, validateObjectFieldSelector, validateContainerResourceFieldSelector, validateFileKeySelector
  'EnvVar.name': variableName,
  'ObjectFieldSelector.apiVersion': text(
    (version) => version === 'v1',
    withHint('is not the version of a pod', 'write v1'),
  ),
  'ResourceFieldSelector.resource': text(
    (name) => /^(?:limits|requests)\.(?:cpu$|memory$|ephemeral-storage$|hugepages-)/.test(name),
    withHint('is not a request or limit', 'write one such as limits.memory or requests.cpu'),
  ),
  'FileKeySelector.path': noParent,
  // validateProbe, validateHandler
  'Probe.initialDelaySeconds': notNegative,
  'Probe.timeoutSeconds': notNegative,
  'Probe.periodSeconds': notNegative,
  'Probe.successThreshold': notNegative,
  'Probe.failureThreshold': notNegative,
  'Probe.terminationGracePeriodSeconds': positive,
  'HTTPGetAction.port': portOrName,
  'TCPSocketAction.port': portOrName,
  'GRPCAction.port': port,
  'HTTPHeader.name': text((name) => /^[-a-z\d]+$/i.test(name), 'is not a header name: use letters, digits and "-"'),
  'SleepAction.seconds': notNegative,
  // ValidateVolumes, validateVolumeSource, ValidateVolumeMounts
  'Volume.name': dnsLabel,
  'HostPathVolumeSource.path': noParent,
  'EmptyDirVolumeSource.sizeLimit': (size) => thousandthsOf(size) < 0 && 'is negative',
  'EmptyDirVolumeSource.mode': between(
    0,
    0o1777,
    withHint('is not a mode', 'write it in octal with a leading zero, such as 0750'),
  ),
  'NFSVolumeSource.path': text((path) => path.startsWith('/'), 'must be an absolute path'),
  'DownwardAPIVolumeSource.defaultMode': fileMode,
  'ProjectedVolumeSource.defaultMode': fileMode,
  'DownwardAPIVolumeFile.mode': fileMode,
  'DownwardAPIVolumeSource.defaultUser': userOrGroup,
  'ProjectedVolumeSource.defaultUser': userOrGroup,
  'DownwardAPIVolumeFile.user': userOrGroup,
  'DownwardAPIVolumeFile.path': (path, minor) =>
    String(path).startsWith('..') ? 'must not begin with ".."' : relativePath(path, minor),
  'VolumeMount.subPath': relativePath,
  'VolumeMount.subPathExpr': relativePath,
  // ValidateSecurityContext, validatePodSpecSecurityContext, validateSysctls
  'SecurityContext.runAsUser': userOrGroup,
  'SecurityContext.runAsGroup': userOrGroup,
  'PodSecurityContext.runAsUser': userOrGroup,
  'PodSecurityContext.runAsGroup': userOrGroup,
  'PodSecurityContext.fsGroup': userOrGroup,
  'PodSecurityContext.supplementalGroups': userOrGroup,
  'SeccompProfile.localhostProfile': relativePath,
  'SecurityProfileOCIBase.localhostProfile': relativePath,
  'Sysctl.name': text(isSysctl, 'is not a valid sysctl name'),
  // ValidateTolerations, validateAffinity, validateTopologySpreadConstraints: the kubelet checks them, although it schedules nothing
  'Toleration.key': labelKey,
  'NodeSelectorRequirement.key': labelKey,
  'LabelSelector.matchLabels': labelValue,
  'LabelSelectorRequirement.key': labelKey,
  'LabelSelectorRequirement.values': labelValue,
  'PreferredSchedulingTerm.weight': between(1, 100),
  'WeightedPodAffinityTerm.weight': between(1, 100),
  'PodAffinityTerm.topologyKey': labelKey,
  'PodAffinityTerm.namespaces': dnsLabel,
  'TopologySpreadConstraint.maxSkew': positive,
  'TopologySpreadConstraint.minDomains': positive,
};

/** The rules for the keys of maps: ValidateLabels and ValidateAnnotations of apimachinery. */
export const KEY_RULES: Readonly<Record<string, ValueRule>> = {
  'ObjectMeta.labels': labelKey,
  'ObjectMeta.annotations': (key, minor) => labelKey(String(key).toLowerCase(), minor),
  'PodSpec.nodeSelector': labelKey,
  'LabelSelector.matchLabels': labelKey,
};

/** The field in which the items of a list must differ: validateContainerPorts, validateResizePolicy, validateSysctls. */
export const UNIQUE_FIELDS: Readonly<Record<string, string>> = {
  'Container.ports': 'name',
  'Container.resizePolicy': 'resourceName',
  'PodSecurityContext.sysctls': 'name',
  'PodSpec.evictionResponders': 'name',
};
