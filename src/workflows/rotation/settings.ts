/** Validates the options of the rotation commands, and fills in their defaults. */

import type { Cluster } from '../../config/cluster.ts';
import type { ClusterOptions } from '../../directory/load/load-cluster.ts';
import { reloadSeconds } from '../../kubernetes/flags/file-flags.ts';
import { minorFacts } from '../../kubernetes/versions/facts.ts';
import type { Journal } from '../../pki/rotation/journal.ts';
import { CAS, kindOf, type Phase, phasesOf, type Subject } from '../../pki/rotation/phases.ts';
import { rolloutTimes, type TimeOptions } from '../../session/rollout-times.ts';
import { parseTime } from '../../session/time-option.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import type { RotationSettings } from './context.ts';
import { type NewCaOptions, readNewCaOptions } from './new-ca.ts';

/** The options of the commands that rotate CAs and keys. */
export interface RotationChoices extends ClusterOptions, TimeOptions, NewCaOptions {
  readonly apply?: boolean | undefined;
  readonly nextPhase?: boolean | undefined;
  readonly rollback?: boolean | undefined;
  readonly pauseBefore?: string | undefined;
  readonly settle?: string | undefined;
  readonly tokensLast?: string | undefined;
  readonly acceptLosses?: boolean | undefined;
  readonly force?: boolean | undefined;
  readonly restartWorkloads?: boolean | undefined;
  readonly lostKey?: boolean | undefined;
}

/** Selects the "subjects" of a rotation: the CAs or keys that it replaces. */
export type SubjectChooser = (cluster: Cluster, journal: Journal | undefined) => readonly Subject[];

/** @param which such as `etcd,front-proxy` or `all`; default: the CAs of the current rotation */
export const chooseAuthorities =
  (which: string | undefined): SubjectChooser =>
  (cluster, journal) => {
    if (which !== undefined) return chosenAuthorities(which, cluster.etcd.kind === 'local');
    if (journal && kindOf(journal.subjects) === 'cas') return journal.subjects;
    throw new BootstrapError('usage', 'no CA given', {
      hint: `name one: ${suggest('bootstrap certs rotate-ca kubernetes')}, etcd, front-proxy, or all`,
    });
  };

/**
 * How long each phase waits for processes to reload their files.
 * Servers check their files every minute, etcd at each handshake. client-go checks every five minutes, but reads the
 * client certificate again for each new connection (client-go, transport/transport.go). Each phase restarts processes
 * that use older certificates or CAs.
 */
const SETTLE_MS: Readonly<Record<Subject, number>> = {
  kubernetes: 90_000,
  'front-proxy': 90_000,
  etcd: 5000,
  'service-account': 0,
  // API servers reload it every minute (apiserver, encryptionconfig/controller), unless metrics show an earlier reload
  encryption: 75_000,
};

/**
 * The default of `--settle` in milliseconds. It is longer if the API servers verify kubelet certificates: they reload the CA for
 * those connections as rarely as client-go does.
 */
function settleTime({ checksKubelets, version }: Cluster, subjects: readonly Subject[]): number {
  const reloadsLate =
    checksKubelets && subjects.includes('kubernetes') && minorFacts(version.minor).clientsReloadAuthorities;
  const late = reloadsLate ? reloadSeconds('kube-apiserver', 'kubelet-certificate-authority') * 1000 : 0;
  return Math.max(late, ...subjects.map((subject) => SETTLE_MS[subject]));
}

/** @throws BootstrapError `usage` */
export function rotationSettings(
  cluster: Cluster,
  subjects: readonly Subject[],
  options: RotationChoices,
): RotationSettings {
  return {
    subjects,
    pauseBefore: pausePhase(subjects, options.pauseBefore),
    settleMs: options.settle === undefined ? settleTime(cluster, subjects) : parseTime('--settle', options.settle),
    tokensLastMs: parseTime('--tokens-last', options.tokensLast ?? '24h'),
    acceptLosses: options.acceptLosses === true,
    force: options.force === true,
    restartWorkloads: options.restartWorkloads === true,
    given: readNewCaOptions(cluster, subjects, options),
    isKeyLost: options.lostKey === true,
    times: rolloutTimes(options),
  };
}

function pausePhase(subjects: readonly Subject[], text: string | undefined): Phase | undefined {
  if (text === undefined) return undefined;
  // the first phase only prepares the rotation, so there is no pause before it
  const phases = phasesOf(subjects).slice(1);
  const phase = phases.find((each) => each === text);
  if (phase) return phase;
  throw new BootstrapError('usage', `--pause-before ${text}: unknown phase`, {
    hint: didYouMean(text, phases) ?? `phases: ${phases.join(', ')}`,
  });
}

/**
 * @param hasOwnEtcd false for an external etcd, whose CA bootstrap does not have.
 * @throws BootstrapError `usage`
 */
function chosenAuthorities(which: string, hasOwnEtcd: boolean): readonly Subject[] {
  const managed = CAS.filter((name) => name !== 'etcd' || hasOwnEtcd);
  if (which === 'all') return managed;

  const names = which.split(',');
  const invalid = names.find((each) => !managed.some((name) => name === each));
  if (invalid === undefined) return managed.filter((name) => names.includes(name));

  const why = invalid === 'etcd' ? 'etcd is external, so its CA is not managed by bootstrap' : `unknown CA ${invalid}`;
  throw new BootstrapError('usage', why, {
    hint: didYouMean(invalid, [...managed, 'all']) ?? `CAs: ${managed.join(', ')}, or all`,
  });
}
