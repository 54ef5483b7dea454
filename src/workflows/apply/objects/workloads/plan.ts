import type { ObjectApi } from '../../../../clients/api-retry.ts';
import { readAddonInventory } from '../../../../health/checks/addons.ts';
import { CILIUM, type OwnWorkload, ownWorkloads } from '../../../../health/checks/network/pods.ts';
import { annotateRecord } from '../../../../health/state/bootstrap-config-map.ts';
import type { LoadedChart } from '../../../../render/cluster/charts.ts';
import { type ClusterObject, objectName } from '../../../../render/cluster/object.ts';
import { releaseState, runsHelm } from '../../../../rollout/addons/release-state.ts';
import { ignoreBootstrapError } from '../../../../util/errors.ts';
import { below, isMap, type JsonMap, jsonText, listAt, parseJson, textAt } from '../../../../util/json.ts';
import { sha256 } from '../../../../util/sha256.ts';
import type { ApiTaskInput } from '../../input.ts';

/**
 * Finds the built-in workloads whose pods a run replaces, and records their unfinished rollouts in the API. `tasks.ts`
 * rolls them out.
 */

/** A change of kube-proxy, flannel, Cilium or CoreDNS that replaces their pods. */
export interface WorkloadPlan {
  /** The built-in workload that changes. */
  readonly own: OwnWorkload;
  /** The desired ConfigMap, and the DaemonSet or Deployment. */
  readonly objects: readonly ClusterObject[];
  /** Set for Cilium, which has no `objects`. */
  readonly chart?: LoadedChart;
  /** Identifies the desired `objects`, so that a later run recognizes the same change. */
  readonly digest: string;
  /** Only the ConfigMap of CoreDNS changes. Without a restart, all its pods would load it at once, minutes later and untested. */
  readonly needsRestart: boolean;
  /** Old and new pods may be unable to connect to each other, as with two VXLAN ports. */
  readonly splitsNetwork: boolean;
  /** An earlier run has rolled back this same change. */
  readonly wasRolledBack: boolean;
  /** What an earlier run has begun, and not finished. */
  readonly unfinished: UnfinishedRollout | undefined;
}

export interface UnfinishedRollout extends Pick<WorkloadPlan, 'digest' | 'needsRestart' | 'splitsNetwork'> {
  /** The node that gets the first new pod. */
  readonly canary: string;
  /** The nodes on which the workload did not work before. Undefined for a Deployment, or if the stored record lacks them. */
  readonly deadNodes: readonly string[] | undefined;
  /** The objects that a rollback applies; for Cilium, the Helm revision. */
  readonly previous: readonly JsonMap[];
}

const getRolloutAnnotationKey = ({ name }: OwnWorkload) => `rollout-${name}` as const;

/**
 * Records a rollout in the API, so that a later run can resume it.
 * @param rollout undefined removes the record
 * @throws ProbeError
 */
export async function writeRolloutAnnotation(api: ObjectApi, own: OwnWorkload, rollout: UnfinishedRollout | undefined) {
  await annotateRecord(api, getRolloutAnnotationKey(own), rollout && jsonText(rollout));
}

function parseRollout(text: string): UnfinishedRollout | undefined {
  const data = parseJson(text);
  if (!isMap(data)) return undefined;

  return {
    digest: textAt(data, 'digest'),
    canary: textAt(data, 'canary'),
    needsRestart: below(data, 'needsRestart') === true,
    splitsNetwork: below(data, 'splitsNetwork') === true,
    deadNodes: 'deadNodes' in data ? listAt(data, 'deadNodes').map(String) : undefined,
    previous: listAt(data, 'previous').filter(isMap),
  };
}

/** The existing workloads whose pods the plan replaces. */
export async function planWorkloads(input: ApiTaskInput): Promise<readonly WorkloadPlan[]> {
  const diff = await input.read.objectDiff().catch(() => undefined);
  if (!diff) return [];
  const { changes } = diff;

  const workloads = ownWorkloads(input.config.cluster).filter((own) => own !== CILIUM);
  const reverted = await input.read.annotation('reverted');
  const records = await Promise.all(workloads.map((own) => input.read.annotation(getRolloutAnnotationKey(own))));
  const changesField = (object: string, prefix: string) =>
    changes.some((each) => each.object === object && each.fields.some((field) => field.startsWith(prefix)));

  const planned = workloads.flatMap((own, i) => {
    const workload = objectName(own);
    const config = objectName({ ...own, kind: 'ConfigMap', name: own.config });
    const isNew = changes.some(({ kind, object }) => kind === 'create' && object === workload);
    if (isNew) return [];

    const desired = input.read.desiredObjects()?.objects ?? [];
    const objects = desired.filter((each) => [workload, config].includes(objectName(each)));
    const digest = sha256(jsonText(objects.map(({ data }) => data))).slice(0, 16);
    const unfinished = parseRollout(records[i] ?? '');
    const common = { own, objects, digest, unfinished, wasRolledBack: reverted.includes(digest) };
    if (unfinished?.digest === digest) return [{ ...unfinished, ...common }];

    const hasNewPods = changesField(workload, 'spec.template');
    const hasNewConfig = changesField(config, 'data');
    const needsRestart = own.workload === 'CoreDNS' && hasNewConfig && !hasNewPods;
    const splitsNetwork = own.workload === 'flannel' && hasNewConfig;
    return hasNewPods || needsRestart ? [{ ...common, needsRestart, splitsNetwork }] : [];
  });

  // the task of the addons reports their errors
  const cilium = await planCilium(input).catch(ignoreBootstrapError);
  return cilium ? [...planned, cilium] : planned;
}

/**
 * The changed fields of a DaemonSet that replace its pods. The plan shows `moves into …` if a Helm release takes the DaemonSet
 * over, which can change any field.
 */
const REPLACES_PODS = /^(spec\.template|spec\.updateStrategy\.type|moves into)/;

/** Undefined if no agent restarts. */
async function planCilium(input: ApiTaskInput): Promise<WorkloadPlan | undefined> {
  if (input.config.cluster.networking.plugin !== 'cilium' || input.access === 'read-only' || !input.api)
    return undefined;
  const { api, config, read } = input;
  const unfinished = parseRollout(await read.annotation(getRolloutAnnotationKey(CILIUM)));

  // this needs no Helm, unlike the plan of the addons
  const loadedChart = config.charts().find(({ isCilium }) => isCilium);
  const found = loadedChart && (await releaseState({ api, inventory: await readAddonInventory(api) }, loadedChart));
  if (!found || !(unfinished || runsHelm(found.state))) return undefined;

  const { desired, plan } = (await read.addons()) ?? {};
  const chart = desired?.charts.find(({ isCilium }) => isCilium);
  const isManual = textAt(chart?.values, 'updateStrategy', 'type') === 'OnDelete';
  if (!chart || chart.lacksHelm || isManual) return undefined;

  const change = plan?.changes.find(({ kind, object }) => kind === 'change' && object === objectName(CILIUM));
  if (!unfinished && !change?.fields.some((field) => REPLACES_PODS.test(field))) return undefined;

  // None of these is tracked for Cilium. Its rollbacks are recorded with the Helm release, and a change that disconnects old and
  // new agents simply fails its test.
  const traits = { wasRolledBack: false, needsRestart: false, splitsNetwork: false };
  return { own: CILIUM, objects: [], chart, digest: chart.sourceDigest.slice(0, 16), unfinished, ...traits };
}
