import { withHiddenSecrets } from '../../../config/secrets.ts';
import { fromJson, toJson } from '../../../config/tree.ts';
import { renderInMemory } from '../../../directory/cluster-directory.ts';
import { chosenNodes } from '../../../directory/select-nodes.ts';
import { digestIn } from '../../../health/pods/manifest.ts';
import { comparePods, type PodComparison, type PodProblem, type PodRow } from '../../../health/pods/state.ts';
import { isReached } from '../../../health/state/node-state.ts';
import { parsePodName } from '../../../render/static-pods/static-pod.ts';
import { suggest } from '../../../util/advice.ts';
import { describeOrigin, EXIT_STATUS } from '../../../util/errors.ts';
import { HIDDEN } from '../../../util/known-secrets.ts';
import { count, groupByKey, timeInWords } from '../../../util/text.ts';
import { podOfName } from '../../../workflows/static-pods/entries.ts';
import { observeStaticPods, type PodsContext, podsContext } from '../../../workflows/static-pods/inspect.ts';
import type { CommonOptions, NodeOptions } from '../../command-parts.ts';
import { type Data, type Io, pick, type TextOptions, yamlText } from '../../io.ts';
import { reportDiagnostics, table, wrap } from '../../output/format.ts';
import { problemLines } from '../../output/problem-text.ts';
import { withRun } from '../../run.ts';
import { openCluster } from '../../workspace.ts';

/**
 * `pods list` and `pods show`. A row compares three views of a static pod on one node: `declared` is its entry in the cluster
 * file, `run` its state in the container runtime, and `mirror` the mirror pod that the kubelet creates for it in the API.
 */

/** `pods list`: the state of the user's static pods, and differences from the cluster file. Returns 2 if there are any. */
export async function list(options: NodeOptions): Promise<number> {
  const { io, comparison, exitStatus } = await observePods(options);
  io.result(listData(comparison), () => listText(comparison, Date.now(), io));
  return exitStatus(comparison.problems);
}

/** The list for `-o json` and `-o yaml`. Keys are stable; unknown values are null. */
function listData({ rows, problems, notes }: PodComparison): Data {
  return {
    ok: problems.length === 0,
    pods: rows.map((row) => ({
      pod: row.pod,
      ...parsePodName(row.pod),
      ...rowData(row),
      problems: problemsOf(row, problems),
    })),
    // a problem without a `component` concerns the whole node, not one pod
    nodes: problems
      .filter(({ component }) => component === undefined)
      .map((problem) => ({ node: problem.node, ...problemData(problem) })),
    notes,
  };
}

function rowData({ node, declared, source, path, run, mirror }: PodRow): { readonly [key: string]: Data } {
  return {
    node,
    declared: declared && {
      state: declared.isStopped ? 'stopped' : 'running',
      via: declared.via,
      at: describeOrigin(declared.at.origin),
      source: declared.source,
      digest: declared.digest,
    },
    source,
    file: path,
    runtime: {
      state: run.state,
      since: run.since,
      restarts: run.pod && run.restarts,
      uid: run.pod?.uid,
      from: run.pod?.configSource,
      digest: digestIn(run.pod?.annotations),
      containers: (run.pod?.containers ?? []).map((each) =>
        pick(each, 'name', 'id', 'image', 'state', 'restarts', 'startedAt'),
      ),
    },
    mirror: {
      state: mirror.kind,
      ...('pod' in mirror && {
        phase: mirror.pod.phase,
        ready: mirror.pod.ready,
        restarts: mirror.pod.restarts,
        waiting: mirror.pod.waitingReason,
        labels: mirror.pod.labels,
      }),
    },
  };
}

function problemsOf(row: PodRow, problems: readonly PodProblem[]): readonly Data[] {
  return problems.filter(({ node, component }) => node === row.node && component === row.pod).map(problemData);
}

const problemData = ({ code, message, hint }: PodProblem) => ({ code, what: message, todo: hint });

/** If there are more rows, healthy pods are summarized. */
const MAX_ROWS = 40;

/**
 * A table of the pods, then the problems and what to do.
 * @param now milliseconds since the epoch
 */
export function listText(comparison: PodComparison, now: number, io: TextOptions): string {
  const { rows, problems, notes } = comparison;
  const none = `There are no static pods in the cluster file. ${suggest('bootstrap pods add FILE')} adds one.`;
  const { shown, rest } = chosenRows(comparison);

  const lines = rows.length ? [...podTable(shown, now), ...rest] : [...wrap(none, io)];
  for (const note of notes) lines.push(...wrap(note, io.columns, 'note: ', 6));
  if (problems.length) lines.push(...problemLines(problems, io));
  else if (rows.length) lines.push(io.color.green('No problems found.'));
  return lines.join('\n');
}

/** All rows if there are few; otherwise the ones with problems, and a summary of the others. */
function chosenRows({ rows, problems }: PodComparison) {
  const byPod = [...groupByKey(rows.map((row) => [row.pod, row])).values()].flat();
  if (rows.length <= MAX_ROWS) return { shown: byPod, rest: [] };

  const hasProblem = (row: PodRow) =>
    problems.some(({ node, component }) => node === row.node && (component === undefined || component === row.pod));
  const unhealthy = byPod.filter(hasProblem);
  const healthy = groupByKey(byPod.filter((row) => !hasProblem(row)).map(({ pod, node }) => [pod, node]));

  const shown = unhealthy.slice(0, MAX_ROWS);
  const hidden = unhealthy.length - shown.length;
  const noun = shown.length ? 'other node' : 'node';
  const summary = [...healthy].map(([pod, nodes]) => `${pod} on ${count(nodes.length, noun)}: no problems`);
  return { shown, rest: hidden ? [`and ${hidden} more (-o json lists all)`, ...summary] : summary };
}

function podTable(rows: readonly PodRow[], now: number): readonly string[] {
  if (!rows.length) return [];
  const cells = rows.map((row) => {
    const { pod, node, run, mirror } = row;
    const source = row.source === 'unknown' ? '?' : row.source;
    const inApi = 'pod' in mirror ? mirror.pod : undefined;
    const restarts = run.pod ? run.restarts : inApi?.restarts;
    const labels = Object.entries(inApi?.labels ?? {}).map(([key, value]) => `${key}=${value}`);
    return [pod, node, source, runsText(row, now), String(restarts ?? '-'), mirrorText(row), labels.join(',')];
  });
  return [table(['POD', 'NODE', 'SOURCE', 'RUNS', 'RESTARTS', 'MIRROR', 'LABELS'], cells)];
}

function runsText({ run, mirror }: PodRow, now: number): string {
  // if the state in the container runtime is unknown, the mirror pod in the API provides the start time
  const started = run.state === 'unknown' && 'pod' in mirror ? mirror.pod.startedAt : run.since;
  if (started !== undefined) return timeInWords(Math.max(0, now - Date.parse(started)));
  if (run.state === 'running') return 'yes';
  if (run.state === 'absent') return 'no';
  return run.state === 'unknown' ? '?' : run.state;
}

function mirrorText({ mirror }: PodRow): string {
  if (mirror.kind !== 'seen') return { none: '-', unknown: '?', missing: 'missing', stale: 'stale' }[mirror.kind];

  const { ready, waitingReason, phase } = mirror.pod;
  if (ready) return 'Ready';
  const state = phase && phase !== 'Running' ? phase : 'not Ready';
  return waitingReason ?? state;
}

/** `pods show NAME`: manifest, declaration and state of one pod on each node, as YAML. Returns 2 if there are problems. */
export async function showPod(options: NodeOptions, name: string): Promise<number> {
  const { io, wanted, nodes, comparison, exitStatus } = await observePods(options);
  const known = [...comparison.rows.map((row) => row.pod), ...wanted.declared.map(({ podName }) => podName)];
  const pod = podOfName(name, known, nodes);
  const rows = comparison.rows.filter((row) => row.pod === pod);
  const problems = comparison.problems.filter(({ component }) => component === pod || component === undefined);
  // includes the nodes that --node has not selected
  const declared = wanted.declared.filter(({ podName }) => podName === pod);
  // the manifest is the same on all nodes, except for the digest of mounted files
  const example = declared.find(({ digest }) => digest !== undefined) ?? declared[0];
  const manifest = example?.manifest;

  const shown = {
    pod,
    ...parsePodName(pod),
    declared: declared.map(({ node, at, source, via, isStopped }) => ({
      node,
      at: describeOrigin(at.origin),
      source,
      via,
      state: isStopped ? 'stopped' : 'running',
    })),
    notes: comparison.notes,
    manifest: example?.isSecret
      ? HIDDEN
      : manifest && toJson(withHiddenSecrets(fromJson(manifest, '', example.at.origin), { layers: [] })),
  };

  // keys are stable; unknown values are null
  const data = {
    ...shown,
    ok: problems.length === 0,
    nodes: rows.map((row) => ({ ...rowData(row), problems: problemsOf(row, problems) })),
  };
  const text = () => yamlText({ ...shown, nodes: rows.map(rowData) });
  io.result(data, () => [text(), ...(problems.length ? problemLines(problems, io) : [])].join('\n'));
  return exitStatus(problems);
}

/** @throws BootstrapError with errors in the cluster file, or `usage` if the node does not exist */
export async function openPods(options: NodeOptions): Promise<PodsContext & { readonly io: Io }> {
  const { io, workspace, config, cluster, rendered } = await renderInMemory(await openCluster(options, 'keep'));
  const chosen = chosenNodes(cluster, options.node);
  reportDiagnostics([...config.warnings, ...rendered.warnings], io);
  return { io, ...podsContext({ workspace, config, rendered }, chosen) };
}

/** The current state of the user's pods on the chosen nodes. */
async function observePods(options: CommonOptions) {
  const context = await openPods(options);
  const seen = await withRun(context.io, { command: 'bootstrap pods' }, (run) => observeStaticPods(run, context));
  context.io.progress('');

  const areAllUnreachable = context.nodes.length > 0 && !seen.nodes.some(isReached);
  const exitStatus = (problems: readonly PodProblem[]) => {
    if (areAllUnreachable) return EXIT_STATUS.unreachable;
    return problems.length ? EXIT_STATUS.difference : 0;
  };
  return { ...context, comparison: comparePods(context.wanted, seen), exitStatus };
}
