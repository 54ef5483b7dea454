/**
 * A container runtime without containers or images: enough of the CRI (k8s.io/cri-api, runtime/v1/api.proto) for a kubelet to get past
 * its connection to the runtime, to the checks of its configuration that follow.
 */
import { once } from 'node:events';
import { createServer } from 'node:http2';

/** A protobuf field with a string or with the fields of a message, of less than 128 bytes. */
function field(number, ...parts) {
  const content = Buffer.concat(parts.map((part) => Buffer.from(part)));
  return Buffer.concat([Buffer.from([(number << 3) | 2, content.length]), content]);
}
/** A field with the number 1, which is also `true`. */
const one = (number) => Buffer.from([number << 3, 1]);
const condition = (type) => field(1, field(1, type), one(2));
/** FilesystemUsage: timestamp, fs_id.mountpoint, used_bytes and inodes_used. The kubelet panics without used_bytes. */
const filesystem = Buffer.concat([one(1), field(2, field(1, '/')), field(3, one(1)), field(4, one(1))]);

/** All other methods get an empty message: no pods, no images, and no cgroup driver that would override the configured one. */
const RESPONSES = {
  Version: [field(1, '0.1.0'), field(2, 'fakecri'), field(3, '1.0.0'), field(4, 'v1')],
  Status: [field(1, condition('RuntimeReady'), condition('NetworkReady'))],
  ImageFsInfo: [field(1, filesystem), field(2, filesystem)],
};

/** Serves gRPC on a Unix socket until the process exits. */
export async function serveCri(socket) {
  const server = createServer().on('stream', (stream, headers) => {
    // kubelets are killed in the middle of calls
    stream.on('error', () => {});
    const message = Buffer.concat(RESPONSES[headers[':path'].split('/').at(-1)] ?? []);
    // a byte for "not compressed", then the length
    const prefix = Buffer.alloc(5);
    prefix.writeUInt32BE(message.length, 1);
    stream.resume().on('end', () => {
      if (stream.destroyed) return;
      stream.respond({ ':status': 200, 'content-type': 'application/grpc' }, { waitForTrailers: true });
      stream.on('wantTrailers', () => stream.sendTrailers({ 'grpc-status': '0' }));
      stream.end(Buffer.concat([prefix, message]));
    });
  });
  await once(server.listen(socket).unref(), 'listening');
}
