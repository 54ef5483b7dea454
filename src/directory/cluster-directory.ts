import type { Cluster } from '../config/cluster.ts';
import type { NodeFiles } from '../node-files/node-files.ts';
import type { DirectoryPlan } from '../output/files/nodes-directory.ts';
import type { Expiring } from '../render/credentials/expiring.ts';
import type { ServedNode } from '../render/layout.ts';
import { ignoreBootstrapError } from '../util/errors.ts';
import type { CheckedCluster } from './load/load-cluster.ts';
import { withCopyCheck } from './records/copied.ts';
import type { ObjectChange } from './records/rendered-objects.ts';
import type { Workspace } from './workspace.ts';
import {
  type CertificateOptions,
  type Certificates,
  ensureCertificates,
  planCertificates,
} from './write/certificates.ts';
import { type FileOptions, renderFiles } from './write/files.ts';

/**
 * The entry point for generating a cluster directory: `pki/`, `nodes/` and the kubeconfigs. Also defines the types in which workflows
 * pass that directory around.
 */

export type RenderDirectoryOptions = CertificateOptions & FileOptions;

/** The rendered files, or with `dryRun` what would be written. */
export interface RenderedDirectory extends Certificates {
  /** All files of each node, including the secret ones. */
  readonly fileSets: readonly NodeFiles[];
  /** `fileSets` as they are written to `nodes/`: without secrets if the keys of the directory are encrypted. */
  readonly placed: readonly NodeFiles[];
  /** What `bootstrap serve` should publish. */
  readonly served: readonly ServedNode[];
  /** What this run changes in `nodes/`. */
  readonly nodes: DirectoryPlan;
  /** The API objects that have changed since the last run. Only set with `comparesObjects`, and if that run has recorded its objects. */
  readonly objects?: readonly ObjectChange[] | undefined;
  /** Names of removed nodes whose certificates are still in the directory. */
  readonly former: ReadonlySet<string>;
  /** `admin.conf` and `super-admin.conf`, if they changed. */
  readonly kubeconfigs: readonly string[];
  /** The CAs and other certificates that expire soon, and that no renewal extends; `warnings` names them too. */
  readonly expiring: readonly Expiring[];
  /**
   * Call this before the files are installed anywhere. It records their API endpoint as one that clients may use from then on.
   * Undefined in a dry run.
   */
  readonly markApplied?: () => void;
  /**
   * Call this after a rollout, with the nodes that have got their renewed certificates. Undefined in a dry run.
   * @param toControlPlane it included a control-plane node, and not only workers or API objects
   */
  readonly markDelivered?: (nodes: readonly string[], toControlPlane: boolean) => Promise<void>;
}

/** A cluster directory with its checked cluster file. */
export interface ClusterDirectory {
  readonly workspace: Workspace;
  readonly config: CheckedCluster;
}

export interface RenderedCluster extends ClusterDirectory {
  readonly rendered: RenderedDirectory;
}

/** The steps of opening a cluster directory that need the terminal. */
export interface DirectoryAccess {
  /** Does nothing unless the keys are encrypted. It may prompt for a passphrase. */
  decryptKeys(cluster: Cluster): Promise<void>;
  /** Runs `work` with the lock of the directory. A dry run takes no lock. */
  withLock<T>(work: () => Promise<T>): Promise<T>;
}

/** Renders without writing anything, for work that needs keys or files but no connection. */
export async function renderInMemory<T extends ClusterDirectory>(directory: T): Promise<T & RenderedCluster> {
  return {
    ...directory,
    rendered: await renderClusterDirectory(directory.workspace, directory.config, { dryRun: true }),
  };
}

/** Undefined if the directory cannot be rendered: it may be waiting for the certificates of an external CA. */
export const renderIfPossible = ({ workspace, config }: ClusterDirectory, options: RenderDirectoryOptions) =>
  renderClusterDirectory(workspace, config, options).catch(ignoreBootstrapError);

/**
 * Generates certificates, the files in `nodes/` and the kubeconfigs of the cluster directory, in this order. The caller must hold the
 * lock of the directory.
 * @throws BootstrapError with all errors in the cluster, or if a file cannot be read or written
 */
export async function renderClusterDirectory(
  workspace: Workspace,
  config: CheckedCluster,
  options: RenderDirectoryOptions,
): Promise<RenderedDirectory> {
  const directory = { workspace, config };
  const plan = await planCertificates(directory, options);
  const issue = () => ensureCertificates(directory, plan);
  const certificates = await withCopyCheck(directory, options.dryRun, issue, options.hasOverrides);
  return renderFiles(directory, certificates, options);
}
