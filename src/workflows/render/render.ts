/**
 * `bootstrap render`: updates the certificates and the files in `nodes/` from the cluster file. It connects to no
 * machine.
 */

import { join } from 'node:path';
import { allNodes } from '../../config/cluster.ts';
import type { ClusterDirectory, DirectoryAccess, RenderedCluster } from '../../directory/cluster-directory.ts';
import { type RuleWarning, warnOfCopying, warnOfKubeletRestarts } from '../../directory/delivery-warnings.ts';
import { checkKeyDirectory } from '../../directory/keys/key-directory.ts';
import { storeCharts } from '../../directory/load/chart-archives.ts';
import { loadForReview } from '../../directory/load/for-review.ts';
import type { ClusterOptions } from '../../directory/load/load-cluster.ts';
import { recordInstalled, withCopyCheck } from '../../directory/records/copied.ts';
import { chosenNodes } from '../../directory/select-nodes.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { type CertificateOptions, ensureCertificates, planCertificates } from '../../directory/write/certificates.ts';
import { renderFiles } from '../../directory/write/files.ts';
import { planServeFolder, type ServePlan, warnIfUnpublished } from '../../directory/write/served-pods.ts';
import { recordedDigests } from '../../output/files/rendered-index.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, type Diagnostic, warning } from '../../util/errors.ts';
import { withLf } from '../../util/line-ends.ts';
import { sha256 } from '../../util/sha256.ts';
import { listed } from '../../util/text.ts';
import { forRenewal, loadForCertificates } from '../certs/load.ts';
import { writeCompleteFiles } from './complete-files.ts';
import { isRenewalDue, rejectionOfEdit, rejectionOfSettings } from './edited-input.ts';
import { previewWithoutKeys } from './without-keys.ts';

interface RenderRequest extends ClusterOptions, Pick<CertificateOptions, 'renewBefore' | 'onKey'> {
  /** Default: all nodes. */
  readonly node?: readonly string[] | undefined;
  /** Also update `serve/`. */
  readonly publish?: boolean | undefined;
  /** The absolute path for a complete copy of `nodes/`. */
  readonly out?: string | undefined;
  /** The caller passes the complete files on, as `out` does. */
  readonly returnsFiles?: boolean;
  readonly dryRun: boolean;
}

export interface Rendered extends RenderedCluster {
  readonly kind: 'rendered';
  readonly published: ServePlan | undefined;
  readonly warnings: readonly Diagnostic[];
  /** Changes that copying the files cannot make on a running cluster. */
  readonly needsApply: readonly RuleWarning[];
}

/** An edit has errors, but the certificates that were due are renewed. */
interface OnlyRenewed extends RenderedCluster {
  readonly kind: 'only renewed';
  readonly rejection: BootstrapError;
}

/**
 * `render`: regenerates all files that depend on the cluster file and `pki/`, and the certificates that no longer match them.
 * @throws BootstrapError `cluster-file` for an edit with errors, unless a certificate is due for renewal
 */
export async function renderDirectory(
  workspace: Workspace,
  request: RenderRequest,
  access: DirectoryAccess,
): Promise<Rendered | OnlyRenewed> {
  const { dryRun, out } = request;
  if (out !== undefined) await checkKeyDirectory(workspace, out);

  // configuration
  const config = forRenewal(await loadForCertificates(workspace, request));
  const directory = { workspace, config };
  await access.decryptKeys(config.cluster);
  if (request.publish && config.context.onlyCertificates) throw cannotPublish();
  const nodes = chosenNodes(config.cluster, request.node);
  const settingsRejection = rejectionOfSettings(workspace, request, config);
  if (settingsRejection) throw settingsRejection;
  const rejection = rejectionOfEdit(workspace, request, config);
  // an edit with errors fails the command now, unless certificates must be renewed first, or --out needs the files of an
  // earlier renewal. In these cases the error is returned afterwards, as `only renewed`
  if (rejection && out === undefined && !isRenewalDue(workspace, config, request)) throw rejection;

  return access.withLock(async () => {
    // certificates
    // If the key that encrypts Secrets is lost and the user accepts losses, a new one is created. Only `render` does that:
    // in other commands, the user accepts losses for other reasons.
    const withoutEncryptionKey = workspace.acceptsLosses ? 'replace' : undefined;
    const plan = await planCertificates(directory, { ...request, withoutEncryptionKey });
    const certificates = await withCopyCheck(directory, dryRun, () => ensureCertificates(directory, plan));

    // files
    const converted = warnOfConvertedFiles(directory);
    const rendered = await renderFiles(directory, certificates, { ...request, nodes, comparesObjects: true });
    const result = { workspace, config, rendered };
    if (out !== undefined) await writeCompleteFiles(result, out);
    if (rejection) return { ...result, kind: 'only renewed', rejection };
    if (request.returnsFiles) await recordInstalled(workspace);
    const published = request.publish ? planServeFolder(result, nodes) : undefined;
    if (!dryRun) {
      await published?.publish(nodes);
      await storeCharts(config.charts(), config.cluster, false);
    }
    const needsApply = await warnOfCopying(result);
    const warnings = [...warningsOf(result, nodes, published), ...converted];
    return { ...result, kind: 'rendered', published, needsApply, warnings };
  });
}

/** `render --dry-run` for users without keys. */
export async function renderForReview(workspace: Workspace, request: RenderRequest): Promise<Rendered> {
  const config = await loadForReview(workspace, request);
  const nodes = chosenNodes(config.cluster, request.node);
  const result = await previewWithoutKeys(workspace, config, { ...request, nodes });

  const published = request.publish ? planServeFolder(result, nodes) : undefined;
  const warnings = [...config.warnings, ...result.rendered.warnings, ...warnOfKubeletRestarts(result)];
  warnings.push(...warnOfConvertedFiles(result));
  return { ...result, kind: 'rendered', published, needsApply: await warnOfCopying(result), warnings };
}

function cannotPublish(): BootstrapError {
  return new BootstrapError('cluster-file', '--publish: the cluster has errors, so its pods cannot be rendered', {
    hint: `fix the errors that ${suggest('bootstrap config validate')} lists`,
  });
}

function warningsOf(
  result: RenderedCluster,
  nodes: ReadonlySet<string>,
  published: ServePlan | undefined,
): readonly Diagnostic[] {
  const warnings = [...result.config.warnings, ...result.rendered.warnings, ...warnOfKubeletRestarts(result)];
  if (published) warnings.push(...published.warnings.map((text) => warning(text)));
  else if (!result.config.context.onlyCertificates) warnings.push(...warnIfUnpublished(result, nodes));
  return warnings;
}

/**
 * Warns of the user's files that had LF line ends in the last render, and have CRLF now, for example because git has
 * converted them. They are installed byte for byte, so the nodes would get CRLF. Call it before `nodes/` is written.
 */
function warnOfConvertedFiles({ workspace, config }: ClusterDirectory): readonly Diagnostic[] {
  const recorded = recordedDigests(join(workspace.dir, 'nodes'));
  const paths = allNodes(config.cluster).flatMap(({ name, files }) =>
    files
      .filter(({ path, content }) => content.includes('\r\n') && recorded[name + path] === sha256(withLf(content)))
      .map(({ path }) => path),
  );
  if (!paths.length) return [];

  const message = `${listed([...new Set(paths)], 5)} had LF line ends in the last render, and would now be installed with CRLF`;
  return [warning(message, 'if git has converted them, add `* text=auto eol=lf` to .gitattributes, and clone again')];
}
