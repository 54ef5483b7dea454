import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as delay } from 'node:timers/promises';
import { describe, expect, test } from 'vitest';
import { openssl } from '../../support/pki-tools.ts';
import { needTool } from '../../support/tools.ts';
import type { ApiClient } from '../../world/api-client.ts';
import { begin, run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import { listAt, textAt } from '../../world/json.ts';
import { eventually } from '../../world/world.ts';

// @module-tag slow: 60 s
const MANIFEST = '/etc/kubernetes/manifests/kube-apiserver.yaml';
const FLAG = '--kubelet-certificate-authority=';
const REQUESTS = '/apis/certificates.k8s.io/v1/certificatesigningrequests';
const ON = { kubelet: { serverCertificates: true } };

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'serving certificates for the kubelets of a running cluster',
  { timeout: 4 * TIMEOUT_MS },
  () => {
    const given = sharedWorld(3);
    const checking = () => given().names.filter((name) => given().node(name).read(MANIFEST)?.includes(FLAG));
    const healthOf = async (through: Pick<ApiClient, 'request'>, node: string) =>
      (await through.request(`/api/v1/nodes/${node}/proxy/healthz`)).text;

    /** Applies, and asks every apiserver for every kubelet meanwhile. @returns what they say that is about certificates */
    async function applyWatched(): Promise<{ readonly output: string; readonly refused: readonly string[] }> {
      const { names, dir } = given();
      const applying = begin(dir, ['apply', '--yes']);
      const refused: string[] = [];
      const apis = names.map((name) => [name, given().api(name)] as const);
      while (applying.isRunning()) {
        for (const [through, api] of apis)
          for (const node of [...names, 'w7']) {
            // one that restarts says nothing
            const text = await healthOf(api, node).catch(() => '');
            if (/certificate|altname/i.test(text)) refused.push(`${through} → ${node}: ${text}`);
          }
        await delay(500);
      }
      const { status, stdout, stderr } = await applying.ended;
      expect(status, `${stdout}${stderr}`).toBe(0);
      return { output: stderr, refused };
    }

    test('are issued first, and not verified by API servers while a worker has none', async () => {
      const world = given();
      run(world.dir, ['apply', '--yes'], { status: 0 });
      await world.join('w7');
      await eventually('w7 is a node', async () => (await world.api('cp1').request('/api/v1/nodes/w7')).status === 200);
      world.clusterFile(ON);
      const { output, refused } = await applyWatched();
      expect(refused).toEqual([]);
      expect(output.replace(/\s+/g, ' ')).toMatch(/once all nodes have one .*; nodes without one: cp1, cp2, cp3, w7/);
      expect(output).toMatch(/warning: kube-apiserver does not verify kubelet certificates yet.*; w7: its certificate/);
      expect(output).toContain('serverTLSBootstrap: true');
      expect(checking()).toEqual([]);
      const again = run(world.dir, ['plan'], { status: 0 });
      expect(again.stdout).toContain('nothing to do');
      expect(again.stderr).toContain('w7: its certificate');
      const status = run(world.dir, ['status'], { status: 2 }).stdout.replace(/\s+/g, ' ');
      expect(status).toMatch(/1 problem warning w7 kubelet: API servers cannot verify its certificate, so logs/);
    });

    test('are verified by all API servers as soon as all nodes have one, without interruption', async () => {
      const world = given();
      await world.node('w7').ssh('systemctl disable --now kubelet');
      await world.api('cp1').request('/api/v1/nodes/w7', { method: 'DELETE' });
      const { refused } = await applyWatched();
      expect(refused).toEqual([]);
      expect(checking()).toEqual(world.names);
      for (const through of world.names)
        for (const node of world.names) expect(await healthOf(world.api(through), node)).toBe('ok');
      expect(run(world.dir, ['plan'], { status: 0 }).stdout).toContain('nothing to do');
    });

    test('are only approved for the name of the kubelet that requests them', async () => {
      const world = given();
      const ask = async (node: string, names: string) => {
        const file = (ending: string) => readFileSync(join(world.dir, `pki/nodes/${node}/kubelet.${ending}`));
        const as = { ca: world.identity().ca, cert: file('crt'), key: file('key') };
        const key = ['-newkey', 'ec', '-pkeyopt', 'ec_paramgen_curve:P-256', '-nodes', '-keyout', '/dev/null'];
        const subject = ['-subj', `/O=system:nodes/CN=system:node:${node}`, '-addext', `subjectAltName=${names}`];
        const { status } = await world.api('cp1', as).request(REQUESTS, {
          method: 'POST',
          body: {
            apiVersion: 'certificates.k8s.io/v1',
            kind: 'CertificateSigningRequest',
            metadata: { name: `csr-${node}` },
            spec: {
              request: Buffer.from(openssl(['req', '-new', ...key, ...subject])).toString('base64'),
              signerName: 'kubernetes.io/kubelet-serving',
              usages: ['digital signature', 'server auth'],
            },
          },
        });
        expect(status).toBe(201);
      };
      await ask('cp1', 'DNS:cp1,IP:10.250.0.11');
      await ask('cp2', 'DNS:cp2,IP:10.250.0.11');
      expect(run(world.dir, ['plan'], { status: 2 }).stdout).toMatch(
        /^objects\n {2}~ CertificateSigningRequest of system:node:cp1: status\.conditions\n\n/m,
      );
      const { stderr, stdout } = run(world.dir, ['apply', '--yes'], { status: 0 });
      expect(stdout).toContain('1 API object applied');
      expect(stderr).toMatch(/csr-cp2 of system:node:cp2 is not approved: it requests the address 10\.250\.0\.11/);
      const conditions = async (name: string) =>
        listAt((await world.api('cp1').request(`${REQUESTS}/${name}`)).body, 'status', 'conditions');
      expect((await conditions('csr-cp1')).map((each) => textAt(each, 'type'))).toEqual(['Approved']);
      expect(await conditions('csr-cp2')).toEqual([]);
      expect(run(world.dir, ['plan'], { status: 0 }).stdout).toContain('nothing to do');
    });
  },
);
