import { lastFlag } from '../kubernetes/flags/command-line.ts';
import {
  emulatedMinor,
  etcdReleaseOfImage,
  minorsBetween,
  type Release,
  releaseOf,
  releaseOfImage,
} from '../kubernetes/versions/version.ts';
import type { PodComponent } from '../render/layout.ts';
import { groupByKey, listed } from '../util/text.ts';
import type { ProcessChange } from './rejection.ts';
import type { Running } from './running.ts';

/**
 * Helpers for rules that compare versions: which release of a component a node runs, and which nodes change their minor
 * version.
 */

/** The minor version whose APIs and storage format a kube-apiserver uses. Infinite if unknown. */
export function effectiveMinorOf(running: Pick<Running, 'processes'>): number {
  const emulated = emulatedMinor(apiServerFlag(running, 'emulated-version'));
  return Number(emulated ?? releaseIn(running, API_SERVER)?.minor ?? Number.POSITIVE_INFINITY);
}

/**
 * The version of a component on each control-plane node.
 * @param when `then` means after the change
 */
export function releasesOf(
  change: ProcessChange,
  component: PodComponent,
  when: 'now' | 'then' = 'now',
): ReadonlyMap<string, Release> {
  const changing = when === 'then' ? change.controlPlane : [];

  const releases = new Map<string, Release>();
  for (const node of change.running.keys()) {
    const desired = changing.find((each) => each.node === node)?.wanted;
    const release = desired ? releaseIn(desired, component) : releaseOn(change, node, component);
    if (release) releases.set(node, release);
  }
  return releases;
}

/** A component on one control-plane node that changes its minor version. */
export type MinorStep = ReturnType<typeof minorSteps>[number];

/** The version that a control-plane node runs; undefined if neither the image tag nor the etcd member reports it. */
export function releaseOn(change: ProcessChange, node: string, component: PodComponent): Release | undefined {
  const running = change.running.get(node);
  const release = running && releaseIn(running, component);
  if (release || component !== 'etcd') return release;
  return releaseOf(change.etcd.versions?.get(node) ?? '');
}

export function releaseIn({ processes }: Pick<Running, 'processes'>, component: PodComponent): Release | undefined {
  const image = processes.get(component)?.image ?? '';
  return component === 'etcd' ? etcdReleaseOfImage(image) : releaseOfImage(image);
}

/** Control-plane nodes on which this component changes its minor version, as far as image tags show it. */
export function minorSteps(change: ProcessChange, component: PodComponent) {
  return change.controlPlane.flatMap(({ node, wanted, isRollback }) => {
    const from = releaseOn(change, node, component);
    const to = releaseIn(wanted, component);
    if (!from || !to) return [];

    // negative for a downgrade
    const minors = minorsBetween(from, to);
    return minors ? [{ node, isRollback, from, to, minors }] : [];
  });
}

/** Control-plane nodes that run this component in this minor version or an older one. */
export function nodesNotAbove(change: ProcessChange, component: PodComponent, release: Release): readonly string[] {
  const running = [...releasesOf(change, component)];
  return running.filter(([, found]) => minorsBetween(found, release) >= 0).map(([node]) => node);
}

/** Groups nodes with the same version change. */
export function groupEqualSteps(steps: readonly MinorStep[]) {
  const groups = groupByKey(steps.map((step) => [`${releaseText(step.from)} ${releaseText(step.to)}`, step]));
  return [...groups.values()].flatMap((same) => {
    const [step] = same;
    return step ? [{ nodes: listed(same.map(({ node }) => node)), step }] : [];
  });
}

/** E.g. `1.36.2`. */
export const releaseText = ({ major, minor, patch }: Release): string => `${major}.${minor}.${patch}`;

export const API_SERVER = 'kube-apiserver';

export const runsApiServer = ({ processes }: Running): boolean => processes.has(API_SERVER);

/** The value that applies; undefined if the node has no kube-apiserver, or the flag is not set. */
export const apiServerFlag = ({ processes }: Pick<Running, 'processes'>, name: string): string | undefined =>
  lastFlag(processes.get(API_SERVER)?.flags ?? [], name)?.value;
