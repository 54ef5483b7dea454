import type { Pending } from '../util/failed-check.ts';

/** Progress events of `apply`. `src/cli` prints them. */
export type ApplyEvent =
  | { readonly kind: 'order'; readonly nodes: readonly string[]; readonly allAtOnce: boolean }
  /** Workers, after the control-plane nodes: first one, then `atOnce` in parallel. */
  | { readonly kind: 'worker-order'; readonly nodes: readonly string[]; readonly atOnce: number }
  | { readonly kind: 'staged'; readonly node: string; readonly revision: number }
  /** The safety checks before a step (gates) that still fail, and delay it. */
  | { readonly kind: 'gate'; readonly node: string; readonly pending: readonly string[] }
  | { readonly kind: 'leader-moved'; readonly node: string; readonly to: string }
  /** The new state of the node's etcd member. */
  | { readonly kind: 'member'; readonly node: string; readonly state: 'learner' | 'voter' | 'removed' }
  /** containerd was restarted, and has passed its checks. */
  | { readonly kind: 'runtime'; readonly node: string }
  | { readonly kind: 'activated'; readonly node: string; readonly files: number; readonly kubelet: string }
  /** Readiness checks that still fail after a step. */
  | { readonly kind: 'readiness'; readonly node: string; readonly pending: readonly Pending[] }
  /** What could not be checked and is assumed to work. */
  | { readonly kind: 'unchecked'; readonly node: string; readonly what: readonly string[] }
  | { readonly kind: 'committed'; readonly node: string; readonly revision: number; readonly seconds: number }
  | { readonly kind: 'rolling-back'; readonly node: string; readonly why: readonly string[] }
  | { readonly kind: 'rolled-back'; readonly node: string; readonly healthy: boolean }
  /** The node is not ready, but keeps its revision: there is no previous one, or it would not work any more. */
  | { readonly kind: 'kept'; readonly node: string; readonly why: readonly string[] }
  /** An API object has changed. `isDetail` marks routine changes: a new cluster has dozens, and the command's result counts them. */
  | { readonly kind: 'object'; readonly object: string; readonly what: string; readonly isDetail?: boolean };

export type OnEvent = (event: ApplyEvent) => void;
