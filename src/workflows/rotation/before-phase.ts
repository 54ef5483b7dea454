import { allNodes, type Cluster, type ClusterNode } from '../../config/cluster.ts';
import { parseDuration } from '../../kubernetes/duration.ts';
import type { RenderedDirectory } from '../../operation/cluster-directory.ts';
import { readyApi } from '../../operation/connections.ts';
import { retireOthers } from '../../pki/encryption.ts';
import { AUTHORITY_PATHS } from '../../pki/inventory.ts';
import { publicPem } from '../../pki/keys.ts';
import type { AuthorityName } from '../../pki/pki.ts';
import { type Journal, lastDeployed, type Phase, removesTrust } from '../../pki/rotation/journal.ts';
import { freshTokenKey, NEW } from '../../pki/rotation/overlay.ts';
import { argValue } from '../../render/flag-use.ts';
import { allPlans, nodeChanges } from '../../rollout/plan/has-changes.ts';
import { pause } from '../../util/concurrency.ts';
import { BootstrapError } from '../../util/errors.ts';
import { type Pem, SecretPem } from '../../util/secret.ts';
import { count } from '../../util/text.ts';
import { checkResult, waitFor } from '../../util/wait.ts';
import { findMissingServingCertificates } from '../apply/kubelet-certificates.ts';
import { planApply } from '../apply/plan.ts';
import { hasSettingsDigest, otherChanges, settingsDigest, withPhaseFiles } from './phase-files.ts';
import { POD_UPDATE_MS } from './pod-findings.ts';
import { restartWorkloads } from './restart-workloads.ts';
import type { RotationContext } from './rotate.ts';
import {
  kubeletFinding,
  nodeObject,
  type RotationFinding,
  type SurveyInput,
  surveyBeforeDistrust,
  surveyBeforeIssue,
  workloadsOf,
} from './survey.ts';
import { surveyTokens } from './tokens.ts';
import type { CaPair } from './trust-findings.ts';
import { workersBehind } from './workers.ts';

/**
 * Ensures that no client loses access in the next phase.
 * @returns why the rotation has to pause for a long time; undefined if the next phase can start
 * @throws BootstrapError `refused` with every client that would lose access
 */
export async function checkBeforePhase(
  context: RotationContext,
  next: Phase,
  rendered: RenderedDirectory,
): Promise<string | undefined> {
  const { journal } = context;
  const isBack = journal.direction === 'back';
  if (next === 'trust' && !isBack) await rejectIfUnhealthy(context, rendered);
  const isDropped = removesTrust(journal, next);
  if (journal.encryption) {
    // this run has rewritten all objects and verified that none is stored differently
    if (isDropped) await retireOthers(context.run.store, journal);
    return undefined;
  }
  if (!isDropped && (next !== 'issue' || isBack)) return undefined;
  if (journal.subjects.includes('service-account')) return beforeKeyDrops(context);
  const look = () => withoutPassing(context, () => surveyCas(context, isDropped));
  // report blockers before the wait, not after it
  const accepted = await pass(context, next, look, bothTrustedSince(journal) + POD_UPDATE_MS);
  await untilSettled(context, accepted);
  rejectBlocking(context, next, await look());
  return undefined;
}

/** Objects that the control plane updates automatically after a CA change. */
const PASSING = new Set<RotationFinding['kind']>([
  'kube-root-ca.crt',
  'extension-apiserver-authentication',
  'token-secret',
]);
/** Timeout in seconds for these updates: kube-apiservers check every minute. */
const PASSING_SECONDS = 90;

/** Repeats the check until only problems remain that waiting does not resolve, or the timeout is reached. */
async function withoutPassing({ run, signal }: RotationContext, look: () => Promise<readonly RotationFinding[]>) {
  let findings: readonly RotationFinding[] = [];
  const seen = async () => {
    findings = await look();
    const pending = findings.filter(({ kind, severity }) => severity === 'blocks' && PASSING.has(kind));
    return checkResult(pending.map(({ object, what }) => `${object}: ${what}`));
  };
  const onPending = ([first = '']: readonly string[]) =>
    run.waiting(`waiting up to ${PASSING_SECONDS} s for the control plane to update it: ${first}`);
  await waitFor(seen, { seconds: PASSING_SECONDS, pauseMs: 5000, signal, onPending });
  run.waiting('');
  return findings;
}

/** The old and the new CA of a rotation. In a rollback they are swapped, because the new one is removed. */
function caPair({ run, journal }: RotationContext, name: AuthorityName): CaPair | undefined {
  if (!journal.subjects.includes(name)) return undefined;
  const path = AUTHORITY_PATHS[name];
  const read = (file: string) => (run.store.read(file)?.text ?? '') as Pem;
  const [old, fresh] = [read(`${path}.crt`), read(`${NEW}/${path}.crt`)];
  return journal.direction === 'back' ? { old: fresh, fresh: old } : { old, fresh };
}

async function surveyCas(context: RotationContext, isDropped: boolean): Promise<readonly RotationFinding[]> {
  const { run, connections, journal, signal } = context;
  const { cluster } = run.loaded;
  const isBack = journal.direction === 'back';
  const behind = workersBehind(cluster, journal);
  const input: SurveyInput = {
    api: await readyApi(connections),
    kubernetes: caPair(context, 'kubernetes'),
    frontProxy: caPair(context, 'front-proxy'),
    // pods older than the rotation trust the old CA, which is kept
    trustedSince: isBack ? 0 : bothTrustedSince(journal),
    takenAlong: allNodes(cluster).flatMap(({ name }) => (behind.includes(name) ? [] : [name])),
    leftBehind: behind,
    now: Date.now(),
    signal,
  };
  if (!input.kubernetes && !input.frontProxy) return [];
  if (!isDropped) return surveyBeforeIssue(input);
  const identities = await Promise.all(
    connections.controlPlane.map(async ({ name, agent }) => [name, await agent.kubeletIdentity()] as const),
  );
  const findings = await surveyBeforeDistrust({
    ...input,
    signing: { since: placedAt(journal, 'issue'), duration: signingDuration(cluster) },
    kubeletIdentities: new Map(identities),
  });
  if (!isBack) return [...findings, ...(await servingFindings(context))];
  // certificate lifetimes can only identify those of the CA that signed last
  const ours = allNodes(cluster).map(({ name }) => nodeObject(name));
  return findings.filter(({ kind, object }) => kind !== 'kubelet' || ours.includes(object));
}

/** Kubelets that request their serving certificates may still use one from the old CA. */
async function servingFindings(context: RotationContext): Promise<readonly RotationFinding[]> {
  const { cluster } = context.run.loaded;
  const pair = caPair(context, 'kubernetes');
  if (!cluster.checksKubelets || !pair) return [];
  const own = new Set(allNodes(cluster).map(({ name }) => name));
  const uncertified = await findMissingServingCertificates(context.connections, pair.fresh, context.signal);
  return [...uncertified].flatMap(([node, why]) => {
    if (own.has(node)) return [];
    const what = `\`kubectl logs\` and \`exec\` would fail there: ${why}`;
    const renew = 'rm /var/lib/kubelet/pki/kubelet-server-current.pem && systemctl restart kubelet';
    return kubeletFinding(node, what, `on ${node}: \`${renew}\`; then \`bootstrap apply\` approves a new certificate`);
  });
}

/** Milliseconds: the default of --cluster-signing-duration of kube-controller-manager. */
const YEAR_MS = 8760 * 3_600_000;

function signingDuration({ controlPlaneNodes: nodes }: Cluster): number {
  const given = nodes.map(({ controllerManager }) => argValue(controllerManager.extraArgs, 'cluster-signing-duration'));
  const durations = given.map((text) => parseDuration(text ?? '') ?? YEAR_MS);
  return Math.min(...durations);
}

/** Since when every namespace has both CAs, in milliseconds since 1970. */
function bothTrustedSince({ records }: Journal): number {
  const trust = records.find(({ phase, proven }) => phase === 'trust' && proven !== undefined);
  return trust?.proven === undefined ? 0 : Date.parse(trust.proven);
}

/** When all control-plane nodes were last updated for a phase, in milliseconds since 1970. */
function placedAt({ records }: Journal, phase: Phase): number {
  const placed = records.findLast((record) => record.phase === phase && record.placed !== undefined)?.placed;
  return placed === undefined ? 0 : Date.parse(placed);
}

/** Checks for tokens that were signed with the old key: in Secrets, in pods, and possibly in unknown places. */
async function beforeKeyDrops(context: RotationContext): Promise<string | undefined> {
  const { run, connections, journal, signal } = context;
  const isBack = journal.direction === 'back';
  const signingSince = placedAt(journal, isBack ? 'trust' : 'sign');
  // a key that never signed any token can be removed immediately
  if (isBack && !journal.records.some(({ phase }) => phase === 'sign')) return undefined;
  const end = signingSince + run.settings.tokensLast;
  if (end > Date.now()) {
    const moment = new Date(end).toISOString().slice(0, 16).replace('T', ' ');
    return `Tokens of the old key must remain valid until ${moment} UTC (--tokens-last): run the same command after that.`;
  }
  const key = run.store.read('sa.key');
  const oldKey = isBack ? freshTokenKey(run.store) : key && publicPem(new SecretPem(key.text));
  if (!oldKey) return undefined;
  const api = await readyApi(connections);
  const look = () => surveyTokens({ api, now: Date.now(), signal }, oldKey, signingSince);
  await pass(context, 'distrust', look, signingSince);
  return undefined;
}

/**
 * Restarts workloads if the user has requested that, reports the remaining findings, and rejects those that block.
 * @param since pods that start after this time are up to date (milliseconds since 1970): restarting them earlier does not help
 * @returns blocking findings that the user has accepted
 */
async function pass(
  context: RotationContext,
  next: Phase,
  look: () => Promise<readonly RotationFinding[]>,
  since: number,
) {
  const { run, connections, signal } = context;
  const { settings } = run;
  let findings = await look();
  if (since > Date.now() && findings.some(({ kind }) => kind === 'pods')) {
    await until(context, since, 'pods that start later get both CAs');
    findings = await look();
  }
  const workloads = workloadsOf(findings.filter(({ severity }) => severity === 'blocks'));
  if (workloads.length && settings.restartWorkloads) {
    const names = workloads.map(({ namespace, name }) => `${namespace}/${name}`);
    run.note(`restarting ${count(workloads.length, 'workload')}: ${names.join(', ')}`);
    const { unready } = await restartWorkloads(await readyApi(connections), workloads, {
      seconds: settings.times.proofSeconds,
      signal,
      since,
      onPending: ([first = '']) => run.waiting(first),
    });
    run.waiting('');
    for (const line of unready) run.warn(line);
    findings = await look();
  }
  const told = settings.acceptLosses ? findings : findings.filter(({ severity }) => severity === 'tells');
  for (const { object, what, remedy } of told) run.warn(`${object}: ${what}`, remedy);
  rejectBlocking(context, next, findings);
  return findings.filter(({ severity }) => severity === 'blocks');
}

function rejectBlocking({ run }: RotationContext, next: Phase, findings: readonly RotationFinding[]): void {
  const blocking = findings.filter(({ severity }) => severity === 'blocks');
  if (!blocking.length || run.settings.acceptLosses) return;
  const lines = blocking.flatMap(({ object, what, remedy }) => [`  ${object}: ${what}`, `    ${remedy}`]);
  const restart = workloadsOf(blocking).length ? '; --restart-workloads restarts the pods' : '';
  const message = [`phase ${next} was not started, because these would lose access:`, ...lines].join('\n');
  const hint = `fix this and run the same command again${restart}; --accept-losses continues anyway`;
  throw new BootstrapError('refused', message, { hint });
}

/**
 * A rotation may only start in a healthy cluster without other pending changes. Then any later problem is caused by the rotation,
 * and its phases change nothing else.
 * @throws BootstrapError `refused` with the reasons
 */
async function rejectIfUnhealthy(context: RotationContext, directory: RenderedDirectory): Promise<void> {
  const { cluster } = context.run.loaded;
  // the nodes have the files of the version that prepared the rotation
  const onlyFiles = !hasSettingsDigest(context.journal);
  const { plan, controlPlane, obstacles } = await planned(context, directory, allNodes(cluster), onlyFiles);
  const changing = allPlans(plan)
    .filter((each) => !onlyFiles && nodeChanges(each))
    .map(({ node }) => node);
  const nodes = cluster.controlPlaneNodes.map(({ name }) => name);
  const { readyApis, etcd } = controlPlane?.planned.survey.situation ?? {};
  const notReady = nodes.filter((node) => !readyApis?.has(node));
  const on = (found: readonly string[], what: string) => (found.length ? [`${found.join(', ')}: ${what}`] : []);
  const wrong = [
    ...on(changing, 'differs from the cluster file; `bootstrap plan` shows the changes'),
    ...on(notReady, 'the apiserver is not ready'),
    ...on(etcd ? nodes.filter((node) => !etcd.healthy.has(node)) : [], 'the etcd member is not healthy'),
    ...obstacles,
  ];
  if (!wrong.length) return;
  throw new BootstrapError('refused', ['a rotation can only start in a healthy cluster:', ...wrong].join('\n  '), {
    hint: changing.length ? 'run `bootstrap apply` first' : '`bootstrap status` shows more',
  });
}

type PlanContext = Pick<RotationContext, 'run' | 'connections' | 'journal'>;

/** What `apply` would change on these nodes with the files of the current phase. @param onlyFiles what a phase would change instead */
async function planned(
  { run, connections: all, journal }: PlanContext,
  rendered: RenderedDirectory,
  nodes: readonly ClusterNode[],
  onlyFiles = false,
) {
  const chosen = new Set(nodes.map(({ name }) => name));
  const connections = onlyFiles ? await withPhaseFiles(all, chosen, journal.subjects) : all;
  const request = { space: run.space, loaded: { ...run.loaded, addons: () => undefined }, chosen, onlyFiles };
  return planApply({ ...run, warn: () => {} }, request, { rendered, connections, endpoints: undefined }, []);
}

/**
 * If the cluster file has changed since the rotation began, the next phases could apply changes that the user has not reviewed.
 * @throws BootstrapError `refused` if it has changed, and the nodes do not have the files of the current phase
 */
export async function rejectOtherChanges(context: PlanContext, directory: RenderedDirectory): Promise<void> {
  const { run, connections, journal } = context;
  const { cluster } = run.loaded;
  if (!hasSettingsDigest(journal) || journal.settings === settingsDigest(cluster, journal.subjects)) return;
  await Promise.all(connections.controlPlane.map((node) => connections.observer.refresh(node)));
  const { plan } = await planned(context, directory, cluster.controlPlaneNodes);
  const changing = plan.nodes.filter(nodeChanges).map(({ node }) => node);
  if (changing.length) throw otherChanges(changing);
}

/**
 * Milliseconds after which pods that reload the CA have done so: the kubelet's update delay, plus the interval of client-go,
 * which is five minutes.
 */
const READ_BY_PODS_AFTER = POD_UPDATE_MS + 5 * 60_000;

/**
 * Waits until all processes have had enough time to reload the last changed files.
 * @param accepted if it contains pods, they get enough time to reload the new CA
 */
async function untilSettled(context: RotationContext, accepted: readonly RotationFinding[]): Promise<void> {
  const { run, journal } = context;
  await until(context, lastDeployed(journal) + run.settings.settle, 'all processes reload their files (--settle)');
  if (accepted.some(({ kind }) => kind === 'pods'))
    await until(context, bothTrustedSince(journal) + READ_BY_PODS_AFTER, 'pods reload the CA if they can');
}

/** @param end milliseconds since 1970. @param why the reason for the wait */
async function until({ run, signal }: RotationContext, end: number, why: string): Promise<void> {
  if (end <= Date.now()) return;
  run.note(`waiting until ${new Date(end).toISOString().slice(11, 19)} UTC: ${why}`);
  while (Date.now() < end) {
    if (signal.aborted) throw new BootstrapError('failed', 'interrupted');
    run.waiting(`${Math.ceil((end - Date.now()) / 1000)} s left`);
    await pause(Math.min(1000, end - Date.now()), signal);
  }
  run.waiting('');
}
