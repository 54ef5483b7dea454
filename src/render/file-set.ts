import { dirname, resolve } from 'node:path/posix';
import { isSecret } from '../config/secrecy/secrecy.ts';
import { locate } from '../config/tree.ts';
import type { Component } from '../kubernetes/component.ts';
import { valuesByName } from '../kubernetes/flags/command-line.ts';
import { pathsInFlag, readsFileOnlyAtStart } from '../kubernetes/flags/file-flags.ts';
import { readGates } from '../kubernetes/flags/gates.ts';
import { minorFacts } from '../kubernetes/versions/facts.ts';
import {
  type FileEffect,
  makeNodeFiles,
  type NodeDirectory,
  type NodeFile,
  type NodeFiles,
} from '../node-files/node-files.ts';
import { keepOpen } from '../node-files/secret-files.ts';
import type { Pki } from '../pki/pki.ts';
import { suggest } from '../util/advice.ts';
import { type Diagnostic, errorAt } from '../util/errors.ts';
import { below, type Json, type JsonMap } from '../util/json.ts';
import { emitYaml } from '../util/yaml-emit.ts';
import { type Mount, mountsOf, onHost } from './check/mounts.ts';
import type { DraftPod } from './context.ts';
import { extendedPaths } from './credentials/extension.ts';
import { certificatePath } from './credentials/pki-files.ts';
import { manifestPath, type NodeDraft } from './draft-node.ts';
import { etcdOwner } from './etcd/etcd-user.ts';
import {
  AUTHENTICATION_AT_START,
  AUTHENTICATION_CONFIG,
  ENCRYPTION_CONFIG,
  ETCD_PART,
  ETCD_PKI,
  KUBELET_CLIENT_CERTIFICATE,
  KUBELET_DROP_IN,
  KUBELET_UNIT,
  MANIFESTS,
  PKI,
  POD_SERVER_CA,
  STOPPED_PODS,
} from './layout.ts';
import type { FlagUse } from './manifests/flag-use.ts';
import { AUTHORITY, dataReader, filesNamedIn, RELOADED, type ReadData } from './manifests/named-files.ts';
import { inputsDigest, isStartFile, stampPod } from './manifests/stamp.ts';
import { ROOT } from './node-files.ts';
import { markSecrets, markUserFile, podHasSecret, withPrivateMode } from './secret-values.ts';
import { stampStaticPods } from './static-pods/draft-static-pods.ts';
import { manifestFile, stoppedFile } from './static-pods/static-pod.ts';
import { isWithin } from './view/common.ts';
import { podUrl } from './view/kubelet.ts';

/**
 * The second step of rendering a node: completes its draft (`draft-node.ts`), and records for each file what a change of it restarts.
 * "Start files" are those that a process reads only at startup.
 */

type PlainFile = Omit<NodeFile, 'effect'> & Partial<Pick<NodeFile, 'effect'>>;

/** The result of rendering a node's draft. */
interface NodeOutput {
  readonly fileSet: NodeFiles;
  /** Pods that its kubelet gets by URL. */
  readonly served: readonly JsonMap[];
  /** One of them is secret, or has a secret value. */
  readonly servesSecrets: boolean;
}

/** Returns the digest of a pod's start files, if the caller already knows it. It is then used instead of being computed. */
export type KnownInputs = (node: string, pod: string) => string | undefined;

/** The files that each process of a node reads only at startup. */
function startFilesOf(draft: NodeDraft) {
  const { cluster, node } = draft.input;
  const minor = cluster.version.minor;
  const documents = [...draft.kubeconfigs, ...draft.policies].map(({ path, data }) => [path, data] as const);
  const read = dataReader(new Map<string, Json>(documents), node.files);

  const byPod = new Map<string, ReadonlySet<string>>([
    // an emulated older minor version reads files like that version
    ...draft.pods.map(
      (pod) => [pod.component, podStartFiles(pod, cluster.upgradedFrom?.minor ?? minor, read)] as const,
    ),
    ...draft.balancer.pods.map(({ name, starts: files }) => [name, files] as const),
  ]);
  const ofKubelet = new Set([
    ...kubeletStartFiles(draft.kubelet?.flags ?? [], minor, read),
    // crypto/x509, SystemCertPool: all files in SSL_CERT_DIR are only read once
    ...(podUrl(cluster, node) ? [POD_SERVER_CA] : []),
  ]);
  return { byPod, ofKubelet };
}

function reloadsServingCertificate({ kubelet }: NodeDraft): boolean {
  const gate = 'ReloadKubeletServerCertificateFile';
  const ofFlags = readGates(valuesByName(kubelet?.flags ?? []).get('feature-gates') ?? []);
  return (ofFlags.get(gate) ?? below(kubelet?.config, 'featureGates', gate)) !== false;
}

/** Rejects spec.pki.extendOnNodes if a process would not notice that its certificate was extended. */
export function checkExtension(draft: NodeDraft): readonly Diagnostic[] {
  const { cluster, node } = draft.input;
  const paths = [...extendedPaths(cluster, node, draft.pkiFiles).values()].flat();
  if (!paths.length) return [];

  const { byPod, ofKubelet } = startFilesOf(draft);
  // a bind mount of a single file never shows the file that has replaced it
  const mountsByPod = draft.pods.map(
    (pod) => [pod.component, new Set(mountsOf(pod).map((each) => each.hostPath))] as const,
  );
  const servingCertificate = reloadsServingCertificate(draft) ? [] : [certificatePath('kubelet-server')];
  const readers = [...byPod, ['kubelet', new Set([...ofKubelet, ...servingCertificate])] as const];
  return paths.flatMap((path) => {
    const readingOnce = readers.find(([, files]) => isStartFile(files, path));
    const mountingFile = mountsByPod.find(([, files]) => files.has(path));
    const [process] = readingOnce ?? mountingFile ?? [];
    if (process === undefined) return [];

    const message = `${process} reads ${path} only at startup, and nodes restart nothing when they extend a certificate`;
    const hint = `change the flag, volume or feature gate that causes this, or set spec.pki.extendOnNodes to false and use ${suggest('bootstrap certs schedule')}`;
    return [errorAt(locate(cluster.spec, ['pki', 'extendOnNodes']), message, hint)];
  });
}

/** Adds certificates and digests to a node's draft, and returns its files and the pods that are served by URL. */
export function nodeOutput(draft: NodeDraft, pki: Pki, knownDigest: KnownInputs = () => undefined): NodeOutput {
  const { cluster, node, openFiles } = draft.input;
  const files = [...draftContents(draft, pki), ...userFiles(draft)];

  const userPods = stampStaticPods(draft.staticPods, node.files);
  const running = userPods.filter(({ via, isStopped }) => via === 'file' && !isStopped);
  const stopped = userPods.filter(({ via, isStopped }) => via === 'file' && isStopped);

  const { byPod, ofKubelet: startFilesOfKubelet } = startFilesOf(draft);
  const startFilesByPod = new Map([...byPod, ...running.map((pod) => [pod.podName, pod.starts] as const)]);

  const userManifest = (
    { data, isSecret: sensitive = false }: (typeof userPods)[number],
    path: string,
    pod?: string,
  ) => {
    const file = { ...manifest(path, emitYaml(data), pod), sensitive };
    return markUserFile(cluster, file, podHasSecret(cluster, data));
  };

  const pods = [...draft.pods, ...draft.balancer.pods.map(({ name, data }) => ({ component: name, data }))];
  const manifests = [
    ...pods.map(({ component, data }) => {
      const digest =
        knownDigest(node.name, component) ?? inputsDigest(startFilesByPod.get(component) ?? new Set(), files);
      return manifest(manifestPath(component), emitYaml(stampPod(data, digest)), component);
    }),
    ...running.map((each) => userManifest(each, manifestFile(each.pod), each.podName)),
  ];
  const withEffects = [
    ...files.map(
      (file): NodeFile => ({
        ...file,
        effect: file.effect ?? effectOf(file.path, startFilesByPod, startFilesOfKubelet),
      }),
    ),
    ...stopped.map((each) => userManifest(each, stoppedFile(each.pod))),
  ];

  const userPaths = new Set(node.files.map(({ path }) => path));
  const all = [...withEffects, ...manifests].map((file) =>
    userPaths.has(file.path) ? file : markSecrets(cluster, file),
  );
  const served = userPods.filter(({ via, isStopped }) => via === 'http' && !isStopped);
  return {
    fileSet: keepOpen(makeNodeFiles(node.name, directories(draft), all), openFiles),
    served: served.toSorted((a, b) => (a.podName < b.podName ? -1 : 1)).map(({ data }) => data),
    servesSecrets: served.some((pod) => pod.isSecret || podHasSecret(cluster, pod.data)),
  };
}

/** A manifest file. Without `pod`, the file is only stored, and a change restarts nothing. */
const manifest = (path: string, text: string, pod?: string): NodeFile => ({
  path,
  content: Buffer.from(text),
  mode: 0o600,
  owner: ROOT,
  sensitive: false,
  effect: pod === undefined ? { kind: 'none' } : { kind: 'manifest', pod },
});

function effectOf(
  path: string,
  startFilesByPod: ReadonlyMap<string, ReadonlySet<string>>,
  startFilesOfKubelet: ReadonlySet<string>,
): FileEffect {
  const isDropIn = dirname(path) === dirname(KUBELET_DROP_IN) && path.endsWith('.conf');
  if (isDropIn || path === KUBELET_UNIT) return { kind: 'kubelet-unit' };

  const pods = [...startFilesByPod].filter(([, files]) => isStartFile(files, path)).map(([pod]) => pod);
  const isForKubelet = isStartFile(startFilesOfKubelet, path);
  if (pods.length) return { kind: 'pods', pods, ...(isForKubelet && { kubelet: true }) };
  return isForKubelet ? { kind: 'kubelet' } : { kind: 'none' };
}

function directories({ input: { cluster, node }, pods, staticPods, pkiFiles }: NodeDraft): readonly NodeDirectory[] {
  const directory = (path: string, mode: number): NodeDirectory => ({ path, mode, owner: ROOT });
  const holds = (dir: string) => pkiFiles.some(({ path }) => isWithin(path, dir));
  const hasStoppedPods = staticPods.some((pod) => pod.isStopped && pod.via === 'file');
  const runsEtcd = node.role === 'control-plane' && cluster.etcd.kind === 'local';

  return [
    directory(MANIFESTS, 0o700),
    ...(hasStoppedPods ? [directory(STOPPED_PODS, 0o700)] : []),
    ...PKI_DIRECTORIES.filter(holds).map((path) => directory(path, 0o755)),
    ...(runsEtcd ? [{ path: node.etcd.dataDir, mode: 0o700, owner: etcdOwner(pods) }] : []),
  ];
}

/** Directories for certificates; each is only created if it contains files. */
const PKI_DIRECTORIES = [
  PKI,
  `${PKI}/controller-manager`,
  dirname(ENCRYPTION_CONFIG),
  // a restrictive umask must not lock out the user of etcd
  ETCD_PART,
  ETCD_PKI,
  dirname(KUBELET_CLIENT_CERTIFICATE),
  `${PKI}/kube-vip`,
  `${PKI}/scheduler`,
  POD_SERVER_CA,
];

function draftContents({ files }: NodeDraft, pki: Pki): readonly PlainFile[] {
  return files.flatMap((file) => {
    const text = file.content(pki);
    return text === undefined ? [] : { ...file, content: Buffer.from(text) };
  });
}

function userFiles({ input: { cluster, node } }: NodeDraft): readonly PlainFile[] {
  return node.files.map(({ path, content, mode, owner, sensitive, looksSecret, hasDefaultMode }) => {
    // `looksSecret` is undefined for a template, whose filled text is checked here. A secret in it does not make the file
    // `sensitive`, so that the plan can still show its other lines
    const hasSecret = looksSecret ?? isSecret({ kind: 'file', path, content });
    const file = markUserFile(
      cluster,
      { path, content, mode, owner, sensitive: sensitive || looksSecret === true },
      hasSecret,
    );
    return file.isOfUser && hasDefaultMode ? withPrivateMode(file) : file;
  });
}

/**
 * The files and directories on the host that a pod's process reads only at startup. For the controller-manager and the
 * scheduler, CAs always count as such files. They may notice a new CA, but only after five minutes, for which a rotation would
 * have to wait, and restarting them causes no interruption.
 */
function podStartFiles(pod: DraftPod, minor: number, read: ReadData): ReadonlySet<string> {
  const reloads = pod.component === 'kube-apiserver' && minorFacts(minor).clientsReloadAuthorities;
  const files = [...startFiles(pod.component, pod.flags, minor, read, mountsOf(pod), reloads)];
  // with OIDC issuers, which kube-apiserver reloads, only a change of the copy without them must restart it
  const hasCopy = read(AUTHENTICATION_AT_START) !== undefined;
  return new Set(files.map((path) => (hasCopy && path === AUTHENTICATION_CONFIG ? AUTHENTICATION_AT_START : path)));
}

/**
 * The files that the kubelet reads only at startup. With certificate rotation, it never reloads the CA in its
 * kubeconfig, because it creates its own transport with fixed root certificates.
 */
function kubeletStartFiles(flags: readonly FlagUse[], minor: number, read: ReadData): ReadonlySet<string> {
  return startFiles('kubelet', flags, minor, read, [], false);
}

/** The host paths of the files in flags that are read only at startup, and of the files that these refer to. */
function startFiles(
  component: Component,
  flags: readonly FlagUse[],
  minor: number,
  read: ReadData,
  mounts: readonly Mount[],
  reloadsAuthorities: boolean,
): ReadonlySet<string> {
  const values = valuesByName(flags);
  const found = new Set<string>();
  const reloaded = reloadsAuthorities ? [...RELOADED, AUTHORITY] : RELOADED;

  const add = (path: string) => {
    const file = onHost(mounts, path);
    if (found.has(file)) return;
    found.add(file);
    for (const other of filesNamedIn(read(file), reloaded)) add(resolve(dirname(path), other));
  };

  for (const [name, given] of values) {
    if (!readsFileOnlyAtStart(component, name, minor, values)) continue;
    for (const path of given.flatMap((value) => pathsInFlag(component, name, value))) add(path);
  }
  return found;
}
