// @module-tag slow: 15 s
import { mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { connect, type PeerCertificate } from 'node:tls';
import { describe, expect, test } from 'vitest';
import { fakeContainerd } from '../../support/containerd.ts';
import { needTool } from '../../support/tools.ts';
import type { NodePorts } from '../../world/cluster-file.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import type { JsonMap } from '../../world/json.ts';
import type { World } from '../../world/world.ts';

/** Reads a part of the running cluster as text. */
type Probe = (world: World) => Promise<string>;

const object =
  (path: string): Probe =>
  async (world) =>
    (await world.api('cp1').request(`/api/v1/${path}`)).text;

/** The mirror pod shows the manifest that the kubelet runs. */
const pod = (component: string) => object(`namespaces/kube-system/pods/${component}-cp1`);

const certificate =
  (server: keyof NodePorts, part: (served: PeerCertificate) => unknown = (it) => it.subjectaltname): Probe =>
  (world) =>
    new Promise((resolve, reject) => {
      const socket = connect({ host: '127.0.0.1', port: world.ports('cp1')[server], rejectUnauthorized: false }, () => {
        resolve(String(part(socket.getPeerCertificate())));
        socket.destroy();
      }).on('error', reject);
    });

const daysLeft = ({ valid_to }: PeerCertificate) =>
  `${Math.round((Date.parse(valid_to) - Date.now()) / 86_400_000)} days`;

const BEFORE = { kubelet: { serverCertificates: true }, serve: { endpoint: 'pods.example.com:8443' } };
const CHANGED: JsonMap = {
  ...BEFORE,
  nodes: { cp1: { hostname: 'cp1.example.com', providerID: 'fake://1' } },
  imageRepository: 'mirror.example.com',
  controllerManager: { extraArgs: { 'terminated-pod-gc-threshold': 77 } },
  scheduler: { extraEnvs: [{ name: 'GOGC', value: '77' }] },
  etcd: { local: { serverCertSANs: ['etcd.example.com'], peerCertSANs: ['peer.example.com'] } },
  pki: { algorithm: 'ECDSA-P384', certValidity: '2400h' },
  timeouts: { controlPlaneComponentHealthCheck: '154s' },
  hostCACertDirs: ['/etc/company-cas'],
  patches: [{ target: 'kube-scheduler', type: 'merge', patch: { metadata: { labels: { team: 'blue' } } } }],
  registryMirrors: { 'docker.io': 'mirror.example.com/docker.io' },
  serve: { endpoint: 'pods.example.com:9443' },
};

/** For each changed field: text that the cluster shows only afterwards. */
const EFFECTS: readonly (readonly [field: string, probe: Probe, text: string])[] = [
  ['metadata.name', pod('kube-controller-manager'), '--cluster-name=other'],
  ['spec.nodes[].hostname', certificate('kubelet'), 'cp1.example.com'],
  ['spec.nodes[].providerID', object('nodes/cp1'), '"providerID":"fake://1"'],
  ['spec.imageRepository', pod('etcd'), 'mirror.example.com/etcd:'],
  ['spec.controllerManager', pod('kube-controller-manager'), '--terminated-pod-gc-threshold=77'],
  ['spec.scheduler', pod('kube-scheduler'), 'GOGC'],
  ['spec.etcd.local.serverCertSANs', certificate('etcdClient'), 'etcd.example.com'],
  ['spec.etcd.local.peerCertSANs', certificate('etcdPeer'), 'peer.example.com'],
  ['spec.pki.algorithm', certificate('apiServer', ({ nistCurve }) => nistCurve), 'P-384'],
  ['spec.pki.certValidity', certificate('apiServer', daysLeft), '100 days'],
  ['spec.timeouts', pod('kube-apiserver'), '"failureThreshold":77'],
  ['spec.hostCACertDirs', pod('kube-apiserver'), '/etc/company-cas'],
  ['spec.patches', pod('kube-scheduler'), '"team":"blue"'],
];

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  'changed fields of a running cluster',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);
    const shown = async () => {
      const texts = await Promise.all(EFFECTS.map(([, probe]) => probe(given())));
      return EFFECTS.filter(([, , text], i) => texts[i]?.includes(text)).map(([field]) => field);
    };
    let warnings = '';

    test('take effect with one `apply`, and then nothing is pending', async () => {
      const world = given();
      world.clusterFile(BEFORE);
      run(world.dir, ['apply', '--yes'], { status: 0 });
      await expect.poll(shown, { timeout: 30_000 }).toEqual([]);
      const bin = join(world.node('cp1').root, 'usr/bin');
      mkdirSync(bin, { recursive: true });
      writeFileSync(join(bin, 'containerd'), fakeContainerd('2.1.9'), { mode: 0o755 });

      world.clusterFile(CHANGED);
      const renamed = ['--set', 'metadata.name=other'];
      warnings = run(world.dir, ['apply', '--yes', ...renamed], { status: 0 }).stderr.replace(/\s+/g, ' ');
      await expect.poll(shown, { timeout: 30_000 }).toEqual(EFFECTS.map(([field]) => field));
      run(world.dir, ['plan', ...renamed], { status: 0 });
    });

    test.each([
      ['spec.registryMirrors', /spec\.registryMirrors has no effect: .*`bootstrap preflight --fix`/],
      ['spec.serve.endpoint', /all pods by URL restart\. If its port changes, restart `bootstrap serve`/],
    ])('cause a warning with the step that %s still needs', (_, warning) => {
      expect(warnings).toMatch(warning);
    });
  },
);
