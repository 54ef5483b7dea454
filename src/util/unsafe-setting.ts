/** Marks diagnostics about settings that cannot work, which the user can still accept in `spec.exceptions`. */

import type { Diagnostic } from './errors.ts';

/** The rules about settings with which the programs start, but the cluster cannot work. `src/rules/setting-rules.ts` describes each one. */
export type UnsafeCode =
  | 'workload-controllers'
  | 'privileged-pods'
  | 'node-authorizer'
  | 'rbac-authorizer'
  | 'secrets-in-audit-log'
  | 'lost-writes'
  | 'etcd-peer-names'
  | 'etcd-data-volume'
  | 'etcd-client-certificate'
  | 'shared-etcd-ca'
  | 'backup-schedule'
  | 'older-image'
  | 'pod-ranges'
  | 'node-in-service-subnet'
  | 'kubelet-drop-in'
  | 'host-users'
  | 'template-result'
  | 'ignored-yaml'
  | 'untrusted-certificate'
  | 'read-only-usr'
  | 'ignition-path'
  | 'virtual-address-in-cloud'
  | 'lost-hosts-file'
  | 'containerd-mirrors'
  | 'cloud-init-modules'
  | 'script-line-ends'
  | 'blocked-by-firewalld';

/** What an entry of `spec.exceptions` accepts. */
export interface UnsafeSetting {
  readonly code: UnsafeCode;
  /** Cluster files store it. So it must not depend on the wording of a message, the order of a list, or the working directory. */
  readonly setting: string;
}

/** Marks a warning as the finding of such a rule. `judgeSettings` decides whether it is an error. */
export const asUnsafe = (code: UnsafeCode, setting: string, warning: Diagnostic): Diagnostic => ({
  ...warning,
  unsafe: { code, setting },
});
