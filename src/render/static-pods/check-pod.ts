import { asList, asNumber, at, locate, type Tree } from '../../config/tree.ts';
import { asProblem, type ValueProblem, warningFrom, withHint } from '../../kubernetes/problem.ts';
import { isDnsLabel, isObjectName } from '../../kubernetes/values/names.ts';
import { type Diagnostic, errorAt, uniqueDiagnostics, warningAt } from '../../util/errors.ts';
import { didYouMean, quote } from '../../util/text.ts';
import { MANIFESTS } from '../layout.ts';
import { isWithin, normalPath } from '../view/common.ts';
import { eachField } from './field-problems.ts';
import { containersOf, duplicates, isSetIn, keysIn, locateKey, numberIn, textIn, volumesOf } from './parts.ts';
import type { StaticPod, Via } from './static-pod.ts';

/**
 * Checks that a manifest can work as a static pod on a given node. The "mirror pod" is the read-only copy of a static pod that
 * the kubelet creates in the API.
 */

/** The node on which a pod is to run. */
export interface PodTarget {
  readonly via: Via;
  readonly node: string;
  /** Minor version of its kubelet. */
  readonly minor: number;
  /** The cluster has no API server. */
  readonly standsAlone?: boolean;
  /** `apply` waits for the mirror pod to be Ready; otherwise it checks the containers on the node. */
  readonly byMirror?: boolean;
}

/**
 * Checks what the kubelet does not report, or reports only after the running pod was removed: references to API objects,
 * names, ports and mounts that conflict, and pods that `apply` would wait for in vain. Field names and types are checked
 * when the manifest is read, and all other values by `validatePod`.
 */
export function checkPod(pod: StaticPod, target: PodTarget): readonly Diagnostic[] {
  return uniqueDiagnostics([
    ...checkNames(pod, target),
    ...checkFields(pod.tree, target),
    ...checkContainers(pod),
    ...checkHostPaths(pod),
    ...checkPriority(pod),
    ...checkLifetime(pod.tree, target),
  ]);
}

const NAME_MAX = 255;
/** The three separators and the UID in the name of a pod's log directory. */
const LOG_DIRECTORY_OVERHEAD = 3 + 32;

/** Checks name and namespace as Kubernetes does (pkg/apis/core/validation). Both become part of the manifest's file name. */
function checkNames({ name, namespace, tree }: StaticPod, { node }: PodTarget): readonly Diagnostic[] {
  const nameAt = locate(tree, ['metadata', 'name']);
  if (!isDnsLabel(namespace)) {
    const message = `${quote(namespace)} is not a valid namespace name: use at most 63 lower-case letters, digits and "-"`;
    return [errorAt(locate(tree, ['metadata', 'namespace']), message)];
  }

  if (!isObjectName(name)) {
    const better = name.toLowerCase().replaceAll('_', '-');
    const message = `${quote(name)} is not a valid pod name: use at most 253 lower-case letters, digits, "-" and "."`;
    return [errorAt(nameAt, message, isObjectName(better) ? `write ${quote(better)}` : undefined)];
  }

  // pkg/kubelet/kuberuntime/helpers.go, BuildPodLogsDirectory: <namespace>_<name>-<node>_<32 digits>, at most NAME_MAX
  const longest = NAME_MAX - LOG_DIRECTORY_OVERHEAD - namespace.length - node.length;
  if (name.length > longest) {
    const message = `the name has ${name.length} characters; with the namespace and "-${node}", which the kubelet adds, it is too long for a log directory`;
    const hint = longest > 0 ? `shorten it to ${longest} characters or fewer` : 'shorten the namespace or node name';
    return [errorAt(nameAt, message, hint)];
  }

  const suffix = `-${node.toLowerCase()}`;
  if (!name.endsWith(suffix)) return [];
  const message = `the kubelet adds "${suffix}" to the name: the pod would be called ${name}${suffix}`;
  return [warningAt(nameAt, message, `write ${quote(name.slice(0, -suffix.length))}`)];
}

// advice on what to do instead of referring to an API object
const AS_FILE = 'put the file on the node and mount it with hostPath';
const ON_NODE = 'mount it on the node and use hostPath';
const VARIABLE = 'write the value, or let the program read a file of the node';
const REGISTRY = 'give the credentials to the container runtime or to a credential provider of the kubelet';

/** Fields that refer to API objects (pkg/api/pod/util.go, HasAPIObjectReference), with the type that contains them. */
const REFERENCES: Readonly<Record<string, readonly [object: string, instead: string]>> = {
  'PodSpec.serviceAccountName': ['a ServiceAccount', 'remove it'],
  'PodSpec.serviceAccount': ['a ServiceAccount', 'remove it'],
  'PodSpec.resourceClaims': ['a ResourceClaim', 'use a device plugin'],
  'PodSpec.imagePullSecrets': ['a Secret', REGISTRY],
  'EnvVarSource.secretKeyRef': ['a Secret', VARIABLE],
  'EnvVarSource.configMapKeyRef': ['a ConfigMap', VARIABLE],
  'EnvFromSource.secretRef': ['a Secret', VARIABLE],
  'EnvFromSource.configMapRef': ['a ConfigMap', VARIABLE],
  'Volume.configMap': ['a ConfigMap', AS_FILE],
  'Volume.secret': ['a Secret', AS_FILE],
  'Volume.csi': ['a CSI driver', 'use hostPath, nfs or iscsi'],
  'Volume.glusterfs': ['Endpoints', ON_NODE],
  'Volume.persistentVolumeClaim': ['a PersistentVolumeClaim', 'use hostPath'],
  'Volume.ephemeral': ['a PersistentVolumeClaim', 'use emptyDir or hostPath'],
  'Volume.azureFile': ['a Secret', ON_NODE],
  'VolumeProjection.configMap': ['a ConfigMap', AS_FILE],
  'VolumeProjection.secret': ['a Secret', AS_FILE],
  'VolumeProjection.serviceAccountToken': ['a ServiceAccount', 'mount a kubeconfig with hostPath'],
  'VolumeProjection.clusterTrustBundle': ['a ClusterTrustBundle', AS_FILE],
  'VolumeProjection.podCertificate': ['a PodCertificateRequest', AS_FILE],
};

/**
 * The kubelet runs static pods without an API server. Since 1.34 it rejects pods that refer to API objects (feature gate
 * PreventStaticPodAPIReferences). Before, containers that need such an object never start, and the API server rejects the
 * mirror pod (plugin/pkg/admission/noderestriction, admitPodCreate).
 */
function checkFields(tree: Tree, { minor }: PodTarget): readonly Diagnostic[] {
  const diagnostics: Diagnostic[] = [];
  eachField(tree, 'Pod', (value, { name, addedIn }, type, parent) => {
    const place = locateKey(parent, name);
    if (addedIn > minor)
      diagnostics.push(errorAt(place, `exists since 1.${addedIn}; the kubelet of 1.${minor} ignores it`, 'remove it'));

    const isSecretOfDriver = name === 'secretRef' && type.endsWith('VolumeSource');
    const [object, instead] = REFERENCES[`${type}.${name}`] ?? (isSecretOfDriver ? ['a Secret', ON_NODE] : []);
    // an empty string or list refers to nothing, but an empty map, such as `secret: {}`, still counts
    if (!object || (value.kind !== 'map' && !isSetIn(value))) return;

    const effect = minor >= 34 ? `the kubelet of 1.${minor} rejects the pod` : 'the API server rejects the mirror pod';
    diagnostics.push(errorAt(place, `a static pod cannot use ${object}: ${effect}`, instead));
  });
  return diagnostics;
}

/** Containers, volumes and host ports that conflict within the pod, and mounts of volumes that it does not have. */
function checkContainers({ tree, ports }: StaticPod): readonly Diagnostic[] {
  const containers = containersOf(tree).map((container) => container.tree);
  const volumes = volumesOf(tree);
  const names = volumes.map((volume) => textIn(volume, 'name'));

  return [
    ...(containers.length ? [] : [errorAt(locateKey(tree, 'spec', 'containers'), 'a pod needs a container')]),
    ...duplicates(containers, 'name', (name) => `two containers of this pod are called ${name}`),
    ...duplicates(volumes, 'name', (name) => `two volumes are called ${name}`),
    ...checkHostPorts(ports),
    ...containers.flatMap((container) => checkContainer(container, names)),
  ];
}

function checkHostPorts(ports: StaticPod['ports']): readonly Diagnostic[] {
  const keyOf = ({ port, protocol, hostIP }: (typeof ports)[number]) => `${protocol} ${hostIP} ${port}`;
  const keys = ports.map(keyOf);
  return ports
    .filter((port, i) => keys.indexOf(keyOf(port)) < i)
    .map(({ port, protocol, at: place }) =>
      errorAt(place, `the pod uses host port ${port}/${protocol} twice; the kubelet rejects it`),
    );
}

function checkContainer(container: Tree, volumes: readonly string[]): readonly Diagnostic[] {
  const errors: Diagnostic[] = [];
  if (!isSetIn(container, 'image')) errors.push(errorAt(locate(container, ['image']), 'a container needs an image'));

  const mounts = asList(at(container, ['volumeMounts']));
  const unknownVolumes = mounts.flatMap((mount) => {
    const name = textIn(mount, 'name');
    if (!name || volumes.includes(name)) return [];

    const others = volumes.length ? `available: ${volumes.join(', ')}` : 'add it to spec.volumes';
    const message = `the pod has no volume ${quote(name)}`;
    return errorAt(locate(mount, ['name']), message, didYouMean(name, volumes) ?? others);
  });
  return [
    ...errors,
    ...duplicates(mounts, 'mountPath', (path) => `two volumes are mounted at ${path}`),
    ...unknownVolumes,
  ];
}

/** pkg/kubelet/config/file.go, extractFromDir: the kubelet reads every file of this directory as a manifest. */
function checkHostPaths({ hostPaths }: StaticPod): readonly Diagnostic[] {
  return hostPaths
    .filter(({ path }) => isWithin(normalPath(path), MANIFESTS))
    .flatMap(({ path, type, isReadOnly, at: place }) => {
      const isBelow = normalPath(path) !== MANIFESTS;
      if (type === 'FileOrCreate' || (type === 'DirectoryOrCreate' && isBelow)) {
        const message = `the kubelet would create this in ${MANIFESTS} and try to run it as a pod`;
        return [errorAt(place, message, 'use a directory such as /var/lib/<name of the pod>')];
      }

      if (isReadOnly) return [];
      return [warningAt(place, `the kubelet runs every file that the pod writes to ${MANIFESTS}`, 'mount it readOnly')];
    });
}

/** The priority classes that every new cluster has, with their values (pkg/apis/scheduling/v1/helpers.go). */
const PRIORITY_CLASSES: ReadonlyMap<string, number> = new Map([
  ['system-cluster-critical', 2_000_000_000],
  ['system-node-critical', 2_000_001_000],
]);

/**
 * The API server turns a class into `priority`, but the kubelet reads a static pod without it, and stops pods with a low priority first
 * at shutdown (pkg/kubelet/nodeshutdown, groupByPriority). The number is not added automatically, because that would restart the pod.
 */
function checkPriority({ tree }: StaticPod): readonly Diagnostic[] {
  const name = textIn(tree, 'spec', 'priorityClassName');
  const expected = PRIORITY_CLASSES.get(name);
  const given = asNumber(at(tree, ['spec', 'priority']));
  if (expected === undefined || given === expected) return [];

  if (given !== undefined) {
    const message = `is not the priority of ${name}, so the API server rejects the mirror pod`;
    return [warningAt(locateKey(tree, 'spec', 'priority'), message, `write priority: ${expected}`)];
  }

  const message = 'the kubelet ignores the class of a static pod, and stops this pod among the first at shutdown';
  return [
    warningAt(
      locateKey(tree, 'spec', 'priorityClassName'),
      message,
      `add priority: ${expected}, which restarts the pod if it is running`,
    ),
  ];
}

/** The namespaces that every new cluster has. */
const NAMESPACES = ['default', 'kube-system', 'kube-public', 'kube-node-lease'];

const MIRROR = 'kubernetes.io/config.mirror';

/** Pods that the kubelet accepts, but that never become Ready, are not updated or have no mirror pod. */
function checkLifetime(tree: Tree, { via, standsAlone, byMirror }: PodTarget): readonly Diagnostic[] {
  const errors = reportIfSet(tree, unsuitableFields(tree, standsAlone), errorAt);
  if (standsAlone) return errors;

  // without a mirror pod `apply` fails on control-plane nodes; elsewhere only kubectl does not show the pod
  const ofMirror = reportIfSet(tree, mirrorPodProblems(tree), byMirror ? errorAt : warningAt);
  return [...errors, ...ofMirror, ...checkToleration(tree, via)];
}

/** By the path of a field: the problem that the pod has if it sets this field. */
type ProblemsByField = Readonly<Record<string, ValueProblem>>;

function reportIfSet(tree: Tree, problems: ProblemsByField, report: typeof errorAt): readonly Diagnostic[] {
  return Object.entries(problems).flatMap(([path, problem]) => {
    const steps = path.split('.');
    if (!problem || !isSetIn(tree, ...steps)) return [];

    const { message, hint = 'remove it' } = asProblem(problem);
    return report(locateKey(tree, ...steps), message, hint);
  });
}

function unsuitableFields(tree: Tree, standsAlone: boolean | undefined): ProblemsByField {
  return {
    // pkg/kubelet/config/common.go, applyDefaults: the UID is a hash of the manifest only if it is not set
    'metadata.uid': 'the kubelet does not notice changes of the manifest if the UID is set',
    'metadata.resourceVersion': 'the API server rejects the mirror pod',
    // pkg/kubelet/pod_workers.go, UpdatePod
    'metadata.deletionTimestamp': 'the kubelet never starts a pod that is being deleted',
    'metadata.finalizers': 'the kubelet cannot replace the mirror pod after a change',
    'metadata.annotations':
      keysIn(tree, 'metadata', 'annotations').includes(MIRROR) &&
      `the kubelet never starts a pod with the annotation ${MIRROR}`,
    'spec.restartPolicy':
      textIn(tree, 'spec', 'restartPolicy') !== 'Always' &&
      'apply waits until the pod is running, so its containers must not exit',
    'spec.activeDeadlineSeconds': 'apply waits until the pod is running, but the kubelet would stop it',
    // pkg/kubelet/kuberuntime/kuberuntime_sandbox.go, createPodSandbox
    'spec.runtimeClassName': standsAlone
      ? 'without an API server the kubelet ignores it'
      : 'a new cluster has no RuntimeClass to start with',
  };
}

function mirrorPodProblems(tree: Tree): ProblemsByField {
  const namespace = textIn(tree, 'metadata', 'namespace');
  const priorityClass = textIn(tree, 'spec', 'priorityClassName');
  const lacksSystemClass = !PRIORITY_CLASSES.has(priorityClass);
  const priority = numberIn(tree, 'spec', 'priority');

  // the hint suggests the class that has the pod's priority, or otherwise the highest one
  const classes = [...PRIORITY_CLASSES];
  const [systemClass, systemPriority] = classes.find(([, each]) => each === priority) ?? classes.at(-1) ?? [];
  const suggestion = `priorityClassName: ${systemClass} and priority: ${systemPriority}`;

  return {
    'spec.readinessGates': 'no controller sets these conditions, so the pod never becomes Ready',
    'spec.priorityClassName':
      lacksSystemClass &&
      withHint(
        `a new cluster has no PriorityClass ${quote(priorityClass)}, so its API server rejects the mirror pod`,
        `remove it, or write ${suggestion}`,
      ),
    'spec.priority':
      lacksSystemClass &&
      priority !== 0 &&
      withHint('the API server rejects the mirror pod: a priority needs a PriorityClass', `write ${suggestion}`),
    'metadata.namespace':
      !NAMESPACES.includes(namespace) &&
      isDnsLabel(namespace) &&
      withHint(
        `the API server rejects the mirror pod until the namespace ${quote(namespace)} exists`,
        `use one of ${NAMESPACES.join(', ')}`,
      ),
  };
}

/**
 * Warns if a pod by URL does not tolerate NoExecute taints, for which its mirror pod is deleted (pkg/controller/tainteviction).
 * The kubelet adds that toleration only to pods from files (pkg/kubelet/config/common.go, applyDefaults).
 */
function checkToleration(tree: Tree, via: Via): readonly Diagnostic[] {
  const tolerations = asList(at(tree, ['spec', 'tolerations']));
  if (via !== 'http' || tolerations.some(toleratesNoExecute)) return [];

  const problem = withHint(
    'the kubelet adds no toleration to pods from a URL: while the node is not ready, the API server deletes the mirror pod',
    'add {operator: Exists, effect: NoExecute}',
  );
  return [warningFrom(locateKey(tree, 'spec', 'tolerations'), problem)];
}

function toleratesNoExecute(toleration: Tree): boolean {
  return (
    textIn(toleration, 'operator') === 'Exists' &&
    ['', 'NoExecute'].includes(textIn(toleration, 'effect')) &&
    !textIn(toleration, 'key') &&
    !keysIn(toleration).includes('tolerationSeconds')
  );
}
