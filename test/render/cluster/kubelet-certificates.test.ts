import { join } from 'node:path';
import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { pkiInventory } from '../../../src/pki/inventory.ts';
import { clusterObjects } from '../../../src/render/cluster/cluster-objects.ts';
import { textAt } from '../../../src/util/json.ts';
import { ensure, openssl, temporaryDirectory } from '../../support/pki-tools.ts';
import { clusterOf, contextFor, fakePki, fileOf, render, specOf, textOf } from '../../support/render-fixtures.ts';
import { needTool } from '../../support/tools.ts';

const PAIR = ['/etc/kubernetes/pki/kubelet/server.crt', '/etc/kubernetes/pki/kubelet/server.key'] as const;
const CONFIG = '/var/lib/kubelet/config.yaml';
const API_SERVER = '/etc/kubernetes/manifests/kube-apiserver.yaml';
const FLAG = '--kubelet-certificate-authority=/etc/kubernetes/pki/ca-bundle.crt';

const NODES = [
  { name: 'cp1', hostname: 'machine-7.example.com', addresses: ['10.0.0.11', 'fd00::11'] },
  { name: 'w1', addresses: ['10.0.0.21'], role: 'worker' },
];
const specWith = (kubelet: object, nodes: readonly object[] = NODES) => specOf(1, { nodes, kubelet });
const ON = specWith({ serverCertificates: true });

const joinersConfig = async (spec: object) => {
  const cluster = clusterOf(spec);
  const { objects } = clusterObjects(cluster, fakePki(cluster), await contextFor(cluster));
  const found = objects.find(({ kind, name }) => kind === 'ConfigMap' && name === 'kubelet-config');
  return parse(textAt(found?.data, 'data', 'kubelet')) as object;
};

describe('spec.kubelet.serverCertificates', () => {
  it('gives every kubelet a serving certificate, which it reloads automatically', async () => {
    const output = await render(ON);
    for (const node of [0, 1]) {
      expect(parse(textOf(output, CONFIG, node))).toMatchObject({ tlsCertFile: PAIR[0], tlsPrivateKeyFile: PAIR[1] });
      expect(fileOf(output, PAIR[0], node)).toMatchObject({ mode: 0o644, effect: { kind: 'none' } });
      expect(fileOf(output, PAIR[1], node)).toMatchObject({ mode: 0o600, sensitive: true, effect: { kind: 'none' } });
    }
  });

  it('makes API servers verify kubelet certificates, and makes workers that join with kubeadm request one', async () => {
    expect(textOf(await render(ON), API_SERVER)).toContain(FLAG);
    expect(await joinersConfig(ON)).toMatchObject({ serverTLSBootstrap: true });
  });

  it('does not make API servers verify kubelet certificates if it is disabled on any node', async () => {
    const [cp1, w1] = NODES;
    const output = await render(
      specWith({ serverCertificates: true }, [cp1 ?? {}, { ...w1, kubelet: { serverCertificates: false } }]),
    );
    expect(textOf(output, API_SERVER)).not.toContain('kubelet-certificate-authority');
    expect(textOf(output, CONFIG, 0)).toContain('tlsCertFile');
    expect(textOf(output, CONFIG, 1)).not.toContain('tlsCertFile');
  });

  it('changes nothing if it is not set', async () => {
    const output = await render(specWith({}));
    expect(output.fileSets.flatMap(({ files }) => files).filter(({ path }) => path === PAIR[0])).toEqual([]);
    expect(textOf(output, API_SERVER)).not.toContain('kubelet-certificate-authority');
    expect(await joinersConfig(specWith({}))).not.toHaveProperty('serverTLSBootstrap');
  });

  it.runIf(needTool('openssl'))(
    'issues certificates that are valid for the node name, the host name and all addresses of the node',
    async () => {
      const dir = temporaryDirectory();
      await ensure(pkiInventory(clusterOf(ON)), dir);
      const path = (name: string) => join(dir, 'pki', name);
      const verify = (...args: readonly string[]) =>
        openssl([
          'verify',
          '-purpose',
          'sslserver',
          '-CAfile',
          path('ca.crt'),
          ...args,
          path('nodes/cp1/kubelet-server.crt'),
        ]);
      for (const name of ['cp1', 'machine-7.example.com']) expect(verify('-verify_hostname', name)).toContain('OK');
      for (const address of ['10.0.0.11', 'fd00::11']) expect(verify('-verify_ip', address)).toContain('OK');
      expect(() => verify('-verify_ip', '10.0.0.21')).toThrow(/IP address mismatch/);
      expect(
        openssl([
          'x509',
          '-noout',
          '-subject',
          '-ext',
          'extendedKeyUsage',
          '-in',
          path('nodes/cp1/kubelet-server.crt'),
        ]),
      ).toMatch(/O ?= ?system:nodes, CN ?= ?system:node:cp1\n(?:.*\n)*? +TLS Web Server Authentication\n$/);
    },
  );
});
