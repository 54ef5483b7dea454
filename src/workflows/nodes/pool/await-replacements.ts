/**
 * The last steps for each batch of `nodes replace --group` (see replace.ts): waits for the new workers, and checks
 * them. A "removal" is the record of an old machine that awaits its replacement; "arrivals" are the Nodes that have
 * registered since.
 *
 * "The program" is the user's program that replaces a machine (`--with`). "The record" is the progress of the command,
 * which is stored in the API so that another run can resume. A worker is "current" if it has the desired settings of the
 * pool, and "work" is the pods that the drain has evicted.
 */

import { findSharedNodes } from '../../../health/checks/status/shared-nodes.ts';
import { readNode } from '../../../health/state/node-objects.ts';
import { forgetCommand, type Removal } from '../../../health/state/pool-record.ts';
import { patchNode } from '../../../rollout/drain.ts';
import { suggest } from '../../../util/advice.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { shellQuoted } from '../../../util/posix-quote.ts';
import { listed, secondsText } from '../../../util/text.ts';
import { scaled } from '../../../util/timeouts.ts';
import { checkResult, waitFor } from '../../../util/wait.ts';
import { approveRequests, listPendingKubeletCsrs } from '../../apply/finish/kubelet-certificates.ts';
import { describeStep, testNodeThroughApi } from '../../smoke-test/through-api.ts';
import { awaitWork } from './await-work.ts';
import { type PoolContext, readingApi, readWorkers, templateAdvice } from './context.ts';
import { type Arrivals, findArrivals, withRejected } from './decide.ts';
import { removeReturned, runProgramFor } from './remove.ts';
import { whileOldMachinesStop } from './return-to-service.ts';
import { FAILED_TEST, isInPool, type Worker } from './workers.ts';

export interface Replaced {
  readonly node: string;
  readonly by: string;
}

/** The longest pause between two reads of all Nodes, in milliseconds. */
const PAUSE_MS = 3000;

/** Runs the program for the machines that an earlier run has removed, unless it may have created their replacements. */
export async function resumeRemovals(context: PoolContext): Promise<void> {
  const { run, program, seconds } = context;
  const lacksReplacement = async ({ uid }: Removal) => {
    const arrivals = findArrivals(context.record(), await readWorkers(context));
    await removeReturned(context, arrivals.returned);
    await rejectWrongArrivals(context, arrivals);
    return arrivals.pairs.some(({ removal, replacement }) => removal.uid === uid && !replacement);
  };

  for (const removal of context.record().removals) {
    const { name, step, since } = removal;
    if (step === 'ran') continue;

    // `started` means that the last run was killed while the program ran. The program may have succeeded, so the new
    // machine gets the rest of the timeout to register. After any other step, the program is run without waiting
    const left = step === 'started' ? Math.min(seconds, seconds - (Date.now() - Date.parse(since)) / 1000) : 0;
    const text = `${program.shown} may have finished after the last run was killed; waiting up to ${secondsText(left)} for a new worker before it is repeated (--retry repeats it now)`;
    const onPending = () => left > 0 && run.note(text, name);
    const checkArrivals = async () => checkResult((await lacksReplacement(removal)) ? [name] : []);
    const pending = await waitFor(checkArrivals, {
      seconds: left || 0,
      pauseMs: PAUSE_MS,
      signal: run.signal,
      onPending,
    });

    if (pending.length) await runProgramFor(context, removal);
    else run.warn(`${program.shown} may not have finished for ${name}`, 'check that the old machine was deleted');
  }
}

/**
 * Waits until each removed machine has stopped, has a current replacement that passes the smoke test, and its work runs again. Only then
 * are the removals deleted from the pool record.
 * @throws BootstrapError `failed` at the first of these steps that fails
 */
export async function awaitReplacements(context: PoolContext): Promise<readonly Replaced[]> {
  const { run } = context;
  const { pairs } = await run.step('waiting for new workers', () =>
    whileOldMachinesStop(context, () => awaitReady(context)),
  );
  const replaced = pairs.flatMap(({ removal, replacement }) => (replacement ? { removal, replacement } : []));
  for (const { replacement } of replaced) await checkKubelet(context, replacement);
  await mapConcurrent(replaced, ({ replacement }) => runSmokeTest(context, replacement), replaced.length);
  await approveCertificates(context, new Set(replaced.map(({ replacement }) => replacement.name)));

  await recordLostLabels(context, replaced);
  await awaitWork(context);
  for (const { replacement } of replaced) await rejectSharedNode(context, replacement);

  const record = context.record();
  const rejected = record.rejected.filter((uid) => !replaced.some(({ replacement }) => replacement.uid === uid));
  await context.save({ ...record, removals: [], rejected, work: [], knownAtReturn: [] });
  for (const { replacement } of replaced) context.counted.add(replacement.uid);

  const results = replaced.map(({ removal, replacement }) => ({ node: removal.name, by: replacement.name }));
  for (const { node, by } of results) run.note(`is replaced by ${by === node ? 'a new machine' : by}`, node);
  return results;
}

/** Records the labels that the old Nodes had and the new ones lack, such as those that were set with kubectl. */
async function recordLostLabels(
  context: PoolContext,
  replaced: readonly { readonly removal: Removal; readonly replacement: Worker }[],
) {
  const workers = await readWorkers(context);
  const lost = replaced.flatMap(({ removal, replacement }) => {
    const { labels } = workers.find(({ uid }) => uid === replacement.uid) ?? replacement;
    return Object.keys(removal.labels ?? {}).filter((key) => !(key in labels));
  });

  const record = context.record();
  if (lost.length) await context.save({ ...record, lostLabels: [...new Set([...record.lostLabels, ...lost])] });
}

/** @throws BootstrapError `failed` if a second machine uses this Node, such as the old one */
async function rejectSharedNode(context: PoolContext, worker: Worker): Promise<void> {
  const api = readingApi(context);
  const node = await readNode(api, worker.name);
  const [shared] = await findSharedNodes(api, node ? [node] : [], Date.now());
  if (!shared) return;

  const advice = 'delete the old machine, or give each machine its own host name';
  throw await failedReplacement(context, [worker], 'shares its Node with another machine', advice);
}

/** Waits until each removed machine has a replacement that is ready. */
async function awaitReady(context: PoolContext): Promise<Arrivals> {
  const { run, seconds } = context;
  let arrivals = findArrivals(context.record(), []);

  const checkArrivals = async () => {
    arrivals = findArrivals(context.record(), await readWorkers(context));
    await removeReturned(context, arrivals.returned);
    await rejectWrongArrivals(context, arrivals);

    const pending = arrivals.pairs.flatMap(({ removal, replacement }) => {
      const text = replacement ? `${replacement.name} to become ready` : 'a new worker to register';
      if (replacement?.isReady) return [];
      run.onEvent({ kind: 'readiness', node: removal.name, pending: [text] });
      return `${removal.name}: ${text}`;
    });
    return checkResult(pending);
  };
  const pending = await waitFor(checkArrivals, { seconds, pauseMs: PAUSE_MS, signal: run.signal });
  if (!pending.length) return arrivals;
  if ((await acceptSurplusWorkers(context, arrivals)) && (await checkArrivals()).kind === 'good') return arrivals;

  const missing = arrivals.pairs.filter(({ replacement }) => !replacement).map(({ removal }) => removal.name);
  if (missing.length) throw notRegistered(context, missing);

  const unready = arrivals.pairs.flatMap(({ replacement }) => (replacement?.isReady === false ? replacement : []));
  throw await failedReplacement(
    context,
    unready,
    `is not ready after ${secondsText(seconds)}`,
    showMore(unready[0]?.name),
  );
}

/**
 * An autoscaler that has added workers earlier in this run may not replace a machine. The pool then still has enough of them.
 * @returns whether such workers now count as the replacements
 */
async function acceptSurplusWorkers(context: PoolContext, { pairs }: Arrivals): Promise<boolean> {
  const record = context.record();
  const missing = pairs.filter(({ replacement }) => !replacement).map(({ removal }) => removal.name);
  const isSurplus = ({ uid, state, isReady }: Worker) =>
    state === 'current' && isReady && record.known.includes(uid) && !context.counted.has(uid);
  const surplus = (await readWorkers(context)).filter(isSurplus).map(({ uid }) => uid);
  if (!missing.length || surplus.length < missing.length) return false;

  context.run.warn(`no new worker has registered for ${listed(missing)}, but the pool has grown by as many`);
  await context.save({ ...record, known: record.known.filter((uid) => !surplus.includes(uid)) });
  return true;
}

function notRegistered({ desired: { name: pool }, seconds }: PoolContext, missing: readonly string[]): BootstrapError {
  const hints = [
    `check that a machine was created, and read /var/log/cloud-init-output.log on it. If its user-data or token is old, ${templateAdvice(pool)}`,
    'the same command continues to wait; with --retry, it runs the program again',
    `if the pool should stay smaller, run ${suggest(forgetCommand(pool))}`,
  ];
  const message = `no new worker has registered for ${listed(missing)} within ${secondsText(seconds)}`;
  return new BootstrapError('failed', message, { hint: hints.join('\n  ') });
}

/** @throws BootstrapError `failed` if new machines boot from old user-data, or from that of another node */
async function rejectWrongArrivals(context: PoolContext, arrivals: Arrivals): Promise<void> {
  const pool = context.desired.name;
  const [namesake] = arrivals.namesakes;
  if (namesake) {
    const record = context.record();
    await context.save({ ...record, removals: record.removals.filter(({ name }) => name !== namesake.name) });
    throw new BootstrapError('failed', `${namesake.name} is ${namesake.why} now, so ${pool} lacks that machine`, {
      hint: `check that the program uses the user-data of ${pool}, and create the missing worker yourself; then run the same command again`,
    });
  }

  const [outdated] = arrivals.outdated;
  if (outdated) {
    await context.save(withRejected(context.record(), arrivals, arrivals.outdated));
    const what = outdated.state === 'outdated' ? `is outdated too (${outdated.why})` : `lacks the labels of ${pool}`;
    throw new BootstrapError('failed', `the new worker ${outdated.name} ${what}, so it has booted from old user-data`, {
      hint: `${templateAdvice(pool)}, and run the same command again, which replaces ${outdated.name} first`,
    });
  }

  const [stranger] = arrivals.strangers;
  // a new Node without the labels of a pool is only suspicious if the program has been started for a machine that still has
  // no replacement
  const isAwaited = arrivals.pairs.some(({ removal, replacement }) => !replacement && removal.step !== 'removed');
  if (!stranger || !isAwaited) return;

  const { name } = stranger;
  throw new BootstrapError(
    'failed',
    `the new Node ${name} lacks the labels of ${pool}, so it may have booted from old user-data`,
    {
      hint: `${templateAdvice(pool)}, and run ${suggest(`bootstrap nodes replace ${name} --group ${pool} --with ${shellQuoted(context.program.shown)}`)}. If ${name} does not belong to ${pool}, run the same command again once the new worker has registered`,
    },
  );
}

/**
 * Checks the kubelet version of a new worker. Its labels show only the version of the user-data, but the kubelet may come
 * from the machine's image. A wrong version is only a warning if no other worker waits for an upgrade.
 * @throws BootstrapError `failed` if more workers would be replaced for a version that they would not get
 */
async function checkKubelet(context: PoolContext, worker: Worker): Promise<void> {
  const { run, desired, skipWorkChecks } = context;
  if (worker.wrongKubelet === undefined) return;

  const what = `has the kubelet ${worker.wrongKubelet} instead of ${desired.values.version}`;
  const advice = 'update the kubelet in the image of the machines';
  if (skipWorkChecks || !(await readWorkers(context)).some((each) => isInPool(each) && each.needsUpgrade))
    return run.warn(`the new worker ${worker.name} ${what}`, advice);

  throw await failedReplacement(context, [worker], what, `${advice}, or accept it with --skip-work-checks`);
}

/** Seconds for the smoke test, unless --timeout is shorter. The node may have to pull its image first. */
const TEST_SECONDS = scaled(300);

/**
 * Tests a new worker. It is cordoned if it fails, and uncordoned once it passes.
 * @throws BootstrapError `failed`
 */
async function runSmokeTest(context: PoolContext, worker: Worker): Promise<void> {
  const { run, api, config, skipWorkChecks } = context;
  const node = worker.name;
  const setCordon = async (isSet: boolean) => {
    const metadata = { uid: worker.uid, annotations: { [FAILED_TEST]: isSet ? 'true' : null } };
    await patchNode(api, node, isSet ? 'cordon' : 'uncordon', { metadata, spec: { unschedulable: isSet || null } });
  };
  const accept = async () => {
    if (worker.hasFailedTest) await setCordon(false);
  };
  if (skipWorkChecks) return accept();

  const onPending = (pending: readonly string[]) => run.onEvent({ kind: 'readiness', node, pending });
  const options = { seconds: Math.min(context.seconds, TEST_SECONDS), signal: run.signal, onPending };
  const unpassedStep = await run.step(`testing ${node}`, () => testNodeThroughApi(api, config.cluster, node, options));
  // `blocked` means that a step could not be tested, which is not held against the worker
  if (!unpassedStep || unpassedStep.state === 'blocked') await accept();
  if (!unpassedStep) return run.note('is ready, and its pods reach Services', node);

  const exists = (await readWorkers(context)).some(({ uid }) => uid === worker.uid);
  if (!exists)
    throw new BootstrapError('failed', `the new worker ${node} has disappeared during its test`, {
      hint: 'the same command waits for another one; with --retry, it runs the program again',
    });

  if (unpassedStep.state === 'blocked')
    return run.onEvent({ kind: 'unchecked', node, what: [describeStep(unpassedStep)] });

  await setCordon(true);
  const advice = `${node} is cordoned until it passes. ${showMore(node)}; --skip-work-checks skips the test`;
  throw await failedReplacement(context, [worker], `fails the smoke test: ${describeStep(unpassedStep)}`, advice);
}

const showMore = (node: string | undefined) =>
  `${suggest('bootstrap status')} and \`kubectl describe node ${node}\` show more`;

/** Records these new workers as rejected, and returns the error. Their removals stay open, so the next run checks them again. */
async function failedReplacement(context: PoolContext, workers: readonly Worker[], what: string, advice: string) {
  const record = context.record();
  await context.save({ ...record, rejected: [...record.rejected, ...workers.map(({ uid }) => uid)] });

  const name = workers[0]?.name;
  return new BootstrapError('failed', `the new worker ${name} ${what}`, {
    hint: `${advice}. The same command checks ${name} again; with --retry, it replaces it again`,
  });
}

/** Approves the serving certificates of new kubelets, like `apply`. Without them, `kubectl logs` and the checks of a rotation fail on these nodes. */
async function approveCertificates({ run, api, config, rendered }: PoolContext, nodes: ReadonlySet<string>) {
  const requests = await listPendingKubeletCsrs(api, config.cluster, rendered.identities);
  await approveRequests(
    run,
    api,
    requests.filter(({ node }) => nodes.has(node)),
  );
}
