/** The findings of `status` about the file systems of a node. */

import type { NodeFiles } from '../../../node-files/node-files.ts';
import { textAt } from '../../../util/json.ts';
import { groupByKey, oneLine } from '../../../util/text.ts';
import type { DiskUser } from '../../causes/machines.ts';
import { type Finding, finding } from '../../causes/table.ts';
import { kubeletConfigIn } from '../../pods/desired.ts';
import { MIN_FREE_BYTES } from '../../preflight/hardware.ts';
import type { ReachedNode } from '../../state/node-state.ts';

const GIB = 1024 ** 3;

/** The percentage of free space below which the kubelet evicts pods by default. */
const EVICTION_PERCENT = 10;

/** The warning starts at 1.5 times the kubelet's eviction limit. For inodes, that limit is 5 %. */
const WARNING_FACTOR = 1.5;
const LOW_INODES_PART = 0.075;
const MIN_FREE_INODES = 100;

/** Any other directory that a node reports belongs to etcd, unless it is the kubelet's custom directory. */
const USER_BY_DIRECTORY: Readonly<Record<string, DiskUser>> = {
  '/var/lib/kubelet': 'the kubelet',
  '/var/lib/containerd': 'the container runtime',
  '/var/lib/crio': 'the container runtime',
  '/var/lib/bootstrap': 'bootstrap',
};

interface FileSystem {
  readonly path: string;
  readonly users: readonly DiskUser[];
  /** Undefined if unknown. */
  readonly bytes?: number;
  readonly freeBytes: number;
  /** 0 on file systems without a limit. */
  readonly inodes: number;
  readonly freeInodes: number;
  readonly isWritable: boolean;
}

function fileSystemsOf({ machine, contact }: ReachedNode): readonly FileSystem[] {
  const lines = machine.get('file-system') ?? [];
  const { freeBytes, writable } = contact.facts.disk;
  if (!lines.length)
    return [
      { path: '/var/lib/bootstrap', users: ['bootstrap'], freeBytes, inodes: 0, freeInodes: 0, isWritable: writable },
    ];

  const [kubeletDir] = machine.get('kubelet-dir')?.[0] ?? [];
  // Groups the directories by file system. Some file systems have the ID 0, so size and writability are compared too.
  const identityOf = ([_path, id, blockSize, blocks, _free, _inodes, _freeInodes, isWritable]: readonly string[]) =>
    [id, blockSize, blocks, isWritable].join();
  const byFileSystem = groupByKey(lines.map((fields) => [identityOf(fields), fields]));
  return [...byFileSystem.values()].map((all) => {
    const [path = '', , blockSize, blocks, freeBlocks, inodes, freeInodes, isWritable] = all[0] ?? [];
    const users = all.map(([each = '']) => (each === kubeletDir ? 'the kubelet' : (USER_BY_DIRECTORY[each] ?? 'etcd')));
    return {
      path: oneLine(path),
      users: users.length > 1 ? users.filter((user) => user !== 'bootstrap') : users,
      bytes: Number(blockSize) * Number(blocks),
      freeBytes: Number(blockSize) * Number(freeBlocks),
      inodes: Number(inodes) || 0,
      freeInodes: Number(freeInodes),
      isWritable: isWritable === 'yes',
    };
  });
}

/** File systems that are read-only, full or almost full. */
export function diskFindings(seen: ReachedNode, desired: NodeFiles | undefined): readonly Finding[] {
  const eviction = textAt(desired && kubeletConfigIn(desired), 'evictionHard', 'nodefs.available');
  // a limit that is not a percentage, such as `1Gi`, gives 0, which leaves only the general reserve
  const evictionPercent = eviction ? Number(/^([\d.]+)%$/.exec(eviction)?.[1] ?? 0) : EVICTION_PERCENT;

  return fileSystemsOf(seen).flatMap((fileSystem) => judgeFileSystem(fileSystem, evictionPercent));
}

/** @param evictionPercent the share of free space below which the kubelet evicts pods */
function judgeFileSystem(fileSystem: FileSystem, evictionPercent: number): readonly Finding[] {
  const { path, users, bytes, freeBytes, inodes, freeInodes, isWritable } = fileSystem;
  const space = { path, users, freeBytes };
  if (!isWritable) return [finding('error', 'disk-read-only', { path, users })];
  // etcd allocates its log in files of 64 MB, and a revision needs as much
  if (freeBytes < MIN_FREE_BYTES) return [finding('error', 'disk-full', space)];
  if (inodes && freeInodes < MIN_FREE_INODES) return [finding('error', 'disk-full', { ...space, freeInodes })];

  const kubeletReserve = users.includes('the kubelet') ? ((bytes ?? 0) * evictionPercent * WARNING_FACTOR) / 100 : 0;
  const generalReserve = bytes === undefined ? GIB : Math.min(GIB, bytes / 4);
  if (freeBytes < Math.max(kubeletReserve, generalReserve)) return [finding('warning', 'disk-low', space)];
  if (freeInodes < inodes * LOW_INODES_PART) return [finding('warning', 'disk-low', { ...space, freeInodes })];
  return [];
}
