/** The verdict on one component of a node, which `components.ts` and `etcd-member.ts` return. */

import type { NodeState } from '../../state/node-state.ts';

/** `starting`: in progress, without errors. `unknown`: could not be checked. */
type State = 'ok' | 'starting' | 'failing' | 'absent' | 'unknown';

/** Why a component is unhealthy; see the table of causes. */
export type Cause =
  | 'none'
  | 'kubelet-missing'
  | 'kubelet-stopped'
  | 'manifest-missing'
  | 'older-manifest'
  | 'image'
  | 'not-started'
  | 'crashes'
  | 'hangs'
  | 'slow'
  | 'unhealthy'
  | 'starting'
  | 'unchecked'
  | 'etcd-damaged'
  | 'etcd-blocked'
  | 'etcd-disputed'
  | 'etcd-removed'
  | 'quota-exceeded'
  | 'member-isolated';

export interface ComponentVerdict {
  readonly state: State;
  /** Human-readable; '' if there is nothing to add. */
  readonly detail: string;
  readonly cause: Cause;
}

export const OK: ComponentVerdict = { state: 'ok', detail: '', cause: 'none' };
export const starting = (detail: string, cause: Cause = 'starting'): ComponentVerdict => ({
  state: 'starting',
  detail,
  cause,
});
export const failing = (detail: string, cause: Cause = 'unhealthy'): ComponentVerdict => ({
  state: 'failing',
  detail,
  cause,
});
export const unknown = (detail: string): ComponentVerdict => ({ state: 'unknown', detail, cause: 'unchecked' });

/** After a timeout: the process hangs if another one on its machine is healthy. Otherwise, the entire machine may be slow. */
export const hangsOrSlow = ({ health }: NodeState): Cause =>
  Object.values(health).some(({ ok }) => ok) ? 'hangs' : 'slow';
