import { basename, dirname } from 'node:path/posix';
import { locate } from '../../config/tree.ts';
import { containerOf } from '../../kubernetes/api/manifest.ts';
import { valuesByName } from '../../kubernetes/flags/command-line.ts';
import { fileFlag, pathsInFlag, readsFileOnlyAtStart } from '../../kubernetes/flags/file-flags.ts';
import { errorFrom, withHint } from '../../kubernetes/problem.ts';
import { type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import { below, type Json, listAt, textAt } from '../../util/json.ts';
import { quote } from '../../util/text.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import { BLOCK_OF, KUBERNETES, PKI, SSL_CERTS } from '../layout.ts';
import type { FlagUse } from '../manifests/flag-use.ts';
import { isWithin, normalPath } from '../view/common.ts';
import { isSystemDirectory } from './node.ts';
import { placeOfFlag, type SettingPlace, settingPath } from './place.ts';

/** Checks that the files which the flags of a control-plane pod name are mounted in its container, and installed on the node. */

export type Mount = ReturnType<typeof mountsOf>[number];

/** The volume mounts of the component's container. */
export function mountsOf({ data, component }: Pick<DraftPod, 'data' | 'component'>) {
  return containerMounts(data, containerOf(data, component));
}

export function containerMounts(pod: Json, container: Json | undefined) {
  const volumes = listAt(pod, 'spec', 'volumes');
  return listAt(container, 'volumeMounts').map((mount) => {
    const name = textAt(mount, 'name');
    const volume = volumes.find((each) => textAt(each, 'name') === name);
    const path = textAt(volume, 'hostPath', 'path');
    return {
      name,
      mountPath: textAt(mount, 'mountPath'),
      readOnly: below(mount, 'readOnly') === true,
      /** Undefined if it is not a hostPath volume. */
      hostPath: path ? [path, textAt(mount, 'subPath')].filter(Boolean).join('/') : undefined,
    };
  });
}

/** The innermost mount that contains a path of the container. */
export function mountFor(mounts: readonly Mount[], path: string): Mount | undefined {
  let found: Mount | undefined;
  for (const mount of mounts) {
    if (isWithin(path, normalPath(mount.mountPath)) && mount.mountPath.length > (found?.mountPath.length ?? -1))
      found = mount;
  }
  return found;
}

/** The host path for a path in the container; the same path if it is not in a hostPath volume. */
export function onHost(mounts: readonly Mount[], path: string): string {
  const mount = mountFor(mounts, path);
  if (mount?.hostPath === undefined) return path;
  return normalPath(mount.hostPath + path.slice(normalPath(mount.mountPath).length));
}

export type FlagFile = ReturnType<typeof flagFiles>[number];

/** The files in the flags of a pod: with their paths in the container and on the host. */
export function flagFiles(pod: DraftPod) {
  const mounts = mountsOf(pod);
  return pod.flags.flatMap((use) => {
    const flag = fileFlag(pod.component, use.name);
    if (!flag || use.value === undefined) return [];
    const paths = pathsInFlag(pod.component, use.name, use.value);
    return paths.map((path) => ({ use, flag, path, mount: mountFor(mounts, path), source: onHost(mounts, path) }));
  });
}

/** Checks that all files in flags are mounted in the container, and writable if the process writes them. */
export function checkMounts(input: NodeInput, pod: DraftPod): readonly Diagnostic[] {
  const values = valuesByName(pod.flags);
  return [
    ...checkVolumes(input, pod, mountsOf(pod)),
    ...checkAbsolutePaths(pod),
    ...flagFiles(pod).flatMap((file) => checkMount(input, pod, file, values) ?? []),
  ];
}

function checkAbsolutePaths({ component, flags }: DraftPod): readonly Diagnostic[] {
  const relative = flags.filter(({ name, value = '', at }) => {
    const flag = fileFlag(component, name);
    const isRequiredPath = flag?.access === 'read' && flag.form === 'path' && !flag.isOptional;
    return at && isRequiredPath && /^[^/]/.test(value);
  });
  return relative.map(({ name, value = '', at }) => errorAt(at, `--${name}: ${quote(value)} is not an absolute path`));
}

const MOUNTED_BY_RUNTIME = ['/dev', '/proc', '/sys'];

/** @param values the values of all flags of the pod, by flag name */
function checkMount(
  input: NodeInput,
  pod: DraftPod,
  { use, flag, path, mount }: FlagFile,
  values: ReadonlyMap<string, readonly string[]>,
): Diagnostic | undefined {
  const { component } = pod;
  if (MOUNTED_BY_RUNTIME.some((dir) => isWithin(path, dir))) return undefined;
  if (!mount) return flag.isOptional ? undefined : notMounted(input, pod, use, path);
  if (flag.holds === 'database' && mount.hostPath === undefined) {
    const message = `--${use.name}: etcd would lose its data with its pod, because the volume "${mount.name}" is not a directory of the node`;
    return errorAt(placeOfFlag(input, component, use), message, 'use a hostPath volume');
  }

  // a mount of a single file keeps showing the old content after that file was replaced on the host
  const isReloaded =
    flag.access === 'read' && !readsFileOnlyAtStart(component, use.name, input.cluster.version.minor, values);
  if (isReloaded && mount.mountPath === path && flag.is !== 'directory') {
    const message = `${component} reloads ${path} when it changes, but would not see a new file, because the volume "${mount.name}" mounts only this file`;
    const hint =
      separateDirectoryHint(use, dirname(path)) ?? `mount its directory: hostPath and mountPath ${dirname(path)}`;
    return warningAt(placeOfVolume(input, pod, mount.name), message, hint);
  }

  if (flag.access !== 'write' || !mount.readOnly) return undefined;
  const message = `${component} writes ${path}, but the volume "${mount.name}" is mounted read-only at ${mount.mountPath}`;
  return errorAt(placeOfFlag(input, component, use), message);
}

/**
 * Files in the user's flags that the cluster file does not install on the node. Only warnings, because they may be installed by other
 * means.
 */
export function checkDelivered(
  input: NodeInput,
  pods: readonly DraftPod[],
  rendered: readonly string[],
): readonly Diagnostic[] {
  const installed = new Set([...rendered, ...input.node.files.map(({ path }) => normalPath(path))]);
  const systemDirs = [SSL_CERTS, ...input.cluster.hostCACertDirs.map(normalPath)];

  // only flags that the user has set (`use.at`), with a file that the process reads from the host
  const isMissing = ({ use, flag, mount, source }: FlagFile): boolean => {
    if (!use.at || flag.access !== 'read' || flag.is !== 'file' || !mount?.hostPath) return false;
    // before 1.36, a missing file is only logged
    if (use.name === 'allow-metric-labels-manifest' && input.cluster.version.minor < 36) return false;
    return !installed.has(source) && !systemDirs.some((dir) => isWithin(source, dir));
  };

  return pods.flatMap((pod) =>
    flagFiles(pod)
      .filter(isMissing)
      .map((file) => notInstalled(pod, file)),
  );
}

function notInstalled(pod: DraftPod, { use, source }: FlagFile): Diagnostic {
  // etcd reads revocation lists only when a client connects
  const isReadLate = use.name.endsWith('-crl-file');
  const effect = isReadLate ? 'rejects all connections' : 'does not start';
  const message = `--${use.name}: ${pod.component} ${effect} without ${source}, which the cluster file does not install`;
  const warning = warningAt(
    use.at,
    message,
    `add to spec.files: ${filesEntryFor(source)}; or install it by other means`,
  );
  // with `dependsOnNode`, `config validate` treats the warning as an error
  return isWithin(source, KUBERNETES) && !isReadLate ? { ...warning, dependsOnNode: true } : warning;
}

/** An entry of `spec.files` for a file next to the cluster file. */
const filesEntryFor = (path: string): string => `{path: ${path}, source: ${basename(path)}}`;

/** The place of the user's volume of that name, or of the list to which it can be added. */
export function placeOfVolume({ node }: NodeInput, { component }: DraftPod, name: string): SettingPlace {
  const block = BLOCK_OF[component];
  const volume = node[block].extraVolumes.find((each) => each.name === name);
  return volume?.at ?? { ...locate(node.blocks, [block, 'extraVolumes']), searchText: name };
}

function notMounted(input: NodeInput, { component }: DraftPod, use: FlagUse, path: string): Diagnostic {
  const { access, is, holds } = fileFlag(component, use.name) ?? {};
  const at = placeOfFlag(input, component, use);
  const directory = is === 'directory' ? path : dirname(path);
  const name = volumeNameFor(directory);
  const hintFor = (options: string) =>
    separateDirectoryHint(use, directory) ??
    `add to ${settingPath(component, 'extraVolumes')}: {name: ${name}, hostPath: ${directory}, mountPath: ${directory}, ${options}}`;

  if (access === 'write') {
    const message = `what ${component} writes to ${path} is lost when its container terminates, because no volume is mounted there`;
    const hint = hintFor('pathType: DirectoryOrCreate');
    if (use.name === 'data-dir') return errorAt(at, message, 'set spec.etcd.local.dataDir instead of --data-dir');
    if (holds === 'database') return errorAt(at, message, hint);
    const problem = warningAt(at, message, hint);
    return holds ? asUnsafe('lost-writes', `${component} --${use.name}=${use.value}`, problem) : problem;
  }

  const needsFile = access === 'read' && is !== 'directory' && !separateDirectoryHint(use, directory);
  const volumeHint = hintFor('readOnly: true, pathType: Directory');
  const hint = needsFile ? `${volumeHint}; and the file to spec.files: ${filesEntryFor(path)}` : volumeHint;
  return errorAt(at, `--${use.name}: no volume of ${component} is mounted at ${path}`, hint);
}

/** A DNS label: `/etc/my_app` → `etc-my-app`. */
function volumeNameFor(directory: string): string {
  const name = directory
    .slice(1)
    .toLowerCase()
    .replace(/[^a-z0-9]+/g, '-')
    .replace(/^-|-$/g, '');
  return name.slice(0, 63) || 'files';
}

/** If this directory should not be mounted completely, the advice to move the file out of it; otherwise undefined. */
function separateDirectoryHint({ name }: FlagUse, directory: string): string | undefined {
  // with all of /etc/kubernetes, each process could read the keys and kubeconfigs of the others
  return isSystemDirectory(directory) || isWithin(PKI, directory)
    ? `move it to a separate directory, such as ${KUBERNETES}/${name}, and mount that`
    : undefined;
}

/** Errors for which the kubelet rejects the pod: a path with two mounts, or a mount without its volume. */
function checkVolumes(input: NodeInput, pod: DraftPod, mounts: readonly Mount[]): readonly Diagnostic[] {
  const { component, data } = pod;
  const userVolumes = new Set(input.node[BLOCK_OF[component]].extraVolumes.map(({ name }) => name));
  const volumes = new Set(listAt(data, 'spec', 'volumes').map((volume) => below(volume, 'name')));

  const diagnostics: Diagnostic[] = [];
  for (const [i, { name, mountPath }] of mounts.entries()) {
    const other = mounts.slice(0, i).find((each) => normalPath(each.mountPath) === normalPath(mountPath));
    if (other) {
      const added = userVolumes.has(name) ? name : other.name;
      const existing = userVolumes.has(name) ? other.name : name;
      const problem = withHint(
        `${component}: the volumes "${other.name}" and "${name}" are both mounted at ${mountPath}`,
        `to replace the other volume, use its name ("${existing}") for yours`,
      );
      diagnostics.push(errorFrom(placeOfVolume(input, pod, added), problem));
    }

    if (!volumes.has(name)) {
      const message = `${component}: the volume "${name}" for ${mountPath} does not exist`;
      diagnostics.push(errorAt(placeOfVolume(input, pod, name), message));
    }
  }
  return diagnostics;
}
