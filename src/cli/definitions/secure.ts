import { Argument } from 'commander';
import type { CliCommand } from '../command-parts.ts';
import { collect, type OptionTable } from '../option-table.ts';
import { CONTROL_PLANE_ROLLOUT, DIRECTORY, NEW_KEYS, NEXT_PHASE, NODES, ROTATION_PREVIEWS } from '../shared-options.ts';

/**
 * The options and help texts of `audit`, `encryption`, `pki` and `kubeconfig`. Their code is in `../commands`, and is loaded only when a
 * command runs.
 */

export const RECIPIENT = {
  '--recipient <age1…>': { text: 'another age recipient that can decrypt the keys (repeatable)', list: collect },
} as const;

export const AUDIT_OPTIONS = {
  ...NODES,
  '--live': 'check the current files on the nodes instead of the rendered ones',
  '--skip <id>': { text: 'skip this check, such as 1.1.12 (repeatable)', list: collect },
} as const satisfies OptionTable;

export function auditCommand(root: CliCommand): void {
  root
    .forClusters(
      'audit',
      'check the cluster against the CIS benchmark: result, the responsible setting, and how to pass; exits with 2 if a check fails',
      AUDIT_OPTIONS,
      ['junit', 'sarif'],
    )
    .runs(async () => (await import('../commands/audit.ts')).audit)
    .examples('bootstrap audit', 'bootstrap audit --profile ha,hardened', 'bootstrap audit --live -o sarif');
}

const ENCRYPTION_ROTATE_OPTIONS = {
  '--apply': 'carry out the rotation; without it, only creates the new key and shows the steps',
  ...NEXT_PHASE,
  ...ROTATION_PREVIEWS,
  '--pause-before <phase>': 'stop before this phase: trust, encrypt or distrust',
  '--rollback': 'return to the previous encryption; possible until the old key is removed from the nodes',
  '--settle <time>':
    'how long a phase waits for API servers to reload their keys, if it cannot check that yet (default: 75s)',
  ...NEW_KEYS,
  ...CONTROL_PLANE_ROLLOUT,
} as const satisfies OptionTable;

/** `encryption`: how the API server stores Secrets and the other resources in spec.encryption. */
export function encryptionCommand(root: CliCommand): void {
  const encryption = root.group('encryption', 'encrypt Secrets in etcd, replace the key, or decrypt them');

  encryption
    .forCluster('status', 'count stored objects by key; exits with 2 if some do not match the cluster file')
    .runs(async () => (await import('../commands/encryption/status.ts')).encryptionStatus)
    .examples('bootstrap encryption status', 'bootstrap encryption status -o json');

  encryption
    .forCluster(
      'rotate',
      'apply spec.encryption with a new key and rewrite all stored objects; run it again to resume',
      ENCRYPTION_ROTATE_OPTIONS,
    )
    .runs(async () => (await import('../commands/certs/rotate.ts')).rotateEncryption)
    .examples(
      'bootstrap encryption rotate --apply',
      'bootstrap encryption rotate --rollback --apply',
      'bootstrap encryption rotate --next-phase',
    );
}

/** `pki`: the keys in the cluster directory, encrypted or not. */
export function pkiCommand(root: CliCommand): void {
  const pki = root.group('pki', 'encrypt the keys in the cluster directory, so that you can store it in git');

  // `[], true`: no extra output formats, and the command has positional arguments
  pki
    .forClusters('encrypt', 'encrypt all current and future keys; run it again to resume', RECIPIENT, [], true)
    .argument(
      '[file...]',
      'instead, encrypt these sources of files or static pods, manifests in addons/ or values files in charts/',
    )
    .runs(async () => (await import('../commands/pki/encryption.ts')).encrypt)
    .examples('bootstrap pki encrypt', 'BOOTSTRAP_AGE_IDENTITY=~/age.txt bootstrap pki encrypt --recipient age1…');

  pki
    .forCluster(
      'rekey',
      'encrypt the keys again, for the recipients in pki/recipients.txt or with a new passphrase',
      RECIPIENT,
    )
    .runs(async () => (await import('../commands/pki/encryption.ts')).rekey)
    .examples('bootstrap pki rekey', 'bootstrap pki rekey --recipient age1…');

  pki
    .forCluster('decrypt', 'decrypt all keys and store them unencrypted')
    .argument('[file...]', 'instead, write decrypted copies of these files, for editing')
    .runs(async () => (await import('../commands/pki/encryption.ts')).decrypt)
    .examples('bootstrap pki decrypt');

  pki
    .standalone('credential', 'print credentials for kubectl; admin.conf runs this command', DIRECTORY)
    .addArgument(new Argument('<identity>', 'whose credentials').choices(['admin', 'super-admin']))
    .runs(async () => (await import('../commands/pki/credential.ts')).credential)
    .examples('kubectl --kubeconfig admin.conf get nodes');
}

export const KUBECONFIG_OPTIONS = {
  '--admin': 'with full access, as long as the name is in spec.access.admins.users',
  '--oidc': {
    text: 'for everyone who logs in at an OIDC issuer of the cluster; contains no secret',
    conflicts: ['admin', 'validityPeriod'],
  },
  '--merge': { text: 'add it to ~/.kube/config', conflicts: ['out'] },
  '--out <file>': 'write it to this file, with mode 0600 (default: stdout)',
  '--validity-period <time>': 'lifetime of the kubeconfig; it cannot be revoked (default: 30d; with --admin: 12h)',
} as const satisfies OptionTable;

export function kubeconfigCommand(root: CliCommand): void {
  root
    .forCluster(
      'kubeconfig',
      'create a kubeconfig for one person or for OIDC; by default read-only, without Secrets',
      KUBECONFIG_OPTIONS,
    )
    .argument('[name]', 'user name, as shown in the audit log')
    .runs(async () => (await import('../commands/kubeconfig.ts')).kubeconfig)
    .examples(
      'bootstrap kubeconfig ann --out ann.conf',
      'bootstrap kubeconfig ann --admin --merge',
      'bootstrap kubeconfig --oidc --out team.conf',
    );
}
