/**
 * "Opens" a snapshot: starts a temporary etcd and kube-apiserver on its data, on one control-plane node and next to the
 * real ones. Its objects can then be read through the API, without a restore.
 */

import { randomBytes } from 'node:crypto';
import { type ApiClient, openApi } from '../../clients/api-client.ts';
import type { ClusterDirectory } from '../../directory/cluster-directory.ts';
import { nodeNamed } from '../../directory/select-nodes.ts';
import type { ManagedNode } from '../../health/connect/managed-node.ts';
import { etcdReports } from '../../health/etcd/etcd-report.ts';
import { manifestsOf } from '../../health/pods/desired.ts';
import { fullImageName } from '../../kubernetes/api/manifest.ts';
import type { SnapshotFile } from '../../machines/agent.ts';
import type { Reach } from '../../machines/transport.ts';
import { readableEncryption } from '../../pki/secrets/encryption.ts';
import { openPkiStore } from '../../pki/store.ts';
import { issueTemporary } from '../../pki/x509/temporary.ts';
import { encryptionConfig } from '../../render/api-server/encryption.ts';
import { API_SERVER_REPLACED, ETCD_REPLACED, startFiles } from '../../render/etcd/opened-snapshot.ts';
import type { PodComponent } from '../../render/layout.ts';
import { manifestFor, processOf } from '../../render/manifests/process.ts';
import { clientOf, refreshAll } from '../../session/connections.ts';
import type { Run } from '../../session/run.ts';
import { type ConnectedCluster, openSession } from '../../session/session.ts';
import { pause } from '../../util/concurrency.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { ensureImages } from '../apply/prepare/images.ts';
import { sentTo } from '../backup/snapshot.ts';
import { encryptsItself } from '../encryption-status.ts';

/** The port of the temporary kube-apiserver, on the loopback interface of the node. */
const PORT = 6449;
const START_SECONDS = 900;
/** Short, because a kube-apiserver that cannot read some objects serves the others, but never becomes ready. */
const READY_SECONDS = 30;
/** The node deletes an opened snapshot unless it is regularly asked to keep it. */
const KEEP_OPEN_INTERVAL_MS = 2000;

/** Flags of kube-apiserver that could give other clients access. */
const ACCESS_FLAGS = /^(?:authorization-.*|requestheader-.*|token-auth-file)$/;
export const SNAPSHOT_READER = 'snapshot-reader';

/** A snapshot on this machine, a path on the node, or a new snapshot of the node's etcd member. */
export type SnapshotSource = SnapshotFile | { readonly path: string } | { readonly url: string; readonly size: number };

export interface OpenedSnapshot {
  readonly api: ApiClient;
  readonly reach: () => Promise<Reach>;
  readonly credentials: Awaited<ReturnType<typeof issueTemporary>>;
  /** The checks of /readyz that fail. */
  readonly notReady: readonly string[];
  /** Aborted if the user interrupts the run, or the processes on the node have ended. */
  readonly signal: AbortSignal;
}

interface OneNode extends ConnectedCluster {
  readonly node: ManagedNode;
  readonly databaseBytes: number;
}

/** Connects to the control-plane nodes, and chooses one: by default not the leader of etcd, which has the most load. */
export async function onOneNode<T>(
  run: Run,
  directory: ClusterDirectory,
  name: string | undefined,
  work: (own: OneNode) => Promise<T>,
): Promise<T> {
  const { cluster } = directory.config;
  if (cluster.etcd.kind === 'external')
    throw new BootstrapError('usage', 'the etcd of this cluster is external, so its nodes cannot open snapshots');
  if (name !== undefined && nodeNamed(cluster, name).role !== 'control-plane')
    throw new BootstrapError('usage', `${name} is not a control-plane node`);

  const needed = new Set(name === undefined ? [] : [name]);
  await using session = await openSession(run, { ...directory, needed });
  const { connections } = session;
  await refreshAll(connections);
  const reports = await etcdReports([...connections.nodeClients.keys()], connections.nodeClients, 'answers');

  const follower = reports.find(({ status, serves }) => serves && status?.leaderId !== status?.memberId);
  const { controlPlane, unreachable } = connections;
  const preferred = name ?? follower?.node;
  const node = controlPlane.find((each) => each.name === preferred) ?? controlPlane[0];
  if (!node) throw [...unreachable.values()][0];

  const databaseBytes = Math.max(0, ...reports.map(({ status }) => status?.dbSize ?? 0));
  return await work({ ...session, node, databaseBytes });
}

/**
 * Runs etcd and kube-apiserver on a snapshot while `work` runs, with the images and flags in the node's file set.
 * @param access `read`: only the returned client has access, and cannot write
 * @throws BootstrapError `refused` if the node lacks memory, disk space or an image; `failed` if a process exits
 */
export async function withOpenedSnapshot<T>(
  run: Run,
  own: OneNode,
  source: SnapshotSource,
  access: 'read' | 'all',
  work: (opened: OpenedSnapshot) => Promise<T>,
): Promise<T> {
  const { node, connections } = own;
  const { agent, name } = node;
  const credentials = await issueTemporary({
    commonName: SNAPSHOT_READER,
    ...(access === 'all' && { organization: 'system:masters' }),
  });
  const { images, files } = await filesFor(own, credentials, access);
  await run.step(`pulling images on ${name}`, () => ensureImages(run, own.config.cluster, node, images));

  const id = `open-${randomBytes(6).toString('hex')}`;
  const ended = new AbortController();
  const signal = AbortSignal.any([run.signal, ended.signal]);
  let api: ApiClient | undefined;
  const keepOpen = async () => {
    while (!signal.aborted) {
      await agent.opened('keep', id);
      await pause(KEEP_OPEN_INTERVAL_MS, signal);
    }
  };

  try {
    // containerd stores an image with a digest without its tag
    const names = images.map((image) => fullImageName(image).replace(/:[^:/@]+@/, '@'));
    const pathOrSize = 'path' in source ? source.path : String(source.size);
    await agent.open(id, [pathOrSize, String(PORT), ...names], files);
    void keepOpen().catch((error: unknown) => ended.abort(error));

    // A local snapshot is copied to the node. The node names the copy after its `sha256`, so the ID is passed there.
    if ('read' in source) await agent.takeSnapshot({ ...source, sha256: id }, sentTo(run, name, source.size));
    if ('url' in source) await agent.opened('start', id, source.url);
    else await agent.opened('start', id);

    const reach = () => clientOf(connections, name).reach({ address: '127.0.0.1', port: PORT });
    const { authority, client } = credentials;
    const tls = { identity: '127.0.0.1', ca: authority.bundle, cert: client.certificate, key: client.key };
    const opened = openApi({ ...tls, reach: await reach(), what: 'the apiserver on the snapshot' });
    api = opened;
    const notReady = await run.step(`starting etcd and kube-apiserver on ${name}`, () => awaitApi(opened, signal));

    const result = await work({ api, reach, credentials, notReady, signal });
    ended.signal.throwIfAborted();
    return result;
  } catch (error) {
    const hasEndedOnNode = ended.signal.aborted && !run.signal.aborted;
    throw hasEndedOnNode ? ended.signal.reason : error;
  } finally {
    ended.abort();
    api?.close();
    await agent
      .opened('close', id)
      .catch(() => run.note('deletes the opened snapshot by itself within a minute', name));
  }
}

async function filesFor(
  { workspace, config, rendered, node: { fileSet, name } }: OneNode,
  { authority, server }: OpenedSnapshot['credentials'],
  access: 'read' | 'all',
) {
  const settingsOf = (component: PodComponent) => {
    const process = processOf(manifestFor(manifestsOf(fileSet), component)?.text ?? '', component);
    if (typeof process === 'string') throw new BootstrapError('failed', `${component}: ${process}`, { node: name });
    return process;
  };
  const etcd = settingsOf('etcd');
  const apiServer = settingsOf('kube-apiserver');

  const isReader = access === 'read';
  const needsReadableKeys = isReader && !encryptsItself(rendered);
  const encryption = needsReadableKeys
    ? encryptionConfig(await readableEncryption(config.cluster.encryption, openPkiStore(workspace.dir)))
    : undefined;

  const everything = { apiGroup: '*', namespace: '*', resource: '*', nonResourcePath: '*' };
  const rule = { user: SNAPSHOT_READER, readonly: true, ...everything };
  // a reader is authorized by ABAC: with RBAC, tokens from the time of the snapshot would have their rights again
  const policy = JSON.stringify({ apiVersion: 'abac.authorization.kubernetes.io/v1beta1', kind: 'Policy', spec: rule });

  // each of these files is named after the flag that refers to it
  const filesByFlag = Object.entries({
    'client-ca-file': authority.bundle,
    'tls-cert-file': server.certificate,
    'tls-private-key-file': server.key.reveal(),
    ...(encryption && { 'encryption-provider-config': encryption }),
    ...(isReader && { 'authorization-policy-file': policy }),
  });
  const flags = {
    ...Object.fromEntries(filesByFlag.map(([flag]) => [flag, flag])),
    'etcd-servers': 'http://127.0.0.1:2379',
    'bind-address': '127.0.0.1',
    // the cache would keep all objects in memory
    'watch-cache': 'false',
    ...(isReader && { 'authorization-mode': 'ABAC' }),
  };

  const droppedFlags = isReader ? [API_SERVER_REPLACED, ACCESS_FLAGS] : [API_SERVER_REPLACED];
  const files = [
    ...filesByFlag,
    ...startFiles('etcd', etcd, fileSet, { 'data-dir': 'data', 'unsafe-no-fsync': 'true' }, [ETCD_REPLACED]),
    ...startFiles('kube-apiserver', apiServer, fileSet, flags, droppedFlags),
  ];
  return {
    images: [etcd.image, apiServer.image],
    files: files.map(([path, content]) => ({ path, content: Buffer.from(content) })),
  };
}

/** In the output of /readyz, such as `etcd` in `[-]etcd failed`. */
const FAILED_CHECK_NAME = /(?<=^\[-\])\S+/gm;

/**
 * @returns the checks that still fail.
 * @throws BootstrapError if it does not respond at all
 */
async function awaitApi(api: ApiClient, signal: AbortSignal): Promise<readonly string[]> {
  const ask = () => api.request('GET', '/readyz', { query: { verbose: true }, signal });
  const responds = () =>
    ask().then(
      () => checkResult([]),
      (error: unknown) => checkResult([errorText(error)]),
    );
  const [connectionError] = await waitFor(responds, { seconds: scaled(START_SECONDS), pauseMs: 500, signal });
  if (connectionError) throw new BootstrapError('failed', connectionError);

  const isReady = async () => {
    const { status, text } = await ask();
    return checkResult(status === 200 ? [] : (text.match(FAILED_CHECK_NAME) ?? [`HTTP ${status}`]));
  };
  return waitFor(isReady, { seconds: scaled(READY_SECONDS), pauseMs: 300, signal });
}
