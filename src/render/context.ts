import type { Cluster, ClusterNode } from '../config/cluster.ts';
import type { Catalogue } from '../kubernetes/catalogue.ts';
import type { Diagnostic } from '../util/errors.ts';
import type { JsonMap } from '../util/json.ts';
import type { PodComponent } from './layout.ts';
import type { FlagUse } from './manifests/flag-use.ts';
import type { TemplateSet } from './template/template.ts';

/** The inputs that the rendering functions pass to each other, including how strict the current command is about errors. */

/**
 * Data for rendering besides the cluster and its PKI; the same for every node. If the draft of a node depends on a new field, add it to
 * `draftOnce`.
 */
export interface RenderContext {
  /** For the cluster's Kubernetes minor version. */
  readonly catalogue: Catalogue;
  readonly templates: TemplateSet;
  /** Only with spec.pki.extendOnNodes; see `readExtensionScript`. */
  readonly extensionScript?: string | undefined;
  /** The names that the templates of files, static pods and patches use. */
  readonly sourceNames?: readonly string[];
  /** A profile has a template for a file, static pod or patch that this cluster replaces or does not use. */
  readonly hasIdleSources?: boolean;
  /** If set, only the workers with these names are checked and rendered. */
  readonly onlyWorkers?: readonly string[] | undefined;
  /** Errors in settings are warnings, because the command does not install any: a cluster that runs with them must stay manageable. */
  readonly keepsSettings?: boolean;
  /** Files that nodes already have with the mode 0644; see `keepOpen`. */
  readonly openFiles?: ReadonlySet<string> | undefined;
  /** The user has asked for a renewal. */
  readonly isRenewal?: boolean;
  /** For a renewal or a rotation: the files that were rendered before. */
  readonly readRendered?: (node: string, path: string) => Buffer | undefined;
  /** Invalid static pods of the user are warnings, because the command must work despite them, as a recovery must. */
  readonly keepsPods?: boolean;
  /**
   * Images without a pinned digest are warnings, because the command adds the pins, repairs the cluster, or returns to an
   * earlier version.
   */
  readonly allowsMissingPins?: boolean | undefined;
  /** All errors are warnings, because the command uses only the rendered certificates and keys. Other files may be wrong. */
  readonly onlyCertificates?: boolean;
}

/** The cluster without the workers that are not rendered. */
export const narrowWorkers = (cluster: Cluster, { onlyWorkers }: Pick<RenderContext, 'onlyWorkers'>): Cluster =>
  onlyWorkers ? { ...cluster, workers: cluster.workers.filter(({ name }) => onlyWorkers.includes(name)) } : cluster;

/** Whether a template of the user can list all nodes, so that a change of one worker can change the files of others. */
export function listsNodes({ templates, sourceNames = [] }: RenderContext): boolean {
  // in this template, `nodes` has only the control-plane nodes
  const others = [...templates.values()].filter(({ name }) => name !== 'cluster/kube-vip.yaml');
  const names = [...sourceNames, ...others.flatMap((template) => template.names ?? [])];
  return names.some((name) => /^(?:nodes|this)(?:$|[.[])/.test(name));
}

/** The input for rendering and checking one node. */
export interface NodeInput extends RenderContext {
  readonly cluster: Cluster;
  readonly node: ClusterNode;
}

/** False for commands that only read or renew, or that recover what is installed. Nothing may delay those. */
export const installsSettings = (context: RenderContext): boolean =>
  !context.keepsSettings && !context.keepsPods && !context.onlyCertificates && !context.isRenewal;

/** Marks problems as errors in the settings of a component: with `keepsSettings`, they become warnings. */
export function inSettings(
  { keepsSettings }: RenderContext,
  diagnostics: readonly Diagnostic[],
): readonly Diagnostic[] {
  return keepsSettings ? asWarnings(diagnostics) : diagnostics;
}

export const asWarnings = (diagnostics: readonly Diagnostic[]): readonly Diagnostic[] =>
  diagnostics.map((diagnostic) => ({ ...diagnostic, severity: 'warning' }));

/** A control-plane pod with the user's settings and patches, before it gets the digest of its files (manifests/stamp.ts). */
export interface DraftPod {
  readonly component: PodComponent;
  readonly data: JsonMap;
  readonly flags: readonly FlagUse[];
}

/**
 * A protection is a safe default that is added to a list of the user, in a flag or field (`config/merge/protected-flags.ts`). A
 * renewal of certificates must restart nothing and evict no pod, so it must not add one that the node's previous file lacks.
 * This returns the test for one file. It gets the flag or field, and the name of the entry. It is false only if the previous
 * file has that setting, but not that entry. Outside of a renewal or rotation, there is no previous file to compare with.
 */
export const getsProtection =
  ({ readRendered, node }: NodeInput, path: string) =>
  (setting: string, name: string): boolean => {
    const earlier = readRendered?.(node.name, path);
    return !earlier?.includes(setting) || earlier.includes(name);
  };
