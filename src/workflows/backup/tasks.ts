import { existsSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { s3Of } from '../../config/cluster.ts';
import type { ManagedNode } from '../../health/managed-node.ts';
import { openOfflineBundle } from '../../offline/bundle.ts';
import { checkRecipients } from '../../pki/age/age.ts';
import { OWN_IDENTITY } from '../../pki/age/keys.ts';
import { BUCKET_LOGIN } from '../../pki/bucket-keys.ts';
import { BUCKET_DIR } from '../../render/layout.ts';
import { mapConcurrent } from '../../util/concurrency.ts';
import { BootstrapError, errorText } from '../../util/errors.ts';
import { always, type PlannedTask, type Task, type TaskContext, type TaskInput } from '../apply/task.ts';
import { timeInName } from '../etcd/snapshot.ts';
import { clusterIdOf } from './bucket.ts';
import { identityName, packDirectory } from './directory.ts';

/** Uploads through a node, with the settings that it has or will get. */
function upload({ agent, fileSet }: ManagedNode, name: string, data: Buffer, filter: 'encrypt' | 'cat') {
  const settings = fileSet.files.flatMap(({ path, content }) =>
    path.startsWith(`${BUCKET_DIR}/`) ? [{ path: path.slice(BUCKET_DIR.length + 1), content }] : [],
  );
  return agent.upload(name, filter, [...settings, { path: 'data', content: data }]);
}

/** Before nodes get new settings for the bucket, each one uploads a test file with them. */
export const bucketTest: Task = (input) => planBucketTest(input, input.force === true);

/** @param isAdvice a failure is only a warning */
export async function planBucketTest(input: TaskInput, isAdvice: boolean): Promise<PlannedTask | undefined> {
  const { loaded, rendered, changing, surveyed, controlPlane } = input;
  const [s3, keys] = [s3Of(loaded.cluster), rendered.identities.bucket];
  const due = changing.filter(({ plan }) => plan.changes.some(({ path }) => path.startsWith(`${BUCKET_DIR}/`)));
  if (!s3 || !keys || !due.length) return undefined;
  await checkRecipients(keys.recipients);
  // a bucket that is down must not prevent the replacement of a machine
  const isNewSetting =
    controlPlane?.plan.mode === 'first-boot' || due.some(({ node }) => surveyed.get(node.name)?.facts.current);
  const test = async (node: ManagedNode) => {
    await installPrograms(node, input);
    await upload(node, `test/${node.name}.age`, Buffer.from('bootstrap apply has tested this bucket.\n'), 'encrypt');
  };
  const run = async ({ run }: TaskContext) => {
    const results = await mapConcurrent(due, ({ node }) => test(node).then(() => [], errorText));
    const message = ['snapshots cannot be uploaded:', ...results.flat()].join('\n  ');
    if (!results.flat().length || run.signal.aborted) return;
    if (isAdvice || !isNewSetting) return run.warn(message);
    const hint = 'nothing was changed. Correct spec.etcd.backup.s3 or `bootstrap etcd login`; --force skips this test';
    throw new BootstrapError('refused', message, { hint });
  };
  const missing = [
    ...(keys.login ? [] : [`pki/${BUCKET_LOGIN} is missing or invalid: run \`bootstrap etcd login\``]),
    ...(keys.recipients.length
      ? []
      : ['no age recipient: set spec.etcd.backup.recipients, or run `bootstrap pki encrypt`']),
  ];
  return {
    step: 'testing the bucket',
    obstacles: missing.map((text) => `${s3.bucket}: ${text}`),
    onlyPrepares: true,
    run,
  };
}

async function installPrograms({ packages }: ManagedNode, { loaded: { cluster } }: TaskInput): Promise<void> {
  if (!packages || !cluster.packages) return;
  const { platform, canUpload } = await packages.installed();
  if (canUpload) return;
  const files = cluster.bundle ? openOfflineBundle(cluster.bundle.file).below(`packages/${platform}`) : [];
  const small = files.filter(({ path }) => !/\/(?:containerd|runc|kube|cri-tools)[^/]*$/.test(path));
  if (small.length) await packages.copy(small, () => undefined);
  await packages.installUploadPrograms(small.length > 0);
  if (small.length) await packages.clear();
}

/** Snapshots are useless without the keys in the cluster directory. A failure is only a warning. */
export const uploadedDirectory: Task = ({ space, loaded: { cluster }, rendered, connections }) => {
  const { login, recipients = [] } = rendered.identities.bucket ?? {};
  if (!login || !recipients.length || !connections.controlPlane.length) return undefined;
  const run = async ({ run }: TaskContext) => {
    const [id, identity] = [clusterIdOf(rendered), join(space.dir, 'pki', OWN_IDENTITY)];
    const archive = await packDirectory(space, cluster, recipients);
    const name = `directories/directory-${id}-${timeInName(Date.now())}.tar.gz.age`;
    // one other node is enough to rule out a problem of the first
    let failure: unknown;
    for (const node of connections.controlPlane.slice(0, 2)) {
      try {
        if (existsSync(identity)) await upload(node, identityName(id), readFileSync(identity), 'cat');
        return await upload(node, name, archive, 'cat');
      } catch (error) {
        if (run.signal.aborted || !(error instanceof BootstrapError)) throw error;
        failure = error;
      }
    }
    run.warn(`the cluster directory was not uploaded: ${errorText(failure)}`, '`bootstrap apply` tries it again');
  };
  return { step: 'uploading the cluster directory', when: always, run };
};
