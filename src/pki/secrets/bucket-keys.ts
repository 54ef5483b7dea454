import { type Cluster, s3Of } from '../../config/cluster.ts';
import { suggest } from '../../util/advice.ts';
import { SecretText } from '../../util/secret.ts';
import { type PkiStore, readRecipients } from '../store.ts';

/** The file in `pki/` with the key of spec.etcd.backup.s3: `ACCESS_KEY_ID:SECRET_ACCESS_KEY`. */
export const BUCKET_LOGIN = 's3.login';

/** Whether a text has the form `ID:SECRET`, without characters that would need quoting in a configuration file of curl. */
export const isBucketLogin = (text: string): boolean => /^[^\s:"\\]+:[^\s"\\]+$/.test(text);

/** What nodes need to upload snapshots. */
export interface BucketKeys {
  /** Undefined if it is missing or invalid: only `apply` needs it. */
  readonly login: SecretText | undefined;
  /** The age recipients of uploaded snapshots: those of the keys in `pki/`, and those in spec.etcd.backup.s3. */
  readonly recipients: readonly string[];
}

/** @returns undefined without spec.etcd.backup.s3 */
export function readBucketKeys(cluster: Cluster, store: PkiStore): BucketKeys | undefined {
  const s3 = s3Of(cluster);
  if (!s3) return undefined;

  const text = store.read(BUCKET_LOGIN)?.text.trim() ?? '';
  return {
    login: isBucketLogin(text) ? new SecretText(text) : undefined,
    recipients: [...new Set([...(readRecipients(store.directory) ?? []), ...s3.recipients])],
  };
}

/** What the nodes lack for their uploads, and how to add it. */
export function missingBucketKeys({ login, recipients }: BucketKeys): readonly string[] {
  const missing: string[] = [];
  if (!login) missing.push(`pki/${BUCKET_LOGIN} is missing or invalid: run ${suggest('bootstrap etcd login')}`);
  if (!recipients.length)
    missing.push(`no age recipient: set spec.etcd.backup.recipients, or run ${suggest('bootstrap pki encrypt')}`);
  return missing;
}
