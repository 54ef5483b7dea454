/**
 * Decides when errors make `render` fail. A user's edit must be valid, but a cluster that already runs must still get
 * its certificates renewed.
 */

import { clusterFileError } from '../../config/load.ts';
import { hasOpenWork, inputState } from '../../directory/records/open-work.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { inventoryOf } from '../../directory/write/certificates.ts';
import { listPki } from '../../pki/list.ts';
import { openPkiStore } from '../../pki/store.ts';
import { asErrors } from '../../rules/unsafe-settings.ts';
import type { BootstrapError } from '../../util/errors.ts';
import type { CertifiableCluster } from '../certs/load.ts';

/**
 * Decides whether the errors in a cluster fail the command. A newer version may find errors in the settings of a running cluster, so
 * input that is unchanged since it was last rendered may keep them. An edit may not.
 * @returns the error to throw; undefined if the command can succeed
 */
export function rejectionOfEdit(
  workspace: Workspace,
  options: RenewalTime,
  config: CertifiableCluster,
): BootstrapError | undefined {
  if (!config.errors.length) return undefined;

  const state = inputState(workspace, config.input);
  if (state === 'unchanged') return undefined;
  // Without a record of the last render, it is unknown whether the input was edited. The command then fails only for
  // errors in this cluster's own files (not in shared templates), and not if a renewal is due: a CI job must be able to commit
  // renewed certificates, also those of its other clusters.
  if (state === 'unknown' && (!config.hasOwnErrors || isRenewalDue(workspace, config, options))) return undefined;
  return clusterFileError(workspace.show(workspace.clusterFile), config.errors);
}

/**
 * Decides whether settings that cannot work fail `render`. They are rejected unless `spec.exceptions` accepts them, even if
 * the input is unchanged. But they must not block a renewal, or a rotation or replacement that has begun ("open work"). An
 * edit that adds such a setting is rejected in any case, by `rejectionOfEdit`.
 * @returns the error to throw; undefined if the command can continue
 */
export function rejectionOfSettings(
  workspace: Workspace,
  options: RenewalTime & { readonly out?: string | undefined },
  config: CertifiableCluster,
): BootstrapError | undefined {
  const findings = config.warnings.filter(({ unsafe }) => unsafe);
  if (!findings.length || hasOpenWork(workspace) || isRenewalDue(workspace, config, options)) return undefined;
  // if the keys are encrypted, --out is the only way to get the files of an earlier renewal. So it is allowed, as long as
  // `rejectionOfEdit` can tell whether the input was edited
  if (options.out !== undefined && inputState(workspace, config.input) !== 'unknown') return undefined;

  const others = config.errors.filter(({ unsafe }) => !unsafe);
  return clusterFileError(workspace.show(workspace.clusterFile), [...others, ...asErrors(findings)]);
}

interface RenewalTime {
  /** Milliseconds. */
  readonly renewBefore?: number | undefined;
}

/** Whether `render` would renew a certificate because of its age. */
export function isRenewalDue(
  workspace: Workspace,
  { cluster }: CertifiableCluster,
  { renewBefore }: RenewalTime,
): boolean {
  const { certificates } = listPki(inventoryOf(workspace, cluster), openPkiStore(workspace.dir), {
    now: new Date(),
    within: renewBefore,
  });
  return certificates.some(({ kind, time }) => kind === 'leaf' && (time === 'ending' || time === 'expired'));
}
