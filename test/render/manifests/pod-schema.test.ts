import { describe, expect, it } from 'vitest';
import { parse } from 'yaml';
import { podProblems } from '../../../src/render/manifests/pod-schema.ts';
import { render, specOf } from '../../support/render-fixtures.ts';

const external = {
  external: { endpoints: ['https://10.9.9.9:2379'], caFile: '/a/ca.crt', certFile: '/b/c.crt', keyFile: '/c/c.key' },
};
const apiServer = {
  extraArgs: {
    'service-account-issuer': ['https://a', 'https://b'],
    'bind-address': '0.0.0.0',
    'enable-bootstrap-token-auth': null,
  },
  extraEnvs: [{ name: 'A', value: '' }, { name: 'B' }],
  extraVolumes: [
    { name: 'x', hostPath: '/x', mountPath: '/x' },
    { name: 'y', hostPath: '/y', mountPath: '/y', pathType: 'Socket', readOnly: true },
  ],
};
const v6 = {
  nodes: [{ name: 'a.b', addresses: ['fd00::1'], hostname: 'c' }],
  networking: { serviceSubnet: 'fd00:96::/112' },
};

describe('the built-in templates', () => {
  it.each([33, 34, 35, 36, 37])(
    'produce Pods that match the schema of 1.%s with a range of settings',
    async (minor) => {
      for (const more of [
        {},
        { networking: {} },
        { hostCACertDirs: [] },
        { etcd: external },
        { apiServer, controllerManager: { extraVolumes: apiServer.extraVolumes } },
        v6,
      ]) {
        const output = await render(specOf(1, { kubernetesVersion: `v1.${minor}.1`, ...more }));
        const [node] = output.cluster.controlPlaneNodes;
        if (!node) throw new Error('no node');
        for (const { path, content } of output.fileSets[0]?.files ?? []) {
          if (!path.includes('/manifests/')) continue;
          expect([path, podProblems({ cluster: output.cluster, node }, parse(content.toString()))]).toEqual([path, []]);
        }
      }
    },
  );
});
