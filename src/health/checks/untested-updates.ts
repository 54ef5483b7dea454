/** Recognizes Nodes on which `nodes update` has begun an OS update or a reboot that has not passed its test. */

import type { Node } from '../../kubernetes/api/objects.ts';
import { suggest } from '../../util/advice.ts';
import { listed } from '../../util/text.ts';

/**
 * The annotation that records what worked on a node before its OS update or reboot. It is deleted with the Node. It does not
 * expire: an old record can only make a test stricter, and the node has still not passed that test.
 */
export const UPDATE_ANNOTATION = 'bootstrap/before-update';

/** Whether the update of this node has begun, and has not passed its last test. */
export const hasUpdateRecord = (node: Node): boolean => node.metadata?.annotations?.[UPDATE_ANNOTATION] !== undefined;

/** The message for nodes that have a record, and the command that tests them without installing anything. */
export const describeUntestedUpdate = (nodes: readonly string[]): readonly [what: string, hint: string] => [
  `the update or reboot of ${listed(nodes)} has not passed its last test`,
  `${suggest(`bootstrap nodes reboot --if-needed ${nodes.join(' ')}`)} runs the test, and restarts only machines whose updates need it`,
];
