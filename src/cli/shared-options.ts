import { LOG_LEVELS } from '../util/log.ts';
import { collect, collectList, type OptionTable } from './option-table.ts';

/** The option tables that several commands in `definitions/` share. */

export const GLOBAL = {
  '-q, --quiet': 'print only results, warnings and errors',
  '-v, --verbose': 'print more details, and the stack trace of internal errors',
  '--timings': 'at the end, print a timeline of all steps, remote commands and waits',
  '--log-level <level>': { text: 'log level of the files in logs/', choices: LOG_LEVELS, default: 'debug' },
  '--no-color': 'no colours',
} as const satisfies OptionTable;

export const DIRECTORY = { '-d, --dir <dir>': { text: 'cluster directory', default: '.' } } as const;

/** Output formats that only some commands have. */
export type ExtraFormat = 'junit' | 'sarif' | 'prometheus';

/** Options of all commands that read the cluster file. */
export const clusterOptions = (command: string, formats: readonly ExtraFormat[] = []) =>
  ({
    '-f, --file <file>': 'cluster file (default: cluster.yaml in the cluster directory)',
    '-p, --profile <name>': {
      text: 'profiles instead of those in the cluster file, by name or path (repeatable, or a,b)',
      list: collectList,
    },
    '--set <path=value>': {
      text:
        command === 'init'
          ? 'set a field of a new cluster file, or override it for this run (repeatable)'
          : 'override a field of the cluster file for this run (repeatable)',
      list: collect,
    },
    // commands must use `Workspace.trusted` instead of this option, because that also covers the environment variable
    '--trust-cluster-file':
      'allow the cluster file to read any file on this machine, to run programs through ssh, and to change this machine (or BOOTSTRAP_TRUST_CLUSTER_FILE=1)',
    '-o, --output <format>': { text: 'output format', choices: ['text', 'json', 'yaml', ...formats], default: 'text' },
  }) as const satisfies OptionTable;

export const nodeOption = (text: string) => ({ '-n, --node <name>': { text, list: collectList } }) as const;

export const NODES = nodeOption('only this node (repeatable)');

export const DRY_RUN = { '--dry-run': 'show what would change, change nothing' } as const;

export const YES = { '-y, --yes': 'do not ask for confirmation' } as const;

/** A `--yes` without effect, so that scripts can pass it to every command that changes nodes. */
export const NEVER_ASKS = { '-y, --yes': 'has no effect: this command does not ask for confirmation' } as const;

export const BUNDLE = {
  '--bundle <file>': 'install images and packages from this file, for machines without internet',
} as const;

export const RENEW = {
  '--renew-before <time>':
    'renew certificates that expire sooner than this (default: 30d, or a third of their lifetime if shorter)',
} as const;

/** For users without keys or SSH access. */
export const THROUGH_API = {
  '--kubeconfig <file>':
    'use only the API, with the permissions of this kubeconfig; needs no SSH or keys (`bootstrap kubeconfig` creates a read-only one)',
} as const;

/** For machines that were just created. A command with these options calls `awaitNewMachines`. */
export const NEW_MACHINES = {
  '--wait-for-ssh <time>': {
    text: 'wait up to this long, such as 5m, until the machines accept a login',
    conflicts: ['objects'],
  },
  '--accept-new-host-keys': {
    text: 'add unknown host keys to known_hosts without verifying them; a changed key is still rejected',
    conflicts: ['objects'],
  },
} as const satisfies OptionTable;

/** Options of commands that change running control-plane nodes. */
export const CONTROL_PLANE_ROLLOUT = {
  ...YES,
  ...NEW_MACHINES,
  '--timeout <time>': 'time for a control-plane node to become healthy (default: 5m; new cluster: 15m)',
  '--confirm-timeout <time>': 'a node rolls back if a change is not confirmed in this time (default: 10m)',
  '--gate <program>': 'program to run with the name of each node before changing it; if it fails, stop',
} as const;

/** Options of commands that change workers as well as control-plane nodes. */
export const ROLLOUT = {
  ...CONTROL_PLANE_ROLLOUT,
  '--max-unavailable <number>':
    'how many workers to update at the same time, such as 5 or 20% (default: 10%, at least 4)',
} as const;

export const ACCEPT_LOSSES = {
  '--accept-losses': 'continue even if data would lose its only copy, or the snapshot before the change fails',
} as const;

/** Options of `apply`, and of all commands that run its tasks. */
export const APPLYING = {
  ...BUNDLE,
  '--force': 'evict pods that have no controller or use an emptyDir; ignore failed checks of machines and capacity',
  ...ACCEPT_LOSSES,
  '--retry': 'repeat a rolled-back change or a failed repair; with --force, implies --skip-work-checks',
  '--skip-work-checks': 'skip the smoke test; the health checks of each node still apply',
  ...ROLLOUT,
} as const;

/** Options of commands that change the cluster file and then apply it. */
export const FILE_CHANGE = {
  '--no-apply': 'only edit the cluster file; run `bootstrap apply` to change the nodes',
  ...DRY_RUN,
  ...APPLYING,
} as const;

/** For commands that put new keys into use. */
export const NEW_KEYS = {
  '--force': 'use the new keys even if they cannot be uploaded to the bucket for backups',
} as const;

/** Options of all rotations that change nothing. */
export const ROTATION_PREVIEWS = {
  '--status': 'show the progress, change nothing',
  '--dry-run': {
    text: 'show the next phase, and why each of its manifests changes; write nothing',
    conflicts: ['status', 'fromNodes'],
  },
} as const;

export const NEXT_PHASE = {
  '--next-phase': {
    text: 'without SSH: enter the next phase, write its files to nodes/, and print how to deliver them; --yes confirms that the previous phase was delivered',
    conflicts: ['apply', 'status', 'fromNodes', 'gate'],
  },
} as const;

/**
 * Options of commands that replace a CA or key in phases.
 * @param settle the default of --settle
 */
export const rotationOptions = (settle: string) =>
  ({
    '--apply': 'carry out the rotation; without it, only creates the new keys and shows the steps',
    ...ROTATION_PREVIEWS,
    '--pause-before <phase>': 'stop before this phase: trust, issue (CAs), sign (key) or distrust',
    '--rollback': 'return to the old CA or key; possible until the phase "distrust" begins',
    '--settle <time>': `how long each phase waits for processes to read their new files (default: ${settle})`,
    '--restart-workloads': 'restart pods that trust only the old CA, like `kubectl rollout restart`',
    '--accept-losses': 'continue even if the listed clients lose access, or the snapshot before the rotation fails',
    ...NEW_KEYS,
    ...ROLLOUT,
  }) as const;

export const DRAIN = {
  '--force': 'evict pods that have no controller or use an emptyDir; respects PodDisruptionBudgets',
} as const;

/** Options of commands that drain and restart machines. */
export const MAINTENANCE = {
  '--all': 'all nodes of the cluster file, control-plane nodes first',
  ...DRAIN,
  '--timeout <time>': 'how long each node may take to drain, and to become healthy again (default: 15m)',
  '--gate <program>': 'program to run with the name of each node first; if it fails, stop',
  ...YES,
  ...NEW_MACHINES,
} as const;
