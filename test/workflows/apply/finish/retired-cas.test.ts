import { existsSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect, test } from 'vitest';
import { diagnose } from '../../../../src/health/causes/diagnose.ts';
import {
  AUTHENTICATION_PATH,
  findRemovedInApi,
  findUntrustedOnNode,
} from '../../../../src/health/certificates/held.ts';
import { removedInApiFindings, untrustedFindings } from '../../../../src/health/checks/status/certificates.ts';
import { unreachableNode } from '../../../../src/health/state/node-state.ts';
import { openPlainStore } from '../../../../src/pki/store.ts';
import { readClusterTrust } from '../../../../src/pki/trust/retired.ts';
import { removeRetiredFromApi } from '../../../../src/workflows/apply/finish/retired-cas.ts';
import { copies } from '../../../output/script/copies.ts';
import { filesOf } from '../../../support/cli.ts';
import { objectsServer } from '../../../support/objects-server.ts';
import { clusterOf } from '../../../support/render-fixtures.ts';
import { madeAuthority } from '../../rotation/authorities.ts';

const FIELD = 'requestheader-client-ca-file';
const QUIET = { signal: new AbortController().signal, onEvent: () => {} };

/** A cluster directory, its copy from before all rotations, and an API. */
async function rotatable() {
  const { ann, job, run } = await copies();
  const server = await objectsServer();
  const enterPhases = async (count: number, options = 'front-proxy') => {
    for (let i = 0; i < count; i++) await run(ann, `certs rotate-ca ${options} --next-phase --yes`);
  };
  const trust = () => readClusterTrust(openPlainStore(ann));

  return {
    ann,
    job,
    run,
    server,
    enterPhases,
    trust,
    ca: (path = 'front-proxy-ca.crt') => readFileSync(join(ann, 'pki', path), 'utf8'),
    /** @returns the CAs that remain after a repair */
    async repair(cas: readonly string[], nodes: readonly object[] = []) {
      server.put(AUTHENTICATION_PATH, { data: { [FIELD]: cas.join('') } });
      await removeRetiredFromApi(QUIET, server.api, { controlPlaneNodes: nodes } as never, trust());
      return (await server.api.get(AUTHENTICATION_PATH))?.data?.[FIELD];
    },
    /** For cp1 with the files of this directory. */
    untrustedWith(dir: string) {
      const root = join(dir, 'nodes/cp1');
      const contents = new Map(filesOf(root).map((path) => [`/${path}`, readFileSync(join(root, path))]));
      const found = findUntrustedOnNode({ contents, kubeletIdentity: '' }, trust());
      return found.map(({ place, origin }) => `${place.replace('/etc/kubernetes/pki/', '')} ${origin}`);
    },
  };
}

test('the CAs of all rotations and rollbacks are removed from the API, but not those of the user, even with the same name', async () => {
  const { ca, enterPhases, repair } = await rotatable();
  const ofUser = (await madeAuthority('front-proxy')).certificate;
  const first = ca();
  await enterPhases(4);
  const second = ca();
  await enterPhases(1);
  const rolledBack = ca('rotation/new/front-proxy-ca.crt');
  await enterPhases(2, 'front-proxy --rollback');

  expect(await repair([first, ofUser, rolledBack, second])).toBe(ofUser + second);
});

test('a retired CA stays if the user trusts it again, in the bundle or in a file for the flag', async () => {
  const { ann, ca, enterPhases, repair } = await rotatable();
  const old = ca();
  await enterPhases(4);
  const withFlag = (path: string, content: string) => [
    { apiServer: { extraArgs: [{ name: FIELD, values: [path] }] }, files: [{ path: '/etc/own.crt', content }] },
  ];

  expect(await repair([old, ca()], withFlag('/etc/own.crt', old))).toBe(old + ca());
  expect(await repair([old, ca()], withFlag('/etc/unmanaged.crt', ''))).toBe(old + ca());
  expect(await repair([old, ca()], withFlag('/etc/own.crt', ca()))).toBe(ca());
  writeFileSync(join(ann, 'pki/front-proxy-ca-bundle.crt'), old + ca());
  expect(await repair([old, ca()])).toBe(old + ca());
});

test('after a rotation without a record, its CA is reported with the command that removes it, but is not removed', async () => {
  const { ann, ca, enterPhases, repair, server, trust } = await rotatable();
  const cas = [ca(), (await madeAuthority('kubernetes')).certificate];
  await enterPhases(4);
  rmSync(join(ann, 'pki/retired-cas'));

  expect(await repair(cas)).toBe(cas.join(''));
  const found = await findRemovedInApi(server.api, { controlPlaneNodes: [] } as never, trust());
  expect(found.map(({ certificate }) => certificate.pem)).toEqual([cas[0]]);
  expect(diagnose(removedInApiFindings(found))).toMatchObject([
    { severity: 'warning', hint: expect.stringContaining('delete configmap extension-apiserver-authentication') },
  ]);
});

test('a node may have other certificates of a trusted CA, and those of the old CA until the rotation has finished', async () => {
  const { ann, job, run, enterPhases, untrustedWith } = await rotatable();
  await run(job, 'certs renew --keep-keys');
  expect(untrustedWith(job)).toEqual([]);
  await enterPhases(3);
  expect(untrustedWith(job)).toEqual([]);

  await enterPhases(1);
  expect(untrustedWith(job)).toEqual([
    'front-proxy-ca-bundle.crt retired',
    'front-proxy-ca.crt retired',
    'front-proxy-client.crt retired',
  ]);
  expect(untrustedWith(ann)).toEqual([]);
});

test("`status` ignores the user's files at kubeadm's paths, such as those for an external etcd", async () => {
  const { ann, trust } = await rotatable();
  const pki = '/etc/kubernetes/pki';
  const content = (await madeAuthority('etcd')).certificate;
  const found = (spec: object, path: string) => {
    const nodes = [{ ...unreachableNode('cp1', ''), contents: new Map([[path, Buffer.from(content)]]) }];
    const cluster = clusterOf({ nodes: [{ name: 'cp1', addresses: ['192.0.2.11'] }], ...spec });
    return untrustedFindings({ nodes, etcd: { kind: 'none' } } as never, cluster, trust());
  };
  const caFile = `${pki}/etcd/ca.crt`;
  const client = { certFile: `${pki}/apiserver-etcd-client.crt`, keyFile: `${pki}/apiserver-etcd-client.key` };

  // `init` has created this CA before the user has edited the cluster file
  expect(existsSync(join(ann, 'pki/etcd/ca.crt'))).toBe(true);
  expect(found({}, caFile)).toHaveLength(1);
  expect(found({ etcd: { external: { endpoints: ['https://192.0.2.5:2379'], caFile, ...client } } }, caFile)).toEqual(
    [],
  );
  expect(found({ files: [{ path: caFile, content }] }, caFile)).toEqual([]);
});
