import type { NodeFiles } from '../../node-files/node-files.ts';
import { allPlans } from '../../rollout/plan/has-changes.ts';
import type { Plan } from '../../rollout/plan/types.ts';
import { isOfPki } from '../../rollout/renewed-files.ts';
import type { DesiredState } from '../desired/endpoints.ts';

/**
 * The nodes with undelivered certificates that have them after a successful run.
 * @param revisions the committed ones, by node
 */
export function listDeliveredNodes(
  { rendered, connections }: DesiredState,
  plan: Plan,
  revisions: ReadonlyMap<string, unknown>,
): readonly string[] {
  const connected = [...connections.controlPlane, ...connections.workers];
  const isDelivered = (name: string) => {
    const isUnchanged = allPlans(plan).some(({ node, changes }) => node === name && !changes.length);
    const installed = connected.find((node) => node.name === name)?.fileSet;
    const renewed = rendered.fileSets.find(({ node }) => node === name);
    // a rollback installs other files than the rendered ones
    return (isUnchanged || revisions.has(name)) && installed && renewed && hasCertificatesOf(installed, renewed);
  };

  return rendered.undelivered.map(({ node }) => node).filter(isDelivered);
}

function hasCertificatesOf(installed: NodeFiles, renewed: NodeFiles): boolean {
  const contents = new Map(installed.files.map(({ path, content }) => [path, content]));
  return renewed.files
    .filter(({ path }) => isOfPki(path) && path.endsWith('.crt'))
    .every(({ path, content }) => contents.get(path)?.equals(content) !== false);
}
