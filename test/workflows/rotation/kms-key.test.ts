import { readFileSync } from 'node:fs';
import { createServer } from 'node:http2';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from 'vitest';
import { openApi } from '../../../src/clients/api-client.ts';
import { serverIn } from '../../../src/render/credentials/kubeconfig.ts';
import { type Pem, SecretPem } from '../../../src/util/secret.ts';
import { sha256 } from '../../../src/util/sha256.ts';
import { encryptionMetrics, usesReportedKmsKey } from '../../../src/workflows/rotation/encryption-metrics.ts';
import { realApi } from '../../support/real-api.ts';
import { needTool } from '../../support/tools.ts';
import { identityIn } from '../../world/identity.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 25 s

/** A gRPC message with short texts as its fields 1, 2 and so on. */
function grpcMessage(...texts: readonly string[]): Buffer {
  const fields = texts.flatMap((text, i) => [((i + 1) << 3) | 2, text.length, ...Buffer.from(text)]);
  return Buffer.from([0, 0, 0, 0, fields.length, ...fields]);
}

describe.runIf(needTool('etcd') && needTool('kube-apiserver'))('a real API server', { timeout: 180_000 }, () => {
  const keys = { reported: 'old', used: 'old' };
  // a KMS plugin with the calls Status and Encrypt (k8s.io/kms, apis/v2/api.proto)
  const plugin = createServer(({ url }, response) => {
    response.setHeader('content-type', 'application/grpc');
    response.addTrailers({ 'grpc-status': '0' });
    response.end(url.endsWith('/Status') ? grpcMessage('v2', 'ok', keys.reported) : grpcMessage('sealed', keys.used));
  });
  beforeAll(() => {
    const socket = join(dir, 'kms.sock');
    plugin.listen(socket);
    const providers = [{ kms: { apiVersion: 'v2', name: 'own', endpoint: `unix://${socket}` } }];
    const resources = [{ resources: ['secrets'], providers }];
    write(
      'kms.json',
      JSON.stringify({ apiVersion: 'apiserver.config.k8s.io/v1', kind: 'EncryptionConfiguration', resources }),
    );
  });
  afterAll(() => void plugin.close());
  const { dir, write } = realApi({
    flags: { 'encryption-provider-config': 'kms.json', 'encryption-provider-config-automatic-reload': true },
  });

  test('does not count as switched to a KMS key that only its metrics have', async () => {
    const kubeconfig = join(dir, 'super-admin.conf');
    const { ca, cert = '', key = '' } = identityIn(kubeconfig);
    const reach = { host: '127.0.0.1', port: serverIn(readFileSync(kubeconfig, 'utf8'))?.port ?? 0 };
    const api = openApi({
      reach,
      identity: 'localhost',
      ca: ca as Pem,
      cert: cert as Pem,
      key: new SecretPem(`${key}`),
    });
    onTestFinished(() => api.close());
    const hasSwitched = () => usesReportedKmsKey(api, new AbortController().signal);
    expect(await hasSwitched()).toBe(true);

    keys.reported = 'new';
    await eventually('the switch fails', async () => !(await hasSwitched()), 90);
    expect(await encryptionMetrics(api)).toContain(sha256('new'));
    keys.used = 'new';
    await eventually('the switch succeeds', hasSwitched, 60);
  });
});
