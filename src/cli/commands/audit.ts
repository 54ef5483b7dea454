import { dirname } from 'node:path/posix';
import type { RenderedDirectory } from '../../directory/cluster-directory.ts';
import { loadForReview, warnOfUnavailable } from '../../directory/load/for-review.ts';
import { chosenNodes, nodeNamed } from '../../directory/select-nodes.ts';
import { CIS_BENCHMARK, CIS_CHECKS } from '../../kubernetes/cis-checks.ts';
import type { Component } from '../../kubernetes/component.ts';
import { openPlainStore } from '../../pki/store.ts';
import { warnAboutOtherTrust } from '../../pki/trust/other-trust.ts';
import { remedyFor } from '../../render/check/audit.ts';
import { explainFlag } from '../../render/explain.ts';
import { KUBELET_DROP_IN } from '../../render/layout.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, EXIT_STATUS } from '../../util/errors.ts';
import { didYouMean } from '../../util/text.ts';
import { type AuditResult, auditNodes, auditRendered, auditWithoutKeys } from '../../workflows/audit.ts';
import type { OptionsOf } from '../command-parts.ts';
import type { AUDIT_OPTIONS } from '../definitions/secure.ts';
import { processIo } from '../io.ts';
import { type AuditLine, auditText, junitText, sarifText } from '../output/audit-text.ts';
import { placeData, reportDiagnostics } from '../output/format.ts';
import { withRun } from '../run.ts';
import { hasNoKeys } from '../unlock.ts';
import { type OpenedCluster, openCluster, workspaceFor } from '../workspace.ts';
import { whyFlag, words } from './explain.ts';

type AuditOptions = OptionsOf<typeof AUDIT_OPTIONS>;

/** `audit`: runs all checks of the CIS benchmark. Returns 2 if one fails. */
export async function audit(options: AuditOptions): Promise<number> {
  const keyless = options.live ? undefined : await openWithoutKeys(options);
  const opened = keyless ?? (await openCluster(options, 'keep'));
  const { io, workspace, config, cluster } = opened;
  const chosen = chosenNodes(cluster, options.node);
  const skipped = new Set(options.skip?.map(knownCheck));

  const onRendered = ({ warnings }: RenderedDirectory) => reportDiagnostics([...config.warnings, ...warnings], io);
  const request = { workspace, config, chosen, onRendered };
  const auditFiles = keyless ? auditWithoutKeys : auditRendered;
  const all = await (options.live
    ? withRun(io, { command: 'bootstrap audit' }, (run) => auditNodes(run, request))
    : auditFiles(request));
  const findings = all.filter(({ check }) => !skipped.has(check.id));

  io.progress('');
  reportDiagnostics(warnAboutOtherTrust(openPlainStore(workspace.dir)), io);

  const lines = findings.flatMap((finding) => linesOf(opened, finding));
  io.result({ benchmark: CIS_BENCHMARK, checks: lines.map(lineData) }, () => {
    if (options.output === 'junit') return junitText(lines);
    if (options.output === 'sarif') return sarifText(lines, workspace);
    return auditText(lines, chosen.size, cluster.profiles, io);
  });
  return findings.some(({ verdict }) => verdict === 'fail') ? EXIT_STATUS.difference : 0;
}

/** Opens the cluster for a user who has no access to its keys. Undefined if the user can read them. */
async function openWithoutKeys(options: AuditOptions): Promise<OpenedCluster | undefined> {
  const io = processIo(options);
  const workspace = workspaceFor(options);
  if (!hasNoKeys(io, workspace)) return undefined;

  const config = await loadForReview(workspace, options, 'keep');
  reportDiagnostics([...config.warnings, ...warnOfUnavailable(workspace, config)], io);
  return { io, workspace, config, cluster: config.cluster };
}

/** @throws BootstrapError `usage` if the check does not exist */
function knownCheck(id: string): string {
  const ids = CIS_CHECKS.map((check) => check.id);
  if (ids.includes(id)) return id;
  throw new BootstrapError('usage', `--skip ${id}: unknown check`, {
    hint: didYouMean(id, ids) ?? 'use the numbers of the benchmark, such as 1.2.11',
  });
}

/** If a check fails although all files of the cluster file are installed, another kubelet drop-in is the cause. */
const FOREIGN_DROP_IN_REMEDY = `remove the files from ${dirname(KUBELET_DROP_IN)} that bootstrap did not install: ${suggest('bootstrap apply')} does not change them`;

/** The finding with its cause, split by cause if that differs between nodes. */
function linesOf(opened: OpenedCluster, finding: AuditResult): readonly AuditLine[] {
  const { check, nodes, wanted, isFixedByApply } = finding;
  const remedyOn = (node: string) => remedyFor(check, flagOf(opened, finding, node)?.values);
  // `wanted` is the result of the same check on the rendered files. It is set only if the node differs from them, and then no
  // setting of the cluster file explains the finding.
  if (wanted) {
    const isForeign = wanted.verdict === 'pass' && check.path === undefined;
    let remedy = isForeign ? FOREIGN_DROP_IN_REMEDY : remedyOn(nodes[0] ?? '');
    if (isFixedByApply) remedy = `${suggest('bootstrap apply')} fixes this`;
    return [{ ...finding, reason: '', at: undefined, remedy }];
  }

  const lines = new Map<string, AuditLine>();
  for (const node of nodes) {
    const cause = causeOf(flagOf(opened, finding, node));
    const remedy = remedyOn(node);
    const key = `${cause.reason}\n${finding.verdict === 'pass' ? '' : remedy}`;
    const earlierNodes = lines.get(key)?.nodes ?? [];
    lines.set(key, { ...finding, ...cause, remedy, nodes: [...earlierNodes, node] });
  }
  return [...lines.values()];
}

/** The flag that a check depends on, as the cluster file sets it for this node. */
function flagOf({ cluster, config }: OpenedCluster, { check: { on, flag }, verdict }: AuditResult, node: string) {
  // a check can require several flags, separated by commas; the first one is explained
  const name = flag?.split(',')[0];
  if (name === undefined || on === 'kube-proxy' || verdict === 'none') return undefined;
  return explainFlag(cluster, nodeNamed(cluster, node), on as Component, name, config.context);
}

/** The setting that determines this flag; empty if there is none. */
function causeOf(found: ReturnType<typeof flagOf>): Pick<AuditLine, 'reason' | 'at'> {
  // the finding itself reports a missing flag
  if (!found || found.origin.kind === 'unset') return { reason: '', at: undefined };
  const { reason, places } = whyFlag(found);
  const at = found.origin.kind === 'template' ? undefined : places[0];
  return { reason: at ? `${reason}: ${words(at.origin)}` : reason, at };
}

function lineData({ check, verdict, found, wanted, nodes, reason, at, remedy }: AuditLine) {
  const { id, on, subject, manual = false } = check;
  return {
    id,
    on,
    subject,
    manual,
    verdict,
    nodes,
    found,
    ...(wanted && { wanted: wanted.found }),
    ...(reason && { reason }),
    ...(at && { at: placeData(at) }),
    ...(verdict !== 'pass' && remedy && { remedy }),
  };
}
