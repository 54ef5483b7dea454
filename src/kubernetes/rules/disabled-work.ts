import { type Json, listAt, textAt } from '../../util/json.ts';

/** Finds settings with which the scheduler or controller manager runs, but ignores ordinary workloads. */

/** A single profile without a name is the default one (pkg/scheduler/apis/config/v1/defaults.go). */
export function lacksDefaultProfile(config: Json | undefined): boolean {
  const names = listAt(config, 'profiles').map((each) => textAt(each, 'schedulerName'));
  return names.length > 0 && !names.some((name) => name === '' || name === 'default-scheduler');
}

/**
 * The controllers without which workloads get no pods, or Services no endpoints. Each has its ServiceAccount, the name of its work queue,
 * and the `group/resource` that it creates.
 */
export const CONTROLLERS = [
  { name: 'deployment', account: 'deployment-controller', queue: 'deployment', creates: 'apps/replicasets' },
  { name: 'replicaset', account: 'replicaset-controller', queue: 'replicaset', creates: '/pods' },
  { name: 'daemonset', account: 'daemon-set-controller', queue: 'daemonset', creates: '/pods' },
  {
    name: 'endpointslice',
    account: 'endpointslice-controller',
    queue: 'endpoint_slice',
    creates: 'discovery.k8s.io/endpointslices',
  },
] as const;

/**
 * The first word that names the controller decides, otherwise `*` (staging/src/k8s.io/controller-manager/app/helper.go, IsControllerEnabled).
 * @param words those of --controllers
 */
export function isControllerEnabled(words: readonly string[], names: readonly string[]): boolean {
  const own = words.find((word) => names.includes(word.replace(/^-/, '')));
  return own === undefined ? words.includes('*') : !own.startsWith('-');
}

/** The names of the `CONTROLLERS` that do not run. */
export const listDisabledControllers = (words: readonly string[]): readonly string[] =>
  CONTROLLERS.map(({ name }) => name).filter((name) => !isControllerEnabled(words, [name, `${name}-controller`]));
