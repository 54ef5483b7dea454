import type { NodeFiles } from '../node-files/node-files.ts';
import { etcdSetting, type Process } from '../render/manifests/process.ts';
import { runningWith } from './running.ts';

/** Reads the name and the peer URLs of a node's etcd member from its rendered manifest. */

export interface DesiredMember {
  readonly node: string;
  readonly name: string;
  readonly peerUrls: readonly string[];
  /** In the format of `--initial-cluster`: `cp4=https://10.0.0.14:2380`. */
  readonly entries: readonly string[];
}

/** The desired etcd member of a node; none with an external etcd. */
export function desiredMembers({
  name: node,
  fileSet,
}: {
  readonly name: string;
  readonly fileSet: NodeFiles;
}): readonly DesiredMember[] {
  const etcd = runningWith(fileSet).processes.get('etcd');
  if (!etcd) return [];

  const name = etcdSetting(etcd, 'name') ?? node;
  const peerUrls = peerUrlsOf(etcd);
  return [{ node, name, peerUrls, entries: peerUrls.map((url) => `${name}=${url}`) }];
}

export const peerUrlsOf = (etcd: Process): readonly string[] =>
  (etcdSetting(etcd, 'initial-advertise-peer-urls') ?? '').split(',').map((url) => url.trim());
