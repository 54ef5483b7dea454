import { bucketUrl, type Cluster, type ClusterNode, s3Of } from '../../config/cluster.ts';
import type { Pki } from '../../pki/pki.ts';
import { BACKUP_SERVICE, BACKUP_TIMER, BUCKET_DIR, BUCKET_LOGIN_FILE, NODE_STATE } from '../layout.ts';
import { emitUnit } from '../machine/systemd-unit.ts';
import { systemdWord } from '../machine/systemd-word.ts';
import { etcdClientURL } from '../view/common.ts';

/** The systemd units that take etcd snapshots on a control-plane node, with their paths; empty if disabled. */
export function backupUnits({ etcd }: Cluster, node: ClusterNode): readonly (readonly [path: string, text: string])[] {
  if (node.role !== 'control-plane' || etcd.kind !== 'local' || !etcd.backup) return [];

  const { schedule, keep, directory, command } = etcd.backup;
  // a snapshot needs only one address
  const [url = ''] = etcdClientURL(node, node).split(',');
  const header = '# Made by bootstrap; the next apply overwrites what is changed here.';

  const service = emitUnit({
    before: [
      header,
      '[Unit]',
      'Description=Takes a snapshot of etcd, and tests it',
      // `systemdWord` doubles `$`, which is undone here: systemd expands variables only in commands
      `RequiresMountsFor=${NODE_STATE} ${systemdWord(directory).replaceAll('$$', '$')}`,
      '[Service]',
      'Type=oneshot',
    ],
    command: ['/bin/sh', `${NODE_STATE}/node.sh`, 'backup', url, node.name, directory, String(keep), ...command],
    after: [],
  });

  const timer = [
    header,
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

/** The files with which a control-plane node uploads its snapshots (templates/node/parts/upload.sh), with their paths. */
export function bucketFiles(cluster: Cluster, node: ClusterNode): readonly (readonly [string, (pki: Pki) => string])[] {
  const s3 = s3Of(cluster);
  const proxy = cluster.httpProxy;
  if (!s3 || node.role !== 'control-plane') return [];

  const { ca } = s3;
  const curl = {
    'aws-sigv4': `aws:amz:${s3.region}:s3`,
    ...(proxy && { proxy: proxy.url, noproxy: proxy.noProxy.join() }),
  };
  const curlrc = Object.entries(curl).map(([option, value]) => `${option} = "${value}"\n`);

  return [
    [`${BUCKET_DIR}/url`, () => `${bucketUrl(s3)}/${s3.prefix}\n`],
    [`${BUCKET_DIR}/curlrc`, () => curlrc.join('')],
    [BUCKET_LOGIN_FILE, ({ bucket }) => `user = "${bucket?.login?.reveal() ?? ''}"\n`],
    [`${BUCKET_DIR}/recipients.txt`, ({ bucket }) => `${bucket?.recipients.join('\n') ?? ''}\n`],
    ...(ca ? [[`${BUCKET_DIR}/ca.crt`, () => ca] as const] : []),
  ];
}
