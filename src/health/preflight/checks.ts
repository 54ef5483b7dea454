/** Runs the preflight checks of this folder on the reports of the machines (`context.ts`), and merges their problems. */

import { allNodes, type Cluster, type ClusterNode } from '../../config/cluster.ts';
import { registryOf } from '../../kubernetes/api/manifest.ts';
import type { NodeFacts } from '../../machines/node-facts.ts';
import type { Records } from '../../machines/node-script.ts';
import type { MachineReport } from '../../machines/preflight.ts';
import type { NodeImages } from '../../machines/runtime-pods.ts';
import type { OfflineBundle } from '../../offline/bundle.ts';
import { KUBELET_KUBECONFIG } from '../../render/layout.ts';
import { manualPage, suggest } from '../../util/advice.ts';
import { groupByKey, listed, oneLine } from '../../util/text.ts';
import type { ClusterProblem } from '../causes/problem.ts';
import { type Finding, finding } from '../causes/table.ts';
import { checkContainerd, checkContainerdFile } from './containerd.ts';
import { type Machine, type Report, type ReportWithSeverity, reportReader } from './context.ts';
import { checkHardware, findDuplicates } from './hardware.ts';
import { checkCgroupVersion, checkKernel } from './kernel.ts';
import { checkLeftovers } from './leftovers.ts';
import { askForSources, checkConnections, checkEndpointName, checkFirewalls, opensFirewalld } from './network.ts';
import {
  checkKubeletVersion,
  checkOpenSsl,
  checkPrograms,
  checkUploadPrograms,
  unsupportedRuntime,
} from './programs.ts';

/** A problem of a machine that prevents a cluster from starting, or will cause errors later. */
export interface PreflightProblem extends ClusterProblem {
  readonly node: string;
  /** How `preflight --fix` fixes it; undefined if it does not. */
  readonly fix: 'swap' | 'settings' | 'runtime' | undefined;
  /**
   * The problem only asks the user for a setting (see `askForSources`). The node would work without it, so a recovery continues.
   */
  readonly isQuestion?: true;
}

/** Whether Kubernetes was never installed on the machine, by bootstrap or other tools. */
export function isUnprovisioned({ current, transaction, manifests, files }: NodeFacts): boolean {
  return current === undefined && !transaction && !manifests.length && !files.has(KUBELET_KUBECONFIG);
}

const CHECKS = [
  checkPrograms,
  checkUploadPrograms,
  checkOpenSsl,
  checkKernel,
  checkEndpointName,
  checkLeftovers,
  checkConnections,
  checkFirewalls,
  checkHardware,
];

function machinesOf(cluster: Cluster, reports: readonly MachineReport[]): readonly Machine[] {
  const nodes = new Map(allNodes(cluster).map((node) => [node.name, node]));
  return reports.flatMap((report) => {
    const node = nodes.get(report.node);
    return node ? [{ ...report, ...reportReader(report), cluster, node }] : [];
  });
}

/** The problems of single machines, and of machines in combination; errors first. */
export function preflightFindings(cluster: Cluster, reports: readonly MachineReport[]): readonly PreflightProblem[] {
  const machines = machinesOf(cluster, reports);
  // `apply` will open the firewall of these addresses, so blocked connections to them are not reported.
  const opening = new Set(machines.filter(opensFirewalld).flatMap(({ node }) => node.addresses));

  const found: PreflightProblem[] = [];
  for (const machine of machines) {
    const say: ReportWithSeverity = (severity, message, hint, fix) => {
      found.push({ node: machine.node.name, severity, message, hint, fix });
    };
    const error: Report = (...finding) => say('error', ...finding);
    const warn: Report = (...finding) => say('warning', ...finding);
    for (const check of CHECKS) check({ ...machine, opening, say, error, warn });
  }

  found.push(...machines.flatMap(askForSources));
  found.push(...findDuplicates(reports, 'machine-id'), ...findDuplicates(reports, 'mac'));
  return found.toSorted((a, b) => Number(b.severity === 'error') - Number(a.severity === 'error'));
}

/**
 * The checks that depend on the Kubernetes version, for nodes that are upgraded to the version of `cluster`.
 * @returns `failing`: what its kubelets do not work with; `unsupported`: what may work, but is not tested upstream
 */
export function upgradeProblems(cluster: Cluster, reports: readonly MachineReport[]) {
  const failing: PreflightProblem[] = [];
  const unsupported: PreflightProblem[] = [];
  for (const machine of machinesOf(cluster, reports)) {
    const about = { node: machine.node.name, severity: 'error', fix: undefined } as const;
    const say: ReportWithSeverity = (severity, message, hint) => {
      if (severity === 'error') failing.push({ ...about, message, hint });
    };

    checkCgroupVersion({ ...machine, say });
    if (!cluster.packages) checkKubeletVersion({ ...machine, say });
    const runtime = unsupportedRuntime(machine);
    if (runtime) unsupported.push({ ...about, message: runtime.message, hint: runtime.hint });
  }
  return { failing, unsupported };
}

/**
 * The errors of `preflight` that a node of a running cluster has now.
 * @param lines the machine's report from `recheckMachine`
 */
export function brokenRequirements(cluster: Cluster, node: ClusterNode, lines: Records): readonly Finding[] {
  // The clock is not checked here, so its values are placeholders.
  const report = { node: node.name, lines, skew: 0, uncertainty: 0 };
  const machine: Machine = { ...report, ...reportReader(report), cluster, node, isRunning: true };
  const areas = [
    ['runtime', checkContainerdFile],
    ['runtime', checkContainerd],
    ['kernel', checkKernel],
    ['names', checkEndpointName],
  ] as const;

  // The checks report through callbacks. Only their errors are kept, and become warnings, because the node is already running.
  const found: Finding[] = [];
  for (const [area, check] of areas) {
    const error: Report = (message, hint, fix) => {
      const evidence = { area, message: oneLine(message, 400), hint, isFixable: fix !== undefined };
      found.push(finding('warning', 'requirement', evidence, { node: node.name }));
    };
    const say: ReportWithSeverity = (severity, ...rest) => {
      if (severity === 'error') error(...rest);
    };
    check({ ...machine, opening: new Set(), say, error, warn: () => undefined });
  }
  return found;
}

/**
 * The images that a machine lacks and cannot get.
 * @param bundle with images that will be copied to it
 */
export function unavailableImages(
  node: string,
  { missing, unreachable, architecture }: NodeImages,
  bundle: OfflineBundle | undefined,
): readonly PreflightProblem[] {
  const images = missing.filter((image) => !bundle?.has(image, architecture) && unreachable.has(registryOf(image)));
  if (!images.length) return [];

  const message = `it cannot connect to ${listed([...new Set(images.map(registryOf))])}, and lacks ${images.join(', ')}`;
  const hint = `copy the images for ${architecture} with a bundle, or to your own registry: ${manualPage('docs/guides/offline.md')}`;
  return [{ node, severity: 'error', message, hint, fix: undefined }];
}

/** Combines the same problem of several machines, with all their names in `node`. */
export function mergeFindings(found: readonly PreflightProblem[]): readonly PreflightProblem[] {
  const groups = groupByKey(found.map((each) => [`${each.severity} ${each.message}\0${each.hint}`, each]));
  return [...groups.values()].flatMap((same) => {
    const [first] = same;
    return first ? [{ ...first, node: listed(same.map(({ node }) => node)) }] : [];
  });
}

/** A line for each problem with its solution, beginning with the names of its machines. */
export function findingLines(found: readonly PreflightProblem[]): readonly string[] {
  return mergeFindings(found).map(
    ({ node, message, hint, fix }) =>
      `${node}: ${message}: ${hint}${fix ? `, or ${suggest('bootstrap preflight --fix')}` : ''}`,
  );
}
