import { ignoreProbeError } from '../../../clients/probe-error.ts';
import { s3Of } from '../../../config/cluster.ts';
import type { ManagedNode } from '../../../health/connect/managed-node.ts';
import { firstAnswer } from '../../../health/connect/node-client.ts';
import { openOfflineBundle } from '../../../offline/bundle.ts';
import { BY as BY_USER_DATA } from '../../../output/user-data/seal.ts';
import { checkRecipients } from '../../../pki/age/age.ts';
import { missingBucketKeys } from '../../../pki/secrets/bucket-keys.ts';
import { BUCKET_DIR } from '../../../render/layout.ts';
import { apisOf } from '../../../session/connections.ts';
import { suggest } from '../../../util/advice.ts';
import { nothingChanged } from '../../../util/changed.ts';
import { mapConcurrent } from '../../../util/concurrency.ts';
import { BootstrapError, errorText, isTimeout } from '../../../util/errors.ts';
import { withSlowHint } from '../../../util/timeouts.ts';
import { storeInstance } from '../../backup/first-upload.ts';
import { instanceIn, newInstance } from '../../backup/instances.ts';
import { recordsOn, testObject, upload, uploadDirectory } from '../../backup/upload-directory.ts';
import { defineTaskState } from '../change.ts';
import { markBucket } from '../check/earlier-cluster.ts';
import type { TaskContext } from '../context.ts';
import type { TaskInput } from '../input.ts';
import { alwaysRun, type PlannedTask, type Task } from '../task.ts';

/**
 * The tasks for the S3 bucket of the etcd backups: testing it, uploading the cluster directory, and recording the
 * "instance", an ID that separates the backups of this cluster from those of an earlier one with the same name.
 */

/** `instance`: the one that the control-plane nodes have recorded. */
const bucketState = defineTaskState((): { instance?: string; hasUploadedDirectory?: boolean } => ({}));

/** Before nodes get new settings for the bucket, each one uploads a test file with them. */
export const testBucket: Task = (input) => planBucketTest(input, input.force === true);

/** @param onlyWarns a failure is only a warning */
export async function planBucketTest(input: TaskInput, onlyWarns: boolean): Promise<PlannedTask | undefined> {
  const { config, rendered, changing, surveyed, controlPlane } = input;
  const s3 = s3Of(config.cluster);
  const keys = rendered.identities.bucket;
  const due = changing.filter(({ plan }) => plan.changes.some(({ path }) => path.startsWith(`${BUCKET_DIR}/`)));
  if (!s3 || !keys || !due.length) return undefined;
  await checkRecipients(keys.recipients);

  // a new machine in a running cluster only gets the existing settings, so a bucket that is down must not prevent its setup
  const isNewSetting =
    controlPlane?.plan.mode === 'first-boot' || due.some(({ node }) => surveyed.get(node.name)?.facts.current);

  const run = async ({ run }: TaskContext) => {
    const results = await mapConcurrent(due, ({ node }) => tryUpload(node, input));
    const errors = results.flat();
    if (!errors.length || run.signal.aborted) return;

    const message = ['snapshots cannot be uploaded:', ...errors.map(errorText)].join('\n  ');
    const timedOut = errors.some(isTimeout);
    if (onlyWarns || !isNewSetting) return run.warn(message, withSlowHint(timedOut));
    const hint = `${nothingChanged()}. Correct spec.etcd.backup.s3 or ${suggest('bootstrap etcd login')}; --force skips this test`;
    throw new BootstrapError('refused', message, { hint, timedOut });
  };

  return {
    step: 'testing the bucket',
    blockers: missingBucketKeys(keys).map((text) => `${s3.bucket}: ${text}`),
    run,
  };
}

/** @returns its error; empty if the upload works */
async function tryUpload(node: ManagedNode, input: TaskInput): Promise<readonly unknown[]> {
  try {
    await installPrograms(node, input);
    const { name, content } = testObject(node.name);
    await upload(node, name, content, 'encrypt');
    return [];
  } catch (error) {
    return [error];
  }
}

/** The packages of a bundle that uploads do not need. */
const NODE_PACKAGE = /\/(?:containerd|runc|kube|cri-tools)[^/]*$/;

async function installPrograms({ packages }: ManagedNode, { config: { cluster } }: TaskInput): Promise<void> {
  if (!packages || !cluster.packages) return;
  const { platform, canUpload } = await packages.installed();
  if (canUpload) return;

  const files = cluster.bundle ? openOfflineBundle(cluster.bundle.file).below(`packages/${platform}`) : [];
  const uploadPackages = files.filter(({ path }) => !NODE_PACKAGE.test(path));
  if (uploadPackages.length) await packages.copy(uploadPackages, () => undefined);
  await packages.installUploadPrograms(uploadPackages.length > 0);
  if (uploadPackages.length) await packages.clear();
}

/**
 * Records the instance on control-plane nodes that lack it. The instance is an ID that separates the backups of this cluster from
 * those of an earlier cluster with the same name.
 * @param how how the cluster comes into existence, if it needs a new instance
 */
export function instanceTask(how: 'created' | 'recovered'): Task {
  return async ({ controlPlane, connections, config, surveyed }) => {
    if (!controlPlane || config.cluster.etcd.kind !== 'local') return undefined;

    const facts = await recordsOn(connections.controlPlane, surveyed);
    const recorded = instanceIn([...facts.values()]);
    const isNewCluster = recorded === undefined && controlPlane.plan.mode === 'first-boot';
    // `recorded` is undefined if no node is set up yet, and '' for a running cluster without an instance. If such a cluster is
    // from user-data, it has uploaded nothing yet, so it can still get one.
    const revisions = [...facts.values()].flatMap((each) => each.revisions);
    const isFromUserData = recorded === '' && revisions.every(({ by }) => by === BY_USER_DATA);
    const beginsUploads = isFromUserData && s3Of(config.cluster) !== undefined;

    const run = async ({ change }: TaskContext) => {
      const instance = isNewCluster || beginsUploads ? newInstance(how, Date.now()) : recorded;
      if (instance !== undefined) bucketState(change).instance = instance;
      if (!instance) return;

      const lacking = connections.controlPlane.filter(({ name }) => facts.get(name)?.instance !== instance);
      await Promise.all(lacking.map(({ agent }) => agent.setInstance(instance)));
    };
    return { when: alwaysRun, run };
  };
}

export const recordInstance = instanceTask('created');

/** Stores the instance in the API, so that a machine that later replaces a node without SSH can get it from there. */
export const storeInstanceInApi: Task = ({ config, connections }) => {
  if (!s3Of(config.cluster)) return undefined;

  const run = async ({ change }: TaskContext) => {
    const { instance } = bucketState(change);
    if (instance !== undefined)
      await firstAnswer(apisOf(connections), (api) => storeInstance(api, instance)).catch(ignoreProbeError);
  };
  return { when: alwaysRun, run };
};

/** Snapshots are useless without the cluster directory, so each run uploads it once. */
function planUpload(input: TaskInput): PlannedTask | undefined {
  const { login, recipients = [] } = input.rendered.identities.bucket ?? {};
  if (!login || !recipients.length || !input.connections.controlPlane.length) return undefined;

  const run = async ({ run, change }: TaskContext) => {
    const state = bucketState(change);
    if (state.hasUploadedDirectory) return;
    state.hasUploadedDirectory = true;
    await Promise.all([uploadDirectory(run, input), markBucket(input)]);
  };
  return { step: 'uploading the cluster directory', when: alwaysRun, run };
}

/** Runs after the nodes have accepted the cluster file, so that one that does not work stays out of the bucket. */
export const uploadDirectoryAfterChange: Task = planUpload;

/** Runs before the nodes change, if the copy in the bucket lacks the current CAs and keys, or if the change endangers the data. */
export const uploadDirectoryBeforeChange: Task = async (input) => {
  const planned = planUpload(input);
  if (!planned) return undefined;

  const generation = input.rendered.trust.generations.at(-1)?.id;
  const facts = await recordsOn(input.connections.controlPlane, input.surveyed);
  const isUploaded = [...facts.values()].some(({ directory }) => directory?.generation === generation);
  return isUploaded && !input.controlPlane?.endangersData ? undefined : planned;
};
