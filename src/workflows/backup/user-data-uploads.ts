/**
 * Access to the bucket of `spec.userData.s3`. `user-data` uploads encrypted files there, which new machines download by
 * a signed URL, and which `apply` deletes later.
 */

import { buffer } from 'node:stream/consumers';
import {
  type Bucket,
  deleteS3Object,
  listObjects,
  putS3Object,
  readS3Object,
  signUrl,
} from '../../clients/s3-client.ts';
import type { UploadBucket } from '../../config/sections/user-data.ts';
import type { RenderedCluster } from '../../directory/cluster-directory.ts';
import { nodeOfSealed } from '../../output/user-data/seal.ts';
import { BootstrapError } from '../../util/errors.ts';
import { DAY_MS } from '../../util/time-units.ts';
import { bucketFor, clusterIdOf } from './bucket.ts';

export const URL_LIFETIME_MS = DAY_MS;

type Identified = Pick<RenderedCluster['rendered'], 'trust'>;

/** Begins the keys of a cluster's uploads. Clusters with the same name may share a bucket. */
export const uploadPrefix = ({ prefix }: UploadBucket, rendered: Identified): string =>
  `${prefix}/user-data/${clusterIdOf(rendered)}/`;

/** @throws BucketDenied without the AWS_* variables of an access key */
export function openUploads(s3: UploadBucket, rendered: Identified, signal: AbortSignal) {
  const bucket = bucketFor(s3.bucket, s3, undefined, signal);
  const prefix = uploadPrefix(s3, rendered);
  const now = new Date();
  return {
    expires: new Date(now.getTime() + URL_LIFETIME_MS),
    /** The URLs of a temporary access key expire with it. */
    mayExpireEarlier: bucket.sessionToken !== undefined,
    sign: (url: string) => signUrl(bucket, url, now, URL_LIFETIME_MS / 1000),
    upload: (name: string, content: Buffer) => uploadAndVerify(bucket, prefix + name, content),
    async list() {
      const objects = await listObjects(bucket, prefix);
      return objects.flatMap(({ key, modified }) => {
        const node = nodeOfSealed(key.slice(prefix.length));
        return node === undefined ? [] : { node, key, modified };
      });
    },
    delete: (key: string) => deleteS3Object(bucket, key),
  };
}

/** A signed URL has the permissions of its access key, so that key must be able to read the file too. */
async function uploadAndVerify(bucket: Bucket, key: string, content: Buffer): Promise<void> {
  await putS3Object(bucket, key, content);
  if (!content.equals(await readS3Object(bucket, key, buffer)))
    throw new BootstrapError('failed', `${bucket.url}/${key}: the bucket returns other content than was uploaded`);
}
