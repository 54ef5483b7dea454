/** The limits of each subcommand ("verb") of `templates/node/node.sh`, which `open-agent.ts` applies when it runs one. */

import { MEBIBYTE } from '../util/run-program.ts';
import { PART_BYTES } from './node-script.ts';

/** The timeout of verbs that may stop an API server: the usual 150 s, and up to ten minutes of `spec.loadBalancer.shutdownDelay`. */
export const STOPPING_SECONDS = 150 + 600;

/** Timeouts of the verbs on the node. */
export const TIMEOUT_SECONDS = {
  facts: 60,
  read: 60,
  // waits for a command of the previous owner, if that was killed
  lock: 150,
  unlock: 30,
  keep: 30,
  stage: 150,
  activate: STOPPING_SECONDS,
  commit: 60,
  revert: STOPPING_SECONDS,
  'note-rollback': 60,
  'forget-rollback': 60,
  claim: 60,
  forget: 60,
  kubelet: 30,
  'kubelet-identity': 30,
  'renew-kubelet': 150,
  'renew-serving': 150,
  'restart-pod': STOPPING_SECONDS,
  reboot: STOPPING_SECONDS,
  remains: 60,
  // half a minute for each pod that the kubelet has not terminated
  reset: 600,
  leave: STOPPING_SECONDS,
  'release-address': STOPPING_SECONDS,
  pods: 30,
  runtime: 60,
  ends: 60,
  'pod-cas': 60,
  images: 60,
  // for a new node, this pulls about 400 MB
  pull: 900,
  'check-runtime': 900,
  'check-sandbox': 600,
  'runtime-places': 60,
  damage: 60,
  processes: 30,
  'restart-processes': STOPPING_SECONDS,
  'start-runtime': 150,
  'note-repairs': 60,
  'reset-pod-network': 150,
  'remove-routes': 150,
  'discard-member': STOPPING_SECONDS,
  'give-snapshot': 600,
  logs: 30,
  'container-logs': 30,
  'take-snapshot': 600,
  'try-snapshot': 900,
  'keep-snapshot': 900,
  'list-backups': 60,
  'delete-snapshots': 300,
  upload: 300,
  'upload-once': 300,
  'note-directory': 300,
  instance: 150,
  open: 60,
  'start-open': 900,
  'keep-open': 30,
  'close-open': 60,
  'await-restore': 30,
  'prepare-restore': 900,
  'begin-restore': 30,
  // waits for an interrupted `prepare-restore`
  'cancel-restore': 300,
  'place-restored': 60,
  manifests: STOPPING_SECONDS,
  apiserver: STOPPING_SECONDS,
  'end-restore': 150,
} as const;

export type Verb = keyof typeof TIMEOUT_SECONDS;

/**
 * Maximum output in bytes; 1 MiB for other verbs. `facts` has a line for each file, `runtime` a few KiB for each container; container
 * logs are rotated at 10 MiB by default.
 */
export const MAX_BYTES: Partial<Record<Verb, number>> = {
  facts: 8 * MEBIBYTE,
  runtime: 32 * MEBIBYTE,
  'give-snapshot': PART_BYTES + MEBIBYTE,
  logs: 8 * MEBIBYTE,
  'container-logs': 64 * MEBIBYTE,
};

/** These verbs also run after an interruption. */
export const UNINTERRUPTIBLE: ReadonlySet<Verb> = new Set([
  'commit',
  'revert',
  'unlock',
  'apiserver',
  'restart-processes',
  'restart-pod',
  'manifests',
  'cancel-restore',
  'open',
  'close-open',
]);
