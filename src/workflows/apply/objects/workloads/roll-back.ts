import { type ApiClient, isSuccess } from '../../../../clients/api-client.ts';
import { patchObject, rejection, retryFor } from '../../../../clients/api-retry.ts';
import type { OwnWorkload } from '../../../../health/checks/network/pods.ts';
import { annotateRecord } from '../../../../health/state/bootstrap-config-map.ts';
import { objectName, objectPath } from '../../../../render/cluster/object.ts';
import { PORTS } from '../../../../render/layout.ts';
import { applyOne } from '../../../../rollout/objects/server-side-apply.ts';
import { BootstrapError, errorText, ignoreBootstrapError } from '../../../../util/errors.ts';
import { below, isMap, type JsonMap, jsonText, parseJson, textAt, withEntries } from '../../../../util/json.ts';
import { isoSeconds, listed } from '../../../../util/text.ts';
import { scaled } from '../../../../util/timeouts.ts';
import type { WorkloadChange } from '../../change.ts';
import type { ApiTaskContext } from '../../context.ts';
import type { ApiTaskInput } from '../../input.ts';
import { openApiWithObjectLock } from '../api-objects.ts';
import { rollBackCilium } from './cilium.ts';
import { type WorkloadPlan, writeRolloutAnnotation } from './plan.ts';
import { awaitAllPods } from './pods.ts';

/**
 * Saves and restores the previous objects of a built-in workload, and restarts or resumes its rollout, for `tasks.ts`.
 */

/** Restarts the pods of a workload, like `kubectl rollout restart`. */
export async function restartPods(api: ApiClient, own: OwnWorkload, signal: AbortSignal): Promise<void> {
  const annotations = { 'kubectl.kubernetes.io/restartedAt': isoSeconds(Date.now()) };
  const patch = { spec: { template: { metadata: { annotations } } } };
  const response = await patchObject(api, objectPath(own), patch, retryFor(scaled(60), signal));
  if (!isSuccess(response)) throw rejection(response, `change ${objectName(own)}`);
}

/** Lets Kubernetes replace the remaining pods of a DaemonSet. */
export async function resumeRollout(api: ApiClient, { own, objects, chart }: WorkloadPlan, signal: AbortSignal) {
  const retry = retryFor(scaled(60), signal);
  // applying the desired DaemonSet removes the `OnDelete` strategy that has paused it
  for (const object of objects.filter(({ kind }) => kind === 'DaemonSet')) await applyOne(api, object, retry);
  if (!chart) return;

  const patch = { spec: { updateStrategy: { type: 'RollingUpdate' } } };
  const response = await patchObject(api, objectPath(own), patch, retry);
  if (!isSuccess(response)) throw rejection(response, `change ${objectName(own)}`);
}

async function restoreObjects(
  api: ApiClient,
  { own, objects, previous, needsRestart }: WorkloadChange,
  signal: AbortSignal,
) {
  // `objects` lists the ConfigMap first, so it is restored before new pods read it
  for (const object of objects) {
    const data = previous.find((each) => each['kind'] === object.kind);
    if (data) await applyOne(api, { ...object, data }, retryFor(scaled(60), signal));
  }

  // the old pods restart too, because they may have reloaded the new Corefile
  if (needsRestart) await restartPods(api, own, signal);
}

/**
 * Restores the previous versions of these workloads, and removes them from the run's change.
 * @returns what has happened, as lines
 */
export async function rollBackWorkloads(
  input: ApiTaskInput,
  context: ApiTaskContext,
  changes: readonly WorkloadChange[],
) {
  if (!changes.length) return [];
  const { run, signal } = context;
  const { rollback } = context.change;
  const names = listed(changes.map(({ own }) => own.workload));

  try {
    const api = await openApiWithObjectLock(input);
    rollback.onRollback(changes);
    await annotateRecord(api, 'reverted', rollback.revertedDigests.join()).catch(ignoreBootstrapError);

    for (const each of changes) {
      await (each.chart ? rollBackCilium(input, context) : restoreObjects(api, each, signal));
      await writeRolloutAnnotation(api, each.own, undefined);
      rollback.onWorkloadRolledBack(each.own);
      run.onEvent({ kind: 'object', object: objectName(each.own), what: 'rolled back' });
    }

    // with `readySeconds: 0`, each pod gets only the minimum time to start
    const pending = await Promise.all(changes.map((each) => awaitAllPods({ ...each, run, api, readySeconds: 0 })));
    const rest = pending.some(Boolean) ? '; not all pods are ready yet' : '';
    return [`${names} ${changes.length > 1 ? 'were' : 'was'} rolled back${rest}`];
  } catch (error) {
    if (signal.aborted || !(error instanceof BootstrapError)) throw error;
    return [`${names} could not be rolled back: ${errorText(error)}`];
  }
}

/**
 * The objects that a rollback would apply: the desired objects, but with the data or pod template that they have now.
 * @throws ProbeError
 */
export async function readObjectsForRollback(
  api: ApiClient,
  { objects, needsRestart }: WorkloadPlan,
): Promise<readonly JsonMap[]> {
  const found = objects.map(async (object) => {
    const old = await api.get(objectPath(object));
    if (!old) return [];

    const spec = below(object.data, 'spec');
    const isConfigMap = !isMap(spec);
    if (isConfigMap) return [withEntries(object.data, { data: addDefaultVxlanPort(below(old, 'data'), object.data) })];
    // if only the ConfigMap changes, the workload itself has nothing to restore
    if (needsRestart) return [];

    const template = removeRestartAnnotation(below(old, 'spec', 'template'));
    return [withEntries(object.data, { spec: withEntries(spec, { template }) })];
  });
  return (await Promise.all(found)).flat();
}

/** The annotation `restartedAt` belongs to the client that has restarted the pods, so a rollback does not apply it. */
function removeRestartAnnotation(template: ReturnType<typeof below>) {
  const metadata = below(template, 'metadata');
  const annotations = below(template, 'metadata', 'annotations');
  if (!isMap(template) || !isMap(metadata) || !isMap(annotations)) return template;

  const kept = withEntries(annotations, { 'kubectl.kubernetes.io/restartedAt': undefined });
  return withEntries(template, { metadata: withEntries(metadata, { annotations: kept }) });
}

/** Adds the default port to flannel's previous configuration. Without a port, flannel would keep the device that has the new port. */
function addDefaultVxlanPort(data: ReturnType<typeof below>, desired: JsonMap) {
  const old = parseJson(textAt(data, 'net-conf.json'));
  const backend = below(old, 'Backend');
  if (!isMap(data) || !isMap(old) || !isMap(backend)) return data;

  const next = parseJson(textAt(desired, 'data', 'net-conf.json'));
  const addsPort = !backend['Port'] && below(next, 'Backend', 'Port');
  if (!addsPort) return data;

  const config = withEntries(old, { Backend: withEntries(backend, { Port: PORTS.vxlan }) });
  return withEntries(data, { 'net-conf.json': jsonText(config) });
}
