import type { Provider } from '../pki/secrets/encryption.ts';
import { suggest } from '../util/advice.ts';
import { encryptionFlag } from './encryption.ts';
import type { Rejection } from './rejection.ts';
import { apiServerFlag } from './releases.ts';
import type { Running } from './running.ts';
import { asProcessChange, type FileComparison } from './without-apply.ts';

/**
 * Rules for machines that boot from user-data into a running cluster. The other machines keep their settings, so the
 * new ones must be compatible with them.
 */

/** How machines from new user-data differ from those that run. */
export interface NewMachines extends FileComparison {
  /** `host:port` of the API, for the machines; undefined without an API. */
  readonly endpoint: { readonly installed: string; readonly desired: string } | undefined;
  /**
   * Whether the desired encryption keys and control-plane nodes are those that the last `apply` has recorded in the API. Left
   * out if the files show the installed keys, so that no record is needed.
   */
  readonly isRecorded?: boolean;
}

/** Rejects a new address for the only control-plane node. With several etcd members, `movedMembers` covers that. */
export function movedMachines({ nodes, members }: NewMachines): readonly Rejection[] {
  if (members.length > 1) return [];

  return nodes.flatMap(({ node, now, wanted }) => {
    const from = now && apiServerFlag(now, 'advertise-address');
    const to = apiServerFlag(wanted, 'advertise-address');
    if (!from || !to || from === to) return [];

    const message = `${node} runs at ${from}, and a new machine at ${to} would not take its place`;
    return [
      {
        field: 'spec.nodes[].addresses',
        message,
        hint: `change the address of the machine, and run ${suggest('bootstrap apply')}`,
      },
    ];
  });
}

export function movedEndpoint({ endpoint }: NewMachines): readonly Rejection[] {
  if (!endpoint || endpoint.desired === endpoint.installed) return [];

  const message = `the running machines use the API at ${endpoint.installed}, and only new machines would use ${endpoint.desired}`;
  const hint = `run ${suggest('bootstrap apply')}, which gives the API servers certificates for it, and then moves their clients`;
  return [{ field: 'spec.controlPlaneEndpoint', message, hint }];
}

export function unappliedEncryption(machines: NewMachines): readonly Rejection[] {
  if (machines.isRecorded === undefined) return [];

  const ofFlag = encryptionFlag(asProcessChange(machines));
  if (ofFlag.length || machines.isRecorded) return ofFlag;

  const message =
    'the keys, the encrypted resources or the control-plane nodes differ from those that were last applied';
  return [{ field: 'spec.encryption', message, hint: `run ${suggest('bootstrap apply')}: changing them needs SSH` }];
}

/** A control-plane machine that is replaced without SSH. */
export interface Replacement {
  readonly node: string;
  readonly wanted: Running;
  /** Set if the cluster file has the next minor version. */
  readonly upgrade: { readonly from: string; readonly to: string } | undefined;
  /** The largest database, in bytes. The new member copies that of the leader, which may be any member by then. */
  readonly dbSize: number;
  /** False if the API has recorded other keys or encrypted resources. */
  readonly isRecorded: boolean;
  /** The desired providers of each encrypted resource, and those of its objects in etcd. */
  readonly resources: readonly {
    readonly resource: string;
    readonly providers: readonly Provider[];
    readonly stored: readonly Provider[];
  }[];
}

export function upgradeByReplacement({ upgrade }: Replacement): readonly Rejection[] {
  if (!upgrade) return [];

  const message = `the cluster runs ${upgrade.from}, but the cluster file has ${upgrade.to}`;
  const hint = `set spec.kubernetesVersion to ${upgrade.from}. An upgrade to the next minor version needs SSH`;
  return [{ field: 'spec.kubernetesVersion', message, hint }];
}

/** How the encryption settings of the new machine would conflict with those of the other API servers. */
export function conflictingEncryption({ isRecorded, resources }: Replacement): readonly Rejection[] {
  const conflicts = resources.flatMap(({ resource, providers, stored }) =>
    compareWithStored(resource, providers, stored),
  );
  if (!isRecorded) conflicts.unshift('the keys or the encrypted resources differ from those that were last applied');

  const hint = `restore the encryption settings that the other nodes run with. Only ${suggest('bootstrap encryption rotate')} changes them`;
  return conflicts.map((message) => ({ field: 'spec.encryption', message, hint }));
}

/** Why an API server with these providers, of which the first one encrypts, cannot share a resource with the others. */
export function compareWithStored(
  resource: string,
  providers: readonly Provider[],
  stored: readonly Provider[],
): readonly string[] {
  const unreadable = stored.filter((provider) => !providers.includes(provider));
  if (unreadable.length)
    return [`the new machine could not read ${resource} that are stored with ${unreadable.join(', ')}`];

  const [writer = ''] = providers;
  if (!stored.length || stored.includes(writer)) return [];
  return [
    `the other nodes have stored no ${resource} with ${writer}, so they may be unable to read them. If they use it, update one of these objects`,
  ];
}
