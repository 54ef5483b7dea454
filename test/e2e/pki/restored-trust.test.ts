import { X509Certificate } from 'node:crypto';
import { mkdirSync, readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { madeAuthority } from '../../workflows/rotation/authorities.ts';
import { bootstrap } from '../support/bootstrap.ts';
import { addRigSettings, edit, must, NODE_ADDRESSES, waitUntilHealthy } from '../support/cluster.ts';
import { kubectl, kubeJson } from '../support/kube.ts';
import { CLUSTER } from '../support/places.ts';
import { rig } from '../support/rig.ts';

const CONFIG_MAP = ['configmap', 'extension-apiserver-authentication', '-n', 'kube-system'];
const FIELD = 'requestheader-client-ca-file';

const inPki = (path: string): string => readFileSync(join(CLUSTER, 'pki', path), 'utf8');
const readTrust = async (): Promise<string> => (await kubeJson('get', ...CONFIG_MAP)).data[FIELD];

async function addToTrust(ca: string): Promise<void> {
  await kubectl('patch', ...CONFIG_MAP, '-p', JSON.stringify({ data: { [FIELD]: (await readTrust()) + ca } }));
}

/** For each certificate, whether an aggregated API server would accept it from a front proxy. */
async function accepted(certificates: readonly string[]): Promise<readonly boolean[]> {
  const cas = (await readTrust()).match(/-----BEGIN[^-]+-----[^-]+-----END[^-]+-----/g) ?? [];
  const keys = cas.map((pem) => new X509Certificate(pem).publicKey);
  return certificates.map((pem) => keys.some((key) => new X509Certificate(pem).verify(key)));
}

test('a restore does not bring back a removed front-proxy CA', { timeout: 20 * 60_000 }, async () => {
  await rig('down');
  await rig('up', '1');
  rmSync(CLUSTER, { recursive: true, force: true });
  mkdirSync(CLUSTER, { recursive: true, mode: 0o700 });
  must(await bootstrap('init', '--profile', 'single', '--node', `cp1=${NODE_ADDRESSES.cp1}`));
  addRigSettings();
  edit({ 'spec.networking.serviceSubnet': '10.32.0.0/16' });
  must(await bootstrap('apply', '--yes'));

  const oldCa = inPki('front-proxy-ca.crt');
  const oldClient = inPki('nodes/cp1/front-proxy-client.crt');
  const ofUser = (await madeAuthority('front-proxy')).certificate;
  await addToTrust(ofUser);
  must(await bootstrap('etcd', 'snapshot', '--out', 'snapshots/old.db'));
  must(await bootstrap('certs', 'rotate-ca', 'front-proxy', '--apply', '--yes', '--settle', '15s'));
  const clients = [oldClient, inPki('nodes/cp1/front-proxy-client.crt'), ofUser];
  expect(await accepted(clients)).toEqual([false, true, true]);

  const { stderr } = must(await bootstrap('etcd', 'restore', 'snapshots/old.db', '--yes'));
  expect(stderr.replace(/\s+/g, ' ')).toContain('no longer trusts a CA that a rotation has removed');
  await waitUntilHealthy();
  expect(await accepted(clients)).toEqual([false, true, true]);

  // as after a restore with other tools
  await addToTrust(oldCa);
  expect((await bootstrap('status')).status).toBe(2);
  expect((await bootstrap('certs', 'check', '--live')).status).toBe(2);
  must(await bootstrap('apply', '--yes'));
  await waitUntilHealthy();
  expect(await accepted(clients)).toEqual([false, true, true]);
});
