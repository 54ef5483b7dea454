import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { createServer } from 'node:https';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { describe, expect, onTestFinished, test } from 'vitest';
import { needTool } from '../../support/tools.ts';
import { begin, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'a new machine',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);

    test('gets no second cluster if an API server responds at the endpoint, also after the preflight checks', async () => {
      const { dir } = given();
      run(dir, ['init'], { status: 0 });
      const read = (name: string) => readFileSync(join(dir, 'nodes/cp1/etc/kubernetes/pki', name));
      const server = createServer({ cert: read('apiserver.crt'), key: read('apiserver.key') }, (_, response) => {
        setTimeout(() => response.end('ok'), 1500);
      });
      onTestFinished(() => void server.close());
      await once(server.listen(0, '127.0.0.1'), 'listening');
      const endpoint = `localhost:${(server.address() as AddressInfo).port}`;
      given().clusterFile({ controlPlaneEndpoint: endpoint });

      const { status, stderr } = await begin(dir, ['apply', '--yes', '--force']).ended;

      expect(stderr).toContain(`responds at ${endpoint}, but etcd has never run on cp1`);
      expect(status).toBe(76);
      expect(given().node('cp1').read('/etc/kubernetes/manifests/etcd.yaml')).toBeUndefined();
    });
  },
);
