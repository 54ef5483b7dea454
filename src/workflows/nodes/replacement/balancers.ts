/**
 * A check of `nodes replace --user-data` (see prepare.ts) for clusters in which each worker has its own load balancer
 * for the API.
 */

import { type ApiView, hasStoppedReporting } from '../../../health/state/through-api.ts';
import { readManifest } from '../../../kubernetes/api/manifest.ts';
import type { NodeFiles } from '../../../node-files/node-files.ts';
import { manifestPath } from '../../../render/draft-node.ts';
import { INPUTS_DIGEST } from '../../../render/manifests/stamp.ts';
import { nameOnNode } from '../../../render/static-pods/static-pod.ts';
import { isAt } from '../../../rollout/control-plane/members.ts';
import type { PreparationStep } from '../../../rollout/control-plane/replacement.ts';
import type { Run } from '../../../session/run.ts';
import { suggest } from '../../../util/advice.ts';
import { BootstrapError } from '../../../util/errors.ts';
import { type Json, textAt } from '../../../util/json.ts';
import { listed } from '../../../util/text.ts';
import type { ObservedReplacement } from '../../apply/control-plane/observe-replacement.ts';

type Observed = Pick<ObservedReplacement, 'own' | 'others' | 'objects' | 'fileSet'>;

/**
 * Checks that the workers can still reach the API after the replacement. With `loadBalancer.type: local`, each worker runs an HAProxy
 * that knows only the API servers from the time when the worker got its files.
 * @throws BootstrapError `refused` if working nodes may permanently lose the last API server that they know
 */
export function checkWorkerBalancers(
  { warn }: Pick<Run, 'warn'>,
  { step, observed }: { readonly step: PreparationStep; readonly observed: Observed },
  force: boolean,
): void {
  if (step.kind !== 'remove') return;
  const workers = findDependentWorkers(observed);
  if (!workers.length) return;

  const { node, peerUrls } = observed.own;
  const message = `the load balancer on ${listed(workers, 5)} has outdated settings, and may know no other API server than that of ${node}`;
  const updateHint = `replace these workers with new user-data, or update them with ${suggest('bootstrap apply')} over SSH`;
  // Only moving a healthy node to a new address takes a working API server from these workers permanently. Otherwise a warning
  // is enough: the node is already down, or its API server returns at the same address.
  const movesHealthyNode = step.member.healthy && !isAt(step.member, peerUrls);
  if (movesHealthyNode && !force)
    throw new BootstrapError('refused', message, { hint: `first ${updateHint}. To continue anyway, add --force` });
  warn(message, updateHint);
}

/**
 * The workers whose HAProxy may know only the replaced API server. The API shows only a digest of their settings. A worker is safe with
 * the desired digest, or with that of another control-plane node, whose settings list at least that node's own address.
 */
function findDependentWorkers({ own: replaced, others, objects, fileSet }: Observed): readonly string[] {
  const safeDigests = [desiredDigest(fileSet), ...others.map(({ node }) => runningDigest(objects, node))];
  const controlPlane = [replaced, ...others].map(({ node }) => node.toLowerCase());

  return (
    [...objects.nodes]
      .filter(([name, object]) => !controlPlane.includes(name) && !hasStoppedReporting(object))
      .map(([name]) => ({ name, digest: runningDigest(objects, name) }))
      // an empty digest means that the API shows no HAProxy settings for the node
      .filter(({ digest }) => digest !== '' && !safeDigests.includes(digest))
      .map(({ name }) => name)
  );
}

const digestOf = (pod: Json | undefined): string => textAt(pod, 'metadata', 'annotations', INPUTS_DIGEST);

const runningDigest = ({ pods }: ApiView, node: string): string => digestOf(pods.get(nameOnNode('haproxy', node)));

function desiredDigest({ files }: NodeFiles): string {
  const manifest = files.find(({ path }) => path === manifestPath('haproxy'));
  return digestOf(manifest && readManifest(manifest.content));
}
