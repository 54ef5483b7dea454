import { allNodes, type Cluster, type ClusterNode } from '../config/cluster.ts';
import { argsWithProtections, configWithProtections } from '../config/merge/protected-flags.ts';
import type { Diagnostic } from '../util/errors.ts';
import { below, type JsonMap } from '../util/json.ts';
import { type Policy, policiesOf, policyTemplates } from './api-server/policies.ts';
import { blameTemplates, explainListPatches, withoutConsequences } from './check/causes.ts';
import { checkContradictions } from './check/contradictions.ts';
import { checkFlags } from './check/flags.ts';
import { checkIgnoredFiles } from './check/ignored-files.ts';
import { checkKubeadmFiles } from './check/kubeadm-files.ts';
import { checkKubeletDropIns } from './check/kubelet-drop-ins.ts';
import { checkDelivered } from './check/mounts.ts';
import {
  checkCombinations,
  checkConnections,
  checkDataDir,
  checkEtcdImage,
  checkFiles,
  checkLabels,
  checkPorts,
  checkRuntimeSettings,
  checkWorker,
} from './check/node.ts';
import { checkOtherNodes } from './check/other-nodes.ts';
import { checkPodUrl } from './check/pod-url.ts';
import { checkKubeletRules, checkPodRules, knownFiles } from './check/rules.ts';
import { findTrustBypasses, type TrustBypass } from './check/trust.ts';
import {
  asWarnings,
  type DraftPod,
  getsProtection,
  inSettings,
  installsSettings,
  type NodeInput,
  narrowWorkers,
  type RenderContext,
} from './context.ts';
import { extendedPaths, extensionFiles } from './credentials/extension.ts';
import { type ProcessKubeconfig, processKubeconfigs } from './credentials/kubeconfig.ts';
import { pkiFiles } from './credentials/pki-files.ts';
import { pkiParts } from './credentials/pki-parts.ts';
import { KUBELET_CONFIG, KUBELET_DROP_IN, MANIFESTS, PKI } from './layout.ts';
import { balancerListeners, type DraftBalancer, draftBalancer } from './load-balancer/load-balancer.ts';
import { containerdFiles } from './machine/containerd.ts';
import { kubeletListeners, PROXY_LISTENERS, podListeners } from './machine/listeners.ts';
import { overlayUnit, parseUnit, type Unit } from './machine/systemd-unit.ts';
import { attempt, type Checked, draftPods, type PatchedPod } from './manifests/draft-pods.ts';
import { type FlagUse, flagUses } from './manifests/flag-use.ts';
import { dataReader } from './manifests/named-files.ts';
import { applyPatches, mergePatch } from './manifests/patch.ts';
import { configurationFiles, type DraftFile } from './node-files.ts';
import { missingPins } from './own-images.ts';
import { draftStaticPods } from './static-pods/draft-static-pods.ts';
import { staticPodListeners } from './static-pods/pod-conflicts.ts';
import type { DraftStaticPod } from './static-pods/static-pod.ts';
import { fillAndParse } from './template/parse.ts';
import { templateOf } from './template/template.ts';
import { hasApi } from './view/common.ts';
import { kubeletConfigView, kubeletDropInView } from './view/kubelet.ts';

/**
 * The first step of rendering a node. Its "draft" needs no keys, so a cluster file can be checked before any exist. `file-set.ts`
 * completes it.
 */

/** Everything about one node that does not depend on the content of its certificates. */
export interface NodeDraft {
  readonly input: NodeInput;
  /** Control-plane pods; empty on a worker. */
  readonly pods: readonly DraftPod[];
  readonly balancer: DraftBalancer;
  /** The user's own static pods. */
  readonly staticPods: readonly DraftStaticPod[];
  /** Undefined if a template of the user cannot be filled; this is also reported as an error. */
  readonly kubelet: DraftKubelet | undefined;
  readonly kubeconfigs: readonly ProcessKubeconfig[];
  /** Policy files from templates/policy that flags of kube-apiserver refer to. */
  readonly policies: readonly Policy[];
  readonly pkiFiles: readonly DraftFile[];
  /** All files except manifests and those of the user. */
  readonly files: readonly DraftFile[];
  /** `diagnostics` contains their warnings too. */
  readonly bypasses: readonly TrustBypass[];
  readonly diagnostics: readonly Diagnostic[];
}

/**
 * Fills, merges and checks the files of one node, and runs the checks that need all of its parts.
 * @param signs whether the key of the cluster CA is available
 */
export function draftNode(input: NodeInput, signs: boolean): NodeDraft {
  const draft = draftParts(input, signs);
  const placed = blameTemplates(input, draft.diagnostics, (other) => draftParts(other, signs).diagnostics);
  return { ...draft, diagnostics: explainListPatches(input, draft.pods, placed) };
}

function draftParts(
  input: NodeInput,
  signs: boolean,
): Omit<NodeDraft, 'pods'> & { readonly pods: readonly PatchedPod[] } {
  const { cluster, node } = input;
  const isControlPlaneNode = node.role === 'control-plane';

  // an error in one part is recorded, and the other parts are still planned
  const diagnostics: Diagnostic[] = [];
  const collect = <T>({ value, diagnostics: found }: Checked<T>): T => {
    diagnostics.push(...found);
    return value;
  };
  const draft = <T>(make: () => T): T | undefined => collect(attempt(() => ({ value: make(), diagnostics: [] })));

  const pods = isControlPlaneNode ? collect(draftPods(input, signs)) : [];
  const kubelet = collect(attempt(() => draftKubelet(input)));
  const unit = node.kubelet.installUnit
    ? draft(() => templateOf(input, 'kubelet/kubelet.service').fill({}, input))
    : undefined;
  const kubeconfigs = draft(() => processKubeconfigs(input, cluster, node)) ?? [];
  const balancer = draft(() => draftBalancer(input)) ?? NO_BALANCER;
  const policies = draft(() => policiesOf(input)) ?? [];

  const certificates = pkiFiles(cluster, node);
  const documents = [...kubeconfigs, ...policies];
  const read = dataReader(new Map(documents.map(({ path, data }) => [path, data])), node.files);
  const pki = [...certificates, ...pkiParts(pods, certificates, read)];
  const runtime = draft(() => containerdFiles(input)) ?? [];
  const files = [
    ...pki,
    ...extensionFiles(cluster, node, extendedPaths(cluster, node, pki), input.extensionScript),
    ...configurationFiles(input, pods, documents, balancer.files, kubelet, unit),
    ...runtime,
  ];

  const renderedPaths = [
    ...files.map(({ path }) => path),
    ...pods.map(({ component }) => manifestPath(component)),
    ...balancer.pods.map(({ name }) => manifestPath(name)),
  ];
  const balancerNames = balancer.pods.map(({ name }) => name);
  const staticPods = collect(draftStaticPods(input, renderedPaths, balancerNames));

  const listeners = [
    ...pods.flatMap((pod) => podListeners(input, pod)),
    ...(kubelet ? kubeletListeners(input, kubelet.config, kubelet.flags) : []),
    ...(hasApi(cluster) ? PROXY_LISTENERS : []),
    ...balancerListeners(input),
  ];

  const known = knownFiles(input, pki, documents);
  const processes = kubelet ? [...pods, kubelet] : pods;
  const ofOtherNodes = processes.flatMap((process) => checkOtherNodes(input, process));
  const ofSettings = [
    ...pods.flatMap((pod) => pod.blaming((each) => checkPodRules(input, each, known))),
    ...(kubelet ? [...checkKubeletRules(input, kubelet, known), ...checkIgnoredFiles(input, kubelet)] : []),
    ...checkConnections(input, pods),
    ...checkCombinations(input, pods),
    ...(kubelet ? checkKubeletDropIns(input, kubelet, known) : []),
    ...checkPorts([...listeners, ...staticPodListeners(staticPods)]),
  ];

  const bypasses = findTrustBypasses(input, { processes, documents, rendered: renderedPaths });
  const installed = signs ? renderedPaths : renderedPaths.filter((path) => path !== `${PKI}/ca.key`);
  return {
    input,
    pods,
    balancer,
    kubelet,
    kubeconfigs,
    policies,
    pkiFiles: pki,
    files,
    staticPods,
    bypasses,
    diagnostics: [
      ...(isControlPlaneNode ? [...checkDataDir(input), ...checkEtcdImage(input)] : checkWorker(input)),
      ...checkLabels(input),
      ...checkRuntimeSettings(input),
      ...diagnostics,
      ...inSettings(input, withoutConsequences(ofOtherNodes, ofSettings)),
      ...bypasses.map(({ warning }) => warning),
      // a policy whose template has an error is not missing
      ...checkDelivered(input, pods, [...renderedPaths, ...policyTemplates(input.cluster, node).keys()]),
      ...checkFiles(node.files, renderedPaths),
      ...checkKubeadmFiles(input, { pods, staticPods: staticPods.map(({ pod }) => pod), kubeconfigs, installed }),
    ],
  };
}

const NO_BALANCER: DraftBalancer = { pods: [], files: new Map() };

export function manifestPath(component: string): string {
  return `${MANIFESTS}/${component}.yaml`;
}

/** A node's kubelet: its configuration, and the systemd drop-in that starts it. */
export interface DraftKubelet {
  readonly component: 'kubelet';
  /** Without the token for the static pod server. */
  readonly config: JsonMap;
  /** The configuration before patches. */
  readonly unpatched: JsonMap;
  readonly dropIn: Unit;
  readonly flags: readonly FlagUse[];
}

/** Plans a node's kubelet with the same steps as the manifests. */
function draftKubelet(input: NodeInput): Checked<DraftKubelet> {
  const { kubelet } = input.node;
  const extraArgs = argsWithProtections(input.cluster, 'kubelet', kubelet, getsProtection(input, KUBELET_DROP_IN));
  const template = templateOf(input, 'kubelet/20-bootstrap.conf');
  const text = template.fill(kubeletDropInView(input.cluster, input.node), input);
  const dropIn = overlayUnit(parseUnit(text, template), extraArgs);

  const filled = fillAndParse(input, 'kubelet/config.yaml', kubeletConfigView(input, text));
  const { unpatched, config: merged, diagnostics } = buildKubeletConfig(input, filled);
  const config = configWithProtections(merged, kubelet.config, getsProtection(input, KUBELET_CONFIG));

  const flags = flagUses(dropIn.command.slice(1), extraArgs);
  const value: DraftKubelet = { component: 'kubelet', config, unpatched, dropIn, flags };
  const found = inSettings(input, checkFlags(input, 'kubelet', flags, extraArgs));
  return { value, diagnostics: [...diagnostics, ...found, ...checkPodUrl(input, value)] };
}

type Configured = Pick<DraftKubelet, 'config' | 'unpatched'> & { readonly diagnostics: readonly Diagnostic[] };

/** The last kubelet configuration for each filled template: thousands of workers have the same. */
const kubeletConfigCache = new WeakMap<JsonMap, { readonly settings: string; readonly result: Configured }>();

/** Merges the kubelet configuration of the cluster file into the one of the template, and patches it. */
function buildKubeletConfig({ node: { kubelet, patches: all }, catalogue }: NodeInput, filled: JsonMap): Configured {
  const patches = all.filter(({ target }) => target === 'kubeletconfiguration');
  const settings = JSON.stringify([kubelet.config, patches]);
  const known = kubeletConfigCache.get(filled);
  if (known?.settings === settings) return known.result;

  const unpatched = catalogue.canonicalKubeletConfig(mergePatch(filled, kubelet.config)) as JsonMap;
  const { data: config, diagnostics } = applyPatches(unpatched, 'kubeletconfiguration', patches);
  const result = { config, unpatched, diagnostics };
  kubeletConfigCache.set(filled, { settings, result });
  return result;
}

/** The draft of a node for a command that tolerates no error, and adds all protections. */
interface StrictDraft {
  readonly draft: NodeDraft;
  readonly signs: boolean;
  /** Whether a safe default is added to a flag or field of the user that lacks it; see `getsProtection`. */
  readonly addsProtections: boolean;
}

const strictDrafts = new WeakMap<Cluster, Map<ClusterNode, StrictDraft[]>>();

function strictDraftOf({ cluster, node, catalogue, templates, extensionScript }: NodeInput, signs: boolean) {
  const known = strictDrafts.getOrInsertComputed(cluster, () => new Map()).getOrInsert(node, []);
  const isSame = ({ input }: NodeDraft) =>
    input.templates === templates && input.catalogue === catalogue && input.extensionScript === extensionScript;
  const found = known.find((each) => each.signs === signs && isSame(each.draft));
  if (found) return found;

  let addsProtections = false;
  // `getsProtection` calls this whenever a protection could be added. So a call shows that the draft depends on the previous
  // files
  const readRendered = () => {
    addsProtections = true;
    return undefined;
  };
  const draft = draftNode({ cluster, node, catalogue, templates, extensionScript, readRendered }, signs);
  const strict: StrictDraft = { draft, signs, addsProtections };
  known.push(strict);
  return strict;
}

/**
 * Like `draftNode`, but reuses the strict draft, because the steps of a command have different contexts that rarely affect it.
 * It drafts again if the context matters: it turns errors of this draft into warnings, or it may leave out protections.
 */
function draftOnce(input: NodeInput, signs: boolean): NodeDraft {
  const { draft, addsProtections } = strictDraftOf(input, signs);
  const hasErrors = draft.diagnostics.some(({ severity }) => severity === 'error');
  const toleratesErrors = hasErrors && (input.keepsSettings || input.keepsPods);
  const mayOmitProtections = addsProtections && input.readRendered;
  return toleratesErrors || mayOmitProtections ? draftNode(input, signs) : { ...draft, input };
}

const draftCache = new WeakMap<
  Cluster,
  { readonly context: RenderContext; readonly signs: boolean; readonly drafts: readonly NodeDraft[] }
>();

/**
 * The drafts of all nodes, the control-plane nodes first. They are cached by the object of the cluster, because it is checked before
 * its keys are generated, and rendered afterwards.
 * @param signs whether the key of the cluster CA is available
 */
export function draftCluster(cluster: Cluster, context: RenderContext, signs: boolean): readonly NodeDraft[] {
  const known = draftCache.get(cluster);
  if (known && known.context === context && known.signs === signs) return known.drafts;

  const drafts = allNodes(narrowWorkers(cluster, context)).map((node) =>
    draftOnce({ ...context, cluster, node }, signs),
  );

  // problems between nodes are reported with the first node
  const [first] = drafts;
  if (first) {
    const ofCluster = [...checkContradictions(cluster, drafts), ...checkPins(cluster, context)];
    drafts[0] = { ...first, diagnostics: [...first.diagnostics, ...ofCluster] };
  }

  draftCache.set(cluster, { context, signs, drafts });
  return drafts;
}

/**
 * Reports images without a pinned digest. For a command that must work despite them, these are warnings, and the tag is used.
 */
function checkPins(cluster: Cluster, context: RenderContext): readonly Diagnostic[] {
  const missing = missingPins(cluster);
  if (installsSettings(context) && !context.allowsMissingPins) return missing;
  return asWarnings(missing).map((each) => ({ ...each, message: `${each.message}, so the tag is used` }));
}

/** The nodes whose kubelet renews its client certificate itself. */
export const selfRotatingKubelets = (drafts: readonly NodeDraft[]): ReadonlySet<string> =>
  new Set(
    drafts
      .filter(({ kubelet }) => below(kubelet?.config, 'rotateCertificates') === true)
      .map(({ input }) => input.node.name),
  );
