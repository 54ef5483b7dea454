import type { Cluster } from '../config/cluster.ts';
import type { NodeFiles } from '../node-files/node-files.ts';
import type { Pki } from '../pki/pki.ts';
import { BootstrapError, type Diagnostic, uniqueDiagnostics } from '../util/errors.ts';
import { findUnknowns, knownFiles } from './check/rules.ts';
import { asWarnings, type RenderContext } from './context.ts';
import { authorityOf, personKubeconfig } from './credentials/kubeconfig.ts';
import { withChainForPods } from './credentials/pki-files.ts';
import { draftCluster, type NodeDraft } from './draft-node.ts';
import { joining } from './etcd/initial-cluster.ts';
import { checkExtension, type KnownInputs, nodeOutput } from './file-set.ts';
import type { ServedNode } from './layout.ts';
import { hasApi } from './view/common.ts';

/**
 * The entry point of this folder: turns a `Cluster` and its `Pki` into the files of each node. `draft-node.ts` first fills and checks
 * everything that needs no keys; `file-set.ts` then adds the certificates.
 */

export interface Rendered {
  /** One for each node: control-plane nodes first, then workers, in the order of the cluster file. */
  readonly fileSets: readonly NodeFiles[];
  /** Only for nodes that get pods by URL, in the same order. */
  readonly served: readonly ServedNode[];
  readonly warnings: readonly Diagnostic[];
}

/** A file of the cluster directory. */
export interface ClusterFile {
  readonly name: string;
  readonly content: Buffer;
}

/**
 * Errors and warnings of all nodes that can be found without certificates and keys, without duplicates.
 * @param signs whether the key of the cluster CA is available
 */
export function checkCluster(cluster: Cluster, context: RenderContext, signs = true): readonly Diagnostic[] {
  return uniqueDiagnostics(draftCluster(cluster, context, signs).flatMap(diagnosticsOf));
}

const checked = new WeakMap<NodeDraft, readonly Diagnostic[]>();

const diagnosticsOf = (draft: NodeDraft) =>
  checked.getOrInsertComputed(draft, () => [...draft.diagnostics, ...checkExtension(draft)]);

/** Lists the settings that cannot be checked before the processes run, such as whether a webhook responds, without duplicates. */
export function notChecked(cluster: Cluster, context: RenderContext): readonly Diagnostic[] {
  const drafts = draftCluster(cluster, context, true);
  const unknowns = drafts.flatMap(({ input, pods, kubelet, pkiFiles, kubeconfigs, policies }) => {
    const processes = kubelet ? [...pods, kubelet] : pods;
    return findUnknowns(input, processes, knownFiles(input, pkiFiles, [...kubeconfigs, ...policies]));
  });
  return uniqueDiagnostics(unknowns);
}

/**
 * Renders all files of each node. Pure: the same arguments give the same bytes.
 * @param known digests of files that pods read at startup, if some files are missing here
 * @throws BootstrapError `cluster-file` with all errors of all nodes
 */
export function renderCluster(cluster: Cluster, pki: Pki, context: RenderContext, known?: KnownInputs): Rendered {
  const ca = pki.authorities.get('kubernetes');
  const signs = ca?.key !== undefined;
  // during a rotation, its phase determines the encryption, not the cluster file
  const encryption = pki.encryption?.settings ?? cluster.encryption;
  const drafts = draftCluster(variantOf(cluster, encryption, Boolean(ca?.chain)), context, signs);

  const found = drafts.flatMap(diagnosticsOf);
  const diagnostics = uniqueDiagnostics(context.onlyCertificates ? asWarnings(found) : found);
  if (diagnostics.some((diagnostic) => diagnostic.severity === 'error')) {
    throw new BootstrapError('cluster-file', 'the cluster cannot be rendered', { diagnostics });
  }

  const nodes = drafts.map((draft) => nodeOutput(draft, pki, known));
  // the etcd member of a replaced node joins the running cluster, instead of bootstrapping a new one
  const { replacement } = pki;
  // nodes whose list of pods by URL contains a pod that the kubelet would reject
  const withInvalidList = drafts
    .filter(({ staticPods }) =>
      staticPods.some(({ via, isStopped, isInvalid }) => via === 'http' && isInvalid && !isStopped),
    )
    .map(({ input }) => input.node.name);
  return {
    fileSets: nodes.map(({ fileSet }) =>
      fileSet.node === replacement?.node ? joining(fileSet, replacement.initialCluster) : fileSet,
    ),
    served: nodes
      .filter(({ served }) => served.length)
      .map(({ fileSet, served, servesSecrets }) => ({
        node: fileSet.node,
        pods: served,
        ...(servesSecrets && { isSecret: true as const }),
        ...(withInvalidList.includes(fileSet.node) && { isInvalid: true as const }),
      })),
    warnings: diagnostics,
  };
}

const variants = new WeakMap<Cluster, Map<string, Cluster>>();

/** The cluster with the settings that follow from its PKI. Equal ones give the same object, because `draftCluster` caches by object. */
function variantOf(cluster: Cluster, encryption: Cluster['encryption'], hasChain: boolean): Cluster {
  const known = variants.getOrInsertComputed(
    cluster,
    () => new Map([[variantKey(cluster.encryption, false), cluster]]),
  );
  return known.getOrInsertComputed(variantKey(encryption, hasChain), () => {
    const encrypted = { ...cluster, encryption };
    return hasChain ? withChainForPods(encrypted) : encrypted;
  });
}

function variantKey(encryption: Cluster['encryption'], hasChain: boolean): string {
  const settings = encryption.map(({ provider, resources, kms }) => [provider, resources, kms?.name, kms?.endpoint]);
  return JSON.stringify([settings, hasChain]);
}

/**
 * `admin.conf` and `super-admin.conf` of the cluster directory; empty without an API server.
 * @param encryptedDir the cluster directory if its keys are encrypted: then the kubeconfigs contain none
 */
export function clusterKubeconfigs(
  cluster: Cluster,
  pki: Pki,
  context: RenderContext,
  encryptedDir?: string,
): readonly ClusterFile[] {
  if (!hasApi(cluster)) return [];

  const authority = authorityOf(pki, 'kubernetes');
  return [
    { identity: 'admin', user: 'kubernetes-admin', pair: pki.admin },
    { identity: 'super-admin', user: 'kubernetes-super-admin', pair: pki.superAdmin },
  ].map(({ identity, user, pair }) => {
    const ask = encryptedDir === undefined ? undefined : ['pki', 'credential', identity, '--dir', encryptedDir];
    const text = personKubeconfig(context, cluster, user, authority, pair, { ask });
    return { name: `${identity}.conf`, content: Buffer.from(text) };
  });
}
