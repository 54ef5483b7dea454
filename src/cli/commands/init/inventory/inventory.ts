import type { NewNode } from '../../../../workflows/init/new-node.ts';

/**
 * An inventory is a list of machines from which `init` creates the nodes of a cluster file. These are the types and helpers that the
 * readers of all formats share.
 */

export type Machine = Omit<NewNode, 'source'>;

/** What the reader of one format found. */
export interface Inventory {
  readonly machines: readonly Machine[];
  readonly endpoint?: string | undefined;
  /** Everything else in the file. Only names, because values may be secret. */
  readonly unused: readonly {
    readonly names: readonly string[];
    readonly why: string;
    /** These names could be machines that were not recognized. */
    readonly mayBeMachines?: true;
  }[];
}

/** An error in the file; the caller adds its name. */
export class InventoryError extends Error {
  readonly hint: string | undefined;

  constructor(message: string, hint?: string) {
    super(message);
    this.hint = hint;
  }
}

/** Converts digits to a number. Any other text is returned unchanged, so that validation can quote it. */
export const portOf = (text: string | undefined) => (text !== undefined && /^\d+$/.test(text) ? Number(text) : text);

/** The value of `spec.ssh.jumpHost`. */
export function jumpHostOf(host: string | undefined, user?: string, port?: string): string | undefined {
  if (host === undefined) return undefined;

  const bracketed = host.includes(':') ? `[${host}]` : host;
  const place = port === undefined ? host : `${bracketed}:${port}`;
  return user === undefined ? place : `${user}@${place}`;
}
