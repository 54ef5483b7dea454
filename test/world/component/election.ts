import { randomUUID } from 'node:crypto';
import type { ApiClient } from '../api-client.ts';
import { type JsonMap, microTime, textAt } from '../json.ts';

/** Milliseconds; the real values are 2 s and 15 s. */
const EVERY_MS = 1500;
const DURATION_MS = 3000;
const PATH = '/apis/coordination.k8s.io/v1/namespaces/kube-system/leases';

/**
 * Tries to acquire the Lease of a program, and does the leader's work while holding it. Unlike in client-go's leaderelection, its
 * duration counts from its renewTime, and a leader that cannot renew it becomes a follower instead of exiting.
 * @param work called repeatedly while leading
 */
export function lead(api: ApiClient, name: string, work: () => Promise<void> = async () => undefined): void {
  const me = `${process.env['HOSTNAME'] ?? ''}_${randomUUID()}`;
  /** The lease as last written by this process. */
  let own: JsonMap | undefined;

  const write = async (method: 'POST' | 'PUT', live: JsonMap | undefined): Promise<boolean> => {
    const holder = textAt(live, 'spec', 'holderIdentity');
    const before = Number((live?.['spec'] as JsonMap | undefined)?.['leaseTransitions'] ?? 0);
    const now = microTime();
    const body: JsonMap = {
      apiVersion: 'coordination.k8s.io/v1',
      kind: 'Lease',
      metadata: { name, namespace: 'kube-system', resourceVersion: textAt(live, 'metadata', 'resourceVersion') },
      spec: {
        holderIdentity: me,
        leaseDurationSeconds: DURATION_MS / 1000,
        acquireTime: holder === me ? textAt(live, 'spec', 'acquireTime') : now,
        renewTime: now,
        leaseTransitions: live && holder !== me ? before + 1 : before,
      },
    };
    const answer = await api.request(method === 'POST' ? PATH : `${PATH}/${name}`, { method, body });
    own = answer.status < 300 ? (answer.body as JsonMap) : undefined;
    return own !== undefined;
  };

  async function isLeader(): Promise<boolean> {
    if (own && (await write('PUT', own))) return true;
    const { status, body } = await api.request(`${PATH}/${name}?resourceVersion=0`);
    if (status === 404) return write('POST', undefined);
    if (status !== 200) return false;
    const live = body as JsonMap;
    const isExpired = Date.now() - Date.parse(textAt(live, 'spec', 'renewTime')) > DURATION_MS;
    const isMine = textAt(live, 'spec', 'holderIdentity') === me;
    return isMine || isExpired ? write('PUT', live) : false;
  }

  const again = (): void => {
    void isLeader()
      .then((leads) => (leads ? work() : undefined))
      .catch((error: unknown) =>
        console.error(`E leaderelection.go:448] error retrieving resource lock: ${String(error)}`),
      )
      .then(() => setTimeout(again, EVERY_MS));
  };
  again();
}
