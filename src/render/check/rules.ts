import type { Cluster } from '../../config/cluster.ts';
import type { Segment } from '../../config/tree.ts';
import { lastFlag, valuesByName } from '../../kubernetes/flags/command-line.ts';
import { readGates } from '../../kubernetes/flags/gates.ts';
import type { FieldDiagnostic } from '../../kubernetes/kubelet/kubelet-config.ts';
import { readDocument } from '../../kubernetes/rules/documents.ts';
import { FIELD_RULES, FLAG_RULES } from '../../kubernetes/rules/index.ts';
import {
  checkFieldRules,
  checkFlagRules,
  type FieldCheck,
  type FieldRules,
  type FlagRules,
} from '../../kubernetes/rules/rule.ts';
import { type KnownFile, ruleSettingsOf, type Settings } from '../../kubernetes/rules/settings.ts';
import { unknownsOf } from '../../kubernetes/rules/unknowns.ts';
import { etcdMinorFor } from '../../kubernetes/versions/facts.ts';
import { emulatedMinor } from '../../kubernetes/versions/version.ts';
import type { Diagnostic, Located } from '../../util/errors.ts';
import type { JsonMap } from '../../util/json.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import { policyTemplates } from '../api-server/policies.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import type { DraftKubelet, NodeDraft } from '../draft-node.ts';
import { KUBERNETES, MANIFESTS } from '../layout.ts';
import type { DraftFile } from '../node-files.ts';
import { placeOfField } from '../template/fill.ts';
import { isWithin } from '../view/common.ts';
import { allowsAnonymous, anonymousProbes, CLUSTER_INFO_PATH, clusterRules } from './cluster-rules.ts';
import { type Mount, mountFor, mountsOf, onHost } from './mounts.ts';
import { placedAtField, placeOfFlag } from './place.ts';

/** Applies the rule tables of `kubernetes/rules` to the processes of a node, and gives each finding its place in the user's files. */

/** The files of a node that flags can refer to: path on the host → what is known about it. */
export type KnownFiles = (path: string) => KnownFile | undefined;

export function knownFiles(
  { node }: NodeInput,
  pki: readonly DraftFile[],
  documents: readonly { readonly path: string; readonly data: JsonMap }[],
): KnownFiles {
  const files = new Map<string, () => KnownFile>();
  for (const { path, content } of node.files) {
    files.set(path, () => ({
      is: 'other',
      text: content.toString(),
      get data() {
        return readDocument(content.toString());
      },
    }));
  }
  for (const { path } of node.files.filter(({ isLocked }) => isLocked)) files.set(path, () => ({ is: 'other' }));
  for (const { path } of pki) files.set(path, () => pkiFile(path));
  for (const { path, data } of documents) files.set(path, () => ({ is: 'other', data }));

  const isDirectory = (path: string) => files.keys().some((file) => path !== '' && file.startsWith(`${path}/`));
  return (path) => files.get(path)?.() ?? (isDirectory(path) ? { is: 'directory' } : undefined);
}

function pkiFile(path: string): KnownFile {
  const [, pair = path, ending] = /^(.*)\.(crt|key|pub)$/.exec(path) ?? [];
  if (ending === 'pub') return { is: 'public key' };
  if (ending === 'key') return { is: 'private key', pair };
  if (ending === 'crt') return { is: 'certificate', pair };
  return { is: 'other' };
}

/** Checks a control-plane pod as its program does when it starts. */
export const checkPodRules = (input: NodeInput, pod: DraftPod, files: KnownFiles): readonly Diagnostic[] =>
  checkProcess(input, pod, files, [
    ...FLAG_RULES[pod.component],
    clusterRules(input, pod.component, pod.flags),
    anonymousProbes(pod),
  ]);

/** Whether the API server of this node rejects the first request of `kubeadm join` with a token. */
export function hidesClusterInfo({ input, pods, pkiFiles, policies }: NodeDraft): boolean {
  const pod = pods.find(({ component }) => component === 'kube-apiserver');
  const settings = pod && settingsOf(input, pod, mountsOf(pod), knownFiles(input, pkiFiles, policies), undefined);
  return settings !== undefined && !allowsAnonymous(settings, CLUSTER_INFO_PATH);
}

/** Reports the settings that cannot be checked before the processes of a node run. */
export const findUnknowns = (
  input: NodeInput,
  processes: readonly (DraftPod | DraftKubelet)[],
  files: KnownFiles,
): readonly Diagnostic[] =>
  processes.flatMap((process) => checkProcess(input, process, files, unknownsOf(process.component)));

/** Checks the kubelet as it does itself when it starts. Its flags override the fields of its configuration. */
export function checkKubeletRules(input: NodeInput, kubelet: DraftKubelet, files: KnownFiles): readonly Diagnostic[] {
  const { cluster, node } = input;
  // the general rules are skipped for settings that have passed them before; the cluster rules depend on the node and always run
  const passedKeys = passedSettings.get(cluster) ?? new Set<string>();
  passedSettings.set(cluster, passedKeys);
  const ofNode = checkProcess(input, kubelet, files, [clusterRules(input, 'kubelet', kubelet.flags)]);

  const sharedFlags = kubelet.flags.filter(({ name, at }) => at || !PER_NODE.has(name));
  const key = JSON.stringify([
    node.role,
    kubelet.config,
    sharedFlags,
    node.files.map(({ path, template, content }) => [path, template && String(content)]),
  ]);
  if (passedKeys.has(key)) return ofNode;

  const diagnostics = findKubeletProblems(input, kubelet, files);
  if (!diagnostics.length) passedKeys.add(key);
  return [...ofNode, ...diagnostics];
}

/** The keys of kubelet settings that had no findings, so that thousands of workers with the same settings are checked once. */
const passedSettings = new WeakMap<Cluster, Set<string>>();

/** Left out of that key unless the user sets them: the template gives them a different, valid value on each node. */
const PER_NODE: ReadonlySet<string> = new Set(['node-ip', 'hostname-override']);

type FieldPlacer = (finding: FieldDiagnostic) => Diagnostic;

/** @param place gives a finding about a field of the configuration its place */
export function findKubeletProblems(
  input: NodeInput,
  kubelet: DraftKubelet,
  files: KnownFiles,
  place: FieldPlacer = (finding) => placedAtField(input, kubelet, finding),
): readonly Diagnostic[] {
  const { catalogue } = input;
  const config = catalogue.withKubeletFlags(kubelet.config, valuesByName(kubelet.flags));
  return [
    ...catalogue.checkKubeletConfig(config).map(place),
    ...checkProcess(input, kubelet, files, FLAG_RULES.kubelet, config, place),
  ];
}

/** Fields on which the rest of the node depends. */
const FIXED: FieldRules = {
  'the rendered files': {
    apiVersion: mustStay('kubelet.config.k8s.io/v1beta1', 'the kubelet supports no other version'),
    kind: mustStay('KubeletConfiguration', 'the kubelet supports no other kind'),
    staticPodPath: mustStay(MANIFESTS, 'the manifests are installed there'),
  },
};

function mustStay(required: string, reason: string): FieldCheck {
  return (value) => value !== required && `must stay ${JSON.stringify(required)}: ${reason}`;
}

function checkProcess(
  input: NodeInput,
  process: DraftPod | DraftKubelet,
  files: KnownFiles,
  rules: readonly FlagRules[],
  config?: JsonMap,
  place?: FieldPlacer,
): readonly Diagnostic[] {
  const { component, flags } = process;
  const mounts = process.component === 'kubelet' ? [] : mountsOf(process);
  const settings = settingsOf(input, process, mounts, files, config);
  const found = [
    ...checkFlagRules(rules, settings),
    ...(config ? checkFieldRules([...FIELD_RULES, FIXED], settings) : []),
  ];

  return found.map(({ flag, field, file = '', inFile = [], unsafeCode, ...rest }) => {
    const use = lastFlag(flags, flag);
    const finding = unsafeCode ? asUnsafe(unsafeCode, `${component} --${flag}=${use?.value ?? ''}`, rest) : rest;
    if (process.component === 'kubelet' && field) {
      const ofField = { ...finding, path: field };
      return place ? place(ofField) : placedAtField(input, process, ofField);
    }

    const at = placeInFile(input, onHost(mounts, file), inFile) ?? placeOfFlag(input, component, use, flag);
    return { ...finding, at, ...(isOnlyOnControlPlane(input, use?.value, files) && { hint: ONLY_ON_CONTROL_PLANE }) };
  });
}

const ONLY_ON_CONTROL_PLANE =
  'workers do not get this file: spec.files is for control-plane nodes, unless its entry has `nodes`. List the workers there, or add the file to their node group';

/** Whether a flag of a worker names a file or directory that the user has given only to control-plane nodes. */
function isOnlyOnControlPlane({ cluster, node }: NodeInput, value: string | undefined, files: KnownFiles): boolean {
  const namedPath = value?.replace(/\/+$/, '');
  if (node.role === 'control-plane' || !namedPath || files(namedPath)) return false;
  return cluster.controlPlaneNodes.some((each) => each.files.some(({ path }) => isWithin(path, namedPath)));
}

/** What the rules may know about a process. */
function settingsOf(
  { catalogue, cluster, node }: NodeInput,
  { component, flags }: DraftPod | DraftKubelet,
  mounts: readonly Mount[],
  files: KnownFiles,
  config: JsonMap | undefined,
): Settings {
  const values = valuesByName(flags);
  const emulated = emulatedMinor(values.get('emulated-version')?.at(-1));

  // the kubelet's configuration already contains the gates from --feature-gates
  const gates =
    component === 'kubelet'
      ? new Map(Object.entries(config?.['featureGates'] ?? {}))
      : readGates(values.get('feature-gates') ?? []);

  const find = (path: string) => files(onHost(mounts, path));
  const isUnmounted = (path: string) => mountFor(mounts, path) === undefined;
  // a file counts as missing only below /etc/kubernetes, where we know the files, or if the container has no mount for it
  const isMissing = (path: string) => {
    if (find(path)) return false;
    return isWithin(onHost(mounts, path), KUBERNETES) || (component !== 'kubelet' && isUnmounted(path));
  };

  return ruleSettingsOf({
    minor:
      component === 'etcd'
        ? Number(etcdMinorFor(node.etcd.imageTag, cluster.version.minor).slice('3.'.length))
        : cluster.version.minor,
    flags: values,
    file: find,
    isMissing,
    isUnmounted,
    gate: (gate) => catalogue.isGateOn(component, gate, gates, emulated),
    config: config ?? {},
    controlPlane: cluster.controlPlaneNodes.length,
    isEtcdLocal: cluster.etcd.kind === 'local',
  });
}

/** The place of a field in the user's template for the file at this path on the host. */
function placeInFile(
  { cluster, node, templates }: NodeInput,
  path: string,
  field: readonly Segment[],
): Located | undefined {
  const name = policyTemplates(cluster, node).get(path);
  const template = name && templates.get(name);
  if (template && !template.builtin) return placeOfField(template, field);
  return node.files.find((file) => file.path === path)?.placeOf?.(field);
}
