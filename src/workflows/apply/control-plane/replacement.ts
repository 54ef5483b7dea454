import { pendingIfSilent, retryFor } from '../../../clients/api-retry.ts';
import { promoteMember } from '../../../clients/etcd-client.ts';
import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { downNodeHint, finishReplacementHint } from '../../../health/causes/machines.ts';
import { forwardToEtcd } from '../../../health/etcd/etcd-through-api.ts';
import { readApiRecord } from '../../../health/state/generations.ts';
import { listNodes } from '../../../health/state/node-objects.ts';
import { endReplacement, readOpenReplacement } from '../../../health/state/replacement.ts';
import { hasStoppedReporting, readApiView } from '../../../health/state/through-api.ts';
import { nameOf } from '../../../kubernetes/api/manifest.ts';
import { isSameOrExtended } from '../../../pki/checks/newer.ts';
import { lastReplacementId, REPLACEMENT } from '../../../pki/records/replacement.ts';
import { openPkiStore } from '../../../pki/store.ts';
import { certificatesIn } from '../../../pki/x509/certificate.ts';
import { renderCluster } from '../../../render/render.ts';
import { nextPromotionStep } from '../../../rollout/control-plane/replacement.ts';
import { readyApi } from '../../../session/connections.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { type Pending, pendingLine, startsWithSentence } from '../../../util/failed-check.ts';
import { listed, secondsText } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import type { ApiTaskContext } from '../context.ts';
import type { ApiTaskInput } from '../input.ts';
import { openApiWithObjectLock } from '../objects/api-objects.ts';
import { alwaysRun, defineApiTask, type Task } from '../task.ts';
import { deferFailure } from './failed-replacement.ts';
import { observeReplacement, otherVoter, outdatedPods, unhealthyComponents } from './observe-replacement.ts';

/**
 * Finishes the replacement of a control-plane machine that `nodes replace --user-data` has prepared: promotes the etcd
 * learner on the new machine, waits until it is healthy, and deletes the record of the replacement.
 */

/** Warns of control-plane nodes that are down. With SSH, the plan reports them instead. */
export const warnOfDownNodes = defineApiTask(async (input) => {
  if (input.access !== 'api') return undefined;
  const { controlPlaneNodes, etcd } = input.config.cluster;
  const objects = await listNodes(input.api, { signal: input.signal }).catch(ignoreProbeError);
  if (!objects) return undefined;

  // a missing Node counts as down, because a cloud controller deletes the Node of a lost machine. In a new cluster or during a
  // replacement, it may just not have registered yet
  const isNewCluster = !(await readApiRecord(input.api)).generations.length;
  const replacement = await readOpenReplacement(input.api, openPkiStore(input.workspace.dir));

  for (const { name } of controlPlaneNodes) {
    const object = objects.find((each) => nameOf(each) === name.toLowerCase());
    const mayBeMissing = isNewCluster || name === replacement?.node;
    const isDown = object ? hasStoppedReporting(object) : !mayBeMissing;
    if (isDown)
      input.warn(
        `the control-plane node ${name} is down: its kubelet does not report to the API`,
        downNodeHint(name, { hasEtcdMember: etcd.kind === 'local' }),
      );
  }
  return undefined;
});

/** What `apply --objects` needs to finish a replacement; undefined if there is none. */
async function findReplacement(input: ApiTaskInput) {
  const { cluster, context } = input.config;
  const { identities } = input.rendered;
  const node = cluster.controlPlaneNodes.find(({ name }) => name === identities.replacement?.node)?.name;
  if (input.access !== 'api' || node === undefined || cluster.etcd.kind !== 'local') return undefined;

  const store = openPkiStore(input.workspace.dir);
  if (!(await readOpenReplacement(input.api, store))) return undefined;

  const { fileSets } = renderCluster(cluster, identities, context);
  return { node, fileSets, identities, api: input.api, store, signal: input.signal };
}

/** Waits for the learner on the new machine, and makes it a voting member. Its API server and its kubelet only work afterwards. */
export const promoteNewMember = defineApiTask(async (input) => {
  const replacement = await findReplacement(input);
  if (!replacement) return undefined;

  const { node, api, signal } = replacement;
  const run = async (context: ApiTaskContext) => {
    await using etcd = await forwardToEtcd(api, replacement, signal);
    return await awaitNewMachine(context, node, async () => {
      const access = { ...replacement, etcd };
      const observed = await observeReplacement(access);
      const step = nextPromotionStep(observed);
      if (step.kind === 'wait') return step.reasons;
      if (step.kind === 'joined') return [];
      if (step.kind === 'not-prepared') throw notPreparedError(node, step.hasOldMember);

      await openApiWithObjectLock(input);
      // the leader rejects the promotion until the learner has caught up
      await promoteMember(otherVoter(access, observed).client, step.member.id);
      context.run.onEvent({ kind: 'member', node, state: 'voter' });
      return [];
    });
  };

  return {
    notes: [`${node} is being replaced: its new machine becomes a voting etcd member`],
    when: alwaysRun,
    run: deferFailure(node, run),
  };
});

/** Waits until all components of the new machine are healthy. */
export const finishReplacement = defineApiTask(async (input) => {
  const replacement = await findReplacement(input);
  const fileSet = replacement?.fileSets.find(({ node }) => node === replacement.node);
  if (!replacement || !fileSet) return undefined;

  const { node, api, store, signal } = replacement;
  const run = async (context: ApiTaskContext) => {
    await awaitNewMachine(context, node, async () => {
      const objects = await readApiView(api, { signal });
      // an earlier task has already waited for the Node to register
      if (!objects.nodes.has(node.toLowerCase())) throw notReadyError(node, context, ['its kubelet to register']);
      return unhealthyComponents(objects, fileSet);
    });

    const objects = await readApiView(api, { signal });
    const outdated = outdatedPods(objects, fileSet).map((pod) => `the manifest of ${pod}`);

    // the certificate is compared too, because a renewal changes no manifest
    await using etcd = await forwardToEtcd(api, replacement, signal);
    const served = await etcd.servedCertificate(node);
    const [issued] = certificatesIn(store.read(`nodes/${node}/etcd/server.crt`)?.text ?? '');
    if (!served)
      context.run.warn(
        `not checked: whether ${node} serves its current certificates, because the port-forward to its etcd fails`,
      );
    else if (!issued || !isSameOrExtended(served, issued)) outdated.push('the certificate of etcd');

    await endReplacement(api, store, retryFor(scaled(60), signal));
    if (outdated.length)
      throw new BootstrapError('failed', `${node} has joined, but its user-data was outdated: ${listed(outdated, 5)}`, {
        hint: `to install the current files, run ${suggest(`bootstrap nodes replace ${node} --user-data`)} again, and generate new user-data`,
      });
    context.run.note('the new machine is healthy, and the replacement is finished', node);
  };

  return { when: alwaysRun, run: deferFailure(node, run) };
});

/** Deletes the record of a replacement that another copy of the directory has finished. */
export const forgetFinishedReplacement = defineApiTask(async (input) => {
  if (input.access !== 'api' || !input.rendered.identities.replacement) return undefined;
  const store = openPkiStore(input.workspace.dir);
  if (await readOpenReplacement(input.api, store)) return undefined;

  return { when: alwaysRun, run: () => store.remove([REPLACEMENT]) };
});

/** With SSH, the rollout adds the member. The replacement is over once etcd has all its members, whichever machines they run on. */
export const finishReplacementOverSsh: Task = async ({ workspace, config, rendered, connections, read, signal }) => {
  // A replacement is open if the directory has its record. A restored directory lacks that record, but `pki/generations` still
  // has the ID of the last replacement, which is open unless the API lists it as finished.
  const id = lastReplacementId(rendered.trust.generations);
  const isOpen = id !== undefined && id !== (await read.annotation('finished-replacement'));
  if (!isOpen && !rendered.identities.replacement) return undefined;

  const run = async () => {
    const { etcd, readyApis } = await connections.observer.cluster();
    const hasAllMembers = config.cluster.controlPlaneNodes.every(({ name }) => etcd.healthy.has(name));
    if (!readyApis.size || !hasAllMembers) return;
    await endReplacement(await readyApi(connections), openPkiStore(workspace.dir), retryFor(scaled(60), signal));
  };
  return { when: alwaysRun, run };
};

/**
 * Waits until `listPending` returns nothing.
 * @throws BootstrapError `failed` after the timeout
 */
async function awaitNewMachine(
  context: ApiTaskContext,
  node: string,
  listPending: () => Promise<readonly string[]>,
): Promise<void> {
  const { run, signal, readySeconds } = context;
  const pending = await waitFor<Pending>(() => listPending().then(checkResult, pendingIfSilent), {
    seconds: readySeconds,
    pauseMs: 2000,
    signal,
    onPending: (_, pending) => run.onEvent({ kind: 'readiness', node, pending }),
  });
  if (pending.length) throw notReadyError(node, context, pending);
}

function notReadyError(node: string, { readySeconds }: ApiTaskContext, pending: readonly Pending[]): BootstrapError {
  const why = startsWithSentence(pending) ? pendingLine(pending) : `waiting for ${pendingLine(pending)}`;
  const message = `the new machine of ${node} is not ready after ${secondsText(readySeconds)}: ${why}`;
  return new BootstrapError('failed', message, {
    hint: `if it is running, see its console. Otherwise, ${finishReplacementHint(node)}`,
  });
}

function notPreparedError(node: string, hasOldMember: boolean): BootstrapError {
  const hints = [finishReplacementHint(node)];
  if (hasOldMember)
    hints.push(
      `To keep the old machine, delete pki/${REPLACEMENT}, restore its entry in the cluster file, and run \`kubectl uncordon ${node.toLowerCase()}\``,
    );
  return new BootstrapError('refused', `etcd is not prepared for the new machine of ${node}`, {
    hint: hints.join('. '),
  });
}
