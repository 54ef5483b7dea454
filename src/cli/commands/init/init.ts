import { homedir } from 'node:os';
import { join, resolve } from 'node:path';
import type { NotCarried } from '../../../config/from-kubeadm/sort-fields.ts';
import type { Workspace } from '../../../directory/workspace.ts';
import { directoryAccess } from '../../../session/caller.ts';
import { rolloutTimes } from '../../../session/rollout-times.ts';
import { parseTime } from '../../../session/time-option.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { hasClusterFile } from '../../../workflows/init/from-file.ts';
import { errorsInDescription } from '../../../workflows/init/from-options.ts';
import { inheritsEndpoint } from '../../../workflows/init/inherited.ts';
import { type InitResult, initCluster, lostAuthorities } from '../../../workflows/init/init.ts';
import type { NewNode } from '../../../workflows/init/new-node.ts';
import type { ClusterSource } from '../../../workflows/init/source.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { INIT_OPTIONS } from '../../definitions/create.ts';
import type { Io } from '../../io.ts';
import { processIo } from '../../io.ts';
import { checkSshOptions } from '../../new-machines.ts';
import { reportDiagnostics } from '../../output/format.ts';
import { withRun } from '../../run.ts';
import { callerOf, keyProgress, workspaceFor } from '../../workspace.ts';
import { describeCluster, readOptions, sshKeyProblems } from './describe.ts';
import { reportBeforeApply, reportInit } from './report.ts';

export type InitOptions = OptionsOf<typeof INIT_OPTIONS> & {
  /** Not an option: the machines of all options, control-plane nodes first. */
  readonly machines?: readonly NewNode[];
  /** Not an option: entries in the file of `--nodes` that are not carried over to the cluster file. */
  readonly notCarried?: readonly NotCarried[] | undefined;
};

/** `init`: reads the options, runs the workflow, and prints its result or continues with `apply`. */
export async function init(given: InitOptions): Promise<number> {
  // the profiles are written to the cluster file, so suggested commands do not need them
  const io = processIo({ ...given, profile: [] });
  const workspace = workspaceFor(given);
  const { dryRun = false, pki: pkiDir } = given;
  const renewBefore = given.renewBefore === undefined ? undefined : parseTime('--renew-before', given.renewBefore);
  checkApplyOptions(given);
  const options = await readOptions(given);
  const source = await chooseSource(workspace, options, io);

  const access = directoryAccess(callerOf(io), workspace, 'bootstrap init', given);
  const result = await initCluster(workspace, { source, pkiDir, dryRun, renewBefore, onKey: keyProgress(io) }, access);

  io.progress('');
  reportDiagnostics(sshKeyProblems(options), io);
  if (options.apply) reportBeforeApply(result, options.notCarried, io);
  else reportInit(result, options.notCarried, io);
  // the prompts make the control-plane nodes schedulable by default, so tell a user who did not pass --schedulable
  if (source.description.schedulable && !options.schedulable)
    io.note(
      `note: ordinary pods can run on the control-plane nodes; to prevent that, remove \`taints: []\` from ${workspace.show(workspace.clusterFile)}`,
    );
  return options.apply ? applyNewCluster(result, source, options) : 0;
}

function checkApplyOptions(options: InitOptions): void {
  checkSshOptions(options, !options.apply && 'need --apply');
  if (options.force && !options.apply)
    throw new BootstrapError('usage', '--force needs --apply', {
      hint: '`init` never overwrites a cluster file or keys',
    });
  // called only to reject invalid timeouts
  rolloutTimes(options);
}

/** Decides what the cluster is created from. For a new cluster without a file, this may prompt for missing options. */
async function chooseSource(workspace: Workspace, options: InitOptions, io: Io): Promise<ClusterSource> {
  const exists = hasClusterFile(workspace);
  if (options.fromKubeadm !== undefined) return { kind: 'kubeadm', description: options, file: options.fromKubeadm };
  if (options.fromCluster !== undefined) {
    return {
      kind: 'running cluster',
      description: options,
      kubeconfig: kubeconfigFile(options.fromCluster),
      withRun: (work) => withRun(io, { command: 'bootstrap init' }, work),
    };
  }
  if (exists) return { kind: 'file', description: options };
  const check = (answers: InitOptions) => errorsInDescription(workspace, answers);
  const description = await describeCluster(options, io, check, inheritsEndpoint(workspace, options));
  return { kind: 'options', description };
}

/** Finds the kubeconfig like kubectl. */
function kubeconfigFile(given: string | true): string {
  if (typeof given === 'string') return resolve(given);
  const [named] = (process.env['KUBECONFIG'] ?? '').split(':').filter(Boolean);
  return named === undefined ? join(homedir(), '.kube/config') : resolve(named);
}

/** `--apply`. For a restored directory, it also replaces the CAs whose keys are lost. */
async function applyNewCluster(result: InitResult, source: ClusterSource, options: InitOptions): Promise<number> {
  const { file } = result.draft;
  // --set and --profile are passed on only for an existing cluster file; a generated file already contains them
  const { set = [], profile = [] } = file.kind === 'existing' ? file.overrides : {};
  // the user asked for a cluster on this machine, so changing it needs no confirmation
  const namesThisMachine = source.description.machines?.some(({ isHere }) => isHere) ?? false;
  // for `init`, --node defines machines; for `apply` it would select nodes, and an empty list means all
  const applyOptions = { ...options, set, profile, node: [], namesThisMachine };

  const { apply } = await import('../apply.ts');
  const lost = lostAuthorities(result);
  // A restore finds the key of the cluster CA (`kubernetes`) on the nodes, unless that CA is external. If it is, the other CAs
  // may be external too, so their missing keys are no reason to replace them.
  if (!lost.length || lost.includes('kubernetes')) return apply(applyOptions);

  const status = await apply({ ...applyOptions, isStep: true });
  if (status !== 0) return status;
  const { rotateCa } = await import('../certs/rotate.ts');
  return rotateCa({ ...applyOptions, force: false, lostKey: true }, lost.join());
}
