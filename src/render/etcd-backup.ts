import type { Cluster, ClusterNode } from '../config/cluster.ts';
import { BACKUP_SERVICE, BACKUP_TIMER, NODE_STATE } from './layout.ts';
import { emitUnit } from './systemd-unit.ts';
import { systemdWord } from './systemd-word.ts';
import { etcdClientURL } from './view/common.ts';

/** The systemd units that take etcd snapshots on a control-plane node, with their paths; empty if disabled. */
export function backupUnits({ etcd }: Cluster, node: ClusterNode): readonly (readonly [path: string, text: string])[] {
  if (node.role !== 'control-plane' || etcd.kind !== 'local' || !etcd.backup) return [];
  const { schedule, keep, directory, command } = etcd.backup;
  // a snapshot needs only one address
  const [url = ''] = etcdClientURL(node, node).split(',');
  const own = '# Made by bootstrap; the next apply overwrites what is changed here.';
  const service = emitUnit({
    before: [
      own,
      '[Unit]',
      'Description=Takes a snapshot of etcd',
      // systemd expands variables only in commands
      `RequiresMountsFor=${NODE_STATE} ${systemdWord(directory).replaceAll('$$', '$')}`,
      '[Service]',
      'Type=oneshot',
    ],
    command: ['/bin/sh', `${NODE_STATE}/node.sh`, 'backup', url, node.name, directory, String(keep), ...command],
    after: [],
  });
  const timer = [
    own,
    '[Unit]',
    'Description=When a snapshot of etcd is taken',
    '[Timer]',
    `OnCalendar=${schedule}`,
    '# so that not all members are read at once',
    'RandomizedDelaySec=15min',
    'Persistent=true',
  ];
  return [
    [BACKUP_SERVICE, service],
    [BACKUP_TIMER, `${timer.join('\n')}\n`],
  ];
}
