import { below, entryOf, isList, isMap, type Json, listAt, numberAt, sameJson, textAt } from '../../util/json.ts';
import { didYouMean, quote } from '../../util/text.ts';
import type { ValueProblem } from '../problem.ts';
import { prefixed, withHint } from '../problem.ts';
import { isExtendedResource, isLabelValue, isQualifiedName } from '../values/names.ts';
import { checkData, form, gated, isSet, type Reading, unique } from './documents.ts';
import { checkKubeconfig, missing } from './kubeconfig.ts';
import { type FieldCheck, type FieldChecks, nested, type Problems, valuesAt, violation } from './rule.ts';

/** Rules for the KubeSchedulerConfiguration in `--config` of kube-scheduler: its profiles, plugins and extenders. */

const FILTER = 'preFilter filter';
const SCORE = 'preScore score';

/**
 * The plugins of the scheduler and their extension points (pkg/scheduler/framework/plugins). `score:35-` exists since 1.35,
 * `reserve:-35` up to 1.35.
 */
const PLUGINS: Readonly<Record<string, string>> = {
  PrioritySort: 'queueSort',
  DefaultBinder: 'bind',
  DefaultPreemption: 'preEnqueue postFilter podGroupPostFilter:37- reserve:38-',
  DeferredPodScheduling: `${FILTER} permit:-37 bind:38-`,
  DynamicResources: `preEnqueue ${FILTER} postFilter podGroupPostFilter:37- reserve preBind score:35-`,
  GangScheduling: 'preEnqueue reserve:-35 permit:-37 placementFeasible:38-',
  ImageLocality: 'score',
  InterPodAffinity: `${FILTER} ${SCORE}`,
  NodeAffinity: `${FILTER} ${SCORE}`,
  NodeDeclaredFeatures: FILTER,
  NodeName: 'preFilter:37- filter',
  NodePorts: FILTER,
  NodeResourcesBalancedAllocation: SCORE,
  NodeResourcesFit: `${FILTER} ${SCORE} placementScore:36-`,
  NodeUnschedulable: 'preFilter:37-37 filter',
  NodeVolumeLimits: FILTER,
  PodGroupPodsCount: 'placementScore',
  PodTopologySpread: `${FILTER} ${SCORE}`,
  SchedulingGates: 'preEnqueue',
  TaintToleration: `preFilter:37-37 filter ${SCORE}`,
  TopologyPlacementGenerator: 'placementGenerate',
  VolumeBinding: `${FILTER} reserve preBind ${SCORE}`,
  VolumeRestrictions: FILTER,
  VolumeZone: FILTER,
};

/** The first minor versions with newer plugins. */
const SINCE = new Map([
  ['DeferredPodScheduling', 37],
  ['GangScheduling', 35],
  ['NodeDeclaredFeatures', 35],
  ['PodGroupPodsCount', 36],
  ['TopologyPlacementGenerator', 36],
]);

const REMOVED = ['AzureDiskLimits', 'CinderLimits', 'EBSLimits', 'GCEPDLimits'];

function pointsOf(name: string, minor: number): readonly string[] {
  return (entryOf(PLUGINS, name) ?? '').split(' ').flatMap((entry) => {
    const [point = '', first, last] = entry.split(/[:-]/);
    return minor >= Number(first || 0) && minor <= Number(last || Infinity) ? point : [];
  });
}

const namesIn = (plugins: Json | undefined, point: string, state: 'enabled' | 'disabled') =>
  listAt(plugins, point, state).map((plugin) => textAt(plugin, 'name'));

/** pkg/scheduler/framework/runtime/framework.go, NewFramework. */
const pluginViolations: FieldCheck = (plugins, { minor }) => {
  if (!isMap(plugins)) return undefined;

  return [
    ...Object.keys(plugins).flatMap((point) => checkEnabled(plugins, point, minor)),
    checkRequiredPoint(plugins, 'queueSort', 'PrioritySort'),
    checkRequiredPoint(plugins, 'bind', 'DefaultBinder'),
  ];
};

function checkEnabled(plugins: Json, point: string, minor: number): Problems {
  return namesIn(plugins, point, 'enabled').map((name, i, names) => {
    const isRepeated = names.indexOf(name) < i;
    const problem = pluginProblem(name, point, minor) || (isRepeated && 'is listed twice');
    return problem && violation([point, 'enabled', i, 'name'], prefixed(quote(name), problem));
  });
}

function pluginProblem(name: string, point: string, minor: number): ValueProblem {
  if (REMOVED.includes(name)) return withHint('was removed', 'use NodeVolumeLimits');

  const known = Object.keys(PLUGINS).filter((each) => (SINCE.get(each) ?? 0) <= minor);
  if (!known.includes(name)) return withHint('is not a plugin of the scheduler', didYouMean(name, known));

  const points = pointsOf(name, minor);
  const isSupported = point === 'multiPoint' || points.includes(point);
  return !isSupported && withHint('does not support this extension point', `it supports ${points.join(', ')}`);
}

/**
 * Reports an extension point that needs a plugin, if its default plugin is disabled and no other one is enabled.
 * @param name the default plugin of this extension point
 */
function checkRequiredPoint(plugins: Json, point: string, name: string) {
  const isDisabledAt = (where: string) =>
    namesIn(plugins, where, 'disabled').some((each) => each === '*' || each === name);
  const isEnabledAgain = namesIn(plugins, 'multiPoint', 'enabled').includes(name);
  const isOff = isDisabledAt(point) || (isDisabledAt('multiPoint') && !isEnabledAgain);
  return (
    isOff &&
    !namesIn(plugins, point, 'enabled').length &&
    violation([point], withHint('has no plugin', `enable ${name}`))
  );
}

/** The plugins that sort the queue. */
const queueSort = (profile: Json | undefined) =>
  ['enabled', 'disabled'].map((state) => listAt(profile, 'plugins', 'queueSort', state));

/** Utilization in increasing order (validation_pluginargs.go, validateFunctionShape). */
const increasingUtilization: FieldCheck = (shape) =>
  isList(shape) &&
  shape.some((point, i) => i > 0 && numberAt(shape[i - 1], 'utilization') >= numberAt(point, 'utilization')) &&
  'is not in increasing order of utilization';

const labelName = form(isQualifiedName, 'a valid name');

/** pkg/scheduler/apis/config/validation/validation_pluginargs.go, by kind. */
const ARGS: Readonly<Record<string, FieldChecks>> = {
  DefaultPreemptionArgs: {
    '': (args) =>
      below(args, 'minCandidateNodesPercentage') === 0 &&
      below(args, 'minCandidateNodesAbsolute') === 0 &&
      withHint('has 0 for both minCandidateNodesPercentage and minCandidateNodesAbsolute', 'set one of them'),
  },
  DynamicResourcesArgs: {
    filterTimeout: gated('DRASchedulerFilterTimeout'),
    bindingTimeout: gated('DRADeviceBindingConditions', 'DRAResourceClaimDeviceStatus'),
  },
  InterPodAffinityArgs: {},
  NodeAffinityArgs: {
    'addedAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms[].matchExpressions[]':
      nodeRequirement,
    'addedAffinity.preferredDuringSchedulingIgnoredDuringExecution[].preference.matchExpressions[]': nodeRequirement,
  },
  NodeResourcesBalancedAllocationArgs: { resources: unique('name') },
  NodeResourcesFitArgs: {
    'ignoredResources[]': labelName,
    'ignoredResourceGroups[]': form(
      (group) => isQualifiedName(group) && !group.includes('/'),
      'the group of a resource, such as example.com',
    ),
    'scoringStrategy.requestedToCapacityRatio.shape': increasingUtilization,
    scoringStrategy: (strategy, { minor }) => {
      const isRatio = textAt(strategy, 'type') === 'RequestedToCapacityRatio';
      if (!isMap(strategy) || isRatio === isMap(strategy['requestedToCapacityRatio'])) return undefined;
      if (isRatio) return 'has no requestedToCapacityRatio';
      return minor >= 36 && withHint('has requestedToCapacityRatio for another type', 'remove it');
    },
  },
  PodTopologySpreadArgs: {
    'defaultConstraints[].topologyKey': labelName,
    'defaultConstraints[].labelSelector': (selector) =>
      isMap(selector) && withHint('is not allowed, because it follows from each pod', 'remove it'),
    '': (args) =>
      listAt(args, 'defaultConstraints').length > 0 &&
      textAt(args, 'defaultingType') !== 'List' &&
      withHint('has defaultConstraints', 'add defaultingType: List'),
    'defaultConstraints[]': (constraint, _, args) => {
      const all = listAt(args, 'defaultConstraints');
      const index = all.indexOf(constraint ?? null);
      const isAlike = (other: Json) =>
        ['topologyKey', 'whenUnsatisfiable'].every((key) => textAt(constraint, key) === textAt(other, key));
      const isRepeated = all.some((other, i) => i < index && isAlike(other));
      return isRepeated && 'has the same topologyKey and whenUnsatisfiable as an earlier one';
    },
  },
  VolumeBindingArgs: { shape: [increasingUtilization, gated('StorageCapacityScoring')] },
};

/** component-helpers/scheduling/corev1/nodeaffinity, newNodeSelectorTerm. */
function nodeRequirement(value: Json | undefined): ValueProblem {
  const key = textAt(value, 'key');
  const operator = textAt(value, 'operator');
  const values = listAt(value, 'values').map(String);
  if (!isQualifiedName(key)) return `has the invalid key ${quote(key)}`;

  switch (operator) {
    case 'Exists':
    case 'DoesNotExist':
      return values.length > 0 && `has values for operator: ${operator}`;
    case 'Gt':
    case 'Lt':
      return !/^[-+]?\d+$/.test(values.join()) && `needs one whole number for operator: ${operator}`;
    case 'In':
    case 'NotIn':
      return !(values.length && values.every(isLabelValue)) && `needs valid label values for operator: ${operator}`;
    default:
      return withHint(`has the invalid operator ${quote(operator)}`, 'write In, NotIn, Exists, DoesNotExist, Gt or Lt');
  }
}

const pluginArgs: FieldCheck = (config, settings) => {
  const name = textAt(config, 'name');
  const args = below(config, 'args');
  if (REMOVED.includes(name))
    return violation(['name'], withHint(`${quote(name)} was removed`, 'use NodeVolumeLimits'));

  const checks = ARGS[`${name}Args`];
  // DynamicResources has no arguments before 1.34
  if (!checks || !isMap(args) || (name === 'DynamicResources' && settings.minor < 34)) return undefined;
  return nested(['args'], checkData({ kinds: [`${name}Args`], checks, isUntyped: true }, args, settings));
};

/** pkg/scheduler/apis/config/validation/validation.go, ValidateKubeSchedulerConfiguration. For leaderElection, see leader-election.ts. */
export const SCHEDULER: Reading = {
  kinds: ['KubeSchedulerConfiguration'],
  checks: {
    clientConnection: (connection, settings) => {
      const path = textAt(connection, 'kubeconfig');
      if (path) return nested(['kubeconfig'], checkKubeconfig(path, settings));
      return (
        !settings.text('master') && withHint('has no kubeconfig', 'write kubeconfig: /etc/kubernetes/scheduler.conf')
      );
    },
    profiles: unique('schedulerName'),
    'profiles[].schedulerName': (name, _, root) => {
      const isUnset = name === undefined || name === null;
      const isRequired = listAt(root, 'profiles').length > 1;
      return (name === '' || (isUnset && isRequired)) && 'is missing';
    },
    // the same plugin sorts the queue for all profiles (validation.go, validateCommonQueueSort)
    'profiles[]': (profile, _, root) =>
      !sameJson(queueSort(profile), queueSort(below(root, 'profiles', 0))) &&
      violation(['plugins', 'queueSort'], withHint('is different from the first profile', 'use the same plugins')),
    'profiles[].plugins': pluginViolations,
    'profiles[].pluginConfig': unique('name'),
    'profiles[].pluginConfig[]': pluginArgs,
    percentageOfPlacementsToScore: gated('TopologyAwareWorkloadScheduling'),
    'profiles[].percentageOfPlacementsToScore': gated('TopologyAwareWorkloadScheduling'),
    podMaxBackoffSeconds: (maximum, _, root) => {
      const initial = below(root, 'podInitialBackoffSeconds') ?? 1;
      return (
        Number(maximum ?? 10) < Number(initial) && `${maximum ?? 10} is less than podInitialBackoffSeconds (${initial})`
      );
    },
    'extenders[]': (extender) =>
      isSet(extender, 'prioritizeVerb') &&
      numberAt(extender, 'weight') <= 0 &&
      withHint('has a prioritizeVerb', 'add a weight of at least 1'),
    extenders: (extenders) =>
      isList(extenders) &&
      extenders.filter((extender) => isSet(extender, 'bindVerb')).length > 1 &&
      withHint('has two entries with bindVerb', 'only one extender can bind pods'),
    'extenders[].managedResources[].name': [
      form(isExtendedResource, 'an extended resource', 'write it with its domain, such as example.com/gpu'),
      (name, _, root) =>
        valuesAt(root, 'extenders[].managedResources[].name').filter(([, other]) => other === name).length > 1 &&
        `${quote(String(name))} is listed twice`,
    ],
    'extenders[].tlsConfig': (tls, settings) =>
      ['caFile', 'certFile', 'keyFile'].map(
        (name) => textAt(tls, name) !== '' && missing(textAt(tls, name), settings, [name]),
      ),
  },
};
