// @module-tag slow: 20 s
import { describe, expect, test } from 'vitest';
import { repository } from '../../support/repository.ts';
import { needTool } from '../../support/tools.ts';
import { run, sharedWorld, TIMEOUT_MS } from '../../world/commands.ts';
import type { JsonMap } from '../../world/json.ts';

const web = (text: string) => ({
  files: [{ path: '/etc/web/token', content: text, sensitive: true }],
  staticPods: [
    {
      manifest: {
        ...{ apiVersion: 'v1', kind: 'Pod', metadata: { name: 'web' } },
        spec: {
          containers: [{ name: 'web', image: 'web:1', volumeMounts: [{ name: 'etc', mountPath: '/etc/web' }] }],
          volumes: [{ name: 'etc', hostPath: { path: '/etc/web' } }],
        },
      },
    },
  ],
});

const BASE = { ...web('one'), kubelet: { serverCertificates: true } };

const EDITS: readonly (readonly [string, JsonMap])[] = [
  ['flags', { scheduler: { extraArgs: { v: 4 } }, etcd: { local: { extraArgs: { 'snapshot-count': 777 } } } }],
  [
    'names in certificates',
    { apiServer: { certSANs: ['a.example.com'] }, etcd: { local: { peerCertSANs: ['b.example.com'] } } },
  ],
  ['the algorithm of all keys', { pki: { algorithm: 'ECDSA-P384' } }],
  ['a secret file that a pod mounts', web('two')],
  ['a setting of the kubelet', { kubelet: { serverCertificates: true, config: { maxPods: 77 } } }],
  ['the name of the machine', { nodes: { cp1: { hostname: 'cp1.example.com' } } }],
];

interface PlanData {
  readonly nodes: readonly {
    readonly node: string;
    readonly kubelet: unknown;
    readonly pods: unknown;
    readonly files: readonly { readonly kind: string; readonly path: string; readonly effect: string }[];
  }[];
  readonly objects: readonly { readonly kind: string; readonly object: string }[];
}

describe.runIf(needTool('etcd') && needTool('sshd') && needTool('openssl'))(
  '`plan --base`',
  { timeout: TIMEOUT_MS },
  () => {
    const given = sharedWorld(1);

    const effects = (...args: readonly string[]) => {
      const { nodes, objects }: PlanData = JSON.parse(
        run(given().dir, ['plan', '-o', 'json', ...args], { status: 2 }).stdout,
      );
      return {
        nodes: nodes.map(({ node, kubelet, pods, files }) => ({
          ...{ node, kubelet, pods },
          files: files.map(({ kind, path, effect }) => `${kind} ${path} ${effect}`),
        })),
        objects: objects.map(({ kind, object }) => `${kind} ${object}`).sort(),
      };
    };

    test('finds no changes in the commit that was applied', () => {
      const world = given();
      world.clusterFile(BASE);
      run(world.dir, ['apply', '--yes'], { status: 0 });
      expect(repository({}, world.dir).plan().status).toBe(0);
    });

    test.each(EDITS)('agrees with the plan for the running cluster about %s', (_, edit) => {
      given().clusterFile({ ...BASE, ...edit });
      expect(effects('--base', 'HEAD')).toEqual(effects());
    });
  },
);
