import { type ApiClient, isSuccess } from '../../../clients/api-client.ts';
import { patchObject, pendingIfSilent, rejection, retryFor, retryingApi } from '../../../clients/api-retry.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { s3Of } from '../../../config/cluster.ts';
import { lacksUpkeep, listNodes, readNode } from '../../../health/state/node-objects.ts';
import { hasStoppedReporting } from '../../../health/state/through-api.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { type Node, PATHS } from '../../../kubernetes/api/objects.ts';
import { generationsText } from '../../../pki/records/generation.ts';
import { UPKEEP_LABEL } from '../../../render/layout.ts';
import { renderCluster } from '../../../render/render.ts';
import type { ObjectChange } from '../../../rollout/plan/types.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { type Pending, pendingText, waitingText } from '../../../util/failed-check.ts';
import type { JsonMap } from '../../../util/json.ts';
import { thisUser } from '../../../util/lock.ts';
import { listed, oneLine, secondsText } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import { instanceThroughApi, prepareUploads } from '../../backup/first-upload.ts';
import { defineTaskState } from '../change.ts';
import type { ApiTaskContext } from '../context.ts';
import { failLater } from '../fail-later.ts';
import type { ApiTaskInput } from '../input.ts';
import { openApiWithObjectLock } from '../objects/api-objects.ts';
import { alwaysRun, defineApiTask } from '../task.ts';

/**
 * Completes control-plane nodes whose user-data was too large to include their "upkeep": the timers and scripts for
 * snapshots and certificates. Such a Node registers with a label. Without SSH, the files are sent as a signed script in
 * its annotations, which a unit on the node runs before it removes the label (src/output/user-data/upkeep.ts).
 */

/** The annotation in which a node reports, in base64, why it cannot install the files. */
const ERROR = 'bootstrap/upkeep-error';

interface SentFiles {
  readonly names: readonly string[];
  /** Sends them again if the Node reports another boot. */
  send(name: string, object: Node): Promise<void>;
}

const upkeepState = defineTaskState((): { sent?: SentFiles } => ({}));

/**
 * The chosen control-plane nodes among these that still have the label. Nodes that are down are left out: another task reports
 * them.
 */
function waitingAmong(input: ApiTaskInput, objects: readonly (Node | undefined)[]): readonly string[] {
  const waiting = objects.flatMap((each) =>
    each && lacksUpkeep(each) && !hasStoppedReporting(each) ? nameOf(each) : [],
  );
  const names = input.config.cluster.controlPlaneNodes.map(({ name }) => name);
  return names.filter(
    (name) => waiting.includes(name.toLowerCase()) && (input.access !== 'ssh' || input.chosen.has(name)),
  );
}

const changeOf = (name: string): ObjectChange => ({
  kind: 'change',
  object: `Node ${name.toLowerCase()}`,
  fields: ['metadata.labels'],
  removed: [`label ${UPKEEP_LABEL}=pending`],
});

/** Sends the missing files to the nodes with the label. Over SSH, the rollout has installed them, so only the label is removed. */
export const sendUpkeep = defineApiTask(async (input) => {
  const objects = input.api && (await listNodes(input.api).catch(ignoreProbeError));
  const planned = waitingAmong(input, objects ?? []);
  // without SSH, nodes can still register after the plan
  if (!planned.length && input.access !== 'api') return undefined;

  const run = async (context: ApiTaskContext) => {
    if (input.access === 'api') return sendFiles(context, input, input.api);

    // over SSH, the nodes have got all their files
    const api = await openApiWithObjectLock(input);
    const annotations = { [ERROR]: null, 'bootstrap/upkeep-script': null, 'bootstrap/upkeep-sum': null };
    for (const name of planned) await patchNode(context, api, name, { labels: { [UPKEEP_LABEL]: null }, annotations });
  };

  if (!planned.length) return { when: alwaysRun, run };
  const notes = [`${listed(planned)}: the timers and scripts that the user-data had no room for will be installed`];
  return { objects: planned.map(changeOf), notes, when: alwaysRun, run };
});

async function sendFiles(context: ApiTaskContext, input: ApiTaskInput, direct: ApiClient): Promise<void> {
  const { workspace, config, rendered, signal } = input;
  const { cluster } = config;
  // a load balancer may already lead to the API server of a node that has only just registered
  const reading = retryingApi(direct, retryFor(scaled(60), signal));
  const objects = await Promise.all(cluster.controlPlaneNodes.map(({ name }) => readNode(reading, name, { signal })));
  const waiting = waitingAmong(input, objects);
  if (!waiting.length) return;

  const api = await openApiWithObjectLock(input);
  // Snapshots in the bucket are named after the cluster's "instance", an ID that is chosen when the cluster is created. A new
  // one may be chosen only if no node has its timers yet. It is '' without a bucket, and undefined if it is unknown.
  const isFirst = objects.every((each) => !each || lacksUpkeep(each));
  const instance = s3Of(cluster) ? await instanceThroughApi(api, isFirst) : '';
  if (instance === undefined) {
    const message = `${listed(waiting)}: the timers are not set up, because only the other nodes know under which name this cluster uploads its snapshots`;
    const hint = `run ${suggest('bootstrap apply')} over SSH; after that, ${suggest('bootstrap apply --objects')} is enough for new machines`;
    failLater(context.change, new BootstrapError('failed', message, { hint }));
    return;
  }

  const { upkeepAnnotations } = await import('../../../output/user-data/upkeep-script.ts');
  const { fileSets } = renderCluster(cluster, rendered.identities, config.context);
  const uploads = await prepareUploads(context.run, input, instance);
  const common = { BY: thisUser(), GENERATIONS: generationsText(rendered.trust.generations) };

  // the boot ID for which each node got the script, which runs only in that boot
  const sentTo = new Map<string, string>();
  const send = async (name: string, object: Node) => {
    const bootId = object.status?.nodeInfo?.bootID ?? '';
    const fileSet = fileSets.find(({ node }) => node === name);
    if (!fileSet || sentTo.get(name) === bootId) return;

    const { settings, files = [] } = uploads?.(name) ?? {};
    const extras = { settings: { ...common, ...settings }, files };
    const annotations = await upkeepAnnotations(workspace.packageDir, fileSet, bootId, extras);
    await patchNode(context, api, name, { annotations: { ...annotations, [ERROR]: null } });
    sentTo.set(name, bootId);
  };

  for (const [i, { name }] of cluster.controlPlaneNodes.entries()) {
    const object = objects[i];
    if (object && waiting.includes(name)) await send(name, object);
  }
  upkeepState(context.change).sent = { names: waiting, send };
}

async function patchNode({ signal }: ApiTaskContext, api: ApiClient, name: string, metadata: JsonMap): Promise<void> {
  const response = await patchObject(
    api,
    PATHS.nodes.named(name.toLowerCase()),
    { metadata },
    retryFor(scaled(60), signal),
  );
  if (!isSuccess(response)) throw rejection(response, `change the node ${name}`);
}

/** Waits until the nodes have installed the files. It is the last task, so that a node that fails blocks nothing else. */
export const awaitUpkeep = defineApiTask((input) => {
  if (input.access !== 'api') return undefined;

  const run = async ({ run, change, readySeconds, signal }: ApiTaskContext) => {
    const { sent } = upkeepState(change);
    const names = sent?.names ?? [];
    const errors = new Map<string, string>();
    const isPending = async (name: string) => {
      const object = await readNode(input.api, name, { signal });
      const error = object?.metadata?.annotations?.[ERROR];
      if (error) errors.set(name, oneLine(Buffer.from(error, 'base64').toString(), 600));
      if (error || (object && !lacksUpkeep(object))) return [];

      // the machine may have restarted, or its kubelet has only now updated the Node of an earlier machine
      if (object) await sent?.send(name, object);
      return [name];
    };

    const seconds = Math.max(readySeconds, scaled(60));
    const check = () => Promise.all(names.map(isPending)).then((all) => checkResult(all.flat()), pendingIfSilent);
    const onPending = (nodes: readonly string[], pending: readonly Pending[]) =>
      run.waiting(waitingText(pending, `waiting for the timers of ${listed(nodes)}`));
    const late = await waitFor<Pending>(check, { seconds, signal, onPending });

    const lines = [...errors].map(([name, error]) => `${name}: ${error}`);
    for (const each of late) lines.push(`${pendingText(each)}: no response within ${secondsText(seconds)}`);
    if (lines.length)
      throw new BootstrapError(
        'failed',
        ['the setup of snapshots and certificates is incomplete:', ...lines].join('\n  '),
        {
          hint: `\`journalctl -u bootstrap-upkeep\` on the node has details. Then run this command again; with SSH, ${suggest('bootstrap apply')} installs them too`,
        },
      );
    for (const name of names) run.note('its timers and scripts are installed', name);
  };
  return { when: alwaysRun, run };
});
