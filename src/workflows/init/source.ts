/**
 * The input of `init`: the possible sources of its cluster file. Each has a `from-*.ts` file that turns it into a
 * draft.
 */

import type { LoadBalancerSettings } from '../../config/cluster.ts';
import type { Run } from '../../session/run.ts';
import type { NewNode } from './new-node.ts';

/** Where `init` gets the cluster file from. */
export type ClusterSource = FromOptions | FromFile | FromObject | FromKubeadm | FromRunningCluster;

/** A new cluster. */
interface FromOptions {
  readonly kind: 'options';
  readonly description: ClusterDescription;
}

/** The cluster file exists. The description must match it, so that the same command can be run again. */
interface FromFile {
  readonly kind: 'file';
  readonly description: ClusterDescription;
}

/** The library has the content of the cluster file. If the file exists, it must have the same. */
interface FromObject {
  readonly kind: 'object';
  readonly description: ClusterDescription;
  /** The result of `clusterFileText` in from-object.ts. */
  readonly text: string;
}

export interface FromKubeadm {
  readonly kind: 'kubeadm';
  readonly description: ClusterDescription;
  /** The path of the kubeadm configuration, as the user wrote it. */
  readonly file: string;
}

/** A kubeadm cluster, or one whose cluster directory is lost. */
export interface FromRunningCluster {
  readonly kind: 'running cluster';
  readonly description: ClusterDescription;
  readonly kubeconfig: string;
  /** Shows the progress of work on the network, and lets the user interrupt it. */
  readonly withRun: <T>(work: (run: Run) => Promise<T>) => Promise<T>;
}

/** What the options of `init` and the answers to its prompts say about the cluster. The fields have the names of the options. */
export interface ClusterDescription {
  readonly name?: string | undefined;
  readonly profile?: readonly string[] | undefined;
  readonly set?: readonly string[] | undefined;
  /** The machines of all options, control-plane nodes first. */
  readonly machines?: readonly NewNode[];
  /** The inventory file that lists the machines. */
  readonly nodes?: string | undefined;
  /** Set if workers were given with `--host`. */
  readonly host?: readonly string[] | undefined;
  readonly endpoint?: string | undefined;
  readonly loadBalancer?: LoadBalancerSettings['type'] | undefined;
  readonly installPackages?: boolean | undefined;
  readonly schedulable?: boolean | undefined;
  readonly sshUser?: string | undefined;
  readonly sshKey?: string | undefined;
  readonly sshJump?: string | undefined;
  readonly kubernetesVersion?: string | undefined;
  readonly podNetworkCidr?: string | undefined;
  readonly serviceCidr?: string | undefined;
  readonly serviceDnsDomain?: string | undefined;
  readonly imageRepository?: string | undefined;
  readonly apiserverCertExtraSans?: readonly string[] | undefined;
}
