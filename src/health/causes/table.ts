/**
 * The table of causes, assembled from the other files of this folder. A check reports a `Finding`: the name of a row, and its evidence.
 * `diagnose.ts` turns findings into the problems that users see.
 */

import type { Severity } from '../../util/problem.ts';
import { API_CAUSES } from './api.ts';
import { BACKUP_CAUSES } from './backups.ts';
import type { Cause } from './cause.ts';
import { CERTIFICATE_CAUSES } from './certificates.ts';
import { COMPONENT_CAUSES } from './components.ts';
import { ETCD_CAUSES } from './etcd.ts';
import { FILE_CAUSES } from './files.ts';
import { MACHINE_CAUSES } from './machines.ts';
import { NETWORK_CAUSES } from './network.ts';
import { STATIC_POD_CAUSES } from './static-pods.ts';
import { WORK_CAUSES } from './work.ts';

// The next three groups only move causes forward in `CAUSES`, where an earlier cause takes precedence over a later one.

const OF_WHOLE_CLUSTER = {
  'nothing-applied': FILE_CAUSES['nothing-applied'],
  outdated: FILE_CAUSES.outdated,
  'cluster-moved': ETCD_CAUSES['cluster-moved'],
  'node-moved': ETCD_CAUSES['node-moved'],
};

/** A kubelet behind a proxy explains the outdated states that the API has for the node's pods. */
const BEFORE_POD_STATES = { 'kubelet-http-proxy': API_CAUSES['kubelet-http-proxy'] };

/** `apply` cannot repair anything else on a node until these are resolved. */
const BEFORE_NODE_REPAIRS = {
  'members-moved': ETCD_CAUSES['members-moved'],
  'restore-interrupted': FILE_CAUSES['restore-interrupted'],
  // no member can be added during an alarm
  'quota-exceeded': ETCD_CAUSES['quota-exceeded'],
  'alarm-orphaned': ETCD_CAUSES['alarm-orphaned'],
  'etcd-damaged': ETCD_CAUSES['etcd-damaged'],
  'etcd-disputed': ETCD_CAUSES['etcd-disputed'],
  'etcd-blocked': ETCD_CAUSES['etcd-blocked'],
  'etcd-data-missing': ETCD_CAUSES['etcd-data-missing'],
  'etcd-removed': ETCD_CAUSES['etcd-removed'],
};

/**
 * Everything that `status` can find, with its repair; docs/reference/troubleshooting.md lists the same.
 * Deeper causes come first: if several findings on a node explain a problem there, the first one is its cause (`rootsOf` in
 * `diagnose.ts`). A key that is spread twice keeps its first position.
 */
export const CAUSES = {
  ...OF_WHOLE_CLUSTER,
  ...CERTIFICATE_CAUSES,
  ...MACHINE_CAUSES,
  ...BEFORE_POD_STATES,
  ...BEFORE_NODE_REPAIRS,
  ...FILE_CAUSES,
  ...COMPONENT_CAUSES,
  ...ETCD_CAUSES,
  ...API_CAUSES,
  ...WORK_CAUSES,
  ...NETWORK_CAUSES,
  ...STATIC_POD_CAUSES,
  ...BACKUP_CAUSES,
};

export type CauseName = keyof typeof CAUSES;

export type EvidenceOf<Name extends CauseName> = (typeof CAUSES)[Name] extends Cause<infer Evidence> ? Evidence : never;

export interface ProblemSubject {
  /** Undefined for the entire cluster. */
  readonly node?: string | undefined;
  /** The kubelet, or a static pod. */
  readonly component?: string | undefined;
}

/** The result of a check that has failed. It contains only facts: the message and the hint come from its row in `CAUSES`. */
export type Finding<Name extends CauseName = CauseName> = {
  readonly [Each in Name]: ProblemSubject & {
    readonly severity: Severity;
    readonly cause: Each;
    readonly evidence: EvidenceOf<Each>;
  };
}[Name];

export const finding = <Name extends CauseName>(
  severity: Finding['severity'],
  cause: Name,
  evidence: EvidenceOf<Name>,
  subject: ProblemSubject = {},
): Finding => ({ severity, cause, evidence, ...subject }) as Finding;
