import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type AddressInfo, connect, createServer } from 'node:net';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, onTestFinished, test } from 'vitest';
import { poolWorld } from '../support/pool-world.ts';
import { needTool } from '../support/tools.ts';
import { eventually } from '../world/world.ts';

// @module-tag slow: 280 s

const LEASES = '/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases';
const TOKENS = '/api/v1/namespaces/kube-system/secrets?fieldSelector=type%3Dbootstrap.kubernetes.io/token';

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('the machines of a pool', { timeout: 300_000 }, () => {
  const world = poolWorld();
  const { api, machines, replace } = world;

  async function begin(...workers: readonly string[]) {
    await world.begin(workers);
    await world.changeSettings();
  }

  async function status(kubeconfig = 'admin.conf') {
    const { problems, notes } = JSON.parse(
      (await world.start(['status', '--kubeconfig', kubeconfig, '-o', 'json', '-q']).ended).stdout,
    );
    const ofPools = problems.filter(({ cause }: { cause: string }) =>
      ['replacement-stopped', 'node-shared'].includes(cause),
    );
    return { problems: ofPools, notes: notes.map(({ text }: { text: string }) => text).join() };
  }

  test('return to service with their labels and pod range if the program fails', async () => {
    await begin('w1');
    await world.label('w1', { team: 'shop' });
    await api.send('PATCH', '/api/v1/nodes/w1', { spec: { podCIDR: '10.244.7.0/24' } });
    await world.deploy('Deployment', 'shop', { nodeSelector: { team: 'shop' } });
    await world.awaitReady('shop', 1);

    world.onCall = async () => 3;
    expect(await replace(1)).toMatch(/its Node was created again.*exited with status 3/);
    await world.awaitReady('shop', 1);
    expect((await api.get('/api/v1/nodes/w1')).spec.podCIDR).toBe('10.244.7.0/24');
    await expect
      .poll(async () => (await api.get(`${LEASES}/w1`)).metadata.ownerReferences)
      .toMatchObject([{ kind: 'Node' }]);
    expect((await status()).problems).toEqual([]);
  });

  test.for([false, true])(
    'do not count if the program does nothing, although an autoscaler adds others (%s)',
    async (needsNode) => {
      await begin('w1', 'w2');
      machines.renewsOnlyWithNode = needsNode;
      world.onCall = (name) => machines.boot(`scaled-for-${name}`, world.template);

      expect(await replace(1, 'w1', '--timeout', '2s')).toContain('w1 was not replaced: the machine still runs');
      expect(await world.nodes()).toEqual(['scaled-for-w1', 'w1', 'w2']);

      world.onCall = world.replaceMachine;
      expect(await replace(0, 'w1', '--skip-work-checks')).toContain('1 worker of pool1 replaced');
      expect([await world.nodes(), await api.get(`${LEASES}/w1`)]).toEqual([
        ['new-w1', 'scaled-for-w1', 'w2'],
        undefined,
      ]);
    },
  );

  test.for(['is still Ready', 'is not ready'])(
    'that the cloud deletes too late are replaced by the worker from the first run, if their Node %s',
    async (state) => {
      await begin('w1');
      world.onCall = (name) => machines.boot(`new-${name}`, world.template);
      await replace(1, '--timeout', '1s');
      world.stopMachine('w1');
      const silent = { status: { conditions: [{ type: 'Ready', status: 'Unknown' }] } };
      await delay(1000);
      if (state === 'is not ready') await api.send('PATCH', '/api/v1/nodes/w1/status', silent);

      world.onCall = async () => 0;
      expect(await replace(0, '--timeout', '2s', '--skip-work-checks')).toContain('w1 is replaced by new-w1');
      expect(await world.nodes()).toEqual(['new-w1']);
    },
  );

  test('that are missing are a problem in `status`, but not while the command runs', async () => {
    await begin('w1');
    let whileRunning: unknown;
    world.onCall = async (name) => {
      world.stopMachine(name);
      whileRunning = (await status()).problems;
      return 3;
    };
    await replace(1);
    expect([whileRunning, await world.nodes()]).toEqual([[], []]);
    const { problems } = await status();
    expect(problems).toMatchObject([
      { severity: 'error', what: expect.stringContaining('the replacement of w1 is not verified') },
    ]);

    // a machine with the same name creates its own Node
    world.onCall = (name) => world.replaceMachine(name, name);
    const advice = /`bootstrap (nodes replace .* --with) PROGRAM`/.exec(problems[0].hint)?.[1] ?? '';
    await world.run(0, [...advice.split(' '), './replace', '--yes']);
    expect([machines.heirs, (await status()).problems]).toEqual([[], []]);
  });

  test('that share a Node are a problem in `status`, also for a reader, but a reboot is not', async () => {
    await world.begin(['ubuntu']);
    await world.run(0, ['kubeconfig', 'ann', '--out', 'ann.conf']);
    const report = (bootID: string, address: string) => {
      const conditions = [{ type: 'Ready', status: 'True', lastHeartbeatTime: new Date().toISOString() }];
      const addresses = [{ type: 'InternalIP', address }];
      return api.send('PATCH', '/api/v1/nodes/ubuntu/status', {
        status: { conditions, addresses, nodeInfo: { bootID } },
      });
    };

    await report('second', '192.0.2.22');
    expect((await status()).problems).toEqual([]);
    await report(machines.running()[0]?.bootID ?? '', '192.0.2.21');
    await world.label('ubuntu', { changed: 'by someone' });
    expect((await status('ann.conf')).problems).toMatchObject([
      { node: 'ubuntu', what: expect.stringContaining('192.0.2.21 and 192.0.2.22') },
    ]);
  });

  test('are replaced without a token, except for the last one that is ready', async () => {
    await begin('w1');
    await api.send('DELETE', TOKENS);
    expect((await status()).notes).toContain('the bootstrap token of pool1 has expired');
    expect(await replace(76)).toMatch(/no valid bootstrap token.*no ready worker besides w1/);
    expect(world.calls).toEqual([]);

    await machines.boot('w2', world.template);
    world.onCall = (name) => world.generate().then(() => world.replaceMachine(name, name));
    await replace(0, '--skip-work-checks');
    expect((await status()).notes).not.toContain('token');
  });

  test('are kept if the endpoint was edited, but not applied', async () => {
    await begin('w1', 'w2');
    const { controlPlaneEndpoint } = JSON.parse(readFileSync(join(api.dir, 'cluster.yaml'), 'utf8')).spec;
    const balancer = createServer((client) => {
      const server = connect(Number(controlPlaneEndpoint.split(':')[1]), '127.0.0.1');
      for (const socket of [client, server]) socket.on('error', () => {});
      client.pipe(server).pipe(client);
    });
    await once(balancer.listen(0, '127.0.0.1'), 'listening');
    onTestFinished(() => {
      balancer.close();
      api.setSpec({});
    });

    // the first leads to the API server, whose certificate lacks this address; nothing listens at the second
    for (const endpoint of [`127.0.0.1:${(balancer.address() as AddressInfo).port}`, 'localhost:1']) {
      api.setSpec({ controlPlaneEndpoint: endpoint });
      expect(await replace(76)).toMatch(
        /no new worker could join, because the API endpoint .* run `bootstrap apply` first/,
      );
    }
    expect([world.calls, await world.nodes()]).toEqual([[], ['w1', 'w2']]);
  });

  test('finish a replacement that release 0.7.0 has begun', async () => {
    await begin('w2');
    const { uid } = (await api.get('/api/v1/nodes/w2')).metadata;
    const removal = {
      name: 'w1',
      uid: 'gone',
      address: '',
      providerID: '',
      bootID: 'b',
      step: 'failed',
      since: '2027-01-01T00:00:00.000Z',
    };
    const replacement = JSON.stringify({
      removals: [removal],
      known: ['gone', uid],
      desired: '{}',
      rejected: [],
      named: [],
    });
    await api.send('POST', '/api/v1/namespaces/kube-system/configmaps', {
      metadata: { name: 'bootstrap-pool-pool1' },
      data: { replacement },
    });
    await eventually('`status` reports it', async () => (await status()).problems.length === 1, 10);

    world.onCall = (name) => world.replaceMachine(name, name);
    await world.addVolume('data', 'w1', 'hostPath');
    expect(await replace(76)).toContain('w1 has the only copy of the claim default/data');
    expect(await replace(0, '--accept-losses')).toContain('2 workers of pool1 replaced');
  });
});
