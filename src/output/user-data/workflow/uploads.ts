import type { RenderedCluster } from '../../../directory/cluster-directory.ts';
import type { UserData, UserDataSettings } from '../user-data.ts';
import type { UserDataRequest } from './request.ts';

/** With `--secrets fetch` and a bucket, `bootstrap` itself uploads the encrypted files that machines download (see seal.ts). */

/** When the signed URLs in the user-data stop working. */
export interface UploadExpiry {
  readonly expires: Date;
  readonly mayExpireEarlier: boolean;
}

interface PreparedUploads {
  /** With the URLs of the bucket, if there is one. */
  readonly settings: UserDataSettings;
  /** Missing without a bucket, in a dry run, and for text that is only read. */
  readonly upload?: (documents: readonly UserData[]) => Promise<UploadExpiry>;
}

/** @throws BootstrapError `usage` if files must be uploaded, but no access key is set */
export async function prepareUploads(source: RenderedCluster, request: UserDataRequest): Promise<PreparedUploads> {
  const { settings, dryRun } = request;
  const { secrets } = settings;
  if (secrets.kind !== 'fetch' || !secrets.bucket) return { settings };

  const { openUploads, uploadPrefix } = await import('../../../workflows/backup/user-data-uploads.ts');
  const withPrefix = { ...secrets, url: secrets.url + uploadPrefix(secrets.bucket, source.rendered) };
  if (dryRun || settings.layout === 'readable') return { settings: { ...settings, secrets: withPrefix } };

  // the signal is never aborted: an interrupt ends the process, and an incomplete upload creates no object
  const bucket = openUploads(secrets.bucket, source.rendered, new AbortController().signal);
  return {
    settings: { ...settings, secrets: { ...withPrefix, sign: bucket.sign } },
    async upload(documents) {
      for (const { upload } of documents) if (upload) await bucket.upload(upload.name, upload.sealed.content);
      return { expires: bucket.expires, mayExpireEarlier: bucket.mayExpireEarlier };
    },
  };
}
