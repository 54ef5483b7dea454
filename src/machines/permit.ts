/**
 * Lets the compiler enforce that only code with a `Permit` stops or restarts something on a node. At run time, the operations are
 * ordinary methods of the object; only its type hides them.
 */

// These symbols exist only for the compiler. They are not exported, so other modules need a cast to create a permit or to bypass it.
declare const OPERATIONS: unique symbol;
declare const ISSUED: unique symbol;

/** An object that also has these operations, which stop or restart something. Only `Permit.use` makes them visible. */
export interface Guarded<Operations> {
  readonly [OPERATIONS]?: Operations;
}

/** Allows to stop or restart processes, a runtime, a kubelet or pods. Only src/rollout/disrupt-node.ts issues one. */
export interface Permit {
  readonly [ISSUED]: true;
  use<Operations>(guarded: Guarded<Operations>): Operations;
}
