import type { Cluster } from '../../../config/cluster.ts';
import {
  type ClusterDirectory,
  type RenderDirectoryOptions,
  type RenderedDirectory,
  renderClusterDirectory,
  renderIfPossible,
} from '../../../directory/cluster-directory.ts';
import { type RuleWarning, warnOfBooting } from '../../../directory/delivery-warnings.ts';
import { loadChecked } from '../../../directory/load/check-cluster.ts';
import type { CheckedCluster } from '../../../directory/load/load-cluster.ts';
import { rejectCopy } from '../../../directory/records/copied.ts';
import { isMarkedUnapplied, markApplied, overriddenEndpoints } from '../../../directory/records/endpoints.ts';
import { readInstalled } from '../../../directory/records/installed-settings.ts';
import { inputState } from '../../../directory/records/open-work.ts';
import { lifeState } from '../../../pki/checks/life.ts';
import { pkiInventory } from '../../../pki/inventory.ts';
import { isIrreplaceable } from '../../../pki/irreplaceable.ts';
import { sameEndpoint } from '../../../pki/records/endpoints.ts';
import { openPkiStore, type PkiStore } from '../../../pki/store.ts';
import { certificatesIn } from '../../../pki/x509/certificate.ts';
import { BACKDATED_MS } from '../../../pki/x509/x509.ts';
import { apiPlace, hasApi } from '../../../render/view/common.ts';
import { manualPage, suggest } from '../../../util/advice.ts';
import { BootstrapError, ignoreBootstrapError, warning } from '../../../util/errors.ts';
import { listed } from '../../../util/text.ts';
import type { UserDataRequest } from './request.ts';

/**
 * The step of `user-data` that renders the certificates and files of the nodes.
 * "Overrides" are `--set` and `--profile`. They apply only to this run, so their effects normally stay in memory. A rendering's
 * `markApplied` records in the cluster directory that machines may exist; the caller calls it once the user-data is built.
 */

export interface UserDataRendering {
  /** The files for the user-data. */
  readonly rendered: RenderedDirectory;
  /** What was written to the cluster directory, if anything, or would be without `--dry-run`. */
  readonly saved: RenderedDirectory | undefined;
  /** Changes that new machines cannot make on a running cluster. */
  readonly needsApply: readonly RuleWarning[];
}

/** Renders the files like `apply`. What exists only in this run is not saved: the node of a group, and the effects of `--set`. */
export async function renderForUserData(
  directory: ClusterDirectory,
  { group, hasOverrides, dryRun }: UserDataRequest,
  onKey: RenderDirectoryOptions['onKey'],
): Promise<UserDataRendering> {
  const isGroup = group !== undefined;
  const options = { onKey, comparesObjects: true, hasOverrides: hasOverrides && isGroup, dryRun: dryRun || isGroup };
  if (hasOverrides && !isGroup) return renderOverridden(directory, options);

  const installed = readInstalled(directory.workspace);
  const rendered = await renderClusterDirectory(directory.workspace, directory.config, options).catch(
    (error: unknown) => {
      if (isGroup && error instanceof BootstrapError && error.code === 'failed') requireCaKey(directory, group);
      throw error;
    },
  );
  const needsApply = await warnOfBooting({ ...directory, rendered }, installed);
  if (isGroup) return { rendered, saved: undefined, needsApply };
  return {
    rendered: { ...rendered, markApplied: () => markApplied(directory.workspace) },
    saved: rendered,
    needsApply,
  };
}

/** The kubelets of a pool get their certificates from kube-controller-manager, so no signing request for an external CA can help. */
function requireCaKey({ workspace }: ClusterDirectory, group: string): void {
  const store = openPkiStore(workspace.dir);
  if (!store.read('ca.crt') || store.read('ca.key')) return;

  const key = workspace.show(store.shown('ca.key'));
  const message = `--workers ${group}: ${key} is missing, and without the key of its CA, the cluster cannot sign the certificates of a pool's kubelets`;
  const hint = `with an external CA, list each worker in spec.nodes, and use --node (${manualPage('docs/guides/certs.md')}#external-cas). For a pool, restore the key, and run ${suggest('bootstrap apply')}`;
  throw new BootstrapError('failed', message, { hint });
}

const changesPki = ({ pki, unsaved }: RenderedDirectory): boolean => pki.length > 0 || unsaved.length > 0;

/** Whether a dry run has left out something that the cluster directory must have before a machine boots. */
export function needsSaving({ workspace }: ClusterDirectory, { rendered, saved }: UserDataRendering): boolean {
  const marksApplied = rendered.markApplied !== undefined && isMarkedUnapplied(workspace);
  return marksApplied || (saved !== undefined && changesPki(saved));
}

/** Renders with `--set` or `--profile`. Their effects are saved only if they include an irreplaceable secret. */
async function renderOverridden(
  directory: ClusterDirectory,
  options: RenderDirectoryOptions,
): Promise<UserDataRendering> {
  const { workspace, config } = directory;
  const withoutOverrides = await loadWithoutOverrides(directory);
  if (withoutOverrides) rejectCopy({ workspace, config: withoutOverrides });
  let rendered = await renderReproducibly(directory, withoutOverrides?.cluster, options);
  // this check must run before the previous files are replaced
  const needsApply = await warnOfBooting({ ...directory, rendered });

  // renewed certificates, and keys that the cluster file needs even without overrides, are saved as in any run
  const needsKeys = changesPki(rendered);
  const saved =
    withoutOverrides && needsKeys
      ? await renderIfPossible({ workspace, config: withoutOverrides }, options)
      : undefined;
  if (saved) rendered = await renderReproducibly(directory, withoutOverrides?.cluster, options);

  // keys that only the overrides need, and that cannot be generated again, such as a key for Secrets. Then everything is saved
  const secrets = rendered.unsaved.filter(isIrreplaceable);
  if (secrets.length && options.dryRun) return { rendered, saved: rendered, needsApply };
  if (secrets.length) {
    const all = await renderClusterDirectory(workspace, config, { ...options, hasOverrides: true });
    const message = `the effects of --set and --profile were saved, because ${listed(secrets)} must not be lost`;
    const warnings = [...all.warnings, warning(message, 'add these settings to the cluster file')];
    return { rendered: { ...all, warnings }, saved: all, needsApply };
  }

  // the same input must give the same user-data, which random keys that are not saved would prevent. A dry run that has left
  // keys unsaved is exempt: the real run saves them, and may then need no others
  if (rendered.hasRandomKeys && !(saved && options.dryRun && changesPki(saved)))
    throw new BootstrapError('usage', '--set and --profile need new RSA keys, which would differ in each run', {
      hint: 'put these nodes and settings into the cluster file',
    });

  const { undelivered } = saved ?? rendered;
  // the cluster directory is not marked as applied if the machines get a different API endpoint than the cluster file has
  if (withoutOverrides && hasOtherEndpoint(withoutOverrides.cluster, config.cluster))
    return { rendered: { ...rendered, undelivered }, saved, needsApply };
  return { rendered: { ...rendered, undelivered, markApplied: () => markApplied(workspace) }, saved, needsApply };
}

function hasOtherEndpoint(withoutOverrides: Cluster, overridden: Cluster): boolean {
  return (
    hasApi(withoutOverrides) && hasApi(overridden) && !sameEndpoint(apiPlace(withoutOverrides), apiPlace(overridden))
  );
}

/** The files that user-data with `--set` or `--profile` gets now, without a renewal. Writes nothing. */
export async function previewOverridden(directory: ClusterDirectory): Promise<RenderedDirectory> {
  const withoutOverrides = await loadWithoutOverrides(directory);
  return renderReproducibly(directory, withoutOverrides?.cluster, { renewBefore: 0 });
}

/** Undefined if the cluster file is not valid without `--set` and `--profile`. */
async function loadWithoutOverrides({ workspace, config }: ClusterDirectory): Promise<CheckedCluster | undefined> {
  const options = { onlyWorkers: config.context.onlyWorkers, allowsUnsafeSettings: true };
  const plain = await loadChecked(workspace, options).catch(ignoreBootstrapError);
  // the caller may save the files of this cluster, to renew certificates. That must not happen if the user has edited the
  // cluster file, and it has an unsafe setting that spec.exceptions does not accept
  const isRejected = plain?.warnings.some(({ unsafe }) => unsafe) && inputState(workspace, plain.input) === 'edited';
  return isRejected ? undefined : plain;
}

/** Renders without saving. Certificates that only the overrides need are the same in each run, so the user-data does not change. */
async function renderReproducibly(
  { workspace, config }: ClusterDirectory,
  withoutOverrides: Cluster | undefined,
  options: RenderDirectoryOptions,
) {
  const store = openPkiStore(workspace.dir);
  const reproducibleAt = timeOfIssue(config.cluster, store);
  const endpoints = withoutOverrides && overriddenEndpoints(withoutOverrides, config.cluster, store, reproducibleAt);
  let hasRandomKeys = false;
  const onKey = () => (hasRandomKeys = true);
  const withoutSaving = { ...options, dryRun: true, hasOverrides: true, reproducibleAt, endpoints, onKey };
  return { ...(await renderClusterDirectory(workspace, config, withoutSaving)), hasRandomKeys };
}

/** When the stored certificates were issued, so that unsaved ones expire with them. The current time if that is too long ago. */
function timeOfIssue(cluster: Cluster, store: PkiStore): Date {
  const file = store.read('admin.crt') ?? store.read('ca.crt');
  const [stored] = certificatesIn(file?.text ?? '');
  if (!stored) return new Date();

  const { notBefore } = stored;
  const { certValidity } = pkiInventory(cluster);
  const issuedAt = notBefore + BACKDATED_MS;
  const isFresh = lifeState({ notBefore, notAfter: issuedAt + certValidity }, Date.now()) === 'ok';
  return isFresh ? new Date(issuedAt) : new Date();
}
