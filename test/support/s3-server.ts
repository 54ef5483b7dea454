import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { makeRegistryCertificates } from './registry.ts';

export const BUCKET = 'backups';
/** The key of the nodes can only write. */
export const WRITER = { id: 'writer', secret: 'w/r+iter=secret' } as const;
const ADMIN = { id: 'admin', secret: 'admin-secret' } as const;

/** The command of SeaweedFS with its S3 gateway at `https://ADDRESS:PORT`, whose CA is `ca.crt` in the directory. @param ports 8 free ones */
export function s3Command(dir: string, address: string, ports: readonly number[]): readonly string[] {
  mkdirSync(join(dir, 'data'), { recursive: true });
  makeRegistryCertificates(dir, `IP:${address}`);
  const identity = ({ id, secret }: { id: string; secret: string }, actions: readonly string[]) => ({
    name: id,
    credentials: [{ accessKey: id, secretKey: secret }],
    actions,
  });
  const identities = [identity(ADMIN, ['Admin', 'Read', 'Write', 'List']), identity(WRITER, [`Write:${BUCKET}`])];
  writeFileSync(join(dir, 's3.json'), JSON.stringify({ identities }));
  const flags = {
    ...Object.fromEntries(
      ['s3', 'master', 'volume', 'filer'].flatMap((part, i) => [
        [`${part}.port`, ports[2 * i]],
        [`${part}.port.grpc`, ports[2 * i + 1]],
      ]),
    ),
    ...{ dir: join(dir, 'data'), ip: '127.0.0.1', s3: true, 's3.ip.bind': address, 's3.port.iceberg': 0 },
    ...{
      's3.config': join(dir, 's3.json'),
      's3.cert.file': join(dir, 'tls.crt'),
      's3.key.file': join(dir, 'tls.key'),
    },
    ...{ 'master.telemetry': false, 'master.raftHashicorp': true, 'volume.max': 30, 'volume.minFreeSpace': 0 },
  };
  return ['weed', 'server', ...Object.entries(flags).map(([name, value]) => `-${name}=${value}`)];
}

/** The command of curl for requests of an admin. */
export const s3Curl = (dir: string): readonly string[] => [
  ...['curl', '-fsS', '--cacert', join(dir, 'ca.crt'), '--aws-sigv4', 'aws:amz:us-east-1:s3'],
  ...['-u', `${ADMIN.id}:${ADMIN.secret}`, '-H', 'x-amz-content-sha256: UNSIGNED-PAYLOAD'],
];

/** The environment of an admin without a cluster directory. */
export const s3Environment = (dir: string, endpoint: string) => ({
  AWS_ACCESS_KEY_ID: ADMIN.id,
  AWS_SECRET_ACCESS_KEY: ADMIN.secret,
  AWS_ENDPOINT_URL: endpoint,
  AWS_CA_BUNDLE: join(dir, 'ca.crt'),
});
