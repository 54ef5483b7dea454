import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'vitest';
import { apiClient } from '../../world/api-client.ts';
import { type Json, listAt, textAt } from '../../world/json.ts';
import type { World } from '../../world/world.ts';

/** An object and credentials that are created before a change, and must be unaffected by it. */
export interface Canaries {
  /** What is not as it was; empty where all is. */
  lost(): Promise<readonly string[]>;
}

const CONFIG_MAPS = '/api/v1/namespaces/default/configmaps';
const ACCOUNTS = '/api/v1/namespaces/default/serviceaccounts';

/**
 * Leaves an object, and takes a client certificate, a token and another token whose service account is deleted then: the
 * data, the trust, and what was given up of it. The quorum is that of etcd, as each member tells it.
 */
export async function createCanaries(world: World): Promise<Canaries> {
  const identity = world.identity('admin.conf');
  const api = world.api(undefined, identity);
  const made = async (path: string, body: Json) => {
    const answer = await api.request(path, { method: 'POST', body });
    expect(answer.status, answer.text).toBe(201);
    return answer.body;
  };
  const data = { written: new Date().toISOString() };
  await made(CONFIG_MAPS, { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'keepsake' }, data });
  const tokenOf = async (name: string): Promise<string> => {
    await made(ACCOUNTS, { apiVersion: 'v1', kind: 'ServiceAccount', metadata: { name } });
    return textAt(await made(`${ACCOUNTS}/${name}/token`, { spec: { expirationSeconds: 86_400 } }), 'status', 'token');
  };
  const [token, givenUp] = [await tokenOf('kept'), await tokenOf('given-up')];
  await api.request(`${ACCOUNTS}/given-up`, { method: 'DELETE' });
  const etcd = await etcdNow(world);

  const trial = async (node: string): Promise<readonly string[]> => {
    const through = world.api(node, identity);
    const { ca } = identity;
    const withToken = async (text: string) =>
      (
        await world
          .api(node, { ca, cert: '', key: '' })
          .request('/api/v1/namespaces', { headers: { authorization: `Bearer ${text}` } })
      ).status;
    const object = await through.request(`${CONFIG_MAPS}/keepsake`);
    return [
      ...(textAt(object.body, 'data', 'written') === data.written ? [] : [`${node}: the object (${object.status})`]),
      ...((await withToken(token)) === 401 ? [`${node}: the token`] : []),
      ...((await withToken(givenUp)) === 401 ? [] : [`${node}: that a token was given up`]),
    ];
  };
  return {
    lost: async () => {
      const now = await etcdNow(world);
      const trials = await Promise.all(world.names.map(trial));
      return [...trials.flat(), ...(now === etcd ? [] : [`etcd: ${now}, not ${etcd}`])];
    },
  };
}

/** What the members say of the cluster: its ID, and who is in it; they must agree, and have a leader. */
async function etcdNow(world: World): Promise<string> {
  const results = await Promise.all(
    world.names.map(async (node) => {
      const pair = (end: string) => readPki(world, `nodes/${node}/etcd/healthcheck-client.${end}`);
      const member = apiClient('127.0.0.1', world.ports(node).etcdClient, {
        ca: readPki(world, 'etcd/ca.crt'),
        cert: pair('crt'),
        key: pair('key'),
      });
      const ask = async (path: string) => (await member.request(path, { method: 'POST', body: {} })).body;
      const [status, list] = [await ask('/v3/maintenance/status'), await ask('/v3/cluster/member/list')];
      const ids = listAt(list, 'members')
        .map((each) => textAt(each, 'ID'))
        .sort();
      return `cluster ${textAt(status, 'header', 'cluster_id')} of ${ids.join(' ')}${textAt(status, 'leader') ? '' : ' without a leader'}`;
    }),
  );
  return [...new Set(results)].join('; ');
}

const readPki = (world: World, path: string): string => readFileSync(join(world.dir, 'pki', path), 'utf8');
