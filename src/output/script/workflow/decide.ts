import type { Workspace } from '../../../directory/workspace.ts';
import { ETCD_MANIFEST } from '../../../health/connect/managed-node.ts';
import { revisionsWithExtension, revisionsWithRemovedTrust, trustOfFiles } from '../../../health/state/generations.ts';
import { thisHolder } from '../../../machines/lock-holder.ts';
import { LEASE_SECONDS, lockedError } from '../../../machines/open-agent.ts';
import type { NodeFiles } from '../../../node-files/node-files.ts';
import { keepOpen, openFilesIn } from '../../../node-files/secret-files.ts';
import { NODE_LEAVES } from '../../../pki/pki.ts';
import { GENERATIONS, readGenerations } from '../../../pki/records/generation.ts';
import { readReplaced } from '../../../pki/records/undelivered.ts';
import { openPlainStore, type PkiStore } from '../../../pki/store.ts';
import { readClusterTrust } from '../../../pki/trust/retired.ts';
import { certificatesIn } from '../../../pki/x509/certificate.ts';
import { certificatePath } from '../../../render/credentials/pki-files.ts';
import { keepingFirstFlags } from '../../../render/etcd/initial-cluster.ts';
import { EXTENSION_TIMER, KUBELET_CONFIG, PKI } from '../../../render/layout.ts';
import { GATE_SECONDS, unsafe } from '../../../rollout/control-plane/gates.ts';
import { processChanges } from '../../../rollout/plan/has-changes.ts';
import type { NodePlan } from '../../../rollout/plan/types.ts';
import { readerOf } from '../../../rules/settings.ts';
import type { RolloutTimes, Run } from '../../../session/run.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { thisUser } from '../../../util/lock.ts';
import { count, groupByKey, listed } from '../../../util/text.ts';
import { automaticSnapshotPath, KEPT_SNAPSHOTS } from '../../../workflows/backup/automatic-snapshot.ts';
import { instanceIn } from '../../../workflows/backup/instances.ts';
import { recordDelivery } from '../../../workflows/certs/confirm-delivery.ts';
import { DELIVERY } from '../../files/nodes-directory.ts';
import { CONTROL_PLANE_LIST } from '../files.ts';
import { type CopyRequest, checkCopy, rejectUnreadable } from './check-copy.ts';
import { type NodeUpdate, nextTurn, type Turn, WORKERS_AT_ONCE } from './next-turn.ts';
import {
  etcdProbe,
  etcdUrlIn,
  healthProbes,
  installedManifests,
  reportedNode,
  reportProbes,
  wasRequested,
} from './observe.ts';
import { type NodeReport, type Progress, parseReports } from './reports.ts';
import { command, library, probeWords, type Steps, scriptOf, verb } from './scripts.ts';
import { readFileSet, readList } from './source.ts';
import { rejectStaleFiles } from './stale-files.ts';
import { awaitRollback, updateSteps } from './update-steps.ts';

/**
 * The entry point for the delivery script (templates/delivery), which only transports files and commands. A delivery proceeds in turns:
 * the script passes the nodes' reports to `bootstrap plan --before-copy`, gets shell code for each node, runs it, and collects new
 * reports. `bootstrap` is started again for each turn, so its state (`Progress`) travels in the scripts and reports.
 */

export interface DeliveryRequest extends Omit<CopyRequest, 'reports'> {
  /** `begin [PROCESS_ID [TIMEOUT]]`, or the reports that the scripts of the previous decision have printed. */
  readonly input: string;
  readonly timesFor: (timeout: string | undefined) => RolloutTimes;
}

/** What one node does in a turn. */
interface NodeTurn {
  readonly node: string;
  readonly summary: string;
  readonly steps: Steps;
  /** To be copied before the step `stage`. */
  readonly files?: NodeFiles['files'];
}

/** What a delivery script does next: the steps of the nodes in `turn`, and then `report` on those in `asked`, until there is a result. */
export type Decision = Awaited<ReturnType<typeof decide>>;

/**
 * Decides the next turn of a delivery. All that it knows of earlier turns is in the reports.
 * @throws BootstrapError `refused` for a change that a delivery cannot make, or not now; `locked`; `unreachable`
 */
export async function decide(run: Run, request: DeliveryRequest) {
  const { workspace, source, chosen } = request;
  const reports = await parseReports(request.input);
  const controlPlane = readList(source, CONTROL_PLANE_LIST);
  const names = [...new Set([...controlPlane, ...chosen])];
  // A change of any control-plane node locks all of them. Workers alone need only their own locks.
  const locked = chosen.some((name) => controlPlane.includes(name)) ? names : chosen;
  // All reports carry the same progress. The first turn has none, and only asks the nodes for their reports.
  const [first] = reports.values();
  const before = first?.progress ?? begin(request);
  const fileSets = names.map((name) => desiredFiles(request, name, reports.get(name)));

  const outcome =
    first && (await decideTurn(run, request, { fileSets, reports, controlPlane, locked, progress: before }));
  const { progress = before, turn = [], result = '' } = outcome ?? {};
  const { asked = names } = progress;
  const scripts = fileSets.map((fileSet): [string, string] => {
    const report = reports.get(fileSet.node);
    const steps = {
      lock: locked.includes(fileSet.node) ? [lockCommand(report)] : [],
      claim_generations: result && chosen.includes(fileSet.node) ? [command('claim', generationsIn(request))] : [],
      ...turn.find(({ node }) => node === fileSet.node)?.steps,
    };
    return [fileSet.node, scriptOf(fileSet, report, progress, steps, before.updated)];
  });

  const withInbox = turn.map(({ node, summary, files = [] }) => ({
    node,
    summary,
    files,
    inbox: reports.get(node)?.inbox,
  }));
  return { library: library(workspace.packageDir), scripts: new Map(scripts), turn: withInbox, asked, result };
}

/** The progress of a delivery that has no reports yet. */
function begin({ workspace, source, chosen, input, timesFor }: DeliveryRequest): Progress {
  const [word, pid = '0', timeout] = input.trim().split(' ');
  if (word !== 'begin') rejectUnreadable(chosen);

  // called only to reject an invalid timeout
  timesFor(timeout);
  rejectStaleFiles(workspace, source, chosen);
  return { token: thisHolder(Number(pid)).token, timeout, updated: [] };
}

/** The rendered files of a node, adjusted to its current state as `apply` would adjust them. */
function desiredFiles({ source }: DeliveryRequest, node: string, report: NodeReport | undefined): NodeFiles {
  const installed = [...(report?.facts.files ?? [])].map(([path, { mode }]) => ({ path, mode }));
  const fileSet = keepOpen(readFileSet(source, node), openFilesIn(installed));
  return report?.facts.etcdData.length ? keepingFirstFlags(fileSet, report.contents.get(ETCD_MANIFEST)) : fileSet;
}

/** The lock of a script that has exited on this machine is taken over at once. */
function lockCommand(report: NodeReport | undefined): string {
  const { token = '' } = report?.facts.lock ?? {};
  const who = `a delivery script of ${thisUser()}`;
  return `${verb('lock', LEASE_SECONDS, who, ...(thisHolder().isDead(token) ? [token] : []))} 2>/dev/null`;
}

interface Observed {
  readonly fileSets: readonly NodeFiles[];
  readonly reports: ReadonlyMap<string, NodeReport>;
  readonly controlPlane: readonly string[];
  readonly locked: readonly string[];
  readonly progress: Progress;
}

interface Outcome {
  readonly progress?: Progress;
  readonly turn?: readonly NodeTurn[];
  readonly result?: string;
}

async function decideTurn(run: Run, request: DeliveryRequest, observed: Observed): Promise<Outcome> {
  const { workspace, source, chosen, timesFor } = request;
  const { fileSets, reports, controlPlane, progress } = observed;
  rejectStaleFiles(workspace, source, chosen);

  const needed = chosen.filter((name) => (progress.asked ?? chosen).includes(name) && !progress.updated.includes(name));
  const missing = needed.filter((name) => !reports.has(name));
  const reported = fileSets.flatMap((fileSet) => {
    const report = reports.get(fileSet.node);
    return report ? [{ fileSet, report }] : [];
  });
  const incomplete = reported.find(({ fileSet, report }) => !isReportSufficient(observed, fileSet, report))?.fileSet
    .node;
  // A connection may fail once, so the first missing or incomplete report only causes another round.
  if ((missing.length || incomplete) && !progress.wasIncomplete)
    return { progress: { ...progress, wasIncomplete: true } };
  rejectUnreadable(missing, progress.updated);
  if (incomplete)
    throw new BootstrapError('failed', 'cannot be locked: is /var/lib/bootstrap full or read-only?', {
      node: incomplete,
    });
  const nodes = reported.map(({ fileSet, report }) => reportedNode(fileSet, report));

  // The safety checks run until the first node is updated. After that, the accepted change is finished, as after an
  // interruption. Their warnings are shown only once (`isChecked`).
  const check = async (skipped: readonly string[]) => {
    const others = chosen.filter((name) => reports.has(name) && !skipped.includes(name));
    const quiet = progress.isChecked && { warn() {}, note() {} };
    if (!progress.updated.length) await checkCopy({ ...run, ...quiet }, { ...request, chosen: others, reports });
  };
  const trust = readClusterTrust(openPlainStore(workspace.dir));
  const { turn, due } = await nextTurn({ ...observed, nodes, chosen, trust, times: timesFor(progress.timeout) }, check);

  // `due` lists the reported nodes that still need an update. Workers that did not report in this round stay pending.
  const isWorker = (name: string) => !controlPlane.includes(name);
  const isControlPlaneDue = !due.every(isWorker);
  const pending = [...due, ...(progress.pending ?? []).filter((name) => !reports.has(name))].filter(isWorker);
  const decided = { ...progress, pending, isChecked: true, wasIncomplete: false };
  // Some turns first need another round of reports. A quorum check needs fresh ones, which have not waited for those of workers.
  // The last turn needs those of all nodes.
  const mustAskAgain = isControlPlaneDue ? [...reports.keys()].some(isWorker) : !due.length && progress.asked;
  const outcome = mustAskAgain ? {} : await describeTurn(run, request, { ...observed, progress: decided }, turn);

  // choose who reports next: the control plane and the next batch of workers, or all nodes
  const next = outcome.progress ?? decided;
  const workers = isControlPlaneDue
    ? []
    : pending.filter((name) => !next.updated.includes(name)).slice(0, WORKERS_AT_ONCE);
  const asksAll = !chosen.some(isWorker) || (!isControlPlaneDue && !workers.length);
  return { ...outcome, progress: { ...next, asked: asksAll ? undefined : [...controlPlane, ...workers] } };
}

/**
 * Whether a report is enough for a decision: a node that must be locked has our lock, and has sent all probes. If not, the next
 * report will be, because its script is written with what this one has shown.
 * @throws BootstrapError `locked` if another command is changing the node
 */
function isReportSufficient(
  { locked, controlPlane, progress }: Observed,
  fileSet: NodeFiles,
  report: NodeReport,
): boolean {
  const { node } = fileSet;
  const { lock } = report.facts;
  if (!locked.includes(node)) return true;
  if (lock && lock.token !== progress.token && !thisHolder().isDead(lock.token)) throw lockedError(node, lock);

  const hasCurl = !report.records('no-curl').length;
  if (!hasCurl && controlPlane.includes(node))
    throw new BootstrapError('refused', 'cannot check its own health without curl', {
      node,
      hint: 'install curl there',
    });
  const hasResponses = !hasCurl || reportProbes(fileSet, report).every(({ url }) => wasRequested(report, url));
  return lock?.token === progress.token && hasResponses;
}

/** Converts a decision of `nextTurn` to the steps of the nodes, and to the progress after them. */
async function describeTurn(run: Run, request: DeliveryRequest, observed: Observed, turn: Turn): Promise<Outcome> {
  const { reports } = observed;
  const progress = { ...observed.progress, waitingSince: undefined };
  switch (turn.kind) {
    case 'wait': {
      const { waitingSince = Date.now() } = observed.progress;
      const seconds = Math.min(GATE_SECONDS, request.timesFor(progress.timeout).readySeconds);
      if (Date.now() - waitingSince >= seconds * 1000) throw unsafe(turn.node, turn.reasons);
      if (!observed.progress.waitingSince) run.note(`${turn.node} waits: ${turn.reasons.join('; ')}`);
      return { progress: { ...progress, waitingSince } };
    }
    case 'keep':
    case 'roll-back': {
      const { kind, node, revision, checked } = turn;
      const revert = command('revert', revision, 'not-desired', 'a different revision is desired');
      const summary = `${kind === 'keep' ? 'keeps' : 'rolls back'} revision ${revision}, which was never confirmed`;
      const steps = {
        activate: [kind === 'keep' ? `keep ${revision}` : revert],
        await_health: checked ? [awaitRollback(checked.nodeName, healthProbes(checked.fileSet))] : [],
      };
      return { progress: { ...progress, hasCleanedUp: true }, turn: [{ node, summary, steps }] };
    }
    case 'snapshot': {
      const { node } = turn;
      const clusterId = readGenerations(generationsIn(request))[0]?.id.slice(0, 8) ?? '';
      const path = automaticSnapshotPath({
        clusterId,
        instance: instanceIn([...reports.values()].map(({ facts }) => facts)) ?? '',
      });
      const activate = [verb('keep-snapshot', etcdUrlOf(reports.get(node)), path, KEPT_SNAPSHOTS)];
      const summary = `takes a snapshot of etcd: ${path}`;
      return { progress: { ...progress, hasSnapshot: true }, turn: [{ node, summary, steps: { activate } }] };
    }
    case 'update': {
      // A node with `keptPaths` gets only its renewed certificates in this turn, and the rest in a later one.
      const finished = turn.updates.filter(({ node }) => !node.keptPaths).map(({ node }) => node.name);
      const updates = turn.updates.map((update) => describeUpdate(request, update, reports.get(update.node.name)));
      return {
        progress: { ...progress, updated: [...progress.updated, ...finished] },
        turn: await Promise.all(updates),
      };
    }
    case 'done': {
      const chosen = observed.fileSets.filter(({ node }) => request.chosen.includes(node));
      const last = chosen.flatMap((fileSet) => deleteUntrustedRevisions(fileSet, reports.get(fileSet.node)));
      await recordCertificates(run, request.workspace, reports);
      return { progress, turn: last, result: resultText(observed) };
    }
  }
}

const etcdUrlOf = (report: NodeReport | undefined): string => (report && etcdUrlIn(installedManifests(report))) ?? '';

const generationsIn = ({ source }: DeliveryRequest): string => String(source.read(DELIVERY, GENERATIONS) ?? '');

async function describeUpdate(request: DeliveryRequest, update: NodeUpdate, report?: NodeReport): Promise<NodeTurn> {
  const { node, plan, nextLeader } = update;
  if (!report) throw new Error(`${node.name} has not reported`);
  const steps = await updateSteps(request.workspace.packageDir, { ...update, report });

  // the node has the other files, except for the originals of the certificates that it has extended
  const changed = [
    ...plan.changes.map(({ path }) => path),
    ...(node.keptPaths ?? []),
    ...(report.facts.extended ?? []),
  ];
  const sent = steps.stage?.length ? node.fileSet.files.filter(({ path }) => changed.includes(path)) : [];
  // The script copies `files` from the disk, for example with rsync. Files whose desired content differs from that on the disk
  // (`others`) are embedded in the shell code instead.
  const files = sent.filter(({ path, content }) => request.source.read(node.name, path)?.equals(content));
  const others = sent.filter((file) => !files.includes(file));

  // A wiped machine may now join another cluster, so its old record of generations is deleted.
  const isWiped = ![KUBELET_CONFIG, `${PKI}/ca-bundle.crt`].some((path) => report.contents.has(path));
  const stage = [
    ...(isWiped ? ['rm -f "$RECORDS/generations"'] : []),
    command('claim', generationsIn(request)),
    ...others.map(({ path, content }) => command('store_file', path, content.toString('base64'))),
    ...(steps.stage ?? []),
  ];
  // An etcd leader hands over its leadership first. If that fails, the restart causes an election: slower, but safe.
  const transfer = etcdProbe(etcdUrlOf(report), 'maintenance/transfer-leadership', { targetID: nextLeader });
  const moveLeader = nextLeader ? [`${command('echo', probeWords(transfer))} | node requests >/dev/null`] : [];

  const activate = [...moveLeader, ...(steps.activate ?? [])];
  const commit = update.lacksQuorum ? [] : (steps.commit ?? []);
  return { node: node.name, summary: summaryOf(plan), files, steps: { ...steps, stage, activate, commit } };
}

function summaryOf(plan: NodePlan): string {
  if (plan.unfinished && !plan.changes.length) return `finishes revision ${plan.unfinished.revision}`;

  const files = groupByKey(plan.changes.map(({ kind, path }) => [kind === 'remove' ? 'deletes' : 'writes', path]));
  const processes = groupByKey(processChanges(plan).map(({ kind, what }) => [`${kind}s`, what]));
  const parts = [
    ...[...files].map(([how, paths]) => `${how} ${paths.length > 2 ? count(paths.length, 'file') : paths.join(', ')}`),
    ...[...processes].map(([how, names]) => `${how} ${names.join(', ')}`),
  ];
  return [...(files.size ? [] : ['records its files']), ...parts, ...(processes.size ? [] : ['restarts nothing'])].join(
    '; ',
  );
}

function resultText({ reports, controlPlane, progress: { updated, hasCleanedUp } }: Observed): string {
  if (!updated.length) return `Nothing ${hasCleanedUp ? 'else ' : ''}to change.`;
  const waiting = updated.filter((name) => reports.get(name)?.facts.transaction);
  const missing = controlPlane.filter((name) => !reports.get(name)?.facts.files.has(ETCD_MANIFEST));
  const delivered = `Delivered to ${listed(updated, 7)}.`;
  return waiting.length ? `${delivered} The cluster starts when ${listed(missing)} have their files too.` : delivered;
}

/**
 * Deletes the stored revisions with a removed CA or key. If the node no longer extends its own certificates, the revisions from
 * that time are deleted too, because they contain the keys of all CAs.
 */
function deleteUntrustedRevisions(fileSet: NodeFiles, report: NodeReport | undefined): readonly NodeTurn[] {
  if (!report) return [];
  const { facts, contents } = report;
  const read = readerOf(fileSet);
  const stored = facts.revisions.map(({ number }) => number);
  const former = stored.filter((number) => number !== facts.current && number !== facts.transaction?.to);
  const untrusted = new Set([
    ...revisionsWithRemovedTrust(contents, former, trustOfFiles(read)),
    ...(read(EXTENSION_TIMER) ? [] : revisionsWithExtension(contents, former)),
  ]);

  const summary = `deletes ${count(untrusted.size, 'revision')} with a removed CA or key`;
  return untrusted.size ? [{ node: fileSet.node, summary, steps: { activate: [verb('forget', ...untrusted)] } }] : [];
}

/** Records in `pki/` which nodes now have their renewed certificates. */
async function recordCertificates(
  run: Run,
  workspace: Workspace,
  reports: ReadonlyMap<string, NodeReport>,
): Promise<void> {
  const store = openPlainStore(workspace.dir);
  const pending = new Set(readReplaced(store).map(({ node }) => node));
  const delivered = [...reports].filter(([node, report]) => pending.has(node) && hasCertificates(store, node, report));
  if (!delivered.length) return;

  // the delivery has succeeded, also if the directory is read-only or locked
  const nodes = delivered.map(([node]) => node);
  await recordDelivery(workspace.dir, nodes).catch((error: unknown) => {
    if (!(error instanceof BootstrapError)) throw error;
    run.warn(
      `the delivery was not recorded: ${error.message}`,
      `${suggest('bootstrap certs check --live')} records it later`,
    );
  });
}

function hasCertificates(store: PkiStore, node: string, report: NodeReport): boolean {
  return NODE_LEAVES.every((leaf) => {
    const [installed] = report.certificatesIn(certificatePath(leaf));
    const [stored] = certificatesIn(store.read(`nodes/${node}/${leaf}.crt`)?.text ?? '');
    return !installed || !stored || installed.fingerprint === stored.fingerprint;
  });
}
