import { asList, at, fromJson, locate, type MapTree, type Segment, type Tree } from '../../config/tree.ts';
import { errorFrom, type ValueProblem, withHint } from '../../kubernetes/problem.ts';
import { type Diagnostic, warningAt } from '../../util/errors.ts';
import { isTrueIn, keysIn, numberIn, textIn } from './parts.ts';

/**
 * `spec.staticPods` also accepts workloads such as a Deployment. This file extracts their pod, and reports what a static pod cannot do.
 */

/** A kind of workload that can be converted to a static pod: its API version, and the path of its pod template. */
export interface Splittable {
  readonly apiVersion: string;
  readonly template: readonly Segment[];
}

const TEMPLATE = ['spec', 'template'] as const;

export const WORKLOADS: ReadonlyMap<string, Splittable> = new Map<string, Splittable>([
  ['Deployment', { apiVersion: 'apps/v1', template: TEMPLATE }],
  ['ReplicaSet', { apiVersion: 'apps/v1', template: TEMPLATE }],
  ['ReplicationController', { apiVersion: 'v1', template: TEMPLATE }],
  ['DaemonSet', { apiVersion: 'apps/v1', template: TEMPLATE }],
  ['StatefulSet', { apiVersion: 'apps/v1', template: TEMPLATE }],
  ['Job', { apiVersion: 'batch/v1', template: TEMPLATE }],
  ['PodTemplate', { apiVersion: 'v1', template: ['template'] }],
]);

/**
 * The pod that a controller would create from the template, with the name of the workload, and labels and annotations of the template.
 * Undefined without a template. Values keep their places.
 */
export function podOfTemplate(tree: MapTree, { template: path }: Splittable): MapTree | undefined {
  const template = at(tree, path);
  if (template?.kind !== 'map') return undefined;

  const metadata = at(tree, ['metadata']);
  const ofWorkload = pick(metadata, 'name', 'namespace');
  const ofTemplate = pick(at(template, ['metadata']), 'labels', 'annotations');
  const scalar = (key: string, value: string) => fromJson(value, key, at(tree, [key])?.origin ?? tree.origin);
  const { path: metadataPath, origin } = metadata ?? tree;

  const entries: (readonly [string, Tree])[] = [
    ['apiVersion', scalar('apiVersion', 'v1')],
    ['kind', scalar('kind', 'Pod')],
    [
      'metadata',
      { kind: 'map', path: metadataPath || 'metadata', origin, entries: new Map([...ofWorkload, ...ofTemplate]) },
    ],
  ];
  const spec = at(template, ['spec']);
  if (spec) entries.push(['spec', spec]);
  return { kind: 'map', path: tree.path, origin: tree.origin, entries: new Map(entries) };
}

function pick(tree: Tree | undefined, ...names: readonly string[]): readonly (readonly [string, Tree])[] {
  return names.flatMap((name) => {
    const found = at(tree, [name]);
    return found ? [[name, found] as const] : [];
  });
}

/** A warning that no controller manages the pod, with the settings that are ignored. */
export function lossOf(tree: Tree, kind: string): readonly Diagnostic[] {
  if (kind === 'PodTemplate') return [];
  const ignored = keysIn(tree, 'spec').filter((key) => key !== 'template' && key !== 'selector');
  const settings = ignored.length ? `; these settings are ignored: ${ignored.join(', ')}` : '';
  const message = `${kind}: as a static pod it is one pod on each of the nodes that you name, and is never moved or scaled`;
  return [warningAt(locate(tree, ['kind']), `${message}${settings}`)];
}

/** Errors for settings of a workload that are impossible for a static pod. */
export function impossibleSettings(tree: Tree): readonly Diagnostic[] {
  const claims = asList(at(tree, ['spec', 'volumeClaimTemplates'])).map((claim) => textIn(claim, 'metadata', 'name'));
  const mustBeOne = (field: string): ValueProblem => {
    const count = numberIn(tree, 'spec', field) ?? 1;
    return (
      count !== 1 && withHint(`a static pod runs once on each of its nodes, not ${count} times`, `remove spec.${field}`)
    );
  };

  const problems: Readonly<Record<string, ValueProblem>> = {
    replicas:
      numberIn(tree, 'spec', 'replicas') === 0 &&
      withHint('it has no replicas, but a static pod always runs', 'remove spec.replicas, or do not add this workload'),
    volumeClaimTemplates:
      claims.length > 0 &&
      withHint(
        `static pods cannot use volume claims (${claims.join(', ')}), which are API objects`,
        'use a hostPath volume with that name in the template instead',
      ),
    completions: mustBeOne('completions'),
    parallelism: mustBeOne('parallelism'),
    suspend: isTrueIn(tree, 'spec', 'suspend') && withHint('a static pod cannot be suspended', 'do not add it yet'),
  };

  return Object.entries(problems).flatMap(([field, problem]) =>
    problem ? errorFrom(locate(tree, ['spec', field]), problem) : [],
  );
}
