import { dirname, resolve } from 'node:path/posix';
import { pathsInFlag } from '../../kubernetes/flags/file-flags.ts';
import { type Mount, mountsOf, onHost } from '../check/mounts.ts';
import type { DraftPod } from '../context.ts';
import { etcdOwner } from '../etcd/etcd-user.ts';
import { ETCD_PART, ETCD_PKI, PKI, PKI_PARTS } from '../layout.ts';
import { filesNamedIn, type ReadData } from '../manifests/named-files.ts';
import type { DraftFile } from '../node-files.ts';
import { isWithin } from '../view/common.ts';

/**
 * With spec.leastPrivilege, each component mounts its own directory instead of the one with all certificates and keys. Returns the
 * copies for these directories: the files that its flags refer to, directly or through other files. Empty without that setting.
 */
export function pkiParts(pods: readonly DraftPod[], files: readonly DraftFile[], read: ReadData): readonly DraftFile[] {
  return pods.flatMap((pod) => {
    const mounts = mountsOf(pod);
    const needed = pathsUsedBy(pod, mounts, read);
    return files
      .filter(({ path }) => needed.has(path))
      .map((file) => ({ ...file, path: onHost(mounts, file.path) }))
      .filter(({ path }) => isWithin(path, ETCD_PART) || isWithin(path, PKI_PARTS))
      .map((file) => (isWithin(file.path, ETCD_PART) ? { ...file, owner: etcdOwner(pods) } : file));
  });
}

/** The paths in the container that the flags of a pod refer to, directly or through other files. */
function pathsUsedBy(pod: DraftPod, mounts: readonly Mount[], read: ReadData): ReadonlySet<string> {
  const named = new Set(pod.flags.flatMap(({ name, value = '' }) => pathsInFlag(pod.component, name, value)));
  // not used by etcd itself, but by users who run etcdctl in that pod
  if (pod.component === 'etcd') named.add(`${ETCD_PKI}/ca.crt`);

  // the loop also processes files that are added while it runs
  for (const path of named) {
    const document = read(onHost(mounts, path));
    for (const other of filesNamedIn(document)) named.add(resolve(dirname(path), other));
  }
  return named;
}

/** With spec.leastPrivilege, each component has its own copies of PKI files. Returns the path of the original in `PKI`. */
export function originalOf(path: string): string {
  return isWithin(path, ETCD_PART) ? path.replace(ETCD_PART, ETCD_PKI) : path.replace(ANY_PART, PKI);
}

const ANY_PART = new RegExp(`^${PKI_PARTS}/[^/]+`);
