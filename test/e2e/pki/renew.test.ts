import { cpSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import { leafCertificatesOn, servedCertificate } from '../support/certificates.ts';
import { ensureCluster, must, NAMES } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { kubectl } from '../support/kube.ts';
import { CLUSTER, HOME } from '../support/places.ts';
import { restarted, runningInstances } from '../support/processes.ts';
import { expectNoClientErrors } from '../support/rotation.ts';
import { withTestClients } from '../support/test-clients.ts';

const SCENARIO = 'renew';
const OLD_COPY = join(HOME, 'before-renewal');

/** The certificate file that each port of a control-plane node serves. */
const SERVED_FILES = [
  [6443, '/etc/kubernetes/pki/apiserver.crt'],
  [2379, '/etc/kubernetes/pki/etcd/server.crt'],
  [2380, '/etc/kubernetes/pki/etcd/peer.crt'],
] as const;

const leaves = async () =>
  new Map(await Promise.all(NAMES.map(async (node) => [node, await leafCertificatesOn(node)] as const)));

describe('all certificates of a running cluster are renewed', { timeout: 20 * 60_000 }, () => {
  const removeOldCopy = () => rmSync(OLD_COPY, { recursive: true, force: true });
  beforeAll(ensureCluster);
  afterAll(removeOldCopy);

  test('nothing restarts, no write fails and no watch ends', async () => {
    removeOldCopy();
    cpSync(CLUSTER, OLD_COPY, { recursive: true });
    const [before, old] = [await runningInstances(), await leaves()];
    const seen = await withTestClients(async () => must(await bootstrap('certs', 'renew', '--apply', '--yes')));
    const [after, fresh] = [await runningInstances(), await leaves()];
    figure(SCENARIO, '`certs renew --apply` of three control-plane nodes', seen.did.seconds, 's');
    figure(SCENARIO, 'restarted containers and kubelets', restarted(before, after).length);
    expectNoClientErrors(SCENARIO, seen);
    expect(restarted(before, after)).toEqual([]);
    expect(before.size).toBeGreaterThanOrEqual(12 + 15);
    expect(seen.written, seen.written.seen.join('\n')).toMatchObject({ retried: 0, failed: 0 });
    expect(seen.followed).toMatchObject({ ends: [], retried: 0, failed: 0 });
    expect(seen.watched).toMatchObject({ fewestMembers: 3, mostBroken: 0 });
    for (const node of NAMES) {
      const [was, is] = [old.get(node) ?? new Map(), fresh.get(node) ?? new Map()];
      expect([...is.keys()].sort()).toEqual([...was.keys()].sort());
      const kept = [...was].filter(([path, { serialNumber }]) => is.get(path)?.serialNumber === serialNumber);
      expect(kept.map(([path]) => path)).toEqual([]);
      figure(SCENARIO, `certificates on ${node} with a new serial number`, is.size);
    }
  });

  test.for(SERVED_FILES)('port %i serves the new certificate', async ([port, path]) => {
    for (const node of NAMES) {
      const delivered = (await leafCertificatesOn(node)).get(path);
      expect((await servedCertificate(node, port)).fingerprint256).toBe(delivered?.fingerprint256);
    }
  });

  test('`apply` in a copy from before the renewal keeps the certificates that the servers present', async () => {
    const served = async () => {
      const ports = NAMES.flatMap((node) => SERVED_FILES.map(([port]) => servedCertificate(node, port)));
      return (await Promise.all(ports)).map(({ fingerprint256 }) => fingerprint256);
    };
    const installed = async () =>
      [...(await leaves()).values()].flatMap((files) => [...files.values()].map(({ serialNumber }) => serialNumber));
    const [renewed, files, before] = [await served(), await installed(), await runningInstances()];

    const ran = must(await bootstrap('apply', '--yes', '--dir', OLD_COPY, '--trust-cluster-file'));
    expect(ran.stderr).toContain('this cluster directory is behind');
    expect(ran.stdout).toContain('nothing to do');
    expect(await installed()).toEqual(files);
    expect(await served()).toEqual(renewed);
    expect(restarted(before, await runningInstances())).toEqual([]);
  });

  test('the new admin.conf works, and `plan` finds no changes', async () => {
    expect(await kubectl('auth', 'can-i', '*', '*', '--all-namespaces')).toContain('yes');
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
    expect(await bootstrap('certs', 'check', '--live')).toMatchObject({ status: 0 });
    expect(await bootstrap('status', '-q')).toMatchObject({ status: 0 });
  });

  test('`certs list --live` reports the same certificates in the directory, on the nodes and at the ports', async () => {
    const { stdout, seconds } = must(await bootstrap('certs', 'list', '--live', '-o', 'json'));
    figure(SCENARIO, '`certs list --live`', seconds, 's');
    const listed: readonly Listed[] = JSON.parse(stdout).certificates;
    const looked = listed.filter(({ live }) => live);
    expect(looked.filter(({ live }) => live?.agreement !== 'same')).toEqual([]);
    const served = looked.filter(({ live }) => live?.process === 'same').map(({ node, name }) => `${node} ${name}`);
    const expected = NAMES.flatMap((node) => ['apiserver', 'etcd/server', 'etcd/peer'].map((it) => `${node} ${it}`));
    expect(served).toEqual(expect.arrayContaining(expected));
  });
});

interface Listed {
  readonly name: string;
  readonly node: string | null;
  readonly live: { readonly agreement: string; readonly process: string | null } | null;
}
