/**
 * Rows of the table of causes (`table.ts`) about scheduled snapshots, and their uploads to a bucket. Each row turns the evidence of a
 * check into a message and a hint; `cause.ts` explains the fields.
 */

import { onNode, suggest } from '../../util/advice.ts';
import { cause } from './cause.ts';

interface Failure {
  readonly why: string;
}

const UPLOAD_HINT = `${suggest('bootstrap apply')} uploads it`;

/** Causes in scheduled snapshots and their uploads. Times are in ISO 8601. */
export const BACKUP_CAUSES = {
  'snapshot-failed': cause<Failure>({
    code: 'backup',
    message: ({ why }) => `its last etcd snapshot failed: ${why}`,
    hint: (_, { node }) =>
      `\`systemctl start bootstrap-backup\` ${onNode(node)} takes a new one; \`journalctl -u bootstrap-backup\` there shows details`,
    follows: ['etcd', 'quorum'],
  }),
  'snapshot-late': cause<{ readonly at: string | undefined }>({
    code: 'backup',
    message: ({ at }) =>
      `${at === undefined ? 'it has no etcd snapshot yet' : `its newest etcd snapshot is from ${at}`}, and two were due since then`,
    hint: (_, { node }) =>
      `\`systemctl status bootstrap-backup.timer bootstrap-backup\` ${onNode(node)} shows why; \`systemctl restart bootstrap-backup.timer\` there starts the timer again`,
  }),
  'snapshot-unrestorable': cause<Failure>({
    code: 'backup-restore',
    message: ({ why }) => `a snapshot could not be restored there while etcd is down: ${why}`,
    hint: (_, { node }) => `\`systemctl start bootstrap-backup\` ${onNode(node)} tests it again`,
  }),
  'upload-failed': cause<Failure & { readonly at: string | undefined }>({
    code: 'backup-upload',
    message: ({ at, why }) => {
      const newest =
        at === undefined ? 'the bucket has no snapshot of it' : `its newest snapshot in the bucket is from ${at}`;
      return `its last upload failed, and ${newest}: ${why}`;
    },
    hint: (_, { node }) =>
      `it is repeated every five minutes, or now by \`systemctl restart bootstrap-upload\` ${onNode(node)}`,
  }),
  'directory-pending': cause<Failure & { readonly at: string }>({
    code: 'backup-directory',
    message: ({ at, why }) => `the cluster directory of ${at} is not in the bucket: ${why}`,
    hint: () =>
      `the nodes repeat the upload every five minutes, and upload no snapshots before it; ${suggest('bootstrap apply')} repeats it now`,
    action: 'plan',
  }),
  'directory-missing': cause({
    code: 'backup-directory',
    message: () => 'no upload of the cluster directory is recorded, and snapshots are useless without it',
    hint: () => UPLOAD_HINT,
    action: 'plan',
  }),
  'directory-outdated': cause<{ readonly at: string }>({
    code: 'backup-directory',
    message: ({ at }) =>
      `the cluster directory in the bucket (${at}) has other CAs, keys or control-plane nodes than this one`,
    hint: () => UPLOAD_HINT,
    action: 'plan',
  }),
  'directory-incomplete': cause<{ readonly files: string }>({
    code: 'backup-directory',
    message: ({ files }) => `the cluster directory in the bucket lacks ${files}`,
    hint: () => `copy these files into the cluster directory, then run ${suggest('bootstrap apply')}`,
  }),
};
