// @module-tag slow: 15 s
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, onTestFinished, test } from 'vitest';
import { realApi } from '../support/real-api.ts';
import { needTool, withSbin } from '../support/tools.ts';
import { apiClient } from '../world/api-client.ts';
import { identityIn } from '../world/identity.ts';
import { freePorts } from '../world/ports.ts';
import { eventually } from '../world/world.ts';

describe.runIf((['etcd', 'kube-apiserver', 'haproxy'] as const).every(needTool))(
  'HAProxy',
  { timeout: 240_000 },
  () => {
    const api = realApi({
      spec: () => ({ loadBalancer: { type: 'local' } }),
      // few seats, and webhooks, which `realApi` disables
      flags: { 'max-requests-inflight': 20, 'max-mutating-requests-inflight': 10, 'disable-admission-plugins': '' },
    });
    const FILES = join(api.dir, 'nodes/cp1/etc/kubernetes/haproxy');
    const rendered = () => readFileSync(join(FILES, 'haproxy.cfg'), 'utf8');

    /** Sends more requests than the API server runs in parallel, to a webhook that never responds. */
    async function keepBusy(port: number) {
      const webhook = createServer((socket) => socket.on('error', () => {})).listen(0, '127.0.0.1');
      await once(webhook, 'listening');
      await api.send('POST', '/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations', {
        metadata: { name: 'slow' },
        webhooks: [
          {
            ...{ name: 'slow.example.com', admissionReviewVersions: ['v1'], sideEffects: 'None', timeoutSeconds: 30 },
            clientConfig: { url: `https://127.0.0.1:${(webhook.address() as AddressInfo).port}/` },
            rules: [{ apiGroups: [''], apiVersions: ['v1'], operations: ['CREATE'], resources: ['secrets'] }],
          },
        ],
      });
      const admin = { roleRef: { kind: 'ClusterRole', name: 'cluster-admin' }, metadata: { name: 'admin' } };
      const subjects = [{ kind: 'Group', name: 'kubeadm:cluster-admins' }];
      await api.send('POST', '/apis/rbac.authorization.k8s.io/v1/clusterrolebindings', { ...admin, subjects });
      let isRunning = true;
      onTestFinished(() => {
        isRunning = false;
        webhook.close();
      });
      const create = { method: 'POST', body: { metadata: { generateName: 'load-' } }, timeoutMs: 60_000 };
      const identity = identityIn(join(api.dir, 'admin.conf'));
      const load = async () => {
        const user = apiClient('localhost', port, identity);
        while (isRunning)
          await user.request('/api/v1/namespaces/default/secrets?dryRun=All', create).catch(() => delay(100));
      };
      for (let i = 0; i < 40; i++) void load();
    }

    test('keeps an API server whose queues are full, but not if its etcd hangs', async () => {
      const [front, health] = await freePorts(2);
      const port = Number(/192\.0\.2\.11:(\d+)/.exec(rendered())?.[1]);
      await keepBusy(port);
      api.write(
        'haproxy.cfg',
        rendered()
          .replace('192.0.2.11', '127.0.0.1')
          .replace(':7445', `:${front}`)
          .replace(':7446', `:${health}`)
          .replace('inter 10s', 'inter 1s')
          .replace('/etc/kubernetes/haproxy', FILES),
      );
      const root = apiClient('localhost', port, identityIn(join(api.dir, 'super-admin.conf')));
      /** The values of a metric of the queue for users and anonymous clients. */
      const total = async (metric: string) => {
        const { text } = await root.request('/metrics', { timeoutMs: 30_000 });
        const lines = text.matchAll(
          new RegExp(`^apiserver_flowcontrol_${metric}\\{.*"global-default".*\\} (\\d+)$`, 'gm'),
        );
        return [...lines].reduce((sum, [, value]) => sum + Number(value), 0);
      };
      await eventually('requests wait', async () => (await total('current_inqueue_requests')) > 0, 60);

      const haproxy = spawn('haproxy', ['-db', '-f', join(api.dir, 'haproxy.cfg')], { env: withSbin() });
      onTestFinished(() => void haproxy.kill('SIGKILL'));
      let log = '';
      haproxy.stderr.on('data', (text) => {
        log += text;
      });
      const status = async () => (await fetch(`http://127.0.0.1:${health}/readyz`)).status;
      const before = await total('rejected_requests_total');
      await eventually(
        'three checks have waited',
        async () => (await total('rejected_requests_total')) >= before + 3,
        60,
      );
      await eventually('the API server is in use', async () => (await status()) === 200, 10).catch(() => {});
      expect(await status(), log).toBe(200);

      log = '';
      api.signalEtcd('SIGSTOP');
      // not only drained: its connections are closed
      await eventually('the API server is down', () => log.includes('is DOWN'), 60);
    });
  },
);
