import { readFileSync } from 'node:fs';
import { request } from 'node:https';
import { checkServerIdentity } from 'node:tls';
import { at, type Json, textAt } from '../json.ts';
import { NO_AUTHORITIES } from '../secure-context.ts';
import { changes } from '../watched.ts';
import type { EtcdClient } from './etcd-client.ts';
import { type Flags, flag, minor } from './flags.ts';
import { type Answer, failure } from './objects.ts';

const TIMEOUT_MS = 5000;
const unchecked = { ...NO_AUTHORITIES, rejectUnauthorized: false };

/**
 * `/api/v1/nodes/NAME/proxy/…`: forwards to the kubelet of the node over a separate connection with the current
 * --kubelet-client-certificate. With --kubelet-certificate-authority, the kubelet's certificate is verified and must be valid for the
 * address of the Node; that file is reloaded from Kubernetes 1.36 on (test/world/README.md, "Certificates"). All nodes have the address 127.0.0.1.
 */
export function kubeletProxy(flags: Flags, etcd: EtcdClient) {
  const authority = flag(flags, 'kubelet-certificate-authority');
  const read = () => (authority ? readFileSync(authority) : undefined);
  const isNew = changes(authority ? [authority] : []);
  let ca = read();

  return async (name: string, path: string): Promise<Answer | { status: number; text: string }> => {
    const entry = await etcd.get(`/registry/minions/-/${name}`);
    if (!entry) return failure(404, 'NotFound', `nodes "${name}" not found`);
    const { status } = JSON.parse(entry.value) as { status: Json };
    const port = at(status, 'daemonEndpoints', 'kubeletEndpoint', 'Port');
    const address = textAt(status, 'addresses', 0, 'address');
    if (minor() >= 36 && isNew()) ca = read();
    return new Promise((resolve) => {
      const fail = (error: unknown) =>
        resolve(failure(503, 'ServiceUnavailable', `error trying to reach service: ${String(error)}`));
      try {
        const sent = request(
          {
            host: '127.0.0.1',
            port: Number(port ?? 10250),
            path,
            agent: false,
            cert: readFileSync(flag(flags, 'kubelet-client-certificate')),
            key: readFileSync(flag(flags, 'kubelet-client-key')),
            ...(ca ? { ca, checkServerIdentity: (_, shown) => checkServerIdentity(address, shown) } : unchecked),
            timeout: TIMEOUT_MS,
          },
          (answer) => {
            let text = '';
            answer.on('data', (chunk: Buffer) => {
              text += chunk.toString('utf8');
            });
            answer.on('end', () => resolve({ status: answer.statusCode ?? 500, text }));
            answer.on('error', fail);
          },
        );
        sent.on('timeout', () => sent.destroy(new Error('timeout')));
        sent.on('error', fail);
        sent.end();
      } catch (error) {
        fail(error);
      }
    });
  };
}
