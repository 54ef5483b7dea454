/**
 * `config migrate`: converts a cluster file to the current `apiVersion`. That version has stricter defaults
 * ("protections"), so the conversion writes out the previous values, and adds exceptions for settings that would now be
 * rejected.
 */

import { join } from 'node:path';
import { API_VERSION } from '../config/api-version.ts';
import type { Cluster } from '../config/cluster.ts';
import { appendingTo, type ClusterFileText, type Edit, withEdits } from '../config/edit/edit-lists.ts';
import { withListForms } from '../config/merge/layers.ts';
import { findAddedProtections } from '../config/merge/protections.ts';
import { readYaml } from '../config/read/read-yaml.ts';
import { at, childPath, entriesOf } from '../config/tree.ts';
import { asRead, type CurrentFile, readCurrent, writeCurrent, writeEditorSchema } from '../directory/cluster-file.ts';
import { loadChecked } from '../directory/load/check-cluster.ts';
import { type CheckedCluster, uncheckedSpec } from '../directory/load/load-cluster.ts';
import type { Workspace } from '../directory/workspace.ts';
import { replaceRecordedInput } from '../output/files/rendered-index.ts';
import { groupEntry } from '../output/user-data/worker-group.ts';
import { exceptionsFor } from '../rules/unsafe-settings.ts';
import { BootstrapError, type Diagnostic, ignoreBootstrapError } from '../util/errors.ts';
import type { UnsafeSetting } from '../util/unsafe-setting.ts';
import { flowValue } from '../util/yaml-emit.ts';

/** The cluster file in the new version, with the same meaning. */
interface Migration {
  readonly text: string;
  /** The fields that it now states, so that the protections and the Kubernetes version do not change. */
  readonly stated: readonly Edit[];
  /** Those of them that a profile sets, whose later edits the cluster now ignores. */
  readonly overridden: readonly { readonly field: string; readonly profile: string }[];
  readonly exceptions: readonly UnsafeSetting[];
  /** The findings that the exceptions accept. */
  readonly accepted: readonly Diagnostic[];
}

/**
 * Converts the text of a cluster file to `bootstrap/v1beta1`. Comments and formatting are kept.
 * @param old the cluster of this text, loaded with its findings as warnings
 * @throws BootstrapError `cluster-file` if the text cannot be edited safely
 */
export async function migrateText(
  workspace: Workspace,
  file: ClusterFileText,
  old: CheckedCluster,
): Promise<Migration> {
  const { spec, version } = old.cluster;
  const hasVersion = at(spec, ['kubernetesVersion'])?.origin.kind !== 'default';
  const head: Edit = [['apiVersion'], API_VERSION];
  const ofVersion: readonly Edit[] = hasVersion ? [] : [[['spec', 'kubernetesVersion'], version.text]];

  const changedBy = (text: string) => {
    const [document] = readYaml({ file: file.shown, text: asRead(text) }).documents;
    return document ? findAddedProtections(spec, uncheckedSpec(workspace, withListForms(document))) : [];
  };
  const ofProtections = changedBy(withEdits(file, [head])).map(({ path, keep }): Edit => [['spec', ...path], keep]);
  const stated = [...ofVersion, ...ofProtections];

  const accepted = [...old.warnings, ...(await findingsOfPools(workspace, file, old.cluster))].filter(
    ({ unsafe }) => unsafe,
  );
  const exceptions = exceptionsFor(accepted);
  const entries = exceptions.map((each) => ({ ...each }));
  const edits = [head, ...stated, ...appendingTo('exceptions', file, entries)];
  const byHand = `simplify that part and run the command again, or write ${edits.map(describeEdit).join(', ')}`;
  const text = withEdits(file, edits, byHand);

  const [left] = changedBy(text);
  if (left)
    throw new BootstrapError('cluster-file', `${file.shown} cannot be migrated automatically`, {
      hint: `write ${describeEdit([['spec', ...left.path], left.keep])} where that field is set, and run the command again`,
    });
  const overridden = stated.flatMap(([path]) => {
    const origin = at(spec, path.slice(1))?.origin;
    return origin?.kind === 'profile' ? { field: path.reduce(childPath, ''), profile: origin.profile } : [];
  });
  return { text, stated, overridden, exceptions, accepted };
}

export const describeEdit = ([path, value = null]: Edit): string =>
  `${path.reduce(childPath, '')}: ${flowValue(value)}`;

/**
 * The warnings about pools: groups of workers that boot from the same user-data. Loading the cluster does not check their
 * settings, so each node group is loaded as `user-data --workers` would load it.
 */
async function findingsOfPools(workspace: Workspace, { text }: ClusterFileText, cluster: Cluster) {
  const findings: Diagnostic[] = [];
  for (const [group] of entriesOf(at(cluster.spec, ['nodeGroups']))) {
    const load = async () =>
      loadChecked(
        workspace,
        { set: [groupEntry(cluster, group)], onlyWorkers: [group] },
        { text: asRead(text) },
        'keep',
      );
    // not every group can be a pool
    findings.push(...((await load().catch(ignoreBootstrapError))?.warnings ?? []));
  }
  return findings;
}

interface PreparedMigration {
  readonly current: CurrentFile;
  /** Undefined if the file already has the new version. */
  readonly migration: Migration | undefined;
  /** The caller must hold the lock of the directory. */
  readonly write: () => Promise<void>;
}

/** `config migrate`. It needs neither keys nor nodes. */
export async function migrateClusterFile(workspace: Workspace): Promise<PreparedMigration> {
  const current = readCurrent(workspace);
  const load = (text: string) => loadChecked(workspace, {}, { text: asRead(text) }, 'keep');
  const old = await load(current.text);
  if (old.cluster.apiVersion === API_VERSION) return { current, migration: undefined, write: async () => {} };

  const migration = await migrateText(workspace, current, old);
  const migrated = await load(migration.text);
  const write = async () => {
    await writeCurrent(workspace, current, migration.text, []);
    // otherwise this would count as an edit, after which files with secrets get another mode
    await replaceRecordedInput(join(workspace.dir, 'nodes'), old.input, migrated.input);
    await writeEditorSchema(workspace, migration.text);
  };
  return { current, migration, write };
}
