/** The steps of `bootstrap preflight`, which checks machines before they become nodes. The checks are in `health/preflight`. */

import type { Cluster } from '../config/cluster.ts';
import { renderIfPossible } from '../directory/cluster-directory.ts';
import { addonsOnNodes } from '../directory/load/addons.ts';
import type { CheckedCluster } from '../directory/load/load-cluster.ts';
import { nodeNamed } from '../directory/select-nodes.ts';
import type { Workspace } from '../directory/workspace.ts';
import { hasRunningContainer } from '../health/pods/verdict.ts';
import { type PreflightProblem, unavailableImages } from '../health/preflight/checks.ts';
import { runPreflight } from '../health/preflight/run.ts';
import { runtimeOf } from '../health/state/node-state.ts';
import { fullImageName } from '../kubernetes/api/manifest.ts';
import { openAgent } from '../machines/open-agent.ts';
import { openPackages } from '../machines/packages.ts';
import type { Permit } from '../machines/permit.ts';
import type { MachineReport } from '../machines/preflight.ts';
import { inspectMachine, type PreflightQuestions } from '../machines/preflight.ts';
import type { Transport } from '../machines/transport.ts';
import { openOfflineBundle } from '../offline/bundle.ts';
import { imagesByNode, usedImages } from '../render/images.ts';
import { PORTS } from '../render/layout.ts';
import { proxyExport } from '../render/machine/containerd.ts';
import { managesContainerd, prepareArguments } from '../render/machine/machine-options.ts';
import { GATE_SECONDS } from '../rollout/control-plane/gates.ts';
import { disruptNode, only, withoutGates } from '../rollout/disrupt-node.ts';
import { type Connections, openTransports, refreshAll } from '../session/connections.ts';
import type { Run } from '../session/run.ts';
import { openChange } from '../session/session.ts';
import { MACHINES_AT_ONCE, mapConcurrent } from '../util/concurrency.ts';
import { BootstrapError, errorTextOn } from '../util/errors.ts';

export interface PreflightRequest {
  readonly workspace: Workspace;
  readonly config: CheckedCluster;
  readonly chosen: ReadonlySet<string>;
  /**
   * Asks the user before problems are fixed; undefined to fix nothing.
   * @throws if the answer is no
   */
  readonly confirm: ((fixable: readonly PreflightProblem[]) => Promise<void>) | undefined;
}

/**
 * Runs the preflight checks, and fixes what is safe to fix.
 * @returns the remaining problems
 */
export async function preflight(run: Run, request: PreflightRequest): Promise<readonly PreflightProblem[]> {
  const { workspace, config, chosen, confirm } = request;
  const { packageDir } = workspace;
  const { cluster, context } = config;
  const { signal } = run;

  await using connected = await openTransports(run, { cluster, machines: chosen, needed: chosen });
  const { transports } = connected;
  // the pause image that containerd uses on each node; filled while the machines are inspected
  const pauseOn = new Map<string, readonly string[]>();
  const machines = [...transports].map(([name, transport]) => ({
    node: nodeNamed(cluster, name),
    transport,
    inspect: async (questions: PreflightQuestions) => {
      const report = await inspectMachine(transport, questions, { packageDir, signal });
      if (!managesContainerd(cluster, nodeNamed(cluster, name))) pauseOn.set(name, pauseOfRuntime(cluster, report));
      return report;
    },
    packages: openPackages(transport, { packageDir, signal, preamble: proxyExport(cluster) }),
    agent: openAgent(transport, { packageDir, signal }),
  }));
  type Machine = (typeof machines)[number];

  const bundle = cluster.bundle && openOfflineBundle(cluster.bundle.file);
  const images = imagesByNode(usedImages(cluster, context, await addonsOnNodes(config)), bundle);

  const checkImages = async ({ node, agent }: Machine) => {
    const needed = new Set([...images(node.name), ...(pauseOn.get(node.name) ?? [])]);
    // an error is ignored here, because `runPreflight` reports an unreachable machine
    const report = await agent.images([...needed], node.kubelet.criSocket, cluster).catch(() => undefined);
    return report ? unavailableImages(node.name, report, bundle) : [];
  };
  const checkForwardingAndImages = async (machine: Machine) => [
    ...(await forwardingFindings(machine.transport)),
    ...(await checkImages(machine)),
  ];
  const checkAll = () =>
    run.step('checking the machines', async () => {
      const found = await runPreflight(cluster, machines, signal);
      const more = await mapConcurrent(machines, checkForwardingAndImages, MACHINES_AT_ONCE);
      return [...found, ...more.flat()];
    });

  const found = await checkAll();
  const fixable = found.filter(({ fix }) => fix);
  if (!confirm || !fixable.length) return found;

  const fixOn = async (name: string, permit: Permit) => {
    const { node, packages } = machines.find((each) => each.node.name === name) as Machine;
    const fixes = new Set(fixable.filter((each) => each.node === name).map(({ fix }) => fix));
    if (fixes.has('runtime')) {
      // '' requests no particular version
      await packages.prepare('containerd', '', CONTAINERD);
      await permit.use(packages).install('containerd', prepareArguments(cluster, node, false));
    }
    await permit.use(packages).prepareMachine(prepareArguments(cluster, node, fixes.has('swap')));
  };
  await fixAsChange(run, request, fixable, fixOn);
  return await checkAll();
}

/** Checks that ports can be forwarded to the node, which health checks need. This works even if nothing listens on the port. */
async function forwardingFindings(transport: Transport): Promise<readonly PreflightProblem[]> {
  const { node } = transport;
  try {
    await transport.forward('127.0.0.1', PORTS.kubeletHealth);
    return [];
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    const hint = error.hint ?? 'run the command again';
    return [{ node, severity: 'error', message: errorTextOn(node, error), hint, fix: undefined }];
  }
}

/**
 * The pause image that containerd is configured with, which must then be available too. Empty if `apply` will provide it
 * from the offline bundle, or will install the packages and change that configuration.
 */
function pauseOfRuntime({ bundle, packages }: Cluster, { lines }: MachineReport): readonly string[] {
  const [, pause] = lines.get('containerd-images')?.[0] ?? [];
  const [, , kubeletVersion] = lines.get('kubelet')?.[0] ?? [];
  const willInstallPackages = packages && !kubeletVersion;
  if (!pause || bundle || willInstallPackages) return [];
  return [fullImageName(pause)];
}

/** Asks the user, and runs `fix` with the usual locks and history. Machines that already run pods are fixed one at a time. */
async function fixAsChange(
  run: Run,
  { workspace, config, confirm }: PreflightRequest,
  fixable: readonly PreflightProblem[],
  fix: (node: string, permit: Permit) => Promise<unknown>,
): Promise<unknown> {
  const { cluster } = config;
  const namesToFix = new Set(fixable.map(({ node }) => node));
  // "gates" are the checks that the cluster can do without a node. A machine that runs no pods needs none
  const fixWithoutGates = (names: Iterable<string>) =>
    Promise.all([...names].map((name) => fix(name, withoutGates('new'))));

  // rendering is impossible until an external CA has signed the certificates; the machines are then fixed as new ones
  const rendered = await renderIfPossible({ workspace, config }, { dryRun: true });
  if (!rendered) return confirm?.(fixable).then(() => run.step('fixing problems', () => fixWithoutGates(namesToFix)));

  const controlPlaneNames = cluster.controlPlaneNodes.map(({ name }) => name);
  const locks = ({ controlPlane, workers }: Connections) =>
    [...controlPlane, ...workers].filter(({ name }) => namesToFix.has(name));
  const machines = new Set([...controlPlaneNames, ...namesToFix]);
  await using session = await openChange(run, { workspace, config, needed: namesToFix, machines, locks });
  const { connections } = session;
  const { record } = session.change;
  await confirm?.(fixable);
  await refreshAll(connections);

  const { observer, controlPlane } = connections;
  const context = { ...run, observer, gateSeconds: GATE_SECONDS, readySeconds: 0, confirmSeconds: 0 };
  const machinesToFix = locks(connections);
  const runtimes = await mapConcurrent(machinesToFix, (node) => runtimeOf(node), MACHINES_AT_ONCE);
  const running = machinesToFix.filter((_, i) => runtimes[i]?.pods.some(hasRunningContainer)).map(({ name }) => name);

  const fixAll = async () => {
    await fixWithoutGates([...namesToFix].filter((name) => !running.includes(name)));
    for (const node of running) {
      // new settings restart containerd, so the cluster must be able to do without a control-plane node that gets them
      const needsGates =
        controlPlaneNames.includes(node) && fixable.some((each) => each.node === node && each.fix === 'settings');
      const role = needsGates ? { context, controlPlane, nodes: controlPlaneNames, stopsEtcd: false } : undefined;
      await disruptNode(context, { node, controlPlane: role, begin: only((permit) => fix(node, permit)) });
    }
  };
  return await record(() => run.step('fixing problems', fixAll));
}

/** The package of the machine's own distribution. */
const CONTAINERD = { kind: 'repository', name: 'containerd', url: '', key: '' } as const;
