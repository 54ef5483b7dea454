import type { ApiClient } from '../../clients/api-client.ts';
import type { Cluster, PackageSettings } from '../../config/cluster.ts';
import type { ManagedNode } from '../../health/managed-node.ts';
import { leaseRenewal } from '../../health/node-client.ts';
import { processOf } from '../../health/process.ts';
import { containerdChoices, unsupportedContainerd, unsupportedMove } from '../../kubernetes/containerd-releases.ts';
import { VERSIONS } from '../../kubernetes/default-versions.ts';
import { nodeNameOf, PATHS } from '../../kubernetes/objects.ts';
import { isVersion, minorText, releaseOf, skewOf } from '../../kubernetes/version.ts';
import { withNodeLocks } from '../../machines/node-locks.ts';
import type { InstalledPrograms } from '../../machines/packages.ts';
import type { Permit } from '../../machines/permit.ts';
import { type BundledFile, openOfflineBundle } from '../../offline/bundle.ts';
import { anyApi, type Connections, readyApi } from '../../operation/connections.ts';
import type { Run } from '../../operation/run.ts';
import { COMPONENT_MANIFESTS } from '../../render/layout.ts';
import { prepareArguments, rejectsSwap, usesContainerd } from '../../render/machine-options.ts';
import { behaviourOf } from '../../rollout/changes/releases.ts';
import { controlPlaneChecks } from '../../rollout/control-plane/roll-out.ts';
import {
  type Action,
  disruptNode,
  NotReady,
  runAction,
  type StepActions,
  withoutGates,
} from '../../rollout/disrupt-node.ts';
import { drainObstacles, nodesToUncordon, uncordonNode } from '../../rollout/drain.ts';
import { lastLogLines, type NodeChecks, SETTLE_MS } from '../../rollout/step.ts';
import { takeSteps } from '../../rollout/take-steps.ts';
import { workerChecks } from '../../rollout/workers/check-pods.ts';
import { atOnce } from '../../rollout/workers/plan.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, errorTextOn } from '../../util/errors.ts';
import { anyTimedOut, pendingLine } from '../../util/failed-check.ts';
import { jsonText } from '../../util/json.ts';
import { bytesInWords, count, groupByKey, listed, secondsText, textsByName } from '../../util/text.ts';
import { scaled } from '../../util/timeouts.ts';
import { checkResult } from '../../util/wait.ts';
import { drainAndReport } from './removed-nodes.ts';
import { type PlannedTask, shared, type Task, type TaskContext, type TaskInput } from './task.ts';

/** Downloads kubelets and container runtimes (spec.packages), and installs them on machines that lack one of the two. */
export const installNewPackages: Task = (input) => planDownloads(input, () => true);

/** Like `installNewPackages`, but only for machines that lack one of the two. */
export const installMissingPackages: Task = (input) => planDownloads(input, lacksKubeletOrRuntime);

/** Upgrades the packages that `installNewPackages` has downloaded. */
export const upgradeInstalledPackages: Task = async (input) => {
  const changes = (await packageChanges(input))?.changes.filter((change) => !lacksKubeletOrRuntime(change));
  if (!changes?.length) return undefined;
  return {
    step: 'kubelets and container runtimes',
    run: async (context) => {
      await upgradePackages(context, input, changes);
      await deleteCopies(changes);
    },
  };
};

const deleteCopies = (changes: readonly PackageChange[]) =>
  mapConcurrent(changes, async ({ machine, files }) => files.length && machine.packages?.clear());

/** Compares the installed packages with the cluster file. `runtimes`: the desired containerd version by node, '' if unknown */
const packageChanges = shared(async ({ connections, machines, signal, loaded: { cluster } }) => {
  const { packages: settings } = cluster;
  if (!settings) return undefined;
  const bundle = cluster.bundle && openOfflineBundle(cluster.bundle.file);
  const lacking = new Map<string, string>();
  const runtimes = new Map<string, string>();
  const reverted = new Set<string>();
  const api = await anyApi(connections);
  const cordoned = api ? await nodesToUncordon(api, signal) : new Set<string>();
  const all = await mapConcurrent(machines, async (machine): Promise<readonly PackageChange[]> => {
    const { name: node, packages: installer } = machine;
    const installed = await installer?.installed();
    if (!installed) return [];
    const { platform } = installed;
    const files = bundle?.platforms.has(platform) ? bundle.below(`packages/${platform}`) : [];
    if (!files.length && settings.kubelet.kind === 'bundle') {
      if (!installed.versions.kubelet || !installed.versions.containerd)
        lacking.set(
          node,
          `${node}: the bundle has no packages for ${platform}: create it with \`bootstrap bundle create FILE --distribution IMAGE\``,
        );
      return [];
    }
    const programs = programChanges(cluster, settings, machine, installed, files.length > 0);
    const isCordoned = cordoned.has(node.toLowerCase());
    if (!programs.length && !isCordoned) return [];
    const runtime = programs.find(({ program }) => program === 'containerd')?.to ?? installed.versions.containerd;
    if (programs.some(({ program, to }) => program === 'containerd' && to === installed.revertedContainerd))
      reverted.add(node);
    if (usesContainerd(machine.node)) runtimes.set(node, runtime);
    return [{ node, machine, programs, drains: settings.drain && programs.some(isOtherMinor), isCordoned, files }];
  });
  const obstacles = machines.flatMap(({ name }) => lacking.get(name) ?? []);
  return { changes: all.flat(), settings, obstacles, runtimes, reverted, api };
});

/** The nodes that have rolled back the change of containerd that is planned for them. */
export const revertedRuntimes = async (input: TaskInput): Promise<readonly string[]> => {
  const { reverted } = (await packageChanges(input)) ?? {};
  return input.machines.map(({ name }) => name).filter((name) => reverted?.has(name));
};

async function planDownloads(
  input: TaskInput,
  isDue: (change: PackageChange) => boolean,
): Promise<PlannedTask | undefined> {
  const found = await packageChanges(input);
  if (!found) return undefined;
  const { settings, obstacles, runtimes, api } = found;
  const { force, signal } = input;
  const { cluster } = input.loaded;
  const changes = found.changes.filter(isDue);
  if (!changes.length) return obstacles.length ? { obstacles } : undefined;
  const drained = await mapConcurrent(changes, async ({ node, drains }) => ({
    node,
    ...(drains && api ? await drainObstacles(api, node, signal) : { losses: [], held: [] }),
  }));
  const why = 'is drained for its new kubelet';
  const [preferred = ''] = settings.containerd.kind === 'repository' ? containerdChoices(cluster.version) : [];
  // a bundle has its own version
  const expected = ({ files }: PackageChange) => (files.length ? '' : preferred);
  return {
    obstacles: [
      ...obstacles,
      ...drained.flatMap(({ node, losses }) =>
        force ? [] : losses.map((loss) => `${node}: it ${why}: ${loss} (--force)`),
      ),
    ],
    warnings: [
      ...drained.flatMap(({ node, held }) => held.map((what) => `${node} ${why}, and just now ${what}`)),
      ...containerdWarnings(
        cluster,
        changes.map(({ node }) => [node, runtimes.get(node) ?? '']),
      ),
      ...moveWarnings(changes, expected),
    ],
    step: 'kubelets and container runtimes',
    part: {
      label: 'packages',
      rows: textsByName(changes.map((change) => [changeText(change, expected(change)), change.node])),
      summary: [`packages on ${count(changes.length, 'node')}`],
      done: `packages installed on ${changes.map(({ node }) => node).join(', ')}`,
      data: {
        packages: changes.map(({ node, drains, isCordoned, programs }) => ({ node, drains, isCordoned, programs })),
      },
    },
    newMachines: changes.filter(lacksKubeletOrRuntime).map(({ node }) => node),
    onlyPrepares: true,
    run: async ({ run }) => {
      await preparePackages(run, input, settings, changes);
      // the plan could not know which version the repositories of these machines have
      const unknown = changes.filter((change) => lacksKubeletOrRuntime(change) && runtimes.get(change.node) === '');
      const versions = await mapConcurrent(unknown, async ({ node, machine }) => {
        const installed = await machine.packages?.installed();
        return [node, installed?.versions.containerd ?? ''] as const;
      });
      for (const warning of containerdWarnings(cluster, versions)) run.warn(warning);
    },
  };
}

/** A warning for each containerd version that does not support the cluster's Kubernetes version, with its nodes. */
export function containerdWarnings(
  cluster: Pick<Cluster, 'version' | 'bundle'>,
  versions: readonly (readonly [node: string, version: string])[],
): readonly string[] {
  return [...groupByKey(versions.map(([node, version]) => [version, node]))].flatMap(([version, nodes]) => {
    const found = unsupportedContainerd(version, cluster.version, cluster.bundle !== undefined);
    return found ? [`${listed(nodes)}: ${found.what}: ${found.hint}`] : [];
  });
}

/** @param chosen the version of containerd that a node gets if the cluster file sets none */
function moveWarnings(changes: readonly PackageChange[], chosen: (change: PackageChange) => string): readonly string[] {
  const found = changes.flatMap((change) => {
    const { from = '', to = '' } = change.programs.find(({ program }) => program === 'containerd') ?? {};
    const why = unsupportedMove(from, to || chosen(change));
    return why ? [[why, change.node] as const] : [];
  });
  return [...groupByKey(found)].map(([why, nodes]) => `${listed(nodes)}: ${why}`);
}

/** `kubelet 1.35.6 → 1.36.6, after draining`. */
function changeText({ programs, drains, isCordoned }: PackageChange, containerd: string): string {
  const each = programs.map(({ program, from, to }) => {
    if (!from) return `${program}${to && ` ${to}`} installed`;
    return from === to
      ? `${program} ${to} restarted`
      : `${program} ${from} → ${to || (containerd ? `${containerd}, if available` : 'the newest version')}`;
  });
  return [...each, ...(drains ? ['after draining'] : []), ...(isCordoned ? ['then uncordoned'] : [])].join(', ');
}

/**
 * Downloads all packages to their machines, and installs them on machines without a kubelet or container runtime: pulling images
 * needs the runtime.
 * @throws BootstrapError `refused` if a package is unavailable; then nothing was changed
 */
async function preparePackages(
  run: Run,
  { loaded, connections }: TaskInput,
  packages: PackageSettings,
  changes: readonly PackageChange[],
): Promise<void> {
  const bare = changes.filter(lacksKubeletOrRuntime);
  // if control-plane nodes change too, they are upgraded first
  if (bare.length && !connections.controlPlane.length) {
    const [held] = await heldBack(await readyApi(connections), bare);
    if (held)
      throw new BootstrapError('refused', `${held[0]}: ${held[1]}`, { hint: 'first `bootstrap apply` without --node' });
  }
  const others = new Map<string, string>();
  await mapConcurrent(changes, async ({ machine: node, programs, files }) => {
    // containerd is the larger part
    const needed = files.filter(
      ({ path }) =>
        programs.some(({ program }) => program === 'containerd') || !/\/(?:containerd|runc)[^/]*$/.test(path),
    );
    const onSent = (bytes: number) => run.waiting(`${node.name}: copying packages, ${bytesInWords(bytes)}`);
    if (programs.length && needed.length) await node.packages?.copy(needed, onSent);
    for (const { program, to } of programs) {
      run.waiting(`fetching ${program} ${to} on ${node.name}`);
      const origin = packages[program];
      const name = 'name' in origin ? origin.name : program;
      const chosen = await node.packages?.prepare(program, to, files.length ? { kind: 'bundle', name } : origin);
      if (chosen && chosen !== VERSIONS.defaultContainerd) others.set(node.name, chosen);
    }
  });
  for (const [chosen, nodes] of groupByKey(changes.map(({ node }) => [others.get(node), node] as const)))
    if (chosen)
      run.warn(
        `${listed(nodes)}: containerd ${chosen} is installed instead of ${VERSIONS.defaultContainerd}, the version that is tested with bootstrap`,
        'to choose a version, set spec.packages.containerd.version',
      );
  const moved = changes.filter(({ node }) => others.has(node));
  for (const warning of moveWarnings(moved, ({ node }) => others.get(node) ?? '')) run.warn(warning);

  // the control-plane nodes are already locked
  const hosts = bare.map(({ machine }) => machine).filter((machine) => !connections.controlPlane.includes(machine));
  await withNodeLocks(hosts, run.who, () =>
    mapConcurrent(bare, async ({ machine: node, programs }) => {
      for (const { program } of programs) {
        run.waiting(`installing ${program} on ${node.name}`);
        const args = prepareArguments(loaded.cluster, node.node, rejectsSwap(node.node));
        if (node.packages) await withoutGates('new').use(node.packages).install(program, args);
      }
      run.note(`has ${programs.map(({ program }) => program).join(' and ')} now`, node.name);
    }),
  );
  await deleteCopies(bare);
}

/**
 * Upgrades packages on machines that run pods: control-plane nodes one at a time, then one worker, then several in parallel. If a
 * node does not become ready, its previous version is reinstalled and the upgrade stops.
 */
async function upgradePackages(
  context: TaskContext,
  { connections: all, controlPlane, loaded, force = false }: TaskInput,
  changes: readonly PackageChange[],
): Promise<void> {
  const { run, times } = context;
  const fleet = { controlPlane: all.controlPlane, nodes: loaded.cluster.controlPlaneNodes.map(({ name }) => name) };
  // with the flags that their etcd members were started with
  const connections = { ...all, ...(controlPlane && { controlPlane: controlPlane.controlPlane }) };
  const held = await heldBack(await readyApi(connections), changes);
  for (const [node, why] of held) run.warn(`the kubelet of ${node} is not upgraded: ${why}`);
  const lastHeard = (name: string) => leaseRenewal([...connections.nodeClients.values()], name);
  const onWorker = { settleMs: SETTLE_MS, isPlaced: false, wasActive: true, lastHeard };
  const ready = changes.filter(({ node }) => !held.has(node));
  const steps = ready.map((change) => {
    const asStarted = connections.controlPlane.find(({ name }) => name === change.node);
    const isOwn = asStarted !== undefined;
    const node = asStarted ?? change.machine;
    const checks = isOwn ? controlPlaneChecks(context.observer, node, true) : workerChecks(node, onWorker);
    const upgrade = { node, change, checks, force, seconds: times.readySeconds, connections };
    // a kubelet of another minor version restarts all static pods, because their hashes change.
    // containerd is replaced below running containers, and a transfer of etcd's leadership can drop a write
    const stopsEtcd = change.programs.some(({ program }) => program === 'kubelet');
    const role = isOwn ? { ...fleet, context, stopsEtcd } : undefined;
    const begin = async (permit: Permit) => packageChange(run, { ...upgrade, permit });
    const work = () => disruptNode(context, { node: node.name, controlPlane: role, begin });
    return { isOwn, node: node.name, take: isOwn ? work : () => withNodeLocks([node], run.who, work) };
  });
  const own = steps.filter(({ isOwn }) => isOwn);
  await takeSteps(own, run.signal);
  const workers = steps.filter(({ isOwn }) => !isOwn);
  // evicted pods need other nodes to run on
  const drains = changes.some((change) => change.drains) && !times.maxUnavailable;
  const most = drains ? Math.max(1, Math.floor(workers.length / 10)) : atOnce(workers.length, times.maxUnavailable);
  if (workers.length) await takeSteps(workers, run.signal, most);
}

/** A kubelet must not be newer than any kube-apiserver. @returns the nodes that must wait, with the reason */
async function heldBack(api: ApiClient, changes: readonly PackageChange[]): Promise<ReadonlyMap<string, string>> {
  const query = { labelSelector: 'component=kube-apiserver' };
  const apis = (await api.list(PATHS.pods.in('kube-system'), { query })).flatMap((pod) => {
    const process = processOf(jsonText(pod), 'kube-apiserver');
    if (typeof process === 'string') return [];
    const minor = behaviourOf({ processes: new Map([['kube-apiserver', process]]) });
    return [{ node: nodeNameOf(pod), minor }];
  });
  const held = new Map<string, string>();
  for (const { node, programs } of changes) {
    const to = programs.find(({ program }) => program === 'kubelet')?.to ?? '';
    const older = apis.find(({ minor }) => minor < (releaseOf(to)?.minor ?? 0));
    const why = `${to} would be newer than the apiserver of ${older?.node}, which behaves as 1.${older?.minor}`;
    if (older) held.set(node, why);
  }
  return held;
}

interface NodeUpgrade {
  readonly permit: Permit;
  readonly node: ManagedNode;
  readonly change: PackageChange;
  readonly checks: Pick<NodeChecks, 'begin' | 'isReady' | 'watch'>;
  readonly force: boolean;
  readonly seconds: number;
  readonly connections: Connections;
}

/** Drains the node if necessary, installs one program after the other, and uncordons it. */
function packageChange(run: Run, upgrade: NodeUpgrade): StepActions {
  const { node, change, connections, seconds, force, permit } = upgrade;
  const { name, packages } = node;
  const uncordon = async () => uncordonNode(await readyApi(connections), name, new AbortController().signal);
  const versionOf = async ({ program, to }: ProgramChange) => (await packages?.installed())?.versions[program] ?? to;
  const draining: Action = {
    run: async () => {
      await drainAndReport(run, await readyApi(connections), name, { permit, seconds, force, forAWhile: true });
      run.note('is drained', name);
    },
    isReady: async () => checkResult([]),
    seconds,
  };
  let installing: ProgramChange | undefined;
  let began = 0;
  const installs = change.programs.map((each): Action => {
    const { program, from, to } = each;
    return {
      ...programAction(upgrade, each),
      run: async () => {
        [installing, began] = [each, performance.now()];
        run.waiting(`${name}: installing ${program} ${to}`);
        if (packages) await permit.use(packages).install(program);
      },
      onReady: async () => {
        const now = await versionOf(each);
        const what = from === now ? `${program} ${now} was restarted` : `${program} ${from} → ${now}`;
        run.note(`${what} (${secondsText((performance.now() - began) / 1000)})`, name);
      },
    };
  });
  const notHealthy = async ({ pending, message }: NotReady): Promise<BootstrapError> => {
    const timedOut = anyTimedOut(pending);
    if (!installing) return new BootstrapError('failed', `${name} does not become healthy: ${message}`, { timedOut });
    const what = `${name} does not become healthy with ${installing.program} ${await versionOf(installing)}: ${message}`;
    const logs = await lastLogLines(node, pending);
    const rollback = await rollBackProgram(run, upgrade, installing);
    const text = [what, logs, rollback.text].filter(Boolean).join('\n');
    return new BootstrapError('failed', text, { timedOut: timedOut || rollback.timedOut });
  };
  return {
    // without a program, an earlier run was interrupted before the node was healthy
    actions: [...(change.drains ? [draining] : []), ...(installs.length ? installs : [programAction(upgrade)])],
    commit: () => uncordon().then(() => ({ kind: 'done' })),
    recover: async (cause) => {
      const error = cause instanceof NotReady ? await notHealthy(cause).catch((other: unknown) => other) : cause;
      // the next run completes the checks
      if (run.signal.aborted) return { kind: 'interrupted', isPlaced: true, confirmSeconds: 0 };
      // the installed version is one that worked before
      if (error instanceof BootstrapError && error.code !== 'unreachable') await uncordon().catch(() => undefined);
      throw error;
    },
  };
}

/** The checks around a change of a program. */
function programAction(
  { node: { agent, fileSet }, checks, seconds, permit }: NodeUpgrade,
  change?: ProgramChange,
): Action {
  const isOwn = (path: string) => fileSet.files.some((file) => file.path === path);
  return {
    without: { agent, permit, manifests: change && replacesPods(change) ? COMPONENT_MANIFESTS.filter(isOwn) : [] },
    before: () => checks.begin({ stops: [], changed: [], heartbeat: change?.program === 'kubelet' }),
    isReady: checks.isReady,
    watch: checks.watch,
    seconds,
  };
}

/**
 * A kubelet of another minor version gives all static pods new UIDs. It would stop etcd below the running API server, and start the new
 * pods while the old ones still use their ports. With equal versions, an earlier run has installed the package, but the old kubelet
 * still runs.
 */
const replacesPods = ({ program, from, to }: ProgramChange): boolean =>
  program === 'kubelet' && (from === to || releaseOf(from)?.minor !== releaseOf(to)?.minor);

/** Timeout in seconds for a node to become healthy with its previous version. */
const ROLLBACK_SECONDS = scaled(120);

/** Reinstalls the previous version, even if the user has interrupted the run. @returns the result as text, and whether something timed out */
async function rollBackProgram({ onEvent }: Run, upgrade: NodeUpgrade, change: ProgramChange) {
  const { program, from } = change;
  const { name, packages } = upgrade.node;
  const run = async () => packages && upgrade.permit.use(packages).back(program);
  try {
    const action = { ...programAction(upgrade, change), run, seconds: ROLLBACK_SECONDS };
    const left = await runAction({ onEvent, signal: new AbortController().signal }, name, action);
    const state = left.length ? `but the node is not healthy: ${pendingLine(left)}` : 'and the node is healthy';
    return { text: `${program} ${from} was reinstalled, ${state}`, timedOut: anyTimedOut(left) };
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return {
      text: `${program} ${from} could not be reinstalled: ${errorTextOn(name, error)}`,
      timedOut: error.timedOut,
    };
  }
}

/** A version change of a program on a machine. */
type ProgramChange = ReturnType<typeof programChanges>[number];

/** Changes of the kubelet and container runtime on a node (spec.packages). */
interface PackageChange {
  readonly node: string;
  readonly machine: ManagedNode;
  readonly programs: readonly ProgramChange[];
  /** Its pods are evicted before the change. */
  readonly drains: boolean;
  /** An interrupted run has left the node cordoned: it is uncordoned at the end. */
  readonly isCordoned: boolean;
  /** Packages in the bundle for this machine. */
  readonly files: readonly BundledFile[];
}

/** Whether the machine lacks one of the two programs. It runs no pods, so it can be changed first and without risk. */
const lacksKubeletOrRuntime = ({ programs }: PackageChange): boolean => programs.some(({ from }) => from === '');

function programChanges(
  cluster: Pick<Cluster, 'version' | 'upgradedFrom'>,
  settings: PackageSettings,
  machine: ManagedNode,
  installed: InstalledPrograms,
  isBundled: boolean,
) {
  const { versions, stale } = installed;
  const { kubelet, containerd } = versions;
  const wanted = wantedKubelet(cluster, kubelet);
  // `from`: '' if it is not installed; `to`: '' = the node chooses; both without `v`
  return [
    ...(usesContainerd(machine.node) && needsContainerd(cluster, settings, installed, isBundled)
      ? [{ program: 'containerd' as const, from: containerd, to: settings.containerdVersion }]
      : []),
    ...(wanted !== kubelet || stale.has('kubelet') ? [{ program: 'kubelet' as const, from: kubelet, to: wanted }] : []),
  ];
}

/** Whether containerd must be installed or replaced. @param isBundled its package comes from a bundle, which has only one version */
export function needsContainerd(
  { version }: Pick<Cluster, 'version'>,
  { containerd: origin, containerdVersion: wanted }: PackageSettings,
  { versions: { containerd: now, kubelet }, containerdPackage }: InstalledPrograms,
  isBundled: boolean,
): boolean {
  // the package version may be more detailed than the program's
  if (!now || (!isVersion(now, wanted) && !isVersion(wanted, now))) return true;
  if (origin.kind !== 'repository' || !containerdPackage) return false;
  if (origin.name === 'containerd.io' && containerdPackage !== origin.name) return true;
  // earlier releases accepted the same versions for 1.37 as for 1.36, so such a node keeps its containerd until the next upgrade
  const minor = version.minor === 37 && releaseOf(kubelet)?.minor === 37 ? 36 : version.minor;
  const isKnown = `1.${minor}` in VERSIONS.containerd;
  return (
    !wanted && !isBundled && isKnown && Boolean(origin.fallback?.apt && unsupportedContainerd(now, { minor }, false))
  );
}

/**
 * While a downgrade to the previous minor version is possible, kubelets keep that version or their current one: Kubernetes does
 * not support kubelets that are newer than a kube-apiserver.
 */
export function wantedKubelet(
  { version, upgradedFrom }: Pick<Cluster, 'version' | 'upgradedFrom'>,
  now: string,
): string {
  const release = releaseOf(now);
  const target = (upgradedFrom ?? version).text.slice(1);
  if (!release || !upgradedFrom) return target;
  const isBoth = [upgradedFrom, version].every((each) => !skewOf('kubelet', release, { ...each, major: 1 }));
  return isBoth ? now : target;
}

/** Kubernetes supports a minor upgrade of the kubelet only on drained nodes. */
function isOtherMinor({ program, from, to }: ProgramChange): boolean {
  const [before, after] = [releaseOf(from), releaseOf(to)];
  return program === 'kubelet' && before !== undefined && after !== undefined && minorText(before) !== minorText(after);
}
