import type { ApiClient } from '../../clients/api-client.ts';
import type { DiagnosedProblem } from '../../health/causes/diagnose.ts';
import { annotationIn, CONFIG_MAP_PATH, type RecordAnnotation } from '../../health/state/bootstrap-config-map.ts';
import type { ClusterObjects } from '../../render/cluster/object.ts';
import { anyApi } from '../../session/connections.ts';
import { once } from '../../util/cache.ts';
import { ignoreBootstrapError } from '../../util/errors.ts';
import { compareAddons } from './finish/addons.ts';
import { planLabelsAndTaints } from './finish/node-marks.ts';
import type { ApiTaskInput, ApiTaskInputWithoutReaders, TaskInput } from './input.ts';
import { buildDesiredObjects, compareObjects } from './objects/api-objects.ts';
import type { WorkloadPlan } from './objects/workloads/plan.ts';
import { planWorkloads } from './objects/workloads/plan.ts';
import { comparePackages } from './prepare/package-changes.ts';
import { compareFirewalls } from './repair/firewall-sources.ts';
import { findMissingFirewallRules } from './repair/firewalld.ts';
import type { HealthAtPlanTime } from './repair/problems.ts';
import { checkHealthForPlan, selectProblemsToReport } from './repair/problems.ts';
import type { Repair } from './repair/table.ts';
import { chooseRepairsForPlan } from './repair/tasks.ts';

/** `input.read`: the facts that several tasks need for their plans, each read from the cluster at most once. */

/** What several tasks need for their plans. Each function reads the cluster when it is first called, and only once for each plan. */
export interface ApiReaders {
  /** Undefined if the run uses SSH, and no control-plane node is chosen: then no API objects change. */
  desiredObjects(): ClusterObjects | undefined;
  objectDiff(): ReturnType<typeof compareObjects>;
  /** An annotation of the ConfigMap `kube-system/bootstrap`; '' if it is not set, or unknown. */
  annotation(name: RecordAnnotation): Promise<string>;
  workloads(): Promise<readonly WorkloadPlan[]>;
  addons(): ReturnType<typeof compareAddons>;
  marks(): ReturnType<typeof planLabelsAndTaints>;
}

/** The additional readers for tasks that are connected to the machines. */
export interface ClusterReaders extends ApiReaders {
  /** The API, even if no control-plane node is part of the run; undefined if no API server is ready. */
  anyApi(): Promise<ApiClient | undefined>;
  packages(): ReturnType<typeof comparePackages>;
  closedFirewalls(): ReturnType<typeof findMissingFirewallRules>;
  firewallSources(): ReturnType<typeof compareFirewalls>;
  health(): Promise<HealthAtPlanTime>;
  /** The problems from `health` that `apply` must repair or report. */
  problems(): Promise<readonly DiagnosedProblem[]>;
  repairs(): Promise<readonly Repair[]>;
}

/** @param getInput a function, because the input contains these readers and does not exist yet */
function createApiReaders(getInput: () => ApiTaskInput): ApiReaders {
  const readRecord = once(async () => getInput().api?.get(CONFIG_MAP_PATH).catch(ignoreBootstrapError));
  return {
    desiredObjects: once(() => buildDesiredObjects(getInput())),
    objectDiff: once(() => compareObjects(getInput())),
    annotation: async (name) => annotationIn(await readRecord(), name) ?? '',
    workloads: once(() => planWorkloads(getInput())),
    addons: once(() => compareAddons(getInput())),
    marks: once(() => planLabelsAndTaints(getInput())),
  };
}

export function addApiReaders(given: ApiTaskInputWithoutReaders): ApiTaskInput {
  const input: ApiTaskInput = { ...given, read: createApiReaders(() => input) };
  return input;
}

export function addClusterReaders(given: Omit<TaskInput, 'read'>): TaskInput {
  const read: ClusterReaders = {
    ...createApiReaders(() => input),
    anyApi: once(async () => input.api ?? anyApi(input.connections, input.state)),
    packages: once(() => comparePackages(input)),
    closedFirewalls: once(() => findMissingFirewallRules(input)),
    firewallSources: once(() => compareFirewalls(input)),
    health: once(() => checkHealthForPlan(input)),
    problems: async () => selectProblemsToReport((await read.health()).problems),
    repairs: once(() => chooseRepairsForPlan(input)),
  };
  const input: TaskInput = { ...given, read };
  return input;
}
