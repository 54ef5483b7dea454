/** The preflight checks of a machine's resources and clock, and of identifiers that must differ between machines. */

import type { MachineReport } from '../../machines/preflight.ts';
import { groupByKey } from '../../util/text.ts';
import type { PreflightProblem } from './checks.ts';
import type { CheckContext } from './context.ts';

/** One MiB and one GiB in KiB, the unit in which machines report sizes. */
const MIB = 1024;
const GIB = 1024 ** 2;
/** The limits of kubeadm. */
const MIN_MEMORY_KIB = 1700 * MIB;
const MIN_PROCESSORS = 2;
/** For images and logs of a control plane; the kubelet evicts pods below 10 % free space. */
const MIN_DISK_KIB = 5 * GIB;
/** etcd's recommendation for the 99th percentile, in microseconds (etcd.io/docs, "What does the etcd warning…"). */
const FSYNC_MICROSECONDS = 10_000;
/** etcd warns above this limit: "the clock difference against peer … is too high" (rafthttp, probing_status.go). */
export const CLOCK_WARNING_MS = 1000;
/** Certificates are valid from five minutes before they are issued (src/pki/x509/x509.ts), minus some time for the transfer. */
export const CLOCK_LIMIT_MS = 4 * 60_000;
/** Disk space in bytes for revisions, and for etcd in its first minutes. */
export const MIN_FREE_BYTES = 64 << 20;

export function checkHardware(context: CheckContext): void {
  checkClock(context);
  checkDiskSpace(context);
  if (context.node.role === 'control-plane') checkControlPlaneResources(context);
}

/** False if the machine has not reported the value. */
const isBelow = (reported: string, limit: number): boolean => reported !== '' && Number(reported) < limit;

function checkClock({ skew, uncertainty, say }: CheckContext): void {
  // `skew` is the measured difference of the clocks. Up to `uncertainty` of it may only be the delay of the connection.
  const certainSkewMs = Math.abs(skew) - uncertainty;
  if (certainSkewMs > CLOCK_WARNING_MS)
    say(
      certainSkewMs > CLOCK_LIMIT_MS ? 'error' : 'warning',
      `its clock is ${Math.round(Math.abs(skew) / 1000)} s ${skew < 0 ? 'behind' : 'ahead of'} this machine's, but certificates and etcd need correct clocks`,
      '`timedatectl set-ntp true`',
    );
}

function checkDiskSpace({ value, say, error }: CheckContext): void {
  const freeKib = value('free');
  const isReadOnly = value('free', 1) === 'no';

  if (isReadOnly) error('/var/lib is not writable', '`findmnt -T /var/lib` shows whether its file system is read-only');
  else if (isBelow(freeKib, MIN_DISK_KIB))
    say(
      isBelow(freeKib, MIN_FREE_BYTES / 1024) ? 'error' : 'warning',
      `only ${Math.round(Number(freeKib) / MIB)} MiB are free in /var/lib`,
      'it is needed for images, logs and etcd data',
    );
}

function checkControlPlaneResources({ cluster, value, warn }: CheckContext): void {
  if (isBelow(value('memory'), MIN_MEMORY_KIB))
    warn('it has less than 1700 MB of memory', 'a control plane needs more');
  if (isBelow(value('processors'), MIN_PROCESSORS)) warn('it has one processor', 'a control plane needs two');

  const fsyncMicroseconds = Number(value('sync'));
  if (cluster.etcd.kind === 'local' && fsyncMicroseconds > FSYNC_MICROSECONDS)
    warn(
      `its disk takes ${Math.round(fsyncMicroseconds / 1000)} ms for a write that etcd waits for`,
      'etcd needs less than 10 ms: give it its own disk, an SSD',
    );
}

/** Values that must be unique to each machine; cloned machines share them. */
const UNIQUE = {
  'machine-id': {
    noun: 'machine id',
    hint: 'create a new one there with `rm /etc/machine-id; systemd-machine-id-setup`',
  },
  mac: {
    noun: 'MAC address',
    hint: 'give each machine its own: in the same network, packets would arrive at the wrong one',
  },
};

export function findDuplicates(
  reports: readonly MachineReport[],
  keyword: keyof typeof UNIQUE,
): readonly PreflightProblem[] {
  const { noun, hint } = UNIQUE[keyword];
  const found = reports.flatMap(({ node, lines }) => {
    const values = new Set((lines.get(keyword) ?? []).flatMap(([value]) => value || []));
    return [...values].map((value) => [value, node] as const);
  });

  return [...groupByKey(found)].flatMap(([value, [first = '', ...others]]) => {
    const message = `it has the same ${noun} as ${first}, ${value}`;
    return others.map((node) => ({ node, hint, fix: undefined, severity: 'warning', message }));
  });
}
