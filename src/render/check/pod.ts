import type { Patch } from '../../config/cluster.ts';
import { at, locate } from '../../config/tree.ts';
import { containerOf } from '../../kubernetes/api/manifest.ts';
import { compareQuantities } from '../../kubernetes/values/quantity.ts';
import { type Diagnostic, errorAt, warningAt } from '../../util/errors.ts';
import { below, isMap } from '../../util/json.ts';
import { asUnsafe } from '../../util/unsafe-setting.ts';
import type { DraftPod, NodeInput } from '../context.ts';
import { pkiFiles } from '../credentials/pki-files.ts';
import { BLOCK_OF, ETCD_PART, ETCD_PKI, KUBERNETES, PKI, PKI_PARTS, type PodComponent } from '../layout.ts';
import { type FieldDiagnostic, placeInPatch } from '../manifests/patch.ts';
import { isWithin, normalPath } from '../view/common.ts';
import { type FlagFile, flagFiles, type Mount, mountsOf, placeOfVolume } from './mounts.ts';
import { placeOfFlag, settingPath } from './place.ts';

/** Checks of a control-plane pod after the user's settings and patches were merged into it. `manifests/draft-pods.ts` runs them. */

/** If a variable is set twice, only the last value applies, so the others are mistakes. */
export function checkEnvs({ node }: NodeInput, component: PodComponent): readonly Diagnostic[] {
  const block = BLOCK_OF[component];
  const names = node[block].extraEnvs.map(({ name }) => name);
  return names.flatMap((name, i) => {
    const first = names.indexOf(name);
    if (first === i) return [];
    const place = locate(node.blocks, [block, 'extraEnvs', i, 'name']);
    return [warningAt(place, `${JSON.stringify(name)} is set twice, also at [${first}]; only the last value applies`)];
  });
}

/** The kubelet rejects pods that request more than their limit; the requests in the template count too. */
export function checkRequests({ node }: NodeInput, { component, data }: DraftPod): readonly Diagnostic[] {
  const resources = below(containerOf(data, component), 'resources');
  const requests = below(resources, 'requests');
  const limits = below(resources, 'limits');
  if (!isMap(requests) || !isMap(limits)) return [];

  return Object.entries(limits).flatMap(([name, limit]) => {
    const request = requests[name];
    if (compareQuantities(request, limit) !== 1) return [];

    const block = BLOCK_OF[component];
    const isRequestSetByUser = at(node.blocks, [block, 'resources', 'requests', name]) !== undefined;
    const message = `${component}: the limit of ${name} is ${limit}, less than the ${request} that it requests`;
    const place = locate(node.blocks, [block, 'resources', 'limits', name]);
    return errorAt(place, message, isRequestSetByUser ? undefined : `also set requests.${name}`);
  });
}

/** The directory of the program in all component images. */
const PROGRAMS = '/usr/local/bin';

/** Volumes that hide the program, or files that are mounted by default. */
export function checkHidingVolumes(input: NodeInput, pod: DraftPod): readonly Diagnostic[] {
  const mounts = mountsOf(pod);
  return mounts.flatMap(({ name, mountPath, hostPath }) => {
    const path = normalPath(mountPath);
    const at = placeOfVolume(input, pod, name);
    const subject = `${pod.component}: the volume "${name}" at ${mountPath}`;

    if (isWithin(`${PROGRAMS}/${pod.component}`, path))
      return errorAt(at, `${subject} hides the program ${PROGRAMS}/${pod.component} of the image`);

    // our PKI directories are mounted inside this volume. If it is a different directory of the host, the runtime would create
    // their mount points in it
    const inner = [PKI, ETCD_PKI].filter((dir) => dir !== path && isWithin(dir, path) && hostPath !== path);
    const hidden = inner.find((dir) => mounts.some((mount) => mount.mountPath === dir)) ?? inner[0];
    if (!hidden || path === PKI) return [];

    const message = `${subject} is ${hostPath ?? 'not a directory of the host'}, but ${hidden} is mounted inside of it: the runtime would create directories there`;
    return warningAt(at, message, `use a path next to ${KUBERNETES} or below it, not above`);
  });
}

/** Reports volumes that map the path in a flag to a different place on the host than the rendered file or the etcd data. */
export function checkSources(input: NodeInput, pod: DraftPod): readonly Diagnostic[] {
  const { cluster, node } = input;
  const { component } = pod;
  const rendered = new Set([
    ...pkiFiles(cluster, node).map((file) => file.path),
    `${KUBERNETES}/controller-manager.conf`,
    `${KUBERNETES}/scheduler.conf`,
  ]);
  const userFiles = new Set(node.files.map((file) => file.path));

  const problemOf = ({ use, path, source }: FlagFile, mount: Mount): Diagnostic | undefined => {
    // with spec.leastPrivilege, a pod mounts its own copy of the PKI directory, which has only rendered files
    const isInOwnPkiCopy = [PKI_PARTS, ETCD_PART].some((parts) => isWithin(source, parts));
    if (isInOwnPkiCopy) {
      if (rendered.has(path)) return undefined;
      const message = `${component} cannot read ${path} (--${use.name}): with spec.leastPrivilege, it only has access to the rendered files in ${PKI} that it needs`;
      const hint = `move the file to a separate directory, such as ${KUBERNETES}/${use.name}, and mount that with ${settingPath(component, 'extraVolumes')}`;
      return errorAt(placeOfFlag(input, component, use), message, hint);
    }

    const at = placeOfVolume(input, pod, mount.name);
    const isSourceInstalled = rendered.has(source) || userFiles.has(source);
    if (rendered.has(path) && !isSourceInstalled) {
      const message = `${component}: ${path} (--${use.name}) is rendered on the host at this path, but the volume "${mount.name}" mounts ${source} there, which is not rendered`;
      return errorAt(at, message, `set its hostPath to ${mount.mountPath}`);
    }

    const isDataDir = component === 'etcd' && use.name === 'data-dir' && path === node.etcd.dataDir;
    if (!isDataDir || source === path) return undefined;
    const message = `etcd: its data would be in ${source}, but spec.etcd.local.dataDir is ${path}`;
    return asUnsafe('etcd-data-volume', source, warningAt(at, message, `set spec.etcd.local.dataDir to ${source}`));
  };

  // only the first problem of each volume is reported
  const diagnostics = new Map<string, Diagnostic>();
  for (const file of flagFiles(pod)) {
    const { mount } = file;
    if (!mount?.hostPath || diagnostics.has(mount.name)) continue;

    const problem = problemOf(file, mount);
    if (problem) diagnostics.set(mount.name, problem);
  }
  return [...diagnostics.values()];
}

/**
 * Moves each diagnostic to the patch that causes it. Diagnostics that also occur without patches are unchanged.
 * @param check returns the errors after the first `count` patches
 */
export function blamePatches(
  diagnostics: readonly FieldDiagnostic[],
  applied: readonly Patch[],
  check: (count: number) => readonly Diagnostic[],
): readonly Diagnostic[] {
  if (!diagnostics.length || !applied.length) return diagnostics;

  const errorsByCount = new Map<number, ReadonlySet<string>>();
  const occursAfter = (count: number, diagnostic: Diagnostic) => {
    const errors = errorsByCount.get(count) ?? new Set(check(count).map(key));
    errorsByCount.set(count, errors);
    return errors.has(key(diagnostic));
  };

  return diagnostics.map((diagnostic) => {
    if (occursAfter(0, diagnostic)) return diagnostic;

    // binary search, because there can be thousands of patches
    let countWithoutError = 0;
    let countWithError = applied.length;
    while (countWithError - countWithoutError > 1) {
      const middle = Math.floor((countWithoutError + countWithError) / 2);
      if (occursAfter(middle, diagnostic)) countWithError = middle;
      else countWithoutError = middle;
    }

    const patch = applied[countWithoutError];
    return patch ? { ...diagnostic, at: placeInPatch(patch, diagnostic.field) } : diagnostic;
  });
}

function key({ severity, message }: Diagnostic): string {
  return `${severity} ${message}`;
}
