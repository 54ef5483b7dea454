/** Drafts the cluster file of `init` from a kubeadm configuration file. from-running-cluster.ts shares the helpers. */

import { resolve } from 'node:path';
import { convertKubeadm, type KubeadmConversion } from '../../config/from-kubeadm/convert.ts';
import type { KubeadmOptions } from '../../config/from-kubeadm/documents.ts';
import type { NotCarried } from '../../config/from-kubeadm/sort-fields.ts';
import { profilesForFile } from '../../config/profiles/find.ts';
import { readTextFile } from '../../config/read/read-file.ts';
import type { Workspace } from '../../directory/workspace.ts';
import { BootstrapError, describeOrigin } from '../../util/errors.ts';
import type { Draft, GeneratedFile } from './draft.ts';
import { type Setting, setsOf, settingsOf, withDiagnosticsAsWritten } from './settings.ts';
import type { ClusterDescription, FromKubeadm } from './source.ts';

/**
 * Converts a kubeadm configuration.
 * @param defaultVersion of a cluster that may already run, if the configuration names none; undefined for a new cluster
 * @throws BootstrapError if it cannot be read
 */
export function draftFromKubeadm(
  workspace: Workspace,
  { file, description }: FromKubeadm,
  defaultVersion?: string,
): Promise<Draft> {
  const settings = clusterWideSettings(workspace, description);
  return withDiagnosticsAsWritten(settings, async () => {
    const text = readTextFile(resolve(file), file);
    const options = {
      ...kubeadmOptions(workspace, description, settings),
      defaultVersion,
      isNewCluster: !defaultVersion,
    };
    const conversion = convertKubeadm({ ...options, file, text });
    const notes = conversion.notCarried.map(notCarriedText);
    return { file: convertedFile(file, conversion), origin: { kind: 'created' }, settings, notes, conversion };
  });
}

/** @throws BootstrapError `usage` for a setting of one node, because the order of the nodes is not known yet */
export function clusterWideSettings(workspace: Workspace, description: ClusterDescription): readonly Setting[] {
  const settings = settingsOf(description, description.machines ?? [], workspace);
  const ofNode = settings.find(({ path }) => path.startsWith('spec.nodes['));
  if (!ofNode) return settings;

  throw new BootstrapError('usage', `${ofNode.source}: nodes of an existing cluster cannot have different users here`, {
    hint: 'use --ssh-user, and --set spec.nodes[0].ssh.user=NAME for a single node',
  });
}

export function kubeadmOptions(
  workspace: Workspace,
  description: ClusterDescription,
  settings: readonly Setting[],
): KubeadmOptions {
  const { machines = [], endpoint, name, profile = [] } = description;
  const profiles = profilesForFile(profile, workspace);
  // control-plane nodes have no role
  const extraNodes = machines.filter(({ role }) => role === undefined);
  return { sets: setsOf(settings, description), extraNodes, endpoint, name, profiles };
}

export function convertedFile(sourceName: string, { text, tree, diagnostics }: KubeadmConversion): GeneratedFile {
  return { kind: 'generated', text, sourceName, tree, sourceErrors: diagnostics };
}

export const notCarriedText = ({ at: { path: field, origin }, message }: NotCarried): string =>
  `not converted: ${describeOrigin(origin)}: ${field}: ${message}`;
