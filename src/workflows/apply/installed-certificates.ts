import type { NodeFiles } from '../../node-files/node-files.ts';
import { EXTENSION_TIMER } from '../../render/layout.ts';
import { allPlans } from '../../rollout/plan/has-changes.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { fileAt, isOfPki } from '../../rules/renewal.ts';
import type { DesiredState } from '../desired/endpoints.ts';

/**
 * Finds the nodes that a run has given their renewed certificates, so that the cluster directory no longer lists them
 * as undelivered.
 */

/**
 * The nodes that lacked their renewed certificates before this successful run, and have them now.
 * @param revisions the committed revisions, by node
 */
export function listDeliveredNodes(
  { rendered, connections }: DesiredState,
  plan: Plan,
  revisions: ReadonlyMap<string, unknown>,
): readonly string[] {
  const connected = [...connections.controlPlane, ...connections.workers];
  const isDelivered = (name: string) => {
    const isUnchanged = allPlans(plan).some(({ node, changes }) => node === name && !changes.length);
    if (!isUnchanged && !revisions.has(name)) return false;

    const installed = connected.find((node) => node.name === name)?.fileSet;
    const renewed = rendered.fileSets.find(({ node }) => node === name);
    // a rollback installs other files than the rendered ones
    return installed && renewed && hasCertificatesOf(installed, renewed);
  };

  return rendered.undelivered.map(({ node }) => node).filter(isDelivered);
}

function hasCertificatesOf(installed: NodeFiles, renewed: NodeFiles): boolean {
  const contents = new Map(installed.files.map(({ path, content }) => [path, content]));
  // With `spec.pki.extendOnNodes`, the node also needs the timer that extends its certificates. A renewal installs only the
  // certificates, so the delivery is incomplete until `apply` has installed the timer.
  if (fileAt(renewed, EXTENSION_TIMER) && !contents.has(EXTENSION_TIMER)) return false;

  const certificates = renewed.files.filter(({ path }) => isOfPki(path) && path.endsWith('.crt'));
  return certificates.every(({ path, content }) => {
    const onNode = contents.get(path);
    return onNode === undefined || onNode.equals(content);
  });
}
