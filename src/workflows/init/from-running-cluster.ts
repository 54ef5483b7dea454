/**
 * `init --from-cluster`: drafts the cluster file of a cluster that kubeadm has created, or of one whose cluster
 * directory was lost.
 */

import { applySet, withSets } from '../../config/merge/set-option.ts';
import { readYaml } from '../../config/read/read-yaml.ts';
import type { Workspace } from '../../directory/workspace.ts';
import type { Run } from '../../session/run.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError, describeOrigin } from '../../util/errors.ts';
import { readKubeadmCluster, readManagedCluster } from '../kubeadm/read-kubeadm-cluster.ts';
import type { Draft, GeneratedFile } from './draft.ts';
import { clusterWideSettings, convertedFile, kubeadmOptions, notCarriedText } from './from-kubeadm.ts';
import { type Setting, setsOf, withDiagnosticsAsWritten } from './settings.ts';
import type { FromRunningCluster } from './source.ts';

type ManagedCluster = NonNullable<Awaited<ReturnType<typeof readManagedCluster>>>;
type KubeadmCluster = Awaited<ReturnType<typeof readKubeadmCluster>>;

/** Reads the settings, CAs and keys of a cluster through its API and SSH. It changes nothing there. */
export function draftFromRunningCluster(
  workspace: Workspace,
  source: FromRunningCluster,
  dryRun: boolean,
): Promise<Draft> {
  const { description, kubeconfig } = source;
  const settings = clusterWideSettings(workspace, description);
  const sets = setsOf(settings, description);

  const read = async (run: Run) => {
    const managed = await readManagedCluster(run, workspace, kubeconfig, { sets, dryRun });
    if (managed) return fromStoredFile(managed, settings, sets);
    const found = await readKubeadmCluster(
      run,
      workspace,
      kubeconfig,
      kubeadmOptions(workspace, description, settings),
    );
    return fromKubeadmConfig(found, settings);
  };

  return withDiagnosticsAsWritten(settings, () => source.withRun(read));
}

function fromStoredFile(found: ManagedCluster, settings: readonly Setting[], sets: readonly string[]): Draft {
  const sourceName = 'the cluster file in the API';
  const [tree] = readYaml({
    file: sourceName,
    text: found.text,
    origin: (place) => ({ kind: 'file', place }),
  }).documents;
  if (!tree) throw new BootstrapError('cluster-file', `${sourceName} is empty`);

  const text = withSets(found.text, sets);
  const file: GeneratedFile = {
    kind: 'generated',
    text,
    sourceName,
    tree: sets.reduce(applySet, tree),
    sourceErrors: [],
  };
  return { file, origin: originOf(found), settings, notes: [] };
}

function fromKubeadmConfig(found: KubeadmCluster, settings: readonly Setting[]): Draft {
  const { running, workers } = found;
  const origin = originOf(found);
  const notCarried = [...found.conversion.notCarried, ...found.notCarried];

  const notes: string[] = [];
  if (origin.kind === 'restored')
    notes.push(
      `the API does not have the cluster file, so it was made from kubeadm-config: add what ${suggest('bootstrap plan')} shows`,
    );
  for (const { path, tree } of running) notes.push(`converted: ${describeOrigin(tree.origin)}: ${path}`);
  notes.push(...notCarried.map(notCarriedText));
  if (workers.length)
    notes.push(`existing workers are not changed, and are not in the cluster file: ${workers.join(', ')}`);

  const conversion = { warnings: found.conversion.warnings, notCarried, running };
  return { file: convertedFile(found.source, found.conversion), origin, settings, notes, conversion };
}

function originOf(found: ManagedCluster | KubeadmCluster): Draft['origin'] {
  if (!('lostKeys' in found)) return { kind: 'taken over', pki: found.pki };
  return { kind: 'restored', pki: found.pki, endpoints: found.endpoints, lostKeys: found.lostKeys };
}
