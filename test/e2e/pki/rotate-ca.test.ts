import { X509Certificate } from 'node:crypto';
import { afterAll, beforeAll, describe, expect, test } from 'vitest';
import { bootstrap } from '../support/bootstrap.ts';
import {
  bundlesOn,
  CAS,
  caFiles,
  findCopies,
  isSignedBy,
  kubeletIdentity,
  searchTextsOf,
} from '../support/certificates.ts';
import { clientPod, removeClientPod, requestAsClientPod, startClientPod, waitForLease } from '../support/client-pod.ts';
import { ensureCluster, must, NAMES } from '../support/cluster.ts';
import { figure } from '../support/figures.ts';
import { etcdMembers, kubectl, staticPods } from '../support/kube.ts';
import {
  apiServerStatus,
  etcdEndpointStatus,
  keepCredentials,
  type OldCredentials,
  oldKubectl,
} from '../support/old-credentials.ts';
import { asAdmin, commandsFor } from '../support/remedy.ts';
import { inHost } from '../support/rig.ts';
import { expectNoClientErrors, journal, killInPhase } from '../support/rotation.ts';
import { withTestClients } from '../support/test-clients.ts';
import { until } from '../support/until.ts';
import { joinWorker, newWorkerHost, removeWorker, WORKER, waitForWorker } from '../support/worker.ts';

const ALL = ['certs', 'rotate-ca', 'all', '--apply', '--yes', '--restart-workloads'];
/** Seconds until the kubelet has updated the ConfigMaps and Secrets in running pods. */
const VOLUME_UPDATE_SECONDS = 240;

type Pems = ReadonlyMap<string, string>;

/**
 * Searches for CAs and their keys on the control-plane nodes, in the cluster directory and in the API.
 * @param others CAs with the same names: text that they also contain is not searched for
 */
async function findCas(wanted: Pems, others: Pems, hosts?: readonly string[]): Promise<readonly string[]> {
  const marks = [...wanted].flatMap(([name, pem]) => {
    const ending = name.slice(name.lastIndexOf('.'));
    return searchTextsOf(
      pem,
      [...others].filter(([path]) => path.endsWith(ending)).map(([, text]) => text),
    );
  });
  return findCopies(marks, await kubectl('get', 'configmaps,secrets', '--all-namespaces', '-o', 'json'), hosts);
}

async function expectNoCas(gone: Pems, others: Pems, hosts?: readonly string[]): Promise<void> {
  let found: readonly string[] = [];
  const look = async () => {
    found = await findCas(gone, others, hosts);
    return found.length ? undefined : true;
  };
  await until('all copies of the old or new CAs are removed', look, VOLUME_UPDATE_SECONDS).catch(() => undefined);
  expect(found).toEqual([]);
}

/** Returns the CAs in a folder of the cluster directory with their keys, by path. */
const withKeys = (under?: string) => new Map([...caFiles(under), ...caFiles(under, 'key')]);

async function expectOnlyTrusted(cas: Pems): Promise<void> {
  const wanted = await Promise.all(NAMES.map(bundlesOn));
  for (const bundles of wanted) {
    for (const name of CAS)
      expect(bundles.get(`${name}-bundle.crt`)).toEqual([
        new X509Certificate(cas.get(`${name}.crt`) ?? '').fingerprint256,
      ]);
  }
}

const phases = (stderr: string) => [...stderr.matchAll(/^✓ (\w+):/gm)].map(([, phase]) => phase);

describe('all CAs are rotated up to the last phase, and then rolled back', { timeout: 60 * 60_000 }, () => {
  const SCENARIO = 'rotate-ca with rollback';
  let kept: OldCredentials;
  let old: Pems;
  let fresh: Pems;

  beforeAll(async () => {
    await ensureCluster();
    kept = await keepCredentials('there-and-back');
    old = withKeys();
  });

  test('no write fails and no watch ends during the rotation and its rollback', async () => {
    const seen = await withTestClients(async () => {
      const there = must(await bootstrap(...ALL, '--settle', '20s', '--pause-before', 'distrust'));
      figure(SCENARIO, 'up to `distrust`, with --settle 20s', there.seconds, 's');
      expect(phases(there.stderr)).toEqual(['trust', 'issue']);
      expect(there.stdout).toContain('paused before distrust');
      expect(journal()?.records.at(-1)).toMatchObject({ phase: 'issue', proven: expect.any(String) });
      fresh = withKeys('pki/rotation/new');
      for (const bundles of await Promise.all(NAMES.map(bundlesOn)))
        for (const trusted of bundles.values()) expect(trusted).toHaveLength(2);
      for (const node of NAMES) {
        expect(await apiServerStatus(node, kept)).toBe('200');
        expect(isSignedBy(await kubeletIdentity(node), fresh.get('ca.crt') ?? '')).toBe(true);
      }
      // shows that the later search for them can find something
      expect((await findCas(fresh, old)).join('\n')).toMatch(
        /cluster directory .*cp1 .*ca-bundle\.crt.*ConfigMap default\/kube-root-ca\.crt/s,
      );
      const back = must(await bootstrap(...ALL, '--settle', '20s', '--rollback'));
      figure(SCENARIO, '`--rollback`', back.seconds, 's');
    });
    expectNoClientErrors(SCENARIO, seen);
  });

  test('only the old CAs are trusted again, and the old admin.conf works', async () => {
    expect(journal()).toBeUndefined();
    await expectOnlyTrusted(old);
    const ran = await oldKubectl(kept, 'get', 'nodes');
    expect(ran.status, ran.stderr).toBe(0);
    for (const node of NAMES) {
      expect(await apiServerStatus(node, kept)).toBe('200');
      expect((await etcdEndpointStatus(node, kept)).status).toBe(0);
      expect(isSignedBy(await kubeletIdentity(node), old.get('ca.crt') ?? '')).toBe(true);
    }
  });

  test('no file or object contains the new CAs', async () => expectNoCas(fresh, old));

  test('the cluster is healthy, and `plan` finds no changes', async () => {
    expect(withKeys()).toEqual(old);
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
    expect(await bootstrap('status', '-q')).toMatchObject({ status: 0 });
  });
});

describe('all CAs are rotated to the end, and the CLI is killed in each phase', { timeout: 100 * 60_000 }, () => {
  const SCENARIO = 'complete rotate-ca';
  let kept: OldCredentials;
  let old: Pems;
  let giveBoth = '';

  beforeAll(async () => {
    await ensureCluster();
    await newWorkerHost();
    await joinWorker();
    await waitForWorker();
    await startClientPod(WORKER);
    kept = await keepCredentials('to-the-end');
    old = withKeys();
    for (const node of NAMES) {
      expect(await apiServerStatus(node, kept)).toBe('200');
      expect((await etcdEndpointStatus(node, kept)).status).toBe(0);
    }
    const others = new Map<string, string>();
    expect((await findCas(old, others, [...NAMES, WORKER])).join('\n')).toMatch(
      /cluster directory .*cp1 .*ca-bundle\.crt.*w1 .*kubelet\.conf.*ConfigMap default\/kube-root-ca\.crt/s,
    );
  });
  afterAll(async () => {
    await removeClientPod();
    await removeWorker();
  });

  test('the rotation completes in a cluster with a worker; no write fails and no watch ends', async () => {
    const began = performance.now();
    const seen = await withTestClients(async () => {
      const early = await bootstrap(...ALL);
      expect(early).toMatchObject({ status: 76, stderr: expect.stringContaining(`Node ${WORKER}: is not in`) });
      await killInPhase('trust', 'placing', 40_000, [...ALL, '--pause-before', 'issue']);
      await killInPhase('trust', 'waiting', 3000, ALL);
      giveBoth = await refusedFor('issue', 0);
      await asAdmin(giveBoth);
      await waitForWorker();
      await killInPhase('issue', 'placing', 4000, ALL);
      await killInPhase('issue', 'proving', 0, ALL);
      await killInPhase('issue', 'waiting', 0, ALL);
      await joinAgain(commandsFor(`Node ${WORKER}`, (await refused('distrust')).stderr));
      await killInPhase('distrust', 'placing', 100_000, ALL);
      await killInPhase('distrust', 'proving', 300, ALL);
      const last = must(await bootstrap(...ALL));
      figure(SCENARIO, 'the last run, after a kill during the health checks of `distrust`', last.seconds, 's');
    });
    figure(
      SCENARIO,
      'total, with seven kills, two waits for files to be read and two manual steps for the worker',
      (performance.now() - began) / 1000,
      's',
    );
    expectNoClientErrors(SCENARIO, seen);
    expect(journal()).toBeUndefined();
  });

  /** The phase must not start before the worker has been updated. */
  async function refused(phase: string) {
    const ran = await bootstrap(...ALL);
    figure(SCENARIO, `rejected before \`${phase}\` because of the worker, after`, ran.seconds, 's');
    expect(ran.status, ran.stderr).toBe(76);
    expect(ran.stderr).toContain(`phase "${phase}" was not started`);
    expect(ran.stderr).toContain(`Node ${WORKER}`);
    return ran;
  }

  async function refusedFor(phase: string, which: number): Promise<string> {
    return commandsFor(`Node ${WORKER}`, (await refused(phase)).stderr)[which] ?? '';
  }

  async function joinAgain([drain = '', reset = '', remove = '']: readonly string[]): Promise<void> {
    await asAdmin(drain);
    await inHost(WORKER, `${reset} --force`);
    await asAdmin(remove);
    const joined = await joinWorker();
    expect(joined.stdout + joined.stderr).toContain('This node has joined the cluster');
    await waitForWorker();
  }

  test('every API server returns 401 for a client certificate of the old CA, and etcd rejects it', async () => {
    for (const node of NAMES) {
      expect(await apiServerStatus(node, kept)).toBe('401');
      const { status, stderr } = await etcdEndpointStatus(node, kept);
      expect(status).not.toBe(0);
      figure(SCENARIO, `response of etcd on ${node} to a client certificate of the old CA`, etcdctlError(stderr));
    }
    expect(await etcdMembers()).toMatchObject({ healthy: 3 });
    expect((await oldKubectl(kept, 'get', 'nodes')).status).not.toBe(0);
  });

  test('no file on the control-plane nodes or in the cluster directory, and no object, contains the old CAs', async () => {
    await expectNoCas(old, withKeys());
    await expectOnlyTrusted(caFiles());
  });

  test('every kubelet of a control-plane node has a client certificate of the new CA', async () => {
    const ca = caFiles().get('ca.crt') ?? '';
    for (const node of NAMES) expect(isSignedBy(await kubeletIdentity(node), ca)).toBe(true);
  });

  test('a pod that uses the API continues, and its files still work', async () => {
    await waitForLease();
    // it exits if it cannot renew its Lease for ten seconds
    figure(SCENARIO, 'restarts of that pod since the worker joined again', (await clientPod()).restarts);
    expect((await requestAsClientPod()).stdout).toBe('200');
  });

  test('the suggested command that gave the worker both CAs also removes the old CA from it', async () => {
    await asAdmin(giveBoth);
    await waitForWorker();
    await expectNoCas(old, withKeys(), [WORKER]);
    await waitForLease();
  });

  test('the cluster is healthy, and `plan` finds no changes', async () => {
    expect(await bootstrap('plan', '-q')).toMatchObject({ status: 0 });
    expect(await bootstrap('certs', 'check', '--live', '-q')).toMatchObject({ status: 0 });
    expect(await bootstrap('status', '-q')).toMatchObject({ status: 0 });
    expect((await staticPods()).filter(({ ready }) => !ready)).toEqual([]);
  });
});

/** Extracts the reason from a message of etcdctl, which is a line of JSON that contains another one. */
function etcdctlError(stderr: string): string {
  return (
    /(remote error: [^"\\]+|context deadline exceeded|authentication handshake failed[^"\\]*)/.exec(stderr)?.[0] ??
    stderr.slice(0, 80)
  );
}
