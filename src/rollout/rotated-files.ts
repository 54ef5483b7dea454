import { ETCD_MANIFEST } from '../health/connect/managed-node.ts';
import { containerOf, readManifest } from '../kubernetes/api/manifest.ts';
import { makeNodeFiles, type NodeFile, type NodeFiles, stateOf } from '../node-files/node-files.ts';
import type { Subject } from '../pki/rotation/phases.ts';
import { SERVER_TRUST_FILE } from '../render/credentials/pki-files.ts';
import { originalOf } from '../render/credentials/pki-parts.ts';
import { manifestPath } from '../render/draft-node.ts';
import { keepingFirstFlags } from '../render/etcd/initial-cluster.ts';
import { ENCRYPTION_CONFIG, ENCRYPTION_PROVIDERS, PKI, type PodComponent } from '../render/layout.ts';
import { changeContainer } from '../render/manifests/overlay.ts';
import { restampPod } from '../render/manifests/stamp.ts';
import { isWithin } from '../render/view/common.ts';
import { asDesired, fileAt, isOfPki, withCertificates } from '../rules/renewal.ts';
import { below, isMap, type Json, type JsonMap, listAt, sameJson, textAt, withEntries } from '../util/json.ts';
import { emitYaml } from '../util/yaml-emit.ts';
import { hasSameFiles } from './renewed-files.ts';

/**
 * Builds the files of a node for one phase of a rotation of CAs or keys, without applying any other change of the
 * cluster file.
 */

/** Files that a rotation can add to a node or remove from it, and the parts of the pod that uses them. */
interface OptionalFiles {
  readonly paths: readonly string[];
  readonly pod: PodComponent;
  readonly flags: RegExp;
  /** The names of volumes. */
  readonly volumes?: RegExp;
}

const OPTIONAL_FILES: Partial<Readonly<Record<Subject, OptionalFiles>>> = {
  // the cluster CA: which of these files exist depends on whether the CA is external, or an intermediate CA
  kubernetes: {
    paths: [`${PKI}/ca.key`, `${PKI}/ca.crt`, SERVER_TRUST_FILE],
    pod: 'kube-controller-manager',
    flags: /^--(cluster-signing-(cert|key)|root-ca)-file=/,
  },
  encryption: {
    paths: [ENCRYPTION_CONFIG, ENCRYPTION_PROVIDERS],
    pod: 'kube-apiserver',
    flags: /^--encryption-provider-config(-automatic-reload)?=/,
    volumes: /^kms-\d+$/,
  },
};

/**
 * The files of a node in a phase of a rotation: its current files, with the certificates, keys and encryption of the desired file set.
 * Everything else is kept, whichever release or cluster file it is from.
 * @param userPaths files of the user, which are kept
 */
export function rotatedFiles(
  current: NodeFiles,
  desired: NodeFiles,
  subjects: readonly Subject[],
  userPaths: ReadonlySet<string> = new Set(),
): NodeFiles {
  let rotated = withCertificates(current, desired, userPaths);
  for (const subject of subjects) {
    const optional = OPTIONAL_FILES[subject];
    if (optional) rotated = withOptional(rotated, desired, optional);
  }
  if (!hasSameFiles(rotated, desired)) return rotated;

  // the contents are equal, but the desired file set is preferred, because only it lists the pods that read each file
  return keepingFirstFlags(desired, fileAt(rotated, ETCD_MANIFEST)?.content);
}

/** The paths of the CAs, keys and encryption settings that differ between two file sets of a node. */
export function differingTrust(a: NodeFiles, b: NodeFiles): readonly string[] {
  const digestIn = (fileSet: NodeFiles, path: string) => {
    const file = fileAt(fileSet, path);
    return file && stateOf(file).sha256;
  };

  const paths = new Set([...a.files, ...b.files].map(({ path }) => path).filter(isTrust));
  return [...paths].filter((path) => digestIn(a, path) !== digestIn(b, path));
}

/** Whether a file belongs to a CA or the service account key, or lists the encryption providers. */
export const isTrust = (path: string): boolean =>
  path === ENCRYPTION_PROVIDERS || (isOfPki(path) && /[/-](ca|ca-bundle|sa)\.\w+$/.test(path));

const hasFile = (fileSet: NodeFiles, path: string): boolean => fileAt(fileSet, path) !== undefined;

/** Adds, replaces or removes the optional files as in the desired file set, and updates the pod that uses them. */
function withOptional(fileSet: NodeFiles, desired: NodeFiles, optional: OptionalFiles): NodeFiles {
  const isOptional = ({ path }: NodeFile) => optional.paths.includes(originalOf(path));
  const isAddedOrRemoved = optional.paths.some((path) => hasFile(fileSet, path) !== hasFile(desired, path));
  // the copies for a component (spec.leastPrivilege) stay where its manifest expects them
  const withDesiredContent = (file: NodeFile) => ({
    ...(fileAt(desired, originalOf(file.path)) ?? file),
    path: file.path,
  });
  const optionalFiles = isAddedOrRemoved
    ? desired.files.filter(isOptional)
    : fileSet.files.filter(isOptional).map(withDesiredContent);
  const files = [...fileSet.files.filter((file) => !isOptional(file)), ...optionalFiles];

  const isNeeded = (directory: string) => optionalFiles.some(({ path }) => isWithin(path, directory));
  const exists = (directory: string) => fileSet.directories.some(({ path }) => path === directory);
  const newDirectories = desired.directories.filter(({ path }) => isNeeded(path) && !exists(path));

  const updated = files.map((file) =>
    file.path === manifestPath(optional.pod) ? withPodParts(file, files, desired, optional) : file,
  );
  return makeNodeFiles(fileSet.node, [...fileSet.directories, ...newDirectories], updated);
}

/** The manifest with the flags, mounts and volumes that the desired manifest has for the optional files. */
function withPodParts(
  manifest: NodeFile,
  files: readonly NodeFile[],
  desired: NodeFiles,
  optional: OptionalFiles,
): NodeFile {
  const pod = readManifest(manifest.content);
  const next = readManifest(fileAt(desired, manifest.path)?.content ?? '');
  if (!pod || !next || sameJson(partsOf(pod, optional), partsOf(next, optional))) return manifest;

  // the desired manifest is preferred if it differs only in these parts; otherwise they are merged into the current one
  const withoutParts = (each: JsonMap) => withParts(each, { flags: [], mounts: [], volumes: [] }, optional);
  const changed = restampPod(withParts(pod, partsOf(next, optional), optional));
  return asDesired(manifest, files, desired, withoutParts) ?? { ...manifest, content: Buffer.from(emitYaml(changed)) };
}

type PodParts = Readonly<Record<'flags' | 'mounts' | 'volumes', readonly Json[]>>;

/** Whether a word of the command, a mount or a volume belongs to the optional files. */
const isPart = (value: Json, { flags, volumes }: OptionalFiles): boolean =>
  typeof value === 'string' ? flags.test(value) : volumes?.test(textAt(value, 'name')) === true;

function partsOf(pod: JsonMap, optional: OptionalFiles): PodParts {
  const container = containerOf(pod, optional.pod);
  const keepParts = (values: readonly Json[]) => values.filter((value) => isPart(value, optional));
  return {
    flags: keepParts(listAt(container, 'command')),
    mounts: keepParts(listAt(container, 'volumeMounts')),
    volumes: keepParts(listAt(pod, 'spec', 'volumes')),
  };
}

function withParts(pod: JsonMap, parts: PodParts, optional: OptionalFiles): JsonMap {
  const dropParts = (values: readonly Json[]) => values.filter((value) => !isPart(value, optional));
  const changed = changeContainer(pod, optional.pod, (container) => ({
    command: [...dropParts(listAt(container, 'command')), ...parts.flags],
    volumeMounts: [...dropParts(listAt(container, 'volumeMounts')), ...parts.mounts],
  }));

  const spec = below(changed, 'spec');
  const volumes = [...dropParts(listAt(spec, 'volumes')), ...parts.volumes];
  return isMap(spec) ? withEntries(changed, { spec: withEntries(spec, { volumes }) }) : changed;
}
