import type { CliCommand } from '../command-parts.ts';
import type { OptionTable } from '../option-table.ts';
import { APPLYING, BUNDLE, DRY_RUN, FILE_CHANGE, NODES, RENEW, ROLLOUT, THROUGH_API } from '../shared-options.ts';

/**
 * The options and help texts of `plan`, `apply`, `upgrade`, `rollback` and `render`. Their code is in `../commands`, and is loaded only
 * when a command runs.
 */

export const PLAN_OPTIONS = {
  ...NODES,
  ...BUNDLE,
  '--prune': 'also show the API objects and charts that `apply --prune` would remove; removes nothing',
  '--out <file>': { text: 'save the plan for `bootstrap apply <file>`', conflicts: ['kubeconfig'] },
  ...THROUGH_API,
  '--base <revision>': {
    text: 'compare the working tree with this git revision, such as origin/main; needs no keys, cluster or network',
    conflicts: ['kubeconfig', 'out', 'beforeCopy', 'from'],
  },
  '--before-copy': {
    text: 'with --kubeconfig: decide the next turn of a delivery script; reads the reports of the nodes from stdin (docs/guides/deliver-files.md)',
    conflicts: ['prune'],
  },
  '--from <dir>': { text: 'the directory of `render --out`, instead of nodes/', hidden: true },
} as const satisfies OptionTable;

export function planCommand(root: CliCommand): void {
  root
    .forClusters(
      'plan',
      'show what `apply` would change and restart on each node; exits with 2 if there are changes',
      PLAN_OPTIONS,
    )
    .runs(async () => (await import('../commands/plan.ts')).plan)
    .examples(
      'bootstrap plan --node cp1 --verbose',
      'bootstrap plan --out plan.json',
      "bootstrap plan --base origin/main --dir 'clusters/*'",
    );
}

export const APPLY_OPTIONS = {
  ...NODES,
  '--objects': 'apply only the API objects, without SSH; waits for the API server (default: 15m)',
  '--drop-endpoint <host[:port]>': 'remove an old endpoint from the certificates, unless a worker uses it',
  '--prune':
    'delete API objects that were created from addons/ and are no longer in any of its files, and uninstall removed charts',
  '--dry-run': 'show the plan and exit, like `bootstrap plan`',
  '--frozen': 'for CI: write nothing to the cluster directory; fail if it lacks keys that must be kept',
  '--allow-older': 'with --frozen: apply a git commit that is older than the last applied one',
  ...APPLYING,
} as const satisfies OptionTable;

export function applyCommand(root: CliCommand): void {
  root
    .forCluster(
      'apply',
      'apply cluster.yaml to the nodes, one at a time; rolls a node back if health checks fail',
      APPLY_OPTIONS,
    )
    .argument('[plan]', 'a plan saved with `bootstrap plan --out`; rejected if anything has changed since')
    .runs(async () => (await import('../commands/apply.ts')).apply)
    .examples('bootstrap apply', 'bootstrap apply plan.json', 'bootstrap apply --frozen --yes');
}

export const UPGRADE_OPTIONS = {
  '--to <version>': 'target version: v1.37.4, or 1.37 for its newest patch; upgrades one minor at a time',
  '--check': 'show the plan and exit (same as --dry-run)',
  '--rehearse': {
    text: 'try the new version on a snapshot, change nothing; exits with 2 if a check fails',
    conflicts: ['check', 'dryRun', 'finish', 'undo'],
  },
  ...FILE_CHANGE,
  '--no-apply': 'only edit the cluster file; run `bootstrap apply` to upgrade the nodes',
  '--finish': {
    text: 'complete the upgrade to the new minor version; it can no longer be undone',
    conflicts: ['to', 'undo'],
  },
  '--undo': { text: 'roll back to the previous version', conflicts: ['to'] },
  '--force': 'evict pods that have no controller or use an emptyDir; accept an unsupported containerd',
} as const satisfies OptionTable;

export function upgradeCommand(root: CliCommand): void {
  root
    .forCluster(
      'upgrade',
      'upgrade Kubernetes; can be undone until --finish. Without flags, lists the versions',
      UPGRADE_OPTIONS,
    )
    .runs(async () => (await import('../commands/upgrade.ts')).upgrade)
    .examples('bootstrap upgrade', 'bootstrap upgrade --to 1.37 --check', 'bootstrap upgrade --to v1.37.4');
}

export const ROLLBACK_OPTIONS = {
  ...NODES,
  '--to <revision>': 'revision number (default: the newest older one with different files that has worked)',
  '--force': 'stop pods that no longer fit; in a drain, evict pods that have no controller or use an emptyDir',
  ...DRY_RUN,
  ...ROLLOUT,
} as const satisfies OptionTable;

export function rollbackCommand(root: CliCommand): void {
  root
    .forCluster(
      'rollback',
      'roll nodes back to a previous revision, one at a time, with health checks',
      ROLLBACK_OPTIONS,
    )
    .runs(async () => (await import('../commands/rollback.ts')).rollback)
    .examples('bootstrap rollback', 'bootstrap rollback --node cp2 --to 3');
}

export const RENDER_OPTIONS = {
  ...NODES,
  ...RENEW,
  '--publish': 'also update serve/: kubelets load its pods at their next poll',
  '--out <dir>': {
    text: 'also write a copy of nodes/ with all keys, which git ignores; - prints what was last rendered as JSON, and writes nothing',
    conflicts: ['node', 'dryRun'],
  },
  '--accept-losses': 'continue without a lost key: its CA then counts as external, and Secrets get a new key',
  '--dry-run': 'show what would change, write nothing',
} as const satisfies OptionTable;

export function renderCommand(root: CliCommand): void {
  root
    .forClusters('render', 'regenerate nodes/ and the kubeconfigs from cluster.yaml and pki/', RENDER_OPTIONS)
    .runs(async () => (await import('../commands/render.ts')).render)
    .examples('bootstrap render --dry-run', 'bootstrap render --node cp1 --set spec.apiServer.extraArgs.v=4');
}
