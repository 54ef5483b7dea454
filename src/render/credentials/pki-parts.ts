import { dirname, resolve } from 'node:path/posix';
import { pathsInFlag } from '../../kubernetes/flags/file-flags.ts';
import { mountsOf, onHost } from '../check/mounts.ts';
import type { PlannedPod } from '../context.ts';
import { etcdOwner } from '../etcd/etcd-user.ts';
import { ETCD_PART, ETCD_PKI, PKI_PARTS } from '../layout.ts';
import { filesNamedIn, type ReadData } from '../manifests/named-files.ts';
import type { DraftFile } from '../node-files.ts';
import { isWithin } from '../view/common.ts';

/**
 * With spec.leastPrivilege, each component gets a directory with copies of the files that its flags refer to, directly or through other
 * files. It is mounted instead of the directory with all certificates and keys. Otherwise empty.
 */
export function pkiParts(
  pods: readonly PlannedPod[],
  files: readonly DraftFile[],
  read: ReadData,
): readonly DraftFile[] {
  return pods.flatMap((pod) => {
    const mounts = mountsOf(pod);
    const named = new Set(pod.flags.flatMap(({ name, value = '' }) => pathsInFlag(pod.component, name, value)));
    // not used by etcd itself, but by users who run etcdctl in that pod
    if (pod.component === 'etcd') named.add(`${ETCD_PKI}/ca.crt`);

    // the loop also processes files that are added while it runs
    for (const path of named)
      for (const other of filesNamedIn(read(onHost(mounts, path)))) named.add(resolve(dirname(path), other));

    return files
      .filter(({ path }) => named.has(path))
      .map((file) => ({ ...file, path: onHost(mounts, file.path) }))
      .flatMap((file) => {
        if (isWithin(file.path, ETCD_PART)) return [{ ...file, owner: etcdOwner(pods) }];
        return isWithin(file.path, PKI_PARTS) ? [file] : [];
      });
  });
}
